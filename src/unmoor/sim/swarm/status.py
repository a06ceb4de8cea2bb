"""Runs ``unmoor status`` on a simulated cluster, for the invariants that judge it."""

from __future__ import annotations

from unmoor.analysis.status.report import build_status
from unmoor.analysis.status.schema import ProblemKind, StatusReport
from unmoor.analysis.status.setup import IGNORED, KARPENTER
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.environment import Environment
from unmoor.sim.invariants.status import ListedStatus
from unmoor.snapshot import loader
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.setup import get_setup
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import ClusterSnapshot, Inventory

_NO_SYMPTOMS = {ProblemKind.CONTROLLER, KARPENTER, ProblemKind.HANDOVER, IGNORED, "expiry"}
"""The swarm stops controllers and reverts handovers at any time, after which Karpenter ignores
the annotations of the pool. An expiry is a forecast.
"""


async def read_snapshot(env: Environment) -> ClusterSnapshot:
    """Read the server as the command does, so that no fault of a controller's cache shows."""
    api, inventory = DirectApi(env.server), Inventory()
    await live.read_warnings(api, inventory)
    await live.read_cluster(api, env.clock, inventory)
    return loader.assemble(inventory, PriceSource())


async def read_status(env: Environment) -> ListedStatus:
    snapshot = await read_snapshot(env)
    return summarize(build_status(snapshot.store, snapshot.moment, get_setup(snapshot)))


def summarize(report: StatusReport) -> ListedStatus:
    objects = {ref for problem in report.problems for ref in problem.objects}
    objects.update(f"node/{node}" for hold in report.holds for node in hold.nodes)
    unserved = {name for problem in report.problems for name in problem.pools}
    objects.update(pool.object for pool in report.pools if pool.name in unserved)
    causes = (problem.cause for problem in report.problems if problem.kind not in _NO_SYMPTOMS)
    return ListedStatus(tuple(causes), frozenset(objects))
