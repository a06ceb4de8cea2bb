"""What was the agent told? Its flags, over the fields of a KubeletConfiguration and its drop-ins.

Must not: validate periods (``policy.shutdown.config`` does).
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import msgspec
import yaml

from unmoor.policy.shutdown import config


class ConfigOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The files, and the periods and gates as typed; "" leaves the files' value."""

    config_file: Path | None
    config_dir: Path | None
    period: str
    critical_period: str
    by_priority: str
    feature_gates: str


class AgentOptions(ConfigOptions, frozen=True, kw_only=True):
    """The whole command line."""

    node_name: str
    own_pod: str
    kubeconfig: str
    context: str
    host_root: Path
    address: str
    metrics_port: int

    @property
    def state_directory(self) -> Path:
        """Where the state file is."""
        return self.host_root / "var/lib/unmoor"


def configuration(options: ConfigOptions) -> config.Parsed:
    """Read the file, the drop-ins and the flags. Never raises: every error is collected."""
    errors: list[str] = []
    document = _document("--config", options.config_file, errors) if options.config_file else {}
    for path in _drop_ins(options.config_dir, errors) if options.config_dir else ():
        document = _merged(document, _document("--config-dir", path, errors))
    table = [
        {"priority": _scalar(priority), config.SECONDS: _scalar(seconds)}
        for priority, seconds in _pairs(options.by_priority)
    ]
    flags = {
        config.PERIOD: _with_unit(options.period),
        config.CRITICAL_PERIOD: _with_unit(options.critical_period),
        config.BY_PRIORITY: table,
    }
    document |= {field: value for field, value in flags.items() if value}
    gates = {name: _scalar(value) for name, value in _pairs(options.feature_gates)}
    errors += [
        f"--feature-gates: {name!r} is unknown; use {config.GATE} or {config.PRIORITY_GATE}"
        for name in gates
        if name not in {config.GATE, config.PRIORITY_GATE}
    ]
    if isinstance(in_file := document.get("featureGates") or {}, dict):
        document["featureGates"] = in_file | gates
    parsed = config.parse(document)
    if errors:
        return config.Parsed(errors=(*errors, *parsed.errors), warnings=parsed.warnings)
    return parsed


def _drop_ins(directory: Path, errors: list[str]) -> Iterator[Path]:
    """The ``*.conf`` files in the kubelet's order: by name, depth first."""
    try:
        for path in sorted(directory.iterdir()):
            if path.is_dir() and not path.is_symlink():
                yield from _drop_ins(path, errors)
            elif path.name.endswith(".conf"):
                yield path
    except OSError as error:
        errors.append(f"--config-dir {directory}: {error.strerror}; give a readable directory")


def _merged(document: dict[str, object], later: dict[str, object]) -> dict[str, object]:
    """Feature gates are merged by name; any other field is replaced, also the table."""
    old, new = document.get("featureGates"), later.get("featureGates")
    if isinstance(old, dict) and isinstance(new, dict):
        return document | later | {"featureGates": old | new}
    return document | later


def _decoded(content: bytes) -> object:
    try:
        return json.loads(content)  # PyYAML refuses JSON that is indented with tabs
    except ValueError:
        return yaml.safe_load(content)


def _document(flag: str, path: Path, errors: list[str]) -> dict[str, object]:
    try:
        document = _decoded(path.read_bytes()) or {}
    except OSError as error:
        why = str(error.strerror)
    except Exception as error:  # noqa: BLE001 - PyYAML lets the errors of its constructors through
        why = " ".join(str(error).split())
    else:
        if not isinstance(document, dict):
            why = "it is not a mapping"
        elif document.get("kind", "KubeletConfiguration") != "KubeletConfiguration":
            why = f"its kind is {config.quoted(document['kind'])}"
        else:
            return document
    errors.append(f"{flag} {path}: {why}; give a KubeletConfiguration in YAML or JSON")
    return {}


def _pairs(text: str) -> list[tuple[str, str]]:
    parts = (one.partition("=") for one in text.split(",") if one)
    return [(key.strip(), value.strip()) for key, _, value in parts]


def _scalar(text: str) -> object:
    try:
        return int(text)
    except ValueError:
        return {"true": True, "false": False}.get(text, text)


def _with_unit(text: str) -> str:
    return f"{text}s" if text.isdecimal() else text
