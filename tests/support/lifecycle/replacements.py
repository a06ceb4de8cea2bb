"""Test environments in which consolidation replaces the oversized node ``a``."""

from typing import Any

from tests.support import builders
from tests.support.builders import instance
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import DISRUPTION, MACHINE, TERMINATION
from tests.support.policy.priced_cluster import (
    TYPES,
    consolidating_pool,
    node,
    pod,
)
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import Object
from unmoor.model.disruption import Disruption, DisruptionPhase, ExclusionReason
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import DISRUPTIONS
from unmoor.steps.effects import AnyEffect, Create, Delete
from unmoor.steps.verdict import Reason

RECONCILERS = (DISRUPTION, TERMINATION, MACHINE)
VALIDATION_S = 15
REPLACEMENT_TIMEOUT_S = 570


def underutilized_env(*others: Object, settings: Settings = Settings()) -> FakeEnvironment:
    """A cheaper machine would do for node ``a`` and its pod."""
    env = FakeEnvironment(
        consolidating_pool(),
        *node("a"),
        pod("web-1", "a"),
        *others,
        instances=[instance("a")],
        settings=settings,
    )
    env.types = TYPES
    return env


def last_command(env: FakeEnvironment) -> Disruption:
    return max(env.view.sorted(DISRUPTIONS), key=lambda disruption: len(disruption.name))


def replacement(env: FakeEnvironment) -> NodeClaim | None:
    """The command's first replacement Machine, if it exists."""
    return env.view.node_claim(last_command(env).spec.replacements[0].name)


def register_replacement_node(env: FakeEnvironment, **overrides: Any) -> None:
    """Register a Ready node for the replacement."""
    node_claim = replacement(env)
    assert node_claim is not None
    assert node_claim.provider_id
    overrides.setdefault("is_joined", False)
    env.put(builders.node("new", provider_id=node_claim.provider_id, **overrides))


def first_command(env: FakeEnvironment) -> Disruption:
    return min(env.view.sorted(DISRUPTIONS), key=lambda disruption: len(disruption.name))


def created_bodies(env: FakeEnvironment, kind: str) -> list[dict[str, Any]]:
    """The request bodies of the created objects of a kind. "NodeClaim" includes Machines."""
    kinds = {kind, "Machine"} if kind == "NodeClaim" else {kind}
    return [effect.body for effect in env.effects_by_type(Create) if effect.ref.kind in kinds]


def launching_env(for_s: int = VALIDATION_S + 5, **overrides: Any) -> FakeEnvironment:
    """An environment in which the command's replacement has an instance."""
    env = underutilized_env(**overrides)
    env.run(*RECONCILERS, for_s=for_s)
    return env


def is_node_claim_create(effect: AnyEffect) -> bool:
    return isinstance(effect, Create) and effect.ref.kind == "NodeClaim"


def deleted_nodes(env: FakeEnvironment) -> list[str]:
    return [effect.ref.name for effect in env.effects_by_type(Delete) if effect.ref.kind == "Node"]


def is_uncordoned(env: FakeEnvironment, name: str = "a") -> bool:
    """Check that the node has no cordon or disruption annotation."""
    current = env.view.node(name)
    assert current is not None
    return not (current.is_cordoned or current.disruption or current.has_managed_cordon)


def verdict_reasons(env: FakeEnvironment) -> list[Reason]:
    return [verdict.reason for verdict in env.step(DISRUPTION, "all").verdicts]


def assert_replacement_failed(env: FakeEnvironment) -> None:
    """Assert that the command was cancelled by a failed replacement."""
    first = first_command(env)
    assert first.phase is DisruptionPhase.CANCELLED
    assert {exclusion.reason for exclusion in first.status.excluded.values()} == {
        ExclusionReason.REPLACEMENT_FAILED
    }
    assert "a" not in deleted_nodes(env)
    [sample] = [sample for sample in env.metrics if sample.name.endswith("launch_failure_counter")]
    assert (sample.labels, sample.value) == ({"deprovisioner": "consolidation/replace"}, 1.0)
    assert len([sample for sample in env.metrics if "initialized_seconds" in sample.name]) == 1
    assert env.events("ReplacementFailed")
