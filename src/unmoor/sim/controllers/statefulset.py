"""The StatefulSet controller.

A pod is recreated under the same name once the old one is gone, so a pod stuck on a dead node
blocks its replacement. With OrderedReady, each ordinal waits for the previous one to be available.
After a template change, pods are replaced from the highest ordinal and within ``maxUnavailable``,
as with the feature gate MaxUnavailableStatefulSet. Missing claims are created from the claim
templates before the pod.

With the annotation ``older-updates`` under ``sim.unmoor.dev/``, a set is updated as without that
gate and before Kubernetes 1.36: a pod waits only for higher ordinals, and a second longer than
``minReadySeconds``.

It does not simulate the claim retention policy. A deleted claim is only recreated with the next
pod.
"""

from http import HTTPStatus
from typing import ClassVar

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import StatefulSet
from unmoor.model.kinds import PODS, PVCS, REVISIONS, STATEFUL_SETS, object_ref
from unmoor.model.moment import Moment
from unmoor.runtime.ports import ApiError
from unmoor.sim.controller import ControllerContext, Key
from unmoor.sim.controllers.controller_revision import (
    REVISION_HASH_LABEL,
    RevisionHistory,
    RevisionStatus,
)
from unmoor.sim.controllers.pod_control import (
    WorkloadController,
    find_next_available_at,
    is_available,
    with_labels,
)
from unmoor.steps.effects import Publish

POD_NAME = "statefulset.kubernetes.io/pod-name"
POD_INDEX = "apps.kubernetes.io/pod-index"
OLDER_UPDATES = f"{names.SIM_GROUP}/older-updates"


class StatefulSetController(WorkloadController):
    """Manages pods 0 to n-1 of each StatefulSet."""

    owner = STATEFUL_SETS
    kinds: ClassVar[tuple[str, ...]] = (STATEFUL_SETS.kind, PODS.kind, REVISIONS.kind)

    def __init__(self, ctx: ControllerContext) -> None:
        super().__init__(ctx)
        self._revisions = RevisionHistory(ctx, STATEFUL_SETS)

    async def sync(self, key: Key, moment: Moment) -> float | None:
        owner = self.store.get(STATEFUL_SETS, key[1], key[0])
        if owner is None or owner.is_deleting:
            return None
        spec = await self.get_spec(owner)
        revision = await self._revisions.sync_revision(owner, spec["template"])
        desired = owner.spec.desired
        is_ordered = spec.get("podManagementPolicy", "OrderedReady") != "Parallel"
        pods_by_name = {pod.name: pod for pod in self.store.pods_owned_by(owner.uid)}
        labelled_spec = {
            **spec,
            "template": with_labels(
                spec["template"], {REVISION_HASH_LABEL: revision.update_revision}
            ),
        }
        try:
            is_complete = await self._ensure_pods(
                owner, labelled_spec, moment, is_ordered=is_ordered
            )
        except ApiError:  # Kubernetes writes the status even if a pod is refused.
            await self._update_status(owner, revision, moment)
            raise
        is_shrinking = is_complete and await self._scale_down(owner, pods_by_name, desired)
        if not is_shrinking and (is_complete or not is_ordered):
            await self._rolling_update(owner, revision, moment)
        await self._update_status(owner, revision, moment)
        return find_next_available_at(pods_by_name.values(), _get_update_delay_s(owner), moment)

    async def _ensure_pods(
        self, owner: StatefulSet, spec: JSON, moment: Moment, *, is_ordered: bool
    ) -> bool:
        """Create missing pods; return True if every ordinal has an available pod."""
        pods_by_name = {pod.name: pod for pod in self.store.pods_owned_by(owner.uid)}
        is_complete = True
        for ordinal in range(owner.spec.desired):
            name = f"{owner.name}-{ordinal}"
            pod = pods_by_name.get(name)
            if pod is None:
                await self._create_ordinal(owner, name, ordinal, spec)
            elif pod.is_terminal and not pod.is_deleting:
                await self.ctx.delete(pod)
            elif is_available(pod, owner.spec.min_ready_seconds, moment):
                continue
            is_complete = False
            if is_ordered:
                return False
        return is_complete

    async def _create_ordinal(
        self, owner: StatefulSet, name: str, ordinal: int, spec: JSON
    ) -> None:
        template = with_labels(spec["template"], {POD_NAME: name, POD_INDEX: str(ordinal)})
        overrides: JSON = {"hostname": name}
        if spec.get("serviceName"):
            overrides["subdomain"] = spec["serviceName"]
        if claims := spec.get("volumeClaimTemplates"):
            claims_by_name = {c["metadata"]["name"]: c for c in claims}
            for volume, claim in claims_by_name.items():
                await self._create_claim(owner, f"{volume}-{name}", claim, spec)
            template_volumes = template.get("spec", {}).get("volumes") or ()
            overrides["volumes"] = [
                *({"name": key, **_claim_source(f"{key}-{name}")} for key in claims_by_name),
                *(v for v in template_volumes if v["name"] not in claims_by_name),
            ]
        try:
            await self.create_pod(owner, name, template, overrides)
        except ApiError as error:
            # A StatefulSet has no condition for a refusal, so the event is its only trace.
            if error.code == HTTPStatus.FORBIDDEN:
                message = (
                    f"create Pod {name} in StatefulSet {owner.name} failed error: {error.message}"
                )
                self.ctx.record_event(
                    Publish(
                        regarding=object_ref(owner),
                        reason="FailedCreate",
                        message=message,
                        is_warning=True,
                    )
                )
            raise

    async def _create_claim(
        self, owner: StatefulSet, name: str, template: JSON, spec: JSON
    ) -> None:
        """Create the claim unless it exists, so a recreated pod keeps its volume."""
        template_meta = template["metadata"]
        labels = {**template_meta.get("labels", {}), **spec["selector"].get("matchLabels", {})}
        meta = {**template_meta, "name": name, "namespace": owner.namespace, "labels": labels}
        kind = {"apiVersion": PVCS.api_version, "kind": PVCS.kind}
        ref = PVCS.ref(name, owner.namespace)
        await self.ctx.create(ref, {**kind, "metadata": meta, "spec": template.get("spec", {})})

    async def _scale_down(
        self, owner: StatefulSet, pods_by_name: dict[str, Pod], desired: int
    ) -> bool:
        """Delete the highest surplus ordinal, one at a time; return False if there is none."""
        expected = {f"{owner.name}-{ordinal}" for ordinal in range(desired)}
        surplus = sorted(
            (pod for name, pod in pods_by_name.items() if name not in expected), key=_ordinal
        )
        if surplus and not surplus[-1].is_deleting:
            await self.ctx.delete(surplus[-1])
        return bool(surplus)

    async def _rolling_update(
        self, owner: StatefulSet, revision: RevisionStatus, moment: Moment
    ) -> None:
        """Delete the highest outdated pods, as far as ``maxUnavailable`` allows."""
        spec = owner.spec
        if spec.update_strategy.type == "OnDelete":
            return
        pods = [pod for pod in self.active_pods(owner) if _ordinal(pod) < spec.desired]
        available = {
            _ordinal(p) for p in pods if is_available(p, _get_update_delay_s(owner), moment)
        }
        allowed = max(spec.max_unavailable, 1) - (spec.desired - len(available))
        partition = spec.update_strategy.rolling_update.partition
        outdated = [pod for pod in pods if revision.is_outdated(pod) and _ordinal(pod) >= partition]
        if outdated and OLDER_UPDATES in owner.metadata.annotations:
            higher = range(max(map(_ordinal, outdated)) + 1, spec.desired)
            allowed = int(available.issuperset(higher))
        for pod in sorted(outdated, key=_ordinal, reverse=True)[: max(allowed, 0)]:
            await self.ctx.delete(pod)

    async def _update_status(
        self, owner: StatefulSet, revision: RevisionStatus, moment: Moment
    ) -> None:
        pods = self.active_pods(owner)
        available = sum(is_available(pod, owner.spec.min_ready_seconds, moment) for pod in pods)
        ready = sum(pod.is_ready for pod in pods)
        updated = sum(not revision.is_outdated(pod) for pod in pods)
        current = owner.status.current_revision
        if not current or updated == len(pods) == owner.spec.desired:
            current = revision.update_revision
        status = {
            # Unlike a ReplicaSet, it counts a terminating pod, whose name is still taken.
            "replicas": len(self.store.pods_owned_by(owner.uid)),
            "readyReplicas": ready,
            "availableReplicas": available,
            "currentReplicas": updated
            if current == revision.update_revision
            else len(pods) - updated,
            "updatedReplicas": updated,
            "currentRevision": current,
            "updateRevision": revision.update_revision,
            "collisionCount": 0,
            "observedGeneration": owner.metadata.generation,
        }
        await self.update_status(owner, status)


def _get_update_delay_s(owner: StatefulSet) -> int:
    """Return for how long a new pod is ready before the controller's next step."""
    is_late = OLDER_UPDATES in owner.metadata.annotations and owner.spec.min_ready_seconds > 0
    return owner.spec.min_ready_seconds + is_late


def _claim_source(claim: str) -> JSON:
    return {"persistentVolumeClaim": {"claimName": claim}}


def _ordinal(pod: Pod) -> int:
    suffix = pod.name.rpartition("-")[2]
    return int(suffix) if suffix.isdigit() else -1
