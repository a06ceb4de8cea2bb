"""Exec plugin output: client certificates and invalid output."""

import json
import ssl
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509

from tests.support.kube.certificates import CertificateAuthority
from tests.support.kube.clients import get, new_client, sent_tokens
from tests.support.kube.exec_plugins import V1, V1BETA1, FakePlugin, credential_output, timestamp_at
from tests.support.kube.fake_server import FakeServer, ManualClock, raw_node, respond
from tests.support.kube.kubeconfigs import SECRET_MARKER, inline, write
from unmoor.kube.auth.exec_plugin import MAX_OUTPUT_BYTES
from unmoor.kube.client import CredentialsUnavailable

CA = CertificateAuthority("ours")


async def test_plugin_certificate_is_rotated(clock: ManualClock, tmp_path: Path) -> None:
    server_cert = CA.issue("server", x509.IPAddress(ip_address("127.0.0.1")))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(
        write(tmp_path / "server.pem", server_cert.certificate + server_cert.key)
    )
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(cadata=CA.certificate)
    first, second = CA.issue("ann"), CA.issue("bob")
    plugin = FakePlugin(
        tmp_path,
        *(
            credential_output(
                clientCertificateData=cert.certificate,
                clientKeyData=cert.key,
                expirationTimestamp=timestamp_at(expires_s),
            )
            for cert, expires_s in ((first, 100), (second, 1000))
        ),
    )
    client_names: list[str] = []

    async def record_client(request: Any) -> Any:
        peer = request.transport.get_extra_info("peercert")
        client_names.append(dict(part[0] for part in peer["subject"])["commonName"])
        return await respond(200, raw_node("a"))(request)

    async with FakeServer(tls=context) as server:
        server.default_handler = record_client
        cluster = {"certificate-authority-data": inline(CA.certificate)}
        async with new_client(server, plugin.user(), clock, tmp_path / "config", **cluster) as api:
            await get(api, 2)
            clock.elapsed_s = 95
            await get(api)

    assert client_names == ["ann", "ann", "bob"]
    assert sent_tokens(server) == ["", "", ""]


# Invalid output

PAIR = CA.issue("ann")
INVALID_OUTPUTS: dict[str, tuple[tuple[int, str], str]] = {
    "not JSON": ((0, SECRET_MARKER), "output is not JSON"),
    "nothing": ((0, ""), "output is not JSON"),
    "a list": ((0, json.dumps([SECRET_MARKER])), "not an ExecCredential"),
    "a number for a token": (credential_output(token=7), r"not an ExecCredential: .*status.token"),
    "another kind": (credential_output(kind="Pod", token=SECRET_MARKER), "of kind 'Pod'"),
    "another version": (
        credential_output(V1BETA1, token=SECRET_MARKER),
        f"expected apiVersion '{V1}', got '{V1BETA1}'",
    ),
    "no status": ((0, json.dumps({"kind": "ExecCredential", "apiVersion": V1})), "neither"),
    "an empty status": (credential_output(), "neither a token nor a certificate"),
    "a token with a newline": (
        credential_output(token=f"a\n{SECRET_MARKER}"),
        "spaces or invalid characters",
    ),
    "no key": (
        credential_output(clientCertificateData=PAIR.certificate),
        "only one of certificate and key",
    ),
    "no certificate": (
        credential_output(clientKeyData=PAIR.key),
        "only one of certificate and key",
    ),
    "mismatched key": (
        credential_output(clientCertificateData=PAIR.certificate, clientKeyData=CA.issue("x").key),
        "not a matching PEM pair",
    ),
    "not PEM": (
        credential_output(clientCertificateData="x", clientKeyData=SECRET_MARKER),
        "not a matching PEM pair",
    ),
    "a time without zone": (
        credential_output(token=SECRET_MARKER, expirationTimestamp="2026-01-01T00:00:00"),
        "no time zone",
    ),
    "invalid timestamp": (
        credential_output(token=SECRET_MARKER, expirationTimestamp="soon"),
        "expirationTimestamp",
    ),
    "failure": ((3, json.dumps({"token": SECRET_MARKER})), "failed with exit code 3"),
    "endless output": ((0, SECRET_MARKER * (MAX_OUTPUT_BYTES // 7 + 2)), "output is too large"),
}


@pytest.mark.parametrize("case", INVALID_OUTPUTS)
async def test_invalid_output_error_has_no_secret(
    server: FakeServer, clock: ManualClock, tmp_path: Path, case: str
) -> None:
    output, problem = INVALID_OUTPUTS[case]
    plugin = FakePlugin(tmp_path, output)
    user = plugin.user(args=[SECRET_MARKER], env=[{"name": "A", "value": SECRET_MARKER}])
    async with new_client(server, user, clock, tmp_path / "config") as api:
        with pytest.raises(CredentialsUnavailable, match=problem) as caught:
            await get(api)

    text = str(caught.value)
    assert f"{tmp_path / 'config'}: context 'prod': user 'alice': exec: {plugin.path}: " in text
    assert "; " in text
    assert SECRET_MARKER not in text
    assert "PRIVATE KEY" not in text
    assert server.requests == []


async def test_missing_plugin_error_has_install_hint(
    server: FakeServer, clock: ManualClock, tmp_path: Path
) -> None:
    plugin = FakePlugin(tmp_path, credential_output(token="t"))
    async with new_client(
        server, plugin.user(installHint="pip it"), clock, tmp_path / "config"
    ) as api:
        plugin.path.unlink()
        with pytest.raises(CredentialsUnavailable, match="No such file or directory; pip it"):
            await get(api)


async def test_plugin_stderr_is_passed_through(
    server: FakeServer, clock: ManualClock, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    plugin = FakePlugin(tmp_path, credential_output(token="t"))
    async with new_client(server, plugin.user(), clock, tmp_path / "config") as api:
        await get(api)

    out, err = capfd.readouterr()
    assert (out, err) == ("", "diagnostic from the plugin\n")
