"""``unmoor apply`` in virtual time: what it carries out, and above all what it does not."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from itertools import cycle
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from tests.app.small_dumps import budget, kept, node, pod, surveyed
from unmoor.app.applying import plan_file
from unmoor.app.applying.run import Result, Run
from unmoor.app.applying.target import Target
from unmoor.app.cli.command import Failure
from unmoor.app.replay.world import Restored
from unmoor.app.survey import Options
from unmoor.lifecycle.planning.applying import Mode
from unmoor.lifecycle.planning.digest import with_digest
from unmoor.lifecycle.planning.document import Plan
from unmoor.lifecycle.planning.report import plan_of
from unmoor.lifecycle.planning.sequence import Scope
from unmoor.model import kinds, names
from unmoor.model.base import JSON
from unmoor.model.disruption import DisruptedNode
from unmoor.model.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.runtime import controller
from unmoor.runtime.around import Call
from unmoor.runtime.ports import ApiError
from unmoor.runtime.store import Store
from unmoor.sim import virtual
from unmoor.sim.actors.kubelet import READY, KubeletDelays
from unmoor.sim.gate import Gate

THREE = (kept("a"), node("b"), node("c"), pod("web-0", "b"), pod("web-1", "c"), budget("web", 1))
DEAR = (kept("a"), node("b", "m5.4xlarge"), pod("db-0", "a", "1500m"), pod("web-0", "b", "1500m"))
START_S = 5.0
both_modes = pytest.mark.parametrize("mode", Mode)


class Stage:
    """A cluster, its plan, and what apply writes. ``on``: what happens at a line of progress."""

    plan: Plan

    def __init__(self, world: Restored) -> None:
        self.world, self.view, self.server = world, world.stage.store, world.server
        self.writes: list[Call] = []
        self.forbidden: set[tuple[str, str]] = set()
        self.on: dict[str, Callable[[], object]] = {}
        self.target = Target(Gate(world.api, before=self._call), world.clock, Options(), self._said)

    def _call(self, call: Call) -> None:
        if (call.verb, call.ref.kind) in self.forbidden:
            raise ApiError(403, "Forbidden", "not you")
        if call.is_write:
            self.writes.append(call)

    def _said(self, text: str) -> None:
        for words in [one for one in self.on if one in text]:
            self.on.pop(words)()

    async def make_plan(self, steps: int | None = None) -> None:
        now = await self.target.survey()
        self.plan = with_digest(plan_of(now.store, now.moment, Scope(steps=steps)))

    async def edit_provisioner(self, **spec: Any) -> None:
        self.server.patch(kinds.PROVISIONERS.ref("workers"), {"spec": spec})
        await self.world.clock.sleep(START_S)

    async def apply(self) -> list[Result]:
        run = Run(self.target, self.plan, await self.target.mode())
        self.task = asyncio.create_task(run.apply(1800))
        await asyncio.wait([self.task])
        assert self.task.cancelled() or self.task.result() is None
        await self.world.clock.sleep(START_S)
        return run.results

    async def states(self) -> list[str]:
        return [one.state for one in await self.apply()]

    def nodes(self) -> str:
        """Cordoned ones in capitals."""
        there = self.view.sorted(kinds.NODES)
        return "".join(one.name.upper() if one.is_cordoned else one.name for one in there)

    def put(self, body: JSON) -> None:
        meta = body["metadata"]
        self.server.restore(
            kinds.KINDS[body["kind"]].ref(meta["name"], meta.get("namespace", "")), body
        )

    def protect(self) -> None:
        meta = {"annotations": {names.DO_NOT_EVICT: "true"}}
        self.server.patch(kinds.PODS.ref("web-1", "default"), {"metadata": meta})

    def set(self, key: str, value: str) -> None:
        self.server.patch(kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, NAMESPACE), {"data": {key: value}})

    def cordon(self, name: str, *, to: bool = True) -> None:
        self.server.patch(kinds.NODES.ref(name), {"spec": {"unschedulable": to}})


def play(
    directory: Path,
    mode: Mode | None,
    story: Callable[[Stage], Awaitable[None]],
    objects: tuple[JSON, ...] = THREE,
) -> None:
    """DIRECT: a plain node group. None: unmoor's cluster, while unmoor is down."""
    survey = surveyed(directory, *objects)
    if mode is Mode.DIRECT:
        survey = replace(survey, store=Store(survey.store.settings, survey.store.identity))
        for one in objects:
            survey.store.fold(one["kind"], one)

    async def main() -> None:
        async with Restored(survey, settings={"unmoor.applyOnly": "true"}) as world:
            stage, unmoor = Stage(world), world.unmoor(options=controller.Options())
            if mode is Mode.CONTROLLER:
                await unmoor.start()
            await world.clock.sleep(START_S)
            await stage.make_plan()
            await story(stage)
            await unmoor.stop()

    virtual.run(main())


@both_modes
def test_a_plan_is_carried_out_once_and_a_preview_writes_nothing(
    tmp_path: Path, mode: Mode
) -> None:
    async def story(stage: Stage) -> None:
        preview = Run(stage.target, stage.plan, mode)
        await preview.preview()
        assert (preview.results[0].state, stage.writes) == ("ready", [])
        (result,) = await stage.apply()
        assert (result.state, stage.nodes()) == ("done", "a")
        assert [one.is_ready for one in stage.view.pods_on("a")] == [True, True]
        written = {(one.subresource or one.verb, one.ref.kind) for one in stage.writes}
        if mode is Mode.CONTROLLER:
            assert written == {("create", "Disruption")}
        else:
            assert {verb for verb, kind in written if kind == "Pod"} == {"eviction"}
            for notes in (preview.results[0].notes, result.notes):
                assert "aws:///us-east-1a/i-b of node b KEEPS RUNNING" in str(notes)
        stage.writes.clear()
        assert (await stage.states(), stage.writes) == (["already-done"], [])

    play(tmp_path, mode, story)


def with_uids(stage: Stage, *nodes: str) -> None:
    (one,) = stage.plan.commands
    refs = tuple(replace(ref, uid="other") if ref.name in nodes else ref for ref in one.node_refs)
    stage.plan = replace(stage.plan, commands=(replace(one, node_refs=refs),))


CHANGES: dict[str, Callable[[Stage], object]] = {
    "do-not-evict": Stage.protect,
    "default/web": lambda stage: stage.put(budget("web", 0)),
    "now runs pod default/new-0": lambda stage: stage.put(pod("new-0", "b", owner="CloneSet")),
    "now need 1 new machine": lambda stage: stage.cordon("a"),
    "paused": lambda stage: stage.set("unmoor.paused", "true"),
    "only observed": lambda stage: stage.set("unmoor.observe", "consolidation"),
    "nodesGoingMost": lambda stage: stage.set("unmoor.nodesGoingMost", "1"),
    "node b was recreated": lambda stage: with_uids(stage, "b"),
    "another cluster": lambda stage: with_uids(stage, "b", "c"),
    "no PodDisruptionBudget": lambda stage: stage.forbidden.add(("list", "PodDisruptionBudget")),
}


@pytest.mark.parametrize(("said", "mode"), list(zip(CHANGES, cycle(Mode))))
def test_a_broken_assumption_is_named_and_nothing_written(
    tmp_path: Path, mode: Mode, said: str
) -> None:
    async def story(stage: Stage) -> None:
        CHANGES[said](stage)
        stage.plan = replace(stage.plan, commands=stage.plan.commands * 2)
        first, second = await stage.apply()
        assert (first.state, second.state, stage.writes) == ("refused", "not-started", [])
        assert said in str(first.reasons)

    play(tmp_path, mode, story)


@both_modes
def test_a_pod_that_is_protected_after_the_check_stays(tmp_path: Path, mode: Mode) -> None:
    async def story(stage: Stage) -> None:
        stage.on = {"is cordoned": stage.protect, "is Pending": stage.protect}
        (result,) = await stage.apply()
        assert result.has_stopped
        assert "do-not-evict" in str(result.reasons)
        assert "c" in stage.nodes()
        assert stage.view.get(kinds.PODS, "web-1", "default")

    play(tmp_path, mode, story)


@both_modes
def test_an_interrupted_run_is_taken_up_again(tmp_path: Path, mode: Mode) -> None:
    async def story(stage: Stage) -> None:
        def interrupt() -> None:
            stage.task.cancel()

        stage.on = {"web-1: terminating": interrupt, "is Pending": interrupt}
        assert await stage.states() == ["interrupted"]
        assert stage.nodes() == ("ac" if mode is Mode.DIRECT else "aBC")
        assert (await stage.states(), stage.nodes()) == (["done"], "a")
        assert len(stage.server.list(kinds.DISRUPTIONS).items) == (mode is Mode.CONTROLLER)

    play(tmp_path, mode, story)


def test_the_controller_may_have_started_the_same_by_itself(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        stage.set("unmoor.applyOnly", "false")
        while stage.nodes() == "abc":
            await stage.world.clock.sleep(START_S)
        assert (await stage.states(), stage.nodes(), stage.writes) == (["done"], "a", [])

    play(tmp_path, Mode.CONTROLLER, story)


def test_a_later_run_finds_the_node_of_a_replacement(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        (first,), name = stage.plan.commands, "replacement-0"
        assert await stage.states() == ["done"]
        assert len(stage.view.all(kinds.NODES)) == 2
        await stage.world.successors.scale_down(stage.view.pods_of("db")[0])
        await stage.world.clock.sleep(20 * START_S)
        refs = (DisruptedNode(name, name, name, name),)
        second = replace(first, nodes=(name,), node_refs=refs, replacements=())
        stage.plan = replace(stage.plan, commands=(first, second))
        assert (await stage.states(), stage.nodes()) == (["already-done", "done"], "a")
        assert await stage.states() == ["already-done"] * 2

    play(tmp_path, Mode.CONTROLLER, story, DEAR)


def test_a_replacement_takes_a_controller(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        assert "takes a running unmoor" in (await stage.apply())[0].reasons[0]
        assert not stage.writes

    play(tmp_path, Mode.DIRECT, story, DEAR)


def test_a_termination_is_refused(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        (one,) = stage.plan.commands
        stage.plan = replace(stage.plan, commands=(replace(one, method="termination"),))
        assert await stage.states() == ["refused"]
        for name in one.nodes:
            stage.server.delete(kinds.NODES.ref(name))
        assert (await stage.states(), stage.nodes(), stage.writes) == (["already-done"], "a", [])

    play(tmp_path, Mode.CONTROLLER, story)


KEEP = {"metadata": {"annotations": {names.SCALE_DOWN_DISABLED: "true"}}}
MISHAPS: dict[str, tuple[str, Callable[[Stage], object]]] = {
    "uncordoned b": ("c is cordoned", lambda stage: stage.cordon("b", to=False)),
    "uncordoned node b": ("pods ready", lambda stage: stage.cordon("b", to=False)),
    "now protected": ("pods ready", lambda stage: stage.server.patch(kinds.NODES.ref("b"), KEEP)),
    "a pod came": ("pods ready", lambda stage: stage.put(pod("late", "b", owner=""))),
    "not you": ("is cordoned", lambda stage: stage.forbidden.add(("delete", "Node"))),
}


@pytest.mark.parametrize("said", MISHAPS)
def test_a_failure_lifts_our_cordons_only(tmp_path: Path, said: str) -> None:
    async def story(stage: Stage) -> None:
        when, happen = MISHAPS[said]
        stage.world.kubelets.delays = KubeletDelays(start_s=(10, 10))
        stage.cordon("c")
        stage.on = {when: lambda: happen(stage)}
        assert said in str((await stage.apply())[0].reasons)
        assert stage.nodes() == "abC"

    play(tmp_path, Mode.DIRECT, story)


@pytest.mark.parametrize("said", ["uncordoned", "do-not-evict"])
def test_a_person_can_stop_a_drain(tmp_path: Path, said: str) -> None:
    async def story(stage: Stage) -> None:
        stage.world.kubelets.delays = KubeletDelays(start_s=(10, 10))
        ways = {"uncordoned": lambda: stage.cordon("b", to=False), "do-not-evict": stage.protect}
        stage.on = {"web-0: terminating": ways[said]}
        assert said in str((await stage.apply())[0].reasons)
        assert (stage.nodes(), [one.name for one in stage.view.pods_on("b")]) == ("ab", ["web-1"])

    pods = (pod("web-0", "b"), pod("web-1", "b"), budget("web", 1))
    play(tmp_path, Mode.DIRECT, story, (kept("a"), node("b"), *pods))


def test_cordons_are_lifted_after_a_short_outage(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        def fail() -> None:
            stage.forbidden.add(("get", "Node"))
            asyncio.get_running_loop().call_later(START_S, stage.forbidden.clear)

        stage.on = {"is cordoned": fail}
        assert (await stage.states(), stage.nodes()) == (["failed"], "abc")

    play(tmp_path, Mode.DIRECT, story)


def test_a_workload_is_not_taken_for_one_with_a_longer_name(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        stage.put(pod("db-0", "b", owner="StatefulSet"))
        assert "now runs pod default/db-0" in str((await stage.apply())[0].reasons)

    exporter = pod("db-exporter-x7k2p", "b")
    exporter["metadata"]["ownerReferences"][0] |= {"name": "db-exporter", "uid": "exporter"}
    play(tmp_path, Mode.DIRECT, story, (kept("a"), node("b"), exporter))


def test_a_roll_that_avoids_the_next_node_is_carried_out(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        await stage.edit_provisioner(ttlSecondsUntilExpired=3600)
        await stage.make_plan(steps=1)
        (one,) = stage.plan.commands
        assert (one.method, len(one.nodes), len(one.replacements)) == ("expiration", 1, 1)
        (result,) = await stage.apply()
        assert (result.reasons, result.state) == ((), "done")

    play(tmp_path, Mode.CONTROLLER, story, THREE[1:])


def test_no_machine_is_launched_where_its_provisioner_forbids_it_by_now(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        spot = {"key": names.CAPACITY_TYPE, "operator": "In", "values": ["spot"]}
        small = {"key": names.INSTANCE_TYPE, "operator": "In", "values": ["m5.large"]}
        await stage.edit_provisioner(requirements=[small, spot])
        await stage.make_plan()
        assert stage.plan.commands[0].replacements[0].capacity_type == "spot"
        await stage.edit_provisioner(requirements=[small, spot | {"values": ["on-demand"]}])
        assert names.CAPACITY_TYPE in str((await stage.apply())[0].reasons)
        assert not stage.writes

    play(tmp_path, Mode.CONTROLLER, story, DEAR)


def test_no_node_is_deleted_while_its_pods_do_not_come_back(tmp_path: Path) -> None:
    async def story(stage: Stage) -> None:
        assert "not ready again" in (await stage.apply())[0].reasons[0]
        assert stage.nodes() == "ab"

    failing = pod("web-0", "b")
    failing["metadata"]["annotations"] = {READY: "false"}
    play(tmp_path, Mode.DIRECT, story, (kept("a"), node("b"), failing))


def test_a_dead_unmoor_keeps_its_finalizers_and_an_observer_is_no_controller(
    tmp_path: Path,
) -> None:
    async def story(stage: Stage) -> None:
        observer = stage.world.unmoor(options=controller.Options(is_observing=True))
        await observer.start()
        await stage.world.clock.sleep(START_S)
        with pytest.raises(Failure, match="--observe"):
            await stage.target.mode()
        await observer.kill()
        with pytest.raises(Failure, match="has stopped meanwhile"):
            await stage.target.check_mode(Mode.CONTROLLER)
        (result,) = await stage.apply()
        assert (result.state, stage.nodes()) == ("done", "aBC")
        assert "until unmoor runs again" in result.notes[0]

    play(tmp_path, None, story)


def test_only_an_unchanged_plan_of_the_real_cluster_is_read(tmp_path: Path) -> None:
    survey = surveyed(tmp_path, *THREE)
    plan = plan_of(survey.store, survey.moment, Scope())

    def saved(**changes: Any) -> bytes:
        return msgspec.json.encode(with_digest(replace(plan, **changes)))

    formatted = json.dumps(json.loads(saved()), indent=2, sort_keys=True).encode("utf-16")
    assert plan_file.read(formatted, "f").commands == plan.commands
    for text, said in (
        (saved().replace(b'"b"', b'"a"'), "was edited"),
        (msgspec.json.encode(plan), "digest"),
        (saved(what_if=("--delete node/a",)), "what-if"),
        (saved(is_safe=False), "incomplete"),
        (saved(api_version="v9"), "'v9'"),
        (saved(commands=(replace(plan.commands[0], nodes=("a",)),)), "inconsistent"),
        *((one, "not a plan") for one in (saved()[:99], b"", b"[]", b"\x80", b"[" * 99_999)),
    ):
        with pytest.raises(Failure, match=said):
            plan_file.read(text, "f")
