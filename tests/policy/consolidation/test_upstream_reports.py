"""Tests consolidation on clusters from public bug reports (`tests/reports.toml`)."""

from typing import Any

import msgspec
import pytest

from tests.support import builders
from tests.support.engine.states import instance_type
from tests.support.lifecycle.pending_pods import ANTI_AFFINITY
from tests.support.policy.priced_cluster import (
    LARGE,
    SMALL,
    consolidate,
    disrupted_nodes,
    get_verdict,
    make_context,
    node,
    pod,
    replacement_types,
)
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.drain.pdbs import pdb_checks
from unmoor.model import names
from unmoor.model.config.settings import FEWEST_PODS, Settings
from unmoor.model.state.snapshot import View
from unmoor.policy.consolidation.method import should_disrupt
from unmoor.policy.cost import cost
from unmoor.policy.selection import eligibility
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Method, Reason

pytestmark = BOTH_KINDS

PREFERRED_ANTI_AFFINITY = {
    "podAntiAffinity": {
        "preferredDuringSchedulingIgnoredDuringExecution": [
            {
                "weight": 100,
                "podAffinityTerm": {
                    "topologyKey": names.HOSTNAME,
                    "labelSelector": {"matchLabels": {"app": "dns"}},
                },
            }
        ]
    }
}


@pytest.mark.parametrize(
    "price",
    [0.6984, 0.6984 + 1e-13, 0.6984 - 1e-13, 0.7],
)
def test_two_nodes_are_not_replaced_at_equal_price(price: float) -> None:
    """Covers C03."""
    half = instance_type("c6a.2xlarge", cpu=8, memory_gib=16, pods=58, price=0.3492)
    whole = instance_type("c6a.4xlarge", cpu=16, memory_gib=32, pods=234, price=price)
    pods = [pod(f"{app}{on}-1", on, "3500m") for on in "ab" for app in ("web", "api")]

    proposal = consolidate(node("a", half), node("b", half), *pods, types=(half, whole))

    assert disrupted_nodes(proposal) == []


def test_node_is_not_replaced_by_same_type() -> None:
    """Covers C08."""
    pods = [pod(f"web{number}-1", "a", "7") for number in range(4)]

    proposal = consolidate(node("a", LARGE), *pods)

    assert disrupted_nodes(proposal) == []
    assert get_verdict(proposal, "a").reason is Reason.NOT_CHEAPER


def test_one_of_two_equal_nodes_is_deleted_without_replacement() -> None:
    """Covers C08."""
    pods = [pod("web-1", "a", "100m"), pod("web-2", "a", "100m"), pod("api-1", "b", "100m")]

    proposal = consolidate(node("a", SMALL), node("b", SMALL), *pods)

    assert (disrupted_nodes(proposal), replacement_types(proposal)) == (["b"], [])


@pytest.mark.parametrize(("node_type", "is_disrupted"), [(SMALL, False), (LARGE, True)])
def test_anti_affine_pods_only_move_to_cheaper_node_claim(
    node_type: Any, *, is_disrupted: bool
) -> None:
    """Covers C09."""
    nodes = [node(name, node_type) for name in "abc"]
    pods = [pod(f"web-{name}", name, "100m", spec={"affinity": ANTI_AFFINITY}) for name in "abc"]

    proposal = consolidate(*nodes, *pods, settings=Settings(repack=False))

    assert len(disrupted_nodes(proposal)) == is_disrupted
    if is_disrupted:
        assert replacement_types(proposal) == [("small", "medium")]


def test_preferences_are_respected_and_reported() -> None:
    """Nine pods with preferred anti-affinity share a node; two other nodes could hold them.

    Covers C10.
    """
    protected: dict[str, Any] = {"annotations": {names.DO_NOT_CONSOLIDATE: "true"}}
    nodes = [node("a"), node("b", **protected), node("c", **protected)]
    anti_affine: dict[str, Any] = {
        "labels": {"app": "dns"},
        "spec": {"affinity": PREFERRED_ANTI_AFFINITY},
    }
    pods = [pod(f"dns-{i}", "a", "100m", **anti_affine) for i in range(9)]

    verdict = get_verdict(consolidate(*nodes, *pods, settings=Settings(repack=False)), "a")
    repack = consolidate(*nodes, *pods, settings=Settings(repack=True)).command

    assert verdict.reason is Reason.TOO_MANY_REPLACEMENTS
    assert verdict.message.startswith("can't remove without creating 7 nodes; ")
    assert len(set(repack.plan.placements.values())) == 9
    assert disrupted_nodes(
        consolidate(*nodes, *(pod(f"web{i}-1", "a", "100m") for i in range(9)))
    ) == ["a"]


@pytest.mark.parametrize(
    ("overrides", "is_disrupted"),
    [
        ({}, False),
        ({"nodeTaintsPolicy": "Honor"}, False),
        ({"minDomains": 2}, False),
        ({"maxSkew": 2}, True),
        ({"whenUnsatisfiable": "ScheduleAnyway"}, False),
    ],
)
def test_hostname_spread_blocks_consolidation(
    overrides: dict[str, Any], *, is_disrupted: bool
) -> None:
    """R50. Covers C13."""
    over_hosts = {
        "topologyKey": names.HOSTNAME,
        "maxSkew": 1,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    }
    spec = {"topologySpreadConstraints": [over_hosts | overrides]}
    pods = [pod(f"web-{name}", name, "100m", spec=spec) for name in "abcde"]

    assert (
        bool(disrupted_nodes(consolidate(*(node(name, SMALL) for name in "abcde"), *pods)))
        is is_disrupted
    )


def test_daemon_set_and_static_pods_do_not_count_as_load() -> None:
    """Node agents use seven eighths of the node and do not move; the rest fits elsewhere.

    Covers C27.
    """
    agent = [msgspec.to_builtins(builders.DAEMON_SET)]
    agents = [pod(f"agent-{on}", on, "1500m", owners=agent) for on in "ab"]
    mirror = [msgspec.to_builtins(builders.owner("Node", "a"))]

    proposal = consolidate(
        node("a", SMALL),
        node("b", SMALL),
        *agents,
        pod("proxy-1", "a", "300m", owners=mirror),
        pod("web-1", "a", "50m"),
        *(pod(f"api-{i}", "b", "50m") for i in range(2)),
    )

    assert (disrupted_nodes(proposal), replacement_types(proposal)) == (["a"], [])


def test_node_with_fewer_pods_is_ordered_first() -> None:
    """The default order ignores how full a node is (R8). Covers C23."""
    full = pod("big-1", "x", "1700m")
    small_pods = [pod(f"web{i}-1", "y", "10m") for i in range(10)]
    spare = node("z", LARGE, annotations={names.DO_NOT_CONSOLIDATE: "true"})

    ordered = [
        candidate.node.name
        for candidate in _sorted_candidates(node("x", SMALL), node("y", SMALL), full, *small_pods)
    ]
    proposal = consolidate(node("x", SMALL), node("y", SMALL), spare, full, *small_pods)

    assert ordered == ["x", "y"]
    assert sorted(disrupted_nodes(proposal)) == [
        "x",
        "y",
    ]  # with capacity for both, both are removed


def _sorted_candidates(*objects: Any) -> list[Candidate]:
    ctx = make_context(*objects)
    scan = eligibility.scan_nodes(ctx.view, Method.CONSOLIDATION, should_disrupt, ctx.moment)
    return cost.sort_candidates(scan.candidates, FEWEST_PODS, ctx.moment)


def test_single_replica_with_min_available_blocks_node() -> None:
    """Covers E23."""
    only = builders.pdb("web", selector={"app": "web"}, healthy=1, needed=1)

    verdict = get_verdict(consolidate(node("a"), node("b"), pod("web-1", "a"), only), "a")

    assert (verdict.reason, verdict.message) == (
        Reason.PDB_BLOCKED,
        "pdb shop/web prevents pod evictions",
    )
    message = pdb_checks.describe_pdb_block(View(), pod("web-1", "a"), (only,))
    assert "0 disruptions allowed (1 of 1 pods healthy, 1 needed)" in message
    assert "add ready pods or relax the PDB" in message
