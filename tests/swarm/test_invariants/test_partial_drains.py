"""Each invariant of partial drains finds a planted bug in a small scenario.

``tests/lifecycle/disruption/test_partial_drain.py`` runs such scenarios without the bugs.
"""

import json

import pytest

from tests.invariants.liveness import check_liveness
from tests.support.sim.partial_drains import (
    WEB,
    add_three_nodes,
    build_command,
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
from tests.support.sim.planted_bugs import (
    DISRUPTION_RECONCILERS,
    DeleteInsteadOfEvict,
    PatchedView,
    ReconcilerBug,
)
from tests.support.sim.simulated_cluster import BESIDE_MODEL, POOL, STANDALONE, with_cluster
from tests.swarm.chaos import Interceptor
from unmoor.model import handover, kinds, names
from unmoor.model.moment import rfc3339
from unmoor.sim import fixtures
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.node.pod_start import START_SECONDS
from unmoor.steps.effects import Evict, patch_if_unchanged
from unmoor.steps.step import Step


class ChecksSkipped(ReconcilerBug):
    """Two seconds after the taint, evicts the pods of an app without checking anything again."""

    reconciler_names = ("partial-drain", *DISRUPTION_RECONCILERS)

    def __init__(self, app="web"):
        super().__init__()
        self.app = app

    def step(self, step, view, key, memory, moment):
        for command in view.disruptions_with_partial_drains():
            if since := command.status.partial_drain.tainted_at:
                pods = view.pods_on(command.partial_drains[0].node.name)
                due = (p for p in pods if p.name.startswith(self.app) and not p.is_deleting)
                evictions = tuple(Evict(ref=kinds.object_ref(pod)) for pod in due)
                return Step(evictions * (moment.since_s(since) >= 2), wake_at=moment.after(1))
        return step(view, key, memory, moment)


class EndIgnored(ChecksSkipped):
    """Evicts without checks even if the command has ended."""

    def step(self, step, view, key, memory, moment):
        commands = view.sorted(kinds.DISRUPTIONS)
        patched = PatchedView(view, disruptions_with_partial_drains=lambda: commands)
        return super().step(step, patched, key, memory, moment)


class TaintForgotten(ReconcilerBug):
    """Never removes the taint."""

    reconciler_names = ("partial-drain",)

    def step(self, step, view, key, memory, moment):
        return step(PatchedView(view, nodes_partly_drained_by=lambda _: ()), key, memory, moment)


class TakenOutOfService(Interceptor):
    """Cordons the node together with the taint, and takes it out of its load balancers."""

    def wrap_api(self, api):
        def extend(call):
            if call.ref.kind == "Node" and names.MAKING_ROOM in str(call.body):
                call.body["spec"]["unschedulable"] = True
                call.body["metadata"]["labels"] = {names.EXCLUDE_FROM_LOAD_BALANCERS: "true"}

        return ApiGate(api, before=extend)


class RecoverySkipped(ReconcilerBug):
    """Treats all pods as ready once the partial drain has begun."""

    reconciler_names = ("partial-drain", *DISRUPTION_RECONCILERS)

    def step(self, step, view, key, memory, moment):
        if any(c.status.partial_drain.tainted_at for c in view.sorted(kinds.DISRUPTIONS)):
            view = PatchedView(view, count_unready_pods=lambda _: 0)
        return step(view, key, memory, moment)


class ChecksSkippedFromTheStart(ChecksSkipped):
    """Also starts the partial drain without looking at its pods."""

    def step(self, step, view, key, memory, moment):
        for command in view.disruptions_with_partial_drains():
            if not command.has_displaced_pods:
                progress = dict.fromkeys(("startedAt", "taintedAt"), rfc3339(moment.wall))
                body = {"status": {"phase": "Launching", "partialDrain": progress}}
                return Step((patch_if_unchanged(command, body, subresource="status", cause=""),))
        return super().step(step, view, key, memory, moment)


def release(cluster):
    cluster.server.patch(POOL, handover.release_patch(cluster.server.get(POOL)))


def list_violations(cluster, invariant):
    return [v.message for v in cluster.checker.violations if v.invariant == invariant]


def close_window(cluster):
    hour = (cluster.truth.now().hour + 6) % 24
    windows = json.dumps([{"start": f"{hour:02}:00", "end": f"{hour:02}:30"}])
    cluster.annotate(kinds.NAMESPACES.ref("default"), {names.MAINTENANCE_WINDOWS: windows})


ONLY_TAINTED = "a-partly-drained-node-is-only-tainted"
REMEMBERED = "a-partial-drain-is-remembered"
CHANGES = {
    "only-spare-replicas-make-room": make_single_replica,
    "a-partial-drain-respects-holds": lambda c: c.annotate(
        node_ref(c, "stays"), {names.PAUSED: "true"}
    ),
    ONLY_TAINTED: lambda c: patch_node(c, "stays", spec={"taints": None}),
    "no-drain-starts-beyond-its-budget": lambda c: set_budget(c, "0"),
    "consolidation-keeps-a-replica": lambda c: restart_other_replica(c, start_s=40),
    "pods-stay-outside-their-windows": close_window,
    "only-adopted-pools-are-disrupted": release,
}


@pytest.mark.parametrize("invariant", CHANGES)
@with_cluster(BESIDE_MODEL)
async def test_an_eviction_that_ignores_a_change_is_found(cluster, invariant):
    cluster.plant(ChecksSkipped())
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")
    CHANGES[invariant](cluster)

    await cluster.until(lambda: list_violations(cluster, invariant), 5)


HOLDS = {
    "protects NodePool": lambda c: c.annotate(POOL, {names.PAUSED: "true"}),
    "repack is off": lambda c: c.configure(unmoor__repack="false"),
    "has ended": lambda c: c.server.patch(
        kinds.object_ref(c.last_command), {"status": {"phase": "Cancelled"}}, subresource="status"
    ),
}


@pytest.mark.parametrize("message", HOLDS)
@with_cluster(BESIDE_MODEL)
async def test_an_eviction_after_the_command_had_to_stop_is_found(cluster, message):
    cluster.plant(EndIgnored())
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")
    HOLDS[message](cluster)
    await cluster.until(lambda: list_evicted(cluster), 5)

    assert message in list_violations(cluster, "a-partial-drain-respects-holds")[0]


@pytest.mark.parametrize("message", ["runs to completion", "has the volume data"])
@with_cluster(BESIDE_MODEL)
async def test_the_eviction_of_running_work_or_of_a_pod_with_a_volume_is_found(cluster, message):
    cluster.plant(ChecksSkippedFromTheStart("extra"))
    await add_three_nodes(cluster)
    if "volume" in message:
        volumes = [{"name": "data", "emptyDir": {}}]
        cluster.deploy("extra", cpu="100m", nodeName=cluster.node_names["stays"], volumes=volumes)
        cluster.scale("extra", 2)
    else:
        pod = fixtures.pod_template("extra", {}, nodeName=cluster.node_names["stays"])
        cluster.server.create(*fixtures.job("extra", "default", pod, 2))
    await cluster.run_for(2)
    ref, body = build_command(cluster)
    [drain] = body["spec"]["partialDrains"]
    drain["pods"] = {"/".join(pod.key): pod.uid for pod in cluster.pods("extra")}
    await cluster.env.api.create(ref, body)
    await cluster.until(lambda: list_evicted(cluster), 10)

    assert message in list_violations(cluster, "only-spare-replicas-make-room")[0]


@with_cluster(BESIDE_MODEL)
async def test_a_deletion_that_would_bypass_the_pdbs_is_found(cluster):
    cluster.plant(DeleteInsteadOfEvict())
    await add_three_nodes(cluster)
    await start_command(cluster, until="scheduled_at")

    assert "web-" in list_violations(cluster, "a-pod-leaves-by-eviction")[0]


@pytest.mark.parametrize("bug", [RecoverySkipped, Interceptor])
@with_cluster(BESIDE_MODEL)
async def test_a_command_that_does_not_wait_for_a_displaced_pod_is_found(cluster, bug):
    cluster.plant(bug())
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")
    cluster.annotate(WEB, {START_SECONDS: "40"})
    await expect_end(cluster, "Succeeded")

    violated = [violation.invariant for violation in cluster.checker.violations]
    assert violated == ["a-displaced-workload-is-awaited"] * (bug is RecoverySkipped)


@pytest.mark.parametrize("end", ["release", "cancellation", "restart"])
@with_cluster(BESIDE_MODEL)
async def test_a_taint_that_outlasts_an_interrupted_command_is_found(cluster, end):
    cluster.plant(TaintForgotten())
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")
    if end == "release":
        release(cluster)
    elif end == "cancellation":
        cluster.annotate(POOL, {names.PAUSED: "true"})
    else:
        await cluster.process.kill()
        cluster.server.delete(kinds.object_ref(cluster.last_command))
        await cluster.process.start()
    await cluster.until(lambda: list_node_marks(cluster) == [names.MAKING_ROOM], 30)
    await cluster.run_for(10)

    message = f"node {cluster.node_names['stays']} still has the taint {names.MAKING_ROOM}"
    assert message in [gap[1] for gap in check_liveness(cluster.truth)]


@with_cluster(BESIDE_MODEL)
async def test_the_eviction_of_a_pod_that_is_not_listed_is_found(cluster):
    cluster.plant(ChecksSkipped("db"))
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")

    await cluster.until(lambda: list_violations(cluster, "nothing-that-is-not-ours"), 5)


@with_cluster(BESIDE_MODEL)
async def test_a_cordon_and_a_load_balancer_label_are_found(cluster):
    cluster.plant(TakenOutOfService())
    await add_three_nodes(cluster)
    await start_command(cluster, until="started_at")

    await cluster.until(lambda: len(list_violations(cluster, ONLY_TAINTED)) == 2, 5)


@with_cluster(STANDALONE)
async def test_a_taint_that_is_left_behind_is_found(cluster):
    cluster.plant(TaintForgotten())
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")
    for app in ("cache", "web"):  # The drain then passes validation despite the taint.
        cluster.scale(app, 0)
    await cluster.until(lambda: cluster.last_command.is_finished)

    message = f"node {cluster.node_names['stays']} still has the taint {names.MAKING_ROOM}"
    assert message in list_violations(cluster, ONLY_TAINTED)[0]
    assert message in [gap[1] for gap in check_liveness(cluster.truth)]


@with_cluster(BESIDE_MODEL)
async def test_a_proposal_that_does_not_count_the_node_against_the_budget_is_found(cluster):
    cluster.plant(Interceptor())
    await add_three_nodes(cluster)
    set_budget(cluster, "1")
    await cluster.run_for(2)

    await cluster.process.controller.ports.api.create(*build_command(cluster))

    assert "disrupts 2 nodes" in list_violations(cluster, "budgets-of-nodes-hold")[0]


@with_cluster(BESIDE_MODEL)
async def test_a_proposal_that_forgets_the_workloads_is_found(cluster):
    cluster.plant(Interceptor())
    await add_three_nodes(cluster)
    ref, body = build_command(cluster)
    del body["spec"]["moved"]
    await cluster.env.api.create(ref, body)
    cluster.annotate(WEB, {START_SECONDS: "40"})

    await cluster.until(lambda: list_violations(cluster, "a-displaced-workload-is-awaited"), 60)


@with_cluster(BESIDE_MODEL)
async def test_a_proposal_that_repeats_a_cancelled_one_is_found(cluster):
    cluster.plant(ChecksSkipped())
    await add_three_nodes(cluster)
    await start_command(cluster, until="tainted_at")
    patch_node(cluster, "other", spec={"unschedulable": True})
    await cluster.until(lambda: list_evicted(cluster))
    patch_node(cluster, "stays", spec={"taints": None})
    await cluster.until(lambda: cluster.pods("web", on=cluster.node_names["stays"]))
    cluster.server.patch(
        kinds.object_ref(cluster.last_command),
        {"status": {"phase": "Cancelled"}},
        subresource="status",
    )
    patch_node(cluster, "other", spec={"unschedulable": None})
    await cluster.run_for(5)
    assert not list_violations(cluster, REMEMBERED)

    await start_command(cluster)

    await cluster.until(lambda: list_violations(cluster, REMEMBERED), 30)
