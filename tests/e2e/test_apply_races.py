"""``unmoor apply`` beside other runs, a busy controller and pods that depend on each other."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.app.small_dumps import budget, kept, near, node, pod
from tests.app.test_apply import DEAR, Stage, both_modes, play
from tests.app.test_apply_resumed import UNGUARDED, ready, stopped
from unmoor.app.applying.run import Run
from unmoor.lifecycle.planning.applying import Mode
from unmoor.lifecycle.planning.document import Plan
from unmoor.model import kinds, names
from unmoor.runtime.around import Call
from unmoor.sim.actors.kubelet import READY, KubeletDelays
from unmoor.sim.gate import Gate

pytestmark = pytest.mark.e2e


def split(plan: Plan, nodes: str) -> Plan:
    """One command for each of these nodes of its only command."""
    (one,) = plan.commands
    refs = {ref.name: ref for ref in one.node_refs}
    each = (replace(one, nodes=(name,), node_refs=(refs[name],)) for name in nodes)
    return replace(plan, commands=tuple(each))


@both_modes
def test_a_command_that_would_strand_a_pod_by_now_is_refused(tmp_path: Path, mode: Mode) -> None:
    async def story(stage: Stage) -> None:
        stage.cordon("d", to=False)
        await stage.world.clock.sleep(5)
        (result,) = await stage.apply()
        assert "web-0 would stay Pending" in str(result.reasons)
        assert not stage.writes

    small = kept("d")
    small["spec"]["unschedulable"] = True
    pods = (pod("db-0", "b"), pod("web-0", "b", "2", affinity=near("db")), pod("x-0", "c", "13"))
    play(tmp_path, mode, story, (small, node("b", "m5.4xlarge"), kept("c", "m5.4xlarge"), *pods))


@pytest.mark.parametrize(("pairs", "left"), [(["bc"], "a"), (["cb"], "a"), (["bc", "cb"], "abc")])
def test_no_pod_is_evicted_before_the_peer_that_it_must_follow(
    tmp_path: Path, pairs: list[str], left: str
) -> None:
    async def story(stage: Stage) -> None:
        (result,) = await stage.apply()
        assert (stage.nodes(), bool(stage.writes)) == (left, left == "a"), result.reasons

    objects = [kept("a"), node("b"), node("c")]
    objects[0]["metadata"]["labels"][names.ZONE] = "us-east-1b"
    for on in pairs:
        objects += [pod(f"web{on}-0", on[0], affinity=near(f"db{on}", names.ZONE))]
        objects += [pod(f"db{on}-0", on[1])]
    play(tmp_path, Mode.DIRECT, story, tuple(objects))


@pytest.mark.parametrize(
    ("mode", "plans", "delay_s"),
    [
        (Mode.DIRECT, ("b", "c"), 0),
        (Mode.DIRECT, ("b", "c"), 20),
        (Mode.DIRECT, ("bc", "bc"), 20),
        (Mode.CONTROLLER, ("b", "c"), 0),
    ],
)
def test_two_runs_at_once_leave_a_pod_ready(
    tmp_path: Path, mode: Mode, plans: tuple[str, str], delay_s: int
) -> None:
    async def story(stage: Stage) -> None:
        stage.world.kubelets.delays = KubeletDelays(start_s=(40, 40))
        for name in "bc":  # as a person's cordons, they bear no claim
            stage.cordon(name)

        async def apply(nodes: str, after_s: int) -> None:
            await stage.world.clock.sleep(after_s)
            await Run(stage.target, split(stage.plan, nodes), mode).apply(1800)

        both = asyncio.gather(apply(plans[0], 0), apply(plans[1], delay_s))
        while not both.done():
            assert ready(stage)
            await stage.world.clock.sleep(5)
        await both
        await stage.apply()
        assert stage.nodes() == "a"

    play(tmp_path, mode, story, UNGUARDED)


def test_pods_that_a_larger_command_moved_are_awaited(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        await stopped(stage, Mode.CONTROLLER, 1)
        stage.plan = split(stage.plan, "b")
        assert "not ready again" in str((await stage.apply())[0].reasons)

    failing = pod("db-0", "b")
    failing["metadata"]["annotations"] = {READY: "false"}
    play(tmp_path, Mode.CONTROLLER, story, (*UNGUARDED, failing))


def test_a_budget_gets_its_time_after_a_long_wait_for_another_command(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        stage.world.kubelets.delays = KubeletDelays(start_s=(120, 120))
        stage.plan, second = split(stage.plan, "b"), split(stage.plan, "c")
        await stopped(stage, Mode.CONTROLLER, 1)
        stage.plan = second
        stage.put(budget("db", 0))
        stage.on = {"default/db": lambda: stage.server.delete(kinds.BUDGETS.ref("db", "default"))}
        assert await stage.states() == ["done"]

    play(tmp_path, Mode.CONTROLLER, story, (*UNGUARDED, pod("db-0", "c")))


def test_a_finished_command_stays_done_when_a_node_name_is_used_again(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        assert await stage.states() == ["done"]
        stage.put(node("b", uid="other") | {"spec": {}})
        assert (await stage.states(), stage.nodes()) == (["already-done"], "ab")

    play(tmp_path, Mode.CONTROLLER, story)


def test_a_replacement_without_an_offering_is_refused(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        (one,) = stage.plan.commands
        anything = replace(one.replacements[0], instance_types=())
        stage.plan = replace(stage.plan, commands=(replace(one, replacements=(anything,)),))
        assert (await stage.states(), stage.writes) == (["refused"], [])

    play(tmp_path, Mode.CONTROLLER, story, DEAR)


@both_modes
def test_a_rejected_write_is_not_reported_as_possibly_done(tmp_path: Path, mode: Mode) -> None:
    async def story(stage: Stage) -> None:
        stage.forbidden = {("create", "Disruption"), ("delete", "Node")}
        (result,) = await stage.apply()
        assert (result.state, result.disruption) == ("failed", "")
        assert [one for one in result.notes if "uncordoned" not in one] == []

    play(tmp_path, mode, story)


def test_somebody_else_may_delete_a_drained_node_first(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        def before(call: Call) -> None:
            if call.verb == "delete":
                stage.server.delete(call.ref)

        stage.target.api = Gate(stage.target.api, before=before)
        (result,) = await stage.apply()
        assert (result.state, str(result.notes).count("KEEPS RUNNING")) == ("done", 2)

    play(tmp_path, Mode.DIRECT, story)
