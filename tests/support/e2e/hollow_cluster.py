"""Creates and deletes a cluster of hollow nodes on a real API server without controllers.

Whatever kube-scheduler ignores is omitted: other kinds, finalizers and server-set fields. Only the
ephemeral volume controller is emulated, since its PVCs need the pods' UIDs.
"""

import asyncio
from collections.abc import Awaitable, Iterable, Iterator, Mapping
from http import HTTPStatus
from typing import Any, Final

from tests.support.conformance import decoding
from tests.support.e2e.raw_client import RawClient, RequestError
from unmoor.model.core.meta import JSON

CORE: Final = "/api/v1"
STORAGE: Final = "/apis/storage.k8s.io/v1"
DEVICES: Final = "/apis/resource.k8s.io/v1"
APPS: Final = "/apis/apps/v1"
CLUSTER_WIDE: Final = {
    "Namespace": f"{CORE}/namespaces",
    "Node": f"{CORE}/nodes",
    "PersistentVolume": f"{CORE}/persistentvolumes",
    "StorageClass": f"{STORAGE}/storageclasses",
    "CSINode": f"{STORAGE}/csinodes",
    "CSIDriver": f"{STORAGE}/csidrivers",
    "VolumeAttachment": f"{STORAGE}/volumeattachments",
    "DeviceClass": f"{DEVICES}/deviceclasses",
}
NAMESPACED: Final = {
    "Pod": (CORE, "pods"),
    "PersistentVolumeClaim": (CORE, "persistentvolumeclaims"),
    "CSIStorageCapacity": (STORAGE, "csistoragecapacities"),
    "ResourceClaim": (DEVICES, "resourceclaims"),
    "Service": (CORE, "services"),
    "ReplicaSet": (APPS, "replicasets"),
    "StatefulSet": (APPS, "statefulsets"),
}
CLIENT_METADATA: Final = ("name", "labels", "annotations", "ownerReferences")
"""The metadata fields that a client may set."""
KINDS_WITH_STATUS: Final = {"Pod", "PersistentVolume"}
"""The API server accepts their status only after creation."""
TERMINATING_GRACE_S: Final = 3600
"""Keeps a deleted pod terminating for the whole test."""


def key(body: Mapping[str, Any]) -> str:
    """``namespace/name``."""
    return f"{_namespace(body)}/{body['metadata']['name']}"


def collection_path(kind: str, namespace: str = "") -> str:
    """The path of a collection."""
    if kind in CLUSTER_WIDE:
        return CLUSTER_WIDE[kind]
    group, plural = NAMESPACED[kind]
    return f"{group}/namespaces/{namespace}/{plural}"


def ephemeral_claims(pod: JSON) -> Iterator[tuple[str, JSON]]:
    """Yield the name and template of each of a pod's ephemeral volume claims."""
    for volume in pod["spec"].get("volumes", ()):
        if "ephemeral" in volume:
            template = volume["ephemeral"]["volumeClaimTemplate"]
            yield f"{pod['metadata']['name']}-{volume['name']}", template


def create_request(body: JSON) -> JSON:
    """Return the object as it would be sent in a create request."""
    metadata = body["metadata"]
    kept = {field: metadata[field] for field in CLIENT_METADATA if field in metadata}
    if body["kind"] in NAMESPACED:
        kept["namespace"] = _namespace(body)
    fields = {field: body[field] for field in body if field not in {"metadata", "status"}}
    if body["kind"] == "Node":
        fields["status"] = body.get("status", {})
    if body["kind"] == "Pod":
        fields["spec"] = _pod_spec(body["spec"])
    return {"apiVersion": "v1", **fields, "metadata": kept}


def _namespace(body: Mapping[str, Any]) -> str:
    namespace: str = body["metadata"].get("namespace") or "default"
    return namespace


def _pod_spec(spec: JSON) -> JSON:
    """Fill in the required names, images and container ports."""
    filled = {"containers": [{}], **spec}
    for field in ("initContainers", "containers"):
        if field in filled:
            filled[field] = [
                _container(f"{field[0]}{index}", c) for index, c in enumerate(filled[field])
            ]
    return filled


def _container(name: str, container: JSON) -> JSON:
    ports = [
        {"containerPort": port.get("hostPort", 1), **port} for port in container.get("ports", ())
    ]
    return {"image": "none", **container, "name": container.get("name") or name, "ports": ports}


class HollowCluster:
    """The objects on the API server for one test case."""

    def __init__(self, rest: RawClient) -> None:
        self._rest = rest
        self._collections: set[str] = set()
        self._deferred_claims: dict[str, JSON] = {}
        self._conflicting_claims: set[str] = set()

    async def populate(self, objects: Iterable[JSON], incoming: Iterable[JSON] = ()) -> None:
        """Create the objects, namespaces first; missing namespaces are added.

        A pod's ephemeral PVC is deferred until the pod is created. An unrelated PVC of the same
        name is created up front.
        """
        supported = [body for body in objects if body["kind"] in {*CLUSTER_WIDE, *NAMESPACED}]
        namespaces = {
            body["metadata"]["name"]: body for body in supported if body["kind"] == "Namespace"
        }
        incoming = tuple(incoming)
        namespaced = [*(body for body in supported if body["kind"] in NAMESPACED), *incoming]
        for name in sorted({_namespace(body) for body in namespaced}):
            namespaces.setdefault(name, {"kind": "Namespace", "metadata": {"name": name}})
        await _gather_all(self._ensure_namespace(body) for body in namespaces.values())
        pods = [*(body for body in supported if body["kind"] == "Pod"), *incoming]
        claims = {key(body): body for body in supported if body["kind"] == "PersistentVolumeClaim"}
        name_matches = [
            (name, pod)
            for pod in pods
            for claim_name, _ in ephemeral_claims(pod)
            if (name := f"{_namespace(pod)}/{claim_name}") in claims
        ]
        self._deferred_claims = {
            name: claims[name]
            for name, pod in name_matches
            if decoding.is_controlled_by(claims[name], pod)
        }
        self._conflicting_claims = {name for name, _ in name_matches} - self._deferred_claims.keys()
        await _gather_all(
            self.create(body)
            for body in supported
            if body["kind"] != "Namespace"
            and not (body["kind"] == "PersistentVolumeClaim" and key(body) in self._deferred_claims)
        )

    async def create(self, body: JSON, owner: JSON | None = None) -> JSON:
        """Create an object with its status and ephemeral PVCs; return the server's copy."""
        kind, namespace = body["kind"], _namespace(body)
        collection = collection_path(kind, namespace)
        self._collections.add(collection)
        request = create_request(body)
        if owner is not None:
            request["metadata"]["ownerReferences"] = [owner]
        created = await self._rest.post(collection, request)
        path = f"{collection}/{body['metadata']['name']}"
        if kind in KINDS_WITH_STATUS and body.get("status"):
            created = await self._rest.patch(f"{path}/status", {"status": body["status"]})
        if kind == "Pod":
            await self._create_ephemeral_claims(body, created["metadata"]["uid"])
        if body["metadata"].get("deletionTimestamp"):
            await self._rest.delete(path, grace_s=TERMINATING_GRACE_S)
        return created

    async def remove(self, body: JSON) -> None:
        """Delete one object immediately."""
        collection = collection_path(body["kind"], _namespace(body))
        await self._rest.delete(f"{collection}/{body['metadata']['name']}")

    async def clear(self) -> None:
        """Delete all objects immediately."""
        await _gather_all(self._rest.delete(collection) for collection in sorted(self._collections))
        self._collections.clear()

    async def _ensure_namespace(self, body: JSON) -> None:
        """Create or relabel a namespace. Namespaces are reused, since no controller finalizes
        them.
        """
        try:
            await self._rest.post(collection_path("Namespace"), create_request(body))
        except RequestError as error:
            if error.status != HTTPStatus.CONFLICT:
                raise
            name = body["metadata"]["name"]
            await self._rest.put(f"{collection_path('Namespace')}/{name}", create_request(body))

    async def _create_ephemeral_claims(self, pod: JSON, uid: str) -> None:
        owner = {"apiVersion": "v1", "kind": "Pod", "name": pod["metadata"]["name"], "uid": uid}
        for name, template in ephemeral_claims(pod):
            metadata = {"name": name, "namespace": _namespace(pod)}
            default_claim = {
                "kind": "PersistentVolumeClaim",
                "metadata": metadata,
                "spec": template["spec"],
            }
            if key(default_claim) not in self._conflicting_claims:
                claim = self._deferred_claims.get(key(default_claim), default_claim)
                await self.create(claim, {**owner, "controller": True})


async def _gather_all(requests: Iterable[Awaitable[object]]) -> None:
    """Wait for all requests, then raise the first error."""
    for result in await asyncio.gather(*requests, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result
