"""Shared setup for the apply runner resume tests."""

import asyncio

from tests.support.app.apply_runner import ApplyHarness
from tests.support.app.node_group_dumps import node, pod, protected_node
from unmoor.analysis.apply.next_action import ApplyMode
from unmoor.app.apply.cluster import TargetCluster
from unmoor.app.apply.runner import PlanRunner
from unmoor.runtime.middleware import ApiCall
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.snapshot.loader import SnapshotOptions

WITHOUT_PDB = (protected_node("a"), node("b"), node("c"), pod("web-0", "b"), pod("web-1", "c"))
"""No PodDisruptionBudget: only the wait for moved pods keeps one of them ready."""


async def apply_until_write(
    harness: ApplyHarness, mode: ApplyMode, writes: int, *, is_killed: bool = True
) -> bool:
    """Stop applying after this many writes; return False if the run needed fewer."""
    seen: list[ApiCall] = []

    def after(call: ApiCall) -> None:
        if call.is_write and call.ref.kind != "Event":
            seen.append(call)
            if len(seen) == writes:
                gate.is_closed = is_killed
                task.cancel()

    gate = ApiGate(harness.target.api, after=after)
    target = TargetCluster(gate, harness.env.clock, SnapshotOptions(), lambda _: None)
    task = asyncio.create_task(PlanRunner(target, harness.plan, mode).apply(1800))
    await asyncio.wait([task])
    return len(seen) >= writes


def count_ready(harness: ApplyHarness) -> int:
    return sum(obj.is_ready and not obj.is_deleting for obj in harness.view.pods_owned_by("web"))
