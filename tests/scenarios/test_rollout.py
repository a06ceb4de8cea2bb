"""Rollouts of a NodePool in virtual time: the canary, halts, and how they end."""

import msgspec
import pytest

from tests.support.scenarios import objects
from tests.support.scenarios.fleet import BAKE_S, CRASHING, NEVER_READY, POOL, running_fleet
from unmoor.analysis.check.runner import run_checks
from unmoor.analysis.explain.node_pool import explain_node_pool
from unmoor.lifecycle.disruption import rollout as rollout_controller
from unmoor.model import kinds, names
from unmoor.model.karpenter.node_claim import CLAIM_EXPIRED
from unmoor.policy.disruption.health import rollout
from unmoor.policy.disruption.health.rollout import Stage
from unmoor.reports.dump import writer
from unmoor.sim.virtual_time import run
from unmoor.snapshot.loader import SnapshotOptions, from_files
from unmoor.snapshot.sources import files

pytestmark = pytest.mark.slow


def scenario(test):
    async def with_fleet():
        async with running_fleet() as fleet:
            await test(fleet)

    return lambda: run(with_fleet())


@scenario
async def test_a_canary_bakes_before_the_waves_despite_restarts(fleet):
    await fleet.edit("2")
    for is_reached in (
        lambda: fleet.sizes,
        lambda: not any(c.is_running for c in fleet.commands.values()),
        lambda: fleet.stage is Stage.WAVE,
    ):
        await fleet.wait(is_reached)
        await fleet.restart()
    await fleet.wait_until_rolled("2")

    canary, wave, _ = fleet.commands.values()
    assert fleet.sizes == [1, 2, 2]
    finished_at = canary.status.finished_at.replace(microsecond=0)  # As the API stores a creation.
    assert (wave.metadata.creation_timestamp - finished_at).seconds >= BAKE_S


@scenario
async def test_nodes_that_never_become_ready_halt_until_the_template_is_fixed(fleet):
    old = fleet.nodes
    [event] = await fleet.halt(**NEVER_READY)
    await fleet.restart()
    await fleet.idle(600)

    assert "not ready after 120s" in event
    assert (fleet.stage, fleet.sizes, fleet.nodes) == (Stage.HALTED, [1], old)
    await fleet.edit("3")
    await fleet.wait_until_rolled("3")
    assert fleet.sizes == [1, 1, 2, 2]


@scenario
async def test_crashing_pods_halt_every_method_and_their_node_is_replaced_first(fleet):
    old = fleet.nodes
    [event] = await fleet.halt(**CRASHING)
    [bad] = fleet.nodes - old
    for claim in fleet.store.sorted(kinds.NODE_CLAIMS):  # An edit to the pool would end the halt.
        await fleet.env.api.patch(kinds.object_ref(claim), {"spec": {"expireAfter": "1s"}})
    await fleet.idle(120)
    assert all(claim.has(CLAIM_EXPIRED) for claim in fleet.store.sorted(kinds.NODE_CLAIMS))

    assert f"is not ready on the new node {bad}; fix the template" in event
    view, now = fleet.store.freeze(), fleet.env.clock.now()
    assert "rollout-halted" in {finding.rule for finding in run_checks(view, now)}
    explanation = explain_node_pool(view, now, view.node_pool(POOL))
    events = await fleet.cluster.events("RolloutHalted", POOL)
    assert any(f"{gate.message}; {gate.remedy}" in events for gate in explanation.because)
    samples = rollout_controller.reconcile(view, now).metrics
    assert [s.labels["reason"] for s in samples if s.value] == ["PodNotReady"]
    assert fleet.sizes == [1]

    await fleet.edit("3")
    await fleet.patch({"spec": {"template": {"spec": {"expireAfter": "Never"}}}})
    await fleet.wait_until_rolled("3")
    assert [node.name for node in [*fleet.commands.values()][1].nodes] == [bad]


@scenario
async def test_a_fix_that_is_broken_too_halts_again(fleet):
    await fleet.halt(**CRASHING)
    await fleet.edit("3", **CRASHING)
    await fleet.wait(lambda: len(fleet.sizes) == 2 and fleet.stage is Stage.HALTED)

    assert fleet.sizes == [1, 1]


@scenario
async def test_a_fix_repairs_a_workload_whose_pdb_is_used_up(fleet):
    await fleet.cluster.apply(objects.pdb("web", namespace=POOL, app="web", maxUnavailable=1))
    await fleet.cluster.wait_for_pdb(POOL, "web")
    await fleet.halt(**CRASHING)
    await fleet.edit("3")
    await fleet.wait_until_rolled("3")


@scenario
async def test_the_annotation_in_the_event_resumes_with_a_new_canary(fleet):
    old = fleet.nodes
    [event] = await fleet.halt(**NEVER_READY)
    key, _, value = event.split()[-1].partition("=")
    await fleet.patch({"metadata": {"annotations": {key: value}}})
    await fleet.wait(lambda: len(fleet.sizes) == 2 and fleet.stage is Stage.HALTED)

    assert (key, fleet.sizes) == (names.RESUME_ROLLOUT, [1, 1])
    assert old <= fleet.nodes


@scenario
async def test_a_passed_canary_counts_when_a_budget_window_opens_again(fleet):
    await fleet.edit("2")
    await fleet.wait(lambda: any(c.phase.is_final for c in fleet.commands.values()))
    await fleet.patch({"spec": {"disruption": {"budgets": [{"nodes": "0"}]}}})
    await fleet.idle(600)

    assert (fleet.stage, fleet.sizes) == (Stage.WAVE, [1])
    assert not any(node.is_cordoned for node in fleet.store.sorted(kinds.NODES))
    await fleet.patch({"spec": {"disruption": {"budgets": [{"nodes": "2"}]}}})
    await fleet.wait_until_rolled("2")
    assert fleet.sizes == [1, 2, 2]


@pytest.mark.parametrize("is_managed", [True, False])
def test_a_halt_shows_in_a_converted_or_anonymized_dump(tmp_path, is_managed):
    resources = (kinds.NODES, kinds.NODE_POOLS, kinds.NODE_CLAIMS, kinds.NODE_CLASSES)

    async def list_halted():
        async with running_fleet() as fleet:
            await fleet.halt(**CRASHING)
            return [
                await fleet.env.api.get(resource.ref(obj.name))
                for resource in (*resources, kinds.DISRUPTIONS)
                for obj in fleet.store.sorted(resource)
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


@scenario
async def test_a_halt_ends_by_itself_when_new_nodes_initialize_again(fleet):
    await fleet.halt(**NEVER_READY)

    for _ in range(2400):  # The agent that removes the startup taint works again.
        for node in fleet.store.sorted(kinds.NODES):
            if not node.is_initialized and node.has_taint(NEVER_READY["taints"][0]["key"]):
                await fleet.env.api.patch(kinds.object_ref(node), {"spec": {"taints": None}})
        if fleet.stage is None:
            break
        await fleet.idle(1)

    await fleet.wait_until_rolled("bad")
    assert fleet.sizes == [1, 1, 2, 2]
