"""Can this provisioner launch nodes, how many may go, and what do the methods say of its nodes?

Must not: simulate a removal; that is for ``explain node`` and ``plan``.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from unmoor.engine.limits import Left
from unmoor.engine.refusal import excess
from unmoor.engine.scene import Template
from unmoor.lifecycle.explaining import gates, timing
from unmoor.lifecycle.explaining.document import Explanation, Gate, Result, Section
from unmoor.lifecycle.explaining.focus import Focus
from unmoor.lifecycle.explaining.vocabulary import money
from unmoor.model import names, resources
from unmoor.model.kinds import NODES
from unmoor.model.moment import LAST, Moment
from unmoor.model.node import Node
from unmoor.model.provisioner import Provisioner, validate
from unmoor.model.snapshot import View
from unmoor.model.wording import counted, joined, named
from unmoor.policy import budgets, candidates, methods, observing, pause, written
from unmoor.policy.costs import Costs
from unmoor.policy.look import Look
from unmoor.policy.verdict import Reason


def explain(view: View, moment: Moment, owner: Provisioner) -> Explanation:
    """Explain a provisioner. Outcomes: active, or restricted when one of its gates refuses."""
    nodes = [one for one in view.sorted(NODES) if one.provisioner_name == owner.name]
    look = Focus(view, moment, nodes)
    launching = Section("Launching nodes", tuple(_launching(look, owner)))
    own = (gates.of_cluster(look), launching, Section("Removing nodes", (*_removing(look, owner),)))
    asked = [_of_method(look, nodes, row) for row in methods.METHODS]
    eligible = joined(
        f"{gate.evidence['nodes']} for {one.method}"
        for one in asked
        for gate in one.gates
        if gate.result is Result.PASS
    )
    because = tuple(gate for one in own for gate in one.refusals)
    answer = (
        f"Provisioner {owner.name} has {counted(len(nodes), 'node')} and "
        f"{'cannot' if launching.refusals else 'can'} launch more. Candidates for removal: "
    )
    answer += f"{eligible}; unmoor plan shows which of them can go." if eligible else "none."
    return Explanation(
        object=f"provisioner/{owner.name}",
        outcome="restricted" if because else "active",
        answer=answer,
        because=because,
        facts={
            "cost": money(Costs(view).of_nodes(nodes)),
            "weight": str(owner.weight),
            "requirements": joined(map(str, owner.requirements)) or "none",
            "taints": joined(map(str, owner.spec.taints)) or "none",
        },
        sections=(*own, *asked),
    )


def of_limits(template: Template) -> Gate:
    """Return whether the limits leave room for a machine of any allowed instance type."""
    left = Left(
        provisioner=template.provisioner, amounts=template.remaining, limits=template.limits
    )
    used = joined(
        f"{name} {resources.said(name, most - template.remaining[name])} of "
        f"{resources.said(name, most)}"
        for name, most in sorted(template.limits.items())
    )
    if min((left.refusals(one.capacity) for one in template.types), key=excess, default=()):
        message = f"its limits leave no room for any allowed instance type: {used} in use"
        return Gate("limits", Result.REFUSE, message, remedy="raise spec.limits.resources")
    return Gate("limits", Result.PASS, f"{used} in use" if used else "none are set")


def _launching(look: Look, owner: Provisioner) -> Iterator[Gate]:
    if errors := validate(owner):
        reason = str(Reason.PROVISIONER_INVALID)
        yield from (Gate("configuration", Result.REFUSE, str(one), reason) for one in errors)
        return
    yield Gate("configuration", Result.PASS, "it is valid")
    templates = look.simulation.scene.templates if look.simulation else ()
    template = next((one for one in templates if one.provisioner == owner.name), None)
    if template is None:
        words = "it is being deleted" if owner.is_deleting else "no instance types are known"
        yield Gate("in service", Result.REFUSE, words, since=owner.metadata.deletion_timestamp)
        return
    yield Gate(
        "instance types",
        Result.REFUSE if template.problem else Result.PASS,
        template.problem or f"{counted(len(template.types), 'type')} allowed and available",
        until=timing.stated_end(template.problem),
    )
    if hold := template.hold:
        result = Result.INFO if hold.is_on_trial else Result.REFUSE
        yield Gate("hold", result, hold.words, until=timing.stated_end(hold.words))
    yield of_limits(template)


def _removing(look: Look, owner: Provisioner) -> Iterator[Gate]:
    yield from (Gate("annotation", Result.INFO, str(one)) for one in written.mistakes(owner))
    pauses = {
        f"remove the annotation {names.PAUSED}": pause.of_provisioner(owner, look.moment),
        "remove the setting unmoor.paused": pause.of_cluster(look.view, look.moment),
    }
    yield from [
        Gate("pause", Result.REFUSE, str(one), str(Reason.PAUSED), remedy, until=one.until)
        for remedy, one in pauses.items()
        if one is not None
    ] or [Gate("pause", Result.PASS, "it is not paused")]
    observed = (observing.why(look.view, row.method, owner) for row in methods.METHODS)
    for words in dict.fromkeys(filter(None, observed)):
        reason = Reason.OBSERVED
        yield Gate("mode", Result.REFUSE, words, str(reason), gates.REMEDIES[reason])
    for why in budgets.REASONS:
        yield replace(gates.of_node_budget(look, owner, why), name=f"budget {why}")


def _of_method(look: Look, nodes: Sequence[Node], row: methods.Row) -> Section:
    """One line for each reason, shown by the node for which it lapses first."""
    mine = {one.name: one for one in nodes}
    groups: dict[Reason, dict[str, Gate]] = {}
    for one in candidates.find(look.view, row.method, row.wants, look.moment, look.roster).judged:
        for verdict in one.verdicts:
            if (node := mine.get(verdict.subject.name)) is not None:
                gate = gates.of_verdict(look, node, "", verdict)
                groups.setdefault(verdict.reason, {}).setdefault(node.name, gate)
    found = []
    for group in sorted(groups.values(), key=len, reverse=True):
        order = tuple(name for _, name in sorted((g.until or LAST, n) for n, g in group.items()))
        first = group[order[0]]
        found.append(
            replace(
                first,
                name=f"{len(order):,} of {counted(len(nodes), 'node')}",
                message=first.message + (f" ({named(order)})" if len(order) < len(nodes) else ""),
                evidence={"nodes": len(order), "names": ",".join(order)},
            )
        )
    return Section(f"Method: {row.method}", tuple(found), str(row.method))
