"""The Deployment and ReplicaSet controllers.

Pod names are never reused. A new template gets a new ReplicaSet, which grows within ``maxSurge``
while the old ones shrink within ``maxUnavailable``, unready pods first. Each sync takes one step.

It does not simulate progress deadlines and proportional scaling.
"""

import operator
from collections import Counter
from collections.abc import Sequence
from math import inf
from typing import Any, ClassVar, NamedTuple

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.core.pdb import scale_int_or_percent
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment, ReplicaSet
from unmoor.model.kinds import DEPLOYMENTS, PODS, REPLICA_SETS
from unmoor.model.moment import Moment, rfc3339
from unmoor.runtime.ports import ApiError
from unmoor.sim.apiserver.pod_admission import REFUSE_PODS
from unmoor.sim.controller import ControllerContext, Key
from unmoor.sim.controllers.pod_control import (
    REPLICA_FAILURE,
    AdoptingController,
    WorkloadController,
    controller_reference,
    find_next_available_at,
    get_failure_patch,
    hash_template,
    is_available,
    selects,
    with_labels,
)
from unmoor.sim.node.pod_start import START_SECONDS, STUCK

DEFAULT_ROLLING_BOUND = "25%"
"""The default of both maxSurge and maxUnavailable."""
DEFAULT_HISTORY = 10
"""The default of revisionHistoryLimit."""


class RolloutBounds(NamedTuple):
    """maxSurge and maxUnavailable, in pods."""

    surge: int
    unavailable: int
    is_recreate: bool = False
    """All old pods must be gone before the first new one is created."""


class ReplicaSetState(NamedTuple):
    """A ReplicaSet's desired size and its number of available pods."""

    name: str
    size: int
    available: int


def resolve_bounds(strategy: JSON, desired: int) -> RolloutBounds:
    if strategy.get("type") == "Recreate":
        return RolloutBounds(0, desired, is_recreate=True)
    rolling = strategy.get("rollingUpdate") or {}
    surge = _resolve_bound(rolling.get("maxSurge"), desired, round_up=True)
    unavailable = _resolve_bound(rolling.get("maxUnavailable"), desired, round_up=False)
    if not surge and not unavailable:
        unavailable = 1  # Otherwise the rollout cannot progress.
    return RolloutBounds(surge, min(unavailable, desired))


def new_replica_set_size(
    desired: int, limits: RolloutBounds, size: int, old_sets: Sequence[ReplicaSetState]
) -> int:
    """Return the next size of the new ReplicaSet; ``size`` is 0 if it does not exist."""
    if size >= desired:
        return desired
    headroom = desired + limits.surge - size - sum(old.size for old in old_sets)
    return size + min(desired - size, max(headroom, 0))


def old_replica_set_sizes(
    desired: int,
    limits: RolloutBounds,
    newest: ReplicaSetState,
    old_sets: Sequence[ReplicaSetState],
) -> dict[str, int]:
    """Return the next sizes of the old ReplicaSets that change; pass them oldest first."""
    min_available = desired - limits.unavailable
    total = newest.size + sum(old.size for old in old_sets)
    removable = total - min_available - (newest.size - newest.available)
    sizes = {old.name: old.size for old in old_sets}
    for old in old_sets:
        unavailable = min(old.size - old.available, max(removable, 0))
        sizes[old.name] -= unavailable
        removable -= unavailable
    removable = min(
        removable, newest.available + sum(old.available for old in old_sets) - min_available
    )
    for old in old_sets:
        removed = min(sizes[old.name], max(removable, 0))
        sizes[old.name] -= removed
        removable -= removed
    return {old.name: sizes[old.name] for old in old_sets if sizes[old.name] != old.size}


def _resolve_bound(value: Any, desired: int, *, round_up: bool) -> int:
    """Convert maxSurge or maxUnavailable to a pod count. A percentage rounds up for maxSurge and
    down for maxUnavailable.
    """
    value = DEFAULT_ROLLING_BOUND if value is None else value
    if round_up or isinstance(value, int):
        return max(scale_int_or_percent(value, desired), 0)
    return scale_int_or_percent(value, 100 * desired) // 100


TEMPLATE_HASH = names.POD_TEMPLATE_HASH
REVISION = "deployment.kubernetes.io/revision"
"""The ReplicaSet's revision number within its Deployment."""
DESIRED_REPLICAS = "deployment.kubernetes.io/desired-replicas"
MAX_REPLICAS = "deployment.kubernetes.io/max-replicas"
_NOT_COPIED = {
    REVISION,
    DESIRED_REPLICAS,
    MAX_REPLICAS,
    "deployment.kubernetes.io/revision-history",
    names.LAST_APPLIED,
    # These are read from the Deployment itself, and a copy would outlast their removal.
    REFUSE_PODS,
    START_SECONDS,
    STUCK,
}
"""Deployment annotations that are not copied to ReplicaSets."""


class ReplicaSetController(AdoptingController):
    """Creates and deletes pods to match each ReplicaSet's replica count.

    It releases a pod that loses its ``pod-template-hash``, but not one that loses another label.
    """

    owner = REPLICA_SETS
    kinds: ClassVar[tuple[str, ...]] = (REPLICA_SETS.kind, PODS.kind)

    def __init__(self, ctx: ControllerContext) -> None:
        super().__init__(ctx)
        self._to_release: set[str] = set()

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        super().on_event(kind, old, new)
        if kind != PODS.kind or old is None or new is None:
            return
        before, after = (pod.metadata.labels.get(TEMPLATE_HASH) for pod in (old, new))
        if before and not after and (controller := old.metadata.controller):
            self.reserve_pod_names(controller.uid, old)
            self._to_release.add(new.uid)
        elif after and not before:
            self._to_release.discard(new.uid)

    async def _release_pods(self, owner: ReplicaSet) -> None:
        if self._to_release:
            for pod in self.active_pods(owner):
                if pod.uid in self._to_release and not selects(owner, pod):
                    await self.set_owners(pod, owner, [])

    async def sync(self, key: Key, moment: Moment) -> float | None:
        owner = self.store.get(REPLICA_SETS, key[1], key[0])
        if owner is None or owner.is_deleting:
            return None
        await self._release_pods(owner)
        await self.adopt_pods(owner)
        desired = owner.spec.desired
        pods = self.active_pods(owner)
        if len(pods) < desired:
            await self._create_pods(owner, desired - len(pods), moment)
        elif len(pods) > desired:
            for pod in self._sort_for_deletion(owner, pods)[: len(pods) - desired]:
                await self.ctx.delete(pod)
        await self._update_status(owner, None, moment)
        return find_next_available_at(pods, owner.spec.min_ready_seconds, moment)

    def _sort_for_deletion(self, owner: ReplicaSet, pods: list[Pod]) -> list[Pod]:
        parent = owner.metadata.controller
        related = self.store.replica_sets_owned_by(parent.uid) if parent else (owner,)
        pods_per_node = Counter(pod.node_name for rs in related for pod in self.active_pods(rs))
        return sort_for_deletion(pods, pods_per_node)

    async def _create_pods(self, owner: ReplicaSet, count: int, moment: Moment) -> None:
        template = (await self.get_spec(owner))["template"]
        try:
            for _ in range(count):
                await self.create_numbered_pod(owner, template)
        except ApiError as error:
            await self._update_status(owner, error, moment)
            raise

    async def _update_status(
        self, owner: ReplicaSet, error: ApiError | None, moment: Moment
    ) -> None:
        pods = self.active_pods(owner)
        ready = sum(pod.is_ready for pod in pods)
        available = sum(is_available(pod, owner.spec.min_ready_seconds, moment) for pod in pods)
        status: JSON = {
            "replicas": len(pods),
            "fullyLabeledReplicas": len(pods),
            "readyReplicas": ready,
            "availableReplicas": available,
            "terminatingReplicas": self.count_terminating(owner),
            "observedGeneration": owner.metadata.generation,
        }
        await self.update_status(owner, status | get_failure_patch(owner, error, moment))


class _Progress(NamedTuple):
    """A rollout to the ReplicaSet ``name``. It makes progress when one of its counts rises."""

    name: str
    counts: tuple[int, ...]
    deadline: float


class DeploymentController(WorkloadController):
    """Keeps a ReplicaSet for each Deployment's template and scales down the old ones."""

    owner = DEPLOYMENTS
    kinds: ClassVar[tuple[str, ...]] = (DEPLOYMENTS.kind, REPLICA_SETS.kind)

    def __init__(self, ctx: ControllerContext) -> None:
        super().__init__(ctx)
        self._condition_times: dict[tuple[str, str], tuple[str, str]] = {}
        self._progress: dict[str, _Progress] = {}
        """By UID: the state of each Deployment's latest rollout."""

    async def sync(self, key: Key, moment: Moment) -> float | None:
        owner = self.store.get(DEPLOYMENTS, key[1], key[0])
        if owner is None or owner.is_deleting:
            return None
        spec = await self.get_spec(owner)
        name = await (
            self._sync_paused(owner) if spec.get("paused") else self._sync_rollout(owner, spec)
        )
        deadline = self._track_progress(owner, name, moment)
        await self._update_status(owner, spec, name, moment)
        return deadline if moment.mono < deadline < inf else None

    def _track_progress(self, owner: Deployment, name: str, moment: Moment) -> float:
        """Return the progress deadline of the rollout to the named ReplicaSet.

        As in Kubernetes, any further ready pod is progress, and a finished rollout has no deadline.
        """
        sets = self._replica_sets(owner)
        updated = sum(rs.status.replicas for rs in sets if rs.name == name)
        old = sum(rs.status.replicas for rs in sets) - updated
        ready = sum(rs.status.ready_replicas for rs in sets)
        available = sum(rs.status.available_replicas for rs in sets)
        counts = (updated, -old, ready, available)
        deadline = moment.after(owner.spec.progress_deadline_seconds)
        last = self._progress.get(owner.uid)
        if not old and available >= owner.spec.desired and updated == owner.spec.desired:
            deadline = inf
        elif last and last.name == name and not owner.spec.paused:
            has_progress = any(map(operator.gt, counts, last.counts, strict=True))
            deadline = max(deadline, last.deadline) if has_progress else last.deadline
        self._progress[owner.uid] = _Progress(name, counts, deadline)
        return deadline

    async def _sync_paused(self, owner: Deployment) -> str:
        """Apply scaling without a rollout; return the name of the newest ReplicaSet.

        A single active ReplicaSet gets all replicas. In the middle of a rollout, the newest one
        absorbs the change.
        """
        sets = sorted(self._replica_sets(owner), key=_revision)
        if not sets:
            return ""
        desired = owner.spec.desired
        active = [rs for rs in sets if rs.spec.replicas != 0]
        target = active[0] if len(active) == 1 else sets[-1]
        size, rs_annotations = desired, {DESIRED_REPLICAS: str(desired)}
        if len(active) > 1:
            last_desired = sets[-1].metadata.annotations.get(DESIRED_REPLICAS, "")
            delta = desired - int(last_desired) if last_desired.isdigit() else 0
            size = max(target.spec.desired + delta, 0)
        if target.spec.replicas != size:
            body = {"metadata": {"annotations": rs_annotations}, "spec": {"replicas": size}}
            await self.ctx.patch(target, body)
        return sets[-1].name

    async def _sync_rollout(self, owner: Deployment, spec: JSON) -> str:
        """Take one rollout step, and return the name of the current template's ReplicaSet.

        The step creates or resizes that ReplicaSet if necessary, and otherwise scales down the old
        ones.
        """
        template_hash = hash_template(spec["template"])
        name = f"{owner.name}-{template_hash}"
        desired = owner.spec.desired
        current = self.store.get(REPLICA_SETS, name, owner.namespace)
        if (
            current is None
            and (current := await self._find_by_template(owner, spec["template"])) is not None
        ):
            name = current.name
        sets = sorted(self._replica_sets(owner), key=_revision)
        newest = max((_revision(rs) for rs in sets), default=0)
        limits = resolve_bounds(spec.get("strategy") or {}, desired)
        old_sets = [rs for rs in sets if rs.name != name]
        if limits.is_recreate and await self._scale_old_to_zero(old_sets):
            return name
        current_size = 0 if current is None else current.spec.desired
        size = new_replica_set_size(
            desired, limits, current_size, [_replica_set_state(rs) for rs in old_sets]
        )
        min_ready_s = owner.spec.min_ready_seconds
        if current is None:
            body = _build_replica_set(owner, name, template_hash, spec)
            body["spec"]["replicas"] = size
            if min_ready_s:
                body["spec"]["minReadySeconds"] = min_ready_s
            body["metadata"]["annotations"] = _replica_set_annotations(owner, limits, newest + 1)
            await self.ctx.create(REPLICA_SETS.ref(name, owner.namespace), body)
            return name
        # A reused template becomes the newest revision.
        is_newest = newest and _revision(current) == newest
        rs_annotations = _replica_set_annotations(
            owner, limits, newest if is_newest else newest + 1
        )
        if current_size != size or rs_annotations.items() - current.metadata.annotations.items():
            body = {"metadata": {"annotations": rs_annotations}, "spec": {"replicas": size}}
            await self.ctx.patch(current, body)
        elif current.spec.min_ready_seconds != min_ready_s:
            await self.ctx.patch(current, {"spec": {"minReadySeconds": min_ready_s or None}})
        else:
            await self._scale_down_old(desired, limits, current, old_sets)
            await self._trim_history(old_sets, spec.get("revisionHistoryLimit", DEFAULT_HISTORY))
        return name

    async def _trim_history(self, old_sets: list[ReplicaSet], limit: int) -> None:
        """Delete the oldest ReplicaSets beyond the limit, unless they still have pods."""
        for old in old_sets[: max(len(old_sets) - limit, 0)]:
            if not (old.spec.desired or old.is_deleting or self.store.pods_owned_by(old.uid)):
                await self.ctx.delete(old)

    async def _scale_old_to_zero(self, old_sets: list[ReplicaSet]) -> bool:
        """Scale the old ReplicaSets to zero; return True while any of their pods is running."""
        for old in old_sets:
            if old.spec.replicas != 0:
                await self.ctx.patch(old, {"spec": {"replicas": 0}})
        pods = (pod for old in old_sets for pod in self.store.pods_owned_by(old.uid))
        return any(not pod.is_terminal for pod in pods)

    async def _scale_down_old(
        self, desired: int, limits: RolloutBounds, current: ReplicaSet, old_sets: list[ReplicaSet]
    ) -> None:
        old_states = [_replica_set_state(old) for old in old_sets]
        sizes = old_replica_set_sizes(desired, limits, _replica_set_state(current), old_states)
        for old in old_sets:
            if old.name in sizes:
                await self.ctx.patch(old, {"spec": {"replicas": sizes[old.name]}})

    async def _find_by_template(self, owner: Deployment, template: JSON) -> ReplicaSet | None:
        """Find a ReplicaSet that another controller created for this template."""
        target = _without_hash_label(template)
        for rs in self._replica_sets(owner):
            if _without_hash_label((await self.get_spec(rs))["template"]) == target:
                return rs
        return None

    def _replica_sets(self, owner: Deployment) -> list[ReplicaSet]:
        return list(self.store.replica_sets_owned_by(owner.uid))

    async def _update_status(
        self, owner: Deployment, spec: JSON, name: str, moment: Moment
    ) -> None:
        sets = self._replica_sets(owner)
        ready = sum(rs.status.ready_replicas for rs in sets)
        available = sum(rs.status.available_replicas for rs in sets)
        updated = sum(rs.status.replicas for rs in sets if rs.name == name)
        status = {
            "replicas": sum(rs.status.replicas for rs in sets),
            "updatedReplicas": updated,
            "readyReplicas": ready,
            "availableReplicas": available,
            "unavailableReplicas": max(owner.spec.desired - available, 0),
            "observedGeneration": owner.metadata.generation,
            "terminatingReplicas": sum(self.count_terminating(rs) for rs in sets),
            "conditions": self._conditions(owner, spec, name, sets, moment),
        }
        revision = str(max((_revision(rs) for rs in sets), default=0))
        body = {"metadata": {"annotations": {REVISION: revision}}, "status": status}
        if self._last_status.get(owner.uid) != body:
            await self.ctx.patch(owner, body, subresource="status")
            self._last_status[owner.uid] = body

    def _conditions(
        self, owner: Deployment, spec: JSON, name: str, sets: list[ReplicaSet], moment: Moment
    ) -> list[JSON]:
        desired = owner.spec.desired
        count = sum(rs.status.available_replicas for rs in sets)
        available = ("Available", "True", "MinimumReplicasAvailable")
        verb = "has"
        bounds = resolve_bounds(spec.get("strategy") or {}, desired)
        # As in Kubernetes, only a rolling update tolerates unavailable pods.
        if count < desired - (0 if bounds.is_recreate else bounds.unavailable):
            available, verb = ("Available", "False", "MinimumReplicasUnavailable"), "does not have"
        newest = [rs.status for rs in sets if rs.name == name]
        is_done = [rs.available_replicas for rs in newest] == [desired] and count == desired
        progress_text = "has successfully progressed." if is_done else "is progressing."
        reason = "NewReplicaSetAvailable" if is_done else "ReplicaSetUpdated"
        progress = ("Progressing", "True", reason, f'ReplicaSet "{name}" {progress_text}')
        if spec.get("paused"):
            progress = ("Progressing", "Unknown", "DeploymentPaused", "Deployment is paused")
        elif moment.mono >= self._progress[owner.uid].deadline:
            message = f'ReplicaSet "{name}" has timed out progressing.'
            progress = ("Progressing", "False", "ProgressDeadlineExceeded", message)
        failures = [
            self._condition(owner, c.type, c.status, c.reason, c.message, moment)
            for rs in sets
            for c in rs.status.conditions
            if c.type == REPLICA_FAILURE
        ]
        if not failures:
            self._condition_times.pop((owner.uid, REPLICA_FAILURE), None)
        return [
            self._condition(owner, *available, f"Deployment {verb} minimum availability.", moment),
            self._condition(owner, *progress, moment),
            *failures[:1],
        ]

    def _condition(
        self, owner: Deployment, kind: str, status: str, reason: str, message: str, moment: Moment
    ) -> JSON:
        """Build a condition, keeping its timestamp while the status is unchanged."""
        transition = self._condition_times.get((owner.uid, kind))
        if transition is None or transition[0] != status:
            transition = self._condition_times[owner.uid, kind] = (status, rfc3339(moment.wall))
        return {
            "type": kind,
            "status": status,
            "reason": reason,
            "message": message,
            "lastTransitionTime": transition[1],
            "lastUpdateTime": transition[1],
        }


def _revision(rs: ReplicaSet) -> int:
    text = rs.metadata.annotations.get(REVISION, "")
    return int(text) if text.isdigit() else 0


def sort_for_deletion(pods: list[Pod], pods_per_node: Counter[str]) -> list[Pod]:
    """Return the pods in the order in which a scale-down deletes them.

    Kubernetes breaks ties by the time since a pod became ready, for which its age stands in.
    """
    newest_first = sorted(
        pods, key=lambda pod: (str(pod.metadata.creation_timestamp), pod.name), reverse=True
    )
    return sorted(
        newest_first, key=lambda pod: (*_rank_for_deletion(pod), -pods_per_node[pod.node_name])
    )


def _rank_for_deletion(pod: Pod) -> tuple[bool, bool, bool, int]:
    """Sort key for scale-down: unbound, not running, not ready, then lowest deletion cost."""
    cost = pod.metadata.annotations.get(names.POD_DELETION_COST, "0")
    parsed_cost = int(cost) if cost.lstrip("-").isdigit() else 0
    return (bool(pod.node_name), pod.status.phase == "Running", pod.is_ready, parsed_cost)


def _replica_set_state(rs: ReplicaSet) -> ReplicaSetState:
    """Return the ReplicaSet's size and available pods. The latter is capped at the size, because
    the status can be stale.
    """
    size = rs.spec.desired
    return ReplicaSetState(rs.name, size, min(size, rs.status.available_replicas))


def _replica_set_annotations(
    owner: Deployment, limits: RolloutBounds, revision: int
) -> dict[str, str]:
    desired = owner.spec.desired
    copied = {k: v for k, v in owner.metadata.annotations.items() if k not in _NOT_COPIED}
    sizes = {DESIRED_REPLICAS: str(desired), MAX_REPLICAS: str(desired + limits.surge)}
    return {**copied, REVISION: str(revision), **sizes}


def _without_hash_label(template: JSON) -> JSON:
    metadata = template.get("metadata") or {}
    labels = {k: v for k, v in (metadata.get("labels") or {}).items() if k != TEMPLATE_HASH}
    return {**template, "metadata": {**metadata, "labels": labels}}


def _build_replica_set(owner: Deployment, name: str, template_hash: str, spec: JSON) -> JSON:
    hash_label = {TEMPLATE_HASH: template_hash}
    template = with_labels(spec["template"], hash_label)
    selector = spec["selector"]
    match_labels = {**selector.get("matchLabels", {}), **hash_label}
    return {
        "apiVersion": REPLICA_SETS.api_version,
        "kind": REPLICA_SETS.kind,
        "metadata": {
            "name": name,
            "namespace": owner.namespace,
            "labels": template["metadata"]["labels"],
            "ownerReferences": [controller_reference(DEPLOYMENTS, owner)],
        },
        "spec": {"selector": {**selector, "matchLabels": match_labels}, "template": template},
    }
