"""Agent options: command-line flags layered over a KubeletConfiguration and its drop-ins."""

from collections.abc import Iterator
from pathlib import Path

import msgspec

from unmoor.inputs.documents import load_documents
from unmoor.inputs.files import is_special, read_text
from unmoor.model.spelling import normalize_duration
from unmoor.policy.shutdown import config


class ConfigOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The config file paths and the unparsed flags. An empty flag keeps the value from the
    files.
    """

    config_file: Path | None
    config_dir: Path | None
    period: str
    critical_period: str
    by_priority: str
    feature_gates: str


class AgentOptions(ConfigOptions, frozen=True, kw_only=True):
    """All command-line options of the agent."""

    node_name: str
    own_pod: str
    kubeconfig: str
    context: str
    host_root: Path
    address: str | None
    metrics_port: int

    @property
    def state_directory(self) -> Path:
        return self.host_root / "var/lib/unmoor"


def load_config(options: ConfigOptions) -> config.Parsed:
    """Read the file, the drop-ins and the flags. Errors are collected, never raised."""
    errors: list[str] = []
    warnings: list[str] = []
    paths = [("--config", options.config_file)] if options.config_file else []
    if options.config_dir:
        paths += (("--config-dir", path) for path in _list_drop_ins(options.config_dir, errors))
    document: dict[str, object] = {}
    for flag, path in paths:
        try:
            if documents := load_documents(read_text(path)):
                document = _merge(document, config.select_document(documents))
            else:
                warnings.append(f"{flag} {path}: the file is empty, so it sets nothing")
        except ValueError as error:
            errors.append(f"{flag} {path}: {error}; expected a {config.KIND} in YAML or JSON")
    table = [
        {"priority": _parse_scalar(priority), config.SECONDS: _parse_scalar(seconds)}
        for priority, seconds in _parse_pairs(options.by_priority)
    ]
    flags = {
        config.PERIOD: _to_go_duration(options.period),
        config.CRITICAL_PERIOD: _to_go_duration(options.critical_period),
        config.BY_PRIORITY: table,
    }
    document |= {field: value for field, value in flags.items() if value}
    gates = {name: _parse_scalar(value) for name, value in _parse_pairs(options.feature_gates)}
    errors += [
        f"--feature-gates: {name!r} is unknown; use {config.GATE} or {config.PRIORITY_GATE}"
        for name in gates
        if name not in {config.GATE, config.PRIORITY_GATE}
    ]
    if isinstance(in_file := document.get("featureGates") or {}, dict):
        document["featureGates"] = in_file | gates
    parsed = config.parse(document)
    warnings += parsed.warnings
    if errors:
        return config.Parsed(errors=(*errors, *parsed.errors), warnings=tuple(warnings))
    return msgspec.structs.replace(parsed, warnings=tuple(warnings))


def _list_drop_ins(directory: Path, errors: list[str]) -> Iterator[Path]:
    """The ``*.conf`` files in the kubelet's order: by name, depth first."""
    try:
        for path in sorted(directory.iterdir()):
            if path.is_dir() and not path.is_symlink():
                yield from _list_drop_ins(path, errors)
            elif path.name.endswith(".conf") and is_special(path):
                errors.append(f"--config-dir {path}: not a regular file; remove it")
            elif path.name.endswith(".conf"):
                yield path
    except OSError as error:
        errors.append(f"--config-dir {directory}: {error.strerror}; specify a readable directory")


def _merge(document: dict[str, object], override: dict[str, object]) -> dict[str, object]:
    """Merge feature gates by name; replace every other field, including the priority list."""
    old, new = document.get("featureGates"), override.get("featureGates")
    if isinstance(old, dict) and isinstance(new, dict):
        return document | override | {"featureGates": old | new}
    return document | override


def _parse_pairs(text: str) -> list[tuple[str, str]]:
    parts = (pair.partition("=") for pair in text.split(",") if pair)
    return [(key.strip(), value.strip()) for key, _, value in parts]


def _parse_scalar(text: str) -> object:
    try:
        return int(text)
    except ValueError:
        return {"true": True, "false": False}.get(text, text)


def _to_go_duration(text: str) -> str:
    return f"{text}s" if text.isdecimal() else normalize_duration(text)
