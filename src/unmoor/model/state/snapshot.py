"""The View: all objects, their indexes, the settings and the observations at one instant.

Every decision reads a View. The Store is the live View, and hands out frozen snapshots of itself.
Snapshots can share index entries, because those are tuples that are replaced, never mutated.
``View.from_objects`` builds a View for tests and plans.

Readers must not modify a View. The underscored write methods are for the Store only.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping
from math import inf
from typing import Any

import msgspec

from unmoor.model.cloudprovider.interruption import instance_id
from unmoor.model.cloudprovider.types import CloudInstance
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE, Settings
from unmoor.model.core.devices import ResourceClaim, ResourceSlice
from unmoor.model.core.label_selector import check_selector
from unmoor.model.core.meta import Key, Object, Ref, with_meta
from unmoor.model.core.network import NetworkPolicy, Service
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import PersistentVolume, PersistentVolumeClaim, VolumeAttachment
from unmoor.model.core.workload import DaemonSet, ReplicaSet, StatefulSet
from unmoor.model.device_index import DeviceIndex
from unmoor.model.device_resources import PoolDevices
from unmoor.model.disruption import Disruption
from unmoor.model.failures import FailureCause, index_failures
from unmoor.model.karpenter.api import KarpenterApi, PoolTerms
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import (
    CONFIG_MAPS,
    CSI_NODES,
    DEVICE_RESOURCES,
    KIND_BY_TYPE,
    LEASES,
    NODE_CLAIMS,
    NODE_POOLS,
    NODES,
    PODS,
    Resource,
    served_as,
    stored_kind,
    to_core,
)
from unmoor.model.label_aliases import LabelAliases, learn_labels
from unmoor.model.memo import Memos, memoize
from unmoor.model.names import MAINTENANCE_WINDOWS, POD_TEMPLATE_HASH, ZONAL_SHIFT, ZONE
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.versioned_table import TableSnapshot, VersionedTable

type AnyTable[K: Hashable, V] = VersionedTable[K, V] | TableSnapshot[K, V]
"""A table of a live or a frozen View."""


class OperatorIdentity(msgspec.Struct, frozen=True):
    """Which cluster and cloud this unmoor process manages, and how it was started.

    ``cluster`` and ``scheme`` decide which NodeClaims and nodes it manages. ``scheme`` is the
    prefix of the cloud's provider IDs, such as "aws", or "" without a cloud provider.
    ``is_observing`` means that decisions are only reported, not executed. ``namespace`` and
    ``settings_name`` locate the settings ConfigMap. ``api`` is the version of the pools and claims
    that it watches. ``is_beside`` means that Karpenter launches and terminates the nodes; decision
    code reads it only through ``model/state/modes.py``.
    """

    cluster: str = ""
    scheme: str = ""
    is_observing: bool = False
    namespace: str = NAMESPACE
    settings_name: str = CONFIG_MAP_NAME
    has_fencing: bool = False
    has_interruptions: bool = False
    has_prometheus: bool = False
    has_status_checks: bool = False
    api: KarpenterApi = KarpenterApi.V1ALPHA5
    is_beside: bool = False
    class_kind: str = ""
    """If set, a pool whose node class is of another kind belongs to another controller."""
    reports_beside: bool = False
    """Set in reports on a cluster that Karpenter v1 manages, whose commands would run beside
    Karpenter. Unlike ``is_beside``, it leaves every pool in the report.
    """
    modes: tuple[str, ...] = ()
    """The modes in which unmoor runs in the cluster, or would, if those are known."""
    controller_version: str = ""
    """In a report, the release of the controller that runs, if one is known to."""
    skips_surge_kinds: bool = False
    """No surge is requested, so Services and NetworkPolicies are not watched."""
    awaits_surge_kinds: bool = False
    """A surge is requested, but the kinds that it needs have not been listed yet."""
    is_surge_forbidden: bool = False
    """unmoor may not list those kinds."""
    assumes_adoption: bool = False
    """A report or an observer treats an unadopted pool as ``unmoor adopt`` would leave it."""
    is_rescue_only: bool = False
    """The process only sets and removes the out-of-service taint."""
    has_webhook: bool = False
    """The process answers the eviction webhook."""
    is_webhook_only: bool = False
    """It does nothing else."""
    keeps_pod_sizes: bool = False
    """A moved pod is planned with its own requests, whatever its template, as Karpenter does."""
    plans_bare_pods: bool = False
    """A removal needs room for bare pods, as under Karpenter, although nothing recreates them."""
    skips_tolerating_pods: bool = False
    """A drain leaves the pods that tolerate ``karpenter.sh/disrupted``, as Karpenter's does."""

    @property
    def runs_commands(self) -> bool:
        """Whether the process watches Disruptions, and has a reconciler that drains nodes."""
        return not (self.is_rescue_only or self.is_webhook_only)


class DecodeFailure(msgspec.Struct, frozen=True):
    """The decode error of an object, and its ``spec.nodeName`` if that is readable."""

    problem: str
    node: str = ""


class LeaseRenewal(msgspec.Struct, frozen=True):
    """When this process first saw a Lease's current renewal time, on the monotonic clock."""

    seen_at: float
    is_prompt: bool
    """Whether it was seen as it happened. If not, the renewal may be long past."""


class Index(msgspec.Struct, frozen=True):
    """An index on one kind; ``index_fn`` returns the index keys of an object."""

    name: str
    kind: str
    index_fn: Callable[[Any], Collection[Hashable]]


def _non_empty(value: str) -> tuple[str, ...]:
    return (value,) if value else ()


def _index_owners(obj: Object) -> list[str]:
    return [owner.uid for owner in obj.metadata.owner_references]


def _index_unbound(pod: Pod) -> tuple[str, ...]:
    return () if pod.spec.node_name or pod.is_terminal else ("",)


def _index_unhealthy_by_node(pod: Pod) -> tuple[str, ...]:
    is_healthy = (pod.is_ready and not pod.restarted_containers) or pod.is_terminal
    return () if is_healthy else _non_empty(pod.spec.node_name)


def _index_restarted_by_owner(pod: Pod) -> list[str]:
    return [o.uid for o in pod.metadata.owner_references] if pod.restarted_containers else []


def _index_unpulled_images(pod: Pod) -> list[str]:
    images = pod.unpulled_images
    return [] if not images or pod.is_deleting or pod.is_terminal else ["", *images]


def _index_claims_by_node(pod: Pod) -> tuple[str, ...]:
    for volume in pod.spec.volumes:  # This is a hot path.
        if volume.persistent_volume_claim:
            return _non_empty(pod.spec.node_name)
    return ()


def _index_failed(node: Node) -> tuple[str, ...]:
    is_starting = node.node_pool_name and not (node.is_initialized or node.is_unreachable)
    return () if node.is_ready or is_starting or not node.status.conditions else ("", node.name)


def _index_unready_by_owner(pod: Pod) -> list[str]:
    is_ready = pod.is_ready and not pod.is_deleting
    return [] if is_ready else [owner.uid for owner in pod.metadata.owner_references]


def _get_zone_or_name(node: Node) -> str:
    return node.metadata.labels.get(ZONE) or node.name


def _index_shifted_zone(node: Node) -> tuple[str, ...]:
    return ("", _get_zone_or_name(node)) if node.has_taint(ZONAL_SHIFT) else ()


def _index_without_daemon_set(pod: Pod) -> tuple[str, ...]:
    return ("",) if pod.lacks_daemon_set and not pod.is_terminal else ()


def _index_mount_pods(pod: Pod) -> tuple[str, ...]:
    return ("",) if pod.mount and not pod.is_terminal else ()


def _index_over_limit(attachment: VolumeAttachment) -> tuple[str, ...]:
    return (attachment.spec.attacher,) if attachment.is_over_limit else ()


def _index_released(pod: Pod) -> tuple[str, ...]:
    if not pod.is_released:
        return ()
    has_deployment = any(owner.kind == "Deployment" for owner in pod.metadata.owner_references)
    return ("",) if has_deployment else ("", pod.namespace)


def _index_windows(obj: Object) -> tuple[str, ...]:
    return ("",) if MAINTENANCE_WINDOWS in obj.metadata.annotations else ()


def _index_instance_ids(node_claim: NodeClaim) -> list[str]:
    return [instance_id(provider_id) for provider_id in node_claim.provider_ids]


def _index_unlaunched(node_claim: NodeClaim) -> tuple[str, ...]:
    return () if node_claim.provider_ids or node_claim.is_deleting else ("",)


def _index_gone(node_claim: NodeClaim) -> tuple[str, ...]:
    return ("", *_non_empty(node_claim.provider_id)) if node_claim.is_gone else ()


def _index_pdb_label(pdb: PodDisruptionBudget) -> list[tuple[str, str, str]]:
    """Index a PDB by one label that all its pods have, or else by its namespace only."""
    selector = pdb.spec.selector
    if selector is None:
        return []  # Selects no pods.
    # An invalid selector is assumed to select every pod.
    has_label = bool(selector.match_labels) and not check_selector(selector)
    label = min(selector.match_labels.items()) if has_label else ("", "")
    return [(pdb.namespace, *label)]


def _index_local_traffic(service: Service) -> tuple[str, ...]:
    is_local = service.has_local_node_targets and service.spec.selector
    return (service.namespace,) if is_local else ()


def _index_template_hash(obj: Service | NetworkPolicy) -> tuple[str, ...]:
    return ("",) if any(selector.uses(POD_TEMPLATE_HASH) for selector in obj.selectors) else ()


def _index_without_template_hash(owner: DaemonSet | ReplicaSet) -> tuple[str, ...]:
    selector = owner.spec.selector
    is_open = selector is not None and POD_TEMPLATE_HASH not in selector.match_labels
    return (owner.namespace,) if is_open else ()


_LOCATION_KEYS = ("/zone", "/zone-id", "/region")


def _index_named_nodes(volume: PersistentVolume) -> list[str]:
    """Index a volume by the values that may name a node. Zones would only make large entries."""
    required = (r for t in volume.node_terms for r in (*t.match_expressions, *t.match_fields))
    named = (r for r in required if r.operator == "In" and not r.key.endswith(_LOCATION_KEYS))
    return sorted({value for requirement in named for value in requirement.values})


def _index_over_quota(replica_set: ReplicaSet) -> tuple[str, ...]:
    is_refused = any("exceeded quota" in c.message for c in replica_set.status.conditions)
    return (replica_set.namespace,) if is_refused else ()


INDEXES: tuple[Index, ...] = (
    Index("pods_by_node", "Pod", lambda pod: _non_empty(pod.spec.node_name)),
    Index("pods_by_nomination", "Pod", lambda pod: _non_empty(pod.nominated_to)),
    Index("pods_without_node", "Pod", _index_unbound),
    Index("unhealthy_pods_by_node", "Pod", _index_unhealthy_by_node),
    Index("restarted_pods_by_owner", "Pod", _index_restarted_by_owner),
    Index("pods_by_unpulled_image", "Pod", _index_unpulled_images),
    Index("pods_with_claims_by_node", "Pod", _index_claims_by_node),
    Index("failed_nodes", "Node", _index_failed),
    Index("unready_pods_by_owner", "Pod", _index_unready_by_owner),
    Index("nodes_by_shifted_zone", "Node", _index_shifted_zone),
    Index("pods_without_daemon_set", "Pod", _index_without_daemon_set),
    Index("mount_pods", "Pod", _index_mount_pods),
    Index("released_pods", "Pod", _index_released),
    Index("pods_with_windows", "Pod", _index_windows),
    Index("namespaces_with_windows", "Namespace", _index_windows),
    Index("pods_by_owner", "Pod", _index_owners),
    Index("replica_sets_by_owner", "ReplicaSet", _index_owners),
    Index("stateful_sets_by_owner", "StatefulSet", _index_owners),
    Index("replica_sets_over_quota", "ReplicaSet", _index_over_quota),
    Index("nodes_by_provider_id", "Node", lambda node: _non_empty(node.spec.provider_id)),
    Index("nodes_by_disruption", "Node", lambda node: _non_empty(node.disruption)),
    Index(
        "node_claims_by_provider_id",
        "NodeClaim",
        lambda node_claim: _non_empty(node_claim.provider_id),
    ),
    Index("node_claims_by_instance", "NodeClaim", lambda node_claim: node_claim.provider_ids),
    Index("node_claims_by_instance_id", "NodeClaim", _index_instance_ids),
    Index("node_claims_without_instance", "NodeClaim", _index_unlaunched),
    Index("gone_node_claims", "NodeClaim", _index_gone),
    Index("node_claims_by_node_pool", "NodeClaim", lambda m: _non_empty(m.node_pool_name)),
    Index("pdbs_by_namespace", "PodDisruptionBudget", lambda pdb: [pdb.namespace]),
    Index("pdbs_by_label", "PodDisruptionBudget", _index_pdb_label),
    Index("nodes_by_partial_drain", "Node", lambda node: _non_empty(node.partial_drain)),
    Index(
        "disruptions_with_partial_drains",
        "Disruption",
        lambda command: ["running"] if command.partial_drains and command.is_running else [],
    ),
    Index("disruptions_by_failure", "Disruption", index_failures),
    Index("services_by_template_hash", "Service", _index_template_hash),
    Index("local_services_by_namespace", "Service", _index_local_traffic),
    Index("policies_by_template_hash", "NetworkPolicy", _index_template_hash),
    Index("daemon_sets_without_template_hash", "DaemonSet", _index_without_template_hash),
    Index("replica_sets_without_template_hash", "ReplicaSet", _index_without_template_hash),
    Index("pvcs_by_volume", "PersistentVolumeClaim", lambda c: _non_empty(c.spec.volume_name)),
    Index("volumes_by_named_node", "PersistentVolume", _index_named_nodes),
    Index("attachments_by_node", "VolumeAttachment", lambda a: _non_empty(a.spec.node_name)),
    Index("attachments_over_limit", "VolumeAttachment", _index_over_limit),
    Index("slices_by_node", "ResourceSlice", lambda s: _non_empty(s.spec.node_name)),
    Index("slices_by_pool", "ResourceSlice", lambda s: [s.pool_id]),
    Index("resource_claims_by_pool", "ResourceClaim", lambda c: [d.pool_id for d in c.allocated]),
)
_INDEXES_BY_KIND: dict[str, tuple[Index, ...]] = {
    kind: tuple(index for index in INDEXES if index.kind == stored_kind(kind))
    for kind in KIND_BY_TYPE.values()
}


_NO_FAILURES: dict[Key, DecodeFailure] = {}
"""Shared by frozen views for kinds without decode errors. Never modified."""


def by_kind[V](factory: Callable[[], V]) -> dict[str, V]:
    """Return a new container for each kind. The versions of a Karpenter kind share one."""
    kinds = KIND_BY_TYPE.values()
    stored = {kind: factory() for kind in kinds if stored_kind(kind) == kind}
    return {kind: stored[stored_kind(kind)] for kind in kinds}


_DEVICE_KINDS = tuple(resource.kind for resource in DEVICE_RESOURCES)


class View:
    """A read-only view of the cluster.

    Lookups return None or () for missing objects. Index lookups are sorted by (namespace, name).
    """

    _alias_sources = frozenset((NODES.kind, CSI_NODES.kind, NODE_POOLS.kind, *_DEVICE_KINDS))
    """A change to one of these kinds invalidates ``label_aliases`` and ``cached_pool_devices``."""

    def __init__(
        self, settings: Settings = Settings(), identity: OperatorIdentity = OperatorIdentity()
    ) -> None:
        self.settings = settings
        self.identity = identity
        self.version = 0
        self.memos = Memos()
        self._objects: dict[str, AnyTable[Key, Any]] = by_kind(VersionedTable)
        self._indexes: dict[str, AnyTable[Hashable, tuple[Key, ...]]] = {
            index.name: VersionedTable() for index in INDEXES
        }
        self._observations: defaultdict[QueryKind, dict[str, Observation[Any]]] = defaultdict(dict)
        self._undecodable: dict[str, dict[Key, DecodeFailure]] = by_kind(dict)
        self._caches: dict[tuple[str, Key], dict[object, Any]] = {}
        self._renewals: dict[Key, LeaseRenewal] = {}
        self.lease_request_failed_at = -inf
        """When a request for a Lease last failed (monotonic). In an outage, none can be renewed."""
        self._aliases: LabelAliases | None = None
        self.cached_pool_devices: Mapping[str, PoolDevices] | None = None
        """The result of ``expected_devices.get_pool_devices``, until its sources change."""
        self.device_index = DeviceIndex()
        self.broken_device_nodes: frozenset[str] = frozenset()
        """The nodes with DRA devices that are being deleted, or are or will be due for repair."""

    @classmethod
    def from_objects(
        cls,
        *objects: Object,
        settings: Settings = Settings(),
        identity: OperatorIdentity = OperatorIdentity(),
        observations: Mapping[tuple[QueryKind, str], Observation[Any]] | None = None,
    ) -> View:
        view = cls(settings, identity)
        for obj in objects:
            view._put(obj)
        for (query_kind, subject), observation in (observations or {}).items():
            view._observations[query_kind][subject] = observation
        return view

    def all[T: Object](self, resource: Resource[T]) -> Mapping[Key, T]:
        """Every object of a kind by (namespace, name), in no particular order."""
        return self._objects[resource.kind]

    def sorted[T: Object](self, resource: Resource[T]) -> list[T]:
        objects = self._objects[resource.kind]
        return list(objects.get_many(sorted(objects)))

    def get[T: Object](self, resource: Resource[T], name: str, namespace: str = "") -> T | None:
        obj: T | None = self._objects[resource.kind].get((namespace, name))
        return obj

    def get_by_ref(self, ref: Ref) -> Any | None:
        """The object with the kind and name of ``ref``, and its UID if it has one."""
        obj = self._objects[ref.kind].get(ref.key)
        return obj if obj is not None and ref.uid in {"", obj.uid} else None

    def node(self, name: str) -> Node | None:
        obj: Node | None = self._objects["Node"].get(("", name))
        return obj

    def node_claim(self, name: str) -> NodeClaim | None:
        obj: NodeClaim | None = self._objects["NodeClaim"].get(("", name))
        return obj

    def node_pool(self, name: str) -> NodePool | None:
        obj: NodePool | None = self._objects["NodePool"].get(("", name))
        return obj

    def pool_terms(self, name: str) -> PoolTerms:
        node_pool = self.node_pool(name)
        return node_pool.terms if node_pool else self.identity.api.terms

    def pool_ref(self, name: str) -> Ref:
        """Return a reference, without UID, to a pool that need not exist."""
        pool = self.node_pool(name)
        return served_as("NodePool", pool.api if pool else self.identity.api).ref(name)

    def claim_ref(self, name: str, uid: str = "") -> Ref:
        """Return a reference to a NodeClaim that need not exist, in the cluster's API version."""
        return served_as("NodeClaim", self.identity.api).ref(name, uid=uid)

    def disruption(self, name: str) -> Disruption | None:
        obj: Disruption | None = self._objects["Disruption"].get(("", name))
        return obj

    def pods_on(self, node_name: str) -> tuple[Pod, ...]:
        return self._lookup("pods_by_node", "Pod", node_name)

    def pods_by_node(self) -> dict[str, tuple[Pod, ...]]:
        """:meth:`pods_on` for every node that has pods."""
        pods, entries = self._objects["Pod"], self._indexes["pods_by_node"].items()
        return {str(node): pods.get_many(keys) for node, keys in entries}

    def pods_without_node(self) -> tuple[Pod, ...]:
        """The unbound pods that are not terminal."""
        return self._lookup("pods_without_node", "Pod", "")

    def pods_without_daemon_set(self) -> tuple[Pod, ...]:
        """The per-node pods that are not terminal and that no built-in DaemonSet describes."""
        return self._lookup("pods_without_daemon_set", "Pod", "")

    def mount_pods(self) -> tuple[Pod, ...]:
        """The mount pods of CSI drivers that are not terminal."""
        return self._lookup("mount_pods", "Pod", "")

    def pods_nominated_to(self, node_name: str) -> tuple[Pod, ...]:
        return self._lookup("pods_by_nomination", "Pod", node_name)

    @memoize(PODS)
    def pods_owned_by(self, owner_uid: str) -> tuple[Pod, ...]:
        return self._lookup("pods_by_owner", "Pod", owner_uid)

    def count_released_pods(self) -> int:
        return len(self._indexes["released_pods"].get("") or ())

    def orphaned_released_pods(self, namespace: str) -> tuple[Pod, ...]:
        """The released pods whose Deployment was deleted with ``--cascade=orphan``."""
        return self._lookup("released_pods", "Pod", namespace)

    def count_pods_owned_by(self, owner_uid: str) -> int:
        return len(self._indexes["pods_by_owner"].get(owner_uid, ()))

    def unready_pods_owned_by(self, owner_uid: str) -> tuple[Pod, ...]:
        """The owner's pods that are not ready, or are terminating."""
        return self._lookup("unready_pods_by_owner", "Pod", owner_uid)

    def count_unready_pods(self, owner_uid: str) -> int:
        return len(self._indexes["unready_pods_by_owner"].get(owner_uid, ()))

    def restarted_pods_owned_by(self, owner_uid: str) -> tuple[Pod, ...]:
        """The owner's pods with a container that has restarted repeatedly, however long ago."""
        return self._lookup("restarted_pods_by_owner", "Pod", owner_uid)

    @property
    def has_failed_pull(self) -> bool:
        return "" in self._indexes["pods_by_unpulled_image"]

    def pods_failing_to_pull(self, image: str) -> tuple[Pod, ...]:
        return self._lookup("pods_by_unpulled_image", "Pod", image) if image else ()

    def pods_with_claims_on(self, node_name: str) -> tuple[Pod, ...]:
        """The pods on a node that name a PersistentVolumeClaim."""
        return self._lookup("pods_with_claims_by_node", "Pod", node_name)

    def unhealthy_pods(self) -> list[Pod]:
        """The bound pods that are unready or have restarted repeatedly."""
        nodes = self.nodes_with_unhealthy_pods(1)
        return [pod for n in nodes for pod in self._lookup("unhealthy_pods_by_node", "Pod", n)]

    def nodes_with_unhealthy_pods(self, min_pods: int) -> list[str]:
        """The nodes on which so many pods are unready or have restarted repeatedly."""
        entries = self._indexes["unhealthy_pods_by_node"].items()
        return sorted(str(node) for node, keys in entries if len(keys) >= min_pods)

    @property
    def has_failed_node(self) -> bool:
        return "" in self._indexes["failed_nodes"]

    def get_failed_node(self, name: str) -> Node | None:
        """The node of this name if it is NotReady, and not just starting."""
        return self.node(name) if name in self._indexes["failed_nodes"] else None

    @property
    def has_shifted_zone(self) -> bool:
        return "" in self._indexes["nodes_by_shifted_zone"]

    @property
    def has_pod_windows(self) -> bool:
        """Whether any pod or namespace has maintenance windows."""
        indexes = self._indexes
        return "" in indexes["namespaces_with_windows"] or "" in indexes["pods_with_windows"]

    def is_in_shifted_zone(self, node_name: str) -> bool:
        """Whether the node, or another one in its zone, has the taint of a zonal shift."""
        node = self.node(node_name) if self.has_shifted_zone else None
        return (
            node is not None and _get_zone_or_name(node) in self._indexes["nodes_by_shifted_zone"]
        )

    def replica_sets_owned_by(self, owner_uid: str) -> tuple[ReplicaSet, ...]:
        return self._lookup("replica_sets_by_owner", "ReplicaSet", owner_uid)

    def stateful_sets_owned_by(self, owner_uid: str) -> tuple[StatefulSet, ...]:
        return self._lookup("stateful_sets_by_owner", "StatefulSet", owner_uid)

    def replica_sets_over_quota(self, namespace: str) -> tuple[ReplicaSet, ...]:
        """The ReplicaSets of a namespace with a condition that names an exceeded quota."""
        return self._lookup("replica_sets_over_quota", "ReplicaSet", namespace)

    def nodes_by_provider_id(self, provider_id: str) -> tuple[Node, ...]:
        return self._lookup("nodes_by_provider_id", "Node", provider_id) if provider_id else ()

    def nodes_in(self, disruption: str) -> tuple[Node, ...]:
        return self._lookup("nodes_by_disruption", "Node", disruption)

    def nodes_partly_drained_by(self, disruption: str) -> tuple[Node, ...]:
        """The nodes that have the taint of this command's partial drain."""
        return self._lookup("nodes_by_partial_drain", "Node", disruption)

    def disruptions_with_partial_drains(self) -> tuple[Disruption, ...]:
        """The running commands that have yet to finish a partial drain."""
        return self._lookup("disruptions_with_partial_drains", "Disruption", "running")

    def failures(self, cause: FailureCause, subject: str | None = None) -> tuple[Disruption, ...]:
        """The commands that record such a failure of the subject, or of any, sorted by name."""
        return self._lookup("disruptions_by_failure", "Disruption", (cause, subject))

    @memoize(NODE_CLAIMS)
    def node_claims_by_provider_id(self, provider_id: str) -> tuple[NodeClaim, ...]:
        return (
            self._lookup("node_claims_by_provider_id", "NodeClaim", provider_id)
            if provider_id
            else ()
        )

    def node_claims_for_instance(self, provider_id: str) -> tuple[NodeClaim, ...]:
        """The NodeClaims that refer to the instance with this provider ID. Normally there is one.

        A NodeClaim refers to it in ``status.providerID``, or in the ``karpenter.sh/linked``
        annotation, which names an existing instance to adopt.
        """
        return (
            self._lookup("node_claims_by_instance", "NodeClaim", provider_id) if provider_id else ()
        )

    def node_claims_with_instance_id(self, instance: str) -> tuple[NodeClaim, ...]:
        return self._lookup("node_claims_by_instance_id", "NodeClaim", instance) if instance else ()

    def node_claims_without_instance(self) -> tuple[NodeClaim, ...]:
        return self._lookup("node_claims_without_instance", "NodeClaim", "")

    def has_node_claim_for(self, provider_id: str) -> bool:
        return self._indexes["node_claims_by_instance"].get(provider_id) is not None

    def node_claim_for_node(self, node: Node) -> NodeClaim | None:
        """The NodeClaim with this node's provider ID, or None if there is none or more than one."""
        node_claims = self.node_claims_by_provider_id(node.provider_id)
        return node_claims[0] if len(node_claims) == 1 else None

    def node_claims_launched_by(self, node_pool: str) -> tuple[NodeClaim, ...]:
        return self._lookup("node_claims_by_node_pool", "NodeClaim", node_pool)

    def is_gone(self, node: Node) -> bool:
        """Whether the node's instance is terminating. ``NodeClaim.is_gone`` has the rule."""
        provider_id = node.spec.provider_id
        return bool(provider_id) and provider_id in self._indexes["gone_node_claims"]

    def gone_node_claims(self) -> tuple[NodeClaim, ...]:
        return self._lookup("gone_node_claims", "NodeClaim", "")

    def present_nodes(self) -> list[Node]:
        """The nodes that are not gone, sorted by name."""
        nodes = self.sorted(NODES)
        return [n for n in nodes if not self.is_gone(n)] if self.gone_node_claims() else nodes

    def present_node_claims(self, node_pool: str) -> list[NodeClaim]:
        """The pool's NodeClaims that are not gone."""
        return [claim for claim in self.node_claims_launched_by(node_pool) if not claim.is_gone]

    def pdbs_in(self, namespace: str) -> tuple[PodDisruptionBudget, ...]:
        return self._lookup("pdbs_by_namespace", "PodDisruptionBudget", namespace)

    def candidate_pdbs(self, pod: Pod) -> tuple[PodDisruptionBudget, ...]:
        """The PDBs that may select a pod, sorted by name. The caller must check their selectors."""
        index, namespace = self._indexes["pdbs_by_label"], pod.namespace
        entries = [(namespace, "", "")]
        entries += [(namespace, key, value) for key, value in pod.metadata.labels.items()]
        keys = [key for entry in entries for key in index.get(entry, ())]
        pdbs = self._objects["PodDisruptionBudget"]
        return tuple([pdbs[key] for key in sorted(set(keys))])

    def selecting_by_template_hash(self) -> tuple[Service | NetworkPolicy, ...]:
        """The Services and NetworkPolicies that have a selector on ``pod-template-hash``."""
        services = self._lookup("services_by_template_hash", "Service", "")
        return services + self._lookup("policies_by_template_hash", "NetworkPolicy", "")

    def owners_without_template_hash(self, namespace: str) -> tuple[DaemonSet | ReplicaSet, ...]:
        """The DaemonSets and ReplicaSets that can select a pod without ``pod-template-hash``."""
        daemons = self._lookup("daemon_sets_without_template_hash", "DaemonSet", namespace)
        return daemons + self._lookup("replica_sets_without_template_hash", "ReplicaSet", namespace)

    def local_services_in(self, namespace: str) -> tuple[Service, ...]:
        """The Services whose load balancers reach a pod only through its own node."""
        return self._lookup("local_services_by_namespace", "Service", namespace)

    def attachments_over_limit(self, driver: str) -> tuple[VolumeAttachment, ...]:
        """The driver's attachments that have failed because their node has no free slot."""
        return self._lookup("attachments_over_limit", "VolumeAttachment", driver)

    def attachments_on(self, node_name: str) -> tuple[VolumeAttachment, ...]:
        return self._lookup("attachments_by_node", "VolumeAttachment", node_name)

    def volumes_naming(self, node: Node) -> list[PersistentVolume]:
        """The volumes whose node affinity lists the node's name, or the value of a label of it."""
        if not (index := self._indexes["volumes_by_named_node"]):
            return []
        values = (node.name, *node.metadata.labels.values())
        keys = {key for value in values for key in index.get(value) or ()}
        return [self._objects["PersistentVolume"][key] for key in sorted(keys)]

    def pvcs_by_volume(self, volume: str) -> tuple[PersistentVolumeClaim, ...]:
        """The PVCs whose ``spec.volumeName`` is this volume. At most one of them is bound to it."""
        return self._lookup("pvcs_by_volume", "PersistentVolumeClaim", volume)

    def slices_on(self, node_name: str) -> tuple[ResourceSlice, ...]:
        return self._lookup("slices_by_node", "ResourceSlice", node_name)

    def slices_in_pool(self, pool: tuple[str, str]) -> tuple[ResourceSlice, ...]:
        """The ResourceSlices of a device pool, which is named by its driver and its own name."""
        return self._lookup("slices_by_pool", "ResourceSlice", pool)

    def resource_claims_in_pool(self, pool: tuple[str, str]) -> tuple[ResourceClaim, ...]:
        return self._lookup("resource_claims_by_pool", "ResourceClaim", pool)

    @property
    def label_aliases(self) -> LabelAliases:
        """The labels that follow from others on this cluster's nodes, such as a driver's zone."""
        if self._aliases is None:
            nodes, csi_nodes = self.all(NODES), self.all(CSI_NODES)
            self._aliases = learn_labels(
                nodes.values(),
                csi_nodes.values(),
                self.all(NODE_POOLS).values(),
                self.all(NODE_CLAIMS).values(),
            )
        return self._aliases

    def observation(self, query_kind: QueryKind, subject: str) -> Observation[Any] | None:
        return self._observations.get(query_kind, {}).get(subject)

    def observations(self, query_kind: QueryKind) -> Iterator[tuple[str, Observation[Any]]]:
        yield from self._observations.get(query_kind, {}).items()

    def instance(self, provider_id: str) -> Observation[CloudInstance] | None:
        return self.observation(QueryKind.INSTANCE, provider_id)

    def last_renewal(self, lease: Key) -> LeaseRenewal | None:
        """Return when the renewal was seen, or None if this process does not watch the Lease."""
        return self._renewals.get(lease)

    def decode_errors[T: Object](self, resource: Resource[T]) -> Mapping[Key, str]:
        """The decode error of each undecodable object of a kind.

        The last decodable version of such an object, if any, stays in the View. Check this before
        drawing conclusions from an object's absence.
        """
        return {key: failure.problem for key, failure in self._undecodable[resource.kind].items()}

    def unreadable_pods_on(self, node_name: str) -> tuple[tuple[Key, str], ...]:
        """The pods on a node that failed to decode and that ``pods_on`` omits, as (key, error).

        Nothing else is known about them. If an earlier version of a pod on this node did decode,
        ``pods_on`` returns that version instead.
        """
        pods = self._objects["Pod"]
        errors = (
            (key, failure.problem)
            for key, failure in self._undecodable["Pod"].items()
            if failure.node == node_name and (key not in pods or pods[key].node_name != node_name)
        )
        return tuple(sorted(errors))

    def nodes_with_unreadable_pods(self) -> frozenset[str]:
        pods = self._objects["Pod"]
        return frozenset(
            failure.node
            for key, failure in self._undecodable["Pod"].items()
            if failure.node and (key not in pods or pods[key].node_name != failure.node)
        )

    def freeze(self) -> View:
        """Return a snapshot that later changes to the live View do not affect.

        Replace its settings or identity only before reading it, since it memoizes results.
        """
        frozen: View = View.__new__(View)
        frozen.settings, frozen.identity = self.settings, self.identity
        frozen.version, frozen._caches, frozen._aliases = self.version, {}, self._aliases
        frozen.cached_pool_devices = self.cached_pool_devices
        frozen.memos = self.memos.freeze()
        frozen.device_index = self.device_index
        frozen.broken_device_nodes = self.broken_device_nodes
        frozen._objects = {kind: _as_snapshot(objects) for kind, objects in self._objects.items()}
        frozen._indexes = {name: _as_snapshot(entries) for name, entries in self._indexes.items()}
        copied = {kind: dict(items) for kind, items in self._observations.items()}
        frozen._observations = defaultdict(dict, copied)
        frozen._renewals = dict(self._renewals)
        frozen.lease_request_failed_at = self.lease_request_failed_at
        frozen._undecodable = {
            kind: dict(failures) if failures else _NO_FAILURES
            for kind, failures in self._undecodable.items()
        }
        return frozen

    def changed_since[T: Object](
        self, earlier: View, resource: Resource[T]
    ) -> Collection[Key] | None:
        """Return the keys of a kind that may have changed since an earlier frozen View.

        Return None if that is unknown, because the views are of different stores, or ``earlier`` is
        newer.
        """
        snapshot = earlier._objects[resource.kind]
        if not isinstance(snapshot, TableSnapshot) or earlier.version > self.version:
            return None
        return snapshot.changed_keys(self._objects[resource.kind])

    def is_same_as(self, earlier: View) -> bool:
        """Return whether nothing has changed since a frozen View of the same store.

        A heartbeat is no change, and neither is a query that got the same answer again.
        """
        return (
            (self.settings, self.identity) == (earlier.settings, earlier.identity)
            and all(self._has_same(kind, earlier) for kind in self._objects if kind != LEASES.kind)
            and self._undecodable == earlier._undecodable
            and self._list_answers() == earlier._list_answers()
        )

    def _has_same(self, kind: str, earlier: View) -> bool:
        now, before = self._objects[kind], earlier._objects[kind]
        changed = before.changed_keys(now) if isinstance(before, TableSnapshot) else None
        if changed and kind == CONFIG_MAPS.kind:  # The only other one is the daily record.
            changed = {*changed} & {(self.identity.namespace, self.identity.settings_name)}
        return changed is not None and all(
            _without_version(now.get(key)) == _without_version(before.get(key)) for key in changed
        )

    def _list_answers(self) -> dict[tuple[QueryKind, str], object]:
        return {
            (kind, subject): (observation.result, observation.problem, observation.previous)
            for kind, by_subject in self._observations.items()
            if kind is not QueryKind.RECORD  # No decision depends on the daily record.
            for subject, observation in by_subject.items()
        }

    def snapshot[T: Object](self, resource: Resource[T]) -> TableSnapshot[Key, T]:
        """Return the objects of one kind as they are now. It is much cheaper than ``freeze``."""
        return _as_snapshot(self._objects[resource.kind])

    def get_cache[T: Object, V](self, obj: T, create: Callable[[T], V]) -> V:
        """Return ``create(obj)``, which is kept until this object of the view changes.

        A cache may save work, but must never change the result of a decision.
        """
        caches = self._caches.setdefault((KIND_BY_TYPE[type(obj)], obj.key), {})
        if create not in caches:
            caches[create] = create(obj)
        cache: V = caches[create]
        return cache

    def _lookup(self, index: str, kind: str, entry: Hashable) -> tuple[Any, ...]:
        keys = self._indexes[index].get(entry)
        return () if keys is None else self._objects[kind].get_many(keys)

    def _copy_from(self, other: View) -> None:
        self.device_index, self.broken_device_nodes = other.device_index, other.broken_device_nodes
        for kind, objects in other._objects.items():
            _as_live(self._objects[kind]).update(objects.items())
        for name, entries in other._indexes.items():
            _as_live(self._indexes[name]).update(entries.items())
        self._observations.update({k: dict(items) for k, items in other._observations.items()})
        self._undecodable = {kind: dict(items) for kind, items in other._undecodable.items()}

    def _put(self, obj: Object) -> None:
        obj = to_core(obj)
        kind, key = KIND_BY_TYPE[type(obj)], obj.key
        self._set(kind, key, self._objects[kind].get(key), obj)

    def _set(self, kind: str, key: Key, old: Any | None, new: Any) -> None:
        _as_live(self._objects[kind]).put(key, new)
        self._reindex(kind, key, old, new)

    def _drop(self, kind: str, key: Key) -> None:
        old = _as_live(self._objects[kind]).remove(key)
        if old is not None:
            self._reindex(kind, key, old, None)

    def _reindex(self, kind: str, key: Key, old: Any | None, new: Any | None) -> None:
        if kind in self._alias_sources:
            self._aliases = self.cached_pool_devices = None
        if self._caches:
            self._caches.pop((stored_kind(kind), key), None)
        for index in _INDEXES_BY_KIND[kind]:
            before = index.index_fn(old) if old is not None else ()
            after = index.index_fn(new) if new is not None else ()
            if before == after:  # The common case: most updates change only status or annotations.
                continue
            entries = _as_live(self._indexes[index.name])
            for entry in dict.fromkeys(before):
                if entry not in after:
                    remaining = _remove_sorted(entries[entry], key)
                    if remaining:
                        entries.put(entry, remaining)
                    else:
                        entries.remove(entry)
            for entry in dict.fromkeys(after):
                if entry not in before:
                    entries.put(entry, _insert_sorted(entries.get(entry, ()), key))
        self.memos.invalidate(stored_kind(kind))
        self.version += 1


def _without_version[T: Object](obj: T | None) -> T | None:
    return None if obj is None else with_meta(obj, resource_version="")


def _as_live[K: Hashable, V](table: AnyTable[K, V]) -> VersionedTable[K, V]:
    assert isinstance(table, VersionedTable), "a frozen view is read-only"
    return table


def _as_snapshot[K: Hashable, V](table: AnyTable[K, V]) -> TableSnapshot[K, V]:
    return table.snapshot() if isinstance(table, VersionedTable) else table


def _insert_sorted(keys: tuple[Key, ...], key: Key) -> tuple[Key, ...]:
    """Insert a key by binary search, since an index entry may hold thousands of pods."""
    position = bisect_left(keys, key)
    return (*keys[:position], key, *keys[position:])


def _remove_sorted(keys: tuple[Key, ...], key: Key) -> tuple[Key, ...]:
    position = bisect_left(keys, key)
    assert keys[position] == key, key
    return keys[:position] + keys[position + 1 :]


__all__ = ["INDEXES", "Index", "OperatorIdentity", "View", "by_kind"]
