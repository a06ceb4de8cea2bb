"""A search leaves the interpreter to the handling of a spot warning."""

import asyncio
import threading

import pytest

from tests.support.builders import moment, node_claim
from tests.support.policy.priced_cluster import consolidate_two_nodes
from tests.support.real_time import TIMEOUT_S
from tests.support.runtime.loop_harness import LoopHarness, noop_step
from tests.support.runtime.scripted_api import advance_time
from unmoor.model import checkpoints
from unmoor.model.cloudprovider.interruption import Interruption, InterruptionKind
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.runtime.reconcile.executor import PAUSE_SLICE_S, ThreadExecutor
from unmoor.runtime.reconcile.loop import SPOT_PAUSE_S, InlineExecutor
from unmoor.runtime.reconcile.reconciler import ExecutionMode

FOREVER_S = 10 * TIMEOUT_S


async def test_a_paused_pass_waits_at_its_checkpoint_while_other_threads_pass_theirs():
    paused, started, order = ThreadExecutor(max_paused_s=FOREVER_S), threading.Event(), []

    def search():
        started.set()
        checkpoints.checkpoint()
        order.append("search")

    def provision():
        started.wait(TIMEOUT_S)
        checkpoints.checkpoint()
        order.append("provisioning")

    paused.pause(FOREVER_S)
    searching = asyncio.create_task(paused.run(search))
    await ThreadExecutor().run(provision)
    order.append("launch")
    paused.pause(0)
    await asyncio.wait_for(searching, TIMEOUT_S)

    assert order == ["provisioning", "launch", "search"]


async def test_a_search_has_its_usual_result_even_if_the_pause_never_ends():
    executor = ThreadExecutor(max_paused_s=PAUSE_SLICE_S)
    executor.pause(FOREVER_S)

    proposal = await asyncio.wait_for(executor.run(consolidate_two_nodes), TIMEOUT_S)

    assert proposal == consolidate_two_nodes()


def test_a_search_has_checkpoints():
    reached = []

    with checkpoints.handling(lambda: reached.append(True)):
        consolidate_two_nodes()

    assert reached


class RecordingExecutor(InlineExecutor):
    def __init__(self):
        super().__init__()
        self.pauses = []

    def pause(self, duration_s):
        self.pauses.append(duration_s)


@pytest.mark.parametrize(
    ("kind", "instance_id", "is_shared", "pauses"),
    [
        (InterruptionKind.SPOT_WARNING, "a", False, [SPOT_PAUSE_S]),
        (InterruptionKind.SPOT_WARNING, "of-another-cluster", False, []),
        (InterruptionKind.REBALANCE, "a", False, []),
        (InterruptionKind.SPOT_WARNING, "a", True, []),
    ],
)
def test_only_a_spot_warning_for_this_cluster_pauses_the_search(
    kind, instance_id, is_shared, pauses
):
    executor = RecordingExecutor()
    env = LoopHarness(executor=executor)
    if not is_shared:
        env.loop.executors[ExecutionMode.URGENT_WORKER] = InlineExecutor()
    env.store._put(node_claim("m-a"))

    async def scenario():
        await advance_time(1)
        notice = Interruption(id="1", kind=kind, instance_ids=(instance_id,))
        env.store.record(QueryKind.INTERRUPTION, notice.id, Observation(moment(), notice))

    env.run([env.reconciler(noop_step, is_singleton=True)], scenario)

    assert executor.pauses == pauses
