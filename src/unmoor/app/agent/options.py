"""What was the agent told? Its flags, over the fields of a KubeletConfiguration file.

Must not: validate periods (``policy.shutdown.config`` does).
"""

from __future__ import annotations

from pathlib import Path

import msgspec
import yaml

from unmoor.policy.shutdown import config


class ConfigOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The file, and the periods and gates as typed; "" leaves the file's value."""

    config_file: Path | None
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
    """Read the file and the flags. Never raises: every error is collected."""
    errors: list[str] = []
    document = _document(options.config_file, errors) if options.config_file else {}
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
    return config.Parsed(errors=(*errors, *parsed.errors)) if errors else parsed


def _document(path: Path, errors: list[str]) -> dict[str, object]:
    try:
        document = yaml.safe_load(path.read_bytes()) or {}
    except OSError as error:
        why = str(error.strerror)
    except Exception as error:  # noqa: BLE001 - PyYAML lets the errors of its constructors through
        why = " ".join(str(error).split())
    else:
        if not isinstance(document, dict):
            why = "it is not a mapping"
        elif document.get("kind", "KubeletConfiguration") != "KubeletConfiguration":
            why = f"its kind is {document['kind']!r}"
        else:
            return document
    errors.append(f"--config {path}: {why}; give a KubeletConfiguration in YAML or JSON")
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
