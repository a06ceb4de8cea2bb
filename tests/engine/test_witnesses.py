"""An answer outlives a change only where a new simulation would give the very same."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.builders import changed
from tests.engine.crowds import Dice
from tests.engine.scenes import place, pod, scene
from tests.engine.test_whatif import a_full_scene, everybody, with_other_pods
from unmoor.engine.bulk.whatif import WhatIf
from unmoor.engine.scene import Scene
from unmoor.model import names
from unmoor.model.pod import Pod

APART = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
SHY = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [APART]}}
PORT = [{"name": "c", "restartPolicy": "Always", "ports": [{"containerPort": 80, "hostPort": 80}]}]


def with_pods(on: Scene, node: str, *pods: Pod) -> Scene:
    places = (replace(one, pods=pods) if one.name == node else one for one in on.places)
    return replace(on, places=tuple(places))


def asked_again(movers: list[Pod], node: str, *pods: Pod) -> tuple[str, bool]:
    """Node d goes, a is full. Return where its pods go after a change, and whether it was known."""
    there = {"a": [pod("big", cpu="8")], "b": [], "c": [], "d": movers}
    on = scene(*(place(name, "", *some, cpu="8") for name, some in there.items()))
    asked = WhatIf(on, everybody)
    assert set(asked.without(["d"]).placements.values()) == {"b"}
    asked.follow(with_pods(on, node, *pods))
    return "".join(asked.without(["d"]).placements.values()), asked.simulated == 1


@pytest.mark.parametrize(
    ("node", "cpu", "expected"),
    [
        pytest.param("c", "8", ("bb", True), id="a later node fills"),
        pytest.param("b", "4", ("bb", True), id="the destination keeps room for both"),
        pytest.param("a", "7", ("bb", True), id="an earlier node gains too little"),
        pytest.param("b", "5", ("bc", False), id="the destination keeps room for one"),
        pytest.param("a", "6", ("ab", False), id="an earlier node gains enough"),
        pytest.param("d", "1", ("b", False), id="the node itself has other pods"),
    ],
)
def test_room(node: str, cpu: str, expected: tuple[str, bool]) -> None:
    movers = [pod("one", cpu="2"), pod("two", cpu="2")]

    assert asked_again(movers, node, pod("new", cpu=cpu)) == expected


@pytest.mark.parametrize(
    ("mover", "new"),
    [
        pytest.param({"affinity": SHY}, {"labels": {"app": "web"}}, id="it avoids the new pod"),
        pytest.param({"labels": {"app": "web"}}, {"affinity": SHY}, id="the new pod avoids it"),
        pytest.param({"initContainers": PORT}, {"initContainers": PORT}, id="the same host port"),
    ],
)
def test_what_is_not_room(mover: dict[str, Any], new: dict[str, Any]) -> None:
    found = asked_again([pod("one", cpu="1", **mover)], "b", pod("new", cpu="1", **new))

    assert found == ("c", False)


def test_a_change_that_no_scheduler_reads_costs_no_simulation() -> None:
    mover = pod("one", cpu="1")

    assert asked_again([mover], "d", changed(mover, metadata__annotations={"a": "b"})) == (
        "b",
        True,
    )


def test_recalled_answers_are_those_of_a_new_engine() -> None:
    recalled = 0
    for seed in range(40):
        dice = Dice(Random(seed).randbytes(3000))
        on = a_full_scene(dice)
        asked = WhatIf(on, everybody)
        for _ in range(4 if on.places else 0):
            for one in on.places:
                before = asked.simulated
                found = asked.without([one.name])
                if asked.simulated == before:
                    recalled += bool(one.pods)
                    assert found == WhatIf(on, everybody).without([one.name]), (seed, one.name)
            on = with_other_pods(on, dice)
            asked.follow(on)

    assert recalled >= 20


def test_pods_that_are_gone_are_forgotten_while_nodes_keep_changing() -> None:
    asked = WhatIf(scene(), everybody)
    for number in range(20):
        asked.follow(scene(place(f"node-{number}", "", pod(f"pod-{number}"))))
        asked.without([f"node-{number}"])

    assert 0 < asked.tenants.count <= 3
