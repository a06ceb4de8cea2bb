"""What several end-to-end modules stand on: a control plane whose kube-scheduler is asked.

Also the run of ``non_graceful``, which takes eight minutes of mostly waiting: it starts before the
first test, and the tests that judge it come last.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
import pytest_asyncio

from tests.controlplane import ControlPlane, binaries_or_skip
from tests.e2e import vouching
from tests.e2e.vouching import Court
from unmoor.model.base import JSON

_RUN = pytest.StashKey[tuple[subprocess.Popen[bytes], Path]]()
_RUN_LIMIT_S = 900


def _judges_the_run(item: pytest.Item) -> bool:
    return "non_graceful_runs" in getattr(item, "fixturenames", ())


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items.sort(key=_judges_the_run)


def pytest_collection_finish(session: pytest.Session) -> None:
    if not session.config.option.collectonly and any(map(_judges_the_run, session.items)):
        directory = Path(tempfile.mkdtemp(prefix="unmoor-non-graceful-"))
        command = [sys.executable, "-m", "tests.e2e.non_graceful", str(directory)]
        with (directory / "run.log").open("wb") as log:
            process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=log, stderr=log, cwd=session.config.rootpath
            )
        session.stash[_RUN] = process, directory


def pytest_sessionfinish(session: pytest.Session) -> None:
    if _RUN in session.stash:
        process, directory = session.stash[_RUN]
        process.kill()
        process.communicate()
        if not session.testsfailed:
            shutil.rmtree(directory, ignore_errors=True)


@pytest.fixture(scope="session")
def non_graceful_runs(request: pytest.FixtureRequest) -> list[JSON]:
    """What happened in the embedded cluster, and on the real control plane."""
    binaries_or_skip()
    process, directory = request.session.stash[_RUN]
    assert process.wait(_RUN_LIMIT_S) == 0, (directory / "run.log").read_text()
    return [json.loads((directory / f"{side}.json").read_text()) for side in ("embedded", "real")]


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with vouching.control_plane(tmp_path_factory.mktemp("plane")) as started:
        yield started


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def court(plane: ControlPlane) -> AsyncIterator[Court]:
    async with vouching.opened(plane) as opened:
        yield opened
