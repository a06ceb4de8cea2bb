"""What must a cluster cost at the least? By hand, and beside what consolidation comes to."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests import builders
from tests.bench.converging import mix_of
from tests.bench.planned import Played
from tests.builders import IDENTITY, moment
from tests.engine.pieces import daemon_set
from tests.engine.scenes import instance_type
from tests.policy.underused import HELD, consolidated, look, node, pod
from unmoor.engine.bulk.flow import ENTERING_MAX, NoSolver, Unsolved, least_usd_per_h
from unmoor.engine.liquid import Group, Home, Kind, Liquid
from unmoor.model import names
from unmoor.model.base import Object
from unmoor.model.instance import InstanceType
from unmoor.model.settings import Settings
from unmoor.model.snapshot import View
from unmoor.policy import consolidation
from unmoor.policy.bound import How, bound_of, liquid_of
from unmoor.policy.look import Look

ZONE_1, ZONE_2 = "test-zone-1", "test-zone-2"
ANYWHERE = [(zone, kind) for zone in (ZONE_1, ZONE_2) for kind in ("spot", "on-demand")]


def sold(name: str, cpu: int, memory_gib: int, price: float, **more: Any) -> InstanceType:
    """A type of which all is for pods: so many cores and GiB."""
    made = instance_type(name, cpu=cpu, memory_gib=memory_gib, pods=more.pop("pods", 100))
    one = instance_type(name, price=price, sold=more.pop("sold", ANYWHERE), **more)
    return msgspec.structs.replace(one, capacity=made.capacity, allocatable=made.capacity)


BIG = sold("big", 16, 64, 1.6)
SMALL = sold("small", 2, 8, 0.1)
FAT = sold("fat", 2, 32, 0.15)


def bounds(*objects: Object | tuple[Object, ...], **given: Any) -> tuple[float, float, float]:
    """By the linear program, from resources alone, and by deleting alone."""
    return of_look(look(*objects, types=given.pop("types", (BIG, SMALL)), **given))


def of_look(seen: Look) -> tuple[float, float, float]:
    """The same of a look."""
    exact, rough = bound_of(seen, How.LINEAR_PROGRAM), bound_of(seen, How.RESOURCES)
    kept = bound_of(seen, is_buying=False)
    assert exact is not None
    assert rough is not None
    assert kept is not None
    assert rough.usd_per_h <= exact.usd_per_h + 1e-6
    assert exact.usd_per_h <= kept.usd_per_h + 1e-6
    return exact.usd_per_h, rough.usd_per_h, kept.usd_per_h


def filled(on: str, count: int = 1, cpu: str = "1", **given: Any) -> list[Object]:
    """So many pods of a core each."""
    return [pod(f"{on}-{i}", on, cpu=cpu, **given) for i in range(count)]


SIX_GIB: dict[str, Any] = {
    "spec": {
        "containers": [{"name": "main", "resources": {"requests": {"cpu": "1", "memory": "6Gi"}}}]
    }
}
KEPT = {names.DO_NOT_CONSOLIDATE: names.TRUE}
IN_ZONE_2: dict[str, Any] = {"spec": {"nodeSelector": {names.ZONE: ZONE_2}}}
OF_A_TEAM: dict[str, Any] = {"spec": {"nodeSelector": {"team": "a"}}}
ON_DEMAND = {"key": names.CAPACITY_TYPE, "operator": "In", "values": ["on-demand"]}
CASES: dict[str, tuple[list[Any], dict[str, Any], float]] = {
    "an empty node goes": ([node("a", BIG)], {}, 0.0),
    "half a small machine": ([node("a", BIG), *filled("a")], {}, 0.05),
    "spot is never replaced": ([node("a", BIG, kind="spot"), *filled("a")], {}, 1.6),
    "unless somebody wants that": (
        [node("a", BIG, kind="spot"), *filled("a")],
        {"settings": Settings(spot_to_spot=True)},
        0.05,
    ),
    "spot goes to who stays": (
        [node("a", BIG, kind="spot"), *filled("a"), node("b", SMALL), *filled("b")],
        {},
        0.1,
    ),
    # Of two cores that 0.1 buys, one is for the pod of the node that goes for it; whether it does
    # or not, 14 of 16 cores of the other one stay.
    "what is bought costs no more than what goes": (
        [node("a", BIG, kind="spot"), *filled("a", 15), node("b", SMALL), *filled("b")],
        {},
        0.1 + 1.6 * 14 / 16,
    ),
    "an annotation keeps it": ([node("a", BIG, annotations=KEPT), *filled("a")], {}, 1.6),
    "so does a provisioner": (
        [consolidated(consolidation={"enabled": False}), node("a", BIG), *filled("a")],
        {},
        1.6,
    ),
    "what is free where nothing may go is used": (
        [node("a", BIG, annotations=KEPT), *filled("a"), node("b", BIG), *filled("b", 15)],
        {},
        1.6,
    ),
    "and no more than that": (
        [node("a", BIG, annotations=KEPT), *filled("a", 3), node("b", BIG), *filled("b", 15)],
        {},
        1.7,
    ),
    "a cordoned node takes nobody": (
        [node("a", BIG, annotations=KEPT, is_cordoned=True), node("b", BIG), *filled("b")],
        {},
        1.65,
    ),
    "a pod must stay": (
        [node("a", BIG), *filled("a", annotations={names.DO_NOT_EVICT: names.TRUE})],
        {},
        1.6,
    ),
    "a budget that is spent may have more": ([node("a", BIG), *filled("a"), HELD], {}, 0.05),
    "a pod that may be nowhere else stays": (
        [node("a", BIG, labels={"team": "a"}), *filled("a", **OF_A_TEAM)],
        {},
        1.6,
    ),
    "a zone has what it has": (
        [node("a", BIG, labels={names.ZONE: ZONE_2}), *filled("a", **IN_ZONE_2)],
        {"types": (BIG, sold("small", 2, 8, 0.1, sold=[(ZONE_1, "on-demand")]))},
        0.1,  # of a big one
    ),
    "a provisioner buys what it may": (
        [consolidated(requirements=[ON_DEMAND]), node("a", BIG), *filled("a")],
        {"types": (BIG, SMALL, sold("cheap", 2, 8, 0.01, sold=[(ZONE_1, "spot")]))},
        0.05,
    ),
    "nothing is bought at no price": (
        [node("a", BIG), *filled("a")],
        {"types": (BIG, sold("free", 2, 8, 0.0))},
        0.1,
    ),
    "every machine has its DaemonSet": (
        [node("a", BIG), *filled("a"), daemon_set()],
        {"types": (BIG, SMALL)},
        0.1,
    ),
    "a machine takes so many pods": (
        [node("a", BIG), *filled("a", 2, cpu="100m")],
        {"types": (BIG, sold("few", 2, 8, 0.1, pods=1), sold("none", 2, 8, 0.01, pods=0))},
        1.6 * 2 / 100,
    ),
    "a pod is where its cpu and its memory are": (
        [node("a", BIG), *filled("a", 8, **SIX_GIB)],
        {"types": (BIG, SMALL, FAT)},
        0.6,
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_the_bound_is_what_it_takes(case: str, capfd: pytest.CaptureFixture[str]) -> None:
    objects, given, expected = CASES[case]

    exact, _, _ = bounds(*objects, **given)

    assert exact == pytest.approx(expected, abs=1e-6)
    assert capfd.readouterr() == ("", "")  # solvers like to say who they are


def test_resources_alone_know_less() -> None:
    """As if the memory of one pod could be on two machines, and spot could be replaced."""
    eight: list[Any] = [node("a", BIG), *filled("a", 8, **SIX_GIB)]
    exact, rough, _ = bounds(*eight, types=(BIG, SMALL, FAT))

    # 8 cores and 48 GiB: 10/3 small ones and 2/3 of a fat one.
    assert exact == pytest.approx(0.6)
    assert rough == pytest.approx(0.1 * 10 / 3 + 0.15 * 2 / 3)
    exact, rough, _ = bounds(node("a", BIG, kind="spot"), *filled("a"))
    assert exact == pytest.approx(1.6)
    assert rough == pytest.approx(0.05)


def test_deleting_alone_is_a_bound_of_its_own() -> None:
    of_two = [node(name, BIG) for name in ("a", "b")]
    _, _, kept = bounds(*of_two, *filled("a", 6), *filled("b", 4))

    # Who stays keeps its pods: b's 4 go to a, or of both as much as is worth it.
    assert kept == pytest.approx(1.6 * 10 / 16)


def test_nobody_knows_a_bound_before_the_cloud_has_said_what_it_sells() -> None:
    assert bound_of(Look(View.of(identity=IDENTITY), moment())) is None


def test_without_the_solver_it_is_said_what_to_install(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen = look(node("a", BIG), *filled("a"), types=(BIG, SMALL))
    (tmp_path / "highspy.py").write_text("raise ImportError")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "highspy", raising=False)
    remedy = "highspy is not installed: pip install 'unmoor[optimize]'"

    found = bound_of(seen)

    assert found is not None
    assert (found.how, found.why) == (How.RESOURCES, remedy)
    assert found.usd_per_h == pytest.approx(0.05)
    with pytest.raises(NoSolver, match="pip install"):
        bound_of(seen, How.LINEAR_PROGRAM)


def test_flows_are_added_until_every_useful_one_is_in() -> None:
    """Three quarters of a node's pods find room, each on a site of its own."""
    sites, core = range(3 * ENTERING_MAX), {"cpu": 1000}
    staying = [Home(price_usd_per_h=0.0, site=at, free=core, may_go=False) for at in sites]
    going = Home(price_usd_per_h=1.0, site=0, free={}, pods={0: 4 * ENTERING_MAX})
    kind, group = Kind(frozenset(sites)), Group(0, core)
    asked = Liquid(kinds=(kind,), groups=(group,), homes=(*staying, going), offers=())

    assert least_usd_per_h(asked) == pytest.approx(0.25)


def test_what_would_take_too_long_is_not_tried() -> None:
    seen = look(node("a", BIG), *filled("a"), types=(BIG, SMALL))
    asked = liquid_of(seen, (BIG, SMALL))

    with pytest.raises(Unsolved, match="too many kinds"):
        least_usd_per_h(asked, flows_max=1)


@pytest.mark.parametrize("seed", [1, 2])
def test_no_consolidation_ends_below_it(seed: int) -> None:
    """By commands that are carried out as planned, whatever they save."""
    mix = msgspec.structs.replace(mix_of(8, 0), seed=seed)
    played = Played(mix, Settings(least_saving=0.0, moved_workload_respect_s=0.0))
    exact, rough, _ = of_look(played.look())
    for _ in range(20):
        command = consolidation.propose(played.look()).command
        if command is None:
            break
        played.carry_out(command)

    assert rough <= exact <= played.price_usd_per_h() + 1e-6


def test_a_passing_reason_does_not_hide_a_lasting_one() -> None:
    kept = builders.changed(
        pod("web-1", "a"),
        metadata__labels={"app": "web"},
        metadata__annotations={names.DO_NOT_EVICT: "true"},
    )

    assert bounds(node("a", BIG), kept, HELD) == pytest.approx((1.6, 1.6, 1.6))
