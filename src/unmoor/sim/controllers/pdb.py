"""The disruption controller: computes the status of each PodDisruptionBudget.

The API server admits evictions from this status, and also writes to it. A pod that is terminating
or was recently admitted for eviction is not healthy. The expected count is the owners' scale,
except for an integer ``minAvailable``, which uses the number of pods.
"""

from __future__ import annotations

from datetime import timedelta
from typing import Any, ClassVar

from unmoor.model.core import label_selector
from unmoor.model.core.meta import JSON, Object
from unmoor.model.core.pdb import PodDisruptionBudget, compute_pdb_counts
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import WorkloadSpec
from unmoor.model.kinds import DEPLOYMENTS, JOBS, KINDS, PDBS, PODS, REPLICA_SETS, STATEFUL_SETS
from unmoor.model.moment import Moment, rfc3339
from unmoor.runtime.reconcile.reconciler import new_or_old
from unmoor.sim.controller import ControllerContext, Key, SimController

DELETION_TIMEOUT = timedelta(minutes=2)
"""How long a pod stays in ``disruptedPods`` after its eviction is admitted."""
_SCALABLE_KINDS = (REPLICA_SETS.kind, STATEFUL_SETS.kind, DEPLOYMENTS.kind)


class PdbController(SimController):
    """Maintains the status of every PodDisruptionBudget."""

    kinds: ClassVar[tuple[str, ...]] = (PDBS.kind, PODS.kind, *_SCALABLE_KINDS, JOBS.kind)

    def __init__(self, ctx: ControllerContext) -> None:
        super().__init__(ctx)
        self._pods: dict[str, dict[str, Pod]] = {}
        """By namespace and name."""

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Enqueue the PDBs that select a pod, or all in the namespace when an owner scales."""
        if kind == PDBS.kind:
            if new is not None:
                self.enqueue(new.key)
        elif kind == PODS.kind:
            self._on_pod_event(old, new)
        elif (
            old is None
            or new is None
            or kind == JOBS.kind
            or _desired_replicas(old) != _desired_replicas(new)
        ):
            namespace = new_or_old(old, new).namespace
            for pdb in self.store.pdbs_in(namespace):
                self.enqueue(pdb.key)

    def _on_pod_event(self, old: Pod | None, new: Pod | None) -> None:
        if new is not None:
            self._pods.setdefault(new.namespace, {})[new.name] = new
        elif old is not None:
            self._pods.get(old.namespace, {}).pop(old.name, None)
        if old is not None and new is not None and _watched_fields(old) == _watched_fields(new):
            return
        for pod in (old, new):
            if pod is None:
                continue
            for pdb in self.store.pdbs_in(pod.namespace):
                if _selects(pdb, pod):
                    self.enqueue(pdb.key)

    async def sync(self, key: Key, moment: Moment) -> float | None:
        pdb = self.store.get(PDBS, key[1], key[0])
        if pdb is None:
            return None
        pods = [pod for pod in self._pods_in(pdb.namespace) if _selects(pdb, pod)]
        admitted, requeue_at = _pending_disruptions(pdb, pods, moment)
        healthy = sum(
            pod.is_ready and not pod.is_deleting and pod.name not in admitted for pod in pods
        )
        spec = pdb.spec
        is_by_scale = spec.max_unavailable is not None or isinstance(spec.min_available, str)
        expected = self._expected_pods(pods) if is_by_scale else len(pods)
        desired, allowed = compute_pdb_counts(spec, expected, healthy)
        status = pdb.status
        counts = (expected, healthy, desired, allowed, pdb.metadata.generation)
        current = (
            status.expected_pods,
            status.current_healthy,
            status.desired_healthy,
            status.disruptions_allowed,
            status.observed_generation,
        )
        expired = sorted(status.disrupted_pods.keys() - admitted)
        if counts != current or expired:
            body = _status_patch(counts, expired, moment)
            await self.ctx.patch(pdb, body, subresource="status", precondition="this version")
        return requeue_at

    def _pods_in(self, namespace: str) -> list[Pod]:
        return [pod for pod in self._pods.get(namespace, {}).values() if not pod.is_terminal]

    def _expected_pods(self, pods: list[Pod]) -> int:
        """Sum the scale of the pods' owners; bare pods do not count."""
        pod_by_owner = {
            controller.uid: pod
            for pod in pods
            if (controller := pod.metadata.controller) is not None
        }
        owners = [self._scale_owner(pod) for pod in pod_by_owner.values()]
        replicas = {owner.uid: _desired_replicas(owner) for owner in owners if owner is not None}
        return sum(replicas.values())

    def _scale_owner(self, obj: Object) -> Object | None:
        """Return the owner whose scale counts: a ReplicaSet's Deployment, else the controller."""
        reference = obj.metadata.controller
        if reference is None or reference.kind not in {*_SCALABLE_KINDS, JOBS.kind}:
            return None
        owner: Object | None = self.store.get(KINDS[reference.kind], reference.name, obj.namespace)
        if owner is None or owner.uid != reference.uid:
            return None
        return self._scale_owner(owner) or owner


def _pending_disruptions(
    pdb: PodDisruptionBudget, pods: list[Pod], moment: Moment
) -> tuple[set[str], float | None]:
    """Return the unexpired ``disruptedPods`` entries and the next expiry."""
    pods_by_name = {pod.name: pod for pod in pods}
    admitted = set()
    expiries = []
    for name, at in pdb.status.disrupted_pods.items():
        pod = pods_by_name.get(name)
        expires_at = at + DELETION_TIMEOUT
        if pod is not None and not pod.is_deleting and expires_at > moment.wall:
            admitted.add(name)
            expiries.append(moment.at(expires_at))
    return admitted, min(expiries, default=None)


def _status_patch(counts: tuple[int, ...], expired: list[str], moment: Moment) -> JSON:
    expected, healthy, desired, allowed, generation = counts
    is_allowed = allowed > 0
    condition = {
        "type": "DisruptionAllowed",
        "status": "True" if is_allowed else "False",
        "reason": "SufficientPods" if is_allowed else "InsufficientPods",
        "message": "",
        "observedGeneration": generation,
        "lastTransitionTime": rfc3339(moment.wall),
    }
    status: JSON = {
        "expectedPods": expected,
        "currentHealthy": healthy,
        "desiredHealthy": desired,
        "disruptionsAllowed": allowed,
        "observedGeneration": generation,
        "conditions": [condition],
    }
    if expired:
        status["disruptedPods"] = dict.fromkeys(expired)
    return {"status": status}


def _desired_replicas(owner: Any) -> int:
    if isinstance(owner.spec, WorkloadSpec):
        return owner.spec.desired
    return owner.spec.parallelism or 1


def _selects(pdb: PodDisruptionBudget, pod: Pod) -> bool:
    try:
        return label_selector.matches(pdb.spec.selector, pod.metadata.labels)
    except label_selector.SelectorError:
        return False


def _watched_fields(pod: Pod) -> tuple[Any, ...]:
    meta = pod.metadata
    return (pod.is_ready, pod.is_deleting, pod.is_terminal, meta.labels, meta.owner_references)
