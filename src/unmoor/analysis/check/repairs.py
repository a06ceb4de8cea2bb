"""Checks for nodes that are due for repair, but stay."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.analysis.explain.focus import FocusedContext
from unmoor.analysis.kept_nodes import NOT_BLOCKERS
from unmoor.policy.methods import repair
from unmoor.policy.verdict import Reason

_BRIEF = frozenset({Reason.COMMAND_RUNNING, Reason.NOMINATED, Reason.REPAIR_QUEUED})


def check_blocked(cluster: CheckContext) -> Iterator[Finding]:
    due = set()
    for candidate in chain.from_iterable(cluster.managed.values()):
        name = candidate.node.name
        if not repair.should_disrupt(candidate, cluster.moment).is_blocking:
            due.add(name)
        elif problem := repair.describe_malformed_request(candidate.node):
            fix = repair.REQUEST_REMEDY
            yield cluster.make_finding("repair-blocked", f"node/{name}", problem, fix, [name])
    if not due:
        return
    nodes = filter(None, map(cluster.view.node, sorted(due)))
    for verdict in repair.propose(FocusedContext(cluster.view, cluster.moment, nodes)).verdicts:
        name = verdict.subject.name
        if name in due and verdict.is_blocking and verdict.reason not in NOT_BLOCKERS | _BRIEF:
            due.remove(name)
            message = f"it is due for repair, but {verdict.cause or verdict.message}"
            fix = f"run unmoor explain node/{name} to see every blocker and its remedy"
            yield cluster.make_finding("repair-blocked", f"node/{name}", message, fix, [name])
