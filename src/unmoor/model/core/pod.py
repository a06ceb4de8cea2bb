"""The Pod type and its predicates (DaemonSet-owned, static, terminal, ...)."""

from datetime import datetime

from unmoor.model import names
from unmoor.model.core import mount_pods
from unmoor.model.core.meta import Object, Struct, TimedCondition, find_condition
from unmoor.model.core.pod_spec import (
    PULL_ERRORS,
    Affinity,
    Container,
    ContainerStatus,
    LocalObjectReference,
    PodExtendedResourceClaimStatus,
    PodResourceClaim,
    PodResourceClaimStatus,
    ResourceRequirements,
    SchedulingGate,
    TopologySpreadConstraint,
    Volume,
)
from unmoor.model.core.taint import Toleration
from unmoor.model.moment import add_seconds

MIN_REPEATED_RESTARTS = 3
_MOVING_OWNER_KINDS = {"ReplicaSet", "ReplicationController", "StatefulSet", "Job"}


class SchedulingGroup(Struct):
    """API reference: v1.PodSchedulingGroup."""

    pod_group_name: str = ""


class PodReadinessGate(Struct):
    """API reference: v1.PodReadinessGate."""

    condition_type: str = ""


class PodSpec(Struct):
    """API reference: v1.PodSpec."""

    node_name: str = ""
    containers: tuple[Container, ...] = ()
    init_containers: tuple[Container, ...] = ()
    resources: ResourceRequirements | None = None
    overhead: dict[str, str | int | float] = {}
    tolerations: tuple[Toleration, ...] = ()
    node_selector: dict[str, str] = {}
    affinity: Affinity | None = None
    topology_spread_constraints: tuple[TopologySpreadConstraint, ...] = ()
    scheduling_gates: tuple[SchedulingGate, ...] = ()
    volumes: tuple[Volume, ...] = ()
    resource_claims: tuple[PodResourceClaim, ...] = ()
    priority: int | None = None
    priority_class_name: str = ""
    termination_grace_period_seconds: int | None = None
    host_network: bool = False
    scheduler_name: str = ""
    restart_policy: str = "Always"
    scheduling_group: SchedulingGroup | None = None
    image_pull_secrets: tuple[LocalObjectReference, ...] = ()
    readiness_gates: tuple[PodReadinessGate, ...] = ()


class PodStatus(Struct):
    """API reference: v1.PodStatus."""

    phase: str = "Pending"
    reason: str = ""
    message: str = ""
    conditions: tuple[TimedCondition, ...] = ()
    start_time: datetime | None = None
    nominated_node_name: str = ""
    container_statuses: tuple[ContainerStatus, ...] = ()
    init_container_statuses: tuple[ContainerStatus, ...] = ()
    resources: ResourceRequirements | None = None
    allocated_resources: dict[str, str | int | float] = {}
    resource_claim_statuses: tuple[PodResourceClaimStatus, ...] = ()
    extended_resource_claim_status: PodExtendedResourceClaimStatus | None = None


class Pod(Object):
    """API reference: v1.Pod."""

    spec: PodSpec = PodSpec()
    status: PodStatus = PodStatus()

    @property
    def node_name(self) -> str:
        return self.spec.node_name

    @property
    def is_gated(self) -> bool:
        return bool(self.spec.scheduling_gates)

    @property
    def is_unschedulable(self) -> bool:
        cond = find_condition(self.status.conditions, "PodScheduled")
        return cond is not None and cond.status == "False" and cond.reason == "Unschedulable"

    @property
    def is_resize_infeasible(self) -> bool:
        condition = find_condition(self.status.conditions, "PodResizePending")
        return condition is not None and condition.reason == "Infeasible"

    @property
    def nominated_to(self) -> str:
        return "" if self.spec.node_name else self.status.nominated_node_name

    @property
    def is_daemon(self) -> bool:
        """Whether a controller runs the pod for its node, so that it never moves to another.

        A custom kind named DaemonSet counts if it ties the pod to its node, as the built-in one
        does. Other controllers declare it with cluster-autoscaler's annotation, which is ignored on
        the pods of workloads that are known to move. A CSI driver's mount pod counts too.
        """
        owner = self.metadata.controller
        kind = owner.kind if owner else ""
        if owner and kind == "DaemonSet" and (owner.qualified_kind == kind or self.pinned_node):
            return True
        if kind in _MOVING_OWNER_KINDS:
            return False
        is_declared = self.metadata.annotations.get(names.DAEMON_SET_POD) == names.TRUE
        return is_declared or self.mount is not None

    @property
    def mount(self) -> mount_pods.Mount | None:
        """What the pod mounts for the other pods of its node, if it is a CSI driver's mount pod."""
        return mount_pods.get_mount(self.metadata)

    @property
    def pinned_node(self) -> str:
        """The node that the pod's affinity requires by name, or ""."""
        affinity = self.spec.affinity.node_affinity if self.spec.affinity else None
        terms = affinity.required.node_selector_terms if affinity and affinity.required else ()
        named = [
            [f.values for f in t.match_fields if f.operator == "In" and f.values] for t in terms
        ]
        return named[0][0][0] if named and all(named) else ""

    @property
    def lacks_daemon_set(self) -> bool:
        """Whether this is a per-node pod that no built-in DaemonSet describes.

        A mount pod is left out, since a new node gets one only together with a user of its volume.
        """
        if not self.is_daemon_or_static or self.mount:
            return False
        owner = self.metadata.controller
        return owner is None or owner.qualified_kind != "DaemonSet"

    @property
    def is_static(self) -> bool:
        if names.MIRROR_POD in self.metadata.annotations:
            return True
        for owner in self.metadata.owner_references:  # This is a hot path.
            if owner.kind == "Node" and owner.qualified_kind == "Node":
                return True
        return False

    @property
    def is_daemon_or_static(self) -> bool:
        """A per-node pod: it exists only as long as its node, and new nodes get their own."""
        return self.is_daemon or self.is_static

    @property
    def is_terminal(self) -> bool:
        return self.status.phase in {"Succeeded", "Failed"}

    @property
    def runs_to_completion(self) -> bool:
        """Whether the pod ends by itself, so that an eviction loses what it has done so far."""
        if self.spec.restart_policy in {"Never", "OnFailure"}:
            return True
        owner = self.metadata.controller
        return owner is not None and owner.kind == "Job"

    @property
    def is_unmanaged(self) -> bool:
        """A bare pod: no controller will create a replacement."""
        return self.metadata.controller is None and not self.is_static

    @property
    def has_surge_marks(self) -> bool:
        """The pod is released, or its ReplicaSet has only just adopted it again."""
        return names.SURGING in self.metadata.labels

    @property
    def is_marked_surplus(self) -> bool:
        """The undo of a surge has lowered the pod's deletion cost."""
        return names.SURGE_DELETION_COST in self.metadata.annotations and not self.is_deleting

    @property
    def has_surge_target(self) -> bool:
        """The pod is a successor that skews a topology spread, so it surges in turn.

        The mark names the pod's UID, so that a copy of it, as in a pod template, moves no pod.
        """
        mark = self.metadata.annotations.get(names.SURGE_TARGET)
        return mark is not None and mark.endswith(f",uid={self.uid}") and not self.is_deleting

    @property
    def is_released(self) -> bool:
        """A surge took the pod from its ReplicaSet, which has created its replacement already."""
        labels = self.metadata.labels
        return names.SURGING in labels and (
            names.POD_TEMPLATE_HASH not in labels or self.metadata.controller is None
        )

    @property
    def is_bare(self) -> bool:
        """Evicting the pod leaves its workload one pod short for good."""
        return self.is_unmanaged and not self.is_released

    @property
    def has_empty_dir(self) -> bool:
        return any(volume.empty_dir is not None for volume in self.spec.volumes)

    @property
    def is_ready(self) -> bool:
        for condition in self.status.conditions:  # This is a hot path.
            if condition.type == "Ready":
                return condition.status == "True"
        return False

    @property
    def ready_changed_at(self) -> datetime | None:
        """When the Ready condition last changed. The times of other conditions are not kept."""
        ready = find_condition(self.status.conditions, "Ready")
        return ready.last_transition_time if isinstance(ready, TimedCondition) else None

    @property
    def restarted_containers(self) -> list[ContainerStatus]:
        """The containers that have restarted repeatedly, without init containers that are done."""
        status = self.status
        statuses = status.container_statuses
        if status.init_container_statuses:
            statuses += tuple(s for s in status.init_container_statuses if not s.state.terminated)
        return [s for s in statuses if s.restart_count >= MIN_REPEATED_RESTARTS]

    @property
    def images(self) -> list[str]:
        return [c.image for c in self.spec.init_containers + self.spec.containers if c.image]

    @property
    def unpulled_images(self) -> list[str]:
        """The images that the kubelet fails to pull, as the spec names them."""
        images: list[str] = []
        for status in self.status.init_container_statuses + self.status.container_statuses:
            if status.state.waiting and status.state.waiting.reason in PULL_ERRORS:
                containers = self.spec.init_containers + self.spec.containers
                images += (c.image for c in containers if c.image and c.name == status.name)
        return images

    @property
    def is_evicted(self) -> bool:
        """Whether the pod is terminating because the Eviction API accepted a request for it."""
        return self.is_deleting and self.has_eviction_condition

    @property
    def has_eviction_condition(self) -> bool:
        """The API server sets it just before it deletes a pod for the Eviction API."""
        target = find_condition(self.status.conditions, "DisruptionTarget")
        return target is not None and target.reason == "EvictionByEvictionAPI"

    @property
    def is_do_not_evict(self) -> bool:
        return self.metadata.annotations.get(names.DO_NOT_EVICT) == names.TRUE

    @property
    def grace_s(self) -> int:
        grace = self.spec.termination_grace_period_seconds
        return 30 if grace is None else max(grace, 0)

    @property
    def gone_by(self) -> datetime | None:
        """When a terminating pod should be gone; deletionTimestamp includes the grace period."""
        return self.metadata.deletion_timestamp

    @property
    def deleted_at(self) -> datetime | None:
        """When the deletion of a terminating pod was requested."""
        grace_s = self.metadata.deletion_grace_period_seconds or 0
        return self.gone_by and add_seconds(self.gone_by, -grace_s)

    @property
    def longest_grace_s(self) -> int:
        return max(self.grace_s, self.metadata.deletion_grace_period_seconds or 0)

    @property
    def stops_by(self) -> datetime | None:
        """The latest time at which a terminating pod stops.

        When a deletion's grace period is shortened, deletionTimestamp is recomputed from the
        original request, but the kubelet counts the shorter period from when it sees the update.
        The pod's own grace period is never exceeded.
        """
        grace_s = self.metadata.deletion_grace_period_seconds
        if self.gone_by is None or grace_s is None or grace_s >= self.grace_s:
            return self.gone_by
        return add_seconds(self.gone_by, self.grace_s - grace_s)

    def is_stuck(self, now: datetime, tolerance_s: float) -> bool:
        gone_by = self.stops_by
        return gone_by is not None and now > add_seconds(gone_by, tolerance_s)
