"""``unmoor apply`` is stopped part of the way and run again, in virtual time."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.app.small_dumps import kept, node, pod
from tests.app.test_apply import Stage, both_modes, play
from unmoor.app.applying.run import Run
from unmoor.app.applying.target import Target
from unmoor.app.survey import Options
from unmoor.lifecycle.planning.applying import Mode
from unmoor.model import kinds, names
from unmoor.runtime.around import Call
from unmoor.sim.actors.kubelet import READY, KubeletDelays
from unmoor.sim.gate import Gate

UNGUARDED = (kept("a"), node("b"), node("c"), pod("web-0", "b"), pod("web-1", "c"))
"""No PodDisruptionBudget: only the wait for moved pods keeps one of them ready."""
DIRECT_WRITES = 10
"""For each of two nodes: cordon, record, evict, remove the record, delete."""


async def stopped(stage: Stage, mode: Mode, writes: int, *, is_killed: bool = True) -> bool:
    """Apply until so many writes have arrived. False: it needed fewer."""
    seen: list[Call] = []

    def after(call: Call) -> None:
        if call.is_write and call.ref.kind != "Event":
            seen.append(call)
            if len(seen) == writes:
                gate.is_shut = is_killed
                task.cancel()

    gate = Gate(stage.target.api, after=after)
    target = Target(gate, stage.world.clock, Options(), lambda _: None)
    task = asyncio.create_task(Run(target, stage.plan, mode).apply(1800))
    await asyncio.wait([task])
    return len(seen) >= writes


def marks(stage: Stage) -> set[str]:
    found = {key for one in stage.view.sorted(kinds.NODES) for key in one.metadata.annotations}
    return found & {names.CORDONED, names.MOVED}


def ready(stage: Stage) -> int:
    return sum(one.is_ready and not one.is_deleting for one in stage.view.pods_of("web"))


@pytest.mark.parametrize(
    ("mode", "writes", "is_killed"),
    [
        (Mode.CONTROLLER, 1, True),
        *((Mode.DIRECT, n, True) for n in range(1, DIRECT_WRITES + 2)),
        *((Mode.DIRECT, n, False) for n in (1, 4)),  # Ctrl-C after a cordon, after an eviction
    ],
)
def test_a_second_run_finishes_safely_after_any_write(
    tmp_path: Path, mode: Mode, writes: int, *, is_killed: bool
) -> None:
    async def story(stage: Stage) -> None:
        disruptive: list[tuple[str, int, int]] = []

        def before(call: Call) -> None:
            if call.verb == "delete" or call.subresource == "eviction":
                name = call.ref.name
                disruptive.append((name, ready(stage), len(stage.view.pods_on(name))))

        stage.target.api = Gate(stage.target.api, before=before)
        stage.world.kubelets.delays = KubeletDelays(start_s=(60, 60))
        assert await stopped(stage, mode, writes, is_killed=is_killed) is (writes <= DIRECT_WRITES)
        (result,) = await stage.apply()
        assert not result.has_stopped, result.reasons
        assert (stage.nodes(), ready(stage), marks(stage)) == ("a", 2, set())
        assert len(stage.server.list(kinds.DISRUPTIONS).items) == (mode is Mode.CONTROLLER)
        if mode is Mode.DIRECT:  # each goes once, while all pods are ready; nodes go empty
            assert sorted(disruptive) == [(name, 2, 0) for name in ("b", "c", "web-0", "web-1")]

    play(tmp_path, mode, story, UNGUARDED)


@both_modes
def test_a_second_run_stops_at_pods_that_never_came_back(tmp_path: Path, mode: Mode) -> None:
    async def story(stage: Stage) -> None:
        await stopped(stage, mode, 3)
        (result,) = await stage.apply()
        assert "not ready again" in result.reasons[0]
        if mode is Mode.DIRECT:
            assert stage.nodes() == "ab"
            assert f"kubectl annotate node b {names.MOVED}-" in result.reasons[-1]
            annotate(stage, "b", {names.MOVED: None})
            assert await stage.states() == ["done"]

    failing = pod("web-0", "b")
    failing["metadata"]["annotations"] = {READY: "false"}
    play(tmp_path, mode, story, (kept("a"), node("b"), failing))


def annotate(stage: Stage, name: str, annotations: dict[str, str | None]) -> None:
    stage.server.patch(kinds.NODES.ref(name), {"metadata": {"annotations": annotations}})


def test_what_a_killed_run_left_is_named_and_cleaned_up_by_the_next_plan(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        first, second = stage.plan.commands[0].nodes
        await stopped(stage, Mode.DIRECT, 3)
        annotate(stage, first, {names.SCALE_DOWN_DISABLED: "true"})
        assert "kubectl uncordon b c" in (await stage.apply())[0].reasons[-1]
        assert marks(stage) == {names.CORDONED, names.MOVED}
        for name in (first, second):
            stage.cordon(name, to=False)
        await stage.make_plan()
        assert (await stage.states(), stage.nodes(), marks(stage)) == (["done"], f"a{first}", set())

    play(tmp_path, Mode.DIRECT, story, UNGUARDED)


def test_an_unreadable_record_is_refused(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        annotate(stage, "b", {names.MOVED: "[1]"})
        assert f"{names.MOVED} is '[1]'" in (await stage.apply())[0].reasons[0]
        assert not stage.writes

    play(tmp_path, Mode.DIRECT, story)
