"""Reads the file of ``--redfish-config``, which maps each node to its BMC and system.

A mistake in one entry affects only that node. Messages quote no invalid value or unknown key,
because a YAML mistake can turn a part of a password into either.
"""

import json
import re
from collections import Counter, defaultdict
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import msgspec

from unmoor.inputs.files import InputError
from unmoor.inputs.yaml_stream import JsonWriter
from unmoor.kube.auth.file_reload import read_small_file
from unmoor.kube.secret import Secret
from unmoor.policy.shutdown.non_graceful import format_items

_HOST_NAME = r"[-\w]{1,63}(\.[-\w]{1,63})*\.?"
_FINGERPRINT = r"(?ia)(?:(?:sha-?256(?: fingerprint)? ?[=:] ?)?((?:[0-9a-f]{2}[-: ]?){32}))?"
"""As OpenSSL and browsers show it, or empty."""
_TEXT_FIELDS = {
    "address": (
        rf"(?ia)https://({_HOST_NAME}|\[[0-9a-f:.]+\])(:\d+)?/?",
        "https://HOST or https://HOST:PORT",
    ),
    "system": (r"(?a)/redfish/v1(/\w[-.\w:+~]*){2,}/?", "a path such as /redfish/v1/Systems/1"),
    "username": (r"[^:\x00-\x1f]+", "one line of text without a colon; quote a number"),
    "password": (r"[^\x00-\x1f]+", "one line of text; put it in single quotes"),
    "caFile": (r"[^\x00-\x1f]*", "the path of a PEM file"),
    "tlsServerName": (f"(?a)({_HOST_NAME})?", "a host name"),
    "fingerprint": (_FINGERPRINT, "the certificate's SHA-256 fingerprint, 64 hexadecimal digits"),
}
"""The pattern of each field, and how to describe it."""
_FIELDS = (*_TEXT_FIELDS, "verifyUUID")
_REPEATED = object()
"""Stands for the value of a key that appears more than once in its mapping."""


class RedfishError(Exception):
    """The power state cannot be read. The message has the cause and the remedy, and no secret."""


class RedfishSystem(msgspec.Struct, frozen=True, kw_only=True):
    """One node's entry. ``origin`` is normalized, so that it can be compared."""

    origin: str
    path: str
    credentials: Secret
    ca_file: Path | None
    tls_server_name: str
    fingerprint: bytes
    """If it is not empty, only the certificate with this SHA-256 digest is trusted."""
    verifies_uuid: bool

    @property
    def url(self) -> str:
        return self.origin + self.path


class RedfishConfig:
    """The file's current contents.

    If the file becomes invalid, its last contents are not used, since the edit may have been meant
    to correct an address.
    """

    def __init__(self, path: Path) -> None:
        """Raises RedfishError if the file as a whole is invalid."""
        self._path = path
        self._text: str | None = None
        self._entries: dict[str, RedfishSystem | str] | str = {}
        self._read()

    def get_system(self, node: str) -> RedfishSystem:
        """Raises RedfishError if the node has no valid entry."""
        entry = self._read().get(node, "there is no such entry; add it")
        if isinstance(entry, str):
            raise RedfishError(f"nodes.{node} in {self._path}: {entry}")
        return entry

    def _read(self) -> dict[str, RedfishSystem | str]:
        if (text := read_text(self._path)) != self._text:
            try:
                self._entries = _parse(text, self._path.parent)
            except RedfishError as error:
                self._entries = f"{self._path}: {error}"
            self._text = text
        if isinstance(self._entries, str):
            raise RedfishError(self._entries)
        return self._entries


def read_text(path: Path) -> str:
    try:
        return read_small_file(path)
    except OSError as error:
        raise RedfishError(f"cannot read {path} ({error.strerror}); check the path") from None
    except ValueError:
        raise RedfishError(f"{path} is not text; save it as UTF-8") from None


def get_origin(url: str) -> str:
    """Return the scheme, host and port of a URL, or "" if they are invalid."""
    try:
        parts = urlsplit(url)
        is_valid = parts.port != 0
    except ValueError:
        return ""
    return f"{parts.scheme}://{parts.netloc.lower().removesuffix(':443')}" if is_valid else ""


def _parse(text: str, directory: Path) -> dict[str, RedfishSystem | str]:
    """Return each node's system, or what is wrong with its entry."""
    defaults, nodes = _decode(text)
    entries: dict[str, RedfishSystem | str] = {}
    nodes_by_url = defaultdict(list)
    for name, fields in nodes.items():
        try:
            system = entries[name] = _parse_entry(defaults, fields, directory)
            nodes_by_url[system.url.lower().rstrip("/")].append(name)
        except RedfishError as error:
            entries[name] = str(error)
    for sharing in nodes_by_url.values():
        if len(sharing) > 1:
            listed = format_items(sorted(sharing), "node")
            problem = f"{listed} have the same address and system; correct the wrong entry"
            entries |= dict.fromkeys(sharing, problem)
    return entries


def _decode(text: str) -> tuple[dict[str, Any], dict[str, Any]]:
    documents = []
    for position, document in JsonWriter(is_strict=True, splits_objects=False).convert(text):
        if isinstance(document, InputError):
            raise RedfishError(
                f"{document.position or position}: invalid YAML; indent with spaces, and put "
                "passwords in single quotes"
            )
        try:
            documents.append(json.loads(document, object_pairs_hook=_mark_repeated_keys))
        except ValueError:
            raise RedfishError(f"{position}: a key is not text; remove its brackets") from None
    match documents:
        case [{"nodes": dict(nodes), **rest}] if rest.keys() <= {"defaults"}:
            if isinstance(defaults := rest.get("defaults") or {}, dict):
                return defaults, nodes
    raise RedfishError(
        'expected one YAML document with one mapping "nodes", and at most one mapping "defaults"'
    )


def _mark_repeated_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """YAML would keep the last one, so a copied entry could silently replace the right one."""
    counts = Counter(key for key, _ in pairs)
    return {key: _REPEATED if counts[key] > 1 else value for key, value in pairs}


def _parse_entry(defaults: dict[str, Any], entry: object, directory: Path) -> RedfishSystem:
    if entry is _REPEATED:
        raise RedfishError("the entry appears twice; remove one")
    if entry is None:
        entry = {}
    if not isinstance(entry, dict) or (defaults | entry).keys() - set(_FIELDS):
        raise RedfishError(f"it and the defaults may have only the fields {', '.join(_FIELDS)}")
    fields: dict[str, Any] = dict.fromkeys(("caFile", "tlsServerName", "fingerprint"), "")
    fields |= {"verifyUUID": True} | defaults | entry
    if repeated := next((key for key in _FIELDS if fields.get(key) is _REPEATED), None):
        place = "here" if repeated in entry else "under defaults"
        raise RedfishError(f"{repeated} appears twice {place}; remove one")
    for key, (pattern, expected) in _TEXT_FIELDS.items():
        if key not in fields:
            raise RedfishError(f"{key} is missing; set it here or under defaults")
        if not isinstance(fields[key], str) or not re.fullmatch(pattern, fields[key]):
            raise RedfishError(f"{key} must be {expected}")
    if not isinstance(fields["verifyUUID"], bool):
        raise RedfishError("verifyUUID must be true or false")
    if not (origin := get_origin(fields["address"])):
        raise RedfishError("address has an invalid host or port; use https://HOST:PORT")
    return RedfishSystem(
        origin=origin,
        path=fields["system"],
        credentials=Secret(f"{fields['username']}:{fields['password']}"),
        ca_file=directory / fields["caFile"] if fields["caFile"] else None,
        tls_server_name=fields["tlsServerName"],
        fingerprint=_parse_fingerprint(fields["fingerprint"]),
        verifies_uuid=fields["verifyUUID"],
    )


def _parse_fingerprint(text: str) -> bytes:
    return bytes.fromhex(re.sub("[-: ]", "", re.sub(_FINGERPRINT, r"\1", text, count=1)))
