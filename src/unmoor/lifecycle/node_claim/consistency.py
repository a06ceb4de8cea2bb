"""Consistency checks between a NodeClaim and its node. They report and never repair.

*Termination*: a PDB blocks the drain of a deleted NodeClaim. *NodeShape*: the node has much less of
a resource than was launched, or lacks it.
"""

from collections.abc import Callable

import msgspec

from unmoor.drain import pods
from unmoor.drain.pdbs.pdb_checks import describe_pdb_block, get_pdbs, is_pdb_exhausted
from unmoor.model import resources
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.quantity import QuantityError
from unmoor.model.state.ownership import is_managed_node_claim
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import AnyEffect, MetricSample, publish
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

MIN_CAPACITY_RATIO = 0.9
"""A node with less than this share of its NodeClaim's capacity is reported."""


class Memory(msgspec.Struct, frozen=True):
    """When the NodeClaim was last checked (monotonic)."""

    checked_at: float


class ConsistencyIssue(msgspec.Struct, frozen=True):
    """A failed check. ``check`` is the metric label."""

    check: str
    message: str
    is_routine: bool = False


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    node_claim = view.node_claim(key)
    if (
        node_claim is None
        or not is_managed_node_claim(node_claim, view.identity)
        or not node_claim.provider_id
    ):
        return Step()
    interval_s = view.settings.timing.consistency_check_interval_s
    if memory is not None and moment.mono < memory.checked_at + interval_s:
        return Step(memory=memory, wake_at=memory.checked_at + interval_s)
    nodes = view.nodes_by_provider_id(node_claim.provider_id)
    issues = []
    if len(nodes) == 1:
        issues = [issue for check in CHECKS for issue in check(view, node_claim, nodes[0], moment)]
    verdicts = tuple(_to_verdict(node_claim, issue) for issue in issues)
    effects: list[AnyEffect] = []
    for issue, verdict in zip(issues, verdicts, strict=True):
        metrics = (MetricSample("consistency_errors", {"check": issue.check}),)
        effects += [msgspec.structs.replace(event, metrics=metrics) for event in publish(verdict)]
    return Step(tuple(effects), Memory(moment.mono), verdicts, moment.after(interval_s))


def _to_verdict(node_claim: NodeClaim, issue: ConsistencyIssue) -> Verdict:
    return Verdict(
        subject=object_ref(node_claim),
        method=Method.LIFECYCLE,
        reason=Reason.INCONSISTENT,
        message=issue.message,
        evidence={"check": issue.check},
        event="FailedConsistencyCheck",
        is_warning=True,
        is_routine=issue.is_routine,
    )


def check_termination(
    view: View, node_claim: NodeClaim, node: Node, moment: Moment
) -> list[ConsistencyIssue]:
    """Report a PDB that blocks the drain of a deleted NodeClaim."""
    if not node_claim.is_deleting:
        return []
    timeouts = pods.get_stuck_timeouts(view)
    for pod in pods.filter_counted(view.pods_on(node.name), moment, timeouts):
        blocking = tuple(pdb for pdb in get_pdbs(view, pod) if is_pdb_exhausted(pdb, pod))
        if blocking:
            return [
                ConsistencyIssue(
                    "Termination",
                    f"cannot drain: {describe_pdb_block(view, pod, blocking)}",
                    # The drain itself warns if such a PDB does not recover.
                    is_routine=not any(pdb.needs_all_pods for pdb in blocking),
                )
            ]
    return []


def check_node_shape(
    view: View, node_claim: NodeClaim, node: Node, moment: Moment
) -> list[ConsistencyIssue]:
    """Report resources that the node lacks or has too little of."""
    del view, moment
    if node_claim.is_deleting or not node_claim.is_initialized:
        return []
    issues = []
    for name in sorted(node_claim.status.capacity):
        try:
            expected = resources.parse_amount(name, node_claim.status.capacity[name])
            actual = resources.parse_amount(name, node.status.capacity.get(name, 0))
        except QuantityError as error:
            issues.append(ConsistencyIssue("NodeShape", f"resource {name}: {error}"))
            continue
        if expected > 0 and name not in node.status.capacity:
            issues.append(ConsistencyIssue("NodeShape", f"node {node.name} reports no {name}"))
        elif expected > 0 and actual < MIN_CAPACITY_RATIO * expected:
            issues.append(
                ConsistencyIssue(
                    "NodeShape",
                    f"node {node.name} has {actual / expected:.1%} of the {name} that its "
                    f"{node_claim.terms.claim_noun} was launched with "
                    f"({resources.humanize(name, actual)} of "
                    f"{resources.humanize(name, expected, up=True)})",
                )
            )
    return issues


CHECKS: tuple[Callable[[View, NodeClaim, Node, Moment], list[ConsistencyIssue]], ...] = (
    check_termination,
    check_node_shape,
)
