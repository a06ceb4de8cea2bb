"""A command that makes room on a node that stays, run by the whole controller in virtual time."""

from collections import defaultdict

import pytest

from tests.support.policy.tables import build_drain
from tests.support.sim.partial_drains import (
    WEB,
    add_three_nodes,
    expect_end,
    list_evicted,
    list_node_marks,
    make_single_replica,
    node_ref,
    patch_node,
    restart_other_replica,
    set_budget,
    start_command,
)
from tests.support.sim.simulated_cluster import BESIDE_MODEL, POOL, STANDALONE, with_cluster
from tests.swarm.chaos import Interceptor
from unmoor.app.uninstall.findings import Leftovers
from unmoor.drain import decision
from unmoor.drain.context import MoveContext
from unmoor.drain.table import MoveAction
from unmoor.model import handover, kinds, names
from unmoor.policy.consolidation.partial_drains import list_movable
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import REFUSE_PODS
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.node.kubelet import STOP_SECONDS
from unmoor.sim.node.pod_start import START_SECONDS, STUCK
from unmoor.steps.verdict import Method


@pytest.mark.parametrize("launches", [False, True])
@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_small_pods_leave_first_and_the_large_one_takes_their_room(cluster, launches):
    await add_three_nodes(cluster)
    if launches:
        cluster.deploy("filler", cpu="1300m", nodeName=cluster.node_names["other"])
    (big,) = cluster.pods("big")
    await start_command(cluster, launches=launches)
    await expect_end(cluster, "Succeeded")

    assert list_evicted(cluster) == ["web", "api", "big"]
    assert cluster.pods("big", on=cluster.node_names["stays"])
    assert len([*cluster.truth.all("Instance")]) == 3 + launches
    spec, progress = cluster.last_command.spec, cluster.last_command.status.partial_drain
    assert (spec.moved_pods, len(spec.moved), progress.pods_moved) == (3, 3, 2)
    assert (progress.finished_at - progress.started_at).total_seconds() < 4
    stays, goes = cluster.node_names["stays"], cluster.node_names["goes"]
    message = (
        f"evicted from node {stays}: to make room for default/{big.name}, so that "
        f"{goes} can be removed, which saves {spec.saving_per_hour} USD/h "
        f"({cluster.last_command.name})"
    )
    assert cluster.list_events("Evicted")[:2] == [message] * 2


@pytest.mark.parametrize("until", ["", "tainted_at"], ids=["at validation", "afterwards"])
@with_cluster(BESIDE_MODEL)
async def test_pods_that_the_watch_has_missed_are_not_taken_for_evicted(cluster, until):
    await add_three_nodes(cluster)
    listed = cluster.pods("web", "api", on=cluster.node_names["stays"])
    await start_command(cluster, until)
    if until:
        await cluster.start()
        await cluster.process.controller.informer.wait_synced()
    for pod in listed:
        cluster.view._drop(kinds.PODS.kind, pod.key)

    await expect_end(cluster, "Succeeded")

    assert list_evicted(cluster) == ["web", "api", "big"]


def list_movable_pods(cluster):
    view, moment = cluster.view, cluster.env.clock.now()
    candidate = HoldContext(view, moment).to_candidate(view.node(cluster.node_names["other"]))
    return list_movable(DisruptionContext(view, moment), candidate)


def find_rules(cluster, node_name):
    """Name the rules that other commands would meet on this node because of the running one."""
    ctx = HoldContext(cluster.view, cluster.env.clock.now(), Method.CONSOLIDATION)
    candidate = ctx.to_candidate(cluster.view.node(node_name))
    return [h.rule for h in find_holds(ctx, candidate, table.select("command-locks", "budgets"))]


def is_step(call):
    """The dry runs of a surge change nothing, and every new process repeats them."""
    return call.ref.kind in {"Disruption", "Node"} or call.subresource == "eviction"


class CrashAfterEachStep(Interceptor):
    """The process is cut off after each write, before it learns the result."""

    cluster, has_crashed = None, False

    def wrap_api(self, api):
        return ApiGate(api, after=self._crash)

    def _crash(self, call):
        if self.cluster and call.is_write and is_step(call):
            self.cluster.process.disconnect()
            self.has_crashed = True


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_crash_after_each_write_repeats_no_eviction(cluster):
    crash, restarts = CrashAfterEachStep(), 0
    cluster.interceptor = crash
    await add_three_nodes(cluster)
    await start_command(cluster)
    crash.cluster = cluster
    while cluster.last_command.phase in {"Pending", "Launching"}:
        await cluster.until(lambda: crash.has_crashed)
        await cluster.process.kill()
        crash.has_crashed, restarts = False, restarts + 1
        await cluster.process.start()
    crash.cluster = None
    await expect_end(cluster, "Succeeded")

    # The mark, five status updates, two evictions, and the taint and its removal.
    assert restarts == 10
    assert list_evicted(cluster) == ["web", "api", "big"]
    assert cluster.pods("big", on=cluster.node_names["stays"])


STOPS = {
    "paused": lambda c: c.annotate(POOL, {names.PAUSED: "true"}),
    "has the annotation": lambda c: c.annotate(
        node_ref(c, "stays"), {names.DO_NOT_DISRUPT: "true"}
    ),
    "budget": lambda c: set_budget(c, "1"),
    "not handed over": lambda c: c.server.patch(POOL, handover.release_patch(c.server.get(POOL))),
    "a user removed the taint": lambda c: patch_node(c, "stays", spec={"taints": None}),
    "a user uncordoned": lambda c: patch_node(c, "goes", spec={"taints": None}),
    "no longer accepts pods": lambda c: patch_node(c, "stays", spec={"unschedulable": True}),
    "the only replica": make_single_replica,
    "repack is off": lambda c: c.configure(unmoor__repack="false"),
}


@pytest.mark.parametrize("message", STOPS)
@with_cluster(BESIDE_MODEL)
async def test_it_is_cancelled_before_the_next_eviction(cluster, message):
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")
    STOPS[message](cluster)

    await expect_end(cluster, "Cancelled", message)
    assert list_evicted(cluster) == []
    assert cluster.last_command.status.partial_drain.pods_moved == 0


async def cancel_after_making_room(cluster):
    await start_command(cluster, until="scheduled_at")
    STOPS["a user uncordoned"](cluster)
    await expect_end(cluster, "Cancelled")
    assert list_evicted(cluster) == ["web", "api"]


@with_cluster(BESIDE_MODEL)
async def test_a_cancelled_command_has_moved_only_the_pods_that_made_room(cluster):
    await add_three_nodes(cluster)
    await cancel_after_making_room(cluster)

    assert [owner.name.split("-")[0] for owner in cluster.last_command.moved] == ["api", "web"]
    released = f"releasing node {cluster.node_names['goes']} from its disruption"
    assert any(released in message for message in cluster.list_events("DeprovisioningCancelled"))


@with_cluster(BESIDE_MODEL)
async def test_a_later_scale_up_is_not_blamed_on_a_cancelled_command(cluster):
    await add_three_nodes(cluster)
    await cancel_after_making_room(cluster)
    await cluster.run_for(60)
    serving = cluster.pods("web")
    cluster.annotate(WEB, {START_SECONDS: "30"})
    cluster.server.patch(WEB, {"spec": {"replicas": len(serving) + 1}})
    await cluster.until(lambda: len(cluster.pods("web")) > len(serving))
    assert not all(pod.is_ready for pod in cluster.pods("web"))

    drain = build_drain(cluster.view, cluster.view.node(serving[0].node_name), Method.CONSOLIDATION)
    ctx = MoveContext(cluster.view, drain, cluster.env.clock.now())
    assert decision.decide(ctx, serving[0]).action is MoveAction.WAIT


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_turning_repacks_off_cancels_a_command_that_has_launched(cluster):
    await add_three_nodes(cluster)
    cluster.deploy("filler", cpu="1300m", nodeName=cluster.node_names["other"])
    await start_command(cluster, launches=True)
    await cluster.until(lambda: len([*cluster.truth.all("NodeClaim")]) == 4)
    assert cluster.last_command.status.partial_drain.started_at is None
    STOPS["repack is off"](cluster)

    await expect_end(cluster, "Cancelled", "unmoor.repack is off")
    assert list_evicted(cluster) == []
    assert cluster.last_command.status.partial_drain.tainted_at is None


@pytest.mark.parametrize("message", ["has the annotation", "budget"])
@with_cluster(BESIDE_MODEL)
async def test_a_node_that_is_held_at_validation_is_never_tainted(cluster, message):
    await add_three_nodes(cluster)
    await start_command(cluster)
    STOPS[message](cluster)

    await expect_end(cluster, "Cancelled")
    assert message in cluster.last_command.status.excluded[cluster.node_names["stays"]].message
    assert cluster.last_command.status.partial_drain.started_at is None


@with_cluster(BESIDE_MODEL)
async def test_it_goes_on_without_a_held_node_if_there_is_room_elsewhere(cluster):
    await add_three_nodes(cluster)
    await start_command(cluster)
    cluster.scale("cache", 0)
    STOPS["has the annotation"](cluster)

    await expect_end(cluster, "Succeeded")
    assert list_evicted(cluster) == ["big"]


@with_cluster(BESIDE_MODEL)
async def test_a_protected_pod_that_stays_does_not_stop_it(cluster):
    await add_three_nodes(cluster)
    await start_command(cluster)
    cluster.create(fixtures.pdb("db", "default", "db", maxUnavailable=0))

    await expect_end(cluster, "Succeeded")


@pytest.mark.parametrize("is_down", [False, True])
@with_cluster(BESIDE_MODEL)
async def test_deleting_the_disruption_removes_the_taint(cluster, is_down):
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")
    if is_down:
        await cluster.process.kill()
    cluster.server.delete(kinds.object_ref(cluster.last_command))
    if is_down:
        await cluster.process.start()

    await cluster.until(lambda: not list_node_marks(cluster), 10)
    assert list_evicted(cluster) == []


@with_cluster(BESIDE_MODEL)
async def test_uninstall_removes_the_taint(cluster):
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")
    await cluster.process.kill()
    found = {kind: [*cluster.truth.all(kind)] for kind in ("Node", "NodeClaim", "Disruption")}
    leftovers = Leftovers(defaultdict(list, found), keeps_finalizers=True)
    assert names.MAKING_ROOM in list_node_marks(cluster)

    for node in found["Node"]:
        patch = leftovers.examine("Node", node, cluster.truth.now()).patch
        cluster.server.patch(kinds.NODES.ref(node["metadata"]["name"]), patch or {})

    assert list_node_marks(cluster) == []


@with_cluster(BESIDE_MODEL)
async def test_the_node_takes_pods_but_no_other_command_while_a_pod_stops_slowly(cluster):
    await add_three_nodes(cluster)
    set_budget(cluster, "2")
    cluster.annotate(WEB, {STOP_SECONDS: "40"})
    await start_command(cluster, until="scheduled_at")
    await cluster.run_for(30)

    assert names.MAKING_ROOM not in list_node_marks(cluster)
    assert list_evicted(cluster) == ["web", "api"]
    assert find_rules(cluster, cluster.node_names["stays"]) == ["command-locks", "budgets"]
    await cluster.until(lambda: cluster.last_command.phase == "Deleting")
    assert "budgets" not in find_rules(cluster, cluster.node_names["stays"])
    await expect_end(cluster, "Succeeded")


@with_cluster(BESIDE_MODEL)
async def test_other_commands_leave_it_the_room_for_all_its_pods(cluster):
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")

    simulation = DisruptionContext(cluster.view, cluster.env.clock.now()).simulation

    assert simulation.get_load(cluster.node_names["other"]).free["cpu"] < 500
    assert not simulation.get_load(cluster.node_names["stays"]).is_schedulable


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_if_another_pod_takes_the_room_it_is_cancelled_and_not_repeated(cluster):
    await add_three_nodes(cluster)
    assert len(list_movable_pods(cluster)) == 2
    await start_command(cluster, until="tainted_at")
    cluster.deploy("late", cpu="1", nodeName=cluster.node_names["stays"])

    await expect_end(cluster, "Cancelled", "its pods would need 1 new node")
    assert list_evicted(cluster) == ["web", "api"]
    assert cluster.last_command.status.partial_drain.pods_moved == 2
    cluster.scale("web", 4)
    await cluster.run_for(5)
    assert list_movable_pods(cluster) == []


@with_cluster(BESIDE_MODEL)
async def test_a_pdb_is_waited_for(cluster):
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")
    pdb, body = fixtures.pdb("api", "default", "api", maxUnavailable=0)
    cluster.server.create(pdb, body)
    await cluster.run_for(10)
    assert list_evicted(cluster) == []
    assert "its PDB allows no eviction" in cluster.list_events("DeprovisioningWaiting")[-1]

    cluster.server.patch(pdb, {"spec": {"maxUnavailable": 1}})
    await expect_end(cluster, "Succeeded")


@with_cluster(BESIDE_MODEL)
async def test_the_last_ready_replica_stays_and_the_command_waits_for_recovery(cluster):
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")
    restart_other_replica(cluster, start_s=40)
    await cluster.run_for(35)
    assert list_evicted(cluster) == []

    await expect_end(cluster, "Succeeded")
    assert [pod.is_ready for pod in cluster.pods("web")] == [True, True]


@pytest.mark.slow
@with_cluster(BESIDE_MODEL)
async def test_a_pod_that_is_not_created_again_ends_it_after_one_eviction(cluster):
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")
    cluster.annotate(WEB, {REFUSE_PODS: "denied by a policy"})

    await expect_end(cluster, "Cancelled", "denied by a policy")
    assert list_evicted(cluster) == ["web"]
    await cluster.until(lambda: cluster.last_command.status.outcome == "NotRecovered", 30)


@pytest.mark.parametrize(("limit", "phase"), [("12", "Cancelled"), ("100", "Succeeded")])
@with_cluster(BESIDE_MODEL)
async def test_a_pod_whose_room_was_taken_gets_a_new_node_or_an_old_one(cluster, limit, phase):
    await add_three_nodes(cluster)
    cluster.server.patch(POOL, {"spec": {"limits": {"cpu": limit}}})
    await start_command(cluster, until="tainted_at")
    cluster.deploy("late", cpu="1300m", nodeName=cluster.node_names["other"])

    await expect_end(cluster, phase)
    await cluster.until(lambda: all(pod.is_ready for pod in cluster.pods("web", "api")), 20)


class TaintIsRejected(Interceptor):
    def wrap_api(self, api):
        def reject(call):
            if call.ref.kind == "Node" and names.MAKING_ROOM in str(call.body):
                raise ApiError(403, "Forbidden", "denied by a policy")

        return ApiGate(api, before=reject)


@with_cluster(BESIDE_MODEL)
async def test_a_rejected_taint_cancels_it(cluster):
    cluster.interceptor = TaintIsRejected()
    await add_three_nodes(cluster)
    await start_command(cluster)

    await expect_end(
        cluster, "Cancelled", f"within 60s: node {cluster.node_names['stays']} is not tainted yet"
    )
    assert "denied by a policy" in cluster.list_events("FailedDraining")[0]
    assert list_evicted(cluster) == []


@with_cluster(STANDALONE)
async def test_an_observed_command_changes_nothing(cluster):
    settings = {"unmoor__observe": "consolidation", "unmoor__applyOnly": "false"}
    await add_three_nodes(cluster, **settings)
    cluster.writes.clear()
    await start_command(cluster)
    await cluster.run_for(25)

    assert cluster.last_command.is_observed
    assert cluster.last_command.spec.partial_drains
    assert not [call for call in cluster.writes if call.ref.kind in {"Node", "Pod"}]


@with_cluster(BESIDE_MODEL)
async def test_no_node_is_drained_unless_the_displaced_pods_become_ready(cluster):
    await add_three_nodes(cluster)
    for app in ("web", "api"):
        cluster.annotate(kinds.DEPLOYMENTS.ref(app, "default"), {STUCK: "CrashLoopBackOff"})

    await start_command(cluster)

    await cluster.until(lambda: cluster.last_command.is_finished)
    assert cluster.last_command.phase == "Cancelled"
    assert "CrashLoopBackOff" in cluster.last_command.status.message
    assert [pod.node_name for pod in cluster.pods("big")] == [cluster.node_names["goes"]]
