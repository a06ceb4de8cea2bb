"""The values in a NodePool that unmoor does not know, which a newer Karpenter may have added.

Each gives one warning and affects only what it names, unless ignoring it could disrupt more than
the user allowed.

| unknown | effect |
|---|---|
| budget reason | ignored, unless it resembles a known reason, to which the budget then applies |
| consolidation policy | the pool is not consolidated |
| capacity type | it is never launched |
| field in ``spec.disruption`` | the pool is held, since the field may limit disruption |
| any other field | ignored |
| operator | the pool is invalid, since a replacement might violate the requirement |
"""

from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.model import names, requirement
from unmoor.model.karpenter import node_pool
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.message import Message
from unmoor.model.validation import truncate_text

REMEDY = "correct it, or upgrade unmoor"
_REASON_PREFIXES = {
    "Underutilized": ("underutil", "consolidat"),
    "Empty": ("empt", "consolidat"),
    "Drifted": ("drift",),
    "Expired": ("expir",),
    "Unhealthy": ("unhealth", "repair"),
}
"""The known reasons, each with the beginnings of the names that may mean it or a part of it."""
BUDGET_REASONS = tuple(_REASON_PREFIXES)
_POLICIES = (node_pool.WHEN_EMPTY, *node_pool.CONSOLIDATING_POLICIES)
_CAPACITY_TYPES = (names.ON_DEMAND, names.SPOT, names.RESERVED)


class UnknownValue(NamedTuple):
    """A warning. ``suggestion`` is the known value of which this one may be a misspelling."""

    message: str
    suggestion: str


def list_unknown_values(pool: NodePool) -> Iterator[UnknownValue]:
    """Yield each unknown budget reason, consolidation policy and capacity type once."""
    disruption = pool.spec.disruption
    # A Provisioner's budgets are unmoor's own annotation, in which an unknown reason is an error.
    budgets = disruption.budgets if pool.origin is Origin.NODE_POOL else ()
    for reason in dict.fromkeys(r for budget in budgets for r in budget.reasons or ()):
        if reason not in BUDGET_REASONS:
            similar = " and ".join(resolve_reason(reason))
            effect = f"its budget applies to {similar}" if similar else "the reason is ignored"
            yield _build("budget reason", reason, effect, BUDGET_REASONS)
    if (policy := disruption.consolidation_policy) not in _POLICIES:
        yield _build("consolidationPolicy", policy, "consolidation is off", _POLICIES)
    requirements = (r for r in pool.spec.template.spec.requirements if r.key == names.CAPACITY_TYPE)
    for value in dict.fromkeys(value for req in requirements for value in req.values):
        if value not in _CAPACITY_TYPES:
            yield _build("capacity type", value, "unmoor launches no such node", _CAPACITY_TYPES)


def _build(noun: str, value: str, effect: str, known: tuple[str, ...]) -> UnknownValue:
    message = f"{noun} {truncate_text(value)!r} is unknown: {effect}"
    # A name that extends a known one is more likely to be new than misspelled.
    candidates = (name for name in known if name not in value)
    return UnknownValue(message, names.closest_match(value, candidates))


@lru_cache(maxsize=256)
def resolve_reason(listed: str) -> tuple[str, ...]:
    """Return the known reasons that a budget limits by listing this one.

    Applying a budget to one more reason can only lower the number of disruptions.
    """
    closest = names.closest_match(listed, BUDGET_REASONS)
    return tuple(
        reason
        for reason, prefixes in _REASON_PREFIXES.items()
        if reason == closest or listed.lower().startswith(prefixes)
    )


def may_limit_disruption(path: str) -> bool:
    return path.startswith("spec.disruption.")


def describe_field(path: str) -> str:
    if may_limit_disruption(path):
        return f"{path} is unknown and may limit disruption, so no node of this pool is disrupted"
    return f"{path} is ignored: unmoor does not know this field"


def explain_holds(pool: NodePool) -> list[Message]:
    """Return a message for each unknown field that keeps all nodes of the pool."""
    paths = filter(may_limit_disruption, pool.unknown_fields)
    return [Message(describe_field(path), REMEDY) for path in paths]


def without_holds(pool: NodePool) -> NodePool:
    """Return the pool without the unknown values that stop unmoor, but not a newer Karpenter."""
    if pool.spec.disruption.consolidation_policy not in _POLICIES:
        policy = node_pool.WHEN_EMPTY_OR_UNDERUTILIZED
        pool = node_pool.with_disruption(pool, consolidation_policy=policy)
    requirements = pool.spec.template.spec.requirements
    known = tuple(req for req in requirements if req.operator in requirement.OPERATORS_V1)
    return replace(node_pool.with_claim_spec(pool, requirements=known), unknown_fields=())
