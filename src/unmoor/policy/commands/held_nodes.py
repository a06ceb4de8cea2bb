"""Applies the table of holds to the nodes of a running command.

The orchestrator releases a node that is held. The drains check the table too, because they go on
while the orchestrator is busy with a search. Before the drain, ``revalidate_nodes`` checks the
rules that a candidate has passed, together with the method's own test.
"""

from collections.abc import Sequence

from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.holds import held_drains, table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import Action, HoldContext, Rule, Stage
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Hold, Verdict

_NODE_RULES = tuple(rule for rule in table.RULES if rule.node)
_CHECKED_FIRST = table.BREAKERS + table.select("ownership", "zone-outage")
"""These release a node even while it waits for something else, or is no candidate any more."""


def find_released(
    view: View, command: Disruption, nodes: Sequence[Node], moment: Moment
) -> tuple[Verdict, ...]:
    """Return a verdict for each node that a command which has not begun to drain must release."""
    ctx = HoldContext.for_command(view, command, moment)
    rules = table.select_by_action(ctx.stage, Action.RELEASE, Action.WAIT, rules=_CHECKED_FIRST)
    found = (_check(ctx, command, ctx.to_candidate(node), rules) for node in nodes)
    return tuple(verdict for verdict in found if verdict and not verdict.may_wait)


def check_transition(
    view: View, command: Disruption, nodes: Sequence[Candidate], moment: Moment
) -> tuple[Verdict, ...]:
    """Return a verdict for each node that keeps a command from entering its next phase."""
    ctx = HoldContext.for_command(view, command, moment)
    ctx.nodes = nodes
    waits = table.select_by_action(ctx.stage, Action.WAIT, rules=_CHECKED_FIRST)
    # One rule at a time, so that the nodes which it releases use no budget in the next step.
    for rule in (*waits, *table.select_by_action(ctx.stage, Action.RECHECK)):
        if found := tuple(filter(None, (_check(ctx, command, node, (rule,)) for node in nodes))):
            return found
    return ()


def check_drains(
    view: View, command: Disruption, nodes: Sequence[Node], moment: Moment
) -> tuple[Verdict, ...]:
    """Return a verdict for each node whose drain must not start or go on."""
    start = HoldContext.for_command(view, command, moment, Stage.DRAIN_START)
    begun = HoldContext.for_command(view, command, moment, Stage.EVICTION)
    found = (
        _check_drain(begun if held_drains.has_begun(view, command, n) else start, command, n)
        for n in nodes
    )
    return tuple(filter(None, found))


def find_pod_holds(view: View, command: Disruption, node: Node, moment: Moment) -> list[Hold]:
    """Return the holds for which a drain puts off evictions, even after the node's deletion."""
    ctx = HoldContext.for_command(view, command, moment, Stage.EVICTION)
    return find_holds(
        ctx,
        ctx.to_candidate(node),
        table.select_by_action(ctx.stage, Action.WAIT, rules=_NODE_RULES),
    )


def _check_drain(ctx: HoldContext, command: Disruption, node: Node) -> Verdict | None:
    held = _check(ctx, command, ctx.to_candidate(node), table.RULES)
    if held and not held.may_wait:
        return held
    return held_drains.check_surges(ctx.view, command, node, ctx.moment) or held


def _check(
    ctx: HoldContext, command: Disruption, candidate: Candidate, rules: tuple[Rule, ...]
) -> Verdict | None:
    """Report a hold that releases the node, or else one for which the whole node waits."""
    holds = (
        h
        for h in find_holds(ctx, candidate, rules)
        if not (ctx.is_draining and h.may_wait and h.pods)
    )
    if (hold := min(holds, key=lambda hold: hold.may_wait, default=None)) is None:
        return None
    return Verdict(
        subject=object_ref(candidate.node),
        method=ctx.method,
        reason=hold.reason,
        message=f"{command.name or 'the command'} keeps node {candidate.node.name}: {hold.message}",
        parts=hold.parts,
        evidence={"disruption": command.name},
        event="DeprovisioningCancelled",
        is_warning=hold.is_warning,
        also_publish_on=(object_ref(command),),
        hold=hold,
    )
