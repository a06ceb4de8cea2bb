"""Checks for blocked repairs, rules that match no node or all, and budgets that miss repairs."""

from collections.abc import Iterator
from difflib import get_close_matches
from itertools import chain

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.analysis.diagnosis.focus import FocusedContext
from unmoor.analysis.kept_nodes import NOT_BLOCKERS
from unmoor.model import handover
from unmoor.model.kinds import NODE_POOLS
from unmoor.policy.budgets import budgets
from unmoor.policy.forecast.node_holds import to_hold
from unmoor.policy.methods import repair
from unmoor.policy.repair import node_health
from unmoor.steps.verdict import Ends, Reason


def check_blocked(cluster: CheckContext) -> Iterator[Finding]:
    due = set()
    for candidate in chain.from_iterable(cluster.managed.values()):
        name = candidate.node.name
        verdict = repair.should_disrupt(candidate, cluster.moment)
        if not verdict.is_blocking or verdict.reason is Reason.DO_NOT_REPAIR:
            due.add(name)
    for pool in cluster.view.sorted(NODE_POOLS):
        members = [candidate.node for candidate in cluster.managed.get(pool.name, ())]
        for rule in node_health.find_rules_matching_all(pool, members):
            due -= {node.name for node in members}
            message = (
                f"{node_health.FIELD} has a rule for {rule.type}={rule.status}, which every node "
                "with that condition matches"
            )
            fix = "if that is the healthy status, use the opposite one; else find the common cause"
            yield cluster.make_finding("repair-rule-matches-all", pool.display_ref, message, fix)
    if not due:
        return
    nodes = filter(None, map(cluster.view.node, sorted(due)))
    for verdict in repair.propose(FocusedContext(cluster.view, cluster.moment, nodes)).verdicts:
        name = verdict.subject.name
        is_held = name in due and verdict.is_blocking and verdict.reason not in NOT_BLOCKERS
        if is_held and to_hold(cluster.ctx, verdict).ends is not Ends.SOON:
            due.remove(name)
            message = f"it is due for repair, but {verdict.body}"
            fix = f"run unmoor explain node/{name} to see every blocker and its remedy"
            yield cluster.make_finding("repair-blocked", f"node/{name}", message, fix, [name])


def check_conditions(cluster: CheckContext) -> Iterator[Finding]:
    """Find rules for a condition that no node of their pool reports, such as a misspelt one."""
    for pool in cluster.view.sorted(NODE_POOLS):
        # The detector of a node that is starting may not run yet.
        nodes = [c.node for c in cluster.managed.get(pool.name, ()) if c.node.is_initialized]
        reported = {condition.type for node in nodes for condition in node.status.conditions}
        wanted = {rule.type for rule in node_health.parse_rules(pool)[0]} if nodes else set()
        for missing in sorted(wanted - reported):
            message = f"{node_health.FIELD} has a rule for {missing}, which none of its nodes has"
            fix = "correct the rule's type, or check that the agent that sets this condition runs"
            if similar := get_close_matches(missing, sorted(reported), n=1, cutoff=0.8):
                fix += f"; its nodes have {similar[0]}"
            yield cluster.make_finding("repair-condition-missing", pool.display_ref, message, fix)


def check_budgets(cluster: CheckContext) -> Iterator[Finding]:
    """Find budgets of zero that stopped repairs until Karpenter 1.16 filled in their reasons."""
    for pool in filter(node_health.is_enabled, cluster.view.sorted(NODE_POOLS)):
        own = handover.user_budgets(pool.metadata.annotations, pool.spec.disruption.budgets)
        if any(budgets.applies_to(budget, budgets.UNHEALTHY) for budget in own):
            continue
        if any(b.reasons == handover.DEFAULT_REASONS and b.nodes in {"0", "0%"} for b in own):
            message = (
                "its budget of zero has the reasons that Karpenter 1.16 writes into a budget "
                "without any, and those do not cover repairs"
            )
            fix = (
                f"add {budgets.UNHEALTHY} to its reasons, or allow repairs with a budget such as "
                f'{{nodes: "1", reasons: [{budgets.UNHEALTHY}]}}'
            )
            yield cluster.make_finding("repair-ignores-budget", pool.display_ref, message, fix)
