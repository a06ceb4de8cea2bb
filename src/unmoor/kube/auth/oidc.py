"""OIDC auth provider: refreshes ID tokens and saves them to the kubeconfig.

An issuer may rotate the refresh token. Like kubectl, this module writes new tokens back to the
kubeconfig, and rereads it before a refresh in case kubectl refreshed first. Only the tokens change:
comments, order, owner and mode are kept. The file is replaced atomically under kubectl's lock file.
Tokens never appear in error messages.
"""

import asyncio
import base64
import binascii
import os
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import quote_plus, urlsplit

import aiohttp
import msgspec
import structlog
import yaml

from unmoor.inputs.documents import load_document
from unmoor.inputs.files import InputError, read_text
from unmoor.kube.auth.file_reload import ReloadingFiles
from unmoor.kube.auth.refresh import IssuedCredentials, RequestCredentials
from unmoor.kube.auth.tls import is_valid_ca, new_verifying_context
from unmoor.kube.auth.types import AuthError, OidcAuth, is_valid_token
from unmoor.kube.connection import NO_TIMEOUT, ConnectionPool, read_short_body
from unmoor.kube.errors import ConfigError
from unmoor.kube.secret import Secret
from unmoor.runtime.ports import Clock


def read_stored_tokens(file: Path, user: str) -> dict[str, str]:
    """Return the user's current auth-provider config, or {} if it is unreadable."""
    try:
        config = _find_provider_config(load_document(read_text(file)), user)
    except OSError, ValueError:
        return {}
    return {key: value for key, value in config.items() if isinstance(value, str)}


def write_stored_tokens(file: Path, user: str, tokens: Mapping[str, Secret]) -> str:
    """Write the tokens to the kubeconfig. Return an error message, or "" on success."""
    resolved = file.resolve()
    lock = resolved.with_name(f"{resolved.name}.lock")
    try:
        os.close(os.open(lock, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
    except FileExistsError:
        return f"{lock} exists: another process is writing the file, or the lock is stale"
    except OSError as error:
        return f"{lock}: {error.strerror}"
    try:
        _replace_atomically(resolved, _substitute_tokens(read_text(resolved), user, tokens))
    except OSError as error:
        return f"{resolved}: {error.strerror}"
    except InputError:
        return f"{resolved}: it cannot be read as one YAML document"
    except ValueError:
        return f"{resolved}: the user entry no longer exists"
    finally:
        lock.unlink(missing_ok=True)
    return ""


def _substitute_tokens(text: str, user: str, tokens: Mapping[str, Secret]) -> str:
    expected = load_document(text)
    config = _find_provider_config(expected, user)
    edited = text
    for key, token in tokens.items():
        if not token:
            continue
        if old := config.get(key):
            edited = edited.replace(str(old), token.reveal())
        config[key] = token.reveal()
    with suppress(ValueError):
        if load_document(edited) == expected:
            return edited
    return yaml.safe_dump(expected, sort_keys=False)


def _find_provider_config(document: Any, user: str) -> dict[str, Any]:
    try:
        for entry in document["users"]:
            if entry["name"] == user:
                config = entry["user"]["auth-provider"]["config"]
                if isinstance(config, dict):
                    return config
    except KeyError, TypeError:
        pass
    raise ValueError("no such user")


def _replace_atomically(file: Path, text: str) -> None:
    old_stat = file.stat()
    temp_file = file.with_name(f"{file.name}.new")
    try:
        temp_file.touch(mode=0o600)
        with temp_file.open("w", encoding="utf-8") as out:
            out.write(text)
            out.flush()
            os.fchown(out.fileno(), old_stat.st_uid, old_stat.st_gid)
            os.fchmod(out.fileno(), old_stat.st_mode & 0o777)
            os.fsync(out.fileno())
        temp_file.replace(file)
    finally:
        temp_file.unlink(missing_ok=True)


TIMEOUT_S = 30.0
_LOGIN_REMEDY = "log in again with the tool that wrote the tokens"

_log = structlog.get_logger()


class _Claims(msgspec.Struct, frozen=True):
    exp: float


class _ProviderMetadata(msgspec.Struct, frozen=True):
    token_endpoint: str
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)


class _TokenResponse(msgspec.Struct, frozen=True):
    id_token: str = ""
    refresh_token: str = ""


class _ErrorResponse(msgspec.Struct, frozen=True):
    error: str = ""


def parse_jwt_expiry(token: Secret) -> datetime | None:
    """Return an ID token's expiry, or None if it is not a JWT with one."""
    parts = token.reveal().split(".")
    if len(parts) != 3:  # noqa: PLR2004
        return None
    padded = parts[1] + "=" * (-len(parts[1]) % 4)
    try:
        claims = msgspec.json.decode(base64.urlsafe_b64decode(padded), type=_Claims)
        return datetime.fromtimestamp(claims.exp, UTC)
    except msgspec.DecodeError, binascii.Error, ValueError, OverflowError, OSError:
        return None


class OidcTokenSource:
    """Holds and refreshes the OIDC tokens of one kubeconfig user."""

    def __init__(self, auth: OidcAuth, clock: Clock) -> None:
        self._auth = auth
        self._clock = clock
        self._id_token = auth.id_token
        self._refresh_token = auth.refresh_token
        # These are the tokens that the kubeconfig last held.
        self._stored_tokens = auth.id_token, auth.refresh_token
        self._ca = ReloadingFiles(
            [auth.ca_data],
            [auth.ca_file] if auth.ca_file else [],
            clock,
            lambda contents: is_valid_ca(contents[0]),
        )

    def initial_credentials(self) -> IssuedCredentials | None:
        return _credentials_from_token(self._id_token) if self._id_token else None

    async def refresh(self) -> IssuedCredentials:
        """Obtain a new ID token. Raises AuthError."""
        if (issued := self._load_from_kubeconfig()) is not None:
            return issued
        if not self._refresh_token:
            raise self._auth_error(
                "id-token has expired, and there is no refresh-token", _LOGIN_REMEDY
            )
        tokens = await self._request_tokens()
        if (
            not is_valid_token(tokens.id_token)
            or (issued := _credentials_from_token(Secret(tokens.id_token))) is None
        ):
            raise self._auth_error(
                f"{self._auth.issuer} returned no valid ID token",
                "log in with the scope openid, or use an exec plugin for this issuer",
            )
        self._save_tokens(tokens)
        return issued

    # Kubeconfig

    def _load_from_kubeconfig(self) -> IssuedCredentials | None:
        """Adopt tokens that another process has refreshed in the meantime."""
        if self._auth.file is None:
            return None
        stored = read_stored_tokens(self._auth.file, self._auth.user)
        tokens = Secret(stored.get("id-token", "")), Secret(stored.get("refresh-token", ""))
        if not any(tokens) or tokens == self._stored_tokens:
            return None  # The in-memory tokens may be newer if saving failed.
        self._stored_tokens = tokens
        self._refresh_token = tokens[1] or self._refresh_token
        issued = _credentials_from_token(tokens[0])
        if (
            issued is None
            or issued.expires_at is None
            or issued.expires_at <= self._clock.now().wall
        ):
            return None
        self._id_token = tokens[0]
        return issued

    def _save_tokens(self, tokens: _TokenResponse) -> None:
        self._id_token = Secret(tokens.id_token)
        self._refresh_token = Secret(tokens.refresh_token) or self._refresh_token
        if self._auth.file is None:
            return
        problem = write_stored_tokens(
            self._auth.file,
            self._auth.user,
            {"id-token": self._id_token, "refresh-token": self._refresh_token},
        )
        if not problem:
            self._stored_tokens = self._id_token, self._refresh_token
            return
        _log.warning(
            "failed to save refreshed tokens to the kubeconfig",
            file=str(self._auth.file),
            user=self._auth.user,
            problem=problem,
        )

    # Issuer

    async def _request_tokens(self) -> _TokenResponse:
        auth = self._auth
        try:
            tls = new_verifying_context(self._ca.get()[0], auth.origin, "idp-certificate-authority")
            connector = ConnectionPool(limit=1, tls=tls)
            async with aiohttp.ClientSession(connector=connector, timeout=NO_TIMEOUT) as session:
                metadata = await self._discover(session)
                return await self._redeem_refresh_token(session, metadata)
        except ConfigError as error:
            raise AuthError(str(error)) from None
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            raise self._auth_error(
                f"cannot reach {auth.issuer}: {type(error).__name__}: {error}",
                "check idp-issuer-url and idp-certificate-authority",
            ) from None

    async def _discover(self, session: aiohttp.ClientSession) -> _ProviderMetadata:
        url = self._auth.issuer.rstrip("/") + "/.well-known/openid-configuration"
        request_kwargs = self._build_request_kwargs({})
        async with (
            asyncio.timeout(TIMEOUT_S),
            session.get(url, allow_redirects=False, **request_kwargs) as response,
        ):
            body = await read_short_body(response)
            if response.status != 200:  # noqa: PLR2004
                raise self._auth_error(f"{url} returned {response.status}", "check idp-issuer-url")
        try:
            metadata = msgspec.json.decode(body, type=_ProviderMetadata)
        except msgspec.DecodeError, UnicodeDecodeError:
            raise self._auth_error(f"{url} has no token_endpoint", "check idp-issuer-url") from None
        if urlsplit(metadata.token_endpoint).scheme != "https":
            raise self._auth_error(
                f"{url} has a token_endpoint that is not https",
                "refresh tokens are sent only over https; fix the issuer",
            )
        return metadata

    async def _redeem_refresh_token(
        self, session: aiohttp.ClientSession, metadata: _ProviderMetadata
    ) -> _TokenResponse:
        form = {"grant_type": "refresh_token", "refresh_token": self._refresh_token.reveal()}
        request_kwargs = self._build_request_kwargs(self._authenticate_client(form, metadata))
        url = metadata.token_endpoint
        async with (
            asyncio.timeout(TIMEOUT_S),
            session.post(url, data=form, allow_redirects=False, **request_kwargs) as response,
        ):
            body = await read_short_body(response)
            if response.status != 200:  # noqa: PLR2004
                raise self._auth_error(
                    f"{url} returned {response.status}{_format_oauth_error(body)}", _LOGIN_REMEDY
                )
        try:
            return msgspec.json.decode(body, type=_TokenResponse)
        except msgspec.DecodeError, UnicodeDecodeError:
            raise self._auth_error(
                f"{url} returned an invalid token response", "check the issuer"
            ) from None

    def _authenticate_client(
        self, form: dict[str, str], metadata: _ProviderMetadata
    ) -> Mapping[str, str]:
        """Return Basic auth headers, or add the client credentials to ``form`` instead."""
        client_id, secret = self._auth.client_id, self._auth.client_secret.reveal()
        if secret and "client_secret_basic" in metadata.token_endpoint_auth_methods_supported:
            pair = f"{quote_plus(client_id)}:{quote_plus(secret)}"
            return {"Authorization": "Basic " + base64.b64encode(pair.encode()).decode()}
        form["client_id"] = client_id
        if secret:
            form["client_secret"] = secret
        return {}

    def _build_request_kwargs(self, headers: Mapping[str, str]) -> dict[str, Any]:
        proxy = self._auth.proxy
        return proxy.build_request_kwargs("https:", headers) if proxy else {"headers": headers}

    def _auth_error(self, problem: str, remedy: str) -> AuthError:
        return AuthError(f"{self._auth.origin}: auth-provider: {problem}; {remedy}")


def _credentials_from_token(token: Secret) -> IssuedCredentials | None:
    expires_at = parse_jwt_expiry(token)
    if expires_at is None:
        return None
    return IssuedCredentials(
        credentials=RequestCredentials(header=Secret(f"Bearer {token.reveal()}")),
        expires_at=expires_at,
    )


def _format_oauth_error(body: bytes) -> str:
    """Format the OAuth error code only; the description may quote the request."""
    try:
        error = msgspec.json.decode(body, type=_ErrorResponse).error
    except msgspec.DecodeError, UnicodeDecodeError:
        return ""
    is_code = len(error) < 40 and error.replace("_", "").isalpha()  # noqa: PLR2004
    return f" ({error})" if is_code else ""
