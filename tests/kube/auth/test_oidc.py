"""OIDC: refreshing ID tokens, saving them, and handling issuer errors."""

import asyncio
import json
from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path
from random import Random
from typing import Any

import pytest
import yaml
from aiohttp import web
from structlog.testing import capture_logs

from tests.support.kube.certificates import CertificateAuthority
from tests.support.kube.clients import get, new_client, sent_tokens
from tests.support.kube.fake_proxy import FakeProxy
from tests.support.kube.fake_server import START, FakeServer, ManualClock, respond_status
from tests.support.kube.kubeconfigs import SECRET_MARKER, kubeconfig, load_file, write
from tests.support.kube.oidc_issuer import CLIENT_ID, CLIENT_SECRET, FakeIssuer
from unmoor.kube.auth import oidc
from unmoor.kube.auth.types import OidcAuth, Secret, TokenAuth
from unmoor.kube.client import CredentialsUnavailable, KubeApi
from unmoor.kube.config.loader import load
from unmoor.runtime.ports import ApiError


@pytest.fixture
async def issuer(tmp_path: Path, clock: ManualClock) -> AsyncIterator[FakeIssuer]:
    async with FakeIssuer(tmp_path) as running:
        running.now = lambda: START + timedelta(seconds=clock.elapsed_s)
        yield running


def read_provider_config(file: Path) -> dict[str, str]:
    config: dict[str, str] = yaml.safe_load(file.read_text())["users"][0]["user"]["auth-provider"][
        "config"
    ]
    return config


async def test_valid_token_is_used_and_refreshed_before_expiry(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path
) -> None:
    first = issuer.id_token(100)
    async with new_client(server, issuer.user(first), clock, file) as api:
        for elapsed_s in (0, 89, 90, 600, 680):
            clock.elapsed_s = elapsed_s
            await get(api)

    sent = sent_tokens(server)
    assert sent[:2] == [first, first]
    assert sent[2] == sent[3] != first
    assert sent[4] not in sent[:4]
    assert issuer.refreshes == 2


async def test_client_authenticates_with_basic_header(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path
) -> None:
    async with new_client(server, issuer.user(), clock, file) as api:
        await get(api)

    ((auth_header, form),) = issuer.requests
    assert auth_header == "Basic dW5tb29yLXRlc3RzOmNsaWVudCUzQXMzY3JldA=="  # the colon is escaped
    assert form == {"grant_type": "refresh_token", "refresh_token": "refresh-0"}


@pytest.mark.parametrize("is_public", [True, False])
async def test_client_authenticates_in_form_body(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path, *, is_public: bool
) -> None:
    issuer.methods = ["client_secret_basic"] if is_public else ["client_secret_post"]
    user = issuer.user(client_secret="" if is_public else CLIENT_SECRET)
    async with new_client(server, user, clock, file) as api:
        await get(api)

    ((auth_header, form),) = issuer.requests
    assert auth_header == ""
    assert form["client_id"] == CLIENT_ID
    assert form.get("client_secret") == (None if is_public else CLIENT_SECRET)


async def test_token_is_refreshed_and_request_retried_after_401(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path
) -> None:
    first = issuer.id_token(100)
    server.handlers.append(respond_status(401, "Unauthorized"))
    async with new_client(server, issuer.user(first), clock, file) as api:
        await get(api)

    assert len(server.requests) == 2
    assert sent_tokens(server)[0] == first != sent_tokens(server)[1]


async def test_repeated_401_refreshes_are_rate_limited(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path
) -> None:
    server.default_handler = respond_status(401, "Unauthorized")
    async with new_client(server, issuer.user(issuer.id_token(100)), clock, file) as api:
        for _ in range(5):
            with pytest.raises(ApiError, match="401"):
                await get(api)

    assert issuer.refreshes == 1


async def test_concurrent_requests_refresh_once(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path
) -> None:
    async with new_client(server, issuer.user(), clock, file) as api:
        await asyncio.gather(*(get(api) for _ in range(20)))

    assert issuer.refreshes == 1
    assert len(set(sent_tokens(server))) == 1


# Kubeconfig updates


def annotate(file: Path) -> str:
    """Add comments and a custom file mode."""
    text = "# mine\n" + file.read_text() + "# the end\n"
    file.write_text(text)
    file.chmod(0o640)
    return text


def file_state(file: Path) -> tuple[str, int, list[str]]:
    siblings = sorted(path.name for path in file.parent.glob("config*"))
    return file.read_text(), file.stat().st_mode & 0o777, siblings


def make_unwritable(file: Path, fault: str) -> None:
    match fault:
        case "locked":
            file.with_name("config.lock").touch()
        case "gone":
            file.unlink()
        case _:
            write(file, kubeconfig(users=[]))


async def test_only_tokens_change_in_kubeconfig(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path
) -> None:
    old = issuer.id_token(-5)
    async with new_client(server, issuer.user(old), clock, file) as api:
        text = annotate(file)
        await get(api)

    (new,) = sent_tokens(server)
    expected = text.replace(old, new).replace(
        "refresh-token: refresh-0", "refresh-token: refresh-1"
    )
    assert file_state(file) == (expected, 0o640, ["config"])


async def test_missing_token_field_is_added(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path
) -> None:
    user = issuer.user()
    del user["auth-provider"]["config"]["id-token"]
    async with new_client(server, user, clock, file) as api:
        await get(api)

    assert read_provider_config(file)["id-token"] == sent_tokens(server)[0]
    assert read_provider_config(file)["refresh-token"] == "refresh-1"


async def test_symlink_is_preserved(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, tmp_path: Path
) -> None:
    (tmp_path / "link").symlink_to("real")
    async with new_client(server, issuer.user(), clock, tmp_path / "link") as api:
        await get(api)

    assert (tmp_path / "link").is_symlink()
    assert read_provider_config(tmp_path / "real")["refresh-token"] == "refresh-1"


async def test_tokens_refreshed_by_another_process_are_used(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path
) -> None:
    """After kubectl has refreshed the tokens, the old refresh token is invalid."""
    old, new = issuer.id_token(100), issuer.id_token(5000)
    async with new_client(server, issuer.user(old), clock, file) as api:
        await get(api)
        write(file, kubeconfig(issuer.user(new, refresh_token="refresh-x"), {"server": "x"}))
        issuer.valid_refresh_tokens = {"refresh-x"}
        clock.elapsed_s = 100
        await get(api)
        assert issuer.refreshes == 0
        clock.elapsed_s = 5000
        await get(api)

    assert sent_tokens(server)[:2] == [old, new]
    assert issuer.requests[0][1]["refresh_token"] == "refresh-x"


@pytest.mark.parametrize("fault", ["locked", "gone", "another user"])
async def test_unwritable_kubeconfig_logs_warning_and_continues(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path, fault: str
) -> None:
    async with new_client(server, issuer.user(), clock, file) as api:
        make_unwritable(file, fault)
        with capture_logs() as logs:
            await get(api)
            clock.elapsed_s = 600
            await get(api)

    assert [log["log_level"] for log in logs] == ["warning"] * 2
    assert {log["file"] for log in logs} == {str(file)}
    assert all(token not in str(logs) for token in [*sent_tokens(server), "refresh-"])
    assert issuer.refreshes == 2


def test_token_text_elsewhere_in_file_is_not_replaced(tmp_path: Path) -> None:
    content = kubeconfig({"auth-provider": {"config": {"id-token": "a", "refresh-token": "b"}}})
    file = write(tmp_path / "config", content)

    assert (
        oidc.write_stored_tokens(
            file, "alice", {"id-token": Secret("x"), "refresh-token": Secret("")}
        )
        == ""
    )

    expected = content | {
        "users": [
            {
                "name": "alice",
                "user": {"auth-provider": {"config": {"id-token": "x", "refresh-token": "b"}}},
            }
        ]
    }
    assert yaml.safe_load(file.read_text()) == expected


# Issuer errors


def issuer_response(code: int, body: Any) -> web.Response:
    return web.Response(status=code, text=body if isinstance(body, str) else json.dumps(body))


INVALID_RESPONSES: dict[str, tuple[web.Response, str]] = {
    "not JSON": (issuer_response(200, SECRET_MARKER), "returned an invalid token response"),
    "a list": (issuer_response(200, [SECRET_MARKER]), "returned an invalid token response"),
    "no id token": (
        issuer_response(200, {"access_token": SECRET_MARKER}),
        "returned no valid ID token.*scope openid",
    ),
    "no JWT": (issuer_response(200, {"id_token": SECRET_MARKER}), "returned no valid ID token"),
    "spaces": (
        issuer_response(200, {"id_token": f"a b {SECRET_MARKER}"}),
        "returned no valid ID token",
    ),
    "refused": (
        issuer_response(
            400, {"error": "invalid_grant", "error_description": f"{SECRET_MARKER} is not known"}
        ),
        r"returned 400 \(invalid_grant\); log in again",
    ),
    "rejected with a malformed error": (
        issuer_response(401, {"error": f"no {SECRET_MARKER}"}),
        "returned 401; log in again",
    ),
    "broken": (issuer_response(500, f"<html>{SECRET_MARKER}"), "returned 500; "),
    "moved": (
        web.Response(status=307, headers={"Location": "http://127.0.0.1:1/"}),
        "returned 307",
    ),
}


@pytest.mark.parametrize("case", INVALID_RESPONSES)
async def test_issuer_error_has_no_secret(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path, case: str
) -> None:
    issuer.override, problem = INVALID_RESPONSES[case]
    async with new_client(server, issuer.user(refresh_token=SECRET_MARKER), clock, file) as api:
        with pytest.raises(CredentialsUnavailable, match=problem) as caught:
            await get(api)
        with pytest.raises(CredentialsUnavailable, match=problem):
            await get(api)

    text = str(caught.value)
    assert f"{file}: context 'prod': user 'alice': auth-provider: " in text
    assert SECRET_MARKER not in text
    assert CLIENT_SECRET not in text
    assert issuer.refreshes == 1
    assert server.requests == []


@pytest.mark.parametrize(
    ("metadata", "problem"),
    [
        ({"token_endpoint": "http://127.0.0.1:1/token"}, "token_endpoint that is not https"),
        ({"token_endpoint": None}, "has no token_endpoint"),
    ],
)
async def test_missing_or_plain_http_token_endpoint_is_rejected(
    server: FakeServer,
    issuer: FakeIssuer,
    clock: ManualClock,
    file: Path,
    metadata: dict[str, Any],
    problem: str,
) -> None:
    issuer.metadata = metadata
    async with new_client(server, issuer.user(), clock, file) as api:
        with pytest.raises(CredentialsUnavailable, match=problem):
            await get(api)

    assert issuer.requests == []


async def test_untrusted_issuer_is_rejected(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path
) -> None:
    user = issuer.user(idp_certificate_authority_data="")
    async with new_client(server, user, clock, file) as api:
        with pytest.raises(CredentialsUnavailable, match="CERTIFICATE_VERIFY_FAILED"):
            await get(api)


async def test_issuer_ca_file_is_reloaded(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path
) -> None:
    ca_file = file.parent / "issuer.crt"
    write(ca_file, CertificateAuthority("strangers").certificate)
    user = issuer.user(idp_certificate_authority_data="", idp_certificate_authority="issuer.crt")
    async with new_client(server, user, clock, file) as api:
        with pytest.raises(CredentialsUnavailable, match="CERTIFICATE_VERIFY_FAILED"):
            await get(api)
        write(ca_file, issuer.ca.certificate)
        clock.elapsed_s = 61
        await get(api)

    assert issuer.refreshes == 1


async def test_expired_token_without_refresh_token_fails(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path
) -> None:
    user = issuer.user(issuer.id_token(-1), refresh_token="")
    async with new_client(server, user, clock, file) as api:
        with pytest.raises(
            CredentialsUnavailable, match="id-token has expired, and there is no refresh"
        ):
            await get(api)


async def test_issuer_is_reached_through_environment_proxy(
    server: FakeServer, issuer: FakeIssuer, clock: ManualClock, file: Path
) -> None:
    user = issuer.user(idp_issuer_url="https://issuer.internal")
    issuer.metadata = {"token_endpoint": "https://issuer.internal/token"}
    write(file, kubeconfig(user, {"server": server.url}))
    async with FakeProxy(issuer.port) as proxy:
        config = load(path=str(file), environ={"HTTPS_PROXY": proxy.url})
        async with KubeApi(config, clock=clock, random=Random(1)) as api:
            with pytest.raises(
                CredentialsUnavailable, match=r"CERTIFICATE_VERIFY_FAILED.*issuer\.internal"
            ):
                await get(api)

    assert set(proxy.request_lines) == {"CONNECT issuer.internal:443 HTTP/1.1"}
    assert config.proxy is None  # loopback is never proxied


def test_static_token_takes_precedence_over_provider(file: Path) -> None:
    user = {"token": "t", "auth-provider": {"name": "oidc", "config": {}}}

    assert load_file(write(file, kubeconfig(user))).auth == TokenAuth(Secret("t"))


def test_client_certificate_does_not_replace_provider(tmp_path: Path, file: Path) -> None:
    user = FakeIssuer(tmp_path).user() | {
        "client-certificate": "client.crt",
        "client-key": "client.key",
    }

    assert isinstance(load_file(write(file, kubeconfig(user))).auth, OidcAuth)
