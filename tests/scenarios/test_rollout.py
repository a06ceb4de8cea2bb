"""Rollouts of a NodePool in virtual time: the canary, halts, and how they end."""

import msgspec
import pytest

from tests.support.scenarios import fleet, objects
from tests.support.scenarios.fleet import BAKE_S, CRASHING, NEVER_READY, POOL
from tests.support.sim.simulated_cluster import STANDALONE, SimulatedCluster, with_cluster
from unmoor.analysis.check.runner import run_checks
from unmoor.analysis.explain.node_pool import explain_node_pool
from unmoor.lifecycle.disruption import rollout as rollout_controller
from unmoor.model import kinds, names
from unmoor.model.karpenter.node_claim import CLAIM_EXPIRED
from unmoor.policy.drift import rollout
from unmoor.policy.drift.rollout import Stage
from unmoor.reports.dump import writer
from unmoor.sim.virtual_time import run
from unmoor.snapshot.loader import SnapshotOptions, from_files
from unmoor.snapshot.sources import files

pytestmark = pytest.mark.slow


@with_cluster(STANDALONE)
async def test_a_canary_bakes_before_the_waves_despite_restarts(cluster):
    await fleet.start(cluster)
    fleet.edit(cluster, "2")
    for is_reached in (
        lambda: fleet.list_sizes(cluster),
        lambda: not any(c.is_running for c in cluster.commands.values()),
        lambda: fleet.get_stage(cluster) is Stage.WAVE,
    ):
        await cluster.until(is_reached)
        await cluster.start()
    await fleet.expect_rolled(cluster, "2")

    canary, wave, _ = cluster.commands.values()
    assert fleet.list_sizes(cluster) == [1, 2, 2]
    finished_at = canary.status.finished_at.replace(microsecond=0)  # As the API stores a creation.
    assert (wave.metadata.creation_timestamp - finished_at).seconds >= BAKE_S


@with_cluster(STANDALONE)
async def test_nodes_that_never_become_ready_halt_until_the_template_is_fixed(cluster):
    await fleet.start(cluster)
    old = fleet.get_nodes(cluster)
    [event] = await fleet.halt(cluster, **NEVER_READY)
    await cluster.start()
    await cluster.run_for(600)

    assert "not ready after 120s" in event
    assert (fleet.get_stage(cluster), fleet.list_sizes(cluster), fleet.get_nodes(cluster)) == (
        Stage.HALTED,
        [1],
        old,
    )
    fleet.edit(cluster, "3")
    await fleet.expect_rolled(cluster, "3")
    assert fleet.list_sizes(cluster) == [1, 1, 2, 2]


@with_cluster(STANDALONE)
async def test_crashing_pods_halt_every_method_and_their_node_is_replaced_first(cluster):
    await fleet.start(cluster)
    old = fleet.get_nodes(cluster)
    [event] = await fleet.halt(cluster, **CRASHING)
    [bad] = fleet.get_nodes(cluster) - old
    for claim in cluster.view.sorted(kinds.NODE_CLAIMS):  # An edit to the pool would end the halt.
        cluster.server.patch(kinds.object_ref(claim), {"spec": {"expireAfter": "1s"}})
    await cluster.run_for(120)
    assert all(claim.has(CLAIM_EXPIRED) for claim in cluster.view.sorted(kinds.NODE_CLAIMS))

    assert f"is not ready on the new node {bad}; fix the template" in event
    view, now = cluster.view.freeze(), cluster.env.clock.now()
    assert "rollout-halted" in {finding.rule for finding in run_checks(view, now)}
    explanation = explain_node_pool(view, now, view.node_pool(POOL))
    events = cluster.list_events("RolloutHalted", POOL)
    assert any(f"{gate.message}; {gate.remedy}" in events for gate in explanation.because)
    samples = rollout_controller.reconcile(view, now).metrics
    halts = [s for s in samples if s.name == rollout_controller.METRIC and s.value]
    assert [s.labels["reason"] for s in halts] == ["PodNotReady"]
    assert fleet.list_sizes(cluster) == [1]

    fleet.edit(cluster, "3")
    fleet.patch(cluster, {"spec": {"template": {"spec": {"expireAfter": "Never"}}}})
    await fleet.expect_rolled(cluster, "3")
    assert [node.name for node in [*cluster.commands.values()][1].nodes] == [bad]


@with_cluster(STANDALONE)
async def test_a_fix_that_is_broken_too_halts_again(cluster):
    await fleet.start(cluster)
    await fleet.halt(cluster, **CRASHING)
    fleet.edit(cluster, "3", **CRASHING)
    await cluster.until(
        lambda: len(fleet.list_sizes(cluster)) == 2 and fleet.get_stage(cluster) is Stage.HALTED
    )

    assert fleet.list_sizes(cluster) == [1, 1]


@with_cluster(STANDALONE)
async def test_a_fix_repairs_a_workload_whose_pdb_is_used_up(cluster):
    await fleet.start(cluster)
    cluster.create(objects.pdb("web", namespace=POOL, app="web", maxUnavailable=1))
    await cluster.run_for(1)
    await fleet.halt(cluster, **CRASHING)
    fleet.edit(cluster, "3")
    await fleet.expect_rolled(cluster, "3")


@with_cluster(STANDALONE)
async def test_the_annotation_in_the_event_resumes_with_a_new_canary(cluster):
    await fleet.start(cluster)
    old = fleet.get_nodes(cluster)
    [event] = await fleet.halt(cluster, **NEVER_READY)
    key, _, value = event.split()[-1].partition("=")
    fleet.patch(cluster, {"metadata": {"annotations": {key: value}}})
    await cluster.until(
        lambda: len(fleet.list_sizes(cluster)) == 2 and fleet.get_stage(cluster) is Stage.HALTED
    )

    assert (key, fleet.list_sizes(cluster)) == (names.RESUME_ROLLOUT, [1, 1])
    assert old <= fleet.get_nodes(cluster)


@with_cluster(STANDALONE)
async def test_a_passed_canary_counts_when_a_budget_window_opens_again(cluster):
    await fleet.start(cluster)
    fleet.edit(cluster, "2")
    await cluster.until(lambda: any(c.phase.is_final for c in cluster.commands.values()))
    fleet.patch(cluster, {"spec": {"disruption": {"budgets": [{"nodes": "0"}]}}})
    await cluster.run_for(3 * BAKE_S)

    assert (fleet.get_stage(cluster), fleet.list_sizes(cluster)) == (Stage.WAVE, [1])
    assert not any(node.is_cordoned for node in cluster.view.sorted(kinds.NODES))
    fleet.patch(cluster, {"spec": {"disruption": {"budgets": [{"nodes": "2"}]}}})
    await fleet.expect_rolled(cluster, "2")
    assert fleet.list_sizes(cluster) == [1, 2, 2]


@pytest.mark.parametrize("is_managed", [True, False])
def test_a_halt_shows_in_a_converted_or_anonymized_dump(tmp_path, is_managed):
    resources = (kinds.NODES, kinds.NODE_POOLS, kinds.NODE_CLAIMS, kinds.NODE_CLASSES)

    async def list_halted():
        async with SimulatedCluster(STANDALONE) as cluster:
            await fleet.start(cluster)
            await fleet.halt(cluster, **CRASHING)
            return [
                await cluster.env.api.get(resource.ref(obj.name))
                for resource in (*resources, kinds.DISRUPTIONS)
                for obj in cluster.view.sorted(resource)
            ]

    items, source, dump = run(list_halted()), tmp_path / "list.json", tmp_path / "dump.json"
    for item in () if is_managed else items:
        item["metadata"].get("annotations", {}).pop(names.MANAGED_BY, None)
    source.write_bytes(msgspec.json.encode({"apiVersion": "v1", "kind": "List", "items": items}))
    inventory = SnapshotOptions(keeps_raw=True).inventory()
    files.read_paths([source], inventory)
    dump.write_bytes(writer.encode_dump(inventory, writer.build_anonymizer(inventory)))

    for path in (source, dump):
        snapshot = from_files([path], SnapshotOptions())
        view = snapshot.store
        assert rollout.find_halt(view, *view.sorted(kinds.NODE_POOLS), snapshot.moment), path
    assert POOL not in dump.read_text()


@with_cluster(STANDALONE)
async def test_a_halt_ends_by_itself_when_new_nodes_initialize_again(cluster):
    await fleet.start(cluster)
    await fleet.halt(cluster, **NEVER_READY)

    def list_booting():
        nodes, [taint] = cluster.view.sorted(kinds.NODES), NEVER_READY["taints"]
        return [node for node in nodes if node.has_taint(taint["key"]) and not node.is_deleting]

    while fleet.get_stage(cluster):  # The agent that removes the startup taint works again.
        await cluster.until(lambda: list_booting() or not fleet.get_stage(cluster), 2400)
        for node in list_booting():
            cluster.server.patch(kinds.object_ref(node), {"spec": {"taints": None}})
        await cluster.run_for(1)
        assert cluster.now_s() < 3000
    await fleet.expect_rolled(cluster, "bad")
    assert fleet.list_sizes(cluster) == [1, 1, 2, 2]
