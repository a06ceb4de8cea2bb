"""A fresh server for each test, on a settable clock."""

import pytest

from tests.support.sim.apiserver_objects import FakeWallClock
from unmoor.sim.apiserver import ApiServer


@pytest.fixture
def clock() -> FakeWallClock:
    return FakeWallClock()


@pytest.fixture
def server(clock: FakeWallClock) -> ApiServer:
    return ApiServer(clock, seed=1)
