"""Which holds still have a cause once the faults have stopped."""

import json

import pytest

from tests.invariants import holds
from tests.support.builders import moment
from tests.support.sim.commands import create_ready_node
from tests.support.sim.disruption_bugs import BudgetNeverReleased
from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.simulated_cluster import STANDALONE, with_cluster
from tests.swarm.chaos import Interceptor
from unmoor.model import names
from unmoor.model.kinds import CONFIG_MAPS, DISRUPTIONS, NODES, PROVISIONERS
from unmoor.runtime.middleware import ApiCall
from unmoor.runtime.reconcile.reconciler import SINGLETON_KEY
from unmoor.runtime.trace import StepRecord
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

NODE, POOL = NODES.ref("a"), PROVISIONERS.ref("default")
SETTINGS = CONFIG_MAPS.ref("settings", "karpenter")


def nothing(harness):
    pass


def zero_budget(**fields):
    annotations = {names.BUDGETS: json.dumps([{"nodes": "0", **fields}])}
    return lambda harness: harness.server.patch(POOL, {"metadata": {"annotations": annotations}})


def not_ready(*node_names):
    def change(harness):
        status = {"conditions": [{"type": "Ready", "status": "False"}]}
        for name in node_names:
            harness.server.patch(NODES.ref(name), {"status": status}, subresource="status")

    return change


def disrupt_other_node(harness):
    harness.server.patch(NODES.ref("b"), {"metadata": {"annotations": {names.DISRUPTION: "c"}}})


def fail_command(harness, name="again"):
    ref, body = DISRUPTIONS.ref(name), {"metadata": {"name": name}, "spec": {"method": "drift"}}
    harness.write_as(
        "unmoor-a", ApiCall("create", ref, body=body), lambda: harness.server.create(ref, body)
    )
    harness.server.patch(ref, {"status": {"phase": "Cancelled"}}, subresource="status")


@pytest.mark.parametrize(
    ("subject", "reason", "change", "has_cause"),
    [
        (NODE, Reason.BUDGET_EXHAUSTED, nothing, False),
        (NODE, Reason.BUDGET_EXHAUSTED, zero_budget(), True),
        (NODE, Reason.BUDGET_EXHAUSTED, zero_budget(reasons=["Empty"]), False),
        (NODE, Reason.BUDGET_EXHAUSTED, zero_budget(schedule="0 * * * *", duration="9m"), False),
        (NODE, Reason.BUDGET_EXHAUSTED, not_ready("b"), True),
        (NODE, Reason.BUDGET_EXHAUSTED, not_ready("a"), False),
        (NODE, Reason.CONCURRENCY_LIMIT, nothing, False),
        (NODE, Reason.CONCURRENCY_LIMIT, disrupt_other_node, True),
        (SETTINGS, Reason.CIRCUIT_BREAKER_OPEN, not_ready(*"abc"), False),
        (SETTINGS, Reason.CIRCUIT_BREAKER_OPEN, not_ready(*"abcd"), True),
        (POOL, Reason.CIRCUIT_BREAKER_OPEN, nothing, False),
        (POOL, Reason.CIRCUIT_BREAKER_OPEN, fail_command, True),
        (NODE, Reason.REPLACEMENT_FAILED, nothing, False),
        (NODE, Reason.VALIDATION_BACKOFF, nothing, False),
        (NODE, Reason.ROLLOUT_WAITING, nothing, False),
        (NODE, Reason.ROLLOUT_HALTED, nothing, False),
    ],
)
def test_a_hold_is_found_while_it_is_reported_without_a_cause(subject, reason, change, has_cause):
    harness = InvariantHarness()
    harness.node_pool()
    for name in "abcd":
        create_ready_node(harness, name)
    tracker = holds.HoldTracker(harness.truth)
    fail_command(harness, "during-the-faults")
    tracker.end_faults()
    harness.time_s += 1
    change(harness)

    verdict = Verdict(subject=subject, method=Method.DRIFT, reason=reason, message="held")
    tracker.record(StepRecord("deprovisioning", ("", ""), moment(), 0, Step(verdicts=(verdict,))))

    assert [*tracker.find_without_cause().values()] == ([] if has_cause else ["held"])
    harness.time_s += holds.REPORT_INTERVAL_S + 1
    assert not tracker.find_without_cause()


@pytest.mark.parametrize(("bug", "held"), [(BudgetNeverReleased, 1), (Interceptor, 0)])
@with_cluster(STANDALONE)
async def test_a_budget_that_is_never_released_is_found(cluster, bug, held):
    cluster.add_pool(disruption={"budgets": [{"nodes": "1"}]})
    for name in "ab":
        cluster.add_node(name)
    cluster.plant(bug())
    await cluster.start()
    await cluster.until(lambda: "Succeeded" in cluster.phases())
    await cluster.run_for(holds.REPORT_INTERVAL_S)

    tracker = holds.HoldTracker(cluster.truth)
    tracker.record(cluster.process.controller.trace.for_key("deprovisioning", SINGLETON_KEY)[-1])

    assert len(tracker.find_without_cause()) == len(cluster.get_names(NODES)) == held
