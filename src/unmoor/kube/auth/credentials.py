"""Credential sources that supply the current credentials for each request.

Token files rotate, exec credentials and ID tokens expire, and certificates are replaced. The client
therefore queries its source before every request, and again after a 401.
"""

import base64
import os
import sys
from collections.abc import Mapping
from typing import Protocol, assert_never

from unmoor.kube.auth import exec_plugin, oidc
from unmoor.kube.auth.file_reload import RELOAD_INTERVAL_S, ReloadingFiles
from unmoor.kube.auth.refresh import RefreshingSource, RequestCredentials
from unmoor.kube.auth.tls import is_valid_key_pair
from unmoor.kube.auth.types import (
    AnonymousAuth,
    Auth,
    AuthError,
    BasicAuth,
    ExecAuth,
    OidcAuth,
    TokenAuth,
    TokenFileAuth,
    read_token,
)
from unmoor.kube.rest_config import RestConfig
from unmoor.kube.secret import Secret
from unmoor.runtime.ports import Clock


class CredentialSource(Protocol):
    """Supplies credentials; queried before each request."""

    async def get(self) -> RequestCredentials:
        """Return the current credentials. Raises AuthError."""
        ...

    async def refresh(self, rejected: RequestCredentials) -> bool:
        """Refresh after a 401 for ``rejected``. Return True if the credentials changed."""
        ...

    async def close(self) -> None:
        """Cancel any refresh in progress."""
        ...


def new_credential_source(
    config: RestConfig, clock: Clock, environ: Mapping[str, str] = os.environ
) -> CredentialSource:
    base = _new_base_source(config.auth, clock, environ)
    return _ClientCertSource(base, config, clock) if config.certificate else base


def _new_base_source(auth: Auth, clock: Clock, environ: Mapping[str, str]) -> CredentialSource:
    match auth:
        case AnonymousAuth():
            return _StaticSource("")
        case TokenAuth():
            return _StaticSource(f"Bearer {auth.token.reveal()}")
        case BasicAuth():
            pair = f"{auth.username}:{auth.password.reveal()}"
            return _StaticSource("Basic " + base64.b64encode(pair.encode()).decode())
        case TokenFileAuth():
            return _TokenFileSource(auth, clock)
        case ExecAuth():
            return RefreshingSource(exec_plugin.new_fetcher(auth, environ, _is_terminal), clock)
        case OidcAuth():
            token_source = oidc.OidcTokenSource(auth, clock)
            return RefreshingSource(token_source.refresh, clock, token_source.initial_credentials())
        case never:
            assert_never(never)


def _is_terminal() -> bool:
    return sys.stdin is not None and not sys.stdin.closed and sys.stdin.isatty()


class _StaticSource:
    def __init__(self, header: str) -> None:
        self._credentials = RequestCredentials(header=Secret(header))

    async def get(self) -> RequestCredentials:
        return self._credentials

    async def refresh(self, rejected: RequestCredentials) -> bool:
        return rejected != self._credentials

    async def close(self) -> None:
        pass


class _TokenFileSource:
    """A bearer token from a file. The last good token is used while the file is unreadable."""

    def __init__(self, auth: TokenFileAuth, clock: Clock) -> None:
        self._path = auth.path
        self._clock = clock
        self._credentials: RequestCredentials | None = None
        self._read_at_s = 0.0

    async def get(self) -> RequestCredentials:
        age_s = self._clock.now().mono - self._read_at_s
        if self._credentials is None or age_s >= RELOAD_INTERVAL_S:
            return self._read()
        return self._credentials

    async def refresh(self, rejected: RequestCredentials) -> bool:
        return self._read() != rejected

    async def close(self) -> None:
        pass

    def _read(self) -> RequestCredentials:
        self._read_at_s = self._clock.now().mono
        try:
            self._credentials = RequestCredentials(
                header=Secret(f"Bearer {read_token(self._path)}")
            )
        except AuthError:
            if self._credentials is None:
                raise
        return self._credentials


class _ClientCertSource:
    """Adds a client certificate to another source's credentials."""

    def __init__(self, base: CredentialSource, config: RestConfig, clock: Clock) -> None:
        files = [path for path in (config.certificate_file, config.key_file) if path]
        # The pair is reloaded only if both certificate and key come from files.
        self._base = base
        self._key_pair = ReloadingFiles(
            (config.certificate, config.key.reveal()),
            files if len(files) == 2 else (),  # noqa: PLR2004
            clock,
            lambda contents: is_valid_key_pair(contents[0], Secret(contents[1])),
        )

    async def get(self) -> RequestCredentials:
        base = await self._base.get()
        cert, key = self._key_pair.get()
        return RequestCredentials(header=base.header, certificate=cert, key=Secret(key))

    async def refresh(self, rejected: RequestCredentials) -> bool:
        self._key_pair.reload()
        await self._base.refresh(RequestCredentials(header=rejected.header))
        return await self.get() != rejected

    async def close(self) -> None:
        await self._base.close()
