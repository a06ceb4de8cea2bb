"""Does a command of a saved plan still hold? The controller's gates, and the plan's own limits.

Must not: choose other nodes or instance types than the plan names.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from math import inf

import msgspec
from msgspec.structs import replace

from unmoor.engine.plan import Plan as Placement
from unmoor.engine.sites import all_sold
from unmoor.lifecycle import commitment, doubtful
from unmoor.lifecycle.planning.document import Plan, Replacement
from unmoor.model import resources
from unmoor.model.disruption import DisruptedNode, Disruption, DisruptionPhase, DisruptionSpec
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.machine import Machine
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.requirement import Requirements
from unmoor.model.snapshot import View
from unmoor.model.wording import counted
from unmoor.policy import (
    brakes,
    holding,
    methods,
    pods,
    protection,
    rolling,
    second_thoughts,
    stranding,
)
from unmoor.policy.command import Candidate, Command
from unmoor.policy.look import Look
from unmoor.policy.removal import Removal
from unmoor.policy.simulation import Outcome, Simulation
from unmoor.policy.verdict import Reason, Verdict

GENERATE_NAME_CHARS = 58
"""The API server cuts ``generateName`` to this length."""
_SUFFIXES = {"StatefulSet": "[0-9]+", "Job": "([0-9]+-)?[a-z0-9]+"}
TRANSIENT = frozenset(
    {
        Reason.NOMINATED,
        Reason.TTL_RUNNING,
        Reason.NOT_EMPTY,
        Reason.NOT_EXPIRED,
        Reason.NOT_WORTH_IT,
        Reason.BUDGET,
        Reason.BUDGET_SPENT,
        Reason.AT_LIMIT,
    }
)


class Refusal(Exception):
    """An assumption does not hold. ``is_transient``: time alone may change that."""

    def __init__(self, *reasons: str, is_transient: bool = False) -> None:
        """Each reason is a sentence."""
        super().__init__("; ".join(reasons))
        self.reasons, self.is_transient = reasons, is_transient


def check_cluster(view: View, plan: Plan) -> None:
    """Raise Refusal unless the cluster has or had the plan's nodes, or is as the plan leaves it."""
    named = [ref for one in plan.commands for ref in one.node_refs]
    known = {node.uid for one in view.sorted(DISRUPTIONS) for node in one.spec.nodes}
    namesakes = {node.uid for ref in named if (node := view.node(ref.name))}
    if any(ref.uid in known or ref.uid in namesakes for ref in named):
        return
    kept = (one for one in plan.nodes if one.removed_by is None and not one.is_new)
    if namesakes or not any(view.node(one.name) for one in kept):
        raise Refusal(
            "no node of the plan is here by name and uid: it was made for another cluster, or "
            "from an anonymised dump; check --context"
        )


def nodes_left(view: View, plan: Plan, number: int) -> list[Node]:
    """Return the real nodes of a command that still exist. Raises Refusal for a namesake."""
    found = []
    removed = {node.uid for one in records_of(view, plan, number) for node in one.nodes}
    for ref in _resolved(view, plan, number):
        if (node := view.node(ref.name)) is None:
            continue
        if node.uid == ref.uid:
            found.append(node)
        elif ref.uid not in removed:  # names that follow from addresses are used again
            raise Refusal(f"node {ref.name} was recreated: its uid is {node.uid}, not {ref.uid}")
    return found


def records_of(view: View, plan: Plan, number: int) -> list[Disruption]:
    """Return the Disruptions that run or have succeeded with any of this command's nodes."""
    wanted = {ref.machine_uid for ref in _resolved(view, plan, number)}
    return [
        one
        for one in view.sorted(DISRUPTIONS)
        if one.is_running or one.phase is DisruptionPhase.SUCCEEDED
        if any(node.machine_uid in wanted for node in one.spec.nodes)
    ]


def record_of(view: View, plan: Plan, number: int) -> Disruption | None:
    """Return the Disruption that runs or ran with this command's nodes, whoever created it."""
    wanted = {ref.machine_uid for ref in _resolved(view, plan, number)}
    alike = (
        one
        for one in view.sorted(DISRUPTIONS)
        if one.is_running or one.phase is DisruptionPhase.SUCCEEDED
        if {node.machine_uid for node in one.spec.nodes} == wanted
        and len(one.spec.replacements) == len(plan.commands[number].replacements)
    )
    return max(alike, key=lambda one: one.order, default=None)


def _resolved(view: View, plan: Plan, number: int) -> Iterator[DisruptedNode]:
    """The ledger tells what became of each ``replacement-N``, so nothing else is remembered."""
    launched = {
        one.name: (earlier, index)
        for earlier, command in enumerate(plan.commands[:number])
        for index, one in enumerate(command.replacements)
    }
    for ref in plan.commands[number].node_refs:
        if any(ref.name == new.name for one in plan.arrivals for new in one.launched):
            raise Refusal(f"{ref.name} was not a node yet when the plan was made; plan again")
        if ref.name not in launched:
            yield ref
            continue
        earlier, index = launched[ref.name]
        record = record_of(view, plan, earlier)
        name = record.spec.replacements[index].name if record else ""
        if record is None or not (uid := record.status.launched.get(name)):
            raise Refusal(f"no Disruption tells which machine was launched as {ref.name}")
        machine = view.machine(name)
        nodes = view.nodes_of(machine.provider_id) if machine and machine.uid == uid else ()
        identity = (nodes[0].name, nodes[0].uid) if nodes else ("", "")
        yield DisruptedNode(*identity, name, uid)


def confirmed(
    view: View, plan: Plan, number: int, nodes: Sequence[Node], moment: Moment
) -> Command:
    """Return the command for these of its nodes, with its pods placed anew. Raises Refusal."""
    planned = plan.commands[number]
    is_whole = len(nodes) == len(planned.nodes)
    if planned.replacements and not is_whole:
        raise Refusal(f"only {len(nodes)} of the {len(planned.nodes)} nodes to replace are left")
    if held := brakes.why(view, -inf, moment):
        raise Refusal(*held)
    draft = Disruption(spec=DisruptionSpec(method=planned.method))
    judged = [methods.judged_again(view, draft, node, moment) for node in nodes]
    _refuse([said for one in judged if one.candidate is None for said in one.verdicts])
    going = tuple(one.candidate for one in judged if one.candidate is not None)
    _refuse(methods.spent(view, draft, going, moment) or holding.stalled(view, draft, going))
    if strangers := list(_unplanned_pods(plan, number, going)):
        raise Refusal(*strangers)
    look = Look(view, moment, doubts=doubtful.doubts(view, {}, moment))
    row = methods.row_of(draft)
    assert row is not None, "judged_again refuses unknown methods"
    command = Command(
        method=row.method,
        reason=planned.reason,
        nodes=tuple(one.identity for one in going),
        plan=_placed(look, row, going, planned.replacements),
        saving_usd_per_h=planned.saving_per_hour if is_whole else None,
    )
    written = msgspec.convert(commitment.commit(view, command, moment).body, Disruption)
    if row.holds is not None and (wrong := row.holds(look, written, going)):
        _refuse([wrong])
    removal = Removal(going, command.plan, None, None)
    waits = second_thoughts.about(look, removal, row.method)
    if waits := waits or stranding.about(look, removal, is_for_price=row.is_for_price):
        raise Refusal(waits.message)
    return command


def objection(node: Node, machine: Machine, view: View, moment: Moment) -> str:
    """Return why the drain of a confirmed node must stop, else "". ``view``: it and its pods."""
    if (now := view.node(node.name)) is None:
        return ""
    if now.uid != node.uid:
        return f"node {node.name} was recreated"
    if not now.is_cordoned:
        return f"somebody has uncordoned node {node.name}"
    if annotation := protection.of_node(now, machine):
        return f"node {node.name} is now protected by {annotation}"
    patience = pods.Patience(view.settings.cadence.stuck_terminating_s)
    for pod in pods.blocking(view.pods_on(node.name), moment, patience):
        found = protection.of_pod(pod, moment, machine.converted_from)
        if found and not pod.is_deleting:
            return f"pod {pod.namespace}/{pod.name} is now protected by {found.annotation}"
    return ""


def _refuse(verdicts: Sequence[Verdict]) -> None:
    if verdicts:
        said = (f"node {one.subject.name}: {one.message}" for one in verdicts)
        raise Refusal(*said, is_transient=all(one.reason in TRANSIENT for one in verdicts))


def _unplanned_pods(plan: Plan, number: int, going: Sequence[Candidate]) -> Iterator[str]:
    so_far = plan.commands[: number + 1]
    removed = {name for one in so_far for name in one.nodes}
    listed = {move.pod for one in so_far for move in one.moves}
    listed |= {
        pod.name
        for one in plan.nodes
        if one.name in removed
        for pod in one.pods
        if not pod.is_fixed
    }
    for pod in (pod for one in going for pod in one.pods if not pod.is_deleting):
        if (name := "/".join(pod.key)) not in listed and not _has_sibling(pod, listed):
            yield f"node {pod.node_name} now runs pod {name}, whose workload the plan does not move"


def _has_sibling(pod: Pod, listed: set[str]) -> bool:
    """A recreated pod has a new name: as the old one, its controller's name and one suffix."""
    if (owner := pod.metadata.controller) is None:
        return False
    prefix = f"{pod.namespace}/" + f"{owner.name}-"[:GENERATE_NAME_CHARS]
    sibling = re.compile(re.escape(prefix) + _SUFFIXES.get(owner.kind, "[a-z0-9]+"))
    return any(map(sibling.fullmatch, listed))


def _placed(
    look: Look, row: methods.Row, going: Sequence[Candidate], planned: Sequence[Replacement]
) -> Placement:
    if not planned and not any(one.pods for one in going):
        return Placement()
    assert look.simulation is not None, "a survey knows the instance types"
    nodes = [one.node.name for one in going]
    outcome = look.simulation.without(nodes)
    if not outcome.is_possible:
        raise Refusal(f"not all pods would find a place: {outcome.why_not}")
    for one in rolling.outcomes(look, row.method, row.wants, nodes, outcome) if row.is_roll else ():
        with suppress(Refusal):  # the method, too, falls back on the next
            return _as_planned(look.simulation, one, planned)
    return _as_planned(look.simulation, outcome, planned)


def _as_planned(
    simulation: Simulation, outcome: Outcome, planned: Sequence[Replacement]
) -> Placement:
    if len(outcome.machines) != len(planned):
        needs = counted(len(outcome.machines), "new machine")
        raise Refusal(f"its pods now need {needs}, and the plan has {len(planned)}")
    machines = []
    for one, needed in zip(planned, outcome.machines, strict=True):
        if one.provisioner != needed.provisioner:
            raise Refusal(f"{one.name} would now be of provisioner {needed.provisioner}")
        if unfit := set(one.instance_types) - set(needed.instance_types):
            raise Refusal(f"{one.name} may be of type {min(unfit)}, which is no choice any more")
        required = Requirements.from_api(one.requirements)
        if conflict := required.first_conflict(needed.requirements):
            raise Refusal(f"{one.name} does not suit its provisioner or pods any more: {conflict}")
        required = required.intersection(needed.requirements)
        types = simulation.types_for(one.provisioner)
        if not all_sold((types[name] for name in one.instance_types), required):
            raise Refusal(f"none of the instanceTypes of {one.name} is offered as it requires")
        machines.append(
            replace(
                needed,
                requirements=required,
                instance_types=one.instance_types,
                requests=resources.parse_resources(one.requests),
                price_usd_per_h=one.price_per_hour,
            )
        )
    return replace(outcome.plan, machines=tuple(machines))
