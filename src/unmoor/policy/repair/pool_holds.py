"""Decides when no node of a pool may be repaired.

| hold | rationale |
|---|---|
| a node that followed a repair is unhealthy too | the cause comes with every new node |
| much of the pool or zone is unhealthy | the cause is not in the node |
| another node of the pool is being repaired | a detector that is wrong does little harm |

Nodes recover from an outage one by one. A node that has just become Ready therefore still counts,
or the last ones would be replaced needlessly. The first hold ends after a while, since only a
repair could remove a new node that is broken by chance.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from math import ceil

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_names
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS, NODES
from unmoor.model.moment import Moment, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.backoffs import REPAIR_HALT_S, REPAIR_VERIFY_PERIOD_S
from unmoor.policy.health.node_recovery import get_recovery_time, has_started
from unmoor.policy.health.zone_outage import DELETE_AFTER_RESCUE
from unmoor.policy.repair import node_health
from unmoor.policy.repair.node_health import Fault
from unmoor.steps.verdict import Ends, Hold, Method, Reason, describe_until

MAX_UNHEALTHY_PERCENT = 20
RECOVERY_S = 600.0
"""How long a node that has recovered still counts as part of an outage."""


def find_hold(
    view: View, pool: NodePool, zone: str, running: Iterable[Disruption], moment: Moment
) -> Hold | None:
    """Return why the pool's nodes in this zone are not repaired now."""
    if node_health.is_enabled(pool):
        for command, node, fault in _find_failed_repairs(view, pool, moment):
            until = add_seconds(node.created_at, REPAIR_HALT_S)
            return Hold(
                Reason.REPAIR_HALTED,
                f"repair is halted in {pool.display_name}: node {node.name} was launched after "
                f"{command.name}, and {fault.cause}",
                f"fix the cause, then run kubectl delete disruption {command.name} to resume, or "
                f"wait until {rfc3339(until)}",
                Ends.WITH_CAUSE,
                until,
                {"disruption": command.name, **describe_until(until)},
                is_warning=True,
            )
        nodes = [node for node in view.present_nodes() if not node.is_deleting]
        scopes = {pool.display_name: [n for n in nodes if n.node_pool_name == pool.name]}
        if zone:
            scopes[f"zone {zone}"] = [n for n in nodes if n.metadata.labels.get(names.ZONE) == zone]
        for scope, members in scopes.items():
            if outage := _check_outage(view, pool, scope, members, moment):
                return outage
    for command in _filter_repairs((*running, *_list_draining(view)), pool):
        message = (
            f"it waits for disruption {command.name}, since {pool.display_name} repairs one node "
            "at a time"
        )
        return Hold(Reason.REPAIR_QUEUED, message, "", Ends.SOON)
    return None


def _list_draining(view: View) -> Iterator[Disruption]:
    """Yield the commands that a plan counts as finished, although their nodes are still there."""
    for command in view.sorted(DISRUPTIONS):
        if command.spec.method == Method.REPAIR and command.phase is DisruptionPhase.SUCCEEDED:
            nodes = ((view.node(recorded.name), recorded.uid) for recorded in command.nodes)
            if any(
                n and n.uid == uid and n.is_deleting and not view.is_gone(n) for n, uid in nodes
            ):
                yield command


def _filter_repairs(commands: Iterable[Disruption], pool: NodePool) -> Iterator[Disruption]:
    repairs = (c for c in commands if c.spec.method == Method.REPAIR and not c.is_observed)
    return (command for command in repairs if pool.name in command.spec.node_pools)


def _find_fault(node: Node, pool: NodePool, moment: Moment) -> Fault | None:
    """Return a fault however recent it is, unless the node may simply be starting."""
    fault = node_health.find_fault(node, pool)
    return fault if fault and (node.is_initialized or fault.due_at <= moment.wall) else None


def _find_failed_repairs(
    view: View, pool: NodePool, moment: Moment
) -> Iterator[tuple[Disruption, Node, Fault]]:
    """Yield each node that was launched soon after a repair and became unhealthy soon after that.

    A repair that launches nothing is followed by a node for its pending pods, so any new node of
    the pool counts, and not only the command's own replacements.
    """
    commands = [c for c in _filter_repairs(view.sorted(DISRUPTIONS), pool) if not c.is_deleting]
    commands = [c for c in commands if c.status.launched or (c.nodes and not c.failed_validation)]
    if not commands:
        return
    for node in view.sorted(NODES):
        created_at, fault = node.metadata.creation_timestamp, _find_fault(node, pool, moment)
        if node.is_deleting or not (node.node_pool_name and created_at and fault):
            continue
        is_late = fault.since > add_seconds(created_at, REPAIR_VERIFY_PERIOD_S)
        if is_late or moment.since_s(created_at) >= REPAIR_HALT_S:
            continue
        claim = view.node_claim_for_node(node)
        for command in commands:
            started_at = command.metadata.creation_timestamp or created_at
            is_later = started_at < created_at <= add_seconds(started_at, REPAIR_VERIFY_PERIOD_S)
            is_own = claim is not None and claim.name in command.status.launched
            if is_own or (is_later and node.node_pool_name == pool.name):
                yield command, node, fault


def _check_outage(
    view: View, pool: NodePool, scope: str, nodes: Sequence[Node], moment: Moment
) -> Hold | None:
    unhealthy, recovered = [], list[datetime]()
    for node in nodes:
        if not node.is_initialized and not node.node_pool_name:
            is_down = not node.is_ready and has_started(view, node, moment.wall)
        else:
            is_not_ready = node.is_initialized and not node.is_ready
            is_down = is_not_ready or _find_fault(node, pool, moment) is not None
        if is_down:
            unhealthy.append(node.name)
        elif changed_at := get_recovery_time(view, node, RECOVERY_S, moment):
            recovered.append(changed_at)
    limit = ceil(len(nodes) * MAX_UNHEALTHY_PERCENT / 100)
    if len(unhealthy) + len(recovered) <= limit:
        return None
    share = f"of the {len(nodes)} nodes of {scope}"
    if len(unhealthy) > limit:
        message = (
            f"{len(unhealthy)} {share} are unhealthy ({format_names(unhealthy)}), which is more "
            f"than {MAX_UNHEALTHY_PERCENT}%"
        )
        remedy = f"look for a cause that those nodes share, or {DELETE_AFTER_RESCUE}"
        return Hold(Reason.REPAIR_OUTAGE, message, remedy, Ends.WITH_CAUSE)
    until = add_seconds(sorted(recovered)[len(unhealthy) - limit - 1], RECOVERY_S)
    message = (
        f"{len(unhealthy) + len(recovered)} {share} were unhealthy in the last "
        f"{format_duration(RECOVERY_S)}, so this one may recover too"
    )
    detail = f"waiting until {rfc3339(until)}"
    return Hold(
        Reason.REPAIR_OUTAGE, message, "", Ends.AT_TIME, until, describe_until(until), detail=detail
    )
