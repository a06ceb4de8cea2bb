"""No kubeconfig secret leaks into any output.

Each field gets a marker, which must not appear in reprs, errors, tracebacks, logs or warnings.
"""

import asyncio
import json
import logging
import traceback
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest
from aiohttp import web
from structlog.testing import capture_logs

from tests.support.kube.certificates import CertificateAuthority
from tests.support.kube.exec_plugins import FakePlugin, credential_output
from tests.support.kube.fake_server import (
    FakeServer,
    ManualClock,
    raw_node,
    reset_connection,
    respond,
    respond_status,
)
from tests.support.kube.kubeconfigs import inline, kubeconfig, load_file, write
from tests.support.kube.oidc_issuer import FakeIssuer
from unmoor.kube.client import KubeApi
from unmoor.kube.config.loader import ConfigError
from unmoor.kube.secret import Secret
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import PortError

MARKER = "hunter2"
PAIR = CertificateAuthority("ours").issue("ann")


def marker_for(field: str) -> str:
    return f"{MARKER}-{field}"


def plugin_user(directory: Path, output: tuple[int, str]) -> dict[str, Any]:
    plugin = FakePlugin(directory / "bin", output)
    return dict(
        plugin.user(
            args=["--secret", marker_for("argument")],
            env=[{"name": "KEY", "value": marker_for("variable")}],
            provideClusterInfo=True,
        )
    )


def oidc_user(directory: Path) -> dict[str, Any]:
    issuer = FakeIssuer(directory)
    issuer.port = 1  # closed port
    config: dict[str, Any] = issuer.user(
        issuer.id_token(-1, note=marker_for("claim")),
        refresh_token=marker_for("refresh"),
        client_secret=marker_for("client"),
    )
    return config


USERS: dict[str, Callable[[Path], dict[str, Any]]] = {
    "token": lambda _: {"token": marker_for("token")},
    "token file": lambda directory: {
        "tokenFile": str(write(directory / "secret-token", marker_for("file")))
    },
    "password": lambda _: {"username": "ann", "password": marker_for("password")},
    "certificate": lambda _: {
        "client-certificate-data": inline(PAIR.certificate),
        "client-key-data": inline(PAIR.key),
    },
    "plugin": lambda directory: plugin_user(
        directory, credential_output(token=marker_for("plugin"))
    ),
    "plugin's certificate": lambda directory: plugin_user(
        directory, credential_output(clientCertificateData=PAIR.certificate, clientKeyData=PAIR.key)
    ),
    "plugin's nonsense": lambda directory: plugin_user(directory, (0, marker_for("nonsense"))),
    "plugin's failure": lambda directory: plugin_user(directory, (1, marker_for("failure"))),
    "issuer": oidc_user,
}

INVALID_USERS: dict[str, dict[str, Any]] = {
    "token": {"token": [marker_for("token")]},
    "token with a space": {"token": f"a {marker_for('token')}"},
    "password": {"username": "a", "password": [marker_for("password")]},
    "key": {"client-certificate-data": inline(PAIR.certificate), "client-key-data": MARKER + "!"},
    "key that is a list": {"client-key-data": [MARKER]},
    "argument": {"exec": {"command": "x", "args": [[MARKER]]}},
    "arguments": {"exec": {"command": "x", "args": MARKER}},
    "variable": {"exec": {"command": "x", "env": [{"name": "A", "value": [MARKER]}]}},
    "variables": {"exec": {"command": "x", "env": MARKER}},
    "exec": {"exec": MARKER},
    "provider": {"auth-provider": MARKER},
    "settings": {"auth-provider": {"name": "oidc", "config": MARKER}},
    "client secret": {"auth-provider": {"name": "oidc", "config": {"client-secret": [MARKER]}}},
    "refresh token": {"auth-provider": {"name": "oidc", "config": {"refresh-token": [MARKER]}}},
    "id token": {
        "auth-provider": {
            "name": "oidc",
            "config": {"idp-issuer-url": "https://i", "client-id": "c", "id-token": MARKER},
        }
    },
    "gcp": {"auth-provider": {"name": "gcp", "config": {"access-token": MARKER}}},
}


@pytest.fixture
def outputs(
    caplog: pytest.LogCaptureFixture, capfd: pytest.CaptureFixture[str]
) -> Iterator[list[str]]:
    """Collects text; at teardown, checks it and all logs and output for secrets."""
    captured: list[str] = []
    caplog.set_level(logging.DEBUG)
    with capture_logs() as logs, warnings.catch_warnings(record=True) as warned:
        warnings.simplefilter("always")
        yield captured
        captured += map(str, logs)
        captured += (str(warning.message) for warning in warned)
    captured += [caplog.text, *capfd.readouterr()]
    text = "\n".join(captured)
    secret_key = PAIR.key.splitlines()[1]
    for secret in (MARKER, inline(MARKER)[:8], secret_key, inline(PAIR.key)[:60], "PRIVATE KEY"):
        assert secret not in text


def format_error(error: BaseException) -> str:
    """Format the error like a crash report: with causes, without locals."""
    return "".join((str(error), repr(error), repr(vars(error)), *traceback.format_exception(error)))


@pytest.mark.parametrize("user", USERS)
async def test_secret_does_not_leak_on_request_errors(
    tmp_path: Path, clock: ManualClock, outputs: list[str], user: str
) -> None:
    asyncio.get_running_loop().set_debug(True)
    handlers = [
        respond_status(401, "Unauthorized"),
        reset_connection(),
        respond(403, b"go away"),
        respond(200, b"no JSON"),
    ]
    async with FakeServer() as server:
        cluster = {"server": server.url, "extensions": extensions(marker_for("extension"))}
        content = kubeconfig(USERS[user](tmp_path), cluster)
        config = load_file(write(tmp_path / "config", content))
        outputs += [repr(config), str(config), f"{config}", repr(config.auth), repr([config])]
        async with KubeApi(config, clock=clock, random=Random(1)) as api:
            for handler in handlers:
                server.default_handler = handler
                clock.elapsed_s += 61
                with pytest.raises(PortError) as failed:
                    await api.patch(NODES.ref("a"), {})
                outputs.append(format_error(failed.value))
            server.default_handler = respond(200, raw_node("a"))
            outputs += [repr(api), repr(vars(api)), repr(vars(api._credential_source))]


@pytest.mark.parametrize("case", INVALID_USERS)
def test_config_error_does_not_leak_secret(tmp_path: Path, outputs: list[str], case: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load_file(write(tmp_path / "config", kubeconfig(INVALID_USERS[case])))

    outputs.append(format_error(caught.value))


@pytest.mark.parametrize(
    "cluster",
    [
        {"proxy-url": f"http://u:{MARKER}@127.0.0.1:1"},
        {"proxy-url": f"https://u:{MARKER}@127.0.0.1:1"},
    ],
)
async def test_proxy_password_does_not_leak(
    tmp_path: Path, clock: ManualClock, outputs: list[str], cluster: dict[str, str]
) -> None:
    config = load_file(write(tmp_path / "config", kubeconfig({}, cluster)))
    outputs += [repr(config), str(config)]
    async with KubeApi(config, clock=clock, random=Random(1)) as api:
        with pytest.raises(PortError) as failed:
            await api.get(NODES.ref("a"))
        outputs += [format_error(failed.value), repr(vars(api))]


async def test_secret_echoed_by_issuer_does_not_leak(
    tmp_path: Path, clock: ManualClock, outputs: list[str]
) -> None:
    async with FakeIssuer(tmp_path) as issuer, FakeServer() as server:
        body = {"error": "invalid_grant", "error_description": marker_for("refresh")}
        issuer.override = web.json_response(body, status=400)
        user = issuer.user(refresh_token=marker_for("refresh"), client_secret=marker_for("client"))
        config = load_file(write(tmp_path / "config", kubeconfig(user, {"server": server.url})))
        async with KubeApi(config, clock=clock, random=Random(1)) as api:
            with pytest.raises(PortError, match="invalid_grant") as failed:
                await api.get(NODES.ref("a"))
            outputs.append(format_error(failed.value))


def extensions(value: str) -> list[dict[str, Any]]:
    return [{"name": "client.authentication.k8s.io/exec", "extension": {"key": value}}]


def test_secret_is_masked_in_every_format() -> None:
    secret = Secret(MARKER)

    for text in (repr(secret), str(secret), f"{secret}", f"{secret!r:>20}", repr([secret])):
        assert MARKER not in text
    with pytest.raises(TypeError):
        json.dumps(secret)
    assert secret == Secret(MARKER) != Secret("")
    assert bool(secret)
    assert not Secret("")
