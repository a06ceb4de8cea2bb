"""Finds why a pool gets no new nodes: it is not ready, or its launches fail.

A launch that finds no capacity leaves no NodeClaim behind. It shows only in an event, in the
Disruption that needed the node, and in the memory of a standalone controller.
"""

from collections.abc import Iterator
from datetime import datetime
from itertools import takewhile

from unmoor.analysis.diagnosis import gates
from unmoor.analysis.diagnosis.causes import (
    LATE_S,
    RETRY_S,
    list_warnings,
    quote_warning,
)
from unmoor.analysis.diagnosis.focus import FocusedContext
from unmoor.engine import node_classes
from unmoor.engine.scheduling.diagnosis import explain_requirements
from unmoor.lifecycle.disruption.events import DISRUPTION_DELETED
from unmoor.model.core.meta import find_condition
from unmoor.model.disruption import Disruption, DisruptionPhase, ExclusionReason
from unmoor.model.failures import FailureCause
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_claim import (
    AWAITING_RECONCILIATION,
    CLAIM_LAUNCHED,
    READY,
    NodeClaim,
)
from unmoor.model.karpenter.node_pool import ACTIVE, NodePool, node_requirements, validate
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.message import Message, join_clauses
from unmoor.model.moment import MIN_TIME, MINUTE, Moment
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy import backoffs
from unmoor.policy.drift import rollout
from unmoor.policy.provisioning import offerings
from unmoor.policy.replacement import unknown_types
from unmoor.steps.verdict import EVENTUAL_METHODS

CAPACITY_REMEDY = "allow more instance types, zones or capacity types, or wait for capacity"
REGISTRATION_REMEDY = (
    "check the image, user data, role and network of the node class, and the kubelet's log"
)
REGISTRATION_HEALTHY = "NodeRegistrationHealthy"
"""Karpenter sets this condition of a NodePool to False when its nodes fail to register."""
SHORTAGE_MEMORY_S = 20 * MINUTE
"""An offering without capacity is tried again after at most 15 minutes."""
VALIDATION_S = 1 * MINUTE
"""A new pool is not Ready until its controller has seen it and its node class."""
MIN_CANCELLATIONS = 2
CANCELLATION_MEMORY_S = 30 * MINUTE
DELETION_MEMORY_S = 10 * MINUTE
"""During a long series, the rate limit lets an event through every five minutes."""
_BEFORE_DRAIN = {DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING}
_SHORTAGE_EVENT = "InsufficientCapacityError"


def find_launch_failure(view: View, moment: Moment, pool: NodePool) -> Message | None:
    """Return what shows that the pool's next node would not arrive either."""
    launched_at = _get_last_success(view, pool)
    # A claim that a later one has overtaken says nothing about the pool.
    claims = (c for c in view.present_node_claims(pool.name) if c.created_at >= launched_at)
    stuck = filter(None, (check_claim(view, moment, claim) for claim in claims))
    return (
        check_readiness(view, moment, pool)
        or next(stuck, None)
        or _check_registration(pool)
        or _check_replacements(view, moment, pool, launched_at)
    )


def find_replacement_failure(view: View, moment: Moment, pool: NodePool) -> Message | None:
    """Return why the pool cannot replace the nodes that are due, even if no launch was tried."""
    return (
        check_deletions(view, moment, pool)
        or find_launch_failure(view, moment, pool)
        or check_requirements(view, moment, pool)
        or _check_cancellations(view, moment, pool)
    )


def check_readiness(view: View, moment: Moment, pool: NodePool) -> Message | None:
    """A pool's Ready condition may only name another condition, so its node class is read too."""
    is_new = moment.is_recent(pool.metadata.creation_timestamp, VALIDATION_S)
    if pool.origin is Origin.NODE_GROUP or pool.is_deleting:
        return None
    subject = f"{pool.display_name} is not ready"
    if errors := validate(pool):
        return Message(f"{subject}: {errors[0].cause}", errors[0].remedy)
    if not (is_new or node_classes.has_foreign_class(view, pool)):
        resolved = node_classes.for_node_pool(view, pool)
        if resolved.problem:
            return Message(f"{subject}: {resolved.problem}", resolved.remedy)
    ready = find_condition(pool.status.conditions, READY if pool.is_v1 else ACTIVE)
    if ready is None or ready.is_true or (is_new and ready.status != "False"):
        return None
    failed = (c for c in pool.status.conditions if c.status == "False" and c is not ready)
    source = next((c for c in failed if c.type != REGISTRATION_HEALTHY), ready)
    detail = truncate_text(source.message or source.reason or source.status)
    return Message(f"{subject}: {detail}", f"see `kubectl describe {pool.display_ref}`")


def check_requirements(view: View, moment: Moment, pool: NodePool) -> Message | None:
    """Return why no instance type fits the pool. It matters only while something needs a node."""
    conflict = find_conflict(view, pool)
    if not conflict or unknown_types.may_have_newer_types(FocusedContext(view, moment), pool.name):
        return None
    remedy = f"correct {pool.terms.requirements} of {pool.display_ref}"
    return Message(f"{pool.display_name} can launch no node: {conflict}", remedy)


def find_conflict(view: View, pool: NodePool) -> str:
    """Return why no instance type that this report knows meets the pool's requirements, or ""."""
    if validate(pool):
        return ""
    types = tuple(offerings.get_types_by_name(view).values())
    resolved = node_classes.for_node_pool(view, pool).resolve(types)
    return explain_requirements(node_requirements(pool), resolved, pool.defaulted_keys)


def check_claim(view: View, moment: Moment, claim: NodeClaim) -> Message | None:
    """Return why a NodeClaim has no working node, unless it is only starting."""
    if claim.is_generated:
        return None  # Nothing shows that the pool launched this node.
    age_s = moment.since_s(claim.metadata.creation_timestamp)
    launch = claim.condition(CLAIM_LAUNCHED)
    # Karpenter leaves the condition Unknown after an error, with another reason than at first.
    has_error = bool(launch and not launch.is_true and launch.reason != AWAITING_RECONCILIATION)
    if claim.is_initialized or claim.is_deleting or age_s < (RETRY_S if has_error else LATE_S):
        return None
    return describe_start(view, claim)


def describe_start(view: View, claim: NodeClaim) -> Message | None:
    """Say which step of its start a NodeClaim has not completed."""
    pool, remedy = f"{claim.terms.noun} {claim.node_pool_name}", _suggest_describe(claim)
    if nodes := view.nodes_by_provider_id(claim.provider_id):
        if nodes[0].is_initialized or nodes[0].is_deleting:
            return None
        message = f"a node of {pool} has not initialized: "
        message += gates.describe_initialization(view, nodes[0])
        return Message(message, f"see `kubectl describe node {nodes[0].name}`")
    if claim.provider_id:
        message = f"the instance of {claim.display_name} has not registered as a node"
        return Message(message, REGISTRATION_REMEDY)
    launch = claim.condition(CLAIM_LAUNCHED)
    if launch and launch.message and launch.reason != AWAITING_RECONCILIATION:
        return Message(f"launches of {pool} fail: {truncate_text(launch.message)}", remedy)
    return Message(
        f"{claim.display_name} has not been launched{quote_warning(view, claim)}", remedy
    )


def find_shortage(view: View, moment: Moment, pool: NodePool) -> Message | None:
    """Return the pool's last capacity error. It matters only while something needs a node."""
    problem = offerings.get_recent_capacity_error(view, pool, moment)
    messages = [problem.message] if problem else [*_list_shortage_events(view, moment, pool)]
    if not messages:
        return None
    message = f"launches of {pool.terms.noun} {pool.name} fail with insufficient capacity"
    return Message(message, CAPACITY_REMEDY, truncate_text(messages[-1]))


def _list_shortage_events(view: View, moment: Moment, pool: NodePool) -> Iterator[str]:
    """The NodeClaims of these events are gone, but their names begin with that of the pool."""
    launched = (c.created_at for c in view.present_node_claims(pool.name) if c.provider_id)
    launched_at = max(launched, default=MIN_TIME)
    for event in list_warnings(view):
        at = event.last_seen_at
        is_own = event.involved_object.name.rpartition("-")[0] == pool.name
        is_current = at >= launched_at and moment.is_recent(at, SHORTAGE_MEMORY_S)
        if event.reason == _SHORTAGE_EVENT and is_own and is_current:
            yield event.message


def _suggest_describe(claim: NodeClaim) -> str:
    return f"see `kubectl describe {claim.terms.claim_kind.lower()}/{claim.name}`"


def _get_last_success(view: View, pool: NodePool) -> datetime:
    """Return when the pool's newest working node was requested."""
    claims = view.node_claims_launched_by(pool.name)
    return max((claim.created_at for claim in claims if claim.is_initialized), default=MIN_TIME)


def _check_registration(pool: NodePool) -> Message | None:
    healthy = find_condition(pool.status.conditions, REGISTRATION_HEALTHY)
    if healthy is None or healthy.status != "False":
        return None
    detail = truncate_text(healthy.message or healthy.reason)
    return Message(
        f"the nodes of {pool.display_name} do not register: {detail}", REGISTRATION_REMEDY
    )


def _check_replacements(
    view: View, moment: Moment, pool: NodePool, launched_at: datetime
) -> Message | None:
    """One failure may be specific to its node, unless a node that must go found no capacity."""
    if not (failed := _list_failed_commands(view, moment, pool, launched_at)):
        return None
    last = failed[-1]
    is_shortage = last.status.insufficient_capacity
    if len(failed) == 1 and not (is_shortage and last.spec.method in EVENTUAL_METHODS):
        return None
    count = pluralize(len(failed), "replacement") if failed[1:] else "replacement"
    subject = f"launches of {pool.terms.noun} {pool.name} fail: its last {count}"
    remedy = f"see unmoor explain disruption/{last.name}"
    if is_shortage and (conflict := find_conflict(view, pool)):
        # Karpenter reports a type that does not exist as a lack of capacity.
        return Message(f"{subject} failed, and {conflict}", unknown_types.REMEDY)
    if is_shortage:
        return Message(f"{subject} found no capacity", join_clauses(CAPACITY_REMEDY, remedy))
    if last.exceeded_limits:
        return Message(f"{subject} would have exceeded its limits", f"raise {pool.terms.limits}")
    return Message(f"{subject} did not start ({truncate_text(last.status.message)})", remedy)


def _check_cancellations(view: View, moment: Moment, pool: NodePool) -> Message | None:
    """A change may cancel any one command, but a series means that something keeps changing."""
    commands = (
        command
        for command in view.all(DISRUPTIONS).values()
        if command.spec.method in EVENTUAL_METHODS and pool.name in command.spec.node_pools
        if command.phase not in _BEFORE_DRAIN and not command.spec.is_observed
    )
    latest = sorted(commands, key=lambda command: command.sort_key, reverse=True)
    series = [*takewhile(lambda command: command.phase is DisruptionPhase.CANCELLED, latest)]
    if len(series) < MIN_CANCELLATIONS:
        return None
    exclusions = series[0].status.excluded.values()
    cause = next((e.message for e in exclusions if e.reason is ExclusionReason.INELIGIBLE), "")
    if not (cause and moment.is_recent(series[0].status.finished_at, CANCELLATION_MEMORY_S)):
        return None
    return Message(
        f"the last {len(series):,} commands of {pool.display_name} were cancelled: {cause}",
        f"stop whatever keeps making that change; see unmoor explain disruption/{series[0].name}",
    )


def check_deletions(view: View, moment: Moment, pool: NodePool) -> Message | None:
    """A user may delete one running command, but a series means that a program does.

    A later command that has finished, or has been left alone for a while, ends the series.
    """
    kept = (
        command.created_at
        for command in view.all(DISRUPTIONS).values()
        if pool.name in command.spec.node_pools
        if command.is_finished or not moment.is_recent(command.created_at, RETRY_S)
    )
    since = max(kept, default=MIN_TIME)
    count = sum(
        max(event.count, 1)
        for event in list_warnings(view)
        if event.reason == DISRUPTION_DELETED and event.involved_object.uid == pool.uid
        if (at := event.last_seen_at) > since
        if moment.is_recent(at, DELETION_MEMORY_S)
    )
    if count < MIN_CANCELLATIONS:
        return None
    return Message(
        f"{count:,} Disruptions of {pool.display_name} were deleted while they ran, so each "
        "command was undone",
        "stop whatever deletes them, such as a cleanup script or a GitOps prune; the API server's "
        "audit log names it",
    )


def _list_failed_commands(
    view: View, moment: Moment, pool: NodePool, launched_at: datetime
) -> list[Disruption]:
    """Return the failures since the last success, without those of an earlier template."""
    if not (recent := backoffs.list_recent(view, FailureCause.REPLACEMENT, None, moment)):
        return []
    succeeded = (c for c in view.all(DISRUPTIONS).values() if c.phase is DisruptionPhase.SUCCEEDED)
    since = max(
        [launched_at, *(c.created_at for c in succeeded if pool.name in c.replacement_pools)]
    )
    revision = rollout.get_revision(view, pool)
    return [
        command
        for command in recent
        if command.has_failed and pool.name in command.replacement_pools
        if command.created_at > since and command.spec.revisions.get(pool.name) in {None, revision}
        if any(view.node(node.name) for node in command.spec.nodes)
    ]
