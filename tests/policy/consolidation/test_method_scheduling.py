"""Tests where consolidation places pods: PDBs, uninitialized nodes and topology spread."""

from typing import Any

from tests.support import builders
from tests.support.lifecycle.pending_pods import pending_pod
from tests.support.policy.priced_cluster import (
    EXHAUSTED_PDB,
    LARGE,
    SMALL,
    consolidate,
    consolidate_two_nodes,
    consolidating_pool,
    disrupted_nodes,
    node,
    pod,
    replacement_types,
)
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model import names

pytestmark = BOTH_KINDS


def test_always_allow_pdb_permits_evicting_unready_pods() -> None:
    """Covers T010."""
    unmet = builders.replace_fields(EXHAUSTED_PDB, status__current_healthy=0)
    always = builders.replace_fields(unmet, spec__unhealthy_pod_eviction_policy="AlwaysAllow")
    unready: dict[str, Any] = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}

    assert disrupted_nodes(consolidate(node("a"), pod("web-1", "a", **unready), always)) == ["a"]
    assert disrupted_nodes(consolidate(node("a"), pod("web-1", "a", **unready), unmet)) == []


def test_node_pool_without_types_does_not_block_deletion() -> None:
    """Covers T017."""
    other = consolidating_pool("other", requirements=[{"key": "x.y/z", "operator": "Exists"}])

    assert disrupted_nodes(consolidate_two_nodes(consolidating_pool(), other)) == ["node2"]


def test_bare_pods_do_not_block_consolidation() -> None:
    """Covers T021."""
    nodes = (node("node1", SMALL), node("node2", SMALL))
    bare = [pod(f"web-{number}", "node1", "100m", owners=[]) for number in range(2)]

    assert disrupted_nodes(consolidate(*nodes, *bare, pod("api-1", "node2", "100m"))) == ["node2"]


def test_pod_moves_to_the_only_initialized_node() -> None:
    """Covers T023."""
    uninitialized: dict[str, Any] = {"labels": {names.INITIALIZED: ""}}
    initialized: dict[str, Any] = {"annotations": {names.DO_NOT_CONSOLIDATE: "true"}}
    states = [initialized if number == 37 else uninitialized for number in range(99)]
    others = [node(f"n{number:02}", LARGE, **state) for number, state in enumerate(states)]
    pods = [pod(f"web{number}-1", f"n{number:02}", "2") for number in range(99)]

    proposal = consolidate(node("small", SMALL), pod("api-1", "small"), *others, *pods)

    assert disrupted_nodes(proposal) == ["small"]
    assert replacement_types(proposal) == []
    assert proposal.command is not None
    assert proposal.command.plan.placements == {("shop", "api-1"): "n37"}


def test_replacement_preserves_topology_spread() -> None:
    """Covers T027."""
    spread = {
        "topologySpreadConstraints": [
            {
                "topologyKey": names.ZONE,
                "maxSkew": 1,
                "whenUnsatisfiable": "DoNotSchedule",
                "labelSelector": {"matchLabels": {"app": "web"}},
            }
        ]
    }
    nodes = [
        node(f"n{zone}", node_type, labels={names.ZONE: f"test-zone-{zone}"})
        for zone, node_type in ((1, SMALL), (2, LARGE), (3, SMALL))
    ]
    pods = [pod(f"web-{zone}", f"n{zone}", "1", spec=spread) for zone in (1, 2, 3)]

    proposal = consolidate(*nodes, *pods)

    assert disrupted_nodes(proposal) == ["n2"]
    assert proposal.command is not None
    [node_claim] = proposal.command.replacements
    assert node_claim.instance_types == ("small", "medium")
    assert node_claim.requirements.get(names.ZONE).values == {"test-zone-2"}


def test_node_needed_by_pods_of_deleted_node_is_kept() -> None:
    """Covers T036."""
    deleted = node("a", SMALL, deleted_at=builders.at(0))
    needed = (deleted, node("c", SMALL), pod("web-1", "a", "1500m"))

    assert disrupted_nodes(consolidate(*needed)) == []
    assert disrupted_nodes(consolidate(*needed, node("d", SMALL))) == ["c"]  # either would do


def test_node_needed_by_pending_pod_is_not_downsized() -> None:
    """Covers T056."""
    assert disrupted_nodes(consolidate(node("a"), pod("web-1", "a"))) == ["a"]
    assert (
        disrupted_nodes(consolidate(node("a"), pod("web-1", "a"), pending_pod("large-1", cpu="30")))
        == []
    )


def test_tolerate_all_pod_is_not_moved_to_not_ready_node() -> None:
    tolerant = pod("web-1", "a", spec={"tolerations": [{"operator": "Exists"}]})
    protected = {"karpenter.sh/do-not-consolidate": "true"}
    for is_ready, expected in ((True, ["a"]), (False, [])):
        other = node("b", SMALL, annotations=protected, is_ready=is_ready)
        assert disrupted_nodes(consolidate(node("a", SMALL), other, tolerant)) == expected
