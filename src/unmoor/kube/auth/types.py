"""Authentication methods and impersonation, as configured in a kubeconfig.

Secrets are wrapped so that they never appear in a repr, log or error message.
"""

import string
from pathlib import Path
from typing import Literal

import msgspec

from unmoor.kube.auth.file_reload import read_small_file
from unmoor.kube.proxy import Proxy
from unmoor.kube.secret import Secret

__all__ = [
    "AnonymousAuth",
    "Auth",
    "AuthError",
    "BasicAuth",
    "ExecAuth",
    "Impersonation",
    "InteractiveMode",
    "OidcAuth",
    "Secret",
    "TokenAuth",
    "TokenFileAuth",
    "TokenFileError",
    "is_valid_token",
    "read_token",
]

type InteractiveMode = Literal["Never", "IfAvailable", "Always"]


class AuthError(Exception):
    """Credentials could not be obtained. The message has a remedy and no secrets."""


class TokenFileError(AuthError):
    """A token file cannot be used."""

    def __init__(self, path: Path, problem: str, remedy: str) -> None:
        self.problem = f"token file {path}: {problem}"
        self.remedy = remedy
        super().__init__(f"{self.problem}: {remedy}")


class AnonymousAuth(msgspec.Struct, frozen=True):
    """Sends no Authorization header. The client uses a certificate or is anonymous."""


class TokenAuth(msgspec.Struct, frozen=True):
    """A static bearer token."""

    token: Secret


class TokenFileAuth(msgspec.Struct, frozen=True):
    """A bearer token in a file that may rotate."""

    path: Path


class BasicAuth(msgspec.Struct, frozen=True):
    """Basic authentication, for a proxy in front of the API server. kube-apiserver itself does not
    support it.
    """

    username: str
    password: Secret


class ExecAuth(msgspec.Struct, frozen=True, kw_only=True):
    """An exec credential plugin.

    ``origin`` names the file, context and user in error messages. ``cluster_info`` is the JSON
    passed to the plugin, or empty. Arguments and environment often contain secrets.
    """

    origin: str
    command: str
    api_version: str
    arguments: tuple[Secret, ...] = ()
    environment: tuple[tuple[str, Secret], ...] = ()
    interactive_mode: InteractiveMode = "IfAvailable"
    install_hint: str = ""
    cluster_info: Secret = Secret("")


class OidcAuth(msgspec.Struct, frozen=True, kw_only=True):
    """An OpenID Connect ID token and the settings to refresh it.

    ``file`` and ``user`` locate the tokens in the kubeconfig, where other processes may also
    refresh them. ``ca_data`` is PEM and is reloaded from ``ca_file``; with neither, the system
    roots are used.
    """

    origin: str
    issuer: str
    client_id: str
    client_secret: Secret = Secret("")
    id_token: Secret = Secret("")
    refresh_token: Secret = Secret("")
    ca_data: str = ""
    ca_file: Path | None = None
    proxy: Proxy | None = None
    file: Path | None = None
    user: str = ""


type Auth = AnonymousAuth | TokenAuth | TokenFileAuth | BasicAuth | ExecAuth | OidcAuth


def is_valid_token(text: str) -> bool:
    return bool(text) and text.isascii() and text.isprintable() and " " not in text


def read_token(path: Path) -> str:
    """Read a token file. Raises TokenFileError."""
    try:
        token = read_small_file(path, "ascii").strip()
    except OSError as error:
        raise TokenFileError(
            path, str(error.strerror), "check the path and its permissions"
        ) from None
    except UnicodeDecodeError:
        raise TokenFileError(path, "invalid token", "must be ASCII text") from None
    if not token:
        raise TokenFileError(path, "file is empty", "write a token to it")
    if not is_valid_token(token):
        raise TokenFileError(path, "invalid token", "must not contain spaces or line breaks")
    return token


_HEADER_NAME_CHARS = frozenset(string.ascii_letters + string.digits + "!#$&'*+-.^_`|~")
"""Characters allowed in a header name, except "%", which is the escape character."""


class Impersonation(msgspec.Struct, frozen=True, kw_only=True):
    """The user to impersonate."""

    user: str
    uid: str = ""
    groups: tuple[str, ...] = ()
    extra: tuple[tuple[str, tuple[str, ...]], ...] = ()

    def headers(self) -> list[tuple[str, str]]:
        headers = [("Impersonate-User", self.user)]
        if self.uid:
            headers.append(("Impersonate-Uid", self.uid))
        headers += [("Impersonate-Group", group) for group in self.groups]
        for name, values in self.extra:
            headers += [(f"Impersonate-Extra-{_escape_header_name(name)}", v) for v in values]
        return headers


def _escape_header_name(name: str) -> str:
    return "".join(
        char if char in _HEADER_NAME_CHARS else "".join(f"%{byte:02X}" for byte in char.encode())
        for char in name
    )
