"""Builds a drain's inputs from drift, repair and deadlines, which its package cannot import."""

from datetime import datetime
from functools import partial

from unmoor.drain.context import MoveContext, NodeDrain, Template
from unmoor.drain.deadlines import forced_drain
from unmoor.drain.facts.floor import describe_workload
from unmoor.drain.surges import surge_pdbs
from unmoor.drain.webhook import external_drain
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import max_wait
from unmoor.policy.drift import rollout
from unmoor.policy.repair import node_health
from unmoor.steps.verdict import Method


def build_drain(
    view: View, node: Node, method: str, moment: Moment, command: Disruption | None = None
) -> NodeDrain:
    """Return a drain that has not started."""
    return NodeDrain(
        node,
        method,
        find_rollout=partial(rollout.describe_for_drain, view, node, command, moment),
        repairs_unhealthy_node=node_health.is_repair_of_broken(view, node, method),
        deadlines=max_wait.WorkloadDeadlines(view, node),
    )


def build_client_context(view: View, node: Node, moment: Moment, username: str = "") -> MoveContext:
    """Return what the table needs to decide on the evictions of another client."""
    drain = build_drain(view, node, Method.EVICTION, moment)
    return external_drain.build_context(view, drain, moment, username)


def get_returning_pods_end(
    view: View, node: Node, moment: Moment, command: Disruption
) -> datetime | None:
    """Return the deadline for the pods that keep being scheduled back onto the node, if any."""
    state = rollout.describe_for_drain(view, node, command, moment)
    has_period = forced_drain.get_grace_period_s(view, node) is not None
    may_go = has_period or state.template is Template.PASSED
    return max_wait.get_deadline(view, node, command.status.phase_since if may_go else None)


def has_surge_waited(view: View, moment: Moment, node: Node, pod: Pod) -> bool:
    """Return whether a due node has waited so long that its drain decides on a rejected surge."""
    has_timed_out = max_wait.has_timed_out(view, node, moment.wall, describe_workload(view, pod))
    return has_timed_out and surge_pdbs.has_deadline(view, node, pod)
