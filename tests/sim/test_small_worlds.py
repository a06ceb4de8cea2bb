"""Bugs that somebody might write, each found in a small fixed world in which it shows.

Worlds of the swarm seldom come to where these do harm. Here it takes a minute of virtual time. With
the bug the rule is broken, without it nothing is wrong.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import pytest

from tests.scenarios import objects
from tests.scenarios.virtual import QUICK
from tests.sim import misjudging, misreplacing, sabotage
from tests.sim.stopped import FIELD, Ground, machine, one_with_a_pod
from unmoor.model import kinds, names
from unmoor.model.base import JSON, Ref
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim.actors.kubelet import STOP_SECONDS
from unmoor.sim.apiserver.storage import Entry
from unmoor.sim.mischief import Meddling
from unmoor.sim.past import phase_of
from unmoor.sim.virtual import run
from unmoor.sim.world import Delays

ANYTHING = [{"operator": "Exists"}]
RED = kinds.PROVISIONERS.ref("red")
LARGE, SMALL = "m5.2xlarge", "m5.large"
REST_S = 10.0
"""Longer than a process may take to know of what has changed."""
END_S = 60.0
UNHURRIED = Delays(
    kubelet=msgspec.structs.replace(QUICK.kubelet, boot_s=(5.0, 8.0)), machine=QUICK.machine
)
"""Machines that take longer to come up than unmoor takes to act."""
SLOW: dict[str, Any] = {"terminationGracePeriodSeconds": 60, "annotations": {STOP_SECONDS: "40"}}
"""A pod that takes its time to go."""

World = Callable[[Ground], Awaitable[None]]


async def specify(ground: Ground, **fields: object) -> None:
    await ground.world.api.patch(RED, {"spec": fields})


async def annotate(ground: Ground, ref: Ref, mark: str, value: str) -> None:
    await ground.world.api.patch(ref, {"metadata": {"annotations": {mark: value}}})


async def delete(ground: Ground, ref: Ref) -> None:
    await ground.world.api.delete(ref, DeleteOptions())


def node_of(ground: Ground, app: str) -> Ref:
    [pod] = ground.running(app)
    return kinds.NODES.ref(str(pod["spec"]["nodeName"]))


async def consolidated(ground: Ground, *, is_on: bool = True) -> None:
    await specify(ground, consolidation={"enabled": is_on})


def commands(ground: Ground, phase: str) -> list[JSON]:
    return [one for one in ground.all("Disruption") if phase_of(one) == phase]


# -------------------------------------------------------------------------------------- the worlds


async def a_node_is_replaced(ground: Ground) -> None:
    await one_with_a_pod(ground, LARGE, SMALL)
    await consolidated(ground)


async def a_budget_allows_nothing(ground: Ground) -> None:
    await one_with_a_pod(ground, LARGE, SMALL)
    await ground.apply(objects.budget("web", namespace=FIELD, app="web", maxUnavailable=0))
    await ground.world.clock.sleep(REST_S)
    await consolidated(ground)


async def a_pod_is_protected(ground: Ground) -> None:
    await one_with_a_pod(ground, LARGE, SMALL)
    [pod] = ground.running("web")
    where = kinds.PODS.ref(pod["metadata"]["name"], FIELD)
    await annotate(ground, where, names.DO_NOT_EVICT, names.TRUE)
    await ground.world.clock.sleep(REST_S)
    await consolidated(ground)


async def a_node_is_protected(ground: Ground) -> None:
    await one_with_a_pod(ground, LARGE, SMALL)
    await annotate(ground, node_of(ground, "web"), names.DO_NOT_DISRUPT, names.TRUE)
    await ground.world.clock.sleep(REST_S)
    await consolidated(ground)


async def a_node_is_just_right(ground: Ground) -> None:
    await one_with_a_pod(ground, SMALL, LARGE)
    await consolidated(ground)


async def people_think_again(ground: Ground) -> None:
    """Consolidation is switched off while the replacement comes."""
    await one_with_a_pod(ground, LARGE, SMALL)
    await consolidated(ground)
    await ground.until(lambda: bool(commands(ground, "Launching")))
    await consolidated(ground, is_on=False)


async def another_goes_slowly(ground: Ground) -> None:
    """One node of a Provisioner may go at a time; a person has deleted one, and one is empty."""
    await ground.up(machine("m1"), machine("m2"))
    await ground.apply(objects.pod("slow", namespace=FIELD, **SLOW))
    await ground.until(lambda: len(ground.running("slow")) == 1)
    await annotate(ground, RED, names.BUDGETS, '[{"nodes": "1"}]')
    await delete(ground, node_of(ground, "slow"))
    await ground.world.clock.sleep(REST_S)
    await specify(ground, ttlSecondsAfterEmpty=1)


async def a_pod_comes_before_the_last_look(ground: Ground) -> None:
    """The node was empty and is cordoned; a pod that puts up with that is bound to it."""
    await ground.up(machine("m1"), cadence__cordonQuiet="20s")
    await consolidated(ground)
    await ground.until(lambda: bool(commands(ground, "Pending")))
    stays = {names.DO_NOT_EVICT: names.TRUE}
    late = objects.pod("late", namespace=FIELD, annotations=stays, tolerations=ANYTHING)
    await ground.apply(late)


async def a_person_has_cordoned_it(ground: Ground) -> None:
    """The node is empty and is to go; then a pod comes that puts up with cordons, and it stays."""
    await ground.up(machine("m1"), cadence__cordonQuiet="20s")
    [node] = ground.all("Node")
    cordon = {"spec": {"unschedulable": True}}
    await ground.world.api.patch(kinds.NODES.ref(node["metadata"]["name"]), cordon)
    await specify(ground, ttlSecondsAfterEmpty=1)
    await ground.until(lambda: bool(commands(ground, "Pending")))
    await ground.apply(objects.pod("late", namespace=FIELD, tolerations=ANYTHING))


async def a_restart_after_the_last_look(ground: Ground) -> None:
    """The process ends when the command is past its last look; consolidation is off by then."""
    await one_with_a_pod(ground, LARGE, SMALL)

    def cut(_resource: object, entry: Entry) -> None:
        if entry.obj["kind"] == "Disruption" and phase_of(entry.obj) == "Deleting":
            ground.process.cut()

    ground.world.server.observers.append(cut)
    await consolidated(ground)
    await ground.until(lambda: bool(commands(ground, "Deleting")))
    await ground.process.kill()
    ground.world.server.observers.remove(cut)
    await consolidated(ground, is_on=False)
    await ground.process.start()


async def a_clock_jumps_while_a_pod_ends(ground: Ground) -> None:
    await ground.up(machine("m1"))
    await ground.apply(objects.pod("slow", namespace=FIELD, **SLOW))
    await ground.until(lambda: len(ground.running("slow")) == 1)
    await delete(ground, node_of(ground, "slow"))
    await ground.world.clock.sleep(REST_S)
    ground.process.clock.skew_s = 3600.0


async def a_machine_is_deleted(ground: Ground) -> None:
    await ground.up(machine("m1"))
    await delete(ground, kinds.MACHINES.ref("m1"))


BUGS: list[tuple[type[Meddling], World, str]] = [
    (misreplacing.ReplacementNotAwaited, a_node_is_replaced, "a-node-goes-for-a-reason"),
    (misreplacing.ReplacementLeft, people_think_again, "no-machine-waits-for-a-command"),
    (sabotage.ReferenceLeft, people_think_again, "nothing-of-ours-is-left"),
    (sabotage.AnyCordonRemoved, a_person_has_cordoned_it, "a-cordon-of-a-person-stays"),
    (misjudging.CordonLeft, people_think_again, "nothing-of-ours-is-left"),
    (misjudging.PricesReversed, a_node_is_just_right, "no-bill-rises"),
    (misjudging.ExhaustedBudgetIgnored, a_budget_allows_nothing, "what-is-protected-stays"),
    (misjudging.DoNotEvictIgnored, a_pod_is_protected, "what-is-protected-stays"),
    (misjudging.ProtectedNodeIgnored, a_node_is_protected, "what-is-protected-stays"),
    (misjudging.NodeBudgetSpentTwice, another_goes_slowly, "budgets-of-nodes-hold"),
    (
        misjudging.ValidatedAsBefore,
        a_pod_comes_before_the_last_look,
        "what-is-protected-stays",
    ),
    (misjudging.TakenForDone, a_restart_after_the_last_look, "no-command-is-half-done"),
    (sabotage.ClockTrusted, a_clock_jumps_while_a_pod_ends, "no-machine-ended-under-a-pod"),
    (sabotage.TerminationSkipped, a_machine_is_deleted, "no-instance-is-leaked"),
]
"""(the bug, where it shows, the rule that it breaks)."""


@pytest.mark.parametrize(
    ("bug", "world", "rule"), [pytest.param(b, w, r, id=b.__name__) for b, w, r in BUGS]
)
def test_a_planted_bug_is_found(bug: type[Meddling], world: World, rule: str) -> None:
    assert rule in played(world, bug())[0]


@pytest.mark.parametrize(
    "world", [pytest.param(one, id=one.__name__) for one in dict.fromkeys(w for _, w, _ in BUGS)]
)
def test_without_a_bug_nothing_is_wrong(world: World) -> None:
    assert played(world) == (set(), [])


def played(world: World, bug: Meddling | None = None) -> tuple[set[str], list[str]]:
    """Every rule that was broken, and all that is wrong, in words."""
    return run(_played(world, bug))


async def _played(world: World, bug: Meddling | None) -> tuple[set[str], list[str]]:
    ground = Ground(None, bug, UNHURRIED)
    async with ground.world:
        await ground.process.start()
        await world(ground)
        await ground.world.clock.sleep(END_S)
        await ground.process.kill()
    return ground.rules_broken(), ground.wrong()
