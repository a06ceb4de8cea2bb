"""Parses a pool's repair rules, the annotation ``unmoor.dev/repair``, and finds a node's faults.

A pool with the annotation also repairs nodes that never initialize or fail the cloud's status
checks. If the annotation is invalid, no node has a fault.
"""

import re
from collections.abc import Iterator, Sequence
from datetime import datetime
from functools import lru_cache, partial
from typing import NamedTuple

import msgspec

from unmoor.model import duration, names, spelling
from unmoor.model.annotation_lists import ListFormat
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.node_faults import HEALTHY_STATUS, reports_fault, shows_fault
from unmoor.model.device_resources import SERVES_EXTENDED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS, NODES
from unmoor.model.moment import Moment, add_seconds, to_utc
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.model.validation import FieldError, FieldProblem, truncate_text
from unmoor.steps.verdict import Method

FIELD = f"metadata.annotations[{names.REPAIR}]"
INITIALIZATION_TIMEOUT_S = 1800.0
STATUS_CHECK_TIMEOUT_S = 300.0
"""A reboot, or the cloud's own recovery of the instance, fails the checks for a few minutes."""
DELETED_BY_KARPENTER = (
    "its instance fails a status check, so Karpenter 1.12 and newer deletes it after 2m, with no "
    "replacement first"
)

_STATUSES = ("True", "False", "Unknown")
_CONDITION_TYPE = re.compile(r"[A-Za-z0-9][A-Za-z0-9_./-]{0,315}")
_EXAMPLE = '[{"type": "Ready", "status": "Unknown", "for": "30m"}]'


class _RuleSpec(msgspec.Struct, frozen=True):
    type: str
    status: str
    length: str = msgspec.field(name="for")


FORMAT = ListFormat(
    _RuleSpec,
    _EXAMPLE,
    {
        "type": lambda text: {name.lower(): name for name in HEALTHY_STATUS}.get(
            text.lower(), text
        ),
        "status": partial(spelling.normalize_choice, _STATUSES),
        "for": spelling.normalize_duration,
    },
)


class Rule(NamedTuple):
    """A node is due for repair once its condition has had this status for ``for_s``."""

    type: str
    status: str
    for_s: float


class Fault(NamedTuple):
    """What is wrong with a node. It is repaired once that has lasted for ``timeout_s``."""

    cause: str
    since: datetime
    timeout_s: float

    @property
    def due_at(self) -> datetime:
        return add_seconds(self.since, self.timeout_s)


def is_configured(node: Node, pool: NodePool | None) -> bool:
    """Return whether the node or its pool has an annotation for repair, valid or not."""
    has_rules = pool is not None and names.REPAIR in pool.metadata.annotations
    return has_rules or names.REPLACE in node.metadata.annotations


def parse_rules(pool: NodePool) -> tuple[tuple[Rule, ...], tuple[FieldError, ...]]:
    """Return the pool's rules, or else the errors in them."""
    rules, problems = _parse(pool.metadata.annotations.get(names.REPAIR, "[]"))
    return rules, tuple(
        FieldError(pool.display_ref, FIELD + path, truncate_text(value), problem, remedy)
        for path, value, problem, remedy in problems
    )


def is_enabled(pool: NodePool) -> bool:
    text = pool.metadata.annotations.get(names.REPAIR)
    return text is not None and not _parse(text)[1]


def find_fault(node: Node, pool: NodePool) -> Fault | None:
    """Return the fault that is due first by this pool's rules. A node that is starting has one."""
    if not is_enabled(pool):
        return None
    faults = _list_faults(node, parse_rules(pool)[0])
    return min(faults, key=lambda fault: fault.due_at, default=None)


def is_broken(node: Node, pool: NodePool | None) -> bool:
    """Return whether anything is known to be wrong with the node, even without repair rules."""
    return shows_fault(node) or (pool is not None and find_fault(node, pool) is not None)


def is_repair_of_broken(view: View, node: Node, method: str) -> bool:
    """``unmoor replace`` also runs as a repair, but a healthy node justifies no outage."""
    pool = view.node_pool(node.node_pool_name)
    return method == Method.REPAIR and (
        reports_fault(node) or bool(pool and find_fault(node, pool))
    )


def list_unhealthy(view: View) -> Iterator[str]:
    """Yield the names of the nodes that have a fault, however recent, or are to be replaced."""
    pools = {pool.name: pool for pool in view.sorted(NODE_POOLS) if is_enabled(pool)}
    for node in view.all(NODES).values():
        pool = pools.get(node.node_pool_name)
        is_faulty = is_replacement_requested(node) or (pool and find_fault(node, pool))
        if is_faulty and not view.is_gone(node):
            yield node.name


def is_unhealthy(view: View, node: Node) -> bool:
    """Return whether ``list_unhealthy`` yields the node."""
    pool = view.node_pool(node.node_pool_name)
    is_faulty = is_replacement_requested(node) or bool(pool and find_fault(node, pool))
    return is_faulty and not view.is_gone(node)


def is_replacement_requested(node: Node) -> bool:
    return spelling.get_word(node.metadata.annotations, names.REPLACE) == names.TRUE


def get_status_check_failure(node: Node) -> datetime | None:
    """Return since when the node's instance has been failing a status check."""
    try:
        since = datetime.fromisoformat(node.metadata.annotations[names.STATUS_CHECK_FAILED])
    except KeyError, ValueError:
        return None
    return to_utc(since) if since.tzinfo else None


def is_left_to_karpenter(view: View, node: Node, moment: Moment) -> bool:
    """Return whether Karpenter is expected to delete the node for a failed status check.

    A node that is still there when its repair is due shows that Karpenter does not read the checks.
    """
    if not get_mode(view.identity).karpenter_reads_status_checks:
        return False
    since = get_status_check_failure(node)
    return since is not None and moment.since_s(since) < STATUS_CHECK_TIMEOUT_S


def find_rules_matching_all(pool: NodePool, nodes: Sequence[Node]) -> Iterator[Rule]:
    """Yield the rules that may have the healthy status, since every node of several has it."""
    started = [node for node in nodes if node.is_initialized]
    if len(started) <= 1:
        return
    for rule in parse_rules(pool)[0]:
        if rule.type in HEALTHY_STATUS or rule.status == "Unknown":
            continue
        found = filter(None, (find_condition(n.status.conditions, rule.type) for n in started))
        if len(statuses := [c.status for c in found]) > 1 and set(statuses) == {rule.status}:
            yield rule


def _list_faults(node: Node, rules: tuple[Rule, ...]) -> Iterator[Fault]:
    if since := get_status_check_failure(node):
        yield Fault("its instance fails a status check", since, STATUS_CHECK_TIMEOUT_S)
    # Karpenter waits in vain for an extended resource that a DRA driver serves, but the node works.
    if not (node.is_initialized or SERVES_EXTENDED in node.status.allocatable):
        # The conditions of a node that is starting do not mean that it is broken.
        if since := node.metadata.creation_timestamp:
            yield Fault("it has not initialized", since, INITIALIZATION_TIMEOUT_S)
        return
    for rule in rules:
        condition = find_condition(node.status.conditions, rule.type)
        if condition and condition.status == rule.status and condition.last_transition_time:
            cause = f"its condition {rule.type} is {rule.status}"
            yield Fault(cause, condition.last_transition_time, rule.for_s)


@lru_cache(maxsize=1024)
def _parse(text: str) -> tuple[tuple[Rule, ...], tuple[FieldProblem, ...]]:
    specs, problems = FORMAT.parse(text, _validate)
    return tuple(Rule(s.type, s.status, duration.parse(s.length)) for s in specs), problems


def _validate(spec: _RuleSpec) -> Iterator[FieldProblem]:
    if not _CONDITION_TYPE.fullmatch(spec.type):
        yield "type", spec.type, "it is not a condition type", 'use one such as "Ready"'
    if spec.status not in _STATUSES:
        yield "status", spec.status, "unknown status", 'use "True", "False" or "Unknown"'
    elif HEALTHY_STATUS.get(spec.type) == spec.status:
        others = " or ".join(f'"{status}"' for status in _STATUSES if status != spec.status)
        yield "status", spec.status, "every healthy node has it", f"use {others}"
    try:
        is_positive = duration.parse(spec.length) > 0
    except duration.DurationError:
        is_positive = False
    if not is_positive:
        yield "for", spec.length, "it is not a positive duration", 'use one such as "30m"'
