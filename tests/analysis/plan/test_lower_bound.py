"""Tests the cost lower bound against hand-computed values and consolidation results."""

import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.bench.generated_cluster import build_mix
from tests.bench.projected_cluster import ProjectedCluster
from tests.support import builders
from tests.support.builders import IDENTITY, moment
from tests.support.engine.objects import daemon_set
from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import (
    EXHAUSTED_PDB,
    consolidating_pool,
    make_context,
    node,
    pod,
)
from unmoor.analysis.plan.lower_bound import BoundMethod, build_relaxation, compute_lower_bound
from unmoor.engine.lower_bound.lp import (
    MAX_ENTERING,
    SolverError,
    SolverMissingError,
    solve_lower_bound,
)
from unmoor.engine.lower_bound.relaxation import (
    AllowedDestinations,
    Relaxation,
    RelaxedNode,
    RelaxedPodGroup,
)
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import Object
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.state.snapshot import View
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.context.context import DisruptionContext

ZONE_1, ZONE_2 = "test-zone-1", "test-zone-2"
ANYWHERE = [(zone, kind) for zone in (ZONE_1, ZONE_2) for kind in ("spot", "on-demand")]


def make_type(name: str, cpu: int, memory_gib: int, price: float, **overrides: Any) -> InstanceType:
    """Return an instance type without overhead."""
    sized = instance_type(name, cpu=cpu, memory_gib=memory_gib, pods=overrides.pop("pods", 100))
    priced = instance_type(
        name, price=price, offered_in=overrides.pop("offered_in", ANYWHERE), **overrides
    )
    return msgspec.structs.replace(priced, capacity=sized.capacity, allocatable=sized.capacity)


BIG = make_type("big", 16, 64, 1.6)
SMALL = make_type("small", 2, 8, 0.1)
FAT = make_type("fat", 2, 32, 0.15)


def compute_bounds(*objects: Object | tuple[Object, ...], **overrides: Any) -> tuple[float, float]:
    """Return the LP bound and the resource bound."""
    return compute_context_bounds(
        make_context(*objects, types=overrides.pop("types", (BIG, SMALL)), **overrides)
    )


def compute_context_bounds(ctx: DisruptionContext) -> tuple[float, float]:
    exact, rough = (
        compute_lower_bound(ctx, BoundMethod.LINEAR_PROGRAM),
        compute_lower_bound(ctx, BoundMethod.RESOURCES),
    )
    assert exact is not None
    assert rough is not None
    assert rough.usd_per_h <= exact.usd_per_h + 1e-6
    return exact.usd_per_h, rough.usd_per_h


def pods_on(on: str, count: int = 1, cpu: str = "1", **overrides: Any) -> list[Object]:
    """Return ``count`` pods on a node, with one CPU each by default."""
    return [pod(f"{on}-{i}", on, cpu=cpu, **overrides) for i in range(count)]


SIX_GIB: dict[str, Any] = {
    "spec": {
        "containers": [{"name": "main", "resources": {"requests": {"cpu": "1", "memory": "6Gi"}}}]
    }
}
DO_NOT_CONSOLIDATE = {names.DO_NOT_CONSOLIDATE: names.TRUE}
IN_ZONE_2: dict[str, Any] = {"spec": {"nodeSelector": {names.ZONE: ZONE_2}}}
TEAM_SELECTOR: dict[str, Any] = {"spec": {"nodeSelector": {"team": "a"}}}
ON_DEMAND = {"key": names.CAPACITY_TYPE, "operator": "In", "values": ["on-demand"]}
CASES: dict[str, tuple[list[Any], dict[str, Any], float]] = {
    "empty node is removed": ([node("a", BIG)], {}, 0.0),
    "half a small machine": ([node("a", BIG), *pods_on("a")], {}, 0.05),
    "spot is never replaced": ([node("a", BIG, kind="spot"), *pods_on("a")], {}, 1.6),
    "spot is replaced with spotToSpot": (
        [node("a", BIG, kind="spot"), *pods_on("a")],
        {"settings": Settings(spot_to_spot=True)},
        0.05,
    ),
    "spot pods move to remaining nodes": (
        [node("a", BIG, kind="spot"), *pods_on("a"), node("b", SMALL), *pods_on("b")],
        {},
        0.1,
    ),
    # The 0.1 USD replacement has two cores, one of them for the pod of the node it replaces. Either
    # way, 14 of the other node's 16 cores remain.
    "replacements cost no more than removed nodes": (
        [node("a", BIG, kind="spot"), *pods_on("a", 15), node("b", SMALL), *pods_on("b")],
        {},
        0.1 + 1.6 * 14 / 16,
    ),
    "annotated node is kept": (
        [node("a", BIG, annotations=DO_NOT_CONSOLIDATE), *pods_on("a")],
        {},
        1.6,
    ),
    "node without consolidation is kept": (
        [
            consolidating_pool(consolidation={"enabled": False}),
            node("a", BIG),
            *pods_on("a"),
        ],
        {},
        1.6,
    ),
    "free capacity of kept nodes is used": (
        [
            node("a", BIG, annotations=DO_NOT_CONSOLIDATE),
            *pods_on("a"),
            node("b", BIG),
            *pods_on("b", 15),
        ],
        {},
        1.6,
    ),
    "free capacity of kept nodes is limited": (
        [
            node("a", BIG, annotations=DO_NOT_CONSOLIDATE),
            *pods_on("a", 3),
            node("b", BIG),
            *pods_on("b", 15),
        ],
        {},
        1.7,
    ),
    "cordoned node accepts no pods": (
        [
            node("a", BIG, annotations=DO_NOT_CONSOLIDATE, is_cordoned=True),
            node("b", BIG),
            *pods_on("b"),
        ],
        {},
        1.65,
    ),
    "protected pod keeps its node": (
        [node("a", BIG), *pods_on("a", annotations={names.DO_NOT_EVICT: names.TRUE})],
        {},
        1.6,
    ),
    "exhausted PDB may recover": (
        [node("a", BIG), *pods_on("a"), EXHAUSTED_PDB],
        {},
        0.05,
    ),
    "pod that fits nowhere else keeps its node": (
        [node("a", BIG, labels={"team": "a"}), *pods_on("a", **TEAM_SELECTOR)],
        {},
        1.6,
    ),
    "capacity is counted per zone": (
        [node("a", BIG, labels={names.ZONE: ZONE_2}), *pods_on("a", **IN_ZONE_2)],
        {"types": (BIG, make_type("small", 2, 8, 0.1, offered_in=[(ZONE_1, "on-demand")]))},
        0.1,  # of a big one
    ),
    "only allowed types are launched": (
        [consolidating_pool(requirements=[ON_DEMAND]), node("a", BIG), *pods_on("a")],
        {"types": (BIG, SMALL, make_type("cheap", 2, 8, 0.01, offered_in=[(ZONE_1, "spot")]))},
        0.05,
    ),
    "types without a price are not launched": (
        [node("a", BIG), *pods_on("a")],
        {"types": (BIG, make_type("free", 2, 8, 0.0))},
        0.1,
    ),
    "DaemonSet overhead counts per machine": (
        [node("a", BIG), *pods_on("a"), daemon_set()],
        {"types": (BIG, SMALL)},
        0.1,
    ),
    "pod capacity limits a machine": (
        [node("a", BIG), *pods_on("a", 2, cpu="100m")],
        {
            "types": (
                BIG,
                make_type("few", 2, 8, 0.1, pods=1),
                make_type("none", 2, 8, 0.01, pods=0),
            )
        },
        1.6 * 2 / 100,
    ),
    "cpu and memory of a pod are placed together": (
        [node("a", BIG), *pods_on("a", 8, **SIX_GIB)],
        {"types": (BIG, SMALL, FAT)},
        0.6,
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_lp_bound_matches_expected_cost(case: str, capfd: pytest.CaptureFixture[str]) -> None:
    objects, overrides, expected = CASES[case]

    exact, _ = compute_bounds(*objects, **overrides)

    assert exact == pytest.approx(expected, abs=1e-6)
    assert capfd.readouterr() == ("", "")  # the solver must not print its banner


def test_resource_bound_is_weaker_than_lp() -> None:
    """It lets a pod's memory span two machines, and lets spot nodes be replaced."""
    eight: list[Any] = [node("a", BIG), *pods_on("a", 8, **SIX_GIB)]
    exact, rough = compute_bounds(*eight, types=(BIG, SMALL, FAT))

    # 8 cores and 48 GiB: 10/3 small ones and 2/3 of a fat one.
    assert exact == pytest.approx(0.6)
    assert rough == pytest.approx(0.1 * 10 / 3 + 0.15 * 2 / 3)
    exact, rough = compute_bounds(node("a", BIG, kind="spot"), *pods_on("a"))
    assert exact == pytest.approx(1.6)
    assert rough == pytest.approx(0.05)


def test_no_bound_before_instance_types_are_known() -> None:
    assert (
        compute_lower_bound(DisruptionContext(View.from_objects(identity=IDENTITY), moment()))
        is None
    )


def test_missing_solver_falls_back_and_names_package(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ctx = make_context(node("a", BIG), *pods_on("a"), types=(BIG, SMALL))
    (tmp_path / "highspy.py").write_text("raise ImportError")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "highspy", raising=False)
    remedy = "highspy is not installed: run pip install '.[optimize]' in a clone of unmoor"

    bound = compute_lower_bound(ctx)

    assert bound is not None
    assert (bound.method, bound.fallback_reason) == (BoundMethod.RESOURCES, remedy)
    assert bound.usd_per_h == pytest.approx(0.05)
    with pytest.raises(SolverMissingError, match="pip install"):
        compute_lower_bound(ctx, BoundMethod.LINEAR_PROGRAM)


def test_column_generation_adds_every_useful_flow() -> None:
    """Three quarters of a node's pods fit elsewhere, each on a different node."""
    sites, core = range(3 * MAX_ENTERING), {"cpu": 1000}
    fixed = [
        RelaxedNode(price_usd_per_h=0.0, node_group=index, free=core, is_removable=False)
        for index in sites
    ]
    removable = RelaxedNode(price_usd_per_h=1.0, node_group=0, free={}, pods={0: 4 * MAX_ENTERING})
    kind, group = AllowedDestinations(frozenset(sites)), RelaxedPodGroup(0, core)
    relaxation = Relaxation(
        constraints=(kind,), groups=(group,), nodes=(*fixed, removable), offerings=()
    )

    assert solve_lower_bound(relaxation) == pytest.approx(0.25)


def test_oversized_lp_is_rejected() -> None:
    ctx = make_context(node("a", BIG), *pods_on("a"), types=(BIG, SMALL))
    relaxation = build_relaxation(ctx, (BIG, SMALL))

    with pytest.raises(SolverError, match="too many pod and node groups"):
        solve_lower_bound(relaxation, max_flows=1)


@pytest.mark.parametrize("seed", [1, 2])
def test_consolidation_never_ends_below_bound(seed: int) -> None:
    """Commands are applied as planned, regardless of their saving and of the workloads' floors."""
    mix = msgspec.structs.replace(build_mix(8, 0), seed=seed)
    settings = Settings(
        min_savings_ratio=0.0,
        workload_move_cooldown_s=0.0,
        last_replica_wait_s=None,
        checks_workload_health=False,
    )
    cluster = ProjectedCluster(mix, settings, KarpenterApi.V1ALPHA5)
    exact, rough = compute_context_bounds(cluster.new_context())
    initial_price = cluster.price_usd_per_h()
    for _ in range(20):
        command = consolidation_method.propose(cluster.new_context()).command
        if command is None:
            break
        cluster.execute(command)

    assert cluster.price_usd_per_h() < initial_price
    assert rough <= exact <= cluster.price_usd_per_h() + 1e-6


def test_transient_blocker_does_not_hide_permanent_one() -> None:
    protected = builders.replace_fields(
        pod("web-1", "a"),
        metadata__labels={"app": "web"},
        metadata__annotations={names.DO_NOT_EVICT: "true"},
    )

    assert compute_bounds(node("a", BIG), protected, EXHAUSTED_PDB) == pytest.approx((1.6, 1.6))
