"""Shared code of the workload controllers: mapping events to owners, and creating pods.

Templates are read from the API, because the cache keeps only the fields that unmoor uses.
"""

import hashlib
from collections.abc import Iterable
from typing import Any, ClassVar

import msgspec

from unmoor.model.core import label_selector
from unmoor.model.core.meta import JSON, Object
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import DaemonSet, ReplicaSet
from unmoor.model.kinds import PODS, Resource, object_ref
from unmoor.model.moment import Moment, rfc3339
from unmoor.runtime.ports import ApiError
from unmoor.sim.controller import ControllerContext, Key, SimController

HASH_CHARS = 10
REPLICA_FAILURE = "ReplicaFailure"


class WorkloadController(SimController):
    """A controller for one workload kind, keyed by (namespace, name)."""

    owner: ClassVar[Resource[Any]]
    kinds: ClassVar[tuple[str, ...]] = ()

    def __init__(self, ctx: ControllerContext) -> None:
        super().__init__(ctx)
        self._specs: dict[str, tuple[int, JSON]] = {}
        self._last_status: dict[str, JSON] = {}
        self._next_suffix: dict[str, int] = {}

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        if kind == self.owner.kind:
            if new is not None:
                self.enqueue(new.key)
            elif old is not None:
                self._specs.pop(old.uid, None)
        else:
            for key in self._owner_keys(old, new):
                self.enqueue(key)

    def _owner_keys(self, *objects: Object | None) -> list[Key]:
        keys: list[Key] = []
        for obj in objects:
            controller = obj.metadata.controller if obj is not None else None
            if obj is None or controller is None or controller.qualified_kind != self.owner.kind:
                continue
            key = (obj.namespace, controller.name)
            if key not in keys:
                keys.append(key)
        return keys

    def active_pods(self, owner: Object) -> list[Pod]:
        """Return the owner's pods that are neither terminal nor terminating."""
        return [
            p
            for p in self.store.pods_owned_by(owner.uid)
            if not p.is_terminal and not p.is_deleting
        ]

    def count_terminating(self, owner: Object) -> int:
        pods = self.store.pods_owned_by(owner.uid)
        return sum(pod.is_deleting and not pod.is_terminal for pod in pods)

    async def get_spec(self, owner: Object) -> JSON:
        """Return the owner's full spec, cached per generation."""
        cached = self._specs.get(owner.uid)
        if cached is not None and cached[0] == owner.metadata.generation:
            return cached[1]
        body = await self.api.get(object_ref(owner))
        spec: JSON = body["spec"]
        if body["metadata"].get("uid") == owner.uid:
            self._specs[owner.uid] = (body["metadata"].get("generation", 0), spec)
        return spec

    async def create_pod(
        self, owner: Object, name: str, template: JSON, overrides: JSON | None = None
    ) -> None:
        await self.ctx.create(
            PODS.ref(name, owner.namespace), build_pod(self.owner, owner, name, template, overrides)
        )

    def reserve_pod_names(self, owner_uid: str, *released: Pod) -> None:
        """Keep new pods from getting the name of a pod that the owner has, or has just lost."""
        if released or owner_uid not in self._next_suffix:
            suffix = next_name_suffix([*self.store.pods_owned_by(owner_uid), *released])
            self._next_suffix[owner_uid] = max(suffix, self._next_suffix.get(owner_uid, 0))

    async def create_numbered_pod(self, owner: Object, template: JSON) -> None:
        self.reserve_pod_names(owner.uid)
        await self.create_pod(owner, f"{owner.name}-{self._next_suffix[owner.uid]}", template)
        self._next_suffix[owner.uid] += 1

    async def update_status(self, owner: Object, status: JSON) -> None:
        """Patch the status unless it is the one last written."""
        if self._last_status.get(owner.uid) != status:
            await self.patch_status(owner, status)
            self._last_status[owner.uid] = status

    async def patch_status(self, owner: Object, status: JSON) -> None:
        await self.ctx.patch(owner, {"status": status}, subresource="status")


class AdoptingController(WorkloadController):
    """A controller that adopts matching pods without a controller.

    It considers a pod when that loses its controller or its labels change, but not when it is
    created.
    """

    def __init__(self, ctx: ControllerContext) -> None:
        super().__init__(ctx)
        self._to_adopt: dict[Key, list[tuple[str, str]]] = {}

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        super().on_event(kind, old, new)
        if kind != PODS.kind or old is None or new is None or not _is_orphan(new):
            return
        if not _is_orphan(old) or old.metadata.labels != new.metadata.labels:
            for owner in self.store.sorted(self.owner):
                if selects(owner, new):
                    self._to_adopt.setdefault(owner.key, []).append(new.key)
                    self.enqueue(owner.key)

    async def adopt_pods(self, owner: ReplicaSet | DaemonSet) -> None:
        for key in self._to_adopt.get(owner.key, ()):
            pod = self.store.all(PODS).get(key)
            if pod and _is_orphan(pod) and not pod.is_deleting and selects(owner, pod):
                await self.adopt(owner, pod)
        self._to_adopt.pop(owner.key, None)

    async def adopt(self, owner: Object, pod: Pod) -> None:
        await self.set_owners(pod, owner, [controller_reference(self.owner, owner)])

    async def set_owners(self, pod: Pod, owner: Object, added: list[JSON]) -> None:
        """Replace the pod's reference to ``owner`` with ``added``."""
        others = [ref for ref in pod.metadata.owner_references if ref.uid != owner.uid]
        body = {"metadata": {"ownerReferences": [*msgspec.to_builtins(others), *added] or None}}
        await self.ctx.patch(pod, body, precondition="this version")


def _is_orphan(pod: Pod) -> bool:
    return pod.metadata.declared_controller is None and not pod.is_static


def is_available(pod: Pod, min_ready_s: int, moment: Moment) -> bool:
    """Return whether the pod has been ready for ``minReadySeconds``, and is not terminating."""
    is_new = moment.is_recent(pod.ready_changed_at, min_ready_s)
    return pod.is_ready and not pod.is_deleting and not is_new


def find_next_available_at(pods: Iterable[Pod], min_ready_s: int, moment: Moment) -> float | None:
    """Return when the next ready pod becomes available, which no event announces."""
    waits_s = [
        min_ready_s - moment.since_s(pod.ready_changed_at)
        for pod in pods
        if pod.is_ready and moment.is_recent(pod.ready_changed_at, min_ready_s)
    ]
    return moment.after(min(waits_s)) if waits_s else None


def get_failure_patch(owner: ReplicaSet, error: ApiError | None, moment: Moment) -> JSON:
    """Return the status fields that set or clear ReplicaFailure after an attempt to create pods.

    As in Kubernetes, the condition keeps its first message and time until an attempt succeeds.
    """
    if bool(owner.status.conditions) == (error is not None):
        return {}
    if error is None:
        return {"conditions": None}
    condition = {"type": REPLICA_FAILURE, "status": "True", "reason": "FailedCreate"}
    condition |= {"message": error.message, "lastTransitionTime": rfc3339(moment.wall)}
    return {"conditions": [condition]}


def selects(owner: ReplicaSet | DaemonSet, pod: Pod) -> bool:
    labels = pod.metadata.labels
    return owner.namespace == pod.namespace and label_selector.matches(owner.spec.selector, labels)


def controller_reference(resource: Resource[Any], owner: Object) -> JSON:
    return {
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "name": owner.name,
        "uid": owner.uid,
        "controller": True,
        "blockOwnerDeletion": True,
    }


def build_pod(
    resource: Resource[Any], owner: Object, name: str, template: JSON, overrides: JSON | None
) -> JSON:
    """Build a pod from a template; ``overrides`` replaces fields of its spec."""
    template_meta = template.get("metadata", {})
    spec: JSON = {**template.get("spec", {}), **(overrides or {})}
    metadata: JSON = {
        "name": name,
        "generateName": f"{owner.name}-",
        "namespace": owner.namespace,
        "labels": dict(template_meta.get("labels", {})),
        "annotations": dict(template_meta.get("annotations", {})),
        "ownerReferences": [controller_reference(resource, owner)],
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def with_labels(template: JSON, labels: dict[str, str]) -> JSON:
    metadata = template.get("metadata", {})
    return {
        **template,
        "metadata": {**metadata, "labels": {**metadata.get("labels", {}), **labels}},
    }


def hash_template(template: JSON) -> str:
    """Return a hash of the template that is short enough for a name."""
    text = msgspec.json.encode(template, order="sorted")
    return hashlib.sha256(text).hexdigest()[:HASH_CHARS]


def next_name_suffix(pods: Iterable[Pod]) -> int:
    """Return one more than the highest numeric suffix among the pod names."""
    suffixes = (pod.name.rpartition("-")[2] for pod in pods)
    return max((int(suffix) + 1 for suffix in suffixes if suffix.isdigit()), default=0)
