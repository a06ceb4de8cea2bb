"""Kubernetes' disruption controller: computes the status of each PodDisruptionBudget.

The API server admits evictions based on this status, and also writes to it. A pod that is
terminating or was recently admitted for eviction is not healthy. The expected count is the owners'
scale, except for an integer ``minAvailable``, which uses the number of pods. If an owner is missing
or has no scale, the sync fails: no disruption is allowed, and the rest of the status stays as it
is.
"""

from collections import defaultdict
from datetime import timedelta
from typing import Any, ClassVar

from unmoor.model.core import label_selector
from unmoor.model.core.meta import JSON, Object
from unmoor.model.core.pdb import (
    DISRUPTION_ALLOWED,
    SYNC_FAILED,
    PodDisruptionBudget,
    compute_pdb_counts,
    find_scale_error,
)
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import DEPLOYMENTS, KINDS, PDBS, PODS, REPLICA_SETS, STATEFUL_SETS
from unmoor.model.moment import Moment, rfc3339
from unmoor.runtime.reconcile.reconciler import new_or_old
from unmoor.sim.controller import ControllerContext, Key, SimController

DELETION_TIMEOUT = timedelta(minutes=2)
"""How long a pod stays in ``disruptedPods`` after its eviction is admitted."""
_SCALABLE_KINDS = (REPLICA_SETS.kind, STATEFUL_SETS.kind, DEPLOYMENTS.kind)


class PdbController(SimController):
    """Maintains the status of every PodDisruptionBudget."""

    kinds: ClassVar[tuple[str, ...]] = (PDBS.kind, PODS.kind, *_SCALABLE_KINDS)

    def __init__(self, ctx: ControllerContext) -> None:
        super().__init__(ctx)
        self._pods: defaultdict[tuple[str, ...], dict[str, Pod]] = defaultdict(dict)
        """Pods by name, indexed by their namespace, and by their namespace and each label."""

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Enqueue the PDBs that select a pod, or all in the namespace when an owner scales."""
        if kind == PDBS.kind:
            if new is not None:
                self.enqueue(new.key)
        elif kind == PODS.kind:
            self._on_pod_event(old, new)
        elif old is None or new is None or old.spec.desired != new.spec.desired:
            namespace = new_or_old(old, new).namespace
            for pdb in self.store.pdbs_in(namespace):
                self.enqueue(pdb.key)

    def _update_index(self, old: Pod | None, new: Pod | None) -> None:
        entries = [] if new is None else _index_entries(new)
        if old is not None:
            for entry in _index_entries(old):
                if entry not in entries:
                    self._pods[entry].pop(old.name, None)
        if new is not None:
            for entry in entries:
                self._pods[entry][new.name] = new

    def _on_pod_event(self, old: Pod | None, new: Pod | None) -> None:
        self._update_index(old, new)
        if old is not None and new is not None and _watched_fields(old) == _watched_fields(new):
            return
        for pod in (old, new):
            if pod is None:
                continue
            for pdb in self.store.candidate_pdbs(pod):
                if _selects(pdb, pod):
                    self.enqueue(pdb.key)

    async def sync(self, key: Key, moment: Moment) -> float | None:
        pdb = self.store.get(PDBS, key[1], key[0])
        if pdb is None:
            return None
        spec, status = pdb.spec, pdb.status
        label = min(spec.selector.match_labels.items(), default=()) if spec.selector else ()
        pods = [pod for pod in self._pods[pdb.namespace, *label].values() if _selects(pdb, pod)]
        if spec.needs_scale and (error := self._find_sync_error(pdb, pods)):
            if error != pdb.sync_error or status.disruptions_allowed:
                failed = _condition(SYNC_FAILED, error, status.observed_generation, moment)
                body: JSON = {"status": {"disruptionsAllowed": 0, "conditions": [failed]}}
                await self.ctx.patch(pdb, body, subresource="status", precondition="this version")
            return None
        admitted, requeue_at = _pending_disruptions(pdb, pods, moment)
        healthy = sum(
            pod.is_ready and not pod.is_deleting and pod.name not in admitted for pod in pods
        )
        if spec.needs_scale:
            expected = sum(dict(filter(None, map(self._get_scale, _one_per_owner(pods)))).values())
        else:
            expected = 0 if spec.min_available is None else len(pods)
        desired, allowed = compute_pdb_counts(spec, expected, healthy)
        counts = (expected, healthy, desired, allowed, pdb.metadata.generation)
        current = (
            status.expected_pods,
            status.current_healthy,
            status.desired_healthy,
            status.disruptions_allowed,
            status.observed_generation,
        )
        expired = sorted(status.disrupted_pods.keys() - admitted)
        if counts != current or expired or pdb.sync_error:
            body = _status_patch(counts, expired, moment)
            await self.ctx.patch(pdb, body, subresource="status", precondition="this version")
        return requeue_at

    def _find_sync_error(self, pdb: PodDisruptionBudget, pods: list[Pod]) -> str:
        del pdb
        orphans = (pod for pod in _one_per_owner(pods) if self._get_scale(pod) is None)
        errors = (f'found no controllers for pod "{pod.name}"' for pod in orphans)
        return find_scale_error(pods) or next(errors, "")

    def _get_scale(self, pod: Pod) -> tuple[str, int] | None:
        """Return the UID and replicas of the pod's controller, or of its Deployment."""
        owner = self._get_controller(pod, _SCALABLE_KINDS)
        if owner is None:
            return None
        owner = self._get_controller(owner, (DEPLOYMENTS.kind,)) or owner
        return owner.uid, owner.spec.desired

    def _get_controller(self, obj: Object, kinds: tuple[str, ...]) -> Any | None:
        reference = obj.metadata.declared_controller
        if reference is None or reference.qualified_kind not in kinds:
            return None
        owner = self.store.get(KINDS[reference.qualified_kind], reference.name, obj.namespace)
        return owner if owner is not None and owner.uid == reference.uid else None


def _index_entries(pod: Pod) -> list[tuple[str, ...]]:
    return [(pod.namespace,), *((pod.namespace, *label) for label in pod.metadata.labels.items())]


def _one_per_owner(pods: list[Pod]) -> list[Pod]:
    """Return one pod of each controller. Bare pods are left out, because they do not count towards
    ``expectedPods``.
    """
    by_owner = {owner.uid: pod for pod in pods if (owner := pod.metadata.declared_controller)}
    return [*by_owner.values()]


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
    reason = "SufficientPods" if allowed > 0 else "InsufficientPods"
    status: JSON = {
        "expectedPods": expected,
        "currentHealthy": healthy,
        "desiredHealthy": desired,
        "disruptionsAllowed": allowed,
        "observedGeneration": generation,
        "conditions": [_condition(reason, "", generation, moment)],
    }
    if expired:
        status["disruptedPods"] = dict.fromkeys(expired)
    return {"status": status}


def _condition(reason: str, message: str, generation: int, moment: Moment) -> JSON:
    return {
        "type": DISRUPTION_ALLOWED,
        "status": "True" if reason == "SufficientPods" else "False",
        "reason": reason,
        "message": message,
        "observedGeneration": generation,
        "lastTransitionTime": rfc3339(moment.wall),
    }


def _selects(pdb: PodDisruptionBudget, pod: Pod) -> bool:
    try:
        return label_selector.matches(pdb.spec.selector, pod.metadata.labels)
    except label_selector.SelectorError:
        return False


def _watched_fields(pod: Pod) -> tuple[Any, ...]:
    meta = pod.metadata
    return (pod.is_ready, pod.is_deleting, pod.is_terminal, meta.labels, meta.owner_references)
