"""Why does this node stay, or go? Each method is asked as the controller asks it.

Must not: name a method, judge other nodes, or search for sets of nodes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice

from msgspec.structs import replace

from unmoor.engine.plan import Plan
from unmoor.engine.sites import Tenants
from unmoor.lifecycle.explaining import eviction, gates, outage, placement
from unmoor.lifecycle.explaining.document import Explanation, Gate, Result, Section, Unplaced
from unmoor.lifecycle.explaining.focus import Focus
from unmoor.lifecycle.explaining.vocabulary import money
from unmoor.model import names, resources
from unmoor.model.kinds import PODS, ref_of
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.quantity import QuantityError
from unmoor.model.snapshot import View
from unmoor.model.wording import counted, joined
from unmoor.policy import candidates, methods
from unmoor.policy.command import Candidate, Command, Judged, Proposal, wanted
from unmoor.policy.costs import Costs
from unmoor.policy.look import Look
from unmoor.policy.verdict import Method, Reason, Verdict

DETAILED_MAX = 3
"""The destinations of so many pods without a place are listed with their node."""
DETAILED_PODS_MAX = 10_000
"""In a cluster with more pods they are left to ``explain pod``: they take a second simulation."""
_SIMULATED = frozenset({gates.PLACEMENT, gates.SAVING})


def explain(view: View, moment: Moment, node: Node) -> Explanation:
    """Explain a node. Outcomes: removable, waiting, stays, stays-alone, leaving, unmanaged."""
    found = explain_in(Focus(view, moment, [node]), node)
    if (state := outage.state_of(node)) is None:
        return found
    because = (*outage.of_node(view, moment, node), *found.because)
    return replace(found, answer=f"Node {node.name} {state.words}. {found.answer}", because=because)


def explain_in(look: Focus, node: Node) -> Explanation:
    """Return the same from a look whose focus is this node."""
    cluster, common = gates.of_cluster(look), _common(look, node)
    found = Explanation(
        object=f"node/{node.name}",
        outcome="stays",
        answer=f"Node {node.name} stays.",
        because=common.refusals,
        facts=_facts(look, node),
        sections=(cluster, common),
    )
    candidate = look.roster.candidates.get(node.name)
    if candidate is None:
        return _ineligible(look, node, found)
    proposals = [(row, row.propose(look)) for row in methods.METHODS]
    asked = [_of_method(look, candidate, row, proposal) for row, proposal in proposals]
    found = replace(found, sections=(cluster, common, *asked))
    command = next((one.command for _, one in proposals if one.command is not None), None)
    if command is None:
        return _staying(look, node, found, asked)
    saving = command.saving_usd_per_h
    answer = f"Node {node.name} can be {'replaced' if command.replacements else 'removed'}"
    answer += f" by {command.method}" + (f", which saves {money(saving)}" if saving else "")
    answer += ", but has to wait." if cluster.refusals else ". unmoor plan shows what goes first."
    passed = next(one.gates for one in asked if one.method == command.method)
    return replace(
        found,
        outcome="waiting" if cluster.refusals else "removable",
        answer=answer,
        because=cluster.refusals
        or tuple(one for one in passed if one.name in {gates.TRIGGER, gates.PLACEMENT}),
        moves=placement.moves(command.plan),
    )


def _judged(look: Look, node: Node, method: Method, wants: candidates.Wants) -> Judged:
    found = candidates.find(look.view, method, wants, look.moment, look.roster)
    return next(one for one in found.judged if one.verdict.subject.name == node.name)


def _always(candidate: Candidate, _: Moment) -> Verdict:
    return wanted(candidate, Method.LIFECYCLE, Reason.PLANNED, "the node is asked about")


def _common(look: Look, node: Node) -> Section:
    """What would keep the node from any method that wanted it."""
    refusals = _judged(look, node, Method.LIFECYCLE, _always).verdicts
    numbers = eviction.allowed(look.view, look.roster.counted(node.name))
    rows = [
        one._replace(passed=numbers) if one.name == gates.POD_BUDGETS else one
        for one in gates.PROTECTION
    ]
    is_eligible = node.name in look.roster.candidates
    first = gates.in_order(look, node, gates.ELIGIBILITY, refusals, stops=True)
    then = gates.in_order(look, node, rows, refusals, stops=False, is_reached=is_eligible)
    return Section("The node, for every method", (*first, *then))


def _ineligible(look: Look, node: Node, found: Explanation) -> Explanation:
    reasons = {one.reason for one in found.because}
    if node.is_deleting:
        drain = eviction.of_drain(look, node)
        because = (*found.because, *drain.refusals)
        found = replace(found, because=because, sections=(*found.sections, drain))
    if node.is_deleting or reasons & {Reason.BEING_DELETED, Reason.IN_DISRUPTION}:
        more = f": see unmoor explain disruption/{node.disruption}" if node.disruption else "."
        return replace(found, outcome="leaving", answer=f"Node {node.name} is being removed{more}")
    if reasons & {Reason.NOT_OURS, Reason.NO_MACHINE}:
        answer = f"Node {node.name} stays: unmoor does not manage it."
        return replace(found, outcome="unmanaged", answer=answer)
    return found


def _of_method(look: Look, candidate: Candidate, row: methods.Row, proposal: Proposal) -> Section:
    found = tuple(_gates_of(look, candidate, row, proposal))
    return Section(f"Method: {row.method}", found, str(row.method))


def _gates_of(
    look: Look, candidate: Candidate, row: methods.Row, proposal: Proposal
) -> Iterator[Gate]:
    node, trigger = candidate.node, row.wants(candidate, look.moment)
    yield gates.of_verdict(look, node, gates.TRIGGER, trigger)
    if trigger.is_refusal:
        return
    refusals = [one for one in proposal.verdicts if one.subject == ref_of(node) and one.is_refusal]
    listed = {reason for one in (*gates.PROTECTION, *gates.OF_A_METHOD) for reason in one.reasons}
    own = [one for one in refusals if one.reason not in listed]
    yield from (gates.of_verdict(look, node, "safeguard", one) for one in own)
    is_reached = not own and _judged(look, node, row.method, row.wants).candidate is not None
    budget = gates.of_node_budget(look, candidate.provisioner, row.budget(candidate))
    numbers = {gates.NODE_BUDGET: budget.message} | _numbers(proposal.command)
    rows = [
        one._replace(passed=numbers.get(one.name, one.passed))
        for one in gates.OF_A_METHOD
        if row.is_for_price or one.name != gates.SAVING
    ]
    for gate in gates.in_order(look, node, rows, refusals, stops=True, is_reached=is_reached):
        if gate.name == gates.SAVING and gate.result is Result.REFUSE and look.simulation:
            needed = _about_plan(look.simulation.without([node.name]).plan)
            price = money(Costs(look.view).of_node(node))
            yield replace(gate, message=f"{gate.message}. Without it: {needed}. This node: {price}")
        else:
            yield gate


def _numbers(command: Command | None) -> dict[str, str]:
    if command is None:
        return {}
    return {
        gates.PLACEMENT: _about_plan(command.plan),
        gates.SAVING: money(command.saving_usd_per_h),
    }


def _about_plan(plan: Plan) -> str:
    existing = len(plan.placements) - sum(len(one.pods) for one in plan.machines)
    parts = [f"{counted(existing, 'pod')} would move to existing nodes"] if existing else []
    parts += [
        f"{counted(len(one.pods), 'pod')} would need {placement.about_machine(one)}"
        for one in plan.machines
    ]
    return joined(parts) or "no pod needs a new place"


def _staying(look: Look, node: Node, found: Explanation, asked: Sequence[Section]) -> Explanation:
    wanting = [one for one in asked if one.gates[0].result is Result.PASS]
    own = [replace(gate, name=one.method) for one in wanting or asked for gate in one.refusals]
    if not wanting:
        answer = f"Node {node.name} stays: no method has a reason to remove it now."
        return replace(found, answer=answer, because=(*own, *found.because))
    refusing = {gate.name for one in wanting for gate in one.refusals}
    blockers = joined(sorted(refusing | {one.name for one in found.because}))
    answer = f"Node {node.name} stays: {wanting[0].method} is blocked ({blockers})."
    found = replace(found, answer=answer, because=(*found.because, *own))
    in_sets = {str(row.method) for row in methods.METHODS if row.is_for_price}
    if any(
        one.method in in_sets and gate.name == gates.PLACEMENT and gate.result is not Result.SKIP
        for one in wanting
        for gate in one.gates
    ):
        answer = (
            f"Node {node.name} stays, unless it can go together with other nodes "
            "(unmoor plan searches for that)."
        )
        found = replace(found, outcome="stays-alone", answer=answer)
    if not refusing & _SIMULATED or look.simulation is None:
        return found
    plan = look.simulation.without([node.name]).plan
    most = DETAILED_MAX if len(look.view.all(PODS)) <= DETAILED_PODS_MAX else 0
    detailed = (placement.unplaced(plan, key) for key in islice(plan.refused, most))
    others = (Unplaced("/".join(key)) for key in islice(plan.refused, most, None))
    return replace(found, moves=placement.moves(plan), unplaced=(*detailed, *others))


def _facts(look: Look, node: Node) -> dict[str, str]:
    labels = map(node.metadata.labels.get, (names.INSTANCE_TYPE, names.CAPACITY_TYPE, names.ZONE))
    there = [pod for pod in look.view.pods_on(node.name) if not pod.is_terminal]
    used = resources.total(one.used for one in map(Tenants().of, there))
    try:
        room = resources.parse_resources(node.status.allocatable)
    except QuantityError:
        room = {}
    return {
        "instance": joined(filter(None, labels)) or "unknown",
        "owner": f"provisioner {node.provisioner_name}" if node.provisioner_name else "none",
        "state": ("Ready" if node.is_ready else "NotReady") + ", cordoned" * node.is_cordoned,
        "cost": money(Costs(look.view).of_node(node)),
        "pods": f"{len(there)}, of which {len(look.roster.counted(node.name))} would have to leave",
        "requested": joined(
            f"{name} {resources.said(name, used.get(name, 0))} of "
            f"{resources.said(name, room.get(name, 0))}"
            for name in (resources.CPU, resources.MEMORY)
        ),
    }
