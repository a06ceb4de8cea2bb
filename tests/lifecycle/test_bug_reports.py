"""Scenarios from public bug reports, in the fake environment (`tests/reports.toml`)."""

import pytest

from tests.support.builders import at, node, node_claim, pdb, pod, replace_fields
from tests.support.lifecycle.consolidation import candidate_names, small_nodes_env
from tests.support.lifecycle.drain import volume_attachment, volume_claim
from tests.support.lifecycle.pending_pods import list_node_claims, pending_pod, provisioned_env
from tests.support.lifecycle.reconcilers import DISRUPTION, MACHINE, TERMINATION
from tests.support.lifecycle.replacements import (
    RECONCILERS,
    VALIDATION_S,
    deleted_nodes,
    is_uncordoned,
)
from tests.support.lifecycle.scenarios import (
    deleted_node_env,
    get_node,
    get_node_claim,
    registered_env,
)
from tests.support.lifecycle.termination_controller import evicted
from tests.support.policy import priced_cluster
from unmoor.model import names
from unmoor.model.core.taint import Taint
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.steps.effects import Nominate
from unmoor.steps.verdict import Reason

CLOUD = Taint(
    key="node.cloudprovider.kubernetes.io/uninitialized", value="true", effect="NoSchedule"
)


def test_change_is_seen_in_the_next_pass_after_idle_passes() -> None:
    """Covers C20."""
    blocker = priced_cluster.pod("job-1", "b", "100m", annotations={names.DO_NOT_EVICT: "true"})
    env = small_nodes_env("ab", priced_cluster.pod("web-1", "a", "1850m"), blocker)
    env.run(*RECONCILERS, for_s=300, tick_s=10)
    assert env.names("Disruption") == []

    env.drop(blocker)
    env.run(*RECONCILERS, for_s=10)

    assert candidate_names(env) == ["b"]


@pytest.mark.parametrize("is_late", [False, True], ids=["before validation", "after validation"])
def test_exhausted_pdb_cancels_before_validation_and_blocks_after(*, is_late: bool) -> None:
    """Covers C15."""
    env = small_nodes_env(
        "ab",
        priced_cluster.pod("web-1", "a", "100m"),
        priced_cluster.pod("web-2", "a", "100m"),
        priced_cluster.pod("api-1", "b", "100m", labels={"app": "api"}),
    )
    env.run(*RECONCILERS, for_s=VALIDATION_S - 5)
    assert candidate_names(env) == ["b"]
    if is_late:
        env.eviction_problem = Problem(ProblemKind.TOO_MANY_REQUESTS, "budget", 429, 10.0)
    else:
        env.put(pdb("api", selector={"app": "api"}))
    env.run(*RECONCILERS, for_s=60)

    assert [item.is_deleting for item in env.view.pods_on("b")] == [False]
    assert ("b" in deleted_nodes(env)) is is_late
    assert "b" in env.names("Node")
    assert is_uncordoned(env, "b") is not is_late


@pytest.mark.parametrize("grace_s", [1200, 40_000])
def test_long_grace_period_is_honoured(grace_s: int) -> None:
    """Covers E22."""
    env = deleted_node_env(pod(grace_s=grace_s))
    env.run(TERMINATION, for_s=grace_s - 60, tick_s=30)
    assert (env.names("Pod"), env.names("Node")) == (["web-1"], ["a"])
    assert evicted(env) == ["web-1"]

    env.run(TERMINATION, for_s=120, tick_s=10)
    assert env.names("Node") == []


def test_recreated_claim_with_same_name_is_not_awaited() -> None:
    """Its volume is attached to another node. Covers E16."""
    env = deleted_node_env(volume_attachment("v1"), volume_claim("v1"))
    env.run(TERMINATION, for_s=30)
    assert env.names("Node") == ["a"]

    env.drop(env.view._objects["VolumeAttachment"]["", "attached-v1"])
    recreated = replace_fields(
        volume_claim("v9"), metadata__name=volume_claim("v1").name, metadata__uid="second"
    )
    attachment = volume_attachment("v9")
    env.put(recreated)
    env.put(replace_fields(attachment, spec__node_name="elsewhere"))
    env.run(TERMINATION, for_s=2)

    assert env.names("Node") == []


def test_node_uninitialized_by_cloud_is_not_a_candidate() -> None:
    """Covers N03."""
    env = registered_env(node(taints=(CLOUD,), labels={names.INITIALIZED: ""}))
    assert not get_node_claim(env).is_initialized
    reasons = {verdict.reason for verdict in env.step(DISRUPTION, "all").verdicts}
    assert reasons == {Reason.NOT_INITIALIZED}

    env.change(get_node(env), spec__taints=())
    env.settle(MACHINE)

    assert get_node_claim(env).is_initialized
    assert Reason.NOT_INITIALIZED not in {
        verdict.reason for verdict in env.step(DISRUPTION, "all").verdicts
    }


def test_pods_of_deleting_node_may_use_an_uninitialized_node() -> None:
    """Covers N16."""
    deleting = node("a", deleted_at=at(0))
    uninitialized = (node("b", labels={names.INITIALIZED: ""}), node_claim("m-b", node_name="b"))

    alone = provisioned_env(deleting, node_claim(), pending_pod("web-1", on="a"))
    both = provisioned_env(deleting, node_claim(), pending_pod("web-1", on="a"), *uninitialized)

    assert len(list_node_claims(alone)) == 2
    assert len(list_node_claims(both)) == 2  # Only m-a and m-b.


def test_pods_of_missing_node_do_not_count_for_topology_spread() -> None:
    """Covers N21."""
    spread = {
        "topologySpreadConstraints": [
            {
                "topologyKey": names.HOSTNAME,
                "maxSkew": 1,
                "whenUnsatisfiable": "DoNotSchedule",
                "labelSelector": {"matchLabels": {"app": "web"}},
            }
        ]
    }
    orphans = [pending_pod(f"web-{number}", on="gone", spec=spread) for number in range(2)]
    nodes = (node("a"), node_claim(), node("b"), node_claim("m-b", node_name="b"))

    env = provisioned_env(
        *nodes, pending_pod("web-8", on="a"), pending_pod("web-9", spec=spread), *orphans
    )

    assert len(list_node_claims(env)) == 2
    [target] = env.effects_by_type(Nominate)[-1].nominations
    assert target == "node/b"
