"""A fresh HTTP server and client for each test."""

from collections.abc import AsyncIterator

import pytest

from tests.support.sim.http_client import HttpClient, serve


@pytest.fixture
async def client() -> AsyncIterator[HttpClient]:
    async with serve() as client:
        yield client
