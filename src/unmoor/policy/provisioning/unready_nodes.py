"""Finds nodes that have been NotReady for too long to count as capacity.

A starting or briefly unreachable node still counts, since its taints are temporary. But
kube-scheduler binds nothing there meanwhile, so after a timeout pending pods get other capacity.

A NodePool whose nodes repeatedly never become ready stops launching for a while. None of this is
taken as evidence that a NodeClaim is gone.
"""

from datetime import datetime

import msgspec

from unmoor.model import names
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.formatting import format_names
from unmoor.model.kinds import NODES
from unmoor.model.moment import Moment, exponential_delay_s
from unmoor.model.state.ownership import is_managed_node
from unmoor.model.state.snapshot import View


def find_overdue_nodes(view: View, moment: Moment) -> frozenset[str]:
    """Return the names of nodes that have had ephemeral taints for too long.

    Time counts from the node's creation or its last Ready transition. A node that was ready gets
    ``timing.notReadyNodeTimeout``, by default Kubernetes' eviction timeout. A provisioned node that
    was never ready gets the registration timeout.
    """
    return frozenset(
        node.name
        for node in view.all(NODES).values()
        if any(taint.identity in names.STARTING_NODE_TAINTS for taint in node.spec.taints)
        and _get_unready_duration_s(node, moment) >= _get_timeout_s(view, node)
    )


def has_failed_to_initialize(view: View, node: Node, moment: Moment) -> bool:
    """Return whether the node has been starting for longer than ``timing.registrationTimeout``."""
    age_s = 0.0 if node.is_initialized else moment.since_s(node.metadata.creation_timestamp)
    return not node.is_initialized and age_s >= view.settings.timing.registration_timeout_s


class NodePoolBackoff(msgspec.Struct, frozen=True):
    """A NodePool launches nothing for ``remaining_s``, since ``nodes`` were never ready."""

    nodes: tuple[str, ...]
    remaining_s: float

    def __str__(self) -> str:
        return (
            f"its last {len(self.nodes)} nodes never became ready ({format_names(self.nodes)}): "
            "check their kubelets, or delete them"
        )


def get_node_pool_backoffs(
    view: View, overdue: frozenset[str], moment: Moment
) -> dict[str, NodePoolBackoff]:
    """Return the active backoff per NodePool, given the ``overdue`` nodes.

    Nodes that never become ready are not deleted and keep costing money. After two in a row, the
    NodePool waits from the last one's creation: by default 30 minutes, doubling up to four hours.
    The backoff ends when a newer node is ready or the failed nodes are gone.
    """
    if not overdue:
        return {}
    failed: dict[str, list[tuple[datetime, str]]] = {}
    newest_ready: dict[str, datetime] = {}
    for node in view.all(NODES).values():
        pool, created_at = node.node_pool_name, node.metadata.creation_timestamp
        if not pool or node.is_deleting or created_at is None or not is_managed_node(view, node):
            continue
        if node.is_initialized:
            newest_ready[pool] = max(newest_ready.get(pool, created_at), created_at)
        elif node.name in overdue:
            failed.setdefault(pool, []).append((created_at, node.name))
    backoffs, timing = {}, view.settings.timing
    first_s, max_s = timing.registration_timeout_s, timing.max_failed_offering_ttl_s
    for pool, nodes in sorted(failed.items()):
        ready_at = newest_ready.get(pool)
        streak = sorted(failure for failure in nodes if ready_at is None or failure[0] > ready_at)
        if len(streak) <= 1:
            continue
        backoff_s = exponential_delay_s(first_s, len(streak) - 1, max_s)
        if (left_s := backoff_s - moment.since_s(streak[-1][0])) > 0:
            backoffs[pool] = NodePoolBackoff(tuple(name for _, name in streak), left_s)
    return backoffs


def _get_unready_duration_s(node: Node, moment: Moment) -> float:
    ready = find_condition(node.status.conditions, "Ready")
    changed_at = ready.last_transition_time if ready is not None else None
    times = [at for at in (node.metadata.creation_timestamp, changed_at) if at is not None]
    return moment.since_s(max(times, default=None))


def _get_timeout_s(view: View, node: Node) -> float:
    timing = view.settings.timing
    was_ready = node.is_initialized or not node.node_pool_name
    return timing.not_ready_node_timeout_s if was_ready else timing.registration_timeout_s
