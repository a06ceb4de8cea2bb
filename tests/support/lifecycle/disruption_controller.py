"""Shared setup for the disruption controller tests."""

from typing import Any

from tests.support.builders import (
    condition,
    instance,
    node,
    node_claim,
    node_pool,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import CONDITIONS, DISRUPTION, MACHINE, TERMINATION
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY, LIFECYCLE_CONDITIONS, NodeClaim
from unmoor.model.kinds import DISRUPTIONS
from unmoor.steps.verdict import Reason

WITH_CONDITIONS = (DISRUPTION, TERMINATION, MACHINE, CONDITIONS)


def empty_node_claim(name: str = "a", **fields: Any) -> NodeClaim:
    ready_conditions = tuple(condition(kind) for kind in LIFECYCLE_CONDITIONS)
    return node_claim(
        f"m-{name}",
        node_name=name,
        conditions=(*ready_conditions, condition(CLAIM_EMPTY)),
        **fields,
    )


def empty_nodes_env(
    letters: str = "ab", *others: Any, settings: Settings = Settings()
) -> FakeEnvironment:
    """Nodes that have been empty for a day, with a TTL of 30 s."""
    return FakeEnvironment(
        node_pool(ttl_after_empty_s=30),
        *(node(name) for name in letters),
        *(empty_node_claim(name) for name in letters),
        *others,
        instances=[instance(name) for name in letters],
        settings=settings,
    )


def only_command(env: FakeEnvironment) -> Disruption:
    commands = env.view.sorted(DISRUPTIONS)
    assert len(commands) == 1
    return commands[0]


def verdict_reasons(env: FakeEnvironment) -> list[Reason]:
    return [verdict.reason for verdict in env.step(DISRUPTION, "all").verdicts]
