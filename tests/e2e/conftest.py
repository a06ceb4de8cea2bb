"""Shared end-to-end fixtures: a control plane for scheduler checks, and the non-graceful run."""

import json
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator

import pytest
import pytest_asyncio

from tests.support.controlplane import ControlPlane, binaries_or_skip
from tests.support.e2e.scheduler_harness import SchedulerHarness, control_plane, open_harness
from unmoor.model.core.meta import JSON

_RUN_TIMEOUT_S = 900
_LONGEST = ("tests/e2e/test_non_graceful.py", "tests/e2e/test_scenarios.py", "tests/e2e/karpenter/")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Start the longest modules first, so that no worker is left with one at the end."""
    items.sort(key=lambda item: not item.nodeid.startswith(_LONGEST))


@pytest.fixture(scope="session")
def non_graceful_runs(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> list[JSON]:
    """The results from the simulated cluster and from the real control plane."""
    binaries_or_skip()
    directory = tmp_path_factory.mktemp("non-graceful")
    command = [sys.executable, "-m", "tests.support.e2e.non_graceful", str(directory)]
    with (
        (directory / "run.log").open("wb") as log,
        subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=log, stderr=log, cwd=request.config.rootpath
        ) as process,
    ):
        try:
            assert process.wait(_RUN_TIMEOUT_S) == 0, (directory / "run.log").read_text()
        finally:
            process.kill()
    return [json.loads((directory / f"{side}.json").read_text()) for side in ("embedded", "real")]


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with control_plane(tmp_path_factory.mktemp("plane")) as started:
        yield started


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def scheduler_harness(plane: ControlPlane) -> AsyncIterator[SchedulerHarness]:
    async with open_harness(plane) as harness:
        yield harness
