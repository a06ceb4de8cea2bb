"""Invariants for nominations: a pod fits where it is nominated, and gets only one NodeClaim.

Each nomination is checked against the server's true state with the reference scheduler, ignoring
preferences. A violation is therefore a bug in the bin packer or in the code that calls it; the
reference scheduler itself is tested in tests/engine.

A pod with resource claims needs free devices that its node has published. If the node is still
starting, it may rely on those that a node of the same pool and instance type has published.

A nomination is not checked if the state that it depends on changed shortly before it was made (see
``change_log``).
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import chain
from math import inf
from typing import Any

import msgspec

from tests.invariants import device_counts, spare_capacity
from tests.invariants.change_log import TOPOLOGY_CONSTRAINTS, ChangeLog
from tests.invariants.command_history import command_phase
from tests.invariants.ground_truth import (
    USER,
    DeviceCounts,
    GroundTruth,
    get_annotations,
    get_status,
    is_deleting,
    is_workload,
    kind_of,
    name_of,
    uid_of,
)
from unmoor.engine.pods.pod_info import PodInfo, build_pod_info, max_relaxation
from unmoor.engine.reasons import Constraint, FilterFailures
from unmoor.engine.scheduling import reference
from unmoor.engine.scheduling.nodes import ExistingNode, PendingNodeClaim
from unmoor.model import names
from unmoor.model.core.meta import JSON, Key
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import Resource
from unmoor.model.state.snapshot import View
from unmoor.runtime.trace import StepRecord
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.steps.effects import Create, Nominate

NOMINATION_IS_FEASIBLE = "promises-are-kept"
NODE_CLAIM_FITS_ITS_PODS = "a-machine-has-room-for-its-pods"
ONE_NODE_CLAIM_PER_POD = "a-pod-gets-one-machine"
MAX_PASS_S = 1.0
"""The longest time from the start of a provisioning pass until its effects are applied."""

NODE_CLAIM_PREFIX = "machine/"

PodsByTarget = Mapping[str, Sequence[Key]]
"""Maps ``node/NAME`` or ``machine/NAME`` to the pods nominated to it."""


class NominationBatch(msgspec.Struct, frozen=True):
    """The nominations of one provisioning pass.

    ``created`` names the NodeClaims it created. ``failed`` holds the bodies of those whose creation
    failed or is unconfirmed. No pod is nominated to these, but other nominations can depend on the
    pods that were planned for them.
    """

    writer: str
    at_s: float
    targets: PodsByTarget
    created: frozenset[str] = frozenset()
    failed: Mapping[str, JSON] = {}


def extract_nominations(writer: str, record: StepRecord) -> NominationBatch | None:
    """Return the nominations in a step's record, or None if there are none."""
    created: set[str] = set()
    failed: dict[str, JSON] = {}
    nominated: PodsByTarget | None = None
    for outcome in record.outcomes:
        match outcome.effect:
            case Create(ref=ref) if outcome.problem is None:
                created.add(ref.name)
            case Create(ref=ref, body=body):
                failed[ref.name] = body
            case Nominate(nominations=planned):
                nominated = {
                    re.sub("^nodeclaim/", NODE_CLAIM_PREFIX, t): planned[t] for t in planned
                }
            case _:
                pass
    if nominated is None:
        return None
    return NominationBatch(writer, record.moment.mono, nominated, frozenset(created), failed)


class NominationChecker:
    """Checks each batch of nominations against the true state."""

    def __init__(self, truth: GroundTruth, report: Callable[[str, str], None]) -> None:
        """Observe the server; call ``report`` with an invariant name and a message."""
        self._truth = truth
        self._report = report
        self._unlaunched: dict[str, tuple[Sequence[Key], float]] = {}
        """By UID of an unlaunched NodeClaim: its pods, and the time after which its creator may
        have missed changes.
        """
        self._intended_pods: dict[str, frozenset[str]] = {}
        """By UID of any NodeClaim: the UIDs of the pods it was created for."""
        self._changes = ChangeLog(truth)
        self._cache_key: tuple[PodsByTarget, Mapping[str, JSON]] | None = None
        """The last batch checked; reset when the cluster changes."""
        self._cached_result: list[InfeasibleNomination] = []
        self._validated_at: dict[str, float] = {}
        """By command name: when it left Pending, after which its cordons are final."""
        truth.tally.declare(
            (NOMINATION_IS_FEASIBLE, NODE_CLAIM_FITS_ITS_PODS, ONE_NODE_CLAIM_PER_POD)
        )
        truth.server.observers.append(self._observe)

    def _observe(self, _resource: Resource[Any], entry: WriteRecord) -> None:
        if kind_of(entry.obj) in spare_capacity.SCHEDULING_KINDS:
            self._cache_key = None
        if kind_of(entry.obj) == "NodeClaim":
            self._check_capacity(entry.obj)
        if entry.obj.get("kind") == "Disruption":
            self._record_command(entry)
        self._changes.observe(entry)

    def _record_command(self, entry: WriteRecord) -> None:
        is_unvalidated = entry.type != "DELETED" and command_phase(entry.obj) == "Pending"
        if is_unvalidated:
            self._validated_at.pop(name_of(entry.obj), None)
        else:
            self._validated_at.setdefault(name_of(entry.obj), self._truth.time_s())

    def check(self, batch: NominationBatch, staleness_s: float) -> None:
        truth = self._truth
        cutoff = batch.at_s - staleness_s - MAX_PASS_S
        violations = list(self._violations(batch, cutoff))
        truth.tally.count(
            NOMINATION_IS_FEASIBLE,
            sum(map(len, batch.targets.values())),
            excused=len(self._cached_infeasible(batch)) - len(violations),
        )
        for nomination in violations:
            message = "; ".join(map(str, nomination.failures)) or "the target does not exist"
            self._report(
                NOMINATION_IS_FEASIBLE,
                f"{batch.writer}: pod {nomination.name} was nominated to {nomination.target}: "
                f"{message}",
            )
        bodies = {key: truth.get("Pod", key[1], key[0]) for key in chain(*batch.targets.values())}
        for target, keys in batch.targets.items():
            if target.removeprefix(NODE_CLAIM_PREFIX) in batch.created:
                for body in filter(None, map(bodies.get, keys)):
                    self._check_second_node_claim(batch, body, target, cutoff)
        for target, keys in batch.targets.items():
            name = target.removeprefix(NODE_CLAIM_PREFIX)
            if name in batch.failed:
                continue
            existing = filter(None, map(bodies.get, keys))
            uids = [uid_of(body) for body in existing if _still_needs_node(truth, body)]
            truth.nominations.update(dict.fromkeys(uids, (target, batch.at_s)))
            truth.nominated_node_claims |= {
                uid_of(node_claim) for node_claim in (truth.get("NodeClaim", name),) if node_claim
            }
            created = truth.get("NodeClaim", name) if name in batch.created else None
            if created is not None:
                self._unlaunched[uid_of(created)] = (keys, cutoff)
                self._intended_pods[uid_of(created)] = frozenset(uids)
                self._check_capacity(created)

    def _violations(self, batch: NominationBatch, cutoff: float) -> Iterator[InfeasibleNomination]:
        """Yield the nominations that the unmoor process could have known to be infeasible.

        A topology failure can be the result of another pod's excused failure, or of a NodeClaim
        that another process has just created. It therefore counts only if neither has happened.
        """
        creations = self._truth.created_node_claims.values()
        is_alone = not any(creator != batch.writer and at >= cutoff for creator, at in creations)
        infeasible = self._cached_infeasible(batch)
        known_constraints = [self._known_constraints(n, cutoff) for n in infeasible]
        is_certain = is_alone and None not in known_constraints
        for n, constraints in zip(infeasible, known_constraints, strict=True):
            if constraints is not None and (
                is_certain or not constraints or constraints - TOPOLOGY_CONSTRAINTS
            ):
                yield n

    def _known_constraints(
        self, nomination: InfeasibleNomination, cutoff: float
    ) -> frozenset[Constraint] | None:
        """Return the failed constraints whose inputs last changed before ``cutoff``.

        None means that there are none. An empty set means that the target was known not to exist.
        """
        if not nomination.failures:
            return (
                frozenset() if self._changes.target_changed_at(nomination.target) < cutoff else None
            )
        changes = self._changes
        is_revocable = self._is_cordon_revocable(nomination.target, cutoff)
        known_failures = (
            failure
            for failure in nomination.failures
            if not (is_revocable and failure.constraint is Constraint.UNSCHEDULABLE)
            and changes.failure_changed_at(failure, nomination.target, nomination.pod_info) < cutoff
        )
        return frozenset(reason.constraint for reason in known_failures) or None

    def _is_cordon_revocable(self, target: str, cutoff: float) -> bool:
        """Return whether the node's command may still uncordon it for a pending pod."""
        node = self._truth.get("Node", target.removeprefix("node/"))
        writer = self._truth.cordoned_by.get(uid_of(node)) if node is not None else None
        if node is None or writer in {None, USER}:
            return False
        command = get_annotations(node).get(names.DISRUPTION, "")
        return bool(command) and self._validated_at.get(command, inf) >= cutoff

    def _cached_infeasible(self, batch: NominationBatch) -> list[InfeasibleNomination]:
        cache_key = (batch.targets, batch.failed)
        if cache_key != self._cache_key:
            infeasible = find_infeasible(self._truth, *cache_key)
            self._cached_result = [n for n in infeasible if not self._fits_launched(batch, n)]
            self._cache_key = cache_key
        return self._cached_result

    def _fits_launched(self, batch: NominationBatch, nomination: InfeasibleNomination) -> bool:
        """Return whether only NodeClaims without an instance keep the pod off a launched target.

        The true state lets such a NodeClaim add a topology domain in every zone that it allows.
        During a shortage unmoor knows that it cannot launch in some of them.
        """
        truth = self._truth
        if truth.has_unlimited_capacity:
            return False
        claims = truth.all("NodeClaim")
        unlaunched = [name_of(c) for c in claims if not get_status(c).get("providerID")]
        remaining = find_infeasible(truth, batch.targets, without=unlaunched)
        return all(other.pod_info.pod.key != nomination.pod_info.pod.key for other in remaining)

    def _check_second_node_claim(
        self, batch: NominationBatch, pod: JSON, target: str, cutoff: float
    ) -> None:
        """Report a new NodeClaim for a pod while the one that was created for it is starting."""
        truth = self._truth
        truth.tally.count(ONE_NODE_CLAIM_PER_POD)
        previous, nominated_s = truth.nominations.get(uid_of(pod), (target, 0.0))
        first = truth.get("NodeClaim", previous.removeprefix(NODE_CLAIM_PREFIX))
        if first is None or uid_of(pod) not in self._intended_pods.get(uid_of(first), ()):
            return
        creator, created_s = truth.created_node_claims.get(uid_of(first), (batch.writer, 0.0))
        is_starting = not is_deleting(first) and uid_of(first) not in truth.initialized_node_claims
        was_bound = truth.bound_at.get(uid_of(pod), -inf) >= min(created_s, nominated_s)
        if was_bound or not is_starting or name_of(first) in batch.created:
            return
        is_unseen = creator != batch.writer and created_s >= cutoff
        if is_unseen or not self._is_fit_known(first, pod, cutoff):
            truth.tally[ONE_NODE_CLAIM_PER_POD].excused += 1
        elif self._would_fit(batch, first, pod, previous):
            message = f"pod {name_of(pod)} got {target} although {previous} was in flight for it"
            self._report(ONE_NODE_CLAIM_PER_POD, f"{batch.writer}: {message}")

    def _is_fit_known(self, node_claim: JSON, pod: JSON, cutoff: float) -> bool:
        """Return whether unmoor could know at ``cutoff`` if the pod fits on the NodeClaim.

        Insufficient capacity can change an unlaunched NodeClaim's zone and type, which matters only
        to pods with placement constraints or resource claims.
        """
        if self._changes.target_changed_at(f"{NODE_CLAIM_PREFIX}{name_of(node_claim)}") >= cutoff:
            return False
        has_claims = bool(pod["spec"].get("resourceClaims"))
        if has_claims and self._truth.devices_changed_at >= cutoff:
            return False
        if not (has_claims or spare_capacity.has_placement_constraints(pod)):
            return True
        is_launched = bool(get_status(node_claim).get("providerID"))
        is_certain = is_launched or self._truth.has_unlimited_capacity
        return (
            is_certain
            and self._changes.topology_changed_at(_required_pod_info(self._truth, pod)) < cutoff
        )

    def _would_fit(self, batch: NominationBatch, node_claim: JSON, pod: JSON, target: str) -> bool:
        """Return whether the pod fits beside the others that the NodeClaim was created for."""
        truth = self._truth
        pod_keys = [
            (other["metadata"].get("namespace", ""), name_of(other))
            for other in truth.all("Pod")
            if truth.nominations.get(uid_of(other), ("", 0.0))[0] == target
            and uid_of(other) in self._intended_pods[uid_of(node_claim)]
        ]
        others = {
            name: [key for key in pods if key not in pod_keys]
            for name, pods in batch.targets.items()
            if name != target and name.removeprefix(NODE_CLAIM_PREFIX) not in batch.created
        }
        devices = device_counts.find_known(truth)
        rejected = find_infeasible(truth, others | {target: pod_keys}, devices=devices)
        return all((n.name, n.target) != (name_of(pod), target) for n in rejected)

    def _check_capacity(self, node_claim: JSON) -> None:
        """Check that a just launched NodeClaim fits the pods it was created for.

        Skipped if a DaemonSet changed in the meantime, or if the node already has pods because it
        registered before the launch response arrived.
        """
        if not get_status(node_claim).get("providerID"):
            return
        name = name_of(node_claim)
        pod_keys, cutoff = self._unlaunched.pop(uid_of(node_claim), ((), 0.0))
        node = spare_capacity.scheduling_node_name(self._truth, f"{NODE_CLAIM_PREFIX}{name}")
        is_certain = (
            pod_keys
            and self._changes.daemon_sets_changed_at <= cutoff
            and not self._truth.pods_on(node)
        )
        if pod_keys:
            self._truth.tally.count(NODE_CLAIM_FITS_ITS_PODS, excused=not is_certain)
        for nomination in find_infeasible(
            self._truth, {f"{NODE_CLAIM_PREFIX}{name}": pod_keys} if is_certain else {}
        ):
            shortfalls = [
                str(f) for f in nomination.failures if f.constraint is Constraint.RESOURCES
            ]
            if shortfalls:
                message = (
                    f"machine {name} was created for pod {nomination.name}: {'; '.join(shortfalls)}"
                )
                self._report(NODE_CLAIM_FITS_ITS_PODS, message)


class InfeasibleNomination(msgspec.Struct, frozen=True):
    """A pod that does not fit its nominated target, with the scheduling filters that fail.

    If ``failures`` is empty, the target does not exist.
    """

    pod_info: PodInfo
    target: str
    failures: FilterFailures

    @property
    def name(self) -> str:
        return self.pod_info.pod.name


def find_infeasible(
    truth: GroundTruth,
    targets: PodsByTarget,
    failed: Mapping[str, JSON] = frozendict(),
    devices: DeviceCounts | None = None,
    without: Collection[str] = (),
) -> Iterator[InfeasibleNomination]:
    """Yield the nominations whose pods do not fit their targets.

    Placement is retried until no more pods fit, because one pod can depend on another. The
    NodeClaims in ``failed`` are treated as existing, and those in ``without`` as absent.
    ``devices`` are those of new nodes.
    """
    target_by_pod = {key: target for target, keys in targets.items() for key in keys}
    bodies = (truth.get("Pod", name, namespace) for namespace, name in target_by_pod)
    pods = [
        device_counts.with_requests(truth, truth.typed(body))
        for body in bodies
        if body is not None and _still_needs_node(truth, body)
    ]
    if not pods:
        return
    run = reference.ReferenceScheduler(
        spare_capacity.build_true_state(truth, pods, without, overrides=failed, devices=devices)
    )
    run.watch(pods)
    nodes: dict[str, ExistingNode | PendingNodeClaim] = {node.name: node for node in run.existing}
    nodes |= {node.name: node for node in run.node_claims}

    def target_node(info: PodInfo) -> ExistingNode | PendingNodeClaim | None:
        return nodes.get(spare_capacity.scheduling_node_name(truth, target_by_pod[info.pod.key]))

    def count_zones(info: PodInfo) -> int:
        node = target_node(info)
        return 1 if node is None else max(len(node.domains(names.ZONE)), 1)

    # A pod whose NodeClaim can still launch in several zones comes last. Otherwise it could take
    # the only zone in which another pod's spread can be met, although it has other choices.
    queue = sorted(
        (_fully_relaxed(run, pod) for pod in pods),
        key=lambda info: (count_zones(info), reference.queue_key(info.pod, info)),
    )
    for max_zones in (1, inf):
        has_progress = True
        while has_progress:
            remaining = [
                info
                for info in queue
                if count_zones(info) > max_zones
                or _try_place(run, info, target_node(info)) is not None
            ]
            has_progress = len(remaining) < len(queue)
            queue = remaining
    for info in queue:
        yield InfeasibleNomination(
            info, target_by_pod[info.pod.key], _try_place(run, info, target_node(info)) or ()
        )


def _required_pod_info(truth: GroundTruth, pod: JSON) -> PodInfo:
    """Return the pod's constraints with all preferences relaxed."""
    typed_pod = device_counts.with_requests(truth, truth.typed(pod))
    return build_pod_info(typed_pod, View.from_objects(), max_relaxation(typed_pod))


def _fully_relaxed(run: reference.ReferenceScheduler, pod: Pod) -> PodInfo:
    return run.get_pod_info(pod, max_relaxation(pod, has_soft_taints=run.has_soft_taints))


def _try_place(
    run: reference.ReferenceScheduler,
    pod_info: PodInfo,
    node: ExistingNode | PendingNodeClaim | None,
) -> FilterFailures | None:
    """Place the pod and return None, or return the filter failures."""
    if node is None:
        return ()
    topology = run.get_topology(pod_info)
    if isinstance(node, ExistingNode):
        failures = reference.filter_existing_node(pod_info, topology, node)
        if not failures:
            node.add_pod(pod_info)
        return failures or None
    result = reference.fit_node_claim(pod_info, topology, node)
    if not isinstance(result, reference.NodeClaimFit):
        return result
    node.add_pod(pod_info, result.requirements, result.types)
    return None


def _still_needs_node(truth: GroundTruth, pod: JSON) -> bool:
    node = pod["spec"].get("nodeName", "")
    return is_workload(pod) and not is_deleting(pod) and (not node or node in truth.deleted_nodes)
