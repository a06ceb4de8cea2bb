"""Disruption settings of a scenario's Provisioners."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Sequence
from random import Random

from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.sim.manifests import Manifest

OVERSIZED_TYPES = ("c6i.8xlarge", "m5.8xlarge")
OVERSIZED_ONE_IN = 8


def _is_oversized(seed: int) -> bool:
    """Some scenarios start with oversized machines, for consolidation to replace."""
    return Random(f"swarm/dear/{seed}").randrange(OVERSIZED_ONE_IN) == 0


def oversized_types(seed: int, choices: Sequence[str]) -> tuple[str, ...]:
    """Return the oversized instance types for such a scenario, and () for any other."""
    return tuple(name for name in OVERSIZED_TYPES if name in choices) if _is_oversized(seed) else ()


def with_disruption_settings(seed: int, provisioners: Sequence[Manifest]) -> Iterator[Manifest]:
    """Add limits, consolidation, budgets and expiration to the Provisioners."""
    consolidated = _with_consolidation(seed, _with_limits(seed, provisioners))
    yield from _with_expiration(seed, _with_budgets(seed, consolidated))


def _with_limits(seed: int, provisioners: Sequence[Manifest]) -> Iterator[Manifest]:
    rng = Random(f"swarm/limits/{seed}")
    for ref, body in provisioners:
        cores = None if _is_oversized(seed) else rng.choice((None, None, 4, 16, 40))
        limits = {} if cores is None else {"limits": {"resources": {"cpu": str(cores)}}}
        yield ref, {**body, "spec": {**body["spec"], **limits}}


def _with_consolidation(seed: int, provisioners: Iterable[Manifest]) -> Iterator[Manifest]:
    """Sometimes enable consolidation on Provisioners without an emptiness TTL, or on all."""
    rng = Random(f"swarm/consolidation/{seed}")
    is_on, is_everywhere = rng.randrange(3) == 0, rng.randrange(2) == 0
    if _is_oversized(seed):
        is_on = is_everywhere = True
    for ref, body in provisioners:
        has_ttl = "ttlSecondsAfterEmpty" in body["spec"]
        if not is_on or (has_ttl and not is_everywhere):
            yield ref, body
            continue
        kept = {key: value for key, value in body["spec"].items() if key != "ttlSecondsAfterEmpty"}
        yield ref, {**body, "spec": {**kept, "consolidation": {"enabled": True}}}


NODE_BUDGETS: tuple[list[JSON], ...] = (
    [{"nodes": "1"}],
    [{"nodes": "0", "reasons": ["Underutilized"]}],
    [{"nodes": "34%"}, {"nodes": "3", "reasons": ["Empty"]}],
    [{"nodes": "0", "schedule": "10 * * * *", "duration": "30m"}],
    [{"nodes": "1", "reasons": ["Empty"], "schedule": "0 * * * *", "duration": "20m"}],
)
"""The disruption budgets that can be drawn."""
COOLDOWNS_S = {"5m": 300.0, "1h": 3600.0}
"""The workload cooldown values that can be drawn, in seconds."""


def _with_budgets(seed: int, provisioners: Iterable[Manifest]) -> Iterator[Manifest]:
    rng = Random(f"swarm/node budgets/{seed}")
    is_on = rng.randrange(3) == 0
    for ref, body in provisioners:
        budgets = rng.choice(NODE_BUDGETS)
        if not is_on or rng.randrange(3) == 0:
            yield ref, body
            continue
        budget_annotations = {names.BUDGETS: json.dumps(budgets)}
        yield ref, {**body, "metadata": {**body["metadata"], "annotations": budget_annotations}}


def draw_cooldown_setting(seed: int) -> dict[str, str]:
    """Return the workload cooldown setting, or {} for the default."""
    rng = Random(f"swarm/respect/{seed}")
    value = "5m" if _is_oversized(seed) else rng.choice((None, None, *COOLDOWNS_S))
    return {} if value is None else {"unmoor.movedWorkloadRespect": value}


def _with_expiration(seed: int, provisioners: Iterable[Manifest]) -> Iterator[Manifest]:
    rng = Random(f"swarm/expiration/{seed}")
    for ref, body in provisioners:
        ttl_s = rng.choice((None, None, None, 900, 1800))
        expiration = {} if ttl_s is None else {"ttlSecondsUntilExpired": ttl_s}
        yield ref, {**body, "spec": {**body["spec"], **expiration}}
