"""Explains the part that a node or a pod has in the partial drains of a running command."""

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.analysis.diagnosis import gates
from unmoor.analysis.diagnosis.schema import Explanation, GateCheck, GateResult
from unmoor.analysis.partial_drains import describe_partial_drain
from unmoor.drain.recovery import displaced_pods
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, PartialDrain
from unmoor.model.formatting import format_cost, format_names, parse_usd
from unmoor.model.state.snapshot import View
from unmoor.policy.commands.placement_accuracy import resolve_node_name

GATE = "partial drain"


def add_to_node(view: View, node: Node, report: Explanation) -> Explanation:
    """Say if pods leave the node to make room, or if its own pods wait for such room."""
    notes = []
    for command, drain in _list_unfinished(view):
        if drain.node.uid == node.uid:
            answer = (
                f"Node {node.name} stays, and is being partly drained to make room: see unmoor "
                f"explain disruption/{command.name}"
            )
            report = replace(report, outcome="stays", answer=answer, because=(), unplaced=())
            total = sum(not pod.is_terminal for pod in view.pods_on(node.name))
            leaving = len(displaced_pods.list_present(view, [drain]))
            facts = report.facts | {"pods": f"{total}, of which {leaving} must make room"}
            report = replace(report, facts=facts, moves=_get_destinations(view, command, drain))
        if drain.node.uid == node.uid or any(ref.uid == node.uid for ref in command.nodes):
            notes.append(_build_gate(command, drain))
    if node.partial_drain:
        message = f"the taint {names.MAKING_ROOM} keeps new pods off while the evicted ones move"
        remedy = (
            "if neither unmoor nor unmoor apply is running, run kubectl taint node "
            f"{node.name} {names.MAKING_ROOM}-"
        )
        notes.append(GateCheck(GATE, GateResult.INFO, message, remedy="" if notes else remedy))
    return replace(report, because=(*notes, *report.because))


def add_to_pod(view: View, pod: Pod, report: Explanation) -> Explanation:
    """Say if the pod is evicted to make room, or if room is made for it."""
    name = "/".join(pod.key)
    for command, drain in _list_unfinished(view):
        if drain.pods.get(name) == pod.uid:
            state = "has been evicted" if pod.is_deleting else "is to be evicted"
            answer = f"Pod {name} {state} to make room on node {drain.node.name}."
        elif name in drain.room_for:
            answer = f"Pod {name} is to move to node {drain.node.name} once there is room."
        else:
            continue
        # The pod's own report simulates the removal of its node, without the partial drain.
        sections = tuple(
            replace(section, gates=tuple(g for g in section.gates if g.name != gates.PLACEMENT))
            for section in report.sections
        )
        failures = [gate for section in sections for gate in section.failures]
        return replace(
            report,
            outcome="movable" if report.outcome == "blocking" and not failures else report.outcome,
            answer=answer,
            because=(_build_gate(command, drain), *failures),
            sections=sections,
            moves=_get_destinations(view, command, drain),
            unplaced=(),
        )
    return report


def list_command_gates(command: Disruption) -> Iterator[GateCheck]:
    for drain in command.spec.partial_drains:
        name = drain.node.name
        if cause := command.status.excluded.get(name):
            message = f"the partial drain of {name}: {cause.message}"
            yield GateCheck("excluded", GateResult.REFUSE, message, str(cause.reason))
        else:
            action = describe_partial_drain(name, drain.pods, drain.room_for)
            yield GateCheck(GATE, GateResult.INFO, f"its plan {action}")


def _list_unfinished(view: View) -> Iterator[tuple[Disruption, PartialDrain]]:
    return (
        (c, drain) for c in view.disruptions_with_partial_drains() for drain in c.partial_drains
    )


def _build_gate(command: Disruption, drain: PartialDrain) -> GateCheck:
    action = describe_partial_drain(drain.node.name, drain.pods, drain.room_for)
    removed = format_names([node.name for node in command.nodes]) or "no node"
    saving = parse_usd(command.spec.saving_per_hour)
    result = f", which saves {format_cost(saving)}" if saving else ""
    message = f"{command.name} first {action}. It then removes {removed}{result}"
    return GateCheck(GATE, GateResult.INFO, message, evidence={"disruption": command.name})


def _get_destinations(view: View, command: Disruption, drain: PartialDrain) -> dict[str, str]:
    return {
        pod: resolve_node_name(view, to) or to
        for to, pods in command.spec.moves.items()
        for pod in pods
        if pod in drain.pods or pod in drain.room_for
    }
