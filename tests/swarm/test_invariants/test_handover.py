"""The invariants beside Karpenter, on single writes, and how their checks are counted."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.invariants import handover, liveness
from tests.invariants.audit import AuditedWrite, AuditLog
from tests.invariants.ground_truth import GroundTruth, InvariantTolerances
from tests.invariants.tally import CheckCount
from tests.support.model.v1_manifests import node_claim, node_pool
from unmoor.model import handover as patches
from unmoor.model import kinds, names
from unmoor.model.config.settings import NAMESPACE
from unmoor.model.moment import rfc3339_micro
from unmoor.runtime.middleware import ApiCall
from unmoor.sim import fixtures
from unmoor.sim.apiserver import ApiServer, ServerFeatures

POOL, CLAIM, NODE = kinds.NODE_POOLS.ref("web"), kinds.NODE_CLAIMS.ref("a"), kinds.NODES.ref("a")
COMMAND = kinds.DISRUPTIONS.ref("drift-1")
TAINT = {"spec": {"taints": [{"key": names.DISRUPTED, "effect": "NoSchedule"}]}}
EPOCH = datetime(2026, 1, 1, tzinfo=UTC)


class HandoverHarness:
    """An adopted pool with one node. A cache may be 15 seconds old."""

    def __init__(self):
        self.time_s = 0.0
        self.server = server = ApiServer(
            lambda: EPOCH + timedelta(seconds=self.time_s),
            features=ServerFeatures(karpenter_api="v1"),
        )
        self.truth = GroundTruth(server, "test", lambda: self.time_s, is_beside=True)
        self._audit_log = AuditLog(self.truth.time_s)
        self._checker = handover.BesideInvariantChecker(
            self.truth, self._audit_log, InvariantTolerances(watch_lag_s=15.0)
        )
        labels, provider = {names.NODE_POOL: "web"}, {"providerID": "sim:///zone/a"}
        server.create(*fixtures.manifest(kinds.NAMESPACES, NAMESPACE))
        server.patch(POOL, patches.adopt_patch(server.create(POOL, node_pool("web"))))
        server.create(
            *fixtures.manifest(kinds.NODE_CLAIMS, "a", node_claim()["spec"], labels=labels)
        )
        server.patch(CLAIM, {"status": provider}, subresource="status")
        server.create(*fixtures.manifest(kinds.NODES, "a", provider, labels=labels))
        server.create(
            *fixtures.manifest(
                kinds.INSTANCES,
                "a",
                {"cluster": "test", "token": "a-1", "instanceType": "m5.large"},
            )
        )

    def release(self):
        self.server.patch(POOL, patches.release_patch(self.server.get(POOL)))

    def create_command(self, **spec):
        nodes = [{"name": "a", "uid": self.server.get(NODE)["metadata"]["uid"]}]
        spec |= {"method": "drift", "nodes": nodes}
        self.server.create(*fixtures.manifest(kinds.DISRUPTIONS, COMMAND.name, spec))

    def write(self, verb, ref, *body, writer="unmoor-a"):
        """Write as unmoor, and return the violated invariants."""
        self._audit_log.current_write = AuditedWrite(writer, ApiCall(verb, ref))
        getattr(self.server, verb)(ref, *body)
        self._audit_log.current_write = None
        return [violation.invariant for violation in self._checker.violations]


@pytest.mark.parametrize(
    ("released_for_s", "violated", "excused"),
    [(None, [], 0), (14, [], 1), (16, [handover.ONLY_ADOPTED], 0)],
)
def test_a_taint_after_a_release_is_excused_only_while_a_cache_may_be_stale(
    released_for_s, violated, excused
):
    cluster = HandoverHarness()
    if released_for_s:
        cluster.release()
        cluster.time_s += released_for_s

    assert cluster.write("patch", NODE, TAINT) == violated
    assert cluster.truth.tally[handover.ONLY_ADOPTED] == CheckCount(1, excused)
    assert cluster.truth.tally[handover.DRAINED_FIRST] == CheckCount(0, 0)


def test_an_observer_may_not_taint_a_node():
    violated = HandoverHarness().write("patch", NODE, TAINT, writer=handover.OBSERVER)

    assert violated == [handover.OBSERVER_CHANGES_NOTHING]


@pytest.mark.parametrize(
    ("silent_s", "violated"), [(30, [handover.OBSERVED_COMMANDS_STAY]), (700, [])]
)
def test_a_controller_ends_only_the_commands_of_an_observer_that_is_gone(silent_s, violated):
    cluster, lease = HandoverHarness(), {"renewTime": rfc3339_micro(EPOCH)}
    cluster.server.create(*fixtures.manifest(kinds.LEASES, names.OBSERVER_LEASE, lease, NAMESPACE))
    cluster.create_command(observed=True)
    cluster.server.patch(COMMAND, {"metadata": {"labels": {names.OBSERVER: names.TRUE}}})
    cluster.time_s += silent_s

    assert cluster.write("delete", COMMAND) == violated


@pytest.mark.parametrize(("pod_node", "violated"), [("a", [handover.DRAINED_FIRST]), ("b", [])])
def test_a_claim_is_deleted_only_once_its_pods_are_gone(pod_node, violated):
    cluster = HandoverHarness()
    cluster.server.create(
        *fixtures.bare_pod("web", NAMESPACE, fixtures.pod_spec(nodeName=pod_node))
    )
    cluster.create_command()
    cluster.time_s += 60

    assert cluster.write("delete", CLAIM) == violated


def test_deleting_the_node_is_left_to_karpenter():
    cluster = HandoverHarness()
    cluster.create_command()

    assert cluster.write("delete", NODE) == ["karpenter-launches-and-terminates"]


def test_the_mark_of_a_wait_may_not_outlast_the_release():
    cluster = HandoverHarness()
    cluster.server.patch(
        NODE, {"metadata": {"annotations": {names.WAITING_SINCE: rfc3339_micro(EPOCH)}}}
    )
    assert liveness.check_liveness(cluster.truth) == []

    cluster.release()

    assert [gap[0] for gap in liveness.check_liveness(cluster.truth)] == [liveness.NO_MARKS]
