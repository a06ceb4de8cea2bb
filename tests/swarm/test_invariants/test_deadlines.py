"""When a local volume excuses a drifted node that stays past its deadline, and when it does not."""

import pytest

from tests.invariants.deadlines import DeadlineTracker
from tests.support.builders import moment
from tests.support.local_volumes import CSI, LOCAL, claim_spec, mount, term, volume_spec
from tests.support.sim.commands import create_ready_node
from tests.support.sim.invariant_harness import InvariantHarness
from unmoor.model import names
from unmoor.model.kinds import MACHINES, NODES, PODS, PVCS, VOLUMES
from unmoor.runtime.trace import StepRecord
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

SINCE = "2020-01-01T00:00:00Z"
OWNER = {"apiVersion": "a.io/v1", "kind": "Cluster", "name": "db", "uid": "db", "controller": True}


def build_waiting_node(source, *, has_pending_replica):
    harness = InvariantHarness()
    server = harness.server
    harness.node_pool()
    create_ready_node(harness, "a")
    meta = {"labels": {names.HOSTNAME: "a"}, "annotations": {names.WAITING_SINCE: SINCE}}
    node = server.patch(NODES.ref("a"), {"metadata": meta, "spec": {"providerID": "sim:///a"}})
    harness.user_node_claim("m", "small")
    drifted = {"type": "Drifted", "status": "True", "lastTransitionTime": SINCE}
    status = {"providerID": node["spec"]["providerID"], "conditions": [drifted]}
    server.patch(MACHINES.ref("m"), {"status": status}, subresource="status")
    if source:
        spec = volume_spec(source, term("a"))
        server.create(VOLUMES.ref("disk"), {"metadata": {"name": "disk"}, "spec": spec})
        claim = {"metadata": {"name": "data"}, "spec": claim_spec("disk")}
        server.create(PVCS.ref("data", "default"), claim)
    harness.pod("db-0", on="a", volumes=[mount("data")])
    harness.pod("db-1")
    for name in ("db-0", "db-1") if has_pending_replica else ("db-0",):
        server.patch(PODS.ref(name, "default"), {"metadata": {"ownerReferences": [OWNER]}})
    return harness


@pytest.mark.parametrize(
    ("source", "situation", "reason", "is_late"),
    [
        (None, "default", Reason.RUNNING_WORK, True),
        (None, "default", Reason.LOCAL_VOLUME, True),
        (LOCAL, "default", Reason.RUNNING_WORK, False),
        (LOCAL, "default", Reason.LOCAL_VOLUME, False),
        (LOCAL, "limit set", Reason.LOCAL_VOLUME, True),
        (LOCAL, "replica pending", Reason.LOCAL_VOLUME, False),
        (LOCAL, "replica pending", Reason.RUNNING_WORK, True),
        (CSI, "limit set", Reason.LOCAL_VOLUME, False),
    ],
)
def test_a_local_volume_excuses_a_late_node_only_as_documented(source, situation, reason, is_late):
    harness = build_waiting_node(source, has_pending_replica=situation == "replica pending")
    harness.checker.tolerances.is_max_wait_set = situation != "default"
    tracker = DeadlineTracker(harness.checker.history)
    verdict = Verdict(subject=NODES.ref("a"), method=Method.DRIFT, reason=reason, message="held")
    record = StepRecord("deprovisioning", ("", ""), moment(), 0, Step(verdicts=(verdict,)))

    assert [*tracker.check(record)] == []
    harness.time_s += 80 * 3600

    assert bool([*tracker.check(record)]) is is_late
