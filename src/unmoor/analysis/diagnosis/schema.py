"""The output schema of ``unmoor explain -o json``.

A gate is one named check that an object passes or fails, such as "PDBs". It is not a feature gate.
"""

from datetime import datetime
from enum import StrEnum

from msgspec.structs import force_setattr

from unmoor.analysis.plan.schema import PlanRisk, ReportStruct
from unmoor.steps.verdict import NOT_APPLICABLE_REASONS


class GateResult(StrEnum):
    """The result of a gate.

    ``skip`` means that it was not evaluated, because an earlier gate failed.
    """

    PASS = "pass"  # noqa: S105 - no password
    REFUSE = "refuse"
    SKIP = "skip"
    INFO = "info"


class GateCheck(ReportStruct):
    """One check. ``reason`` and ``evidence`` come from the controller's verdict.

    ``since`` is None if the cluster does not record it. ``until`` is when a failure expires.
    ``remedy`` is set unless the message includes one, or none would help. ``status`` is the result
    as the text shows it, which tells a method that does not apply from one that is blocked.
    ``summary`` stands for the message in a headline, where its details and remedy have no room.
    """

    name: str
    result: GateResult
    message: str = ""
    reason: str = ""
    remedy: str = ""
    since: datetime | None = None
    until: datetime | None = None
    evidence: dict[str, str | int | float | bool] = {}
    status: str = ""
    summary: str = ""

    def __post_init__(self) -> None:
        force_setattr(self, "summary", self.summary or self.message)
        status = "BLOCKED" if self.result is GateResult.REFUSE else str(self.result)
        force_setattr(self, "status", "n/a" if self.reason in NOT_APPLICABLE_REASONS else status)


class GateSection(ReportStruct):
    """Gates in evaluation order. ``method`` is "" if they apply to all methods."""

    title: str
    gates: tuple[GateCheck, ...]
    method: str = ""

    @property
    def failures(self) -> tuple[GateCheck, ...]:
        return tuple(gate for gate in self.gates if gate.result is GateResult.REFUSE)


class UnmetConstraint(ReportStruct):
    """One unmet constraint.

    ``short`` is the missing amount, in millicores, bytes or a count. It is 0 if the constraint is
    not about an amount.
    """

    constraint: str
    subject: str
    message: str
    short: int


class RejectedDestination(ReportStruct):
    """An existing or new node on which a pod does not fit."""

    destination: str
    missing: tuple[UnmetConstraint, ...]


class UnschedulablePod(ReportStruct):
    """A pod that fits nowhere. ``nodes_refusing`` counts the nodes that fail each constraint."""

    pod: str
    destinations: tuple[RejectedDestination, ...] = ()
    nodes_refusing: dict[str, int] = {}


class Explanation(ReportStruct):
    """The result of ``unmoor explain``.

    ``outcome`` is a keyword for scripts, ``answer`` a summary sentence, and ``because`` the gates
    that decided the outcome. ``moves`` maps ``namespace/name`` of each pod to its expected
    destination. ``risks`` are those of removing a node, as in a plan.
    """

    object: str
    outcome: str
    answer: str
    because: tuple[GateCheck, ...] = ()
    facts: dict[str, str] = {}
    sections: tuple[GateSection, ...] = ()
    moves: dict[str, str] = {}
    unplaced: tuple[UnschedulablePod, ...] = ()
    risks: tuple[PlanRisk, ...] = ()
