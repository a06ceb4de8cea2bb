"""Every authentication method against a real API server, including credential rotation."""

import base64
import random
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from tests.support import certificates, controlplane
from tests.support.controlplane import ADMIN_TOKEN, UNPRIVILEGED_TOKEN, ControlPlane
from tests.support.e2e.auth_client import OffsetClock, get_user_info, get_username, make_client
from tests.support.kube.certificates import CertificateAuthority
from tests.support.kube.exec_plugins import V1, V1BETA1, FakePlugin, credential_output
from tests.support.kube.oidc_issuer import CLIENT_ID, FakeIssuer
from tests.support.real_time import eventually
from unmoor.kube.client import KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.model.kinds import NODES
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import ApiError

pytestmark = pytest.mark.e2e

HOUR_S = 3600.0


@pytest.fixture(scope="module")
def issuer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FakeIssuer]:
    with FakeIssuer(tmp_path_factory.mktemp("issuer")).run_in_thread() as running:
        yield running


@pytest.fixture(scope="module")
def plane(issuer: FakeIssuer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    directory = tmp_path_factory.mktemp("plane")
    authority = directory / "issuer.crt"
    authority.write_text(issuer.ca.certificate)
    oidc = [
        f"--oidc-issuer-url={issuer.url}",
        f"--oidc-client-id={CLIENT_ID}",
        f"--oidc-ca-file={authority}",
        "--oidc-username-claim=sub",
        "--oidc-username-prefix=oidc:",
    ]
    arguments: dict[controlplane.Component, list[str]] = {"kube-apiserver": oidc}
    with ControlPlane(directory=directory, components=[], extra_args=arguments) as started:
        yield started


@pytest.fixture
def clock() -> OffsetClock:
    return OffsetClock()


# ----------------------------------------------------------------------------------- certificates


async def test_client_certificate_rotation(
    plane: ControlPlane, tmp_path: Path, clock: OffsetClock
) -> None:
    certificates.issue(plane.directory, "ann", tmp_path / "us")
    user = {"client-certificate": "us.crt", "client-key": "us.key"}
    async with make_client(plane, tmp_path / "config", user, clock) as api:
        assert await get_username(api) == "ann"
        certificates.issue(plane.directory, "bob", tmp_path / "us")
        assert await get_username(api) == "ann"
        clock.ahead_s = 61
        assert await get_username(api) == "bob"


async def test_inline_client_certificate(
    plane: ControlPlane, tmp_path: Path, clock: OffsetClock
) -> None:
    user = {
        "client-certificate-data": inline(plane.client_certificate_file),
        "client-key-data": inline(plane.client_key_file),
    }
    async with make_client(plane, tmp_path / "config", user, clock) as api:
        assert await get_username(api) == "certificate-admin"


async def test_untrusted_certificate_is_unauthorized(
    plane: ControlPlane, tmp_path: Path, clock: OffsetClock
) -> None:
    untrusted = CertificateAuthority("strangers").issue("ann")
    (tmp_path / "us.crt").write_text(untrusted.certificate)
    (tmp_path / "us.key").write_text(untrusted.key)
    user = {"client-certificate": "us.crt", "client-key": "us.key"}
    async with make_client(plane, tmp_path / "config", user, clock) as api:
        with pytest.raises(ApiError, match="401 Unauthorized"):
            await get_username(api)
        # Replace it while the client runs: the 401 triggers a reload.
        certificates.issue(plane.directory, "ann", tmp_path / "us")
        assert await get_username(api) == "ann"


def inline(path: Path) -> str:
    return base64.b64encode(path.read_bytes()).decode()


# ------------------------------------------------------------------------------------- token file


async def test_token_file_rotation(plane: ControlPlane, tmp_path: Path, clock: OffsetClock) -> None:
    token = tmp_path / "token"
    token.write_text(ADMIN_TOKEN)
    async with make_client(plane, tmp_path / "config", {"tokenFile": "token"}, clock) as api:
        assert await get_username(api) == "admin"
        token.write_text(f"{UNPRIVILEGED_TOKEN}\n")
        assert await get_username(api) == "admin"
        clock.ahead_s = 61
        assert await get_username(api) == "nobody"
        token.write_text("revoked")
        clock.ahead_s = 122
        with pytest.raises(ApiError, match="401"):
            await get_username(api)
        token.write_text(ADMIN_TOKEN)
        assert await get_username(api) == "admin"


# ---------------------------------------------------------------------------------------- plugins


def timestamp_in(delay_s: float) -> str:
    at = datetime.now(UTC) + timedelta(seconds=delay_s)  # noqa: TID251 - the server's clock is real
    return at.isoformat(timespec="seconds").replace("+00:00", "Z")


@pytest.mark.parametrize("version", [V1, V1BETA1])
async def test_exec_plugin_token_is_refreshed_on_expiry_and_401(
    plane: ControlPlane, tmp_path: Path, clock: OffsetClock, version: str
) -> None:
    plugin = FakePlugin(
        tmp_path / "bin",
        credential_output(version, token=ADMIN_TOKEN, expirationTimestamp=timestamp_in(HOUR_S)),
        credential_output(
            version, token=UNPRIVILEGED_TOKEN, expirationTimestamp=timestamp_in(2 * HOUR_S)
        ),
        credential_output(version, token="revoked", expirationTimestamp=timestamp_in(9 * HOUR_S)),
        credential_output(version, token=ADMIN_TOKEN, expirationTimestamp=timestamp_in(9 * HOUR_S)),
    )
    user = plugin.user(version, command="bin/plugin")
    async with make_client(plane, tmp_path / "config", user, clock) as api:
        assert [await get_username(api), await get_username(api)] == ["admin", "admin"]
        clock.ahead_s = HOUR_S
        assert [await get_username(api), await get_username(api)] == ["nobody", "nobody"]
        clock.ahead_s = 2 * HOUR_S
        assert await get_username(api) == "admin"  # after a 401

    assert len(plugin.invocations()) == 4


async def test_exec_plugin_client_certificates(
    plane: ControlPlane, tmp_path: Path, clock: OffsetClock
) -> None:
    responses = []
    for number, common_name in enumerate(("ann", "bob"), start=1):
        stem = tmp_path / common_name
        certificates.issue(plane.directory, common_name, stem)
        responses.append(
            credential_output(
                clientCertificateData=stem.with_suffix(".crt").read_text(),
                clientKeyData=stem.with_suffix(".key").read_text(),
                expirationTimestamp=timestamp_in(number * HOUR_S),
            )
        )
    plugin = FakePlugin(tmp_path / "bin", *responses)
    user = plugin.user(provideClusterInfo=True)
    async with make_client(plane, tmp_path / "config", user, clock) as api:
        assert await get_username(api) == "ann"
        clock.ahead_s = HOUR_S
        assert await get_username(api) == "bob"

    cluster_info = plugin.invocations()[0][1]["spec"]["cluster"]
    assert cluster_info == {
        "server": plane.url,
        "certificate-authority-data": inline(plane.ca_file),
    }


# ------------------------------------------------------------------------------------------- OIDC


async def test_id_token_is_refreshed(
    plane: ControlPlane, issuer: FakeIssuer, tmp_path: Path, clock: OffsetClock
) -> None:
    wait_for_issuer_keys(plane, issuer)
    issuer.valid_refresh_tokens, before = {"refresh-0"}, issuer.refreshes
    user = issuer.user(issuer.id_token(600))
    async with make_client(plane, tmp_path / "config", user, clock) as api:
        assert await get_username(api) == "oidc:ann"
        assert issuer.refreshes == before
        clock.ahead_s = 591  # it is still valid
        assert await get_username(api) == "oidc:ann"
        assert issuer.refreshes == before + 1

    # The next process can use the refreshed token from the file.
    rest_config = config_loader.load(path=str(tmp_path / "config"), environ={})
    async with KubeApi(rest_config, clock=SystemClock(), random=random.Random(1)) as api:
        assert await get_username(api) == "oidc:ann"
    assert issuer.refreshes == before + 1


async def test_expired_or_rejected_id_token_is_refreshed(
    plane: ControlPlane, issuer: FakeIssuer, tmp_path: Path, clock: OffsetClock
) -> None:
    wait_for_issuer_keys(plane, issuer)
    for token in (issuer.id_token(-60), issuer.id_token(600, aud="another party")):
        issuer.valid_refresh_tokens, before = {"refresh-0"}, issuer.refreshes
        async with make_client(plane, tmp_path / "config", issuer.user(token), clock) as api:
            assert await get_username(api) == "oidc:ann"
        assert issuer.refreshes == before + 1


def wait_for_issuer_keys(plane: ControlPlane, issuer: FakeIssuer) -> None:
    """The API server fetches the issuer's keys some time after it starts."""
    token = issuer.id_token(600)

    def is_known() -> bool:
        result = plane.kubectl("auth", "whoami", f"--token={token}", check=False)
        return result.returncode == 0 and "oidc:ann" in result.stdout

    eventually("keys of the issuer", is_known)


# ---------------------------------------------------------------------------------- impersonation


async def test_impersonation_sends_all_attributes(
    plane: ControlPlane, tmp_path: Path, clock: OffsetClock
) -> None:
    user = {
        "token": ADMIN_TOKEN,
        "as": "ann",
        "as-uid": "u-1",
        "as-groups": ["on call", "admins"],
        "as-user-extra": {"acme.com/project": ["x", "y"], "scopes": ["ä"]},
    }
    async with make_client(plane, tmp_path / "config", user, clock) as api:
        user_info = await get_user_info(api)

    assert user_info == {
        "username": "ann",
        "uid": "u-1",
        "groups": ["on call", "admins", "system:authenticated"],
        "extra": {"acme.com/project": ["x", "y"], "scopes": ["ä"]},
    }


async def test_impersonation_requires_and_grants_permissions(
    plane: ControlPlane, tmp_path: Path, clock: OffsetClock
) -> None:
    impersonating = {"token": UNPRIVILEGED_TOKEN, "as": "carol", "as-groups": ["readers"]}
    async with make_client(plane, tmp_path / "config", impersonating, clock) as api:
        with pytest.raises(ApiError, match='User "nobody" cannot impersonate'):
            await api.list(NODES)

        plane.create(*impersonation_rbac())
        eventually("permission to impersonate carol", lambda: can_impersonate(plane))

        assert (await api.list(NODES)).items == ()
        with pytest.raises(ApiError, match='User "carol" cannot delete resource "nodes"'):
            await api.delete(NODES.ref("a"))
    async with make_client(
        plane, tmp_path / "config", impersonating | {"as-groups": []}, clock
    ) as api:
        with pytest.raises(ApiError, match='User "carol" cannot list resource "nodes"'):
            await api.list(NODES)


def can_impersonate(plane: ControlPlane) -> bool:
    """RBAC changes take a moment to apply."""
    user = [f"--token={UNPRIVILEGED_TOKEN}", "--as=carol", "--as-group=readers"]
    return plane.kubectl("get", "nodes", *user, check=False).returncode == 0


def impersonation_rbac() -> list[dict[str, Any]]:
    """Let user "nobody" impersonate carol and the readers, who may list nodes."""
    impersonate = {
        "apiGroups": [""],
        "resources": ["users", "groups"],
        "verbs": ["impersonate"],
        "resourceNames": ["carol", "readers"],
    }
    read = {"apiGroups": [""], "resources": ["nodes"], "verbs": ["list"]}
    objects = []
    for role, rule, kind, subject in (
        ("actor", impersonate, "User", "nobody"),
        ("reader", read, "Group", "readers"),
    ):
        group = "rbac.authorization.k8s.io"
        head: dict[str, Any] = {"apiVersion": f"{group}/v1", "metadata": {"name": role}}
        objects.append(head | {"kind": "ClusterRole", "rules": [rule]})
        objects.append(
            head
            | {
                "kind": "ClusterRoleBinding",
                "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": role},
                "subjects": [{"apiGroup": group, "kind": kind, "name": subject}],
            }
        )
    return objects
