"""Dynamic provisioning and binding of volumes, and claims for ephemeral volumes.

A WaitForFirstConsumer claim is provisioned once the scheduler selects a node. The volume is
restricted to that node's zone, or to its hostname label if it has no zone. Other claims immediately
get an unrestricted volume. If the selected node is gone, the annotation is removed so that the
scheduler picks again. A claim with ``volumeName`` is bound once that volume exists. An unclaimed
volume becomes Available.

It does not simulate ``allowedTopologies`` of Immediate classes, size checks, matching of
pre-provisioned volumes, two claims for one volume, classes without a provisioner, and volume
deletion.
"""

from collections.abc import Iterable
from typing import Any, ClassVar

from unmoor.engine.pods.volumes import (
    MIGRATED_DRIVERS,
    NO_PROVISIONER,
    default_class,
    get_claim_names,
)
from unmoor.model import names
from unmoor.model.core.meta import JSON, Object
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import PersistentVolumeClaim, StorageClass
from unmoor.model.kinds import NODES, PODS, PVCS, STORAGE_CLASSES, VOLUMES, object_ref
from unmoor.model.moment import Moment
from unmoor.runtime.ports import ApiError
from unmoor.runtime.reconcile.reconciler import new_or_old
from unmoor.sim.controller import NOT_FOUND, ControllerContext, Key, SimController

_POD = "Pod"
_CLAIM = "PersistentVolumeClaim"
_VOLUME = "PersistentVolume"


class VolumeProvisioner(SimController):
    """Provisions volumes and binds claims."""

    kinds: ClassVar[tuple[str, ...]] = (
        NODES.kind,
        PODS.kind,
        PVCS.kind,
        VOLUMES.kind,
        STORAGE_CLASSES.kind,
    )

    def __init__(self, ctx: ControllerContext) -> None:
        super().__init__(ctx)
        self._unprovisioned: set[Key] = set()

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Enqueue claims, pods with ephemeral volumes, and claims that a change unblocks."""
        if kind == PODS.kind:
            if old is None and new is not None and any(v.ephemeral for v in new.spec.volumes):
                self.enqueue((_POD, *new.key))
        elif kind == PVCS.kind:
            self._unprovisioned.discard(new_or_old(old, new).key)
            if new is not None and not new.spec.volume_name:
                self._unprovisioned.add(new.key)
            if new is not None and not new.is_bound:
                self.enqueue((_CLAIM, *new.key))
            elif new is None and old is not None:
                self._enqueue_pods(old)
        elif kind == VOLUMES.kind:
            if old is None and new is not None:
                self._enqueue_claims(claim.key for claim in self.store.pvcs_by_volume(new.name))
                self.enqueue((_VOLUME, *new.key))
        elif (new is None) if kind == NODES.kind else (new is not None):
            self._enqueue_claims(self._unprovisioned)

    def _enqueue_pods(self, claim: PersistentVolumeClaim) -> None:
        """Enqueue the pods that could not create an ephemeral volume's claim while the deleted
        claim had its name.
        """
        for key, pod in sorted(self.store.all(PODS).items()):
            has_ephemeral = pod.namespace == claim.namespace and any(
                v.ephemeral for v in pod.spec.volumes
            )
            if has_ephemeral and claim.name in get_claim_names(pod):
                self.enqueue((_POD, *key))

    def _enqueue_claims(self, keys: Iterable[Key]) -> None:
        for key in sorted(keys):
            self.enqueue((_CLAIM, *key))

    async def sync(self, key: Key, moment: Moment) -> float | None:
        del moment
        kind, namespace, name = key
        if kind == _POD:
            pod = self.store.get(PODS, name, namespace)
            if pod is not None and not pod.is_deleting:
                await self._create_ephemeral_claims(pod)
            return None
        if kind == _VOLUME:
            await self._mark_available(name)
            return None
        claim = self.store.get(PVCS, name, namespace)
        if claim is None or claim.is_deleting or claim.is_bound:
            return None
        if claim.spec.volume_name:
            await self._bind(claim, claim.spec.volume_name)
            return None
        storage_class = self._storage_class(claim)
        if storage_class is None or storage_class.provisioner == NO_PROVISIONER:
            return None
        selected_node = claim.metadata.annotations.get(names.SELECTED_NODE)
        node = self.store.node(selected_node) if selected_node else None
        if selected_node and node is None:
            await self.ctx.patch(claim, {"metadata": {"annotations": {names.SELECTED_NODE: None}}})
        elif node is not None or not storage_class.waits_for_consumer:
            await self._provision(claim, storage_class, node)
        return None

    def _storage_class(self, claim: PersistentVolumeClaim) -> StorageClass | None:
        class_name = claim.spec.storage_class_name
        if class_name is None:
            return default_class(self.store)
        return self.store.get(STORAGE_CLASSES, class_name)

    async def _provision(
        self, claim: PersistentVolumeClaim, storage_class: StorageClass, node: Node | None
    ) -> None:
        """Create the volume, then bind the claim; both steps are idempotent."""
        body = await self.api.get(object_ref(claim))
        name = f"pvc-{claim.uid}"
        terms = _node_affinity_terms(node) if node is not None else []
        driver = MIGRATED_DRIVERS.get(storage_class.provisioner, storage_class.provisioner)
        spec: JSON = {
            "accessModes": body["spec"].get("accessModes") or ["ReadWriteOnce"],
            "capacity": (body["spec"].get("resources") or {}).get("requests") or {"storage": "1Gi"},
            "claimRef": _claim_reference(claim),
            "csi": {"driver": driver, "volumeHandle": name},
            "persistentVolumeReclaimPolicy": "Delete",
            "storageClassName": storage_class.name,
            **({"nodeAffinity": {"required": {"nodeSelectorTerms": terms}}} if terms else {}),
        }
        volume = {"metadata": {"name": name}, "spec": spec}
        kind = {"apiVersion": "v1", "kind": VOLUMES.kind}
        await self.ctx.create(VOLUMES.ref(name), {**kind, **volume})
        await self._bind(claim, name)

    async def _mark_available(self, name: str) -> None:
        volume = self.store.get(VOLUMES, name)
        if volume is None or volume.is_deleting:
            return
        body = await self.api.get(VOLUMES.ref(name))
        phase = (body.get("status") or {}).get("phase")
        if phase in {None, "Pending"} and not body["spec"].get("claimRef"):
            await self._patch_status(volume, phase="Available")

    async def _bind(self, claim: PersistentVolumeClaim, name: str) -> None:
        """Bind the claim to the volume. ``volumeName`` is written last, so that a partial bind is
        retried.
        """
        volume = self.store.get(VOLUMES, name)
        if volume is None:
            return
        spec = (await self.api.get(VOLUMES.ref(name)))["spec"]
        if not spec.get("claimRef"):
            await self.ctx.patch(volume, {"spec": {"claimRef": _claim_reference(claim)}})
        await self._patch_status(volume, phase="Bound")
        bound_fields = {key: spec[key] for key in ("accessModes", "capacity") if key in spec}
        await self._patch_status(claim, phase="Bound", **bound_fields)
        metadata = {"annotations": {names.BIND_COMPLETED: "yes"}}
        await self.ctx.patch(claim, {"metadata": metadata, "spec": {"volumeName": name}})

    async def _patch_status(self, obj: Object, **status: object) -> None:
        await self.ctx.patch(obj, {"status": status}, subresource="status")

    async def _create_ephemeral_claims(self, pod: Pod) -> None:
        try:
            body = await self.api.get(object_ref(pod))
        except ApiError as error:
            if error.code == NOT_FOUND:
                return
            raise
        owner = {"apiVersion": "v1", "kind": PODS.kind, "name": pod.name, "uid": pod.uid}
        for volume in body["spec"].get("volumes") or ():
            template = (volume.get("ephemeral") or {}).get("volumeClaimTemplate")
            name = f"{pod.name}-{volume['name']}"
            if template is None or self.store.get(PVCS, name, pod.namespace) is not None:
                continue
            meta = {
                **(template.get("metadata") or {}),
                "name": name,
                "namespace": pod.namespace,
                "ownerReferences": [{**owner, "controller": True, "blockOwnerDeletion": True}],
            }
            claim = {"apiVersion": "v1", "kind": PVCS.kind, "metadata": meta}
            ref = PVCS.ref(name, pod.namespace)
            await self.ctx.create(ref, {**claim, "spec": template.get("spec") or {}})


def _claim_reference(claim: PersistentVolumeClaim) -> JSON:
    kind = {"apiVersion": "v1", "kind": PVCS.kind}
    return {**kind, "name": claim.name, "namespace": claim.namespace, "uid": claim.uid}


def _node_affinity_terms(node: Node) -> list[JSON]:
    """Restrict the volume to the node's zone, as for cloud disks."""
    for key in (names.ZONE, names.HOSTNAME):
        value = node.metadata.labels.get(key)
        if value:
            return [{"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}]
    return []
