"""Parses the ``user`` entry of a kubeconfig (client-go's ``AuthInfo``).

Precedence follows kubectl: a token, password or client certificate wins over an exec plugin.
Parsing never runs a plugin or contacts an issuer.
"""

import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import msgspec

from unmoor.kube import proxy
from unmoor.kube.auth.exec_plugin import API_VERSIONS
from unmoor.kube.auth.oidc import parse_jwt_expiry
from unmoor.kube.auth.types import (
    AnonymousAuth,
    Auth,
    BasicAuth,
    ExecAuth,
    Impersonation,
    InteractiveMode,
    OidcAuth,
    Secret,
    TokenAuth,
    TokenFileAuth,
    TokenFileError,
    is_valid_token,
    read_token,
)
from unmoor.kube.config.entry import EntryReader, PemData
from unmoor.kube.proxy import is_valid_host

_INTERACTIVE_MODES: dict[str, InteractiveMode] = {
    mode: mode for mode in ("Never", "IfAvailable", "Always")
}
_REMOVED_PROVIDERS = {
    "gcp": "use the plugin gke-gcloud-auth-plugin: gcloud container clusters get-credentials NAME",
    "azure": "use the plugin kubelogin: kubelogin convert-kubeconfig",
}
_PROVIDER_PREFIX = "auth-provider.config."


class AuthInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The authentication settings of one kubeconfig user."""

    auth: Auth
    certificate: PemData
    key: PemData
    impersonation: Impersonation | None


class _ExecEnvVar(msgspec.Struct, frozen=True):
    name: str | None = None
    value: str | None = None

    def __repr__(self) -> str:
        """Omit the value, which may be secret."""
        return f"<variable {self.name}>"


class _ExecConfig(msgspec.Struct, frozen=True, rename="camel"):
    command: str | None = None
    args: list[str] | None = None
    env: list[_ExecEnvVar] | None = None
    api_version: str | None = None
    install_hint: str | None = None
    provide_cluster_info: bool | None = None
    interactive_mode: str | None = None

    def __repr__(self) -> str:
        """Omit the arguments, which may be secret."""
        return f"<exec {self.command}>"


class _OidcConfig(msgspec.Struct, frozen=True, rename="kebab"):
    idp_issuer_url: str | None = None
    idp_certificate_authority: str | None = None
    idp_certificate_authority_data: str | None = None
    client_id: str | None = None
    client_secret: str | None = None
    id_token: str | None = None
    refresh_token: str | None = None

    def __repr__(self) -> str:
        """Omit the tokens."""
        return f"<settings of {self.idp_issuer_url}>"


class _AuthProviderConfig(msgspec.Struct, frozen=True):
    name: str | None = None
    config: _OidcConfig | None = None

    def __repr__(self) -> str:
        """Omit the tokens."""
        return f"<auth-provider {self.name}>"


class _RawAuthInfo(msgspec.Struct, frozen=True, rename="kebab"):
    token: str | None = None
    token_file: str | None = msgspec.field(default=None, name="tokenFile")
    client_certificate: str | None = None
    client_certificate_data: str | None = None
    client_key: str | None = None
    client_key_data: str | None = None
    username: str | None = None
    password: str | None = None
    exec: _ExecConfig | None = None
    auth_provider: _AuthProviderConfig | None = None
    as_user: str | None = msgspec.field(default=None, name="as")
    as_uid: str | None = None
    as_groups: list[str] | None = None
    as_user_extra: dict[str, list[str]] | None = None

    def __repr__(self) -> str:
        """Omit the secrets."""
        return "<user>"


def parse_auth_info(
    reader: EntryReader, name: str, cluster_info: Mapping[str, Any], environ: Mapping[str, str]
) -> AuthInfo:
    """Parse a kubeconfig user. Raises ConfigError.

    ``cluster_info`` is passed to an exec plugin that sets ``provideClusterInfo``.
    """
    user = reader.decode(_RawAuthInfo)
    certificate, key = reader.read_pem("client-certificate"), reader.read_pem("client-key")
    if bool(certificate.text) != bool(key.text):
        missing = "client-key" if certificate.text else "client-certificate"
        reader.fail(missing, "not set", "set both client-certificate and client-key")
    if user.exec is not None and user.auth_provider is not None:
        reader.fail("exec", "conflicts with auth-provider", "remove one of them; keep exec")
    auth = _parse_static_auth(user, reader)
    if user.exec is not None and auth == AnonymousAuth() and not certificate.text:
        auth = _parse_exec(user.exec, reader, cluster_info, environ)
    if user.auth_provider is not None and auth == AnonymousAuth():
        auth = _parse_auth_provider(user.auth_provider, reader, name, environ)
    return AuthInfo(
        auth=auth,
        certificate=certificate,
        key=key,
        impersonation=_parse_impersonation(user, reader),
    )


def _parse_static_auth(user: _RawAuthInfo, reader: EntryReader) -> Auth:
    if user.token_file:
        path = reader.resolve_path("tokenFile", user.token_file)
        try:
            read_token(path)
        except TokenFileError as error:
            reader.fail("tokenFile", error.problem, error.remedy)
        return TokenFileAuth(path)
    if user.token:
        token = user.token.strip()
        if not is_valid_token(token):
            reader.fail("token", "contains spaces or invalid characters", "copy the token again")
        return TokenAuth(Secret(token))
    if user.username:
        return BasicAuth(user.username, Secret(user.password or ""))
    return AnonymousAuth()


# Exec plugin


def _parse_exec(
    plugin: _ExecConfig,
    reader: EntryReader,
    cluster_info: Mapping[str, Any],
    environ: Mapping[str, str],
) -> ExecAuth:
    version = plugin.api_version or ""
    if version not in API_VERSIONS:
        reader.fail(
            "exec.apiVersion",
            "not set" if not version else "unsupported version",
            f"use {' or '.join(API_VERSIONS)}, whichever the plugin supports",
            version or None,
        )
    mode = plugin.interactive_mode or ("" if version.endswith("/v1") else "IfAvailable")
    if mode not in _INTERACTIVE_MODES:
        reader.fail(
            "exec.interactiveMode",
            "unknown mode" if mode else "not set",
            f"use one of {', '.join(_INTERACTIVE_MODES)}",
            mode or None,
        )
    for index, var in enumerate(plugin.env or []):
        name = var.name or ""
        if not name or "=" in name or "\0" in name + (var.value or ""):
            reader.fail(
                f"exec.env[{index}].name", "invalid environment variable", "set a valid name", name
            )
    cluster = msgspec.json.encode(cluster_info, enc_hook=str).decode()  # str handles YAML dates.
    return ExecAuth(
        origin=reader.origin,
        command=_resolve_command(plugin, reader, environ),
        api_version=version,
        arguments=tuple(Secret(argument) for argument in plugin.args or []),
        environment=tuple((var.name or "", Secret(var.value or "")) for var in plugin.env or []),
        interactive_mode=_INTERACTIVE_MODES[mode],
        install_hint=" ".join((plugin.install_hint or "").split()),
        cluster_info=Secret(cluster if plugin.provide_cluster_info else ""),
    )


def _resolve_command(plugin: _ExecConfig, reader: EntryReader, environ: Mapping[str, str]) -> str:
    """Resolve the plugin path relative to the kubeconfig, or a bare name on PATH."""
    configured = plugin.command or ""
    if not configured:
        reader.fail("exec.command", "not set", "set it to the plugin's name or path")
    path = reader.resolve_path("exec.command", configured)
    command = str(path.absolute()) if "/" in configured else configured
    executable = shutil.which(command, path=environ.get("PATH"))
    if executable is None:
        exists = "/" in configured and Path(command).exists()
        reader.fail(
            "exec.command",
            "not executable" if exists else "executable not found",
            " ".join((plugin.install_hint or "").split())
            or "install the plugin and add it to unmoor's PATH",
            configured,
        )
    return executable


# Auth provider


def _parse_auth_provider(
    provider: _AuthProviderConfig, reader: EntryReader, user: str, environ: Mapping[str, str]
) -> OidcAuth:
    name = provider.name or ""
    if name != "oidc":
        reader.fail(
            "auth-provider.name",
            "provider was removed in Kubernetes 1.26"
            if name in _REMOVED_PROVIDERS
            else "unknown provider",
            _REMOVED_PROVIDERS.get(name, "use oidc or an exec plugin"),
            name,
        )
    raw_config = msgspec.to_builtins(provider.config or _OidcConfig())
    config: dict[str, str] = {key: value for key, value in raw_config.items() if value}
    for key in ("idp-issuer-url", "client-id"):
        if key not in config:
            reader.fail(_PROVIDER_PREFIX + key, "not set", "get it from the issuer's administrator")
    id_token, refresh_token = config.get("id-token", ""), config.get("refresh-token", "")
    if id_token and (not is_valid_token(id_token) or parse_jwt_expiry(Secret(id_token)) is None):
        reader.fail(f"{_PROVIDER_PREFIX}id-token", "not a JWT with an exp claim", "log in again")
    if not id_token and not refresh_token:
        reader.fail(
            f"{_PROVIDER_PREFIX}refresh-token",
            "neither refresh-token nor id-token is set",
            "log in first",
        )
    issuer = _validate_issuer_url(config["idp-issuer-url"], reader)
    ca = reader.read_pem("idp-certificate-authority", config, _PROVIDER_PREFIX)
    return OidcAuth(
        origin=reader.origin,
        issuer=issuer,
        client_id=config["client-id"],
        client_secret=Secret(config.get("client-secret", "")),
        id_token=Secret(id_token),
        refresh_token=Secret(refresh_token),
        ca_data=ca.text,
        ca_file=ca.file,
        proxy=proxy.proxy_from_environment(issuer, environ),
        file=reader.file,
        user=user,
    )


def _validate_issuer_url(url: str, reader: EntryReader) -> str:
    if not _is_https(url) or "@" in url:
        reader.fail(
            f"{_PROVIDER_PREFIX}idp-issuer-url", "not an https URL", "use https://issuer", url
        )
    return url


def _is_https(url: str) -> bool:
    try:
        parts = urlsplit(url)
        _ = parts.port
    except ValueError:
        return False
    return parts.scheme == "https" and is_valid_host(parts.hostname or "") and not parts.query


# Impersonation


def _parse_impersonation(user: _RawAuthInfo, reader: EntryReader) -> Impersonation | None:
    extra = tuple((name, tuple(values)) for name, values in (user.as_user_extra or {}).items())
    values_by_field = {
        "as": [user.as_user or ""],
        "as-uid": [user.as_uid or ""],
        "as-groups": user.as_groups or [],
        "as-user-extra": [value for _, values in extra for value in values],
    }
    for field, values in values_by_field.items():
        if not user.as_user and any(values):
            reader.fail(field, "requires a user to impersonate", "set as, too")
        for value in values:
            if not value.isprintable() or value != value.strip():
                reader.fail(field, "not a valid header value", "use plain text", value)
    if not user.as_user:
        return None
    return Impersonation(
        user=user.as_user,
        uid=user.as_uid or "",
        groups=tuple(values_by_field["as-groups"]),
        extra=extra,
    )
