"""Keeps the latest plan page, and computes a new one on demand, one at a time."""

import asyncio
import os
import sys
from asyncio.subprocess import PIPE
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, NoReturn

import structlog

from unmoor.app.ui import worker
from unmoor.lifecycle.live_reads import discoveries_due, types_due
from unmoor.model.karpenter.discovery import decode_selectors
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation
from unmoor.model.state.snapshot import View
from unmoor.runtime.operator import Operator
from unmoor.runtime.ports import PortError

MIN_INTERVAL_S = 60.0
"""A request gets the cached page for this long after an attempt to plan has ended."""
TIMEOUT_S = 900.0
LOWEST_PRIORITY = 19

log = structlog.get_logger()


class PlanCache:
    """The latest plan of a controller's view. ``progress`` is "" unless one is being computed."""

    def __init__(self, controller: Operator, prices: str) -> None:
        """``prices`` names the source of the prices, for the page."""
        self.page = b""
        self.planned_at: Moment | None = None
        self.progress = ""
        self.error = ""
        self._controller, self._prices = controller, prices
        self._clock = controller.ports.clock
        self._is_requested = asyncio.Event()
        self._ended_at: Moment | None = None
        self._planned_commands: set[tuple[str, bool]] = set()

    def is_outdated(self) -> bool:
        """Return whether a command has started or ended since the cluster was read for the plan."""
        return bool(self.page and _list_commands(self._controller.store) - self._planned_commands)

    def get_wait_s(self) -> float:
        """Return for how much longer a request gets the cached page."""
        if self._ended_at is None:
            return 0.0
        return max(self._ended_at.after(MIN_INTERVAL_S) - self._clock.now().mono, 0.0)

    def request(self) -> None:
        """Start a new plan, unless one is being computed or has just been."""
        if not self.get_wait_s():
            self.progress = self.progress or "waiting for caches to sync"
            self._is_requested.set()

    async def run(self) -> NoReturn:
        """Serve requests until cancelled."""
        while True:
            await self._is_requested.wait()
            await self._controller.informer.wait_synced()
            try:
                async with asyncio.timeout(TIMEOUT_S):
                    await self._plan()
            except TimeoutError:
                self.error = f"it took more than {TIMEOUT_S:g} s; use `unmoor plan --steps`"
            except Exception as error:  # noqa: BLE001  # the page must not stop the controller
                self.error = str(error) or repr(error)
            if self.error:
                log.warning("cannot compute the plan for --ui-port", problem=self.error)
            self.progress, self._ended_at = "", self._clock.now()
            self._is_requested.clear()

    async def _plan(self) -> None:
        self.progress, self.error = "reading instance types", ""
        view, moment = self._controller.store.freeze(), self._clock.now()
        extra = await self._query_cloud(view, moment)
        self.progress = "copying the cluster's state"
        command = (sys.executable, "-P", "-m", worker.__name__)
        child = await asyncio.create_subprocess_exec(
            *command,
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE,
            env={**os.environ, "OPENBLAS_NUM_THREADS": "1"},
            process_group=0,
        )
        assert child.stdin and child.stdout and child.stderr  # noqa: PT018 - for mypy
        try:
            os.setpriority(os.PRIO_PROCESS, child.pid, LOWEST_PRIORITY)
            _, page, _ = await asyncio.gather(
                _send(child.stdin, worker.encode_input(view, moment, self._prices, extra)),
                child.stdout.read(),
                self._read_progress(child.stderr),
            )
            if code := await child.wait():
                self.error = f"the planner exited with code {code}; last output: {self.progress}"
            else:
                self.page, self.planned_at = page, moment
                self._planned_commands = _list_commands(view)
        finally:
            if child.returncode is None:
                with suppress(ProcessLookupError):
                    child.kill()
                await child.wait()

    async def _query_cloud(self, view: View, moment: Moment) -> list[worker.Observed]:
        """Read what the view lacks. A standby runs no reconcilers, so it never asks the cloud."""
        found: list[worker.Observed] = []
        if (cloud := self._controller.ports.cloud) is None:
            return found
        result: Any
        for query in types_due(view, moment):
            result = await cloud.instance_types()
            found.append((query.kind, query.subject, Observation(moment, result)))
        for query in discoveries_due(view, moment):
            with suppress(PortError):  # The plan then uses the status of the node class.
                result = await cloud.discover(decode_selectors(query.subject))
                found.append((query.kind, query.subject, Observation(moment, result)))
        return found

    async def _read_progress(self, lines: asyncio.StreamReader) -> None:
        async for line in lines:
            self.progress = line.decode(errors="replace").strip() or self.progress


def _list_commands(view: View) -> set[tuple[str, bool]]:
    return {(command.uid, command.is_finished) for command in view.all(DISRUPTIONS).values()}


async def _send(stream: asyncio.StreamWriter, pieces: Iterable[bytes]) -> None:
    with suppress(ConnectionError):  # The child has exited, and its exit code is reported.
        for piece in pieces:
            stream.write(piece)
            await stream.drain()
            await asyncio.sleep(0)
    stream.close()
