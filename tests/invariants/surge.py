"""The invariants of surges."""

from collections.abc import Iterator
from math import inf

from tests.invariants.availability import ServerJudge
from tests.invariants.command_history import CommandHistory, WriteInvariant, evicting_command
from tests.invariants.ground_truth import (
    GroundTruth,
    get_annotations,
    is_active,
    is_deleting,
    is_serving,
    name_of,
    owner_uid,
    uid_of,
)
from tests.invariants.judge.floors import KEPT_OUT
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord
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


def is_for_held_drain(truth: GroundTruth, entry: WriteRecord) -> bool:
    """Return whether the write is a surge or the record of a wait, in another client's drain."""
    old, new = entry.old, entry.obj
    if old is None or new["kind"] not in {"Pod", "Node"}:
        return False
    if new["kind"] == "Pod":
        return new["spec"].get("nodeName") in truth.reviewed_nodes and is_surge_patch(entry)
    changed = {key for key, _ in get_annotations(old).items() ^ get_annotations(new).items()}
    is_record = old["spec"] == new["spec"] and changed <= {
        names.WAITING_FOR,
        names.WAITING_SINCE,
    }
    return is_record and name_of(new) in truth.reviewed_nodes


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

    def __init__(self, history: CommandHistory, judge: ServerJudge) -> None:
        super().__init__(history)
        self._judge = judge
        self._awaited: dict[str, tuple[str, float]] = {}
        """By Deployment UID: the name of the evicted pod, and when its successor is due."""

    def _expect(self, deployment: JSON, pod: JSON) -> None:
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

    def record(self, entry: WriteRecord, writer: str) -> None:
        obj, old = entry.obj, entry.old
        if old is None:
            return
        if is_release(entry):
            self._history.coverage["surges started"] += 1
        elif is_released(old) and not is_released(obj):
            self._history.coverage["surges undone"] += 1
        ruling = self._judge.rule(entry, writer) if is_released(old) else None
        if (
            ruling
            and ruling.facts.workload.is_deployment
            and (not ruling.row or ruling.cause == KEPT_OUT)
        ):
            self._expect(ruling.facts.workload.owners[0], old)
        if not self._awaited:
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


def _list_owner_uids(pod: JSON) -> set[str]:
    return {owner["uid"] for owner in pod["metadata"].get("ownerReferences") or ()}


def stops_serving(entry: WriteRecord) -> bool:
    return entry.type == "DELETED" or not is_serving(entry.obj)
