"""Puts the drains of other clients first in the explanation of a node or a pod.

Where unmoor removes no node, it also leaves out what the disruption methods would do.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from unmoor.analysis.diagnosis import gates, outage
from unmoor.analysis.diagnosis.schema import Explanation, GateCheck, GateResult, GateSection
from unmoor.analysis.status.drains import DrainBlocker, list_blockers
from unmoor.analysis.status.setup import Setup
from unmoor.analysis.status.webhook import is_protecting
from unmoor.drain.facts.floor import describe_workload
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View

DRAIN_GATE = "drain"
_POD_GATES = frozenset({"kind", "floor", gates.PDBS})
"""These apply to any drain. The other gates of a pod concern unmoor's commands."""


def find_blockers(view: View, moment: Moment, setup: Setup) -> list[DrainBlocker]:
    return list_blockers(view, moment, has_webhook=is_protecting(setup.installation, moment.wall))


def to_gates(blockers: Iterable[DrainBlocker]) -> tuple[GateCheck, ...]:
    messages = (blocker.message for blocker in blockers)
    return tuple(
        GateCheck(DRAIN_GATE, GateResult.REFUSE, m.cause, remedy=m.remedy) for m in messages
    )


def add_to_node(
    report: Explanation, node: Node, view: View, moment: Moment, setup: Setup
) -> Explanation:
    if view.is_gone(node) or node.is_deleting:
        return report
    if not setup.may_disrupt(view):
        report = _drop_methods(report, node, view, moment)
    found = to_gates(b for b in find_blockers(view, moment, setup) if b.pod.node_name == node.name)
    if not found:
        return report
    others = (gate for gate in report.because if gate.result is GateResult.REFUSE)
    return replace(
        report,
        answer=_to_sentence(found[0].message),
        because=(*found, *(gate for gate in others if gate.name != gates.PDBS)),
        sections=(GateSection(f"Drain of {node.name}", found), *report.sections),
    )


def _drop_methods(report: Explanation, node: Node, view: View, moment: Moment) -> Explanation:
    answer = (
        f"{_describe_node(node)} `unmoor impact {node.name}` shows what a drain would do to its "
        "workloads."
    )
    state = outage.get_outage_state(node)
    return Explanation(
        object=report.object,
        outcome="unmanaged",
        answer=f"Node {node.name} {state.description}." if state else answer,
        because=outage.explain_node_outage(view, moment, node) if state else (),
        facts={key: text for key, text in report.facts.items() if key not in {"cost", "owner"}},
    )


def _describe_node(node: Node) -> str:
    if node.is_cordoned_or_tainted:
        return f"Node {node.name} is cordoned."
    return f"Node {node.name} is not being drained, and unmoor removes no node in this cluster."


def add_to_pod(
    report: Explanation, pod: Pod, view: View, moment: Moment, setup: Setup
) -> Explanation:
    if (node := view.node(pod.node_name)) is None or report.outcome == "stuck":
        return report
    if not setup.may_disrupt(view):
        report = replace(report, facts=report.facts | {"node": _describe_node(node)})
        report = report if pod.is_released else _drop_holds(report, pod)
    workload = describe_workload(view, pod)
    found = to_gates(
        blocker
        for blocker in find_blockers(view, moment, setup)
        if blocker.pod.node_name == pod.node_name
        if blocker.pod.uid == pod.uid
        or (blocker.is_held and describe_workload(view, blocker.pod) == workload)
    )
    if not found:
        return report
    outcome = report.outcome if pod.is_released else "blocking"
    return replace(report, outcome=outcome, answer=_to_sentence(found[0].message), because=found)


def _drop_holds(report: Explanation, pod: Pod) -> Explanation:
    """Only a PDB blocks the drain of another client."""
    kept = tuple(
        gate for section in report.sections for gate in section.gates if gate.name in _POD_GATES
    )
    section, name = GateSection("Pod", kept), "/".join(pod.key)
    if report.outcome == "blocking" and not section.failures:
        answer = f"Pod {name} can be evicted, and no PDB blocks it."
        report = replace(report, outcome="movable", answer=answer)
    return replace(report, because=section.failures, sections=(section,), unplaced=())


def _to_sentence(cause: str) -> str:
    return f"{cause[0].upper()}{cause[1:].rstrip('.')}."
