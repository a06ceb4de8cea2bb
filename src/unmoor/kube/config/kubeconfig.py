"""Merges kubeconfig files and resolves one context.

As in kubectl, the first file to define a cluster, user, context or ``current-context`` wins, and
paths are relative to their file. Only the entries that the context uses are validated.
"""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from unmoor.inputs.documents import load_documents
from unmoor.inputs.files import InputError, LimitError, read_text
from unmoor.kube.auth.types import Secret
from unmoor.kube.config import auth_info
from unmoor.kube.config.cluster import parse_cluster
from unmoor.kube.config.entry import EntryReader, KubeconfigEntry
from unmoor.kube.rest_config import ConfigError, RestConfig


class _Context(msgspec.Struct, frozen=True, rename="kebab"):
    cluster: str | None = None
    user: str | None = None
    namespace: str | None = None


class _MergedConfig(msgspec.Struct):
    clusters: dict[str, KubeconfigEntry] = {}
    users: dict[str, KubeconfigEntry] = {}
    contexts: dict[str, KubeconfigEntry] = {}
    current_context: str = ""


def load(
    paths: Sequence[Path], context: str = "", *, environ: Mapping[str, str], must_exist: bool = True
) -> RestConfig:
    """Load one context, by default ``current-context``. Raises ConfigError.

    If ``must_exist`` is False, missing files are skipped as long as one exists. ``environ``
    supplies PATH for plugins and the proxy variables.
    """
    existing = [path for path in paths if must_exist or path.exists()]
    location = ", ".join(str(path) for path in paths)
    if not existing:
        raise ConfigError(location, "KUBECONFIG", "no such file", "set it to an existing file")
    merged = _MergedConfig()
    for path in existing:
        _merge_file(merged, path)
    name = context or merged.current_context
    if not name:
        raise ConfigError(
            location,
            "current-context",
            "not set",
            f"choose one with --context: {_format_names(merged.contexts)}",
        )
    if name not in merged.contexts:
        raise ConfigError(
            location,
            "context" if context else "current-context",
            f"context {name!r} not found",
            f"choose one of: {_format_names(merged.contexts)}",
        )
    return _resolve_context(merged, merged.contexts[name], environ)


def _format_names(names: Iterable[str]) -> str:
    return ", ".join(sorted(names)) or "(none defined)"


# Parsing


def _merge_file(merged: _MergedConfig, path: Path) -> None:
    document = _parse_file(path)
    for section, entries in (
        ("clusters", merged.clusters),
        ("users", merged.users),
        ("contexts", merged.contexts),
    ):
        file_entries: dict[str, KubeconfigEntry] = {}
        for entry in _iter_entries(path, section, document.get(section)):
            if entry.name in file_entries:
                raise ConfigError(
                    str(path), section, f"duplicate name {entry.name!r}", "remove or rename one"
                )
            file_entries[entry.name] = entry
        for name, entry in file_entries.items():
            entries.setdefault(name, entry)
    current = document.get("current-context") or ""
    if not isinstance(current, str):
        raise ConfigError(str(path), "current-context", "not a string", "put it in quotes")
    merged.current_context = merged.current_context or current


def _parse_file(path: Path) -> dict[str, Any]:
    try:
        text = read_text(path)
    except InputError as error:
        raise ConfigError(str(path), "kubeconfig", error.parts.cause, error.parts.remedy) from None
    try:
        document: object = next(iter(load_documents(text)), {})  # kubectl reads only the first.
    except InputError as error:
        # The parser's message may quote a token.
        problem = error.problem if isinstance(error, LimitError) else "not YAML"
        position = error.position or "kubeconfig"
        raise ConfigError(str(path), position, problem, "correct the file") from None
    if not isinstance(document, dict) or document.get("kind", "Config") != "Config":
        raise ConfigError(
            str(path), "kind", "not a kubeconfig", "it must be a mapping of kind: Config"
        )
    return document


def _iter_entries(path: Path, section: str, entries: object) -> Iterable[KubeconfigEntry]:
    if entries is None:
        return
    if not isinstance(entries, list):
        raise ConfigError(str(path), section, "not a list", "use a list of named entries")
    for index, entry in enumerate(entries):
        name = entry.get("name") if isinstance(entry, dict) else None
        body = entry.get(section[:-1]) if isinstance(entry, dict) else None
        if not isinstance(name, str):
            raise ConfigError(str(path), f"{section}[{index}].name", "not a string", "set a name")
        yield KubeconfigEntry(path, section[:-1], name, {} if body is None else body)


# Context resolution


def _resolve_context(
    merged: _MergedConfig, context: KubeconfigEntry, environ: Mapping[str, str]
) -> RestConfig:
    origin = f"{context.file}: context {context.name!r}"
    spec = EntryReader(context, origin).decode(_Context)
    entry = _find_entry(merged.clusters, spec.cluster, origin, "cluster")
    reader = EntryReader(entry, f"{entry.file}: context {context.name!r}: cluster {spec.cluster!r}")
    cluster = parse_cluster(reader, environ)
    if spec.user:
        entry = _find_entry(merged.users, spec.user, origin, "user")
    else:
        entry = KubeconfigEntry(context.file, "user", "", {})
    reader = EntryReader(entry, f"{entry.file}: context {context.name!r}: user {spec.user!r}")
    user = auth_info.parse_auth_info(reader, entry.name, cluster.exec_info, environ)
    return RestConfig(
        server=cluster.server,
        origin=origin,
        namespace=spec.namespace or "default",
        auth=user.auth,
        ca_data=cluster.ca.text,
        ca_file=cluster.ca.file,
        is_insecure=cluster.is_insecure,
        tls_server_name=cluster.tls_server_name,
        certificate=user.certificate.text,
        certificate_file=user.certificate.file,
        key=Secret(user.key.text),
        key_file=user.key.file,
        proxy=cluster.proxy,
        impersonation=user.impersonation,
    )


def _find_entry(
    entries: dict[str, KubeconfigEntry], name: str | None, origin: str, field: str
) -> KubeconfigEntry:
    if not name:
        raise ConfigError(origin, field, "not set", f"choose one of: {_format_names(entries)}")
    if name not in entries:
        raise ConfigError(
            origin, field, f"{field} {name!r} not found", f"choose one of: {_format_names(entries)}"
        )
    return entries[name]
