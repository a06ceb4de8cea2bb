"""``unmoor apply`` in virtual time: what it executes and what it rejects."""

import asyncio
import json
from collections.abc import Callable
from itertools import cycle
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from tests.support.app.apply_runner import (
    OVERSIZED_NODE,
    START_S,
    THREE_NODES,
    ApplyHarness,
    both_modes,
    run_scenario,
)
from tests.support.app.node_group_dumps import load_snapshot, node, pdb, pod, protected_node
from unmoor.analysis.apply.next_action import ApplyMode
from unmoor.analysis.plan.build import build_plan
from unmoor.analysis.plan.planner import PlanScope
from unmoor.analysis.plan.schema import with_digest
from unmoor.app.apply import plan_file
from unmoor.app.apply.runner import PlanRunner
from unmoor.errors import Failure
from unmoor.model import kinds, names
from unmoor.model.disruption import DisruptedNode
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.node.kubelet import READY, KubeletDelays


@both_modes
def test_plan_is_applied_once_and_preview_does_not_write(tmp_path: Path, mode: ApplyMode) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        preview = PlanRunner(harness.target, harness.plan, mode)
        await preview.preview()
        assert (preview.results[0].state, harness.writes) == ("ready", [])
        (result,) = await harness.apply()
        assert (result.state, harness.nodes()) == ("done", "a")
        assert [moved.is_ready for moved in harness.view.pods_on("a")] == [True, True]
        written = {(call.subresource or call.verb, call.ref.kind) for call in harness.writes}
        if mode is ApplyMode.CONTROLLER:
            assert written == {("create", "Disruption")}
        else:
            assert {verb for verb, kind in written if kind == "Pod"} == {"eviction"}
            for notes in (preview.results[0].notes, result.notes):
                assert "aws:///us-east-1a/i-b of node b KEEPS RUNNING" in str(notes)
        harness.writes.clear()
        assert (await harness.states(), harness.writes) == (["already-done"], [])

    run_scenario(tmp_path, mode, scenario)


@both_modes
def test_one_replica_stays_ready_without_pdb(tmp_path: Path, mode: ApplyMode) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        ready_counts = set()

        def count_ready(*_: object) -> None:
            pods = harness.view.all(kinds.PODS).values()
            ready_counts.add(sum(p.is_ready and not p.is_deleting for p in pods))

        harness.view.subscribe(count_ready)
        assert (await harness.states(), harness.nodes()) == (["done"], "a")
        assert min(ready_counts) == 1

    objects = (protected_node("a"), node("b"), pod("web-0", "b"), pod("web-1", "b"))
    run_scenario(tmp_path, mode, scenario, objects)


def change_node_uids(harness: ApplyHarness, *nodes: str) -> None:
    (command,) = harness.plan.commands
    refs = tuple(
        replace(ref, uid="other") if ref.name in nodes else ref for ref in command.node_refs
    )
    harness.plan = replace(harness.plan, commands=(replace(command, node_refs=refs),))


CHANGES: dict[str, Callable[[ApplyHarness], object]] = {
    "do-not-evict": ApplyHarness.protect_pod,
    "default/web": lambda harness: harness.put(pdb("web", 0)),
    "now runs pod default/new-0": lambda harness: harness.put(pod("new-0", "b", owner="CloneSet")),
    "now need 1 new node": lambda harness: harness.cordon("a"),
    "paused": lambda harness: harness.set_setting("unmoor.paused", "true"),
    "in observe mode": lambda harness: harness.set_setting("unmoor.observe", "consolidation"),
    "maxDisruptedNodes": lambda harness: harness.set_setting("unmoor.maxDisruptedNodes", "1"),
    "node b was recreated": lambda harness: change_node_uids(harness, "b"),
    "another cluster": lambda harness: change_node_uids(harness, "b", "c"),
    "no PodDisruptionBudget": lambda harness: harness.forbidden.add(
        ("list", "PodDisruptionBudget")
    ),
}


@pytest.mark.parametrize(("expected", "mode"), list(zip(CHANGES, cycle(ApplyMode))))
def test_failed_precondition_is_reported_without_writes(
    tmp_path: Path, mode: ApplyMode, expected: str
) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        CHANGES[expected](harness)
        harness.plan = replace(harness.plan, commands=harness.plan.commands * 2)
        first, second = await harness.apply()
        assert (first.state, second.state, harness.writes) == ("refused", "not-started", [])
        assert expected in str(first.reasons)

    run_scenario(tmp_path, mode, scenario)


@both_modes
def test_pod_protected_after_validation_is_not_evicted(tmp_path: Path, mode: ApplyMode) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        harness.hooks = {"cordoned node": harness.protect_pod, "is Pending": harness.protect_pod}
        (result,) = await harness.apply()
        assert result.has_stopped
        assert "do-not-evict" in str(result.reasons)
        assert "c" in harness.nodes()
        assert harness.view.get(kinds.PODS, "web-1", "default")

    run_scenario(tmp_path, mode, scenario)


@both_modes
def test_interrupted_run_can_be_resumed(tmp_path: Path, mode: ApplyMode) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        def interrupt() -> None:
            harness.task.cancel()

        harness.hooks = {"web-1: terminating": interrupt, "is Pending": interrupt}
        assert await harness.states() == ["interrupted"]
        assert harness.nodes() == ("ac" if mode is ApplyMode.DIRECT else "aBC")
        assert (await harness.states(), harness.nodes()) == (["done"], "a")
        assert len(harness.server.list(kinds.DISRUPTIONS).items) == (mode is ApplyMode.CONTROLLER)

    run_scenario(tmp_path, mode, scenario)


def test_apply_follows_identical_command_started_by_controller(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        harness.set_setting("unmoor.applyOnly", "false")
        while harness.nodes() == "abc":
            await harness.env.clock.sleep(START_S)
        assert (await harness.states(), harness.nodes(), harness.writes) == (["done"], "a", [])

    run_scenario(tmp_path, ApplyMode.CONTROLLER, scenario)


def test_later_run_resolves_replacement_node(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        (first,), name = harness.plan.commands, "replacement-0"
        assert await harness.states() == ["done"]
        assert len(harness.view.all(kinds.NODES)) == 2
        await harness.env.successors.scale_down(harness.view.pods_owned_by("db")[0])
        await harness.env.clock.sleep(20 * START_S)
        refs = (DisruptedNode(name, name, name, name),)
        second = replace(first, nodes=(name,), node_refs=refs, replacements=())
        harness.plan = replace(harness.plan, commands=(first, second))
        assert (await harness.states(), harness.nodes()) == (["already-done", "done"], "a")
        assert await harness.states() == ["already-done"] * 2

    run_scenario(tmp_path, ApplyMode.CONTROLLER, scenario, OVERSIZED_NODE)


def test_replacement_requires_controller(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        assert "requires a running controller" in (await harness.apply())[0].reasons[0]
        assert not harness.writes

    run_scenario(tmp_path, ApplyMode.DIRECT, scenario, OVERSIZED_NODE)


def test_termination_command_is_rejected(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        (command,) = harness.plan.commands
        harness.plan = replace(harness.plan, commands=(replace(command, method="termination"),))
        assert await harness.states() == ["refused"]
        for name in command.nodes:
            harness.server.delete(kinds.NODES.ref(name))
        assert (await harness.states(), harness.nodes(), harness.writes) == (
            ["already-done"],
            "a",
            [],
        )

    run_scenario(tmp_path, ApplyMode.CONTROLLER, scenario)


PROTECT_NODE = {"metadata": {"annotations": {names.SCALE_DOWN_DISABLED: "true"}}}
INTERFERENCES: dict[str, tuple[str, Callable[[ApplyHarness], object]]] = {
    "uncordoned during the run: b": (
        "cordoned node c",
        lambda harness: harness.cordon("b", to=False),
    ),
    "node b was uncordoned": ("pods ready", lambda harness: harness.cordon("b", to=False)),
    "node b stays: it has the annotation": (
        "pods ready",
        lambda harness: harness.server.patch(kinds.NODES.ref("b"), PROTECT_NODE),
    ),
    "a pod was scheduled to it": (
        "pods ready",
        lambda harness: harness.put(pod("late", "b", owner="")),
    ),
    "not you": ("cordoned node", lambda harness: harness.forbidden.add(("delete", "Node"))),
}


@pytest.mark.parametrize("expected", INTERFERENCES)
def test_failure_removes_only_own_cordons(tmp_path: Path, expected: str) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        trigger, interfere = INTERFERENCES[expected]
        harness.env.kubelets.delays = KubeletDelays(start_s=(10, 10))
        harness.cordon("c")
        harness.hooks = {trigger: lambda: interfere(harness)}
        assert expected in str((await harness.apply())[0].reasons)
        assert harness.nodes() == "abC"

    run_scenario(tmp_path, ApplyMode.DIRECT, scenario)


@pytest.mark.parametrize("expected", ["uncordoned", "do-not-evict"])
def test_user_can_abort_drain(tmp_path: Path, expected: str) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        harness.env.kubelets.delays = KubeletDelays(start_s=(10, 10))
        actions = {
            "uncordoned": lambda: harness.cordon("b", to=False),
            "do-not-evict": harness.protect_pod,
        }
        harness.hooks = {"web-0: terminating": actions[expected]}
        assert expected in str((await harness.apply())[0].reasons)
        assert (harness.nodes(), [remaining.name for remaining in harness.view.pods_on("b")]) == (
            "ab",
            ["web-1"],
        )

    pods = (pod("web-0", "b"), pod("web-1", "b"), pdb("web", 1))
    run_scenario(tmp_path, ApplyMode.DIRECT, scenario, (protected_node("a"), node("b"), *pods))


def test_uncordon_is_retried_after_short_outage(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        def fail() -> None:
            harness.forbidden.add(("get", "Node"))
            asyncio.get_running_loop().call_later(START_S, harness.forbidden.clear)

        harness.hooks = {"cordoned node": fail}
        assert (await harness.states(), harness.nodes()) == (["failed"], "abc")

    run_scenario(tmp_path, ApplyMode.DIRECT, scenario)


def test_workload_is_not_confused_with_longer_name(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        harness.put(pod("db-0", "b", owner="StatefulSet"))
        assert "now runs pod default/db-0" in str((await harness.apply())[0].reasons)

    exporter = pod("db-exporter-x7k2p", "b")
    exporter["metadata"]["ownerReferences"][0] |= {"name": "db-exporter", "uid": "exporter"}
    run_scenario(tmp_path, ApplyMode.DIRECT, scenario, (protected_node("a"), node("b"), exporter))


def test_rollout_that_avoids_next_candidate_is_applied(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        await harness.edit_template(expireAfter="1h")
        await harness.make_plan(steps=1)
        (command,) = harness.plan.commands
        assert (command.method, len(command.nodes), len(command.replacements)) == (
            "expiration",
            1,
            1,
        )
        (result,) = await harness.apply()
        assert (result.reasons, result.state) == ((), "done")

    run_scenario(tmp_path, ApplyMode.CONTROLLER, scenario, THREE_NODES[1:])


def test_replacement_is_rejected_after_node_pool_requirements_change(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        spot = {"key": names.CAPACITY_TYPE, "operator": "In", "values": ["spot"]}
        small = {"key": names.INSTANCE_TYPE, "operator": "In", "values": ["m5.large"]}
        await harness.edit_template(requirements=[small, spot])
        await harness.make_plan()
        assert harness.plan.commands[0].replacements[0].capacity_type == "spot"
        await harness.edit_template(requirements=[small, spot | {"values": ["on-demand"]}])
        assert names.CAPACITY_TYPE in str((await harness.apply())[0].reasons)
        assert not harness.writes

    run_scenario(tmp_path, ApplyMode.CONTROLLER, scenario, OVERSIZED_NODE)


def test_node_is_not_deleted_until_moved_pods_are_ready(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        assert "waiting for moved pods to become ready" in (await harness.apply())[0].reasons[0]
        assert harness.nodes() == "ab"

    failing = pod("web-0", "b")
    failing["metadata"]["annotations"] = {READY: "false"}
    run_scenario(tmp_path, ApplyMode.DIRECT, scenario, (protected_node("a"), node("b"), failing))


def test_observer_is_not_a_controller_and_finalizers_are_kept(
    tmp_path: Path,
) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        observer = harness.env.unmoor(options=OperatorOptions(is_observing=True))
        await observer.start()
        await harness.env.clock.sleep(START_S)
        with pytest.raises(Failure, match="--observe"):
            await harness.target.detect_mode()
        await observer.kill()
        with pytest.raises(Failure, match="has stopped since the preview"):
            await harness.target.check_mode(ApplyMode.CONTROLLER)
        (result,) = await harness.apply()
        assert (result.state, harness.nodes()) == ("done", "aBC")
        assert "until unmoor runs again" in result.notes[0]

    run_scenario(tmp_path, None, scenario)


def test_plan_file_rejects_edited_what_if_and_unsafe_plans(tmp_path: Path) -> None:
    snapshot = load_snapshot(tmp_path, *THREE_NODES)
    plan = build_plan(snapshot.store, snapshot.moment, PlanScope())

    def saved(**changes: Any) -> bytes:
        return msgspec.json.encode(with_digest(replace(plan, **changes)))

    formatted = json.dumps(json.loads(saved()), indent=2, sort_keys=True).encode("utf-16")
    assert plan_file.read_plan(formatted, "f").commands == plan.commands
    for text, expected in (
        (saved().replace(b'"b"', b'"a"'), "was edited"),
        (msgspec.json.encode(plan), "digest"),
        (saved(what_if=("--delete node/a",)), "what-if"),
        (saved(is_safe=False), "incomplete"),
        (saved(api_version="v9"), "'v9'"),
        (saved(commands=(replace(plan.commands[0], nodes=("a",)),)), "inconsistent"),
        *((data, "not a plan") for data in (saved()[:99], b"", b"[]", b"\x80", b"[" * 99_999)),
    ):
        with pytest.raises(Failure, match=expected):
            plan_file.read_plan(text, "f")
