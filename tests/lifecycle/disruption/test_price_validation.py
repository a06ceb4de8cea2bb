"""Savings are validated again before a launch and before a node is deleted."""

from math import inf

import pytest
from msgspec.structs import replace

from tests.support.engine.states import instance_type
from tests.support.lifecycle.consolidation import candidate_names, make_env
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
    underutilized_env,
)
from tests.support.policy.priced_cluster import LARGE, MEDIUM, SMALL, node, pod
from unmoor.model import names
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.observations import QueryKind
from unmoor.policy.provisioning import offerings


def test_no_replacement_for_nodes_that_became_empty() -> None:
    env = underutilized_env()
    env.settle(*RECONCILERS)
    env.drop(env.view.pods_on("a")[0])
    env.run(*RECONCILERS, for_s=60)

    assert "need 0 new nodes, not 1" in env.events("DeprovisioningReplanned")[0].message
    assert created_bodies(env, "NodeClaim") == []
    assert deleted_nodes(env) == ["a"]


@pytest.mark.parametrize(("price", "is_right"), [(0.1, True), (1.4, True), (1.6, False)])
def test_no_replacement_if_type_is_no_longer_cheaper(price: float, *, is_right: bool) -> None:
    env = underutilized_env()
    env.settle(*RECONCILERS)
    assert last_command(env).spec.replacements[0].instance_types == ("small", "medium")

    repriced = instance_type("small", cpu=2, memory_gib=8, pods=100, price=price)
    env.types = (repriced, MEDIUM, LARGE)
    del env.view._observations[QueryKind.INSTANCE_TYPES]
    env.run(*RECONCILERS, for_s=VALIDATION_S + 3)

    [claim] = created_bodies(env, "NodeClaim")
    assert ("small" in str(claim["spec"]["requirements"])) is is_right
    if not is_right:
        assert "may launch as small" in env.events("DeprovisioningReplanned")[0].message


def test_outdated_prices_are_read_again_for_validation_although_no_search_runs() -> None:
    env = underutilized_env()
    env.settle(*RECONCILERS)
    env.view.settings = replace(env.view.settings, apply_only=True)
    env.types = (instance_type("small", cpu=2, memory_gib=8, pods=100, price=1.6), MEDIUM, LARGE)
    listed = offerings.get_observed_types(env.view)
    outdated = replace(listed, at=replace(listed.at, mono=-inf))
    env.view._observations[QueryKind.INSTANCE_TYPES][env.view.identity.scheme] = outdated

    env.run(*RECONCILERS, for_s=VALIDATION_S + 3)

    assert "may launch as small" in first_command(env).status.message


def replacing_two(price: float) -> FakeEnvironment:
    """One machine replaces two nodes of 0.2 USD/h each; then a user protects one of them."""
    between = instance_type("between", cpu=8, memory_gib=32, pods=100, price=price)
    env = make_env(
        *(node(name, MEDIUM) for name in "ab"),
        *(pod(f"web{name}-1", name, "3") for name in "ab"),
        nodes="ab",
    )
    env.types = (SMALL, MEDIUM, between, LARGE)
    env.run(*RECONCILERS, for_s=VALIDATION_S + 3)
    assert candidate_names(env) == ["a", "b"]
    assert len(created_bodies(env, "NodeClaim")) == 1
    kept = env.view.node("b")
    assert kept is not None
    annotations = kept.metadata.annotations | {names.DO_NOT_CONSOLIDATE: "true"}
    env.change(kept, metadata__annotations=annotations)
    return env


@pytest.mark.parametrize(
    ("price", "pays", "is_emptied"), [(0.3, False, False), (0.3, False, True), (0.15, True, False)]
)
def test_replacement_must_still_be_cheaper_after_exclusions(
    price: float, *, pays: bool, is_emptied: bool
) -> None:
    env = replacing_two(price)
    if is_emptied:
        env.change(env.view.pods_on("a")[0], status__phase="Succeeded")
    labels = {names.INSTANCE_TYPE: "between", names.ZONE: "test-zone-1"}
    labels[names.CAPACITY_TYPE] = names.ON_DEMAND
    node_claim = env.view.node_claim(last_command(env).spec.replacements[0].name)
    assert node_claim is not None
    env.change(node_claim, metadata__labels=node_claim.metadata.labels | labels)
    register_replacement_node(env, labels=labels)
    env.run(*RECONCILERS, for_s=40)

    [first] = [
        disruption for disruption in env.view.sorted(DISRUPTIONS) if len(disruption.spec.nodes) == 2
    ]
    if pays:
        assert (first.phase, deleted_nodes(env)) == (DisruptionPhase.SUCCEEDED, ["a"])
        return
    assert first.phase is DisruptionPhase.CANCELLED
    assert "only 1 of its 2 nodes would be removed, saving 0.2 USD/h" in first.status.message
    assert "the replacements cost 0.3 USD/h" in first.status.message
    assert deleted_nodes(env)[0] == "new"
    if not is_emptied:  # A later command deletes the empty node.
        assert (is_uncordoned(env), deleted_nodes(env)) == (True, ["new"])
