"""Cooldowns that keep consolidation from moving a workload twice or undoing a replacement.

A recently moved workload is not moved again by a command that launches a replacement. A delete-only
command may move it, unless the settings forbid that or one of its pods was unschedulable after the
last move. In that case a NodeClaim was launched for the pod, and the cycle would repeat.

A node that recently replaced another is not itself replaced by that other node's instance type.

On NodePools the objective does this job, and a cooldown applies only if a user has set it or a pod
was unschedulable.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from unmoor.drain.recovery import workload_recovery
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import MovedOwner
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import HOUR, add_seconds, rfc3339
from unmoor.policy.backoffs import get_workload_cooldown_s
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import estimated_prices
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Reason

WORKLOAD_SETTING = "unmoor.workloadMoveCooldown"
INSTANCE_TYPE_SETTING = "unmoor.instanceTypeCooldown"
DEFAULT_INSTANCE_TYPE_COOLDOWN_S = 6 * HOUR


class WorkloadCooldown(NamedTuple):
    """A recently moved workload, the command that moved it, and when the cooldown ends.

    ``unschedulable_pod`` names a pod that was unschedulable after the move, if any.
    """

    owner: MovedOwner
    command_name: str
    until: datetime
    blocks_deletions: bool
    unschedulable_pod: str


def has_thresholds(candidate: Candidate) -> bool:
    """Return whether the cooldowns and the minimum savings ratio apply to a node by default."""
    return candidate.node_pool.origin.defaults.has_thresholds


def _has_workload_cooldown(settings: Settings, candidate: Candidate) -> bool:
    is_set = settings.workload_move_cooldown_s is not None
    return is_set or has_thresholds(candidate)


def _list_blocking(
    ctx: DisruptionContext, nodes: Iterable[Candidate], *, is_deletion: bool
) -> Iterator[WorkloadCooldown]:
    cooldowns = ctx.get_cached(find_workload_cooldowns)
    if cooldowns:
        for candidate in nodes:
            is_held = not is_deletion and _has_workload_cooldown(ctx.view.settings, candidate)
            for uid in _get_owner_uids(candidate):
                yield from (c for c in cooldowns.get(uid, ()) if is_held or c.blocks_deletions)


def filter_replaceable(ctx: DisruptionContext, nodes: Iterable[Candidate]) -> list[Candidate]:
    """Return the candidates that a replacement command may include."""
    return [
        candidate
        for candidate in nodes
        if (ctx.view.settings.allows_spot_to_spot or not is_spot(candidate))
        and not estimated_prices.is_estimated(ctx, candidate)
        and not any(_list_blocking(ctx, [candidate], is_deletion=False))
    ]


def filter_deletable(ctx: DisruptionContext, nodes: Iterable[Candidate]) -> list[Candidate]:
    """Return the candidates that a delete-only command may include."""
    return [c for c in nodes if not any(_list_blocking(ctx, [c], is_deletion=True))]


def is_spot(candidate: Candidate) -> bool:
    return candidate.node.metadata.labels.get(names.CAPACITY_TYPE) == names.SPOT


def check_workload_cooldown(
    ctx: DisruptionContext, nodes: Iterable[Candidate], *, is_deletion: bool
) -> RemovalRejection | None:
    cooldown = next(_list_blocking(ctx, nodes, is_deletion=is_deletion), None)
    if cooldown is None:
        return None
    pod, owner, until = cooldown.unschedulable_pod, cooldown.owner, rfc3339(cooldown.until)
    cause = f"{owner.kind} {owner.namespace}/{owner.name} was moved by {cooldown.command_name}"
    cause += f", and its pod {pod} was unschedulable" if pod else ""
    rule = "consolidation cannot" if cooldown.blocks_deletions else "a replacement cannot"
    detail = f"{rule} move it again until {until} ({WORKLOAD_SETTING})"
    evidence = {"setting": WORKLOAD_SETTING, "disruption": cooldown.command_name, "until": until}
    return RemovalRejection(Reason.LOW_SAVINGS_OR_COOLDOWN, cause, evidence, detail=detail)


def describe_repeated_move(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> str:
    """Return why replacing these nodes now would move a workload again too soon, or "".

    This also covers a workload whose cooldown has not begun because its command is still running.
    """
    if rejection := check_workload_cooldown(ctx, nodes, is_deletion=False):
        return rejection.message
    if not get_workload_cooldown_s(settings := ctx.view.settings):
        return ""
    held = (candidate for candidate in nodes if _has_workload_cooldown(settings, candidate))
    owners = {uid for candidate in held for uid in _get_owner_uids(candidate)}
    for command in (c for c in ctx.other_commands if c.is_evicting and not c.stall):
        for owner in (owner for owner in command.all_moved if owner.uid in owners):
            return (
                f"{owner.kind} {owner.namespace}/{owner.name} is being moved by {command.name}; "
                f"a replacement cannot move it again so soon ({WORKLOAD_SETTING})"
            )
    return ""


def get_instance_type_cooldowns(
    ctx: DisruptionContext, nodes: Iterable[Candidate]
) -> Mapping[str, RemovalRejection]:
    """Return the instance types that these nodes recently replaced, each with its rejection."""
    rejections: dict[str, RemovalRejection] = {}
    for candidate in nodes:
        if (cooldown_s := ctx.view.settings.instance_type_cooldown_s) is None:
            cooldown_s = DEFAULT_INSTANCE_TYPE_COOLDOWN_S if has_thresholds(candidate) else 0.0
        created_at = candidate.node_claim.metadata.creation_timestamp
        if created_at is None or not ctx.moment.is_recent(created_at, cooldown_s):
            continue
        until = rfc3339(add_seconds(created_at, cooldown_s))
        evidence = {"setting": INSTANCE_TYPE_SETTING, "until": until}
        for name in candidate.node_claim.replaced_types:
            message = (
                f"node {candidate.node.name} replaced a node of type {name}, so it is not replaced "
                f"by that type until {until} ({INSTANCE_TYPE_SETTING})"
            )
            rejections.setdefault(
                name, RemovalRejection(Reason.LOW_SAVINGS_OR_COOLDOWN, message, evidence)
            )
    return rejections


def _get_owner_uids(candidate: Candidate) -> Iterator[str]:
    controllers = (pod.metadata.controller for pod in candidate.pods)
    return (owner.uid for owner in controllers if owner is not None)


def find_workload_cooldowns(ctx: DisruptionContext) -> Mapping[str, Sequence[WorkloadCooldown]]:
    """Return the recent moves by the UID of the owner."""
    cooldowns: dict[str, list[WorkloadCooldown]] = {}
    settings = ctx.view.settings
    cooldown_s = get_workload_cooldown_s(settings)
    is_strict = settings.workload_move_cooldown_on_delete
    for command in ctx.view.sorted(DISRUPTIONS):
        finished_at = command.stall.since if command.stall else command.status.finished_at
        if finished_at is None or not ctx.moment.is_recent(finished_at, cooldown_s):
            continue
        if workload_recovery.has_moved_pods(ctx.view, command):
            until, pending = (add_seconds(finished_at, cooldown_s), command.status.unschedulable)
            for owner in command.all_moved:
                pod = pending.get(owner.uid, "")
                cooldown = WorkloadCooldown(owner, command.name, until, is_strict or bool(pod), pod)
                cooldowns.setdefault(owner.uid, []).append(cooldown)
    return cooldowns
