"""Adds to an explanation that no controller would act on its pool, or launch a node for its pod."""

from msgspec.structs import replace

from unmoor.analysis.diagnosis.causes import build_cause_gate
from unmoor.analysis.diagnosis.schema import Explanation, GateCheck, GateResult, GateSection
from unmoor.analysis.explain import drains
from unmoor.analysis.status.setup import Setup, find_stopped_provisioner, list_problems
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View


def add_problems(
    report: Explanation, subject: object, view: View, moment: Moment, setup: Setup
) -> Explanation:
    """The outcome of a node stays what a controller would decide, if one can run."""
    if isinstance(subject, Node):
        report = drains.add_to_node(report, subject, view, moment, setup)
    elif isinstance(subject, Pod):
        report = drains.add_to_pod(report, subject, view, moment, setup)
    if isinstance(subject, Pod) and report.outcome in {"placeable", "not-provisioned"}:
        return _add_stopped_provisioner(
            report, subject, find_stopped_provisioner(view, moment, setup)
        )
    if not isinstance(subject, Node | NodeClaim | NodePool):
        return report
    pool = subject.name if isinstance(subject, NodePool) else subject.node_pool_name
    own = (problem for problem in list_problems(view, moment, setup) if pool in problem.pools)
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


def _add_stopped_provisioner(report: Explanation, pod: Pod, stopped: Message | None) -> Explanation:
    if stopped is None or not pod.is_unschedulable:
        return report
    check = build_cause_gate("launch", stopped)
    return replace(
        report,
        outcome="not-provisioned",
        answer=f"Pod {'/'.join(pod.key)} is pending, and {stopped.cause}.",
        because=(check,),
        sections=(*report.sections, GateSection("Installation", (check,))),
    )
