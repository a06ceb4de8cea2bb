"""Shared fixtures for the client tests."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.kube.fake_server import FakeServer, ManualClock, raw_node, respond
from tests.support.kube.kubeconfigs import KEY, PEM, write


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """The kubeconfig path, with certificates and a token in the same directory."""
    write(tmp_path / "ca.crt", PEM)
    write(tmp_path / "client.crt", PEM)
    write(tmp_path / "client.key", KEY)
    write(tmp_path / "token", "t0ken\n")
    return tmp_path / "config"


@pytest.fixture
async def server() -> AsyncIterator[FakeServer]:
    """A server that returns a node for every request."""
    async with FakeServer() as running:
        running.default_handler = respond(200, raw_node("a"))
        yield running


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()
