"""Logs whether the controller is ready, from the same check that answers ``/readyz``."""

from collections.abc import Callable

import structlog

from unmoor.runtime.ports import Clock

log = structlog.get_logger()

POLL_S = 1.0


class ReadinessLog:
    """Logs each change of readiness. ``get_problem`` returns "" when the controller is ready."""

    def __init__(self, get_problem: Callable[[], str]) -> None:
        self.get_problem = get_problem
        self._logged: str | None = None

    def update(self) -> None:
        """Log the current state, unless it is the one that was logged last."""
        problem = self.get_problem()
        if problem == self._logged:
            return
        self._logged = problem
        if problem:
            log.warning("not ready", problem=problem)
        else:
            log.info("ready")

    async def run(self, clock: Clock) -> None:
        """Log the changes after the first ``update``, until cancelled."""
        while True:
            await clock.sleep(POLL_S)
            if self._logged is not None:
                self.update()
