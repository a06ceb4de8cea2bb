"""The manual's table of owners: the workload of a pod, and the floor that follows from its spec."""

from collections.abc import Iterator
from math import ceil
from typing import NamedTuple

from tests.invariants.ground_truth import (
    controller_ref,
    get_annotations,
    is_deleting,
    is_workload,
    name_of,
    owner_uid,
    uid_of,
)
from tests.invariants.judge.objects import ObjectHistory, get_labels
from unmoor.model import names
from unmoor.model.core.meta import JSON

MIN_QUORUM_SIZE = 3
_UNPROTECTED_KINDS = {"", "Job", "ReplicaSet", "Deployment"}
"""A pod whose built-in owner is gone has no workload."""


class Workload(NamedTuple):
    """``owners`` are the objects that hold its spec and its pods, starting with the topmost one.

    It has none if its owner is unknown, so that its pods are counted.
    """

    uid: str
    kind: str
    name: str
    owners: tuple[JSON, ...] = ()

    @property
    def is_counted(self) -> bool:
        return not self.owners

    @property
    def is_deployment(self) -> bool:
        return self.kind == "Deployment"

    @property
    def is_quorum(self) -> bool:
        return self.kind not in {"Deployment", "Rollout", "ReplicaSet"}

    @property
    def min_ready_s(self) -> int:
        return min((owner["spec"].get("minReadySeconds", 0) for owner in self.owners), default=0)

    def list_pods(self, objects: ObjectHistory) -> list[JSON]:
        """Return the pods that are neither terminating nor finished, with the released ones."""
        uids = (self.uid, *map(uid_of, self.owners))
        pods = {uid_of(pod): pod for uid in uids for pod in objects.list_owned(uid, "Pod")}
        return [pod for pod in pods.values() if is_workload(pod) and not is_deleting(pod)]


class Size(NamedTuple):
    """The replicas of a workload, and how many of them its rolling update takes away."""

    replicas: int
    max_unavailable: int

    @property
    def floor(self) -> int:
        """It is at least one of several."""
        return max(self.replicas - self.max_unavailable, int(self.replicas > 1))


def find_workload(objects: ObjectHistory, pod: JSON) -> Workload | None:
    if not is_workload(pod) or pod["spec"].get("restartPolicy", "Always") != "Always":
        return None
    own = objects.get_controller(pod)
    if own is None and names.SURGING in get_labels(pod):
        refs = pod["metadata"].get("ownerReferences") or ()
        own = next(filter(None, (objects.get_by_uid(ref["uid"]) for ref in refs)), None)
    if own is None:
        ref = controller_ref(pod)
        is_built_in = (ref.get("apiVersion"), ref.get("kind")) == ("apps/v1", "StatefulSet")
        if is_built_in or ref.get("kind", "") in _UNPROTECTED_KINDS:
            return None
        return Workload(ref["uid"], f"custom {ref['kind']}", ref["name"])
    if own["kind"] == "StatefulSet":
        members = [other for other in list_siblings(objects, own) if get_replicas(other) == 1]
        if own in members and len(members) > 1:
            ref = controller_ref(own)
            return Workload(ref["uid"], "StatefulSets", ref["name"], tuple(members))
    top = (objects.get_controller(own) or own) if own["kind"] == "ReplicaSet" else own
    revisions = objects.list_owned(uid_of(top), "ReplicaSet")
    return Workload(uid_of(top), top["kind"], name_of(top), (top, *revisions))


def list_siblings(objects: ObjectHistory, stateful_set: JSON) -> list[JSON]:
    """Return all the StatefulSets of this one's controller."""
    return objects.list_owned(owner_uid(stateful_set), "StatefulSet")


def list_same_application(objects: ObjectHistory, stateful_set: JSON) -> list[JSON]:
    """Return all the StatefulSets of its namespace with the same name and instance labels."""

    def identify(obj: JSON) -> list[str]:
        labels = (
            get_labels(obj).get(f"app.kubernetes.io/{key}", "") for key in ("name", "instance")
        )
        return [obj["metadata"]["namespace"], *labels]

    own = identify(stateful_set)
    return [other for other in objects.all("StatefulSet") if identify(other) == own and all(own)]


def list_sizes(objects: ObjectHistory, workload: Workload) -> Iterator[Size]:
    """Yield the size of an owner that is read, in each version that unmoor may see."""
    top, *revisions = workload.owners
    if workload.kind == "StatefulSets":
        yield Size(len(workload.owners), 1)
        return
    for version in objects.list_versions(top):
        replicas = get_replicas(version)
        if workload.kind == "Rollout":
            replicas = sum(min(map(get_replicas, objects.list_versions(r))) for r in revisions)
        away = get_max_unavailable(version)
        yield Size(replicas, away if workload.is_deployment else max(away, 1))


def get_counted_size(pod: JSON, count: int) -> Size:
    """An unknown owner may move a tenth of its pods, unless they look like a StatefulSet's."""
    is_stateful = list_claim_names(pod) or controller_ref(pod)["kind"] == "StatefulSet"
    return Size(count, 1 if is_stateful else max(count // 10, 1))


def get_replicas(owner: JSON) -> int:
    return int(owner["spec"].get("replicas", 1))


def get_majority(replicas: int) -> int:
    return replicas // 2 + 1 if replicas >= MIN_QUORUM_SIZE else 0


def get_max_unavailable(owner: JSON) -> int:
    spec = owner["spec"]
    strategy = spec.get("strategy") or spec.get("updateStrategy") or {}
    if strategy.get("type") == "Recreate":
        return get_replicas(owner)
    limits: JSON = next(
        filter(None, map(strategy.get, ("rollingUpdate", "canary", "blueGreen"))), {}
    )
    value = limits.get("maxUnavailable", 1 if owner["kind"] == "StatefulSet" else "25%")
    return get_replicas(owner) * int(value[:-1]) // 100 if isinstance(value, str) else int(value)


def get_kept_majority(owner: JSON) -> int:
    """Return the majority of a StatefulSet whose own rolling update keeps it, or else 0."""
    replicas = get_replicas(owner)
    majority = get_majority(replicas)
    is_kept = replicas - max(get_max_unavailable(owner), 1) >= majority
    return majority if owner["kind"] == "StatefulSet" and is_kept else 0


def count_kept_by_pdb(pdb: JSON, replicas: int) -> int:
    """Return the floor that a PDB states. An integer ``minAvailable`` is only a lower bound."""

    def round_up(value: int | str) -> int:
        return ceil(int(value[:-1]) * replicas / 100) if isinstance(value, str) else value

    spec = pdb["spec"]
    if isinstance(spec.get("minAvailable"), str):
        return round_up(spec["minAvailable"])
    return replicas - round_up(spec.get("maxUnavailable", 0))


def is_opted_out(objects: ObjectHistory, pod: JSON, workload: Workload) -> bool:
    owners = (version for owner in workload.owners for version in objects.list_versions(owner))
    values = [get_annotations(obj).get(names.WORKLOAD_PROTECTION) for obj in (pod, *owners)]
    is_off = any(values.last_replica_wait_s is None for values in objects.list_settings())
    return is_off or names.FALSE in (values[:1] if values[0] else values)


def list_claim_names(pod: JSON) -> set[str]:
    sources = (volume.get("persistentVolumeClaim") for volume in pod["spec"].get("volumes") or ())
    return {source["claimName"] for source in sources if source}


def list_gangs(pod: JSON) -> set[tuple[str, str]]:
    return {(key, value) for key, value in get_labels(pod).items() if key in names.GANG_LABELS}


def tolerates_cordon(pod: JSON) -> bool:
    keys = {"", names.UNSCHEDULABLE}
    return any(
        toleration.get("key", "") in keys for toleration in pod["spec"].get("tolerations") or ()
    )
