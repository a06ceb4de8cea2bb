"""``apply`` runs a plan's partial drain, through the controller or directly."""

import pytest
from msgspec.structs import replace

from tests.support.analysis.partial_drains import build_cluster
from tests.support.app.apply_runner import run_scenario
from unmoor.analysis.apply.next_action import ApplyMode
from unmoor.analysis.apply.preconditions import resolve_partial_drains
from unmoor.model import kinds, names

NODE, POD = kinds.NODES.ref("b"), kinds.PODS.ref("web-0", "shop")
PROTECTED = {"metadata": {"annotations": {names.DO_NOT_DISRUPT: "true"}}}


def run(directory, scenario, mode=None, **cluster):
    async def with_plan(harness):
        [command] = harness.plan.commands
        assert command.partial_drains
        await scenario(harness)
        assert not harness.view.node("b").spec.taints

    run_scenario(directory, mode, with_plan, tuple(build_cluster(**cluster)))


def list_apps(harness):
    running = ([p for p in harness.view.pods_on(name) if not p.is_deleting] for name in "abc")
    return [" ".join(sorted(pod.metadata.labels["app"] for pod in pods)) for pods in running]


def list_evicted(harness):
    return [call.ref.name for call in harness.writes if call.ref.kind == "Pod"]


@pytest.mark.parametrize("mode", [None, ApplyMode.CONTROLLER], ids=["direct", "controller"])
def test_the_large_pod_takes_the_place_of_the_small_one(tmp_path, mode):
    async def scenario(harness):
        [result] = await harness.apply()

        assert (result.state, result.reasons) == ("done", ())
        assert list_apps(harness) == ["", "api db", "search web"]
        assert await harness.states() == ["already-done"]

    run(tmp_path, scenario, mode)


def test_the_small_pod_moves_to_a_replacement(tmp_path):
    async def scenario(harness):
        assert await harness.states() == ["done"]

        [new] = [node for node in harness.view.sorted(kinds.NODES) if node.name not in "bcd"]
        assert [pod.metadata.labels["app"] for pod in harness.view.pods_on(new.name)] == ["web"]
        assert list_apps(harness) == ["", "api db", "search"]

    run(tmp_path, scenario, ApplyMode.CONTROLLER, needs_replacement=True)


@pytest.mark.parametrize(
    ("change", "text"),
    [
        (lambda h: h.server.patch(NODE, PROTECTED), "node b"),
        (lambda h: h.server.patch(POD, PROTECTED), "web-0"),
        (lambda h: h.set_setting("unmoor.repack", "false"), "unmoor.repack"),
        (lambda h: h.cordon("c"), "web-0 would no longer fit"),
    ],
)
def test_an_outdated_partial_drain_is_refused_before_any_write(tmp_path, change, text):
    async def scenario(harness):
        change(harness)

        [result] = await harness.apply()

        assert (result.state, harness.writes) == ("refused", [])
        assert text in result.reasons[0]

    run(tmp_path, scenario)


@pytest.mark.parametrize(
    ("change", "text"),
    [
        (lambda h: h.set_setting("unmoor.paused", "true"), "paused"),
        (lambda h: h.server.patch(POD, PROTECTED), "web-0"),
        (lambda h: h.server.patch(NODE, {"spec": {"taints": None}}), "removed the taint"),
        (lambda h: h.cordon("a", to=False), "node a was uncordoned"),
    ],
)
def test_a_change_after_the_taint_prevents_the_eviction(tmp_path, change, text):
    async def scenario(harness):
        harness.hooks["tainted node b"] = lambda: change(harness)

        [result] = await harness.apply()

        assert (harness.nodes(), list_evicted(harness)) == ("abcd", [])
        assert text in " ".join(result.reasons)

    run(tmp_path, scenario)


def test_the_node_stays_if_the_small_pod_loses_its_destination(tmp_path):
    async def scenario(harness):
        harness.hooks["tainted node b"] = lambda: harness.cordon("c")

        [result] = await harness.apply()

        assert "is unschedulable" in result.reasons[0]
        assert list_apps(harness) == ["api", "db web", "search"]

    run(tmp_path, scenario)


@pytest.mark.parametrize("trigger", ["tainted node b", "evicted to make room"])
def test_a_run_that_could_not_clean_up_is_resumed_without_further_evictions(tmp_path, trigger):
    async def scenario(harness):
        def interrupt():
            harness.forbidden.add(("patch", "Node"))
            harness.task.cancel()

        harness.hooks[trigger] = interrupt
        [result] = await harness.apply()
        assert f"kubectl taint node b {names.MAKING_ROOM}-" in result.notes[0]
        harness.forbidden.clear()

        assert await harness.states() == ["done"]
        assert list_evicted(harness) == ["web-0", "api-0"]

    run(tmp_path, scenario)


def test_a_sibling_stands_only_for_a_pod_that_an_earlier_command_has_moved(tmp_path):
    async def scenario(harness):
        await harness.apply()
        [first], node = harness.plan.commands, harness.view.node("c")
        [drain] = first.partial_drains
        ref = replace(drain.node_ref, name="c", uid=node.uid)
        second = replace(first, partial_drains=(replace(drain, node="c", node_ref=ref),))
        plan = replace(harness.plan, commands=(second, second))

        [resolved] = resolve_partial_drains(harness.view, plan, 1)

        assert [name[:9] for name in resolved.pods] == ["shop/web-"]
        assert not [*resolve_partial_drains(harness.view, plan, 0)]

    run(tmp_path, scenario)
