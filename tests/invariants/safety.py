"""Safety invariants, checked against the server's true state on every write by unmoor.

Each invariant is plain code on raw objects and shares nothing with the decision code, except that
pod fit comes from the reference scheduler. Violations are collected in ``violations``.

Only what cannot be known is tolerated: a process sees a pod later than the server does
(``watch_lag_s``), and its wall clock can be wrong (``skew_s``).
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from math import inf
from typing import Any

import msgspec

from tests.invariants import (
    disruption,
    methods,
    provisioning,
    repair,
    replacements,
    rollout_deadlines,
    spare_capacity,
    surge,
)
from tests.invariants.audit import CLOUD_SUFFIX, AuditedWrite, AuditLog
from tests.invariants.availability import ServerJudge
from tests.invariants.command_history import (
    CommandHistory,
    WriteInvariant,
    command_phase,
    evicting_command,
)
from tests.invariants.ground_truth import (
    USER,
    GroundTruth,
    InvariantTolerances,
    deleted_at,
    finalizers,
    get_annotations,
    get_status,
    has_condition,
    is_deleting,
    is_terminating,
    is_workload,
    kind_of,
    list_drained,
    name_of,
    owner_uid,
    pool_name,
    uid_of,
    user_owned_fields,
)
from tests.invariants.tally import Check
from unmoor.model import names, usage_record
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.model.config.timing import Timing
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import Resource
from unmoor.sim.apiserver.storage import WriteRecord


def _is_early_surge(truth: GroundTruth, entry: WriteRecord) -> bool:
    """A command that has passed validation may release a pod before it announces the drain."""
    command = evicting_command(truth, entry.obj) if surge.is_surge_patch(entry) else None
    return command is not None and command_phase(command) == "Deleting"


def check_ownership(truth: GroundTruth, write: AuditedWrite, entry: WriteRecord) -> Iterator[str]:
    """Yield a violation if unmoor writes to an object that it does not manage.

    On a NodePool it may change only the status and its own hash annotation.
    """
    yield Check.APPLIES
    if surge.is_for_held_drain(truth, entry):
        return
    obj = entry.old or entry.obj
    kind = obj.get("kind", "")
    match kind_of(obj):
        case "Node":
            is_managed = entry.old is not None and (
                truth.is_managed_node(obj) or _is_unclaimed(truth, obj)
            )
        case "NodeClaim":
            is_managed = truth.is_managed_node_claim(obj)
        case "Instance":
            is_managed = obj["spec"].get("cluster") == truth.cluster or _is_taken_over(truth, obj)
        case "Pod":
            node = obj["spec"].get("nodeName", "")
            drained = (truth.deleted_nodes, truth.announced_nodes, truth.load_balancer_nodes)
            is_drained = any(node in nodes for nodes in drained)
            is_undo = surge.is_released(obj) or surge.marks_surplus(entry)
            is_displaced = (
                uid_of(obj) in truth.displaced_by and write.call.subresource == "eviction"
            )
            is_surge = _is_early_surge(truth, entry)
            is_second = surge.is_surge_patch(entry) and surge.is_second_surge(truth, entry)
            is_managed = is_drained or is_displaced or is_undo or is_surge or is_second
        case "PodDisruptionBudget":
            is_managed = write.call.subresource == "eviction"
        case "Lease":
            is_managed = _is_managed_lease(truth, obj)
        case "NodePool" | "EC2NodeClass":
            is_managed = entry.old is not None and user_owned_fields(
                entry.old
            ) == user_owned_fields(entry.obj)
        case _:
            is_record = (kind, name_of(obj)) == ("ConfigMap", usage_record.CONFIG_MAP_NAME)
            is_managed = is_record or records_alert_status(entry) or kind in {"Disruption", "Event"}
    if not is_managed:
        yield f"{kind} {name_of(obj)} is not managed by unmoor"


def records_alert_status(entry: WriteRecord) -> bool:
    """Return whether the write changes the alert status on the settings, and nothing else."""
    old, new = entry.old, entry.obj
    if old is None or new["kind"] != "ConfigMap" or old.get("data") != new.get("data"):
        return False
    if name_of(new) != CONFIG_MAP_NAME:
        return False
    changed = get_annotations(old).items() ^ get_annotations(new).items()
    return {key for key, _ in changed} == {names.ALERT_STATUS}


def _is_taken_over(truth: GroundTruth, instance: JSON) -> bool:
    """Return whether a user has given unmoor the NodeClaim of an instance that has no cluster."""
    claims = truth.node_claims_for(truth.typed(instance).provider_id)
    return not instance["spec"].get("cluster") and any(map(truth.is_managed_node_claim, claims))


def _is_unclaimed(truth: GroundTruth, node: JSON) -> bool:
    """Return whether this cluster launched the node's instance, but the node has no NodeClaim,
    managed-by annotation or finalizer.
    """
    provider_id = node["spec"].get("providerID", "")
    instance = truth.instance_for(provider_id)
    if instance is None or truth.node_claims_for(provider_id):
        return False
    spec, meta = instance["spec"], node["metadata"]
    is_claimed = names.MANAGED_BY in get_annotations(node) or bool(meta.get("finalizers"))
    return bool(spec.get("token")) and spec.get("cluster") == truth.cluster and not is_claimed


def _is_managed_lease(truth: GroundTruth, lease: JSON) -> bool:
    if lease["metadata"].get("namespace") != names.NODE_LEASES:
        return name_of(lease) == "unmoor"
    has_owner = bool(lease["metadata"].get("ownerReferences"))
    return not has_owner and truth.get("Node", name_of(lease)) is None


MAX_VIOLATIONS = 20


class InvariantViolation(msgspec.Struct, frozen=True):
    """A violated invariant. ``refs`` are the objects whose traces to print."""

    invariant: str
    at_s: float
    message: str
    refs: tuple[Ref, ...] = ()

    def __str__(self) -> str:
        return f"t={self.at_s:.1f}s {self.invariant}: {self.message}"


SafetyCheck = Callable[["InvariantChecker", AuditedWrite, WriteRecord], Iterator[str]]


class InvariantChecker:
    """Checks the safety invariants during one run."""

    def __init__(
        self, truth: GroundTruth, audit_log: AuditLog, tolerances: InvariantTolerances
    ) -> None:
        self.truth = truth
        self.tolerances = tolerances
        self.violations: list[InvariantViolation] = []
        self.watch_stall_s: Callable[[str], float] = lambda _writer: 0.0
        """Returns for how long a process's watches have been hanging."""
        self.launches: dict[str, tuple[str, str, float]] = {}
        """By token: the instance name, the process that launched it, and the time."""
        self.interrupted: set[str] = set()
        """Names of the instances with an interruption notice that requires a drain."""
        self.limits = provisioning.LimitsInvariant(truth)
        self.history = CommandHistory(truth, tolerances)
        self.judge = ServerJudge(self.history)
        self._audit_log = audit_log
        self._checking: dict[str, list[WriteInvariant]] = {}
        self._recording: dict[str, list[WriteInvariant]] = {}
        for invariant in disruption.disruption_invariants(self.history, self.judge):
            truth.tally.declare([invariant.name])
            for kind in invariant.checked_kinds:
                self._checking.setdefault(kind, []).append(invariant)
            for kind in invariant.recorded_kinds:
                self._recording.setdefault(kind, []).append(invariant)
        truth.tally.declare(name for checks in _CHECKS_BY_KIND.values() for name, _ in checks)
        truth.server.observers.append(self._observe)
        audit_log.add_listener(self._on_applied_write)

    def report(self, invariant: str, message: str, *refs: Ref) -> None:
        """Record a violation; those beyond ``MAX_VIOLATIONS`` are dropped."""
        if len(self.violations) < MAX_VIOLATIONS:
            self.violations.append(
                InvariantViolation(invariant, self.truth.time_s(), message, refs)
            )

    def _observe(self, _resource: Resource[Any], entry: WriteRecord) -> None:
        write = self._audit_log.current_write
        if write is not None:
            self._check_write(write, entry)
        else:
            for invariant in self._checking.get(kind_of(entry.obj), ()):
                if invariant.checks_other_writers:
                    self._report_all(
                        invariant.name, partial(invariant.check, entry, ""), None, entry
                    )
        writer = write.writer if write is not None else ""
        self.history.record(entry, writer)
        for invariant in self._recording.get(kind_of(entry.obj), ()):
            invariant.record(entry, writer)
        self.judge.record(entry, writer)
        self.truth.record(entry, writer)

    def _check_write(self, write: AuditedWrite, entry: WriteRecord) -> None:
        tolerances = self.tolerances
        staleness_s = self.watch_stall_s(write.writer) + tolerances.watch_lag_s
        tolerances.staleness_s = max(tolerances.staleness_s, staleness_s)
        for name, check in _CHECKS_BY_KIND.get(kind_of(entry.obj), ()):
            self._run_check(name, check, write, entry)
        self._report_all(
            "nothing-that-is-not-ours",
            partial(check_ownership, self.truth, write, entry),
            write,
            entry,
        )
        for invariant in self._checking.get(kind_of(entry.obj), ()):
            self._report_all(
                invariant.name, partial(invariant.check, entry, write.writer), write, entry
            )

    def _run_check(
        self, name: str, check: SafetyCheck, write: AuditedWrite, entry: WriteRecord
    ) -> None:
        self._report_all(name, partial(check, self, write, entry), write, entry)

    def _report_all(
        self,
        name: str,
        check: Callable[[], Iterable[str]],
        write: AuditedWrite | None,
        entry: WriteRecord,
    ) -> None:
        if not (results := list(check())):
            return
        messages = [result for result in results if not isinstance(result, Check)]
        is_excused = not messages and (Check.UNDECIDED in results or self._needs_margins(check))
        self.truth.tally.count(name, excused=is_excused)
        for message in messages:
            meta = entry.obj["metadata"]
            kind = str(entry.obj.get("kind", ""))
            ref = Ref(kind, meta["name"], namespace=meta.get("namespace", ""), uid=meta["uid"])
            source = f"another client, {ref}"
            if write is not None:
                source = f"{write.writer}, {write.call.verb} {write.call.ref}"
            self.report(name, f"{source}: {message}", ref)

    def _needs_margins(self, check: Callable[[], Iterable[str]]) -> bool:
        """Repeat a check that has passed, and return whether it fails without the margins."""
        coverage, self.history.coverage = self.history.coverage, Counter()
        with self.tolerances.suspend_margins():
            fails = any(not isinstance(result, Check) for result in check())
        self.history.coverage = coverage
        return fails

    def _on_applied_write(self, write: AuditedWrite) -> None:
        """Record every admitted eviction. Evicting a pod that is already terminating changes no
        object, so the server's observers would miss it.
        """
        if write.call.subresource == "eviction":
            pod = self.truth.get("Pod", write.call.ref.name, write.call.ref.namespace)
            options = write.call.body.get("deleteOptions") or {}
            expected_uid = (options.get("preconditions") or {}).get("uid", "")
            if pod is not None and expected_uid in {"", uid_of(pod)}:
                self.truth.record_eviction(pod)

    # Tolerances.

    def is_past_deadline(self, node: JSON | None, ahead_s: float = 0.0) -> bool:
        """Return whether the drain deadline may pass within ``ahead_s``, allowing for skew."""
        if node is None:
            return False
        period_s = self.history.grace_period_s(node) or 0.0
        if self.history.get_forced_for_s(node) + 1.0 + ahead_s >= period_s:
            return True
        if not is_deleting(node):
            return False
        since = deleted_at(node)
        min_s, skew_s = self.tolerances.min_deadline_s, self.tolerances.skew_s
        elapsed_s = (self.truth.now() - since).total_seconds() + 1.0 + ahead_s
        return any(
            elapsed_s >= max(deadline_s - skew_s, min(deadline_s, min_s))
            for deadline_s in self.history.drain_deadlines_s(node)
        )

    def is_stuck(self, pod: JSON, skew_s: float = 0.0) -> bool:
        """Return whether the pod is stuck terminating, as seen by a clock off by ``skew_s``."""
        if not is_deleting(pod):
            return False
        waited = self.truth.now() - deleted_at(pod)
        return waited.total_seconds() + skew_s + 1.0 >= self.tolerances.stuck_s

    def is_unseen(self, pod: JSON) -> bool:
        """Return whether the pod was bound too recently for a process to know."""
        at = self.truth.bound_at.get(uid_of(pod), 0.0)
        return self.truth.time_s() - at < self.tolerances.watch_lag_s

    def may_seem_gone(self, instance: JSON) -> bool:
        """Return whether unmoor may wrongly conclude that a new instance is gone.

        This can happen if the cloud does not show the instance yet, while clock skew makes its
        launch look too old for that explanation.
        """
        tolerances, launch = self.tolerances, self.launches.get(instance["spec"].get("token", ""))
        if launch is None or not tolerances.skew_s or not tolerances.invisible_s:
            return False
        age_s = self.truth.time_s() - launch[2]
        # One wrong clock writes the launch time, another reads it.
        seems_old = age_s + 2 * tolerances.skew_s >= Timing().instance_visibility_timeout_s
        return seems_old and age_s <= tolerances.invisible_s + tolerances.staleness_s

    def may_terminate_under(self, node: JSON, pod: JSON) -> bool:
        """Return whether the instance may be terminated with this pod still on it."""
        if not is_workload(pod) or self.is_stuck(pod):
            return True
        if self.is_unseen(pod) or self.is_past_deadline(node):
            return True
        rounds = self.truth.eviction_counts[name_of(node), owner_uid(pod)]
        is_returning = bool(owner_uid(pod)) and rounds > self.tolerances.returning_pods_threshold
        is_evicted = uid_of(pod) in self.truth.evicted or is_deleting(pod)
        # A pod that returns even after its last eviction goes with the node.
        earlier = self.truth.evictions_before_binding.get(uid_of(pod), 0)
        return is_returning and (is_evicted or earlier > self.tolerances.returning_pods_threshold)


# The invariants. Each gets unmoor's API call and the server's record of the write, in which ``old``
# is the object's previous state. A check may run twice for a write, so it must be idempotent.


def _pod_leaves_by_eviction(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """A pod is removed only by eviction, after a drain deadline, or for a rollout's deadline.

    A forced drain may delete it as much as the pod's own grace period before the deadline. A
    repair may delete the unready pods that PDBs hold, once no ready pod is left on the node.
    """
    yield Check.APPLIES
    pod = entry.old or entry.obj
    node = checker.history.recent_node(pod["spec"].get("nodeName", ""))
    is_bypass = write.call.verb == "delete" and rollout_deadlines.may_delete_pod(
        checker.truth, node, pod
    )
    if write.call.subresource == "eviction" or is_bypass:
        checker.truth.record_eviction(pod)
        return
    if write.call.verb == "patch" and surge.is_surge_patch(entry):
        return
    if node is not None and repair.may_delete_pod(checker.history, node, pod):
        return
    has_deadline = checker.tolerances.deadline_s is not None or (
        node is not None
        and (
            names.DRAIN_DEADLINE in get_annotations(node)
            or checker.history.grace_period_s(node) is not None
        )
    )
    if is_deleting(pod) and has_deadline:
        return
    is_forced = node is not None and any(
        checker.history.is_forced(node, c) for c in checker.history.commands_for_node(node)
    )
    ahead_s = pod["spec"].get("terminationGracePeriodSeconds", 30) if is_forced else 0.0
    if not checker.is_past_deadline(node, ahead_s):
        yield "the pod was deleted without an eviction, and no drain deadline has passed"


def _instance_is_drained_first(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """No instance is terminated before its pods are evicted and waited for."""
    del write
    if entry.old is None or is_terminating(entry.old) or not entry.obj["spec"].get("terminate"):
        return
    node = checker.truth.get("Node", name_of(entry.obj))
    if node is None:
        return
    yield Check.APPLIES
    for pod in checker.truth.pods_on(name_of(node)):
        if not checker.may_terminate_under(node, pod):
            yield (f"pod {pod['metadata']['namespace']}/{name_of(pod)} is still running on it")


def _launched_once(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """A NodeClaim has one instance, launched with a token that was persisted first."""
    if entry.type != "ADDED":
        return
    yield Check.APPLIES
    token = entry.obj["spec"].get("token", "")
    checker.launches[token] = (name_of(entry.obj), write.writer, checker.truth.time_s())
    if token not in checker.truth.launch_tokens:
        yield f"token {token} was never written to a Machine"
    node_claim = token.rpartition("-")[0]
    others = [
        name_of(instance)
        for instance in checker.truth.all("Instance")
        if instance["spec"].get("token", "").rpartition("-")[0] == node_claim
        and instance is not entry.obj
        and not is_terminating(instance)
        and not _is_launch_race(checker, token, instance["spec"]["token"])
    ]
    if others:
        yield f"the Machine of token {token} already has an instance: {', '.join(others)}"


def _is_launch_race(checker: InvariantChecker, *tokens: str) -> bool:
    """Return whether one process gave up the older token while another was launching with it.

    This is excused because its own call failed for certain, and nothing that it can read shows the
    other call. It takes two processes, and neither may act on what it should have seen by then. The
    extra instance must still be garbage collected, which ``no-instance-is-leaked`` checks.
    """
    attempts = {int(n) for token in tokens if (n := token.rpartition("-")[2]).isdigit()}
    if len(attempts) < len(tokens):
        return False
    node_claim, older = tokens[0].rpartition("-")[0], min(attempts)
    history = checker.truth.launch_attempts.get(node_claim, [])
    if str(older + 1) in history and str(older) in history[history.index(str(older + 1)) :]:
        return False  # A stale write restored the older token, which a precondition must prevent.
    _, launcher, launched_s = checker.launches.get(f"{node_claim}-{older}", ("", "", 0.0))
    recorder, recorded_s = checker.truth.launch_tokens.get(f"{node_claim}-{older + 1}", ("", 0.0))
    is_other = bool(launcher and recorder) and launcher.removesuffix(CLOUD_SUFFIX) != recorder
    tolerances = checker.tolerances
    return is_other and -tolerances.staleness_s < recorded_s - launched_s < tolerances.watch_lag_s


def _finalizer_outlasts_instance(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """The termination finalizer is removed only once the instance is terminating or gone."""
    old, new = entry.old, entry.obj
    if old is None or names.TERMINATION_FINALIZER not in finalizers(old):
        return
    if entry.type != "DELETED" and names.TERMINATION_FINALIZER in finalizers(new):
        return
    yield Check.APPLIES
    holder = old["spec"] if old["kind"] == "Node" else old.get("status") or {}
    instance = checker.truth.instance_for(holder.get("providerID", ""))
    token = f"{uid_of(old)}-{get_annotations(old).get(names.LAUNCH_ATTEMPT, '')}"
    name, launched_by, _ = checker.launches.get(token, ("", "", 0.0))
    # The status may not have the ID yet. Another process may have launched it after an error.
    if instance is None and launched_by == write.writer:
        instance = checker.truth.get("Instance", name)
    if (
        instance is not None
        and not is_terminating(instance)
        and not checker.may_seem_gone(instance)
    ):
        yield f"its instance {name_of(instance)} is running and was not terminated"


def user_cordon_is_kept(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """Check that unmoor never removes a user's cordon."""
    del write
    old, new = entry.old, entry.obj
    if old is None or entry.type == "DELETED" or not old["spec"].get("unschedulable"):
        return
    writer = checker.truth.cordoned_by.get(uid_of(old), "")
    if writer != USER:
        return
    yield Check.APPLIES
    if not new["spec"].get("unschedulable"):
        yield "the cordon was set by a user"


def _node_deletion_is_justified(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """A node is deleted only along with its NodeClaim or instance, or for a command.

    The command's replacements must have initialized, and the node must be empty unless the
    command's method may evict pods.
    """
    del write
    old = entry.old
    if old is None or is_deleting(old) or not _is_deletion(entry):
        return
    yield Check.APPLIES
    node_claims = checker.truth.node_claims_for(old["spec"].get("providerID", ""))
    if not node_claims or any(is_deleting(node_claim) for node_claim in node_claims):
        return
    instance = checker.truth.instance_for(old["spec"].get("providerID", ""))
    if instance is None or is_terminating(instance):
        return
    yield from check_commands_allow_removal(checker, old)


def check_commands_allow_removal(checker: InvariantChecker, node: JSON) -> Iterator[str]:
    commands = checker.history.commands_for_node(node)
    if not commands:
        yield "no command includes the node"
    # If a user deleted one command and another started, either may be executing.
    missing = [
        list(replacements.check_replacements_initialized(checker.truth, command))
        for command in commands
    ]
    if all(missing):
        yield from (message for messages in missing[:1] for message in messages)
    if any(methods.may_evict_pods(command) for command in commands):
        return
    for pod in checker.truth.pods_on(name_of(node)):
        # A skewed clock can judge a node empty too early; its drain still waits for the pod.
        is_stuck = checker.is_stuck(pod, checker.tolerances.skew_s)
        if is_workload(pod) and not is_stuck and not checker.is_unseen(pod):
            yield (f"the node is not empty: pod {pod['metadata']['namespace']}/{name_of(pod)}")


def _is_deletion(entry: WriteRecord) -> bool:
    return entry.type == "DELETED" or is_deleting(entry.obj)


def _count_missing_replicas(truth: GroundTruth, claim: JSON) -> int | None:
    """Return how many NodeClaims a static pool lacks without this one, or None for other pools."""
    pool = truth.node_pool_for(claim)
    if pool is None or pool["spec"].get("replicas") is None:
        return None
    others = (c for c in truth.all("NodeClaim") if uid_of(c) != uid_of(claim))
    live = (c for c in others if get_status(c).get("nodeName") not in truth.deleted_nodes)
    size = sum(pool_name(c) == name_of(pool) and not is_deleting(c) for c in live)
    return max(int(pool["spec"]["replicas"]) - size, 0)


def _node_claim_deletion_is_justified(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """A NodeClaim is deleted only if its node or instance is terminating, or never came up.

    Beside Karpenter, a command deletes it too. A static pool deletes those beyond its replicas.
    """
    del write
    old = entry.old
    if old is None or is_deleting(old) or not _is_deletion(entry):
        return
    yield Check.APPLIES
    status = old.get("status") or {}
    provider_id = status.get("providerID", "")
    nodes = [n for n in checker.truth.all("Node") if n["spec"].get("providerID") == provider_id]
    if not provider_id or any(is_deleting(n) for n in nodes):
        return
    instance = checker.truth.instance_for(provider_id)
    if instance is None or is_terminating(instance):
        return
    if name_of(instance) in checker.interrupted or any(checker.history.deletions_by_command(entry)):
        return
    # The node of a command is not beyond the replicas merely because its replacement exists.
    is_in_command = any(names.DISRUPTION in get_annotations(node) for node in nodes)
    if not is_in_command and _count_missing_replicas(checker.truth, old) == 0:
        return
    if replacements.is_abandoned(checker.truth, old):
        pods = [
            pod
            for pod in replacements.workload_pods(checker.truth, old)
            if not checker.is_unseen(pod)
        ]
        yield from (f"pod {name_of(pod)} is on its node" for pod in pods)
        return
    if has_condition(old, "Registered") and name_of(instance) not in checker.truth.deleted_nodes:
        yield "its node is not being deleted and its instance is running"


def _node_claim_is_needed(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """A NodeClaim is created only for a pod without a node, a command or a static pool."""
    if entry.type != "ADDED":
        return
    yield Check.APPLIES
    if replacements.is_replacement(entry.obj):
        yield from replacements.check_replacement_created(
            checker.truth, entry.obj, write.writer, checker.tolerances.staleness_s
        )
    elif not _count_missing_replicas(checker.truth, entry.obj):
        yield from provisioning.check_node_claim_needed(
            checker.truth, write.writer, checker.tolerances.staleness_s
        )


def _no_spare_capacity(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """No NodeClaim is created while all pending pods fit on existing capacity."""
    if entry.type == "ADDED" and not replacements.is_replacement(entry.obj):
        yield Check.APPLIES
        yield from spare_capacity.check_no_spare_capacity(
            checker.truth, entry.obj, write.writer, checker.tolerances.staleness_s
        )


def _limits_hold(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """No NodePool exceeds its limits, at NodeClaim creation or after the launch."""
    if entry.type == "ADDED":
        yield from checker.limits.check_created(
            entry.obj, write.writer, checker.tolerances.staleness_s
        )
    elif entry.old is not None:
        yield from checker.limits.check_updated(entry.old, entry.obj)


def _method_is_enabled(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """A command includes only nodes whose NodePool enables its method, or that ask for it."""
    del write
    if entry.type != "ADDED":
        return
    yield Check.APPLIES
    method = methods.command_method(entry.obj)
    contract = methods.METHODS.get(method)
    if contract is None:
        yield f'unknown method "{method}": add it to METHODS in tests/invariants/methods.py'
        return
    for candidate in list_drained(entry.obj):
        node = checker.truth.get("Node", candidate["name"])
        if node is None or uid_of(node) != candidate["uid"]:
            continue
        node_pool = checker.truth.node_pool_for(node)
        deleted_at_s = checker.truth.pools_deleted_at.get(pool_name(node), -inf)
        if deleted_at_s > checker.truth.time_s() - checker.tolerances.staleness_s:
            continue  # unmoor may not have seen the NodePool's deletion yet.
        is_requested = get_annotations(node).get(contract.request_annotation) == names.TRUE
        if node_pool is not None and method == "expiration":  # A NodeClaim has its own lifetime.
            claims = checker.truth.node_claims_of(node)
            is_requested = any(methods.get_lifetime_s(node_pool, c) < inf for c in claims)
            is_requested |= methods.is_in_capacity_block(node, checker.truth.all("EC2NodeClass"))
        if node_pool is None or not (contract.is_enabled(node_pool) or is_requested):
            yield f"no Provisioner enables {method} for node {candidate['name']}"


_CHECKS_BY_KIND: dict[str, tuple[tuple[str, SafetyCheck], ...]] = {
    "Pod": (("a-pod-leaves-by-eviction", _pod_leaves_by_eviction),),
    "Instance": (
        ("no-machine-ended-under-a-pod", _instance_is_drained_first),
        ("a-machine-is-launched-once", _launched_once),
    ),
    "Node": (
        ("the-finalizer-holds", _finalizer_outlasts_instance),
        ("a-cordon-of-a-person-stays", user_cordon_is_kept),
        ("a-node-goes-for-a-reason", _node_deletion_is_justified),
    ),
    "NodeClaim": (
        ("the-finalizer-holds", _finalizer_outlasts_instance),
        ("a-machine-goes-for-a-reason", _node_claim_deletion_is_justified),
        ("a-machine-is-made-for-a-pod", _node_claim_is_needed),
        ("a-machine-is-made-for-want-of-room", _no_spare_capacity),
        ("limits-hold", _limits_hold),
    ),
    "Disruption": (("a-command-is-asked-for", _method_is_enabled),),
}
"""In addition, "nothing-that-is-not-ours" is checked on every write."""
