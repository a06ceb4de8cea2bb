"""The served resources, with their groups, versions, short names and categories.

The catalog is rebuilt whenever the served kinds change, so it includes kinds added by CRDs.
"""

from collections.abc import Iterator
from typing import Any

import msgspec

from unmoor.model.core.meta import JSON
from unmoor.model.kinds import Resource
from unmoor.sim.apiserver.server import ApiServer
from unmoor.sim.apiserver.strategies import SCALE_VERSION, ResourceStrategy

_SHORT_NAMES: dict[str, tuple[str, ...]] = {
    "Pod": ("po",),
    "Node": ("no",),
    "Namespace": ("ns",),
    "ConfigMap": ("cm",),
    "Service": ("svc",),
    "ServiceAccount": ("sa",),
    "ResourceQuota": ("quota",),
    "LimitRange": ("limits",),
    "Ingress": ("ing",),
    "NetworkPolicy": ("netpol",),
    "Event": ("ev",),
    "PersistentVolumeClaim": ("pvc",),
    "PersistentVolume": ("pv",),
    "ReplicaSet": ("rs",),
    "Deployment": ("deploy",),
    "StatefulSet": ("sts",),
    "DaemonSet": ("ds",),
    "PodDisruptionBudget": ("pdb",),
    "PriorityClass": ("pc",),
    "StorageClass": ("sc",),
    "CustomResourceDefinition": ("crd", "crds"),
}
_CATEGORIES: dict[str, tuple[str, ...]] = {
    **dict.fromkeys(
        ("Pod", "Service", "ReplicaSet", "Deployment", "StatefulSet", "DaemonSet", "Job"), ("all",)
    ),
    **dict.fromkeys(
        (
            "CustomResourceDefinition",
            "ValidatingAdmissionPolicy",
            "ValidatingAdmissionPolicyBinding",
            "ValidatingWebhookConfiguration",
        ),
        ("api-extensions",),
    ),
}
EVENTS_GROUP = "events.k8s.io"
_OBJECT_VERBS = ("delete", "get", "patch", "update")
_COLLECTION_VERBS = ("create", "deletecollection", "list", "watch")


class ServedResource(msgspec.Struct, frozen=True, kw_only=True):
    """One kind as served under one group and version."""

    resource: Resource[Any]
    strategy: ResourceStrategy
    group: str
    version: str
    singular: str
    short_names: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()
    crd_spec: JSON | None = None

    @property
    def kind(self) -> str:
        return self.resource.kind

    @property
    def plural(self) -> str:
        return self.resource.plural

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version

    @property
    def is_alias(self) -> bool:
        """Return whether this is a second API group for objects stored under another.

        Only Events in ``events.k8s.io`` are served this way.
        """
        return self.group != self.resource.group

    @property
    def verbs(self) -> tuple[str, ...]:
        verbs = {*_OBJECT_VERBS, *_COLLECTION_VERBS}
        if self.kind == "Namespace":
            verbs.discard("deletecollection")
        return tuple(sorted(verbs))

    def subresources(self) -> Iterator[tuple[str, str, str, tuple[str, ...]]]:
        """Yield the name, kind, apiVersion and verbs of each subresource."""
        readable = ("get", "patch", "update")
        if self.strategy.has_status:
            yield "status", self.kind, self.api_version, readable
        if self.strategy.has_scale:
            yield "scale", "Scale", SCALE_VERSION, readable
        if self.kind == "Pod":
            yield "binding", "Binding", "v1", ("create",)
            yield "eviction", "Eviction", "policy/v1", ("create",)
        if self.kind == "Namespace":
            yield "finalize", "Namespace", "v1", ("update",)


class ResourceCatalog:
    """All resources that a server serves."""

    def __init__(self, server: ApiServer) -> None:
        self._server = server
        self._discovery_version = -1
        self._served: dict[tuple[str, str, str], ServedResource] = {}

    def find_resource(self, group: str, version: str, plural: str) -> ServedResource | None:
        return self._refresh().get((group, version, plural))

    def all(self) -> tuple[ServedResource, ...]:
        """Return all resources, in the order in which the server registered them."""
        return tuple(self._refresh().values())

    def groups(self) -> dict[str, tuple[str, ...]]:
        """Return the versions of each group, sorted by name with the core group first."""
        versions: dict[str, set[str]] = {}
        for served in self.all():
            versions.setdefault(served.group, set()).add(served.version)
        return {group: tuple(sorted(versions[group])) for group in sorted(versions)}

    def list_resources(self, group: str, version: str) -> tuple[ServedResource, ...]:
        """Return the resources of one group and version, sorted by name."""
        matching = [r for r in self.all() if (r.group, r.version) == (group, version)]
        return tuple(sorted(matching, key=lambda served: served.plural))

    def _refresh(self) -> dict[tuple[str, str, str], ServedResource]:
        store = self._server.store
        if store.discovery_version != self._discovery_version:
            self._served = {}
            for table in store.tables.values():
                for served in _build_served(table.resource, table.strategy, table.crd_spec):
                    self._served[served.group, served.version, served.plural] = served
            self._discovery_version = store.discovery_version
        return self._served


def _build_served(
    resource: Resource[Any], strategy: ResourceStrategy, crd_spec: JSON | None
) -> Iterator[ServedResource]:
    names = crd_spec["names"] if crd_spec else {}
    served = ServedResource(
        resource=resource,
        strategy=strategy,
        group=resource.group,
        version=resource.version,
        singular=names.get("singular") or resource.kind.lower(),
        short_names=tuple(names.get("shortNames") or _SHORT_NAMES.get(resource.kind, ())),
        categories=tuple(names.get("categories") or _CATEGORIES.get(resource.kind, ())),
        crd_spec=crd_spec,
    )
    yield served
    if resource.kind == "Event":
        yield msgspec.structs.replace(served, group=EVENTS_GROUP, version="v1")
