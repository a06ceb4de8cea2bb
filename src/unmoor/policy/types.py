"""Candidates, commands and proposals: the types that all disruption methods share.

A candidate is a node that may be disrupted. A command removes some candidates and may launch
replacements first. A pass proposes one command; other candidates get a verdict that they must wait.
"""

import traceback
from collections.abc import Iterable, Mapping
from datetime import datetime
from itertools import chain

import msgspec

from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import DisruptedNode, PartialDrain
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import object_ref
from unmoor.model.message import Message, join_clauses
from unmoor.model.validation import truncate_text
from unmoor.steps.verdict import Ends, Hold, Method, Reason, Scope, Verdict

BLOCKED_EVENT = "DeprovisioningBlocked"
MAX_COMMAND_NODES = 1_000
"""Caps the nodes per command, since one Disruption object must list them all."""
MAX_BATCH_NODES = 100
"""The most non-empty nodes in a rolling replacement. One failed launch cancels all of them."""
MAX_SUMMARY_NODES = 2
"""Number of nodes named in a command's summary. The others are counted."""


class Candidate(msgspec.Struct, frozen=True, gc=False):
    """A node that may be disrupted. ``pods`` are those that make it non-empty."""

    node: Node
    node_claim: NodeClaim
    node_pool: NodePool
    pods: tuple[Pod, ...] = ()

    @property
    def identity(self) -> DisruptedNode:
        return DisruptedNode(
            name=self.node.name,
            uid=self.node.uid,
            node_claim=self.node_claim.name,
            node_claim_uid=self.node_claim.uid,
        )

    @property
    def tie_breaker(self) -> tuple[float, str]:
        """Orders otherwise equal candidates: recent replacements last, then by name."""
        return self.node_claim.replacement_since, self.node.name


class CandidateResult(msgspec.Struct, frozen=True, gc=False):
    """One method's result for one node. If ``candidate`` is None, the verdicts say why.

    ``other_verdicts`` lists further blockers, so that no reason hides another.
    """

    verdict: Verdict
    candidate: Candidate | None = None
    other_verdicts: tuple[Verdict, ...] = ()

    @property
    def verdicts(self) -> tuple[Verdict, ...]:
        return (self.verdict, *self.other_verdicts)


class CandidateScan(msgspec.Struct, frozen=True):
    """One method's results for all nodes, sorted by node name."""

    method: Method
    results: tuple[CandidateResult, ...]

    @property
    def candidates(self) -> tuple[Candidate, ...]:
        """The nodes that the method should disrupt and that nothing blocks."""
        return tuple(result.candidate for result in self.results if result.candidate is not None)

    def with_verdicts(self, verdicts: Mapping[str, Verdict]) -> CandidateScan:
        """Return a copy in which the candidates in ``verdicts``, keyed by node UID, are
        rejected.
        """
        if not verdicts:
            return self
        results = tuple(
            CandidateResult(verdicts[result.candidate.node.uid])
            if result.candidate is not None and result.candidate.node.uid in verdicts
            else result
            for result in self.results
        )
        return CandidateScan(self.method, results)


class RemovalRejection(msgspec.Struct, frozen=True):
    """Why nodes cannot be removed: the reason, message and evidence for a verdict.

    ``nodes`` names those without which the others might be removable. ``cause``, ``detail``,
    ``remedy`` and ``note`` are the parts of a ``Message``. Only reports show ``report_remedy``.
    """

    reason: Reason
    cause: str
    evidence: dict[str, str] = {}
    nodes: frozenset[str] = frozenset()
    detail: str = ""
    remedy: str = ""
    note: str = ""
    report_remedy: str = ""

    @classmethod
    def from_message(
        cls, reason: Reason, message: Message, evidence: Mapping[str, str] = {}
    ) -> RemovalRejection:
        return cls(
            reason,
            message.cause,
            {**evidence},
            detail=message.detail,
            remedy=message.remedy,
            note=message.note,
        )

    @property
    def parts(self) -> Message:
        return Message(self.cause, self.remedy, self.detail, self.note)

    @property
    def message(self) -> str:
        return str(self.parts)

    def with_note(self, note: str) -> RemovalRejection:
        """Return the rejection with a further clause at the end of its message."""
        return msgspec.structs.replace(self, note=join_clauses(self.note, note))

    def to_hold(self, ends: Ends, report_remedy: str = "", *, has_event: bool = True) -> Hold:
        """Return the rejection as a hold with the same message.

        If that has no remedy, reports show ``report_remedy``.
        """
        until = self.evidence.get("until")
        return Hold(
            self.reason,
            self.cause,
            self.remedy or report_remedy,
            ends,
            datetime.fromisoformat(until) if until else None,
            {**self.evidence},
            detail=self.detail,
            note=self.note,
            omits_remedy=not self.remedy,
            has_event=has_event,
        )


class Command(msgspec.Struct, frozen=True, kw_only=True):
    """Nodes to disrupt together.

    ``plan`` holds the pod placements and the replacements. ``saving_usd_per_h`` is None if a price
    is unknown or the saving was not computed. If the text of ``reason`` states a saving, ``cause``
    is the same text without it. ``trigger``, ``is_repack`` and ``next_nodes`` are as in a
    Disruption's spec. In a plan, the trigger of a termination says who deletes the nodes.
    """

    method: Method
    reason: str
    nodes: tuple[DisruptedNode, ...]
    plan: SchedulingResult = SchedulingResult()
    saving_usd_per_h: float | None = None
    cause: str = ""
    trigger: str = ""
    is_repack: bool = False
    next_nodes: tuple[str, ...] = ()
    partial_drains: tuple[PartialDrain, ...] = ()
    """The pods of these nodes are evicted first, and come first in ``plan.placements``."""

    @property
    def action(self) -> str:
        """``<method>/delete`` or ``<method>/replace``, as used in metrics and reasons."""
        return f"{self.method}/{'replace' if self.replacements else 'delete'}"

    @property
    def drained_nodes(self) -> tuple[DisruptedNode, ...]:
        """The nodes that go, followed by those that are partly drained."""
        return (*self.nodes, *(drain.node for drain in self.partial_drains))

    @property
    def replacements(self) -> tuple[NewNodeClaim, ...]:
        """The NodeClaims that must be ready before any node is deleted."""
        return self.plan.node_claims

    @property
    def summary(self) -> str:
        """The nodes as one table cell, since ``kubectl`` shows only a list's first item."""
        named = ", ".join(node.name for node in self.nodes[:MAX_SUMMARY_NODES])
        more = len(self.nodes) - MAX_SUMMARY_NODES
        return f"{named} and {more} more" if more > 0 else named


class Proposal(msgspec.Struct, frozen=True):
    """What the disruption methods propose in one pass. ``command`` is None if there is nothing to
    do.

    ``eligible`` is the number of candidates for each method that ran.
    """

    command: Command | None = None
    verdicts: tuple[Verdict, ...] = ()
    eligible: dict[Method, int] = {}


def build_proposal(
    scan: CandidateScan,
    chosen: Iterable[Candidate],
    reason: str,
    plan: SchedulingResult = SchedulingResult(),
    saving_usd_per_h: float | None = None,
    cause: str = "",
) -> Proposal:
    """Propose a command for the ``chosen`` candidates, with verdicts for all nodes."""
    nodes = tuple(candidate.identity for candidate in chosen)[:MAX_COMMAND_NODES]
    eligible = {scan.method: len(scan.candidates)}
    if not nodes:
        all_verdicts = tuple(chain.from_iterable(result.verdicts for result in scan.results))
        return Proposal(verdicts=all_verdicts, eligible=eligible)
    command = Command(
        method=scan.method,
        reason=reason,
        nodes=nodes,
        plan=plan,
        saving_usd_per_h=saving_usd_per_h,
        cause=cause,
    )
    chosen_uids = {node.uid for node in nodes}
    verdicts = (
        result.verdicts
        if result.candidate is None or result.candidate.node.uid in chosen_uids
        else (_next_command_verdict(result.candidate, command),)
        for result in scan.results
    )
    return Proposal(command, tuple(chain.from_iterable(verdicts)), eligible)


def reject_candidate(
    candidate: Candidate,
    method: Method,
    reason: Reason,
    message: Message | str,
    **evidence: str | float,
) -> Verdict:
    """Return a verdict that the method does not disrupt this node."""
    return Verdict(
        subject=object_ref(candidate.node),
        method=method,
        reason=reason,
        message=str(message),
        parts=message if isinstance(message, Message) else None,
        evidence={**evidence},
    )


def build_blocked_verdict(
    node: Node,
    node_claim: NodeClaim,
    method: Method,
    reason: Reason,
    parts: Message,
    **evidence: str,
) -> Verdict:
    """Return a verdict that is published as an event on the Node and the NodeClaim."""
    return Verdict(
        subject=object_ref(node),
        method=method,
        reason=reason,
        message=f"{method} is blocked: {parts}",
        parts=parts,
        evidence={"machine": node_claim.name, **evidence},
        event=BLOCKED_EVENT,
        also_publish_on=(object_ref(node_claim),),
    )


def block_candidate(candidate: Candidate, method: Method, rejection: RemovalRejection) -> Verdict:
    node, node_claim = candidate.node, candidate.node_claim
    return build_blocked_verdict(
        node, node_claim, method, rejection.reason, rejection.parts, **rejection.evidence
    )


def to_verdict(candidate: Candidate, method: Method, hold: Hold) -> Verdict:
    """Return the verdict that reports a hold for one node."""
    subject, claim, parts = object_ref(candidate.node), candidate.node_claim, hold.parts
    if not hold.has_event:
        return Verdict(
            subject=subject,
            method=method,
            reason=hold.reason,
            message=str(parts),
            parts=parts,
            evidence=hold.evidence,
            hold=hold,
        )
    return Verdict(
        subject=subject,
        method=method,
        reason=hold.reason,
        message=f"{method} is blocked: {parts}",
        parts=parts,
        evidence={"machine": claim.name, **hold.evidence},
        event="" if hold.is_routine else BLOCKED_EVENT,
        is_warning=hold.is_warning,
        also_publish_on=(object_ref(claim),),
        hold=hold,
    )


def accept_candidate(
    candidate: Candidate, method: Method, reason: Reason, message: str, **evidence: str | float
) -> Verdict:
    """Return a verdict that the method should disrupt this node."""
    verdict = reject_candidate(candidate, method, reason, message, **evidence)
    return msgspec.structs.replace(verdict, is_blocking=False)


def _next_command_verdict(candidate: Candidate, command: Command) -> Verdict:
    name = candidate.node.name
    message = f"node {name} is waiting for the command that disrupts {command.summary} to finish"
    return reject_candidate(candidate, command.method, Reason.AWAITING_NEXT_COMMAND, message)


def build_failure(rule: str, scope: Scope, error: Exception) -> Hold:
    """Return the hold that stands in for the result of a check that has raised an error."""
    frame, line = [*traceback.walk_tb(error.__traceback__)][-1]
    cause = (
        f"the rule {rule} failed with {truncate_text(repr(error))} "
        f"in {frame.f_globals.get('__name__')}, line {line}"
    )
    remedy = "report this as a bug of unmoor"
    return Hold(
        Reason.RULE_FAILED,
        cause,
        remedy,
        Ends.BY_USER,
        is_warning=True,
        may_wait=False,
        scope=scope,
        rule=rule,
    )
