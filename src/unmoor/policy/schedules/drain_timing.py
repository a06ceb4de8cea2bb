"""Applies the windows of pods and the topology domains to the drain of a command.

The windows of pods also stop a drain that has begun, since no pod may be evicted outside its
window. A drain that has lost its domain by stalling waits for its turn.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime

from unmoor.drain.deadlines import rollout_deadline
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.message import Message
from unmoor.model.state.snapshot import View
from unmoor.policy import max_wait
from unmoor.policy.budgets import voluntary_commands
from unmoor.policy.schedules import domains, pod_windows
from unmoor.policy.types import (
    Candidate,
    reject_candidate,
)
from unmoor.steps.verdict import EVENTUAL_METHODS, Method, Reason, Verdict

WINDOWS_OF = "windowsOf"
"""The evidence key for the namespace or pod whose window keeps a node."""
HAS_OPENING = "hasOpening"
"""The evidence key that says whether all windows of a node are ever open together."""


def find_in_other_domains(ordered: Iterable[Candidate], method: Method) -> dict[str, Verdict]:
    """Return a verdict, by UID, for each node that cannot share a command with those before it."""
    if not voluntary_commands.is_voluntary(method):
        return {}
    chosen: dict[str, str] = {}
    verdicts = {}
    for candidate in ordered:
        if (domain := domains.get_drain_domain(candidate)) is None:
            continue
        if (value := chosen.setdefault(domain.key, domain.value)) != domain.value:
            message = f"it is in {domain.value}, and the command drains {value} ({domain.key})"
            verdicts[candidate.node.uid] = reject_candidate(
                candidate, method, Reason.OTHER_DOMAIN, message, domain=value
            )
    return verdicts


def list_windowed_pods(
    view: View, command: Disruption, node: Node, now: datetime
) -> Iterator[tuple[Pod, Message | None]]:
    """Yield the pods whose windows the command's drain must respect, each with why it stays now.

    The message is None while the window is open.
    """
    if not view.has_pod_windows or _is_about_to_expire(view, command, node, now):
        return
    if not (reason := voluntary_commands.get_eviction_reason(command)):
        return
    is_due = command.spec.method in EVENTUAL_METHODS
    if is_due and rollout_deadline.is_enforced(view, node):
        return
    is_over = is_due and max_wait.is_over(view, node, now)
    is_draining = command.phase is DisruptionPhase.DELETING
    started_at = (command.status.phase_since if is_draining else None) or now
    for pod in view.pods_on(node.name):
        if not ((source := pod_windows.get_source(view, pod)) and source.limits(reason)):
            continue
        # The end of a wait overrides only windows that never overlap. Their pods may have left by
        # now, but no other drain begins while a window is closed.
        if not is_over or source.is_open(reason, started_at):
            is_open = source.is_open(reason, now)
            yield pod, None if is_open else pod_windows.explain_closed(source, reason)


def get_command_domain(
    view: View, command: Disruption, node: Node, now: datetime
) -> domains.Domain | None:
    """Return the domain that the command's drain of the node must hold, if there is one."""
    pool = view.node_pool(node.node_pool_name)
    if pool is None or not voluntary_commands.is_voluntary(command.spec.method):
        return None
    domain = domains.get_domain(pool, node)
    return None if domain is None or _is_about_to_expire(view, command, node, now) else domain


def describe_domain_wait(view: View, command: Disruption, node: Node, now: datetime) -> str:
    """Return why the command's drain waits for another domain, or ""."""
    domain = get_command_domain(view, command, node, now)
    if domain is None or not (hold := domains.find_hold_against(view, command, domain, now)):
        return ""
    return domains.describe_hold(domain, hold)


def _is_about_to_expire(view: View, command: Disruption, node: Node, now: datetime) -> bool:
    """Return whether the node must go now, because Karpenter would soon delete it."""
    is_due = command.spec.method in EVENTUAL_METHODS
    latest = max_wait.get_deadline(view, node, None) if is_due else None
    return latest is not None and latest <= now
