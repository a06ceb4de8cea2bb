"""Adds to an explanation that no controller would act on its pool."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from unmoor.analysis.diagnosis.schema import Explanation, GateCheck, GateResult, GateSection
from unmoor.analysis.status.schema import SetupProblem
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool


def add_problems(
    report: Explanation, subject: object, problems: Iterable[SetupProblem]
) -> Explanation:
    """The outcome of a node stays what a controller would decide."""
    if not isinstance(subject, Node | NodeClaim | NodePool):
        return report
    pool = subject.name if isinstance(subject, NodePool) else subject.node_pool_name
    own = (problem for problem in problems if pool in problem.pools)
    checks = tuple(GateCheck(p.kind, GateResult.REFUSE, p.cause, remedy=p.remedy) for p in own)
    if not checks:
        return report
    return replace(
        report,
        outcome="restricted" if isinstance(subject, NodePool) else report.outcome,
        answer=f"Nothing disrupts pool {pool}, because {checks[0].message}. {report.answer}",
        because=(*checks, *report.because),
        sections=(*report.sections, GateSection("Installation", checks)),
    )
