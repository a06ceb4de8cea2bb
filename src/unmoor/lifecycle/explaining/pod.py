"""Does this pod keep its node, and where would it go? If it is pending: does it get a node?

Must not: place a pod; the controller's simulation and its provisioning do.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.engine.plan import Plan
from unmoor.engine.sites import Tenants
from unmoor.lifecycle import provisioning
from unmoor.lifecycle.explaining import eviction, gates, outage, placement
from unmoor.lifecycle.explaining.document import Explanation, Gate, Result, Section
from unmoor.lifecycle.explaining.focus import Focus
from unmoor.lifecycle.explaining.node import explain_in
from unmoor.model import resources
from unmoor.model.duration import format_duration
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.model.wording import joined
from unmoor.policy import pods, protection, provisionable, stock
from unmoor.policy.look import Look
from unmoor.policy.verdict import Reason

_ANSWERS = {
    "movable": "can be evicted, and does not keep its node",
    "blocking": "keeps its node from being removed",
    "ignored": "does not keep its node, and would not be moved",
    "placeable": "is pending, and there is a place for it",
    "unplaceable": "is pending, and fits nowhere",
    "not-provisioned": "has no node, and none is launched for it",
    "stuck": "is held on a node that is down",
    "orphaned": "is bound to a node that is not in the input",
}


def explain(view: View, moment: Moment, pod: Pod) -> Explanation:
    """Explain a pod, bound or pending. docs/explain.md lists the outcomes."""
    if not pod.node_name:
        return _pending(view, moment, pod)
    node = view.node(pod.node_name)
    if node is None:
        return _explanation(pod, "orphaned", [Gate("node", Result.REFUSE, pod.node_name)])
    if held := outage.of_pod(view, moment, node, pod):
        return replace(_explanation(pod, "stuck", []), because=held, sections=())
    look = Focus(view, moment, [node])
    about_node = explain_in(look, node).answer
    standing = pods.standing_of(pod, moment, pods.patience_of(view))
    asked = [Gate("kind", Result.INFO, standing.why), _annotation(look, node, pod, standing)]
    plan = Plan()
    if standing.may_block:
        asked.append(eviction.of_budgets(view, pod))
        if pod in provisionable.leaving(view, moment):
            plan = _provisioned(view, moment)
        elif look.simulation is not None:
            plan = look.simulation.without([node.name]).plan
        if pod.is_naked:
            words = "it has no controller: once evicted, it is not created again"
            asked.append(Gate(gates.PLACEMENT, Result.INFO, words))
        asked += _placement(plan, pod)
    outcome = "movable" if standing.is_evicted else "ignored"
    if any(one.result is Result.REFUSE for one in asked):
        outcome = "blocking"
    found = _explanation(pod, outcome, asked, plan)
    return replace(found, facts=found.facts | {"node": about_node})


def _annotation(look: Look, node: Node, pod: Pod, standing: pods.Standing) -> Gate:
    candidate, name = look.roster.candidates.get(node.name), "pod annotations"
    if candidate is None:
        return Gate(name, Result.SKIP)
    blocking = [pod] if standing.may_block else []
    for kept in protection.of_pods(look.view, candidate, blocking, look.moment):
        if kept.pod.key == pod.key:
            message = f'it carries the annotation "{kept.annotation}"'
            reason = str(Reason.DO_NOT_EVICT)
            return Gate(name, Result.REFUSE, message, reason, kept.remedy, until=kept.until)
    return Gate(name, Result.PASS, "none forbids its eviction")


def _provisioned(view: View, moment: Moment) -> Plan:
    types, wanting = tuple(stock.by_name(view).values()), provisionable.find(view, moment)
    return provisioning.planned(view, wanting, types, provisioning.Memory(), moment)[1]


def _pending(view: View, moment: Moment, pod: Pod) -> Explanation:
    name, since = "needs a node", pod.metadata.creation_timestamp
    if why := provisionable.why_not(view, pod):
        gate = Gate(name, Result.REFUSE, why, str(Reason.NOT_PROVISIONABLE))
        return _explanation(pod, "not-provisioned", [gate])
    plan = _provisioned(view, moment)
    first = Gate(name, Result.PASS, "the scheduler has found no place for it", since=since)
    outcome = "unplaceable" if pod.key not in plan.placements else "placeable"
    return _explanation(pod, outcome, [first, *_placement(plan, pod)], plan)


def _placement(plan: Plan, pod: Pod) -> Iterator[Gate]:
    if to := placement.moves(plan).get("/".join(pod.key)):
        yield Gate(gates.PLACEMENT, Result.PASS, f"it would go to {to}")
        for preference in plan.given_up.get(pod.key, ()):
            yield Gate("preference", Result.INFO, f"given up: {preference}")
    elif pod.key in set(plan.refused):
        yield Gate(
            gates.PLACEMENT,
            Result.REFUSE,
            f"no {'other ' if pod.node_name else ''}node would take it, existing or new",
            str(Reason.NO_PLACE),
            "provide what one of its closest destinations lacks, or relax that constraint",
        )


def _explanation(pod: Pod, outcome: str, asked: list[Gate], plan: Plan = Plan()) -> Explanation:
    name, owner = "/".join(pod.key), pod.metadata.controller
    section = Section("The pod", tuple(asked))
    used = sorted(Tenants().of(pod).used.items())
    requests = (f"{key} {resources.said(key, one)}" for key, one in used if key != resources.PODS)
    return Explanation(
        object=f"pod/{name}",
        outcome=outcome,
        answer=f"Pod {name} {_ANSWERS[outcome]}.",
        because=section.refusals
        or tuple(one for one in asked if one.name == gates.PLACEMENT)
        or section.gates[:1],
        facts={
            "owner": f"{owner.kind} {owner.name}" if owner else "none",
            "requests": joined(requests) or "none",
            "grace": f"{format_duration(pod.grace_s)}",
        },
        sections=(section,),
        unplaced=(placement.unplaced(plan, pod.key),) if pod.key in set(plan.refused) else (),
    )
