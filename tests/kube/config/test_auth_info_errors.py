"""Errors for invalid exec plugins, auth providers, impersonation and proxies."""

from pathlib import Path
from typing import Any

import pytest

from tests.support.kube.kubeconfigs import SECRET_MARKER, inline, kubeconfig, load_file, write
from unmoor.kube.config.loader import ConfigError

V1 = "client.authentication.k8s.io/v1"
JWT = "e30.eyJleHAiOjF9.x"


def plugin(**fields: Any) -> dict[str, Any]:
    secret = {"args": ["--secret", SECRET_MARKER], "env": [{"name": "KEY", "value": SECRET_MARKER}]}
    defaults = {"apiVersion": V1, "command": "/bin/true", "interactiveMode": "Never"}
    return kubeconfig({"exec": secret | defaults | fields})


def oidc(name: str = "oidc", **fields: Any) -> dict[str, Any]:
    config = {
        "idp-issuer-url": "https://issuer",
        "client-id": "unmoor",
        "client-secret": SECRET_MARKER,
        "refresh-token": SECRET_MARKER,
        "id-token": JWT,
    } | {key.replace("_", "-"): value for key, value in fields.items()}
    return kubeconfig({"auth-provider": {"name": name, "config": config}})


def with_proxy(url: Any) -> dict[str, Any]:
    return kubeconfig(cluster={"proxy-url": url})


CONFIG = "auth-provider.config."
INVALID_CONFIGS: dict[str, tuple[Any, str, str, str]] = {
    # name: (file, field, part of the problem, part of the remedy)
    "plugin without version": (plugin(apiVersion=""), "exec.apiVersion", "not set", V1),
    "plugin of an old version": (
        plugin(apiVersion="client.authentication.k8s.io/v1alpha1"),
        "exec.apiVersion",
        "'client.authentication.k8s.io/v1alpha1': unsupported version",
        V1,
    ),
    "plugin without command": (plugin(command=""), "exec.command", "not set", "name"),
    "missing plugin": (
        plugin(command="no-such-plugin"),
        "exec.command",
        "'no-such-plugin': executable not found",
        "PATH",
    ),
    "plugin with a hint": (
        plugin(command="./no-such-plugin", installHint="brew install it,\n  then log in"),
        "exec.command",
        "'./no-such-plugin': executable not found",
        "brew install it, then log in",
    ),
    "plugin that is not executable": (
        plugin(command="./token"),
        "exec.command",
        "not executable",
        "install",
    ),
    "plugin without a mode": (
        plugin(interactiveMode=None),
        "exec.interactiveMode",
        "not set",
        "Never, IfAvailable, Always",
    ),
    "plugin of an unknown mode": (
        plugin(interactiveMode="Sometimes"),
        "exec.interactiveMode",
        "'Sometimes': unknown mode",
        "Never, IfAvailable, Always",
    ),
    "plugin with a nameless variable": (
        plugin(env=[{"name": "A"}, {"value": SECRET_MARKER}]),
        "exec.env[1].name",
        "invalid environment variable",
        "name",
    ),
    "plugin with a variable that is a number": (
        plugin(env=[{"name": "A", "value": 31337}]),
        "exec.env[0].value",
        "Expected `str | null`, got `int`",
        "quotes",
    ),
    "plugin with a number for a command": (
        plugin(command=31337),
        "exec.command",
        "31337: Expected `str | null`, got `int`",
        "quotes",
    ),
    "plugin with arguments that are a string": (
        plugin(args=SECRET_MARKER),
        "exec.args",
        "Expected `array | null`",
        "quotes",
    ),
    "plugin that is a string": (
        kubeconfig({"exec": SECRET_MARKER}),
        "exec",
        "Expected `object | null`, got `str`",
        "quotes",
    ),
    "plugin and provider": (
        kubeconfig(
            {
                "exec": {"command": "x"},
                "auth-provider": {"name": "oidc", "config": {"x": SECRET_MARKER}},
            }
        ),
        "exec",
        "conflicts with auth-provider",
        "keep exec",
    ),
    "gcp": (oidc("gcp"), "auth-provider.name", "'gcp': provider was removed", "gke-gcloud-auth"),
    "azure": (oidc("azure"), "auth-provider.name", "'azure': provider was removed", "kubelogin"),
    "another provider": (oidc("acme"), "auth-provider.name", "'acme': unknown", "exec plugin"),
    "no issuer": (
        oidc(idp_issuer_url=""),
        f"{CONFIG}idp-issuer-url",
        "not set",
        "issuer's administrator",
    ),
    "issuer without TLS": (
        oidc(idp_issuer_url="http://issuer"),
        f"{CONFIG}idp-issuer-url",
        "'http://issuer': not an https URL",
        "https://",
    ),
    "issuer with a user": (
        oidc(idp_issuer_url=f"https://u:{SECRET_MARKER}@issuer"),
        f"{CONFIG}idp-issuer-url",
        "not an https URL",
        "https://",
    ),
    "issuer with a bad port": (
        oidc(idp_issuer_url="https://issuer:x"),
        f"{CONFIG}idp-issuer-url",
        "not an https URL",
        "https://",
    ),
    "no client": (oidc(client_id=None), f"{CONFIG}client-id", "not set", "administrator"),
    "no tokens": (
        oidc(id_token="", refresh_token=""),
        f"{CONFIG}refresh-token",
        "neither refresh-token nor id-token",
        "log in",
    ),
    "id token that is not a JWT": (
        oidc(id_token=SECRET_MARKER),
        f"{CONFIG}id-token",
        "not a JWT",
        "log in",
    ),
    "id token without an exp claim": (
        oidc(id_token=f"e30.e30.{SECRET_MARKER}"),
        f"{CONFIG}id-token",
        "not a JWT with an exp claim",
        "log in",
    ),
    "issuer CA missing": (
        oidc(idp_certificate_authority="none.crt"),
        f"{CONFIG}idp-certificate-authority",
        "none.crt: No such file",
        "check the path",
    ),
    "issuer CA not base64": (
        oidc(idp_certificate_authority_data="%%"),
        f"{CONFIG}idp-certificate-authority-data",
        "not base64-encoded PEM",
        "base64 -w0",
    ),
    "provider with a number": (
        oidc(client_secret=31337),
        f"{CONFIG}client-secret",
        "Expected `str | null`",
        "quotes",
    ),
    "uid without a user": (kubeconfig({"as-uid": "7"}), "as-uid", "requires a user", "set as"),
    "groups without a user": (
        kubeconfig({"as-groups": ["x"]}),
        "as-groups",
        "requires a user",
        "set as",
    ),
    "extra without a user": (
        kubeconfig({"as-user-extra": {"scopes": ["x"]}}),
        "as-user-extra",
        "requires a user",
        "set as",
    ),
    "user with a newline": (
        kubeconfig({"as": "ann\nroot"}),
        "as",
        r"'ann\nroot': not a valid header value",
        "plain",
    ),
    "group with a newline": (
        kubeconfig({"as": "ann", "as-groups": ["a", "b\r\nX: y"]}),
        "as-groups",
        r"'b\r\nX: y': not a valid header value",
        "plain",
    ),
    "groups as a string": (
        kubeconfig({"as": "ann", "as-groups": "admins"}),
        "as-groups",
        "'admins': Expected `array | null`, got `str`",
        "quotes",
    ),
    "user that is a number": (
        kubeconfig({"as": 7}),
        "as",
        "7: Expected `str | null`, got `int`",
        "quotes",
    ),
    "socks": (
        with_proxy("socks5://proxy:1080"),
        "proxy-url",
        "socks5 proxies are not supported",
        "ssh -L",
    ),
    "socks with a user": (
        with_proxy(f"socks5h://u:{SECRET_MARKER}@proxy"),
        "proxy-url",
        "socks5h",
        "http proxy",
    ),
    "proxy without a scheme": (with_proxy("proxy:3128"), "proxy-url", "'proxy:3128'", "http://"),
    "proxy of another scheme": (
        with_proxy(f"ftp://u:{SECRET_MARKER}@proxy"),
        "proxy-url",
        "not a valid proxy URL",
        "http://",
    ),
    "proxy with a bad port": (
        with_proxy(f"http://u:{SECRET_MARKER}@proxy:x"),
        "proxy-url",
        "not a URL",
        "http://",
    ),
    "proxy with a path": (
        with_proxy("http://proxy/x"),
        "proxy-url",
        "'http://proxy/x': must not have a path",
        "http://",
    ),
    "proxy that is a number": (with_proxy(7), "proxy-url", "Expected `str | null`", "quotes"),
    "server name with a port": (
        kubeconfig(cluster={"tls-server-name": "api:6443"}),
        "tls-server-name",
        "'api:6443': not a valid host name",
        "without a port",
    ),
    "server name that is a number": (
        kubeconfig(cluster={"tls-server-name": 7}),
        "tls-server-name",
        "7: Expected `str | null`",
        "quotes",
    ),
    "extensions that are a string": (
        kubeconfig(cluster={"extensions": SECRET_MARKER}),
        "extensions",
        "Expected `array | null`",
        "quotes",
    ),
}


@pytest.mark.parametrize("case", INVALID_CONFIGS)
def test_error_names_file_context_field_value_and_remedy(file: Path, case: str) -> None:
    content, field, problem, remedy = INVALID_CONFIGS[case]

    with pytest.raises(ConfigError) as caught:
        load_file(write(file, content))

    error = caught.value
    assert error.field == field
    assert problem in error.problem
    assert remedy in error.remedy
    assert f"{file}: context 'prod': " in error.location
    for secret in (SECRET_MARKER, inline(SECRET_MARKER), JWT):
        assert secret not in str(error)


def test_v1beta1_defaults_interactive_mode(file: Path) -> None:
    content = plugin(apiVersion=f"{V1}beta1", interactiveMode=None)

    assert "IfAvailable" in repr(load_file(write(file, content)).auth)
