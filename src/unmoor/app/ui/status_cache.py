"""Computes the top of the live page, which is ``unmoor status`` on the controller's own view."""

import asyncio
from datetime import datetime
from functools import partial
from math import inf

import structlog
from msgspec.structs import replace

from unmoor.analysis.status.report import build_status
from unmoor.analysis.status.schema import ControllerState, ControllerStatus
from unmoor.analysis.status.setup import KARPENTER, UNMOOR, Setup, describe_prices
from unmoor.model import names
from unmoor.model.formatting import escape_unprintable, join_limited
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.moment import Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.cost import estimated_prices
from unmoor.reports.render import status_text
from unmoor.runtime.operator import Operator
from unmoor.runtime.reconcile.executor import ThreadExecutor

MIN_AGE_S = 1.0
AGE_PER_COMPUTATION = 20
"""A result is kept this many times as long as it took, so an open page slows no large cluster."""

log = structlog.get_logger()


class StatusCache:
    """The latest status, which is computed only while the page is open."""

    def __init__(self, controller: Operator, prices: str) -> None:
        self._controller, self._prices = controller, prices
        self._executor, self._lock = ThreadExecutor("unmoor-status"), asyncio.Lock()
        self._expires_at, self._started_at = -inf, controller.ports.clock.now().wall
        self._overview: dict[str, object] = {"answer": "The controller is reading the cluster."}

    async def get_overview(self) -> dict[str, object]:
        controller, clock = self._controller, self._controller.ports.clock
        async with self._lock:
            if controller.is_ready and (now := clock.now()).mono >= self._expires_at:
                view = controller.store.freeze()
                if controller.leader and not controller.leader.may_act():
                    # A standby queries nothing, so it reads the result that the leader recorded.
                    view.identity = replace(view.identity, has_prometheus=False)
                try:
                    work = partial(build_overview, view, now, self._prices, self._started_at)
                    self._overview = await self._executor.run(work)
                except Exception:  # The rest of the page is still of use.
                    log.exception("cannot compute the status for --ui-port")
                    self._overview = {"answer": "The status failed; see the controller's log."}
                spent_s = clock.now().mono - now.mono
                self._expires_at = now.after(max(MIN_AGE_S, AGE_PER_COMPUTATION * spent_s))
        return self._overview


def build_overview(
    view: View, moment: Moment, prices: str, started_at: datetime | None = None
) -> dict[str, object]:
    """Return the status as texts for the page."""
    if status := estimated_prices.get_status(view):
        prices = describe_prices(status.lease_annotations[names.PRICE_SOURCE], status.annotation)
    is_observing = view.identity.is_observing
    # An observer does not know whether another process acts.
    state = ControllerState.UNKNOWN if is_observing else ControllerState.RUNNING
    controller = ControllerStatus(state, "", started_at, prices=prices, has_observer=is_observing)
    setup = Setup(controller, UNMOOR)
    if not get_mode(view.identity).launches_instances:
        setup = Setup(controller, KARPENTER, {p.name: p for p in view.sorted(NODE_POOLS)})
    report = build_status(view, moment, setup)
    owners = join_limited(f"{p.name} ({status_text.describe_owner(p)})" for p in report.pools)
    items = {
        "problems": status_text.describe_problems(report),
        "holds": status_text.describe_holds(report, moment.wall),
    }
    return {
        "state": report.state,
        "answer": escape_unprintable(report.answer),
        "facts": escape_unprintable(f"Pools: {owners or 'none'}. Prices: {prices}."),
        "waits": status_text.describe_waits(report, moment.wall),
        "holdsTitle": status_text.get_holds_title(report),
        **{key: [[*map(escape_unprintable, i)] for i in found] for key, found in items.items()},
    }
