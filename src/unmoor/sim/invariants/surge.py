"""The invariants of surges."""

from collections.abc import Iterator
from math import inf

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.invariants.availability import is_wait_over
from unmoor.sim.invariants.command_history import CommandHistory, WriteInvariant, evicting_command
from unmoor.sim.invariants.ground_truth import (
    GroundTruth,
    get_annotations,
    is_active,
    is_deleting,
    is_serving,
    name_of,
    owner_uid,
    uid_of,
)
from unmoor.sim.invariants.methods import is_cost_driven
from unmoor.sim.invariants.tally import Check
from unmoor.sim.node.pod_start import STUCK

RECOVERY_S = 900.0
"""How long a workload may take to serve again after its surge was given up."""


def is_released(pod: JSON) -> bool:
    return names.SURGING in (pod["metadata"].get("labels") or {})


def is_release(entry: WriteRecord) -> bool:
    """Return whether the write takes a pod from its ReplicaSet."""
    if entry.old is None or not is_released(entry.obj):
        return False
    old, new = (pod["metadata"].get("labels") or {} for pod in (entry.old, entry.obj))
    return names.POD_TEMPLATE_HASH in old.keys() - new.keys()


def follows_refusal(truth: GroundTruth, entry: WriteRecord) -> bool:
    """Return whether the write releases a pod on a node whose drain the webhook holds."""
    node = truth.get("Node", entry.obj["spec"].get("nodeName", ""))
    return node is not None and is_release(entry) and names.HELD_SINCE in get_annotations(node)


def is_restored(pod: JSON) -> bool:
    """Return whether a released pod has its label back, so that its ReplicaSet adopts it again."""
    return is_released(pod) and names.POD_TEMPLATE_HASH in pod["metadata"]["labels"]


def is_surge_patch(entry: WriteRecord) -> bool:
    """Return whether the write is a step of a surge or of its undo, and leaves the spec alone."""
    old, new = entry.old, entry.obj
    if old is None or old["spec"] != new["spec"]:
        return False
    return is_released(old) or is_released(new) or marks_surplus(entry) or has_target(entry)


def has_target(entry: WriteRecord) -> bool:
    """Return whether the pod is marked for a second surge before or after the write."""
    return any(
        names.SURGE_TARGET in get_annotations(pod) for pod in (entry.old or entry.obj, entry.obj)
    )


def is_second_surge(truth: GroundTruth, entry: WriteRecord) -> bool:
    """Return whether the pod had a target, or gets one while its Deployment has a released pod."""
    if names.SURGE_TARGET in get_annotations(entry.old or entry.obj):
        return True
    deployment = find_deployment(truth, owner_uid(entry.obj))
    owners = (_list_owner_uids(pod) for pod in truth.all("Pod") if is_released(pod))
    return has_target(entry) and any(uid_of(deployment or entry.obj) in uids for uids in owners)


def marks_surplus(entry: WriteRecord) -> bool:
    """Return whether the write makes the pod the first to be deleted, or takes that back."""
    versions = (entry.old or entry.obj, entry.obj)
    old, new = (get_annotations(pod).get(names.POD_DELETION_COST) for pod in versions)
    saved, kept = (get_annotations(pod).get(names.SURGE_DELETION_COST) for pod in versions)
    is_taken_back = saved is not None and kept is None and new in {old, saved or None}
    return is_taken_back or old != new == str(-(2**31))


def is_annotated(truth: GroundTruth, pod: JSON) -> bool:
    """Return whether the pod, its Deployment or its namespace asks for a surge."""
    owners = (rs for rs in truth.all("ReplicaSet") if uid_of(rs) == owner_uid(pod))
    namespace = truth.get("Namespace", pod["metadata"]["namespace"])
    sources = [obj for rs in owners for obj in (pod, rs, namespace) if obj is not None]
    return any(get_annotations(obj).get(names.SURGE) == names.TRUE for obj in sources)


def has_mark(pool: JSON, mark: str) -> bool:
    """``unmoor.dev/surge-by-default`` implies each narrower annotation that the pool lacks."""
    annotations = get_annotations(pool)
    default = annotations.get(names.SURGE_BY_DEFAULT)
    needed = (mark, names.SURGE_SINGLE_REPLICAS)
    return all(annotations.get(key, default) == names.TRUE for key in needed)


def may_pass_pdb(truth: GroundTruth, node: JSON, pod: JSON, pdb: JSON) -> bool:
    """Return whether the pool lets a surge that no annotation asks for pass this PDB."""
    pool = truth.node_pool_for(node)
    if pool is None or not has_mark(pool, names.SURGE_PASSES_PDBS):
        return False
    owners = (*truth.all("ReplicaSet"), *truth.all("Deployment"))
    sizes = {o["spec"].get("replicas", 1) for o in owners if uid_of(o) in _list_owner_uids(pod)}
    if not has_mark(pool, names.SURGE_BY_DEFAULT):
        sizes &= {1}
    needed = pdb["spec"].get("minAvailable", "100%")
    return bool(sizes) and (needed != "100%" if isinstance(needed, str) else needed in sizes)


def list_forgotten_pods(truth: GroundTruth) -> Iterator[JSON]:
    """Yield the released pods whose node no running command drains."""
    for pod in truth.all("Pod"):
        if is_released(pod) and not is_deleting(pod):
            command = evicting_command(truth, pod)
            if command is None or not is_active(command):
                yield pod


class ReadyBeforeRelease:
    """Records how many pods of a Deployment were known to be ready when one was released.

    A surge owes the Deployment no more than that, since other replicas were unready without it.
    """

    def __init__(self, history: CommandHistory) -> None:
        self._history, self._truth = history, history.truth
        self._ready_at: dict[str, float] = {}
        self._counts: dict[str, int] = {}

    def limit(self, pod: JSON, needed: int) -> int:
        return min(needed, self._counts.get(uid_of(pod), needed))

    def record(self, entry: WriteRecord) -> None:
        pod, truth = entry.obj, self._truth
        if pod.get("kind") != "Pod" or entry.old is None:
            return
        if is_serving(pod) and not is_serving(entry.old):
            self._ready_at[uid_of(pod)] = truth.time_s()
        if is_release(entry):
            owners = _list_owner_uids(pod)
            owners |= {uid_of(rs) for rs in truth.all("ReplicaSet") if owner_uid(rs) in owners}
            known_until_s = truth.time_s() - self._history.tolerances.staleness_s
            self._counts[uid_of(pod)] = 1 + sum(
                is_serving(other) and self._ready_at.get(uid_of(other), -inf) < known_until_s
                for other in truth.all("Pod")
                if uid_of(other) != uid_of(pod) and owners & _list_owner_uids(other)
            )


class SurgeInvariant(WriteInvariant):
    """A pod that a command has released is evicted only while its Deployment has as many ready pods
    without it as it had before, or all its replicas. That also holds after the pod is restored.

    The surge may be given up near a deadline, or if the pod's owner asks for that. Earlier, the
    eviction can only help a replacement that has no node, and ``SurgeRecoveryInvariant`` checks
    that it did. Neither consolidation nor a surge that an annotation asks for takes that risk.
    A surge is undone if its owner forbids it. So is a default surge of several replicas whose extra
    pod gets no node. ``a-drain-is-as-gentle-as-a-rolling-update`` then checks that one pod is away
    at a time.

    A pod that something else took away, or a change of the replica count, is an excuse for as long
    as unmoor may not know about it. Other released pods count for as long as they are ready.
    """

    name = "a-surge-keeps-its-replicas-ready"
    checked_kinds: tuple[str, ...] = ("Pod",)
    recorded_kinds: tuple[str, ...] = ("Pod", "Deployment")

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._disturbed_at: dict[str, float] = {}
        """By UID: when a Deployment was last scaled, or a ReplicaSet last lost a ready pod."""
        self._releases: dict[str, tuple[float, str]] = {}
        """By UID: when a pod was released, and from which ReplicaSet."""
        self._placed_at: dict[str, float] = {}
        """By ReplicaSet UID: when its first pod since the last release was bound."""
        self._before = ReadyBeforeRelease(history)
        self.recovery = SurgeRecoveryInvariant(history)

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        pod, truth, history = entry.old, self._truth, self._history
        if pod is None or uid_of(pod) not in self._releases:
            return
        found = history.voluntary_drain(pod, writer)
        if found is None or not (is_serving(pod) and stops_serving(entry)):
            return
        (node, command), (released_s, replica_set) = found, self._releases[uid_of(pod)]
        if not is_released(pod) and released_s < history.validated_at[uid_of(command)]:
            return
        if is_deleting(node) and not history.is_forced(node, command):
            return  # Nothing could keep the node any more.
        yield Check.APPLIES
        deployment = find_deployment(truth, replica_set)
        if deployment is None or is_wait_over(history, node, command, pod):
            return
        known_until_s = truth.time_s() - history.tolerances.staleness_s
        request = get_request(truth, pod, deployment)
        if request == "best-effort" or not (gap := self._find_gap(pod, deployment, known_until_s)):
            return
        is_placed = self._placed_at.get(replica_set, inf) < known_until_s
        if request or is_placed or is_cost_driven(command):
            yield f"{gap}, and no deadline is near"
        else:
            self.recovery.expect(deployment, pod)

    def _find_gap(self, pod: JSON, deployment: JSON, known_until_s: float) -> str:
        truth, parent = self._truth, uid_of(deployment)
        uids = {uid_of(rs) for rs in truth.all("ReplicaSet") if owner_uid(rs) == parent}
        replicas = (p for p in truth.all("Pod") if self._get_replica_set(p) in uids)
        ready = sum(map(is_serving, replicas))
        desired = self._before.limit(pod, deployment["spec"].get("replicas", 1))
        changed_at = max(self._disturbed_at.get(uid, -inf) for uid in (*uids, parent))
        if ready < desired and changed_at < known_until_s:
            return f"Deployment {name_of(deployment)} has {ready} of {desired} pods ready"
        return ""

    def _get_replica_set(self, pod: JSON) -> str:
        _, released_from = self._releases.get(uid_of(pod), (-inf, ""))
        return owner_uid(pod) or released_from

    def _may_fall_back(self, pod: JSON) -> bool:
        """Return whether the pod may be evicted without a surge once it is restored."""
        truth = self._truth
        replica_set = self._get_replica_set(pod)
        deployment = find_deployment(truth, replica_set)
        if deployment is None:
            return False
        request = get_request(truth, pod, deployment)
        if request == names.FALSE or _forbids_extra_pod(deployment):
            return True
        known_until_s = truth.time_s() - self._history.tolerances.staleness_s
        live = [other for other in truth.pods_of(replica_set) if not is_deleting(other)]
        bound = sum(truth.bound_at.get(uid_of(other), inf) < known_until_s for other in live)
        replicas: int = deployment["spec"].get("replicas", 1)
        return not request and replicas > 1 and bound < replicas

    def record(self, entry: WriteRecord, writer: str) -> None:
        self._before.record(entry)
        obj, old, now_s = entry.obj, entry.old, self._truth.time_s()
        if old is None:
            return
        if _is_binding(entry):
            self._placed_at.setdefault(owner_uid(obj), now_s)
        elif obj.get("kind") == "Deployment" and old["spec"] != obj["spec"]:
            self._disturbed_at[uid_of(obj)] = now_s
        elif obj.get("kind") == "Pod" and is_serving(old) and stops_serving(entry):
            if not (writer and is_released(old) and self._history.voluntary_drain(old, writer)):
                self._disturbed_at[self._get_replica_set(old)] = now_s
        elif is_restored(obj) and not is_restored(old) and self._may_fall_back(obj):
            self._releases.pop(uid_of(obj), None)
        elif is_release(entry):
            self._releases[uid_of(obj)] = now_s, owner_uid(old)
            self._placed_at.pop(owner_uid(old), None)
            self._history.coverage["surges started"] += 1
        elif obj.get("kind") == "Pod" and is_released(old) and not is_released(obj):
            self._history.coverage["surges undone"] += 1


class SurgeRecoveryInvariant(WriteInvariant):
    """A Deployment whose surge was given up without a deadline has a new ready pod soon afterwards.

    It is exempt once a user or an injected fault changes it.
    """

    name = "an-evicted-workload-serves-again"
    checked_kinds: tuple[str, ...] = (
        "Pod",
        "Node",
        "NodeClaim",
        "Disruption",
        "ConfigMap",
        "Event",
        "Lease",
    )
    recorded_kinds: tuple[str, ...] = ("Pod", "Deployment")

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._awaited: dict[str, tuple[str, float]] = {}
        """By Deployment UID: the name of the evicted pod, and when its successor is due."""

    def expect(self, deployment: JSON, pod: JSON) -> None:
        if uid_of(deployment) not in self._awaited:
            # A pod that has never had a node cannot have shown that it would fail there.
            is_unknowable = STUCK in get_annotations(deployment)
            due_s = inf if is_unknowable else self._truth.time_s() + RECOVERY_S
            self._awaited[uid_of(deployment)] = name_of(pod), due_s
            self._truth.tally.count(self.name, excused=is_unknowable)

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        del entry, writer
        for name, due_s in self._awaited.values():
            if self._truth.time_s() > due_s:
                yield f"no pod is ready {RECOVERY_S:.0f}s after {name} was evicted to make room"

    def record(self, entry: WriteRecord, _writer: str) -> None:
        obj, old = entry.obj, entry.old
        if not self._awaited or old is None:
            return
        if obj.get("kind") == "Deployment":
            is_edited = old["spec"] != obj["spec"] or get_annotations(old) != get_annotations(obj)
            if is_edited or entry.type == "DELETED":
                self._awaited.pop(uid_of(obj), None)
        elif obj.get("kind") == "Pod" and is_serving(obj) and not is_serving(old):
            deployment = find_deployment(self._truth, owner_uid(obj))
            self._awaited.pop(uid_of(deployment or obj), None)


def find_deployment(truth: GroundTruth, replica_set: str) -> JSON | None:
    parents = {owner_uid(rs) for rs in truth.all("ReplicaSet") if uid_of(rs) == replica_set}
    return next((d for d in truth.all("Deployment") if uid_of(d) in parents), None)


def get_request(truth: GroundTruth, pod: JSON, deployment: JSON) -> str:
    sources = filter(None, (pod, deployment, truth.get("Namespace", pod["metadata"]["namespace"])))
    return next(filter(None, (get_annotations(obj).get(names.SURGE) for obj in sources)), "")


def _forbids_extra_pod(deployment: JSON) -> bool:
    strategy = deployment["spec"].get("strategy") or {}
    max_surge = (strategy.get("rollingUpdate") or {}).get("maxSurge")
    return strategy.get("type") == "Recreate" or max_surge in {0, "0%"}


def _is_binding(entry: WriteRecord) -> bool:
    if entry.old is None or entry.obj.get("kind") != "Pod":
        return False
    return bool(entry.obj["spec"].get("nodeName")) and not entry.old["spec"].get("nodeName")


def _list_owner_uids(pod: JSON) -> set[str]:
    return {owner["uid"] for owner in pod["metadata"].get("ownerReferences") or ()}


def stops_serving(entry: WriteRecord) -> bool:
    return entry.type == "DELETED" or not is_serving(entry.obj)
