"""Fixtures that run each contract test against every API backend."""

from collections.abc import AsyncIterator, Iterator

import pytest

from tests.support.contract import api_backends
from tests.support.contract.api_backends import BACKENDS, ApiEnv, Backend
from tests.support.controlplane import ControlPlane


@pytest.fixture(scope="session")
def plane() -> Iterator[ControlPlane]:
    """A standalone API server."""
    with api_backends.real_plane() as started:
        yield started


@pytest.fixture(scope="session")
def gc_plane() -> Iterator[ControlPlane]:
    """An API server with only the garbage collector and the namespace controller."""
    with api_backends.real_plane(collects_garbage=True) as started:
        yield started


@pytest.fixture(params=BACKENDS)
def backend(request: pytest.FixtureRequest) -> Backend:
    if request.param in api_backends.EMBEDDED:
        return api_backends.EMBEDDED[request.param]
    return api_backends.real(request.getfixturevalue("plane"))


@pytest.fixture(params=BACKENDS)
def gc_backend(request: pytest.FixtureRequest) -> Backend:
    if request.param in api_backends.EMBEDDED:
        return api_backends.with_garbage_collector(api_backends.EMBEDDED[request.param])
    return api_backends.real(request.getfixturevalue("gc_plane"))


@pytest.fixture
async def env(backend: Backend) -> AsyncIterator[ApiEnv]:
    async with backend() as api:
        env = ApiEnv(api)
        await env.create_namespace()
        yield env


@pytest.fixture
async def gc_env(gc_backend: Backend) -> AsyncIterator[ApiEnv]:
    """A test environment with a running garbage collector."""
    async with gc_backend() as api:
        env = ApiEnv(api)
        await env.create_namespace()
        yield env
