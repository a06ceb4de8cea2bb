"""Controllers for a cluster restored from a dump.

A dump can lack owners and templates, and no operators run. A deleted pod is therefore replaced by a
copy of itself, whatever its controller, with the changes that a known template implies. It is not
replaced once that controller is gone, or if it has finished its work. Restored pods and running
nodes are never modified.

It does not simulate rollouts, Job completion, volume attachment and owner status, except for the
condition of a ReplicaSet whose pods are refused.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, ClassVar

import msgspec

from unmoor.analysis.plan.scale_up import get_ready_at
from unmoor.engine.pods import mounts, volumes
from unmoor.engine.pods.replacement import get_owner, predict_replacement
from unmoor.engine.snapshot.daemon_overhead import DaemonSetTracker
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, OwnerReference, Ref
from unmoor.model.core.node import Node
from unmoor.model.core.node_selector import FIELD_NAME
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import DaemonSet, ReplicaSet
from unmoor.model.moment import Moment
from unmoor.runtime.ports import ApiError
from unmoor.sim.controller import ControllerContext, Key, SimController
from unmoor.sim.controllers.daemonset import DaemonSetController
from unmoor.sim.controllers.pdb import PdbController
from unmoor.sim.controllers.pod_control import get_failure_patch
from unmoor.sim.node.kubelet import READY
from unmoor.sim.node.kubelet_status import ready_condition
from unmoor.sim.node.pod_start import STUCK

MAX_NAME_PREFIX_CHARS = 200
_COPIED = ("namespace", "labels", "annotations", "ownerReferences")
_NOT_COPIED = ("nodeName", "schedulerName", "ephemeralContainers", "priority")
"""The spec fields that are not copied. Admission computes the priority from the class."""


def workload_uid(pod: Pod) -> str:
    """Return the UID of the controller that would recreate the pod elsewhere, or ""."""
    owner = pod.metadata.controller
    return "" if owner is None or pod.is_daemon_or_static else owner.uid


def _keeps_name(pod: Pod) -> bool:
    owner = pod.metadata.controller
    return owner is not None and owner.kind == kinds.STATEFUL_SETS.kind


def _has_finished(pod: Pod) -> bool:
    """An evicted pod can end as Succeeded too, but its work is not done."""
    return pod.status.phase == "Succeeded" and pod.runs_to_completion and not pod.is_deleting


class PodReplacer(SimController):
    """Replaces a pod when it starts terminating; a StatefulSet pod once it is gone.

    A pod that a surge releases is replaced at once, and if it is restored, its copy is deleted.
    """

    kinds: ClassVar[tuple[str, ...]] = ("Pod",)

    def __init__(self, ctx: ControllerContext, read: Callable[[Ref], JSON]) -> None:
        """``read`` returns a full object synchronously."""
        super().__init__(ctx)
        self._read = read
        self._bodies: dict[Key, JSON] = {}
        self._to_replace: dict[str, Pod] = {}
        self._handled: set[str] = set()
        self._released: dict[str, tuple[Pod, tuple[str, str]]] = {}
        """By UID: each released pod as it was before, and the key of its copy."""
        self._created_count = 0
        self._missing: Counter[str] = Counter()
        """By controller UID: how many refused pods are wanted besides those in ``_to_replace``."""
        self._templates: dict[str, Pod] = {}
        """By controller UID: the restored pod from which those are copied."""
        self.origin: dict[Key, Key] = {}
        """Maps each pod's key to the key of the original pod that it replaces."""
        self.replicas: Counter[str] = Counter()
        """Desired replicas by controller UID."""

    def start(self) -> None:
        """Take the existing pods as the desired state."""
        for pod in self.store.sorted(kinds.PODS):
            is_replaced = pod.is_deleting and not _keeps_name(pod)
            if workload_uid(pod) and not pod.is_terminal and not is_replaced:
                self._bodies[pod.key] = self._read(kinds.object_ref(pod))
                self.origin[pod.key] = pod.key
                self.replicas[workload_uid(pod)] += 1
                self._templates[workload_uid(pod)] = pod
        for uid, pod in self._templates.items():
            owner = get_owner(self.store, pod)
            if isinstance(owner, ReplicaSet) and owner.status.conditions:
                self._missing[uid] = max(owner.spec.desired - self.replicas[uid], 0)
                self.replicas[uid] += self._missing[uid]
                if self._missing[uid]:
                    self.enqueue((uid, "missing"))
        super().start()

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        del kind
        if new is not None and new.is_released and names.POD_TEMPLATE_HASH in new.metadata.labels:
            self.enqueue((new.uid, "restored"))
        if old is None or old.key not in self._bodies or old.uid in self._handled:
            return
        if new is not None and _has_finished(new):
            self._handled.add(old.uid)
            self.replicas[workload_uid(old)] -= 1
        elif new is None or new.is_released or (new.is_deleting and not _keeps_name(old)):
            self._handled.add(old.uid)
            self._to_replace[old.uid] = old
            self.enqueue((old.uid,))

    async def sync(self, key: Key, moment: Moment) -> float | None:
        del moment
        match key:
            case (uid, "restored"):
                await self._adopt(uid)
            case (uid, "missing"):
                while self._missing[uid] and self._has_owner(self._templates[uid]):
                    await self._create_copy(self._templates[uid], None)
                    self._missing[uid] -= 1
                await self._report_failure(self._templates[uid], None)
            case (uid,) if uid in self._to_replace:
                await self._replace(self._to_replace[uid])
        return None

    async def _replace(self, pod: Pod) -> None:
        current = self.store.get_by_ref(kinds.object_ref(pod))
        is_released = current is not None and current.is_released
        if self._has_owner(pod):
            copy = await self._create_copy(pod, self.origin[pod.key])
            self._released |= {pod.uid: (pod, copy)} if is_released else {}
        self._to_replace.pop(pod.uid, None)  # A scale-down may have dropped it meanwhile.
        await self._report_failure(pod, None)

    async def _report_failure(self, pod: Pod, error: ApiError | None) -> None:
        """Set ReplicaFailure on the pod's ReplicaSet, or clear it if no pod is missing any more."""
        owner = get_owner(self.store, pod)
        if not isinstance(owner, ReplicaSet):
            return
        status = get_failure_patch(owner, error, self.ctx.clock.now())
        if status and (error or not (self._missing[owner.uid] or self._list_refused(owner.uid))):
            with suppress(ApiError):  # A ReplicaSet from a dump need not be valid.
                await self.ctx.patch(owner, {"status": status}, subresource="status")

    def _list_refused(self, owner_uid: str) -> list[str]:
        """Return the UIDs of a controller's pods whose replacement has not been created."""
        return [uid for uid, pod in self._to_replace.items() if workload_uid(pod) == owner_uid]

    async def _adopt(self, uid: str) -> None:
        if uid not in self._released:
            if pod := self._to_replace.get(uid):  # Its copy has been refused.
                await self._set_owners(pod, pod.metadata.owner_references)
                self._handled.discard(uid)
                del self._to_replace[uid]
                await self._report_failure(pod, None)
            return
        pod, copy_key = self._released[uid]
        await self._set_owners(pod, pod.metadata.owner_references)
        self._handled.discard(uid)
        if (copy := self.store.all(kinds.PODS).get(copy_key)) is not None:
            self._handled.add(copy.uid)
            await self.ctx.delete(copy)
        del self._released[uid]

    async def _set_owners(self, pod: Pod, owners: Sequence[OwnerReference]) -> None:
        await self.ctx.patch(pod, {"metadata": {"ownerReferences": msgspec.to_builtins([*owners])}})

    def _has_owner(self, pod: Pod) -> bool:
        """Return False if the pod's controller is gone or going, as an evicted Spark driver is."""
        ref = pod.metadata.controller
        resource = kinds.KINDS.get(ref.qualified_kind) if ref else None
        if ref is None or resource is None or resource in kinds.CUSTOM_OWNER_RESOURCES:
            return True
        owner = self.store.get(resource, ref.name, pod.namespace if resource.is_namespaced else "")
        return owner is not None and owner.uid == ref.uid and not owner.is_deleting

    def prune(self, uids: set[str]) -> None:
        """Forget the copies that are gone and replaced. ``uids`` are the remaining pods."""
        needed = {*self.store.all(kinds.PODS), *(pod.key for pod in self._to_replace.values())}
        for key in self._bodies.keys() - needed:
            if self._bodies[key]["metadata"]["name"] != key[1]:  # ``scale_up`` needs the others.
                del self._bodies[key], self.origin[key]
        self._handled &= uids
        self._released = {uid: entry for uid, entry in self._released.items() if uid in uids}

    async def scale_up(self, template_pod: Pod) -> None:
        """Add a copy of a restored pod to its workload."""
        if not self._has_owner(template_pod):
            return
        uid = workload_uid(template_pod)
        self.replicas[uid] += 1
        try:
            await self._create_copy(template_pod, None)
        except ApiError:
            self._missing[uid] += 1
            self.enqueue((uid, "missing"))

    def add_member(self, body: JSON) -> None:
        """Add a pod to a StatefulSet. One that a scale-down is deleting returns once gone."""
        pod = msgspec.convert(body, Pod)
        self.replicas[workload_uid(pod)] += 1
        self._bodies.setdefault(pod.key, body)
        self.origin.setdefault(pod.key, pod.key)
        if leaving := self.store.all(kinds.PODS).get(pod.key):
            self._handled.discard(leaving.uid)
        else:
            self._to_replace[pod.uid] = pod
            self.enqueue((pod.uid,))

    async def drop_missing(self, template_pod: Pod) -> bool:
        """Scale a workload down by a pod that has been refused; return False if there is none."""
        uid = workload_uid(template_pod)
        if self._missing[uid]:
            self._missing[uid] -= 1
        elif refused := self._list_refused(uid):
            del self._to_replace[refused[0]]
        else:
            return False
        self.replicas[uid] -= 1
        await self._report_failure(template_pod, None)
        return True

    async def scale_down(self, pod: Pod) -> None:
        """Delete a pod without replacing it."""
        self.replicas[workload_uid(pod)] -= 1
        self._handled.add(pod.uid)
        await self.ctx.delete(pod)

    async def _create_copy(self, pod: Pod, origin: Key | None) -> tuple[str, str]:
        body = self._bodies[pod.key]
        self._created_count += 1
        name = body["metadata"]["name"]
        name = (
            name if _keeps_name(pod) else f"{name[:MAX_NAME_PREFIX_CHARS]}-r{self._created_count}"
        )
        ref = kinds.PODS.ref(name, pod.namespace)
        self._bodies[ref.key], self.origin[ref.key] = body, origin or ref.key
        meta = {key: value for key, value in body["metadata"].items() if key in _COPIED}
        spec = {key: value for key, value in body.get("spec", {}).items() if key not in _NOT_COPIED}
        spec |= _get_template_changes(pod, predict_replacement(self.store, pod), spec)
        try:
            await self.ctx.create(ref, {"metadata": meta | {"name": name}, "spec": spec})
        except ApiError as error:
            if not _keeps_name(pod):
                del self._bodies[ref.key], self.origin[ref.key]
            await self._report_failure(pod, error)
            raise
        return ref.key


def _get_template_changes(pod: Pod, replacement: Pod, body: JSON) -> JSON:
    """Return the spec fields in which a replacement differs. ``body`` is the pod's full spec."""
    old, new = msgspec.to_builtins(pod.spec), msgspec.to_builtins(replacement.spec)
    changes = {key: value for key, value in new.items() if value != old.get(key)}
    for key in changes.keys() & {"containers", "initContainers", "volumes"}:
        # The structs lack fields that the API server requires.
        full = {item.get("name"): item for item in body.get(key, ())}
        default = {} if key == "volumes" else {"image": "unknown"}
        changes[key] = [full.get(item.get("name"), default) | item for item in changes[key]]
    copied: JSON = msgspec.json.decode(msgspec.json.encode(changes))
    return copied


class ReplayPdbController(PdbController):
    """A PDB controller that also handles pods owned by custom resources, as if through the owners'
    scale subresource.
    """

    def __init__(self, replacer: PodReplacer) -> None:
        """Use the replica counts of ``replacer`` for owners that have no known scale."""
        super().__init__(replacer.ctx)
        self._replicas = replacer.replicas

    def _find_sync_error(self, pdb: PodDisruptionBudget, pods: list[Pod]) -> str:
        """Keep the sync error from the dump: nothing else tells whether a custom owner has a scale
        subresource.
        """
        return pdb.sync_error or super()._find_sync_error(pdb, pods)

    def _get_scale(self, pod: Pod) -> tuple[str, int] | None:
        return super()._get_scale(pod) or (workload_uid(pod), self._replicas[workload_uid(pod)])


class ReplayDaemonSetController(DaemonSetController):
    """Creates pods from the template, on new nodes only, for DaemonSets without a pod to copy."""

    _restored: frozenset[str] = frozenset()

    def start(self) -> None:
        """Record the restored nodes, which already have their pods, and the copied DaemonSets."""
        copied = (info.uid for info, pods in DaemonSetTracker(self.store).samples if pods)
        self._restored = frozenset((*copied, *(n.uid for n in self.store.sorted(kinds.NODES))))
        super().start()

    async def _sync_node(
        self, owner: DaemonSet, node: Node, pods: list[Pod], template: JSON | None
    ) -> None:
        if self._restored.isdisjoint((node.uid, owner.uid)):
            await super()._sync_node(owner, node, pods, template)


class PerNodePodController(SimController):
    """Gives each new node copies of the restored per-node pods, with the size that they have."""

    kinds: ClassVar[tuple[str, ...]] = ("Node", "Pod", "DaemonSet")

    def __init__(self, ctx: ControllerContext, read: Callable[[Ref], JSON]) -> None:
        """``read`` returns a full object synchronously."""
        super().__init__(ctx)
        self._read = read
        self._bodies: dict[Key, JSON] = {}
        self._running: set[str] = set()
        self._created_count = 0

    def start(self) -> None:
        """Take the restored pods as the desired state."""
        self._daemons = DaemonSetTracker(self.store)
        self._running = {node.uid for node in self.store.sorted(kinds.NODES) if node.is_initialized}
        for sample in (pod for _, pods in self._daemons.samples for pod in pods):
            body = _get_copied_fields(self._read(kinds.object_ref(sample)))
            meta, spec = body["metadata"], body["spec"]
            spec |= _get_template_changes(self.store.all(kinds.PODS)[sample.key], sample, spec)
            owner = sample.metadata.controller
            if owner and any(pod.is_ready for pod in self.store.pods_owned_by(owner.uid)):
                # What keeps this one pod from starting does not hold on other nodes.
                own = meta.get("annotations", {})
                meta["annotations"] = {k: v for k, v in own.items() if k not in {READY, STUCK}}
            self._bodies[sample.key] = {"metadata": meta, "spec": spec}
        super().start()

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        del old
        if kind == "Node" and new is not None:
            self.enqueue((new.name,))

    async def sync(self, key: Key, moment: Moment) -> float | None:
        del moment
        node = self.store.node(key[0])
        if node is None or node.is_deleting or node.uid in self._running:
            return None
        waiting = (pod for pod in self.store.pods_without_node() if pod.pinned_node == node.name)
        present = (*self.store.pods_on(node.name), *waiting)
        for sample in [*self._daemons.list_missing_pods(node, present)]:
            self._created_count += 1
            name = f"{sample.name[:MAX_NAME_PREFIX_CHARS]}-n{self._created_count}"
            body = _bind_copy(self._bodies[sample.key], name, node)
            await self.ctx.create(kinds.PODS.ref(name, sample.namespace), body)
        return None


class MountPodController(SimController):
    """Gives a node the mount pods that a newly bound pod needs. They stay as long as the node."""

    kinds: ClassVar[tuple[str, ...]] = ("Pod",)

    def __init__(self, ctx: ControllerContext, read: Callable[[Ref], JSON]) -> None:
        """``read`` returns a full object synchronously."""
        super().__init__(ctx)
        self._read = read
        self._created_count = 0

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        del kind
        if old and new and new.spec.volumes and new.node_name and not old.node_name:
            self.enqueue(new.key)

    async def sync(self, key: Key, moment: Moment) -> float | None:
        del moment
        store = self.store
        pod = store.get(kinds.PODS, key[1], key[0])
        if pod is None or (node := store.node(pod.node_name)) is None:
            return None
        mounted = mounts.list_mounted(store.pods_on(node.name))
        missing = volumes.list_mount_pods(volumes.get_volume_requirements(pod, store), mounted)
        for copy in [mounts.build_copy(store, needed.mount) for needed in missing]:
            self._created_count += 1
            name = f"mount-{self._created_count}"
            body = _get_copied_fields(self._read(kinds.object_ref(copy)))
            body["metadata"]["annotations"] = dict(copy.metadata.annotations)
            await self.ctx.create(
                kinds.PODS.ref(name, copy.namespace), _bind_copy(body, name, node)
            )
        return None


def _get_copied_fields(body: JSON) -> JSON:
    return {
        "metadata": {key: value for key, value in body["metadata"].items() if key in _COPIED},
        "spec": {
            key: value for key, value in body.get("spec", {}).items() if key not in _NOT_COPIED
        },
    }


def _bind_copy(body: JSON, name: str, node: Node) -> JSON:
    """Return a per-node pod that is tied to another node, and owned by it if it is static."""
    meta, spec = body["metadata"] | {"name": name}, body["spec"] | {"nodeName": node.name}
    meta["ownerReferences"] = [
        owner | {"name": node.name, "uid": node.uid} if owner["kind"] == "Node" else owner
        for owner in meta.get("ownerReferences", ())
    ]
    if names.HOSTNAME in spec.get("nodeSelector", ()):
        spec["nodeSelector"] = spec["nodeSelector"] | {names.HOSTNAME: node.name}
    term = {"matchFields": [{"key": FIELD_NAME, "operator": "In", "values": [node.name]}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    return {"metadata": meta, "spec": spec | {"affinity": {"nodeAffinity": required}}}


class StartingNodeController(SimController):
    """Marks the nodes that were still starting in the dump as Ready, at the time that ``unmoor
    plan`` assumes.
    """

    kinds: ClassVar[tuple[str, ...]] = ("Node", "NodeClaim")

    def start(self) -> None:
        super().start()
        for m in self.store.sorted(kinds.NODE_CLAIMS):
            if m.node_name and (at := get_ready_at(m, self.ctx.clock.now())) is not None:
                self.enqueue_at((m.node_name,), at)

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Ignore events: later nodes are started by their kubelets."""

    async def sync(self, key: Key, moment: Moment) -> float | None:
        """Finish the startup work of the kubelet and the cloud controller."""
        if node := self.store.node(key[0]):
            kept = [t for t in node.spec.taints if t.identity not in names.STARTING_NODE_TAINTS]
            await self.ctx.patch(node, {"spec": {"taints": msgspec.to_builtins(kept)}})
            body = {"status": {"conditions": [ready_condition(moment.wall, is_ready=True)]}}
            await self.ctx.patch(node, body, how="strategic", subresource="status")
        return None


class NodeAgentController(SimController):
    """Simulates CNI and CSI agents: removes startup taints and detaches volumes."""

    kinds: ClassVar[tuple[str, ...]] = ("Node", "Pod", "NodeClaim", "VolumeAttachment")

    stuck: frozenset[str] = frozenset()
    """The nodes that never initialized in the dump. They keep their startup taints."""

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Enqueue a node that is starting or has lost a pod with volumes."""
        if kind == "Node" and new is not None and not new.is_initialized:
            self.enqueue((new.name,))
        elif kind == "Pod" and new is None and old is not None and old.spec.volumes:
            self.enqueue((old.node_name,))

    async def sync(self, key: Key, moment: Moment) -> float | None:
        del moment
        await self._detach(key[0])
        node = None if key[0] in self.stuck else self.store.node(key[0])
        if node and node.is_ready and (node_claim := self.store.node_claim_for_node(node)):
            startup = {taint.identity for taint in node_claim.spec.startup_taints}
            kept = [taint for taint in node.spec.taints if taint.identity not in startup]
            if len(kept) < len(node.spec.taints):
                body = {"spec": {"taints": msgspec.to_builtins(kept)}}
                await self.ctx.patch(node, body, precondition="this version")
        return None

    async def _detach(self, node: str) -> None:
        used = {
            (pod.namespace, claim.claim_name if claim else f"{pod.name}-{volume.name}")
            for pod in self.store.pods_on(node)
            for volume in pod.spec.volumes
            if (claim := volume.persistent_volume_claim) or volume.ephemeral
        }
        for attachment in self.store.attachments_on(node):
            claims = self.store.pvcs_by_volume(attachment.spec.source.persistent_volume_name or "")
            if used.isdisjoint(claim.key for claim in claims):
                await self.ctx.delete(attachment)
