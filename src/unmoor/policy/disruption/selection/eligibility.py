"""Decides which nodes are disruption candidates for a method.

Ineligible nodes are filtered first; only ``explain`` shows those verdicts. Then the method's
``should_disrupt`` runs. Everything that blocks a node which the method would disrupt is published
as a ``DeprovisioningBlocked`` event on the Node and NodeClaim, so that no reason hides another.
PDBs and the do-not-evict annotation are checked here so that no method can skip them.

Expiration and drift must finish, so two things that stop the other methods do not stop them: a node
that never initialized, and pods that a ``terminationGracePeriod`` lets the drain delete. Repair
also takes the former, and passes the PDBs that its own node has exhausted; see ``unready_pods``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from functools import partial
from itertools import islice
from typing import TypeAlias

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.core.meta import find_condition, parse_key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.karpenter import unknown_values
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import NODE_POOLS, PDBS, object_ref
from unmoor.model.moment import HOUR, Moment, add_seconds, exponential_delay_s, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy import ownership, pause, pods
from unmoor.policy.disruption import concurrency
from unmoor.policy.disruption.candidate_cache import CandidateCache
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.health import node_health
from unmoor.policy.disruption.health.pool_backoff import get_retry_time
from unmoor.policy.disruption.health.pool_breaker import is_recent_failure
from unmoor.policy.disruption.holds import local_data, zonal_shift
from unmoor.policy.disruption.schedules import max_wait
from unmoor.policy.disruption.types import (
    Candidate,
    CandidateResult,
    CandidateScan,
    RemovalRejection,
    block_candidate,
    build_blocked_verdict,
)
from unmoor.policy.disruption.workloads import (
    do_not_disrupt,
    pdb_deadlock,
    running_work,
    unready_pods,
    unsimulated,
)
from unmoor.policy.modes import get_mode
from unmoor.policy.provisioning import nomination
from unmoor.policy.provisioning.unready_nodes import has_failed_to_initialize
from unmoor.policy.shutdown import status
from unmoor.policy.termination import drain, forced_drain, surge, surge_eligibility
from unmoor.policy.verdict import EVENTUAL_METHODS, Method, Reason, Verdict

REQUIRED_LABELS = (names.CAPACITY_TYPE, names.ZONE)

ShouldDisrupt: TypeAlias = Callable[[Candidate, Moment], Verdict]
"""A method's eligibility test. It returns a non-blocking verdict if the node is eligible."""
MAX_VERDICTS_PER_REASON = 3
"""The most pods that are reported as blocking one node for the same reason."""
MAX_BACKOFF_S = 4 * HOUR
OVERRIDES = "overrides"
"""The evidence key for the first blocker that a ``terminationGracePeriod`` overrides."""


def scan_nodes(
    view: View,
    method: Method,
    should_disrupt: ShouldDisrupt,
    moment: Moment,
    cache: CandidateCache | None = None,
) -> CandidateScan:
    """Evaluate every node for one method. ``cache`` must be for this view and moment."""
    node_cache = cache or CandidateCache(view, moment, index_pods=True)
    nodes = select_nodes(node_cache, method)
    results = (evaluate_node(node_cache, node, method, should_disrupt) for node in nodes)
    return CandidateScan(method, tuple(results))


def select_nodes(cache: CandidateCache, method: Method) -> list[Node]:
    """Return the nodes that a method evaluates. Repair has no verdicts where it is not in use."""
    if method is not Method.REPAIR:
        return cache.nodes
    pools = {pool.name: pool for pool in cache.view.all(NODE_POOLS).values()}
    nodes = (node for node in cache.nodes if node.name not in cache.named_only)
    return [n for n in nodes if node_health.is_configured(n, pools.get(n.node_pool_name))]


def scan_pass(
    ctx: DisruptionContext, method: Method, should_disrupt: ShouldDisrupt
) -> CandidateScan:
    """Like ``scan_nodes``, with the view, moment and cache of a disruption pass."""
    return scan_nodes(ctx.view, method, should_disrupt, ctx.moment, ctx.candidate_cache)


def is_lasting_pdb_block(view: View, verdict: Verdict) -> bool:
    """A PDB that allows nothing although all of its pods are ready is not expected to change."""
    if verdict.reason is not Reason.PDB_BLOCKED:
        return False
    pdb = view.all(PDBS).get(parse_key(str(verdict.evidence["budget"])))
    return pdb is None or pdb.status.current_healthy >= pdb.status.expected_pods


def evaluate_node(
    cache: CandidateCache,
    node: Node,
    method: Method,
    should_disrupt: ShouldDisrupt,
    running: str = "",
) -> CandidateResult:
    """Return the node as a candidate, or the verdicts that block it.

    ``running`` names the command that is validating its own node. A node in any other command is
    rejected.
    """
    if (cached := cache.candidates.get(node.name)) is not None:
        return _evaluate_candidate(cache, cached, method, should_disrupt)
    view, node_claim = cache.view, cache.get_node_claim(node)
    if node_claim is None:
        return CandidateResult(_explain_unmanaged(view, node, method))
    ineligible = _check_eligibility(cache, node, node_claim, method, running)
    if ineligible is not None:
        return CandidateResult(ineligible)
    node_pool = view.node_pool(node.node_pool_name)
    if node_pool is None:
        # Without a NodePool the method cannot evaluate the node, so this is always published.
        noun = node_claim.terms.noun
        message = f'its {noun} "{node.node_pool_name}" does not exist'
        missing = build_blocked_verdict(node, node_claim, method, Reason.NODE_POOL_MISSING, message)
        return _blocked_result(*_check_node_metadata(node, node_claim, method), missing)
    candidate = Candidate(node, node_claim, node_pool, cache.get_counted_pods(node.name))
    cache.candidates[node.name] = candidate
    return _evaluate_candidate(cache, candidate, method, should_disrupt)


def _evaluate_candidate(
    cache: CandidateCache, candidate: Candidate, method: Method, should_disrupt: ShouldDisrupt
) -> CandidateResult:
    node, node_claim = candidate.node, candidate.node_claim
    verdict = should_disrupt(candidate, cache.moment)
    is_unwanted = verdict.is_blocking and not verdict.event
    if verdict.reason is Reason.FAULT_RECENT:
        return CandidateResult(verdict)
    if not node.is_initialized and (is_unwanted or method not in EVENTUAL_METHODS):
        message = f"node {node.name} never initialized, and stays until it expires or drifts"
        reason = Reason.NOT_INITIALIZED
        return CandidateResult(_ineligible_verdict(node, node_claim, method, reason, message))
    if is_unwanted:
        return CandidateResult(verdict)
    block = partial(block_candidate, candidate, method)
    blocked = (
        *_check_node_metadata(node, node_claim, method),
        *map(block, _check_node_state(cache, candidate, method)),
        *_get_pod_verdicts(cache, candidate, method),
        *map(block, islice(check_workloads(cache, candidate, method), MAX_VERDICTS_PER_REASON)),
    )
    overridden = [v for v in blocked if v.reason in forced_drain.OVERRIDDEN_REASONS]
    if overridden and forced_drain.is_forced(cache.view, candidate.node, method, cache.moment.wall):
        blocked = tuple(v for v in blocked if v not in overridden)
        verdict = replace(verdict, evidence={**verdict.evidence, OVERRIDES: overridden[0].cause})
    # A forced drain that waits for other pods anyway also waits for running work, so that the two
    # waits do not add up.
    if OVERRIDES not in verdict.evidence and cache.get_work_pods(node.name):
        holds = islice(check_work(cache, candidate, method), MAX_VERDICTS_PER_REASON)
        blocked += tuple(map(block, holds))
    blocked = _limit_waits(cache, candidate, method, blocked)
    blocked += tuple(local_data.check(cache.view, candidate, method, cache.moment))
    if verdict.is_blocking:
        return _blocked_result(verdict, *blocked)
    return _blocked_result(*blocked) if blocked else CandidateResult(verdict, candidate)


def _limit_waits(
    cache: CandidateCache, candidate: Candidate, method: Method, blocked: tuple[Verdict, ...]
) -> tuple[Verdict, ...]:
    """Give the verdicts that ``max_wait`` limits their deadline, or drop them after it."""
    view, node = cache.view, candidate.node
    is_over = max_wait.is_over(view, node, cache.moment.wall)
    if method not in EVENTUAL_METHODS:
        # The simulation only approximates the pods of such a node, which no saving justifies.
        if is_over and (gap := unsimulated.find_first_gap(view, candidate.pods)):
            rejection = RemovalRejection(Reason.PODS_UNSCHEDULABLE, gap.cause)
            return (*blocked, block_candidate(candidate, method, rejection))
        if is_over and candidate.pods and max_wait.goes_without_room(view, node, cache.moment.wall):
            rejection = RemovalRejection(
                Reason.PODS_UNSCHEDULABLE, "it is about to be replaced by expiration or repair"
            )
            return (*blocked, block_candidate(candidate, method, rejection))
        return blocked
    return tuple(
        max_wait.add_deadline(view, node, v, cache.moment.wall)
        if v.reason in max_wait.LIMITED_REASONS
        else v
        for v in blocked
        if not (is_over and v.reason in max_wait.LIMITED_REASONS)
    )


def _blocked_result(first: Verdict, *more: Verdict) -> CandidateResult:
    return CandidateResult(first, other_verdicts=more)


# Checks that make a node ineligible for every method.


def _explain_unmanaged(view: View, node: Node, method: Method) -> Verdict:
    node_claim = view.node_claim_for_node(node)
    if not ownership.is_managed_node(view, node):
        message = ownership.explain_unmanaged_node(view, node)
        return _ineligible_verdict(node, node_claim, method, Reason.NOT_MANAGED, message)
    message = f"node {node.name} has no {view.identity.api.terms.claim_noun}, or more than one"
    return _ineligible_verdict(node, node_claim, method, Reason.NO_NODE_CLAIM, message)


def _check_eligibility(
    cache: CandidateCache, node: Node, node_claim: NodeClaim, method: Method, running: str
) -> Verdict | None:
    view = cache.view
    if node.is_deleting or node_claim.is_deleting:
        message = f"node {node.name} is being deleted"
        return _ineligible_verdict(node, node_claim, method, Reason.BEING_DELETED, message)
    if node.disruption not in {"", running}:
        message = f"node {node.name} is part of disruption {node.disruption}"
        return _ineligible_verdict(node, node_claim, method, Reason.IN_DISRUPTION, message)
    if not running and _is_unused_replacement(cache, node, node_claim):
        message = (
            f"node {node.name} is an unused replacement of disruption "
            f"{node_claim.replacement_for}, and is being deleted"
        )
        return _ineligible_verdict(node, node_claim, method, Reason.BEING_DELETED, message)
    mode = get_mode(view.identity)
    if mode.is_disrupted_by_another(view, node) or node_claim.is_rebooting(cache.moment):
        message = f"Karpenter is disrupting node {node.name}"
        return _ineligible_verdict(node, node_claim, method, Reason.IN_DISRUPTION, message)
    node_pool = view.node_pool(node.node_pool_name)
    if not (
        node.is_initialized or (node_pool and has_failed_to_initialize(view, node, cache.moment))
    ):
        message = f"node {node.name} is not initialized"
        return _ineligible_verdict(node, node_claim, method, Reason.NOT_INITIALIZED, message)
    if not node.node_pool_name:
        message = f'node {node.name} has no label "{node_claim.terms.name_label}"'
        return _ineligible_verdict(node, node_claim, method, Reason.LABEL_MISSING, message)
    if node_pool is not None and node_pool.is_deleting:
        # Cascading deletion removes its nodes, so no method selects them.
        message = f"{node_pool.display_name} is being deleted, together with its nodes"
        return _ineligible_verdict(node, node_claim, method, Reason.BEING_DELETED, message)
    if node_pool is not None and (message := mode.check_disruption(view, node_pool)):
        return _ineligible_verdict(node, node_claim, method, Reason.NOT_MANAGED, message)
    return None


def _is_unused_replacement(cache: CandidateCache, node: Node, node_claim: NodeClaim) -> bool:
    """Return whether the node is empty, and its command has ended without needing it.

    ``replacement_cleanup`` deletes such a node, which would cancel a command for it. If it finds
    the node in use, it removes the annotation instead.
    """
    if not node_claim.replacement_for or cache.get_counted_pods(node.name):
        return False
    command = cache.view.disruption(node_claim.replacement_for)
    return command is None or not (command.is_running or command.phase is DisruptionPhase.SUCCEEDED)


# Checks that block a node which a method would disrupt.


def _check_node_metadata(node: Node, node_claim: NodeClaim, method: Method) -> Iterator[Verdict]:
    if annotation := do_not_disrupt.get_node_protection(node, node_claim):
        message = f'it has the annotation "{annotation}"; remove it to allow disruption'
        yield build_blocked_verdict(node, node_claim, method, Reason.DO_NOT_DISRUPT, message)
    for label in REQUIRED_LABELS:
        if label not in node.metadata.labels and node_claim.origin.defaults.requires_node_labels:
            message = f'the required label "{label}" is missing'
            yield build_blocked_verdict(node, node_claim, method, Reason.LABEL_MISSING, message)


def _check_node_state(
    cache: CandidateCache, candidate: Candidate, method: Method
) -> Iterator[RemovalRejection]:
    view, moment = cache.view, cache.moment
    node, node_claim = candidate.node, candidate.node_claim
    if paused := pause.explain_pause(view, node, candidate.node_pool, moment):
        evidence = {"setting": pause.SETTING} if pause.get_cluster_pause(view, moment) else {}
        end = pause.get_pause_end(view, node, candidate.node_pool, moment)
        evidence |= {"until": rfc3339(end)} if end else {}
        yield RemovalRejection(Reason.PAUSED, paused, evidence)
    if errors := cache.get_errors(candidate.node_pool):
        message = f"its {candidate.node_pool.terms.noun} is invalid, because {errors[0].clause}"
        yield RemovalRejection(Reason.NODE_POOL_INVALID, message)
    elif holds := unknown_values.describe_holds(candidate.node_pool):
        message = f"{candidate.node_pool.display_ref}: {holds[0]}"
        yield RemovalRejection(Reason.NODE_POOL_INVALID, message)
    if status.is_announced_by_kubelet(node) or (node.has_shutdown_taint and node.is_ready):
        yield RemovalRejection(Reason.SHUTTING_DOWN, "it is shutting down")
    elif until := _get_reboot_deadline(view, node, moment):
        message = f"it may be rebooting; skipped until {until}"
        yield RemovalRejection(Reason.SHUTTING_DOWN, message, {"until": until})
    if cause := zonal_shift.explain_shift(node):
        yield RemovalRejection(Reason.ZONAL_SHIFT, cause)
    # Pending pods may be nominated to a node that never initializes for as long as it exists.
    nominated = nomination.find_nominated_pod(view, node, moment) if node.is_initialized else None
    if nominated is not None:
        message = f"it is nominated for the pending pod {nominated.namespace}/{nominated.name}"
        yield RemovalRejection(Reason.NOMINATED, message)
    elif get_mode(view.identity).may_be_nominated(view, node_claim, moment):
        yield RemovalRejection(
            Reason.NOMINATED, "it is new, and Karpenter may expect pending pods on it"
        )
    backoffs = (
        _check_replacement_backoff(view, candidate, method, moment),
        _check_exclusion_cooldown(view, node, moment),
        _check_surge_backoff(view, candidate, method, moment),
        _check_recovery_backoff(view, node, moment),
    )
    yield from filter(None, backoffs)


def _get_reboot_deadline(view: View, node: Node, moment: Moment) -> str:
    """Return until when a node that may be rebooting is skipped (RFC 3339), or "".

    The time is limited, since the node may stay off.
    """
    ready = find_condition(node.status.conditions, "Ready") if node.has_shutdown_taint else None
    since = ready.last_transition_time if ready else None
    limit_s = view.settings.timing.reboot_timeout_s
    if since is None or not moment.is_recent(since, limit_s):
        return ""
    return rfc3339(add_seconds(since, limit_s))


def _check_exclusion_cooldown(view: View, node: Node, moment: Moment) -> RemovalRejection | None:
    """Return a rejection if a running or recent command had to continue without this node.

    That happens when a user uncordons the node or the API server rejects an update to it.
    """
    cooldown_s = view.settings.timing.uncordon_cooldown_s
    for command in view.disruptions_excluding(node.uid):
        since = command.status.finished_at
        if not (command.is_running or moment.is_recent(since, cooldown_s)):
            continue
        if node.uid in (*command.unreplaced_uids, *command.failed_surge_uids, *command.kept_uids):
            continue
        if node.uid in command.uncordoned_uids:
            reason = Reason.MANUALLY_UNCORDONED
            cause = f"it was manually uncordoned during disruption {command.name}"
        else:
            reason, exclusion = Reason.NODE_UPDATE_REJECTED, command.status.excluded[node.name]
            cause = f"disruption {command.name} excluded it: {exclusion.message}"
        if since is None:
            message = f"{cause}; skipped until timing.uncordonCooldown after that command ends"
            return RemovalRejection(reason, message, {"disruption": command.name})
        return _skip_until(reason, cause, command.name, add_seconds(since, cooldown_s))
    return None


def _check_surge_backoff(
    view: View, candidate: Candidate, method: Method, moment: Moment
) -> RemovalRejection | None:
    """Return a rejection after a failed surge, for twice as long with each failure.

    The backoff ends early once no pod on the node would surge.
    """
    node = candidate.node
    failed = [c for c in view.disruptions_excluding(node.uid) if node.uid in c.failed_surge_uids]
    if not failed or forced_drain.is_forced(view, node, method, moment.wall):
        return None
    for pod in candidate.pods:
        if pod.is_released and not surge.is_replaced(view, pod):
            # Its surge could not be undone, and another command would wait for the same pods.
            return RemovalRejection(Reason.SURGE_FAILED, surge.describe_wait(pod))
    if not any(p.is_released or surge_eligibility.will_surge(view, p) for p in candidate.pods):
        return None
    return _back_off(view, node, failed, Reason.SURGE_FAILED, moment)


def _check_recovery_backoff(view: View, node: Node, moment: Moment) -> RemovalRejection | None:
    """Back off from a node whose drain was cancelled repeatedly because its pods did not recover.

    A pod that finds no other node returns to this one after the cancellation, and looks healthy.
    """
    failed = [c for c in view.disruptions_excluding(node.uid) if node.uid in c.kept_uids]
    repeats = sorted(failed, key=lambda command: command.sort_key)[1:]
    return _back_off(view, node, repeats, Reason.REPLICAS_LOST, moment) if repeats else None


def _back_off(
    view: View, node: Node, failed: Sequence[Disruption], reason: Reason, moment: Moment
) -> RemovalRejection | None:
    last = max(failed, key=lambda c: c.sort_key)
    cooldown_s = view.settings.timing.uncordon_cooldown_s
    delay_s = exponential_delay_s(cooldown_s, len(failed) - 1, MAX_BACKOFF_S)
    since = last.status.finished_at or moment.wall
    if not moment.is_recent(since, delay_s):
        return None
    cause, until = last.status.excluded[node.name].message, add_seconds(since, delay_s)
    return _skip_until(reason, cause, last.name, until)


def _skip_until(reason: Reason, cause: str, command: str, until: datetime) -> RemovalRejection:
    message = f"{cause}; skipped until {rfc3339(until)}"
    return RemovalRejection(reason, message, {"disruption": command, "until": rfc3339(until)})


def _check_replacement_backoff(
    view: View, candidate: Candidate, method: Method, moment: Moment
) -> RemovalRejection | None:
    """Return a rejection while this method backs off from a failed replacement of the node.

    An empty node is not blocked, as it needs no replacement. Nor are other methods, which may
    choose a different one.
    """
    timing, uid = view.settings.timing, candidate.node.uid
    failed = [
        (command.status.finished_at, command.name, command.status.insufficient_capacity)
        for command in view.disruptions_excluding(uid)
        if uid in command.unreplaced_uids
        and command.spec.method == method
        and command.status.finished_at is not None
        and is_recent_failure(command.status.finished_at, timing, moment)
    ]
    until = get_retry_time((finished_at for finished_at, *_ in failed), timing, moment)
    if until is None or not candidate.pods:
        return None
    _, name, is_shortage = max(failed)
    outcome = "found no capacity" if is_shortage else "failed"
    cause = f"its replacement in disruption {name} {outcome}"
    return _skip_until(Reason.REPLACEMENT_FAILED, cause, name, until)


def _get_pod_verdicts(
    cache: CandidateCache, candidate: Candidate, method: Method
) -> Iterable[Verdict]:
    def compute() -> Iterator[Verdict]:
        block = partial(block_candidate, candidate, method)
        return map(block, _check_pods(cache, candidate, method))

    # Those of a repair depend on the node's drain deadline too, so they are not cached.
    is_cached = method is not Method.REPAIR
    return cache.get_pod_verdicts(candidate, method, compute) if is_cached else compute()


def _check_pods(
    cache: CandidateCache, candidate: Candidate, method: Method
) -> Iterator[RemovalRejection]:
    """Check PDBs, annotations and schedulers, reporting a few pods per reason.

    A pod that cannot be decoded blocks the node, since it could be protected.
    """
    view = cache.view
    for unreadable in view.unreadable_pods_on(candidate.node.name)[:MAX_VERDICTS_PER_REASON]:
        message = pods.describe_unreadable(*unreadable)
        yield RemovalRejection(Reason.UNREADABLE_POD, message)
    blocking = pods.filter_evictable(candidate.pods, cache.moment, pods.get_stuck_timeouts(view))
    yield from islice(_check_pdbs(cache, candidate, blocking, method), MAX_VERDICTS_PER_REASON)
    for protected in islice(
        do_not_disrupt.find_protected_pods(view, candidate, blocking, cache.moment),
        MAX_VERDICTS_PER_REASON,
    ):
        message = (
            f"pod {protected.pod.namespace}/{protected.pod.name} has the annotation "
            f'"{protected.annotation}"; {protected.remedy}'
        )
        evidence = {"until": rfc3339(protected.until)} if protected.until else {}
        yield RemovalRejection(Reason.DO_NOT_EVICT, message, evidence)
    yield from islice(check_schedulers(view, blocking), MAX_VERDICTS_PER_REASON)
    yield from islice(_check_surges(cache, blocking), MAX_VERDICTS_PER_REASON)


def _check_surges(cache: CandidateCache, blocking: Sequence[Pod]) -> Iterator[RemovalRejection]:
    view = cache.view
    if not surge_eligibility.is_possible(view):
        return
    for pod in filter(cache.may_surge_keep_node, blocking):
        if (decision := surge_eligibility.decide(view, pod)) and decision.keeps_node:
            message = surge_eligibility.describe_obstacle(pod, decision.obstacle)
            yield RemovalRejection(Reason.SURGE_BLOCKED, message)


def check_schedulers(view: View, blocking: Sequence[Pod]) -> Iterator[RemovalRejection]:
    for cause in filter(None, (unsimulated.describe_other_scheduler(view, p) for p in blocking)):
        message = f"{cause}; {unsimulated.SCHEDULER_REMEDY}"
        yield RemovalRejection(Reason.OTHER_SCHEDULER, message, {"setting": unsimulated.SETTING})


def check_work(
    cache: CandidateCache, candidate: Candidate, method: Method, only: Pod | None = None
) -> Iterator[RemovalRejection]:
    node = candidate.node
    for hold in cache.running_work.find_holds(node, cache.get_work_pods(node.name), method):
        if only is None or only.key == hold.pod.key:
            remedy = running_work.get_remedy(cache.view, node, hold, method)
            message = f"pod {'/'.join(hold.pod.key)} keeps the node: {hold.cause}; {remedy}"
            evidence = {"setting": running_work.SETTING, "pod": "/".join(hold.pod.key)}
            evidence |= {"until": rfc3339(hold.until)} if hold.until else {}
            yield RemovalRejection(hold.reason, message, evidence)


def check_workloads(
    cache: CandidateCache, candidate: Candidate, method: Method = Method.LIFECYCLE
) -> Iterator[RemovalRejection]:
    """Report each workload that cannot spare its pods on the node, once."""
    claim_name, reported = candidate.node_claim.name, set[str]()
    for command, workload in cache.lost_replicas.find_blocking(candidate.pods, claim_name):
        owned = cache.view.pods_owned_by(workload.owner.uid) if method is Method.REPAIR else ()
        unready = sum(p.node_name == candidate.node.name and not p.is_ready for p in owned)
        if unready and workload.ready + unready >= workload.desired:
            continue  # The missing replicas are on the broken node, so only its repair can help.
        message = (
            f"disruption {command.name} evicted pods, and {workload}; fix the workload, "
            f"or run kubectl delete disruption {command.name} to allow further evictions"
        )
        reported.add(workload.owner.uid)
        yield RemovalRejection(Reason.REPLICAS_LOST, message, {"disruption": command.name})
    for kept in cache.serving_pods.find_kept(candidate.node, candidate.pods, method):
        if reported.isdisjoint(kept.workload.controller_uids):
            reported.update(kept.workload.controller_uids)
            yield kept.rejection


def _check_pdbs(
    cache: CandidateCache, candidate: Candidate, blocking: Sequence[Pod], method: Method
) -> Iterator[RemovalRejection]:
    """Report each PDB once, however many of its pods are on the node."""
    reported: set[tuple[str, ...]] = set()
    view, node, is_repair = cache.view, candidate.node, method is Method.REPAIR
    deletable = frozenset[str]()
    if is_repair:
        deletable = unready_pods.find_deletable(view, node) | unready_pods.find_deadlocked(
            view, node
        )
    for pod in blocking:
        pdbs = cache.get_pdbs(pod)
        if not pdbs or pod.uid in deletable:
            continue
        pdb_names = tuple(f"{pdb.namespace}/{pdb.name}" for pdb in pdbs)
        has_multiple = len(pdbs) > 1
        if pdb_names in reported or not drain.is_blocked_by_pdbs(pod, pdbs):
            continue
        if not has_multiple and (
            concurrency.is_pdb_in_use(view, candidate, pod, pdbs[0])
            or surge_eligibility.passes_pdb(view, pod, pdbs[0])
            or (is_repair and unready_pods.will_recover(view, node, pdbs[0], cache.moment))
        ):
            continue
        reported.add(pdb_names)
        message = drain.describe_pdb_block(cache.view, pod, pdbs)
        if has_multiple:
            yield RemovalRejection(Reason.MULTIPLE_PDBS, message)
        else:
            message += unready_pods.describe_remedy(view, node, pdbs[0]) if is_repair else ""
            yield RemovalRejection(Reason.PDB_BLOCKED, message, {"budget": pdb_names[0]})
    for pdb in pdb_deadlock.find_deadlocked_pdbs(blocking, cache.get_pdbs):
        message = pdb_deadlock.describe_deadlock(pdb)
        yield RemovalRejection(Reason.PDB_BLOCKED, message, {"budget": "/".join(pdb.key)})


def _ineligible_verdict(
    node: Node, node_claim: NodeClaim | None, method: Method, reason: Reason, message: str
) -> Verdict:
    return Verdict(
        subject=object_ref(node),
        method=method,
        reason=reason,
        message=message,
        evidence={"machine": node_claim.name if node_claim is not None else ""},
    )
