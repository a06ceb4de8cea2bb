"""Impersonation headers."""

from pathlib import Path
from typing import Any

import pytest

from tests.support.kube.clients import new_client
from tests.support.kube.fake_server import FakeServer, ManualClock, event, raw_node, stream_body
from tests.support.kube.kubeconfigs import kubeconfig, load_file, write
from unmoor.kube.auth.types import Impersonation
from unmoor.model.kinds import NODES

FULL_IMPERSONATION: dict[str, Any] = {
    "token": "t",
    "as": "system:serviceaccount:ops:ann",
    "as-uid": "u-1",
    "as-groups": ["admins", "on call"],
    "as-user-extra": {"scopes": ["a", "b"], "acme.com/Project": ["x"], "ü": ["ö"]},
}


async def test_every_request_has_impersonation_headers(
    server: FakeServer, clock: ManualClock, file: Path
) -> None:
    async with new_client(server, FULL_IMPERSONATION, clock, file) as api:
        await api.get(NODES.ref("a"))
        await api.patch(NODES.ref("a"), {})
        server.handlers.append(stream_body(event("ADDED", raw_node("b"))))
        [_ async for _ in api.watch(NODES, since="1")]

    assert len(server.requests) == 3
    for request in server.requests:
        headers = [
            (name, value)
            for name, value in request.headers.items()
            if name.startswith("Impersonate")
        ]
        assert headers == [
            ("Impersonate-User", "system:serviceaccount:ops:ann"),
            ("Impersonate-Uid", "u-1"),
            ("Impersonate-Group", "admins"),
            ("Impersonate-Group", "on call"),
            ("Impersonate-Extra-acme.com%2FProject", "x"),
            ("Impersonate-Extra-scopes", "a"),
            ("Impersonate-Extra-scopes", "b"),
            ("Impersonate-Extra-%C3%BC", "ö"),
        ]
        assert request.headers["Authorization"] == "Bearer t"


def test_user_only(file: Path) -> None:
    config = load_file(write(file, kubeconfig({"as": "ann"})))

    assert config.impersonation == Impersonation(user="ann")
    assert config.impersonation.headers() == [("Impersonate-User", "ann")]


@pytest.mark.parametrize("user", [{}, {"as": ""}, {"as": None, "as-groups": []}])
def test_no_impersonation_without_user(file: Path, user: dict[str, Any]) -> None:
    assert load_file(write(file, kubeconfig(user))).impersonation is None


@pytest.mark.parametrize(
    ("name", "header"),
    [
        ("plain-name.x_y~z", "plain-name.x_y~z"),
        ("100%", "100%25"),
        ("a b:c", "a%20b%3Ac"),
        ("a\r\nb", "a%0D%0Ab"),
    ],
)
def test_extra_field_name_is_escaped(name: str, header: str) -> None:
    impersonation = Impersonation(user="ann", extra=((name, ("x",)),))

    assert impersonation.headers()[1] == (f"Impersonate-Extra-{header}", "x")
