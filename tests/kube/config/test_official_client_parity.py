"""The official Python client loads the same kubeconfigs in the same way.

One difference: with several files it uses the last ``current-context``; unmoor follows kubectl.
"""

import asyncio
import base64
import json
from pathlib import Path
from typing import Any

import pytest
from kubernetes import client
from kubernetes.config import kube_config

from tests.support.kube.certificates import CertificateAuthority
from tests.support.kube.exec_plugins import V1, V1BETA1, FakePlugin
from tests.support.kube.exec_plugins import credential_output as prints
from tests.support.kube.fake_server import START, ManualClock
from tests.support.kube.oidc_issuer import FakeIssuer
from unmoor.kube.auth.credentials import new_credential_source
from unmoor.kube.auth.refresh import RequestCredentials
from unmoor.kube.config.loader import RestConfig, load

PEM = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n"
DATA = base64.b64encode(PEM.encode()).decode()

CASES: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {  # cluster, user
    "nobody": ({}, {}),
    "token": ({}, {"token": "t0ken"}),
    "token file": ({}, {"tokenFile": "token"}),
    "name and password": ({}, {"username": "ann", "password": "pa:ss word"}),
    "certificate by path": ({}, {"client-certificate": "a.crt", "client-key": "sub/a.key"}),
    "certificate inline": ({}, {"client-certificate-data": DATA, "client-key-data": DATA}),
    "certificate and token": (
        {},
        {"token": "t", "client-certificate-data": DATA, "client-key-data": DATA},
    ),
    "inline before path": (
        {"certificate-authority-data": DATA, "certificate-authority": "none"},
        {},
    ),
    "CA by path": ({"certificate-authority": "./ca.crt"}, {}),
    "CA inline": ({"certificate-authority-data": DATA}, {}),
    "insecure": ({"insecure-skip-tls-verify": True}, {}),
    "insecure set to false": ({"insecure-skip-tls-verify": False}, {}),
    "TLS server name": ({"tls-server-name": "api.internal"}, {}),
    "plain": ({"server": "http://127.0.0.1:8080"}, {}),
    "under a path": ({"server": "https://r.io/k8s/clusters/c-1"}, {}),
    "with a slash": ({"server": "https://r.io/"}, {}),
    "proxy": ({"proxy-url": "http://proxy:3128"}, {}),
    "proxy with TLS": ({"proxy-url": "https://proxy:443"}, {}),
}


def load_official(paths: str, context: str | None) -> Any:
    configuration = client.Configuration()
    load_kube_config: Any = kube_config.load_kube_config
    load_kube_config(paths, context, configuration, persist_config=False)
    return configuration


async def get_credentials(config: RestConfig) -> RequestCredentials:
    """Return the credentials of the first request."""
    source = new_credential_source(config, ManualClock())
    try:
        return await source.get()
    finally:
        await source.close()


def contents(path: str | None) -> str:
    return Path(path).read_text() if path else ""


async def summarize_unmoor(config: RestConfig) -> dict[str, Any]:
    current = await get_credentials(config)
    return {
        "server": config.server,
        "header": current.header.reveal() or None,
        "verify": not config.is_insecure,
        "authority": config.ca_data if config.server.startswith("https") else "",
        "certificate": current.certificate,
        "key": current.key.reveal(),
        "name": config.tls_server_name or None,
        "proxy": config.proxy.url if config.proxy else None,
    }


def summarize_official(reference: Any) -> dict[str, Any]:
    return {
        "server": reference.host,
        "header": official_auth_header(reference),
        "verify": reference.verify_ssl,
        "authority": contents(reference.ssl_ca_cert),
        "certificate": contents(reference.cert_file),
        "key": contents(reference.key_file),
        "name": reference.tls_server_name or None,
        "proxy": reference.proxy,
    }


def official_auth_header(reference: Any) -> str | None:
    settings = reference.auth_settings()
    return settings["BearerToken"]["value"] if "BearerToken" in settings else None


def write(directory: Path, name: str, cluster: dict[str, Any], user: dict[str, Any]) -> Path:
    for sibling in ("a.crt", "sub/a.key", "ca.crt"):
        path = directory / sibling
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{PEM}# {sibling} of {directory.name}\n")
    (directory / "token").write_text(f"token-of-{directory.name}")
    content = {
        "clusters": [{"name": f"c-{name}", "cluster": {"server": "https://api:6443"} | cluster}],
        "users": [{"name": f"u-{name}", "user": user}],
        "contexts": [{"name": name, "context": {"cluster": f"c-{name}", "user": f"u-{name}"}}],
        "current-context": name,
    }
    file = directory / "config"
    file.write_text(json.dumps(content))
    return file


@pytest.mark.parametrize("case", CASES)
async def test_single_file_matches(tmp_path: Path, case: str) -> None:
    file = write(tmp_path, "prod", *CASES[case])

    actual = load(path=str(file), environ={})

    assert await summarize_unmoor(actual) == summarize_official(load_official(str(file), None))


@pytest.mark.parametrize("context", ["one", "two"])
async def test_merged_files_match(tmp_path: Path, context: str) -> None:
    relative = ({"certificate-authority": "ca.crt"}, {"tokenFile": "token"})
    paths = ":".join(str(write(tmp_path / name, name, *relative)) for name in ("one", "two"))

    actual = load(context=context, environ={"KUBECONFIG": paths})

    assert await summarize_unmoor(actual) == summarize_official(load_official(paths, context))


# Exec plugins and OIDC


async def load_with_both(tmp_path: Path, user: Any, **cluster: Any) -> tuple[Any, Any]:
    """Load one file with unmoor and with the official client."""
    file = write(tmp_path, "prod", cluster, user)
    actual = await summarize_unmoor(load(path=str(file), environ={}))
    reference = await asyncio.to_thread(load_official, str(file), None)  # it blocks
    return actual, summarize_official(reference)


@pytest.mark.parametrize("version", [V1, V1BETA1])
async def test_exec_plugin_gets_same_input(tmp_path: Path, version: str) -> None:
    plugin = FakePlugin(tmp_path / "bin", prints(version, token="t1"))
    extension = {"name": "client.authentication.k8s.io/exec", "extension": {"audience": "x"}}
    cluster = {"certificate-authority-data": DATA, "extensions": [extension]}
    user = plugin.user(
        version,
        command="bin/plugin",
        args=["a", "b c"],
        env=[{"name": "REGION", "value": "eu"}],
        provideClusterInfo=True,
    )

    actual, reference = await load_with_both(tmp_path, user, **cluster)

    assert actual == reference
    first, second = plugin.invocations()
    assert first[0] == second[0]
    assert first[2]["REGION"] == second[2]["REGION"]
    # The official client also passes the raw extensions.
    del second[1]["spec"]["cluster"]["extensions"]
    assert first[1] == second[1]


async def test_exec_plugin_certificate_matches(tmp_path: Path) -> None:
    pair = CertificateAuthority("ours").issue("ann")
    output = prints(clientCertificateData=pair.certificate, clientKeyData=pair.key)
    plugin = FakePlugin(tmp_path / "bin", output)

    actual, reference = await load_with_both(tmp_path, plugin.user())

    assert actual == reference
    assert actual["certificate"] == pair.certificate


async def test_valid_id_token_matches(tmp_path: Path) -> None:
    issuer = FakeIssuer(tmp_path)
    issuer.port = 1

    actual, reference = await load_with_both(tmp_path, issuer.user(issuer.id_token(10**9)))

    assert actual == reference
    assert actual["header"].startswith("Bearer ey")


async def test_expired_id_token_is_refreshed_with_same_request(tmp_path: Path) -> None:
    async with FakeIssuer(tmp_path, is_strict=True) as issuer:
        issuer.now, issuer.rotates = (lambda: START), False
        actual, reference = await load_with_both(tmp_path, issuer.user(issuer.id_token(-100)))

    assert actual["header"].startswith("Bearer ey")
    (actual_auth, actual_form), (reference_auth, reference_form) = issuer.requests
    assert {key: actual_form[key] for key in actual_form} == {
        key: reference_form[key] for key in actual_form
    }
    # The official client does not escape the colon in the secret, contrary to RFC 6749.
    assert actual_auth.split()[0] == reference_auth.split()[0] == "Basic"
    assert reference["header"].startswith("Bearer ey")
