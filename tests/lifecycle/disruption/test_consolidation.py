"""Running consolidation commands: nodes are cordoned, then validated."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import with_budgets
from tests.support.lifecycle.consolidation import candidate_names, make_env, small_nodes_env
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.replacements import (
    RECONCILERS,
    VALIDATION_S,
    created_bodies,
    deleted_nodes,
    first_command,
    is_uncordoned,
    last_command,
    register_replacement_node,
    replacement,
)
from tests.support.policy.priced_cluster import LARGE, SMALL, consolidating_pool, node, pod
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import Object
from unmoor.model.disruption import ActualCosts, Disruption, DisruptionPhase, PricedNode
from unmoor.model.kinds import DISRUPTIONS


def command_for_nodes(env: FakeEnvironment, node_names: list[str]) -> Disruption:
    commands = env.view.sorted(DISRUPTIONS)
    [match] = [
        candidate
        for candidate in commands
        if [node.name for node in candidate.spec.nodes] == node_names
    ]
    return match


def test_do_not_evict_pod_during_validation_cancels_command() -> None:
    """C15. Covers T029."""
    env = small_nodes_env("ab", pod("web-1", "a", "100m"), pod("api-1", "b", "100m"))
    env.run(*RECONCILERS, for_s=VALIDATION_S - 5)
    assert candidate_names(env) == ["a"]

    env.put(pod("job-1", "a", "100m", annotations={names.DO_NOT_EVICT: "true"}))
    env.run(*RECONCILERS, for_s=10)

    assert first_command(env).phase is DisruptionPhase.CANCELLED
    assert "a" not in deleted_nodes(env)
    assert is_uncordoned(env, "a")


# T054
@pytest.mark.parametrize(
    "pods",
    [
        (),  # T030
        (pod("api-1", "b", "100m"),),  # T031
    ],
)
def test_node_is_deleted_after_validation(pods: tuple[Object, ...]) -> None:
    env = small_nodes_env("ab", pod("web-1", "a", "100m"), pod("web-2", "a", "100m"), *pods)

    env.run(*RECONCILERS, for_s=VALIDATION_S - 2)
    assert (candidate_names(env), deleted_nodes(env)) == (["b"], [])

    env.run(*RECONCILERS, for_s=20)
    assert deleted_nodes(env) == ["b"]
    assert [item.node_name for item in env.view.pods_on("a")] == ["a", "a"]


def test_empty_node_that_gets_do_not_evict_pod_is_kept() -> None:
    """Covers T032."""
    env = small_nodes_env("ab", pod("web-1", "a", "1850m"))
    env.run(*RECONCILERS, for_s=VALIDATION_S - 5)
    assert candidate_names(env) == ["b"]

    env.put(pod("job-1", "b", "100m", annotations={names.DO_NOT_EVICT: "true"}))
    env.run(*RECONCILERS, for_s=60)

    assert deleted_nodes(env) == []
    assert is_uncordoned(env, "b")


@pytest.mark.parametrize(("nodes", "deleted"), [("ab", []), ("abc", ["c"])])
def test_command_for_empty_nodes_evicts_no_pod_that_arrives(nodes, deleted) -> None:
    env = small_nodes_env(nodes, pod("web-1", "a", "100m"))
    env.run(*RECONCILERS, for_s=VALIDATION_S - 2)

    env.put(pod("api-1", "b", "100m"))
    env.run(*RECONCILERS, for_s=4)

    assert deleted_nodes(env) == deleted
    assert "api-1" in str(command_for_nodes(env, [*nodes[1:]]).status)


def test_two_expensive_nodes_are_replaced_by_one_after_validation() -> None:
    """Covers T039."""
    expensive = [node(name, LARGE) for name in "ab"]
    env = make_env(*expensive, pod("web-1", "a"), pod("api-1", "b"), nodes="ab")

    env.run(*RECONCILERS, for_s=VALIDATION_S - 2)
    assert created_bodies(env, "NodeClaim") == []
    env.run(*RECONCILERS, for_s=5)
    assert candidate_names(env) == ["a", "b"]
    assert len(created_bodies(env, "NodeClaim")) == 1

    register_replacement_node(env)
    env.run(*RECONCILERS, for_s=60)
    assert deleted_nodes(env)[:2] == ["a", "b"]


def test_empty_nodes_that_get_pods_are_merged_instead() -> None:
    """Covers T040."""
    env = make_env(*(node(name, LARGE) for name in "abc"), nodes="abc")
    env.run(*RECONCILERS, for_s=VALIDATION_S - 5)
    assert candidate_names(env) == ["a", "b", "c"]

    for name in "abc":
        env.put(pod(f"web{name}-1", name))
    env.run(*RECONCILERS, for_s=VALIDATION_S)

    assert first_command(env).phase is DisruptionPhase.CANCELLED
    assert deleted_nodes(env) == []
    last = [disruption for disruption in env.view.sorted(DISRUPTIONS) if disruption.is_running]
    assert [len(disruption.spec.nodes) for disruption in last] == [3]
    assert [len(disruption.spec.replacements) for disruption in last] == [1]


def test_single_node_is_deleted_when_multi_node_validation_fails() -> None:
    """Covers T041."""
    env = make_env(
        *(node(name, SMALL) for name in "abc"),
        *(pod(f"web{name}-1", name, "300m") for name in "abc"),
        nodes="abc",
    )
    env.run(*RECONCILERS, for_s=VALIDATION_S - 5)
    first = candidate_names(env)
    assert len(first) == 2

    for name in first:
        env.put(pod(f"api{name}-1", name, "1200m"))
    env.run(*RECONCILERS, for_s=90)

    [exclusion] = command_for_nodes(env, first).status.excluded.values()
    assert "arrived after the decision" in exclusion.message
    assert deleted_nodes(env)[0] in first


def test_new_pod_excludes_only_its_own_node() -> None:
    env = make_env(
        *(node(name, SMALL) for name in "abcde"),
        *(pod(f"web{name}-1", name, "400m") for name in "abcde"),
        nodes="abcde",
    )
    # Otherwise one larger node would replace all five, and no single node could be left out.
    env.view.settings = Settings(node_cost_usd_per_h=0.0)
    env.run(*RECONCILERS, for_s=VALIDATION_S - 5)
    first = candidate_names(env)
    assert len(first) == 3

    env.put(pod("new-1", first[0], "1500m"))
    for name in sorted(set("abcde") - set(first)):
        env.put(pod(f"api{name}-1", name, "200m"))
    env.run(*RECONCILERS, for_s=30)

    assert list(command_for_nodes(env, first).status.excluded) == [first[0]]
    assert is_uncordoned(env, first[0])
    assert deleted_nodes(env)[:2] == first[1:]
    assert [event.regarding.name for event in env.events("DeprovisioningCancelled")] == first[:1]
    assert "as planned for 3 nodes" in env.events("DeprovisioningTerminating")[0].message
    planned = float(command_for_nodes(env, first).spec.saving_per_hour)
    counted = env.metric_total("deprovisioning_saving_usd_per_hour_total")
    assert counted == pytest.approx(planned * 2 / 3)


@pytest.mark.parametrize(
    ("budgets", "settings"),
    [
        ([{"nodes": "1", "reasons": ["Empty"]}], Settings()),
        ([{"nodes": "1", "reasons": ["Underutilized"]}], None),
        ([], Settings(max_disrupted_nodes=1)),
    ],
)
def test_reduced_budget_shrinks_the_command(budgets: list, settings: Settings | None) -> None:
    env = small_nodes_env("abc")
    env.run(*RECONCILERS, for_s=VALIDATION_S - 5)
    assert candidate_names(env) == ["a", "b", "c"]

    env.put(with_budgets(consolidating_pool(), *budgets))
    env.view.settings = settings or Settings()
    env.run(*RECONCILERS, for_s=8)

    first = first_command(env)
    assert first.phase is not DisruptionPhase.CANCELLED
    assert deleted_nodes(env) == (["a", "b", "c"] if settings is None else ["a"])
    assert sorted(first.status.excluded) == ([] if settings is None else ["b", "c"])


def test_node_claim_with_foreign_finalizer_is_awaited() -> None:
    """Covers T015."""
    pair = node("a", LARGE)
    node_claim = builders.replace_fields(
        pair[1],
        metadata=builders.replace_fields(
            pair[1].metadata, finalizers=(names.TERMINATION_FINALIZER, "example.com/hold")
        ),
    )
    env = make_env(pair[0], node_claim, pod("web-1", "a"), nodes="a")
    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)
    register_replacement_node(env)

    env.run(*RECONCILERS, for_s=30)
    assert deleted_nodes(env) == ["a"]
    assert "m-a" in env.names("NodeClaim")
    kept: Any = env.view.node_claim("m-a")
    env.drop(kept)
    env.run(*RECONCILERS, for_s=10)

    assert last_command(env).phase is DisruptionPhase.SUCCEEDED
    assert env.names("Node") == ["new"]


def test_each_blocker_gets_its_own_event() -> None:
    """First a PDB, then the annotation, then the price."""
    blocking_pdb = builders.pdb("held", namespace="shop", allowed=0, selector={"app": "web"})
    env = small_nodes_env("a", pod("web-1", "a", "1500m"))
    env.put(blocking_pdb)
    env.run(*RECONCILERS, for_s=12)
    env.drop(blocking_pdb)
    env.change(env.view.node("a"), metadata__annotations={names.DO_NOT_CONSOLIDATE: "true"})
    env.run(*RECONCILERS, for_s=12)
    env.change(env.view.node("a"), metadata__annotations={})
    env.run(*RECONCILERS, for_s=12)

    events = [event for event in env.events("Unconsolidatable") if event.regarding.kind == "Node"]
    messages = list(dict.fromkeys(event.message for event in events))
    assert messages[0] == "pdb shop/held prevents pod evictions"
    assert names.DO_NOT_CONSOLIDATE in messages[1]
    assert messages[2] == (
        "can't replace with a cheaper node; there is no other node for pod shop/web-1"
    )
    assert len(messages) == 3


def test_failed_validation_backs_off_for_one_minute() -> None:
    env = small_nodes_env(
        "ab", pod("web-1", "a", "100m"), pod("api-1", "b", "100m"), pod("api-2", "b", "1m")
    )
    env.run(*RECONCILERS, for_s=VALIDATION_S - 5)
    assert candidate_names(env) == ["a"]

    env.put(pod("api-3", "b", "1850m", annotations={names.DO_NOT_EVICT: "true"}))
    env.run(*RECONCILERS, for_s=10)
    first = first_command(env)
    assert (first.phase, first.failed_validation) == (DisruptionPhase.CANCELLED, True)
    assert is_uncordoned(env, "a")

    env.put(pod("api-3", "b", "1m", annotations={names.DO_NOT_EVICT: "true"}))
    env.run(*RECONCILERS, for_s=50)
    assert len(env.view.sorted(DISRUPTIONS)) == 1
    assert is_uncordoned(env, "a")

    env.run(*RECONCILERS, for_s=40)
    assert deleted_nodes(env) == ["a"]


def test_history_records_actual_launches_and_moves() -> None:
    env = make_env(node("a", LARGE), pod("web-1", "a"), nodes="a")
    env.run(*RECONCILERS, for_s=VALIDATION_S + 3)
    launched = replacement(env)
    assert launched is not None
    pricier = {names.INSTANCE_TYPE: "medium", names.ZONE: "test-zone-1"}
    env.put(builders.replace_fields(launched, metadata__labels=launched.metadata.labels | pricier))
    env.put(pod("late-1", "a", "100m"))

    register_replacement_node(env)
    env.run(*RECONCILERS, for_s=60)

    finished = first_command(env)
    assert (finished.spec.saving_per_hour, finished.spec.moved_pods) == ("1.5", 1)
    assert finished.status.actual == ActualCosts(
        (PricedNode("a", "1.6", 2, builders.LONG_AGO),), (PricedNode(launched.name, "0.2"),)
    )
