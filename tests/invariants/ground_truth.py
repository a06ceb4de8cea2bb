"""The server's actual state and history, and the margins that the invariants allow.

The history is built from every write to the server, and objects are its raw JSON. Nothing here uses
unmoor's decision code, because a checker that shares a bug with it cannot detect that bug. The
margins excuse only what an unmoor process cannot know.

The checks name kinds and conditions as v1 does. On v1alpha5, the queries and ``kind_of`` translate.
"""

import json
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime, timedelta
from typing import Any

import msgspec

from tests.invariants.tally import Tally
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.cluster import SIMULATED_SCHEME
from unmoor.model.core.meta import JSON
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.kinds import KINDS, to_core
from unmoor.sim.apiserver.server import ApiServer
from unmoor.sim.apiserver.storage import ResourceTable, WriteRecord

_DRAIN_TAINTS = (names.DISRUPTED, names.KARPENTER_DISRUPTED, names.TO_BE_DELETED)


class InvariantTolerances(msgspec.Struct, kw_only=True):
    """The margins that the invariants allow in one run, for example for a stale cache or a wrong
    clock. Injected faults and user actions widen them.
    """

    watch_lag_s: float
    """A pod bound more recently than this may be unknown to a process."""
    staleness_s: float = 0.0
    """Maximum age of a process's cache, given that a watch can hang unnoticed."""
    skew_s: float = 0.0
    """The largest wall clock skew so far. Skew never shortens a grace period, because waits are
    also measured on the monotonic clock.
    """
    invisible_s: float = 0.0
    """How long the cloud may hide a new instance."""
    stuck_s: float = 60.0
    """How long past its grace period a terminating pod is waited for."""
    deadline_s: float | None = None
    """The shortest cluster-wide drain deadline ever set."""
    min_deadline_s: float = 300.0
    """Clock skew cannot make a drain deadline that is longer than this expire in less than this
    time.
    """
    cooldown_s: float = 1800.0
    """The shortest workload cooldown ever set."""
    is_cooldown_set: bool = True
    """Whether a user has set the cooldown. Otherwise it does not hold back NodePools."""
    max_concurrent_commands: int | None = None
    """The value of ``unmoor.maxConcurrentCommands``, if it is set."""
    max_wait_s: float = 72 * 3600.0
    """The shortest ``unmoor.maxWait`` ever set."""
    is_max_wait_set: bool = False
    may_refuse_surges: bool = True
    """Whether a setting, a missing permission or an admission policy may prevent surges."""
    last_replica_wait_s: float = 300.0
    """How long a command keeps the last ready replica of a workload."""
    returning_pods_threshold: int = 3
    """How often the pods of one owner may return to a draining node before the drain stops waiting
    for them.
    """

    @contextmanager
    def suspend_margins(self) -> Iterator[None]:
        """Judge as if every process had a current cache, a correct clock and a consistent cloud."""
        saved = self.watch_lag_s, self.staleness_s, self.skew_s, self.invisible_s
        self.watch_lag_s = self.staleness_s = self.skew_s = self.invisible_s = 0.0
        try:
            yield
        finally:
            self.watch_lag_s, self.staleness_s, self.skew_s, self.invisible_s = saved


CONTROLLER_KINDS = ("ReplicaSet", "StatefulSet")
TERMINAL_POD_PHASES = {"Succeeded", "Failed"}
FINAL_COMMAND_PHASES = {"Succeeded", "Failed", "Cancelled"}
_V1_KINDS = {"Machine": "NodeClaim", "Provisioner": "NodePool", "AWSNodeTemplate": "EC2NodeClass"}
_V1ALPHA5_KINDS = {new: old for old, new in _V1_KINDS.items()}
_HANDOVER_BUDGET = {"nodes": "0", "reasons": ["Underutilized", "Empty", "Drifted"]}
COMMAND_MARKS = (
    names.DISRUPTION,
    names.DISRUPTED,
    names.MAKING_ROOM,
    names.TO_BE_DELETED,
    names.EXCLUDE_FROM_LOAD_BALANCERS,
)
DeviceCounts = Mapping[tuple[str, str], int]
"""The number of devices of a node, by pool and instance type."""
USER = "a user"
"""The writer recorded for changes that unmoor did not make."""


class GroundTruth(msgspec.Struct, eq=False):
    """The server's current state and the history that led to it."""

    server: ApiServer
    cluster: str
    """The name in the managed-by annotation of unmoor's NodeClaims."""
    time_s: Callable[[], float]
    types: tuple[InstanceType, ...] = ()
    has_unlimited_capacity: bool = True
    """Whether no launch fails with insufficient capacity."""
    is_beside: bool = False
    """Whether unmoor runs beside Karpenter, whose NodeClaims have no managed-by annotation."""
    tally: Tally = msgspec.field(default_factory=Tally)

    # History, filled in by ``record``.

    bound_at: dict[str, float] = {}
    """By pod UID."""
    evicted: set[str] = set()
    """UIDs of the pods that unmoor has evicted, or that any client has evicted during a drain."""
    eviction_counts: Counter[tuple[str, str]] = msgspec.field(default_factory=Counter)
    """Admitted evictions by (node name, owner UID)."""
    evictions_before_binding: dict[str, int] = {}
    """By pod UID: that count for its node and owner at the time when it was bound."""
    launch_tokens: dict[str, tuple[str, float]] = {}
    """For every launch token ever written to a NodeClaim: the process and the time."""
    launch_attempts: dict[str, list[str]] = {}
    """By NodeClaim UID: the launch attempt in each of its versions."""
    cordoned_by: dict[str, str] = {}
    """By node UID: the writer of the current cordon."""
    uncordoned_by_others: set[str] = set()
    """The UIDs of the nodes that another client has uncordoned, and not cordoned again."""
    pods_changed_at: dict[str, float] = {}
    """By node name: when one of its pods was last added, changed or removed."""
    command_counts: Counter[str] = msgspec.field(default_factory=Counter)
    """Commands started, by method."""
    command_starts: dict[str, tuple[str, float]] = {}
    """By command UID: the process that started it, and when."""
    user_deleted_commands: dict[str, tuple[JSON, float]] = {}
    """By UID: the last state and deletion time of active commands that a user deleted."""
    ended_at: dict[str, float] = {}
    """By command name: when it finished or was deleted."""
    recorded_replacements: dict[tuple[str, str], tuple[str, float]] = {}
    """By command UID and replacement name: the process that recorded the launch, and when."""
    initialized_node_claims: set[str] = set()
    """UIDs of the NodeClaims that were ever initialized."""
    created_node_claims: dict[str, tuple[str, float]] = {}
    """By UID of a NodeClaim that unmoor created: the process and the time."""
    nominations: dict[str, tuple[str, float]] = {}
    """By pod UID: its latest nomination and the time."""
    launched_at: dict[str, float] = {}
    """By NodeClaim UID: when its provider ID was first set."""
    orphaned_at: dict[str, float] = {}
    """By provider ID: when a NodeClaim for the instance was last removed."""
    needed_capacity_until: dict[str, float] = {}
    """By pod UID: when it stopped needing capacity, by being bound or deleted."""
    last_seen: dict[str, JSON] = {}
    """By pod UID: the pod's last state while it still needed capacity."""
    nominated_node_claims: set[str] = set()
    """UIDs of the NodeClaims to which unmoor has nominated pods."""
    capacity_changed_at: dict[str, float] = {}
    """By node or NodeClaim name: when capacity was last freed, other than by unmoor creating the
    NodeClaim.
    """
    observer_renewals: list[float] = []
    """Each time at which the Lease of the observer was written."""
    released_at: dict[str, float] = {}
    """By NodePool name: when it last ceased to be adopted."""
    pools_deleted_at: dict[str, float] = {}
    """By NodePool name: when it was last removed."""
    devices: dict[tuple[str, str], int] = {}
    """By pool and instance type: the number of devices that a node has ever published."""
    devices_changed_at: float = float("-inf")
    """When a ResourceSlice or claim template was last written, or a ResourceClaim removed."""
    announced_nodes: set[str] = set()
    """Names of the nodes that a command has drained before their deletion, for a surge."""
    reviewed_nodes: set[str] = set()
    """Names of the nodes from which the eviction webhook was asked to let a pod go."""
    load_balancer_nodes: set[str] = set()
    """Names of the nodes that a command may drain unannounced, as a load balancer needs them."""
    displaced_by: dict[str, JSON] = {}
    """By pod UID: the command that lists the pod, as it was when its partial drain started."""
    deleted_nodes: set[str] = set()
    """Names of managed nodes that were deleted, directly or through their NodeClaim. Names are
    never reused.
    """
    _removed_pods: dict[str, list[tuple[JSON, float]]] = {}
    _devices_by_node: dict[str, int] = {}
    _indexes: dict[tuple[ResourceTable, object], tuple[int, dict[str, list[JSON]]]] = {}
    _typed: dict[tuple[str, str, str], tuple[JSON, Any]] = {}

    # Queries.

    def all(self, kind: str) -> Iterator[JSON]:
        """Iterate over the objects of a kind, in creation order."""
        return iter(self._table(kind).objects.values())

    def get(self, kind: str, name: str, namespace: str = "") -> JSON | None:
        return self._table(kind).objects.get((namespace, name))

    def _table(self, kind: str) -> ResourceTable:
        tables = self.server.store.tables
        return tables[(_V1ALPHA5_KINDS if "Machine" in tables else _V1_KINDS).get(kind, kind)]

    def _find(self, kind: str, get_key: Callable[[JSON], str], key: str) -> list[JSON]:
        """Return the objects with this key, from an index that lasts until the kind is written."""
        table = self._table(kind)
        writes = table.trimmed + len(table.history)
        cached = self._indexes.get((table, get_key))
        if cached is None or cached[0] != writes:
            index: dict[str, list[JSON]] = {}
            for obj in table.objects.values():
                index.setdefault(get_key(obj), []).append(obj)
            cached = self._indexes[table, get_key] = (writes, index)
        return [*cached[1].get(key, ())] if key else []

    def typed(self, body: JSON) -> Any:
        """Decode a server object into its model type, cached per version."""
        meta = body["metadata"]
        key = (body["kind"], meta.get("namespace", ""), meta["name"])
        cached = self._typed.get(key)
        if cached is None or cached[0] is not body:
            cached = self._typed[key] = (body, typed(body))
        return cached[1]

    def now(self) -> datetime:
        """Return true wall time."""
        return self.server.store.wall()

    def pods_on(self, node: str) -> list[JSON]:
        return self._find("Pod", _get_node_name, node)

    def pods_of(self, owner: str) -> list[JSON]:
        return self._find("Pod", owner_uid, owner)

    def revisions_of(self, uid: str) -> list[JSON]:
        """Return this StatefulSet or ReplicaSet, and the other ReplicaSets of its Deployment."""
        own = [obj for kind in CONTROLLER_KINDS for obj in self._find(kind, uid_of, uid)]
        if not own or controller_ref(own[0]).get("kind") != "Deployment":
            return own
        return self._find("ReplicaSet", owner_uid, owner_uid(own[0]))

    def siblings_of(self, controller: JSON) -> list[JSON]:
        """Return the objects of this kind that have the same controller."""
        parent = owner_uid(controller)
        return self._find(controller["kind"], owner_uid, parent) if parent else [controller]

    def controller_of(self, obj: JSON) -> JSON | None:
        """Return the object's controller, if the server has its kind."""
        kind = controller_ref(obj).get("kind", "")
        found = self._find(kind, uid_of, owner_uid(obj)) if kind in self.server.store.tables else []
        return next(iter(found), None)

    def node_claims_for(self, provider_id: str) -> list[JSON]:
        return self._find("NodeClaim", _get_provider_id, provider_id)

    def node_claims_of(self, node: JSON) -> list[JSON]:
        return self.node_claims_for(_get_provider_id(node))

    def nodes_for(self, provider_id: str) -> list[JSON]:
        return self._find("Node", _get_provider_id, provider_id)

    def nodes_of(self, node_claim: JSON) -> list[JSON]:
        return self.nodes_for(_get_provider_id(node_claim))

    def node_pool_for(self, node: JSON) -> JSON | None:
        return self.get("NodePool", pool_name(node))

    def instance_for(self, provider_id: str) -> JSON | None:
        return self.get("Instance", provider_id.rpartition("/")[2]) if provider_id else None

    def is_managed_node(self, node: JSON) -> bool:
        """Return whether the managed-by annotation names this cluster on all of the node's
        NodeClaims or, if it has none, on the node itself.
        """
        provider_id = node["spec"].get("providerID", "")
        if not provider_id.startswith(f"{SIMULATED_SCHEME}://"):
            return False
        node_claims = self.node_claims_for(provider_id)
        if node_claims:
            return all(self.is_managed_node_claim(node_claim) for node_claim in node_claims)
        return bool(get_annotations(node).get(names.MANAGED_BY) == self.cluster)

    def is_managed_node_claim(self, node_claim: JSON) -> bool:
        """Return whether the NodeClaim has the managed-by annotation of this mode, and its
        instance, if it has one, is in the simulated cloud.
        """
        provider_id = get_status(node_claim).get("providerID", "")
        is_simulated = not provider_id or provider_id.startswith(f"{SIMULATED_SCHEME}://")
        owner = None if self.is_beside else self.cluster
        return is_simulated and get_annotations(node_claim).get(names.MANAGED_BY) == owner

    def is_leaving(self, node: JSON) -> bool:
        """Return whether a command has taken the node, or it or its NodeClaim is deleted."""
        is_deleted = any(map(is_deleting, (node, *self.node_claims_of(node))))
        return is_deleted or names.DISRUPTION in get_annotations(node)

    def may_disrupt(self, node: JSON) -> bool:
        """Return whether the node is managed and has a pool whose disruption is unmoor's job."""
        pool = self.node_pool_for(node)
        is_served = is_adopted(pool) if self.is_beside else pool is not None
        return is_served and self.is_managed_node(node)

    def pods_needing_capacity(self, window_s: float) -> list[JSON]:
        """Return the pods that are unschedulable or on a deleted node, or recently were."""
        current = [pod for pod in self.all("Pod") if self._needs_capacity(pod)]
        cutoff = self.time_s() - window_s
        current_uids = {uid_of(pod) for pod in current}
        recent = [
            self.last_seen[pod_uid]
            for pod_uid, until in self.needed_capacity_until.items()
            if until >= cutoff and pod_uid not in current_uids
        ]
        return [*current, *recent]

    def is_unseen_command(self, command: JSON, writer: str, window_s: float) -> bool:
        """Return whether a process other than ``writer`` started the command within the last
        ``window_s``, so that ``writer`` may not have seen it.
        """
        creator, at = self.command_starts.get(uid_of(command), (writer, 0.0))
        return creator != writer and at > self.time_s() - window_s

    def commands_since(self, window_s: float) -> list[JSON]:
        """Return the active commands and those that a user deleted within ``window_s``."""
        cutoff = self.time_s() - window_s
        active = [c for c in self.all("Disruption") if is_active(c)]
        return [*active, *(c for c, at in self.user_deleted_commands.values() if at >= cutoff)]

    def pods_since(self, node: str, window_s: float) -> list[JSON]:
        """Return the node's pods, and those that were removed from it within ``window_s``."""
        cutoff = self.time_s() - window_s
        removed = (pod for pod, at in self._removed_pods.get(node, ()) if at >= cutoff)
        return [*self.pods_on(node), *removed]

    def _needs_capacity(self, pod: JSON) -> bool:
        if not is_workload(pod) or is_deleting(pod):
            return False
        node = pod["spec"].get("nodeName", "")
        return node in self.deleted_nodes if node else is_unschedulable(pod)

    # Recording.

    def record(self, entry: WriteRecord, writer: str) -> None:
        """Record a write. ``writer`` is "" unless unmoor made it."""
        kind = kind_of(entry.obj)
        if self._frees_capacity(entry, writer):
            obj = entry.obj
            target = obj["spec"]["nodeName"] if obj["kind"] == "Pod" else name_of(obj)
            self.capacity_changed_at[target] = self.time_s()
        was_adopted = kind == "NodePool" and is_adopted(entry.old)
        if was_adopted and (entry.type == "DELETED" or not is_adopted(entry.obj)):
            self.released_at[name_of(entry.obj)] = self.time_s()
        if kind == "Pod":
            self._record_pod(entry)
        elif kind == "Node":
            self._record_node(entry, writer)
        elif kind == "NodeClaim":
            self._record_node_claim(entry, writer)
        elif kind == "NodePool" and entry.type == "DELETED":
            self.pools_deleted_at[name_of(entry.obj)] = self.time_s()
        elif kind == "Disruption" and not is_observed(entry.obj):
            self._record_command(entry, writer)
        elif kind == "Lease" and name_of(entry.obj) == names.OBSERVER_LEASE:
            self.observer_renewals.append(self.time_s())
        elif kind in {"ResourceSlice", "ResourceClaim", "ResourceClaimTemplate"}:
            self._record_devices(entry)

    def _record_devices(self, entry: WriteRecord) -> None:
        spec = entry.obj["spec"]
        if kind_of(entry.obj) != "ResourceClaim" or entry.type == "DELETED":
            self.devices_changed_at = self.time_s()
        if node := self.get("Node", spec.get("nodeName", "")):
            count = self._devices_by_node[uid_of(node)] = len(spec["devices"])
            self.devices[get_pool_and_type(node)] = count

    def _frees_capacity(self, entry: WriteRecord, writer: str) -> bool:
        old, new = entry.old, entry.obj
        match kind_of(new):
            case "Pod":
                node = new["spec"].get("nodeName", "")
                is_leaving = entry.type == "DELETED" or is_deleting(new) or not is_workload(new)
                return bool(node) and node not in self.deleted_nodes and is_leaving
            case "Node":
                return entry.type != "DELETED" and (
                    old is None or node_scheduling_fields(old) != node_scheduling_fields(new)
                )
            case "NodeClaim":
                if old is None:
                    return not writer
                return _without_pod_events(old) != _without_pod_events(new)
            case _:
                return False

    def _record_pod(self, entry: WriteRecord) -> None:
        pod = entry.obj
        node = pod["spec"].get("nodeName", "")
        if node and controller_ref(pod).get("kind") != "DaemonSet":
            self.pods_changed_at[node] = self.time_s()
        if self._is_eviction_during_drain(entry):
            self.record_eviction(pod)
        needed_capacity = entry.old is not None and self._needs_capacity(entry.old)
        if needed_capacity and (entry.type == "DELETED" or not self._needs_capacity(pod)):
            self.needed_capacity_until[uid_of(pod)] = self.time_s()
            assert entry.old is not None
            self.last_seen[uid_of(pod)] = entry.old
        if entry.type == "DELETED":
            self._removed_pods.setdefault(node, []).append((pod, self.time_s()))
            return
        if pod["spec"].get("nodeName") and uid_of(pod) not in self.bound_at:
            self.bound_at[uid_of(pod)] = self.time_s()
            if evictions := self.eviction_counts[pod["spec"]["nodeName"], owner_uid(pod)]:
                self.evictions_before_binding[uid_of(pod)] = evictions

    def _is_eviction_during_drain(self, entry: WriteRecord) -> bool:
        if get_evicted_pod(entry) is None or not typed(entry.obj).has_eviction_condition:
            return False
        node = self.get("Node", _get_node_name(entry.obj))
        return node is not None and is_cordoned(node)

    def _record_node_claim(self, entry: WriteRecord, writer: str) -> None:
        attempt = get_annotations(entry.obj).get(names.LAUNCH_ATTEMPT)
        if attempt:
            self.launch_tokens.setdefault(f"{uid_of(entry.obj)}-{attempt}", (writer, self.time_s()))
            self.launch_attempts.setdefault(uid_of(entry.obj), []).append(attempt)
        if writer and entry.type == "ADDED":
            self.created_node_claims[uid_of(entry.obj)] = (writer, self.time_s())
        status = entry.obj.get("status") or {}
        provider_id = status.get("providerID")
        if has_condition(entry.obj, "Initialized"):
            self.initialized_node_claims.add(uid_of(entry.obj))
        if provider_id and entry.type == "DELETED":
            self.orphaned_at[provider_id] = self.time_s()
        if provider_id:
            self.launched_at.setdefault(uid_of(entry.obj), self.time_s())
        if provider_id and is_deleting(entry.obj):
            nodes = self.nodes_for(provider_id)
            self.deleted_nodes |= {name_of(n) for n in nodes if self.is_managed_node(n)}

    def _record_command(self, entry: WriteRecord, writer: str) -> None:
        old, new = entry.old, entry.obj
        if entry.type == "ADDED":
            self.command_counts[new["spec"].get("method", "")] += 1
            self.command_starts[uid_of(new)] = (writer, self.time_s())
            self.ended_at.pop(name_of(new), None)
            return
        if writer and starts_partial_drain(entry):
            for drain in list_partial_drains(new):
                node = self.get("Node", drain["node"]["name"])
                if node is not None and self.is_managed_node(node):
                    self.displaced_by |= dict.fromkeys(drain["pods"].values(), new)
        if get_status(new).get("phase") == "Deleting":
            drained = (node["name"] for node in new["spec"].get("nodes") or ())
            self.load_balancer_nodes.update(filter(self._has_local_target, drained))
        for name in get_status(new).get("launched") or ():
            self.recorded_replacements.setdefault((uid_of(new), name), (writer, self.time_s()))
        if entry.type == "DELETED" or not is_active(new):
            self.ended_at.setdefault(name_of(new), self.time_s())
        is_deleted = entry.type == "DELETED" or is_deleting(new)
        if old is not None and is_active(old) and is_deleted and not writer:
            self.user_deleted_commands[uid_of(new)] = (old, self.time_s())

    def _has_local_target(self, node: str) -> bool:
        """Return whether a Service reaches one of the node's pods only through that node."""
        return any(
            _selects(service, service["spec"].get("selector") or {}, pod)
            for service in self.all("Service")
            if service["spec"].get("externalTrafficPolicy") == "Local"
            for pod in self.pods_on(node)
        )

    def _record_node(self, entry: WriteRecord, writer: str) -> None:
        node = entry.obj
        if count := self._devices_by_node.get(uid_of(node)):  # Registration may add its labels.
            self.devices[get_pool_and_type(node)] = count
        if entry.type == "DELETED":
            self.cordoned_by.pop(uid_of(node), None)
        was_cordoned = bool(entry.old and entry.old["spec"].get("unschedulable"))
        if not node["spec"].get("unschedulable"):
            self.cordoned_by.pop(uid_of(node), None)
            if was_cordoned and not writer:
                self.uncordoned_by_others.add(uid_of(node))
        elif not was_cordoned:
            self.cordoned_by[uid_of(node)] = writer or USER
            if not writer:
                self.uncordoned_by_others.discard(uid_of(node))
        if is_deleting(node) and self.is_managed_node(node):
            self.deleted_nodes.add(name_of(node))
        if has_taint(node, names.TO_BE_DELETED) and writer and self.is_managed_node(node):
            self.announced_nodes.add(name_of(node))
            for pod in self.pods_on(name_of(node)):
                self.displaced_by.pop(uid_of(pod), None)

    def record_eviction(self, pod: JSON) -> None:
        if uid_of(pod) in self.evicted:
            return
        self.evicted.add(uid_of(pod))
        self.eviction_counts[pod["spec"].get("nodeName", ""), owner_uid(pod)] += 1


def _without_pod_events(node_claim: JSON) -> JSON:
    """Return a NodeClaim's status without the parts that only follow its pods."""
    status = get_status(node_claim)
    conditions = [c for c in status.get("conditions") or () if c["type"] != "Consolidatable"]
    return {**status, "lastPodEventTime": None, "conditions": conditions}


def typed(body: JSON) -> Any:
    return to_core(msgspec.convert(body, KINDS[body["kind"]].type, strict=False))


def kind_of(obj: JSON) -> str:
    """Return the kind of an object or owner reference, by its name in v1."""
    kind = str(obj.get("kind", ""))
    return _V1_KINDS.get(kind, kind)


def pool_name(obj: JSON) -> str:
    return names.get_pool_name(obj["metadata"].get("labels") or {})


def get_zone(node: JSON) -> str:
    return str((node["metadata"].get("labels") or {}).get(names.ZONE, ""))


def get_pool_and_type(node: JSON) -> tuple[str, str]:
    return pool_name(node), (node["metadata"].get("labels") or {}).get(names.INSTANCE_TYPE, "")


def get_limits(pool: JSON) -> JSON:
    limits: JSON = pool["spec"].get("limits") or {}
    return limits if pool["kind"] == "NodePool" else limits.get("resources") or {}


def name_of(obj: JSON) -> str:
    return str(obj["metadata"]["name"])


def uid_of(obj: JSON) -> str:
    return str(obj["metadata"]["uid"])


def get_annotations(obj: JSON) -> dict[str, str]:
    values: dict[str, str] = obj["metadata"].get("annotations") or {}
    return values


def finalizers(obj: JSON) -> list[str]:
    return obj["metadata"].get("finalizers") or []


def is_deleting(obj: JSON) -> bool:
    return "deletionTimestamp" in obj["metadata"]


def deleted_at(obj: JSON) -> datetime:
    """Return the deletionTimestamp; for a pod, this is the end of its grace period."""
    return datetime.fromisoformat(obj["metadata"]["deletionTimestamp"])


def created_at(obj: JSON) -> datetime:
    return datetime.fromisoformat(obj["metadata"]["creationTimestamp"])


def controller_ref(obj: JSON) -> JSON:
    """Return the controller owner reference, or {}.

    The Deployment of a pod that a surge has released does not count, since it replaces no pods.
    """
    meta = obj["metadata"]
    owners: list[JSON] = meta.get("ownerReferences") or []
    ref = next((owner for owner in owners if owner.get("controller")), {})
    is_released = ref.get("kind") == "Deployment" and names.SURGING in (meta.get("labels") or {})
    return {} if is_released else ref


def owner_uid(pod: JSON) -> str:
    """Return the UID of the pod's controller, or ""."""
    return str(controller_ref(pod).get("uid", ""))


def is_workload(pod: JSON) -> bool:
    """Return whether the pod is neither a DaemonSet pod, a static pod nor terminal."""
    if controller_ref(pod).get("kind") in {"DaemonSet", "Node"}:
        return False
    if names.MIRROR_POD in get_annotations(pod):
        return False
    return get_status(pod).get("phase") not in TERMINAL_POD_PHASES


def is_serving(pod: JSON) -> bool:
    return has_condition(pod, "Ready") and not is_deleting(pod)


def get_evicted_pod(entry: WriteRecord) -> JSON | None:
    pod = entry.old
    if pod is None or pod.get("kind") != "Pod" or is_deleting(pod) or not is_workload(pod):
        return None
    return pod if entry.type == "DELETED" or is_deleting(entry.obj) else None


def has_taint(node: JSON, key: str) -> bool:
    return any(taint["key"] == key for taint in node["spec"].get("taints") or ())


def is_cordoned(node: JSON) -> bool:
    is_tainted = any(has_taint(node, key) for key in _DRAIN_TAINTS)
    return is_tainted or is_deleting(node) or bool(node["spec"].get("unschedulable"))


def _get_node_name(pod: JSON) -> str:
    return str(pod["spec"].get("nodeName", ""))


def _get_provider_id(obj: JSON) -> str:
    return str(
        (obj["spec"] if obj.get("kind") == "Node" else get_status(obj)).get("providerID", "")
    )


def is_unschedulable(pod: JSON) -> bool:
    conditions = get_status(pod).get("conditions") or ()
    return any(
        (condition["type"], condition["status"], condition.get("reason"))
        == ("PodScheduled", "False", "Unschedulable")
        for condition in conditions
    )


def node_scheduling_fields(node: JSON) -> list[Any]:
    """Return the node fields that affect scheduling."""
    status = node.get("status") or {}
    ready = [c["status"] for c in status.get("conditions") or () if c["type"] == "Ready"]
    labels = node["metadata"].get("labels")
    return [node["spec"], labels, status.get("allocatable"), ready, is_deleting(node)]


def user_owned_fields(node_pool: JSON) -> JSON:
    """Return a pool or node class without the fields that unmoor or the server writes."""
    meta = node_pool["metadata"]
    ignored = {"annotations", "managedFields", "resourceVersion"}
    ignored |= {"finalizers"} if node_pool["kind"] == "EC2NodeClass" else set()
    items = get_annotations(node_pool).items()
    own = {names.PROVISIONER_HASH, names.NODE_POOL_HASH, names.NODE_CLASS_HASH, names.DEVICES}
    return {
        "metadata": {k: v for k, v in meta.items() if k not in ignored},
        "annotations": {k: v for k, v in items if k not in own},
        "spec": node_pool.get("spec"),
    }


def is_terminating(instance: JSON) -> bool:
    phase = get_status(instance).get("phase", "Pending")
    return bool(instance["spec"].get("terminate")) or phase in {"ShuttingDown", "Terminated"}


def is_active(disruption: JSON) -> bool:
    """Return whether the command is in progress and not observe-only."""
    phase = get_status(disruption).get("phase", "Pending")
    return (
        phase not in FINAL_COMMAND_PHASES
        and not is_deleting(disruption)
        and not is_observed(disruption)
    )


def list_partial_drains(command: JSON) -> list[JSON]:
    """Return the command's partial drains, without those of the nodes that it has excluded."""
    left_out = get_status(command).get("leftOut") or {}
    drains = command["spec"].get("partialDrains") or ()
    return [drain for drain in drains if drain["node"]["name"] not in left_out]


def starts_partial_drain(entry: WriteRecord, step: str = "startedAt") -> bool:
    """Return whether the write records this step of a command's partial drain."""
    old, new = (get_status(obj).get("partialDrain") or {} for obj in (entry.old, entry.obj))
    return step in new and step not in old


def list_partly_drained(command: JSON) -> list[JSON]:
    """Return the name and UID of each node on which the command has yet to make room."""
    status = get_status(command)
    is_done = "finishedAt" in (status.get("partialDrain") or {})
    if is_done or status.get("phase", "Pending") not in {"Pending", "Launching"}:
        return []
    return [drain["node"] for drain in list_partial_drains(command)]


def list_drained(command: JSON) -> list[JSON]:
    """Return those, and the nodes that the command was created to remove."""
    return [*(command["spec"].get("nodes") or ()), *list_partly_drained(command)]


def is_observed(disruption: JSON) -> bool:
    return bool((disruption.get("spec") or {}).get("observed"))


def is_adopted(pool: JSON | None) -> bool:
    """Return whether the pool has both halves of the handover."""
    if pool is None or names.ADOPTED not in get_annotations(pool):
        return False
    return _HANDOVER_BUDGET in pool["spec"]["disruption"]["budgets"]


def list_budgets(pool: JSON) -> list[JSON]:
    """Return the budgets that bind unmoor. A Provisioner has them in an annotation."""
    if pool["kind"] != "NodePool":
        return list(json.loads(get_annotations(pool).get(names.BUDGETS) or "[]"))
    budgets = list(pool["spec"]["disruption"]["budgets"])
    if is_adopted(pool):
        budgets.remove(_HANDOVER_BUDGET)
    return budgets


def list_marks(node: JSON) -> list[str]:
    """Return the keys of the taints, labels and annotations that a command or a wait has set."""
    taints = (taint["key"] for taint in node["spec"].get("taints") or ())
    keys = {*taints, *(node["metadata"].get("labels") or ()), *get_annotations(node)}
    waits = (names.WAITING, names.WAITING_SINCE, names.WAITING_FOR)
    return [key for key in (*COMMAND_MARKS, *waits) if key in keys]


def read_wait_starts(node: JSON) -> dict[str, datetime]:
    """Return the start of each wait by its cause. Releases up to 0.9.0 stored the first start, and
    at most a delay for each cause. The cause is "" if they stored none.
    """
    annotations = get_annotations(node)
    waits = json.loads(annotations.get(names.WAITING_FOR, "{}"))
    if text := annotations.get(names.WAITING_SINCE):
        first = datetime.fromisoformat(text)
        return {cause: first + timedelta(seconds=s) for cause, s in (waits or {"": 0}).items()}
    own = {cause: wait for cause, wait in waits.items() if "askedAt" not in wait}
    return {cause: datetime.fromisoformat(wait["since"]) for cause, wait in own.items()}


def get_status(obj: JSON | None) -> JSON:
    """Return the object's status, or {} if it has none or is gone."""
    return (obj or {}).get("status") or {}


def has_condition(obj: JSON | None, condition: str) -> bool:
    conditions = get_status(obj).get("conditions") or ()
    if obj is not None and obj.get("kind") == "Machine":
        condition = KarpenterApi.V1ALPHA5.condition_type(condition)
    return any((entry["type"], entry["status"]) == (condition, "True") for entry in conditions)


def pdb_selects(pdb: JSON, pod: JSON) -> bool:
    """Return whether the PDB selects the pod. Simulated users' PDBs use only matchLabels."""
    return _selects(pdb, (pdb["spec"].get("selector") or {}).get("matchLabels") or {}, pod)


def _selects(obj: JSON, match_labels: JSON, pod: JSON) -> bool:
    labels = pod["metadata"].get("labels") or {}
    is_same_namespace = obj["metadata"]["namespace"] == pod["metadata"]["namespace"]
    return is_same_namespace and bool(match_labels) and match_labels.items() <= labels.items()
