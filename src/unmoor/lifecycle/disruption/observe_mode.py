"""Observe mode: commands that are recorded but never run.

Each is a ``Disruption`` with ``observed: true``. It stays in phase Observed as long as it would
still be proposed, assuming that the earlier ones had run, and is then Cancelled with a message. So
each decision is recorded only once. If something else removes its nodes, that is agreement and no
failure: the command ends, but keeps its phase.

An observer may run next to a controller that acts. The controller ends one of the observer's
commands only if it removes one of those nodes itself, or if the observer has stopped for good.

No node, pod or NodeClaim is written; :func:`drop_writes` enforces that for a whole process.

An observed command ends as ``Matched`` or ``PartlyMatched`` if Karpenter removes its nodes, and as
``Withdrawn`` if unmoor would no longer choose it. If unmoor removes the nodes itself after an
adoption, ``unmoor history`` shows ``Executed`` or ``PartlyExecuted``.
"""

from collections.abc import Collection
from datetime import datetime
from math import isfinite
from typing import Any

import msgspec

from unmoor.drain.recovery import displaced_pods
from unmoor.lifecycle.disruption.events import phase_status
from unmoor.lifecycle.provisioning import exclusions
from unmoor.model import names
from unmoor.model.core.meta import Condition, Ref
from unmoor.model.disruption import DisruptedNode, Disruption, DisruptionPhase, ObservedOutcome
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.karpenter import v1alpha5
from unmoor.model.kinds import DISRUPTIONS, LEASES, NODE_CLAIMS, NODES, stored_kind
from unmoor.model.moment import MAX_TIME, MIN_TIME, Moment, add_seconds, rfc3339
from unmoor.model.state.modes import get_mode
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.commands import validation
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SimulationCache
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.modes import observe_mode, preconditions
from unmoor.policy.types import Candidate, Command
from unmoor.steps.effects import (
    AnyEffect,
    AssumeConditions,
    Create,
    Delete,
    MarkUnavailable,
    MetricSample,
    Nominate,
    Observe,
    Patch,
    Publish,
    RecordRanks,
    patch_if_unchanged,
)
from unmoor.steps.step import Step

_USD_DIGITS = 6
"""Hides floating-point noise in sums of prices."""
MAX_REVALIDATIONS_PER_PASS = 20
MAX_NODE_EVENTS = 20
OBSERVER_TIMEOUT_S = 600.0
"""An observer whose Lease has not been renewed for this long is not merely restarting."""
LEASE_READ_INTERVAL_S = 60.0


def reconcile(
    view: View, simulator: SimulationCache, offset: int, moment: Moment
) -> tuple[Step[Any], int]:
    """Revalidate the commands from ``offset`` on. Also return the offset for the next pass."""
    active = sorted(observe_mode.list_active_observed(view), key=_sort_key)
    own_uids = _list_uids_of_real_commands(view) if active else set()
    own = [
        (i, command)
        for i, command in enumerate(active)
        if _is_responsible(view, command)
        or (not view.identity.is_observing and any(n.uid in own_uids for n in command.nodes))
    ]
    new = [command for _, command in own if command.phase is not DisruptionPhase.OBSERVED]
    effects: list[AnyEffect] = [_patch_phase(c, DisruptionPhase.OBSERVED, moment) for c in new]
    own_names = {command.name for _, command in own}
    effects += _withdraw_abandoned(view, [c for c in active if c.name not in own_names], moment)
    start = offset if offset < len(own) else 0
    for i, command in own[start : start + MAX_REVALIDATIONS_PER_PASS]:
        if command in new:
            continue
        earlier_nodes = [node.name for earlier in active[:i] for node in earlier.nodes]
        if removed := [
            n.name for n in command.nodes if n.uid not in own_uids and _is_removed(view, n)
        ]:
            effects.append(_patch_matched(view, command, removed, moment))
        elif cause := _revalidate(view, command, earlier_nodes, simulator, moment):
            effects.append(_patch_withdrawn(command, cause, moment))
    return Step(effects=tuple(effects)), start + MAX_REVALIDATIONS_PER_PASS


def _is_responsible(view: View, command: Disruption) -> bool:
    """Return whether this process keeps the command up to date.

    An observer takes over a controller's commands, unless they are in a pool that it skips.
    """
    if not view.identity.is_observing or names.OBSERVER in command.metadata.labels:
        return not observe_mode.is_left_to_observer(view, command)
    pools = filter(None, map(view.node_pool, command.spec.node_pools))
    return not any(preconditions.check_disruption(view, pool) for pool in pools)


def _withdraw_abandoned(
    view: View, commands: Collection[Disruption], moment: Moment
) -> list[AnyEffect]:
    """End the commands of an observer that has stopped, whose savings would add up forever.

    No informer watches its Lease. A Lease that is missing, or older than a command, proves nothing:
    the observer may run in another namespace or without leader election.
    """
    if view.identity.is_observing or not commands:
        return []
    ref = LEASES.ref(names.OBSERVER_LEASE, view.identity.namespace)
    read = view.observation(QueryKind.OBJECT, str(ref))
    if read is None or moment.mono > read.at.after(LEASE_READ_INTERVAL_S):
        cause = "checking that the observer is running"
        return [Observe(kind=QueryKind.OBJECT, subject=str(ref), ref=ref, cause=cause)]
    lease = None if read.problem else view.get(LEASES, ref.name, ref.namespace)
    if lease is None or (renewed_at := lease.spec.renew_time) is None:
        return []
    stopped_at = add_seconds(renewed_at, OBSERVER_TIMEOUT_S)
    abandoned = [command for command in commands if command.created_at < stopped_at < read.at.wall]
    cause = f"the observer has not renewed its Lease since {rfc3339(renewed_at)}"
    return [_patch_withdrawn(c, cause, moment) for c in abandoned[:MAX_REVALIDATIONS_PER_PASS]]


def _patch_withdrawn(command: Disruption, cause: str, moment: Moment) -> Patch:
    ending = {"outcome": ObservedOutcome.WITHDRAWN}
    return _patch_phase(command, DisruptionPhase.CANCELLED, moment, cause, ending)


def _list_uids_of_real_commands(view: View) -> set[str]:
    """Return the nodes that unmoor itself removes or has removed, as after an adoption."""
    return {
        node.uid
        for command in view.all(DISRUPTIONS).values()
        if command.is_running or command.phase is DisruptionPhase.SUCCEEDED
        for node in command.nodes
    }


def _is_removed(view: View, recorded: DisruptedNode) -> bool:
    node = view.node(recorded.name)
    if node is None or node.uid != recorded.uid or node.is_deleting:
        return True
    return not node.disruption and get_mode(view.identity).is_disrupted_by_another(view, node)


def _patch_matched(view: View, command: Disruption, removed: list[str], moment: Moment) -> Patch:
    is_whole = len(removed) == len(command.nodes)
    remover = "something else" if get_mode(view.identity).launches_instances else "Karpenter"
    others = (
        ""
        if is_whole
        else f", but not {pluralize(len(command.nodes) - len(removed), 'other node')}"
    )
    ending = {
        "outcome": ObservedOutcome.MATCHED if is_whole else ObservedOutcome.PARTLY_MATCHED,
        "matchedNodes": removed,
        "finishedAt": moment.wall,
    }
    message = f"{remover} removed {format_names(removed)} too{others}"
    return _patch_phase(command, DisruptionPhase.OBSERVED, moment, message, ending)


def observed_gauges(view: View) -> tuple[MetricSample, ...]:
    active = [c for c in observe_mode.list_active_observed(view) if _is_responsible(view, c)]
    samples: list[MetricSample] = []
    for method_spec in methods_registry.METHODS:
        commands = [command for command in active if command.spec.method == method_spec.method]
        labels = {"deprovisioner": str(method_spec.method)}
        savings = round(sum(_savings(command) for command in commands), _USD_DIGITS)
        samples += (
            MetricSample("deprovisioning_observed_commands", labels, len(commands)),
            MetricSample(
                "deprovisioning_observed_machines", labels, sum(len(c.nodes) for c in commands)
            ),
            MetricSample("deprovisioning_observed_saving_usd_per_hour", labels, savings),
        )
    return tuple(samples)


def _savings(command: Disruption) -> float:
    """Return 0 for unknown or malformed savings: the object may be hand-written."""
    try:
        savings = float(command.spec.saving_per_hour or 0.0)
    except ValueError:
        return 0.0
    return savings if isfinite(savings) else 0.0


def observed_events(command: Command) -> tuple[Publish, ...]:
    message = f"observed only: would start {command.action} of {command.summary}: {command.reason}"
    return tuple(
        Publish(
            regarding=Ref(NODES.kind, node.name, uid=node.uid),
            reason="DeprovisioningObserved",
            message=message,
        )
        for node in command.nodes[:MAX_NODE_EVENTS]
    )


def drop_writes[M](step: Step[M]) -> Step[M]:
    """Remove the effects that an observe-only process must not perform.

    NodeClaim conditions are recorded in the view instead, since the methods depend on them.
    """
    kept = (_filter_effect(effect) for effect in step.effects)
    return msgspec.structs.replace(step, effects=tuple(e for e in kept if e is not None))


def _filter_effect(effect: AnyEffect) -> AnyEffect | None:
    match effect:
        case (
            Observe()
            | Publish()
            | Nominate()
            | MarkUnavailable()
            | AssumeConditions()
            | RecordRanks()
        ):
            return effect
        case Patch() if (
            stored_kind(effect.ref.kind) == NODE_CLAIMS.kind and effect.subresource == "status"
        ):
            written = effect.body["status"].get("conditions", ())
            conditions = msgspec.convert(written, tuple[Condition, ...])
            if effect.ref.kind != NODE_CLAIMS.kind:
                conditions = v1alpha5.rename_conditions(conditions)
            return AssumeConditions(node_claim=effect.ref, conditions=conditions)
        case Create() | Patch() | Delete():
            return effect if effect.ref.kind == DISRUPTIONS.kind else None
        case _:
            return None


def _sort_key(command: Disruption) -> tuple[datetime, datetime, str]:
    """Order by decision time; ``startedAt`` breaks ties within a second."""
    created_at, started_at = command.metadata.creation_timestamp, command.status.started_at
    return created_at or MIN_TIME, started_at or MAX_TIME, command.name


def _revalidate(
    view: View,
    command: Disruption,
    earlier_nodes: Collection[str],
    simulator: SimulationCache,
    moment: Moment,
) -> str:
    """Return why the command would no longer be proposed, or "" if it still would."""
    candidates: list[Candidate] = []
    for recorded in command.nodes:
        node = view.node(recorded.name)
        if node is None or node.uid != recorded.uid:
            return f"node {recorded.name} no longer exists"
        result = methods_registry.revalidate_nodes(view, command, [node], moment)[0]
        if result.candidate is None:
            return result.verdict.message
        candidates.append(result.candidate)
    partly_drained = displaced_pods.list_nodes(view, command.partial_drains)
    for result in methods_registry.revalidate_nodes(view, command, partly_drained, moment):
        if result.candidate is None:
            return result.verdict.message
    excluded = exclusions.find_exclusions(view, {}, moment)
    ctx = DisruptionContext(view, moment, simulator, excluded, observed_removals=earlier_nodes)
    if validation.can_skip_simulation(view, command, candidates) or ctx.simulation is None:
        return ""
    failure = validation.validate_command(ctx, command, candidates)
    return "" if failure is None else failure.message


def _patch_phase(
    command: Disruption,
    phase: DisruptionPhase,
    moment: Moment,
    message: str = "",
    ending: dict[str, Any] | None = None,
) -> Patch:
    status = phase_status(command, phase, moment) | (ending or {})
    if message:
        status["message"] = f"observed only: {message}"
        status["cause"] = message
    body = {"status": msgspec.to_builtins(status)}
    return patch_if_unchanged(
        command, body, subresource="status", cause=message or f"phase {phase}"
    )
