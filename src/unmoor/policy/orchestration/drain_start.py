"""The last checks before a command drains a node: zone outages and disruption budgets.

Much can change while replacements launch or the controller restarts, so these checks apply to each
node until its own drain has begun. A drain that has begun goes on, with one exception: a node that
was NotReady needed no budget, so it is checked again if it recovers before it is deleted.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption
from unmoor.model.kinds import NODES, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import ownership, pods
from unmoor.policy.disruption.health import stall, zone_outage
from unmoor.policy.disruption.holds import table
from unmoor.policy.disruption.holds.find import find_verdicts
from unmoor.policy.disruption.holds.types import HoldContext
from unmoor.policy.disruption.types import Candidate
from unmoor.policy.disruption.workloads import held_drains
from unmoor.policy.methods.registry import get_method, get_method_spec
from unmoor.policy.verdict import Reason, Verdict

TRUSTED_S_PER_NODE = 0.005
"""Each check visits every node of the cluster. In a large one, the drains of a command therefore
rely on its validation for a few seconds, instead of repeating the check hundreds of times.
"""


def check_outages(
    view: View, command: Disruption, nodes: Sequence[Node], moment: Moment
) -> tuple[Verdict, ...]:
    """Return a verdict for each of the command's ``nodes`` that an outage keeps."""
    waiting = [node for node in nodes if not held_drains.has_begun(view, command, node)]
    cause = _explain_outage(view, command, moment) if waiting else ""
    if not cause:
        return ()
    return tuple(_keep(command, node, Reason.ZONE_OUTAGE, cause) for node in waiting)


def check_budgets(
    view: View, command: Disruption, nodes: Sequence[Node], moment: Moment
) -> tuple[Verdict, ...]:
    """Return a verdict for each of the command's ``nodes`` that budgets no longer allow."""
    spec = get_method_spec(command)
    unchecked = [node for node in nodes if _needs_check(view, command, node)]
    if spec is None or not unchecked:
        return ()
    candidates = list(_build_candidates(view, unchecked, moment))
    ctx = HoldContext.for_command(view, command, moment)
    ctx.nodes = candidates
    over_budget = find_verdicts(ctx, candidates, table.BUDGETS).values()
    by_name = {node.name: node for node in unchecked}
    return tuple(
        _keep(command, by_name[v.subject.name], v.reason, v.cause or v.message) for v in over_budget
    )


def is_held(view: View, command: Disruption, node: Node, moment: Moment) -> bool:
    """Return whether one of these checks keeps the node, so that its drain must not go on."""
    trusted_s = TRUSTED_S_PER_NODE * len(view.all(NODES))
    is_fresh = moment.is_recent(command.status.phase_since, trusted_s)
    if is_fresh or not _needs_check(view, command, node):
        return False
    remaining = stall.list_remaining_nodes(view, command)
    nodes = [n for n in remaining if not ownership.is_being_removed(view, n)]
    held = check_outages(view, command, [node], moment) or check_budgets(
        view, command, nodes, moment
    )
    return any(verdict.subject.name == node.name for verdict in held)


def _explain_outage(view: View, command: Disruption, moment: Moment) -> str:
    spec, outages = get_method_spec(command), zone_outage.find_outages(view, moment)
    if spec is None or not outages:
        return ""
    if not spec.is_rolling:
        return next(iter(outages.values())).cause
    if spec.may_use_down_zones:
        # A command that was planned during the outage has already avoided the zone if it could.
        outages = {z: o for z, o in outages.items() if o.since and o.since > command.created_at}
    for zone in zone_outage.find_replacement_zones(view, command, outages):
        return f"its replacement may be in {zone}, and {outages[zone].cause}"
    return ""


def _needs_check(view: View, command: Disruption, node: Node) -> bool:
    changed_at, since = node.ready_changed_at, command.status.phase_since
    has_recovered = node.is_ready and changed_at and since and changed_at > since
    return bool(has_recovered) or not held_drains.has_begun(view, command, node)


def _build_candidates(view: View, nodes: Sequence[Node], moment: Moment) -> Iterator[Candidate]:
    timeouts = pods.get_stuck_timeouts(view)
    for node in nodes:
        claim, pool = view.node_claim_for_node(node), view.node_pool(node.node_pool_name)
        if claim is not None and pool is not None:
            counted = pods.filter_counted(view.pods_on(node.name), moment, timeouts)
            yield Candidate(node, claim, pool, counted)


def _keep(command: Disruption, node: Node, reason: Reason, cause: str) -> Verdict:
    return Verdict(
        subject=object_ref(node),
        method=get_method(command),
        reason=reason,
        message=f"{command.name or 'the command'} keeps node {node.name}: {cause}",
        cause=cause,
        evidence={"disruption": command.name},
        event="DeprovisioningCancelled",
    )
