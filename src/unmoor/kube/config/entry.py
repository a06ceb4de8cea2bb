"""Reads the fields of a named kubeconfig entry.

Errors name the file, context, entry and field. They include the value only if it cannot be a
secret.
"""

import base64
import binascii
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NoReturn

import msgspec

from unmoor.kube.auth.file_reload import read_small_file
from unmoor.kube.errors import ConfigError

MAX_VALUE_CHARS = 60
"""Length limit for a value quoted in an error."""

_NON_SECRET_FIELDS = {
    "apiVersion",
    "as",
    "as-groups",
    "as-uid",
    "certificate-authority",
    "client-certificate",
    "client-id",
    "client-key",
    "cluster",
    "command",
    "idp-certificate-authority",
    "idp-issuer-url",
    "insecure-skip-tls-verify",
    "installHint",
    "interactiveMode",
    "name",
    "namespace",
    "provideClusterInfo",
    "server",
    "tls-server-name",
    "tokenFile",
    "user",
    "username",
}
"""Fields whose values may appear in errors. Any other may contain a secret."""


class KubeconfigEntry(msgspec.Struct, frozen=True):
    """A named entry and its file. ``section`` is cluster, user or context."""

    file: Path
    section: str
    name: str
    body: Any

    def __repr__(self) -> str:
        """Omit the body, which may contain secrets."""
        return f"{self.file}: {self.name}"


class EntryReader:
    """Reads and validates an entry's fields. ``origin`` names the entry in errors."""

    def __init__(self, entry: KubeconfigEntry, origin: str) -> None:
        self._entry = entry
        self.origin = origin

    @property
    def file(self) -> Path:
        return self._entry.file

    def fail(self, field: str, problem: str, remedy: str, value: object = None) -> NoReturn:
        """Raise ConfigError for a field, quoting ``value`` unless it may be secret."""
        text = format_public_value(field, value)
        raise ConfigError(self.origin, field, f"{text}: {problem}" if text else problem, remedy)

    def decode[T](self, struct_type: type[T]) -> T:
        try:  # Reject YAML values that could not be encoded later.
            msgspec.json.encode(self._entry.body, enc_hook=str)
        except UnicodeEncodeError, RecursionError:
            self.fail(
                self._entry.section,
                "contains a recursive alias or invalid Unicode",
                "rewrite the entry",
            )
        try:
            return msgspec.convert(self._entry.body, struct_type)
        except msgspec.ValidationError as error:
            # msgspec errors contain types and the path, never the value.
            problem, _, path = str(error).partition(" - at ")
            field = path.removeprefix("`key` in ").strip("`").lstrip("$.")
            return self.fail(
                field or self._entry.section,
                problem,
                "put string values in quotes" if field else "use a mapping of fields",
                _get_value_at(self._entry.body, field),
            )

    def resolve_path(self, field: str, raw_path: str) -> Path:
        """Resolve a path relative to the kubeconfig file."""
        if "\0" in raw_path:
            self.fail(field, "path contains a NUL character", "remove it")
        return self._entry.file.parent / Path(raw_path)

    def read_pem(
        self, field: str, source: Mapping[str, Any] | None = None, prefix: str = ""
    ) -> PemData:
        """Read PEM from ``<field>-data`` (base64), or else from the file in ``<field>``."""
        body = self._entry.body if source is None else source
        if inline := body.get(f"{field}-data"):
            return PemData(self._decode_base64(f"{prefix}{field}-data", inline))
        if raw_path := body.get(field):
            path = self.resolve_path(f"{prefix}{field}", raw_path)
            return PemData(self._read_file(f"{prefix}{field}", path), path)
        return PemData()

    def _decode_base64(self, field: str, inline: str) -> str:
        try:
            return base64.b64decode("".join(inline.split()), validate=True).decode()
        except binascii.Error, ValueError:
            self.fail(field, "not base64-encoded PEM", "encode it: base64 -w0 file.pem")

    def _read_file(self, field: str, path: Path) -> str:
        try:
            return read_small_file(path)
        except OSError as error:
            self.fail(field, f"{path}: {error.strerror}", "check the path and its permissions")
        except UnicodeDecodeError:
            self.fail(field, f"{path} is not PEM", "provide a PEM file")


class PemData(msgspec.Struct, frozen=True):
    """PEM text (empty if unset) and the file it was read from, if any."""

    text: str = ""
    file: Path | None = None

    def base64(self) -> str:
        return base64.b64encode(self.text.encode()).decode()

    def __repr__(self) -> str:
        """Omit the text, which may be a private key."""
        return f"<PEM of {self.file or 'the kubeconfig'}>"


def format_public_value(field: str, value: object) -> str:
    """Format a value for an error message, or return "" if it may be secret."""
    name = re.sub(r"\[.*?\]$", "", field).rpartition(".")[2]
    if name not in _NON_SECRET_FIELDS or not isinstance(value, (str, int, float)):
        return ""
    text = repr(value)
    if "@" in text and "://" in text:
        return ""  # The value is a URL with userinfo.
    return text if len(text) <= MAX_VALUE_CHARS else text[:MAX_VALUE_CHARS] + "..."


def _get_value_at(body: Any, path: str) -> object:
    """Return the value at a path from a msgspec error."""
    for step in re.findall(r"[^.\[\]]+", path):
        if isinstance(body, dict) and step in body:
            body = body[step]
        elif isinstance(body, list) and step.isdigit() and int(step) < len(body):
            body = body[int(step)]
        else:
            return None
    return body
