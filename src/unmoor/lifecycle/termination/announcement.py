"""Announces a command's drain, which takes the node out of its load balancers.

Usually that is the drain's first step. But a pod behind a Service with ``externalTrafficPolicy:
Local`` is unreachable from then on. So the drain of a node with such pods begins unannounced, and
is announced once their workloads can spare all that remain.
"""

from msgspec.structs import replace

from unmoor.drain.deadlines import forced_drain
from unmoor.drain.evictions.eviction import Memory
from unmoor.lifecycle.termination.drain_options import DrainOptions
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.holds import held_drains
from unmoor.steps.effects import Patch, announce_drain, patch_if_unchanged
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method


def begin_drain(view: View, command: Disruption, node: Node) -> tuple[Patch, ...]:
    """Return the patch that begins the node's drain, unless it has begun.

    It takes no pod out of a load balancer, so the view need not show what other drains are doing.
    """
    if node.has_drain_signal:
        return ()
    if not held_drains.list_reachable_targets(view, node):
        return _announce(command, node)
    body = {"metadata": {"annotations": {names.DRAINING: command.name}}}
    return (patch_if_unchanged(node, body, cause=f"{command.name}: beginning the drain"),)


def announce_if_due(
    view: View, command: Disruption, node: Node, memory: Memory | None, moment: Moment
) -> Step[Memory] | None:
    """Return the step that begins or announces the drain, or None if pods move next."""
    patches = _announce(command, node)
    if patches and not held_drains.may_leave_load_balancers(view, command, node, moment):
        patches = begin_drain(view, command, node)
    if not patches:
        return None
    # The wait for load balancers counts from the announcement.
    memory = memory and replace(memory, cordoned_at=None)
    poll_at = moment.after(view.settings.timing.drain_poll_interval_s)
    return Step(effects=patches, memory=memory, wake_at=poll_at)


def _announce(command: Disruption, node: Node) -> tuple[Patch, ...]:
    patch = announce_drain(node, cause=f"{command.name}: announcing the drain")
    return (patch,) if patch else ()


def get_drain_options(view: View, node: Node) -> DrainOptions:
    """Return the options of a command's drain before the node is deleted."""
    deadline = forced_drain.get_deadline(view, node)
    return DrainOptions(
        method=Method.TERMINATION,
        excludes_from_load_balancers=names.EXCLUDE_FROM_LOAD_BALANCERS in node.metadata.labels,
        deadline=deadline,
        is_forced=deadline.at is not None,
    )
