"""Validates unmoor's annotations on a NodePool.

| annotation | effect of an invalid value |
|---|---|
| ``unmoor.dev/budgets`` | no node is disrupted |
| ``unmoor.dev/windows`` | no node is disrupted |
| ``unmoor.dev/pace`` | no node is disrupted |
| ``unmoor.dev/rollout-topology-key`` | nodes are drained one at a time |
| ``unmoor.dev/rollout-deadline`` | no deadline applies |
| ``unmoor.dev/repair`` | no node is repaired |
| ``unmoor.dev/observe`` | treated as ``true`` |
| ``unmoor.dev/soft-taints`` | treated as ``false`` |
| ``unmoor.dev/surge-by-default`` | treated as ``false`` |
| ``unmoor.dev/surge-single-replicas`` | treated as ``false`` |
| ``unmoor.dev/surge-passes-pdbs`` | treated as ``false`` |
| ``unmoor.dev/paused`` | paused indefinitely |
| a misspelled or misplaced key | none |

Errors are reported on the NodePool. They never block provisioning.
"""

from collections.abc import Iterator, Mapping

from unmoor.drain.deadlines import rollout_deadline
from unmoor.model import handover, names
from unmoor.model.config.parsers import AUTO
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.key_mistakes import find_ignored_keys, list_pool_locations
from unmoor.model.state import pause
from unmoor.model.validation import FieldError, truncate_text
from unmoor.policy.budgets import budgets
from unmoor.policy.repair import node_health
from unmoor.policy.schedules import domains, pace, windows


def validate_annotations(node_pool: NodePool) -> tuple[FieldError, ...]:
    """Return the errors in these annotations, in the order of the table."""
    ignored = find_ignored_keys(node_pool.display_ref, list_pool_locations(node_pool))
    return (*validate_values(node_pool), *(key.error for key in ignored))


def validate_values(node_pool: NodePool) -> tuple[FieldError, ...]:
    errors = budgets.parse_budgets(node_pool)[1] + windows.parse_windows(node_pool)[1]
    errors += pace.parse_paces(node_pool)[1] + domains.validate_key(node_pool)
    errors += node_health.parse_rules(node_pool)[1]
    subject = node_pool.display_ref
    return errors + tuple(
        FieldError(subject, f"metadata.annotations[{key}]", truncate_text(value), problem, remedy)
        for key, value, problem, remedy in _find_problems(node_pool.metadata.annotations)
    )


def _find_problems(annotations: Mapping[str, str]) -> Iterator[tuple[str, str, str, str]]:
    value = annotations.get(names.OBSERVE, "")
    if value.strip().lower() not in {"", names.TRUE, names.FALSE}:
        remedy = f"use {names.TRUE}, or {names.FALSE} to allow disruption"
        yield names.OBSERVE, value, f"it is treated as {names.TRUE}", remedy
    value = annotations.get(names.SOFT_TAINTS, "")
    if value.strip().lower() not in {"", names.TRUE, names.FALSE, AUTO}:
        yield names.SOFT_TAINTS, value, "it is treated as false", "use true, false or auto"
    for mark in handover.SURGE_MARKS:
        value = annotations.get(mark, "")
        if value.strip().lower() not in {"", names.TRUE, names.FALSE}:
            yield mark, value, "it is treated as false", "use true or false"
    deadline = annotations.get(names.ROLLOUT_DEADLINE)
    if deadline is not None and rollout_deadline.parse(deadline) is None:
        yield names.ROLLOUT_DEADLINE, deadline, "no deadline applies", rollout_deadline.REMEDY
    value = annotations.get(names.PAUSED, "")
    if (parsed := pause.parse_pause(value)) is not None and parsed.parse_error:
        yield names.PAUSED, value, parsed.parse_error, pause.INVALID_TIME_REMEDY
