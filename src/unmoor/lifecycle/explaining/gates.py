"""Under which name is a verdict shown, in which order, and what would lift it?

Must not: judge. A gate refuses exactly when the controller gave a verdict with one of its reasons.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from math import inf
from typing import NamedTuple

from unmoor.lifecycle.explaining import timing
from unmoor.lifecycle.explaining.document import Gate, Result, Section
from unmoor.model import names
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.node import Node
from unmoor.model.provisioner import Provisioner
from unmoor.model.wording import counted
from unmoor.policy import allowance, brakes, budgets
from unmoor.policy.look import Look
from unmoor.policy.verdict import Reason, Verdict


class Row(NamedTuple):
    """A gate, what is said when it passes, and the reasons for which it refuses."""

    name: str
    passed: str
    reasons: tuple[Reason, ...]


TRIGGER, POD_BUDGETS, NODE_BUDGET = "trigger", "pod budgets", "node budget"
PLACEMENT, SAVING = "placement", "saving"

ELIGIBILITY = (
    Row("managed", "it has a machine to manage", (Reason.NOT_OURS, Reason.NO_MACHINE)),
    Row("in service", "it is not being removed", (Reason.BEING_DELETED, Reason.IN_DISRUPTION)),
    Row("initialized", "it has finished starting", (Reason.NOT_INITIALIZED,)),
)
"""The first refusal among these ends the look at a node."""
PROTECTION = (
    Row("node annotation", "none protects it", (Reason.DO_NOT_DISRUPT,)),
    Row("labels", "no required label is missing", (Reason.LABEL_MISSING,)),
    Row("pause", "it is not paused", (Reason.PAUSED,)),
    Row(
        "configuration",
        "its provisioner is valid",
        (Reason.PROVISIONER_MISSING, Reason.PROVISIONER_INVALID),
    ),
    Row("shutdown", "none holds it", (Reason.SHUTTING_DOWN,)),
    Row("nomination", "no pending pod is about to land on it", (Reason.NOMINATED,)),
    Row("cool-down", "no recent command gave it up", (Reason.TAKEN_BACK, Reason.WRITE_REFUSED)),
    Row("readable pods", "all of its pods can be read", (Reason.UNREADABLE_POD,)),
    Row(POD_BUDGETS, "no PodDisruptionBudget applies", (Reason.BUDGET, Reason.TWO_BUDGETS)),
    Row("pod annotations", "none forbids an eviction", (Reason.DO_NOT_EVICT,)),
)
"""All of these are asked, so that none hides another."""
OF_A_METHOD = (
    Row("mode", "it acts, and does not only observe", (Reason.OBSERVED,)),
    Row(NODE_BUDGET, "", (Reason.BUDGET_SPENT, Reason.AT_LIMIT)),
    Row(
        PLACEMENT,
        "every pod has a place",
        (Reason.NO_PLACE, Reason.TYPES_UNKNOWN, Reason.POOL_BOUND),
    ),
    Row(
        SAVING,
        "it pays",
        (
            Reason.NEEDS_MACHINES,
            Reason.PRICE_UNKNOWN,
            Reason.NOT_CHEAPER,
            Reason.SPOT_TO_SPOT,
            Reason.NOT_WORTH_IT,
        ),
    ),
    Row("back-off", "no recent attempt failed", (Reason.WITHDRAWN, Reason.REPLACEMENT_FAILED)),
)
"""Asked one after the other of a node that a method wants and nothing protects."""

_MORE_ROOM = "free room on other nodes, or lower the requests of its pods"
REMEDIES: Mapping[Reason, str] = {
    Reason.NO_MACHINE: "exactly one Machine must have the node's providerID",
    Reason.NOT_INITIALIZED: "it must be Ready, report its resources and lose its startup taints",
    Reason.LABEL_MISSING: "add the label with kubectl label node",
    Reason.PROVISIONER_MISSING: "create it again, or remove the node with kubectl delete node",
    Reason.SHUTTING_DOWN: "wait until it is back; if it is, start its agent",
    Reason.NOMINATED: "wait until that pod is scheduled",
    Reason.OBSERVED: "remove that setting or annotation; unmoor history lists what was observed",
    Reason.BUDGET_SPENT: f"raise the budget in {names.BUDGETS}; NotReady nodes use it up too",
    Reason.AT_LIMIT: "raise that setting, or wait for the nodes that are going",
    Reason.POOL_BOUND: "relax that bound",
    Reason.TOO_MANY_DRIFTED: "undo the change, or raise that setting",
    Reason.NO_PLACE: "make room for these pods, or relax their constraints",
    Reason.TYPES_UNKNOWN: "give instance types and prices with --prices",
    Reason.PRICE_UNKNOWN: "give its price with --prices",
    Reason.NEEDS_MACHINES: _MORE_ROOM,
    Reason.NOT_CHEAPER: f"allow cheaper instance types, {_MORE_ROOM}",
    Reason.SPOT_TO_SPOT: f"allow many instance types with unmoor.spotToSpot on, {_MORE_ROOM}",
    Reason.NOT_WORTH_IT: "relax that setting",
}
"""For the verdicts whose message names no remedy."""


def of_verdict(look: Look, node: Node, name: str, verdict: Verdict) -> Gate:
    """Return a verdict as the answer of the gate called ``name``."""
    return Gate(
        name=name,
        result=Result.REFUSE if verdict.is_refusal else Result.PASS,
        message=verdict.message.removeprefix(f"{verdict.method} is blocked: "),
        reason=str(verdict.reason),
        remedy=REMEDIES.get(verdict.reason, ""),
        since=timing.since(look, node, verdict),
        until=timing.until(look, node, verdict),
        evidence=verdict.evidence,
    )


def in_order(
    look: Look,
    node: Node,
    rows: Sequence[Row],
    refusals: Sequence[Verdict],
    *,
    stops: bool,
    is_reached: bool = True,
) -> Iterator[Gate]:
    """Yield each row's refusals, or its pass. ``stops``: nothing is asked after a refusal."""
    for row in rows:
        mine = [one for one in refusals if one.reason in row.reasons]
        if mine:
            yield from (of_verdict(look, node, row.name, one) for one in mine)
            is_reached = is_reached and not stops
        elif is_reached:
            yield Gate(row.name, Result.PASS, row.passed)
        else:
            yield Gate(row.name, Result.SKIP)


def of_cluster(look: Look) -> Section:
    """Return what holds back every method: a running command, and the brakes."""
    running = [
        Gate(
            "one at a time",
            Result.REFUSE,
            f"disruption {one.name} is {one.phase}, and comes first",
            str(Reason.COMMAND_RUNNING),
            f"wait; unmoor explain disruption/{one.name} says for what",
            since=one.metadata.creation_timestamp,
        )
        for one in look.view.sorted(DISRUPTIONS)
        if one.is_running
    ] or [Gate("one at a time", Result.PASS, "no other removal is running")]
    held = [
        Gate("health", Result.REFUSE, words, str(Reason.BRAKED), until=timing.stated_end(words))
        for words in brakes.why(look.view, -inf, look.moment) + brakes.apply_only(look.view)
    ] or [Gate("health", Result.PASS, "no hold for unready nodes, stranded pods or failures")]
    return Section("The cluster", (*running, *held))


def of_node_budget(look: Look, owner: Provisioner, reason: str) -> Gate:
    """Return how many of a provisioner's nodes may go now; ``reason`` as budgets name it."""
    nodes, going = allowance.counts(look, owner.name)
    now = look.moment.wall
    words = budgets.allowed(owner, reason, nodes, now).why or "no budget applies now"
    message = f"{words}; {counted(going, 'node')} going or not ready"
    until = budgets.next_allowed(owner, reason, nodes, going, now)
    if until == now:
        return Gate(reason, Result.PASS, message)
    spent = Reason.BUDGET_SPENT
    return Gate(reason, Result.REFUSE, message, str(spent), REMEDIES[spent], until=until)
