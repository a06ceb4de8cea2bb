"""Groups pods into equivalence classes: pods with identical scheduling constraints.

All pods of a class have dropped the same number of preferences (the relaxation level). Classes that
differ only in size (container requests and host ports) share a ``PodProfile``. ``gc=False`` keeps
the structs out of the cyclic collector, which would otherwise scan them repeatedly.
"""

from collections.abc import Callable, Container, Hashable, Iterable, Sequence
from contextlib import suppress
from operator import attrgetter

import msgspec

from unmoor.engine.binpacking.instance_types import Amounts, to_array
from unmoor.engine.binpacking.interning import Interner
from unmoor.engine.cluster_state import (
    ClusterState,
    InFlightNodeClaim,
    NodeClaimTemplate,
    StateNode,
)
from unmoor.engine.pods import mounts
from unmoor.engine.pods.affinity_terms import content_key
from unmoor.engine.pods.pod_info import (
    SIZE_FIELDS,
    PodInfo,
    build_base_info,
    max_relaxation,
    with_size,
)
from unmoor.engine.pods.replacement import (
    get_admission_evidence,
    is_same_for_replicas,
    predict_replacement,
)
from unmoor.engine.pods.requests import RequestsCache
from unmoor.engine.pods.volumes import list_mount_pods
from unmoor.engine.reasons import FilterFailures
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.engine.scheduling.pod_signatures import PodSignature
from unmoor.model import resources
from unmoor.model.checkpoints import checkpoint
from unmoor.model.core.mount_pods import Mount
from unmoor.model.core.pod import Pod, PodSpec
from unmoor.model.quantity import QuantityError
from unmoor.model.state.snapshot import View

_IGNORED_FIELDS = frozenset(
    ("node_name", "priority_class_name", "termination_grace_period_seconds")
)
"""Pod spec fields that do not affect where a pod fits."""
_GET_SIZE_FIELDS: Callable[[PodSpec], tuple[object, ...]] = attrgetter(*SIZE_FIELDS)
_GET_OTHER_FIELDS: Callable[[PodSpec], tuple[object, ...]] = attrgetter(
    *(
        name
        for name in PodSpec.__struct_fields__
        if name not in _IGNORED_FIELDS and name not in SIZE_FIELDS
    )
)
_GET_CONTENT: Callable[[Pod], tuple[object, ...]] = attrgetter(
    "__class__",
    *(f"metadata.{name}" for name in ("namespace", "labels", "deletion_timestamp")),
    *(f"spec.{name}" for name in PodSpec.__struct_fields__ if name not in _IGNORED_FIELDS),
)


class PodProfile(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """The data shared by equivalence classes that differ only in pod size.

    ``base_info`` omits the size; ``node_filter_id`` identifies the inputs of the node filters.
    """

    number: int
    base_info: PodInfo
    signature: PodSignature
    node_filter_id: int
    max_relaxation: int


class EquivalenceClass(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """Identical pods at one relaxation level. ``requests`` is ordered by resource column."""

    number: int
    profile_id: int
    pod_info: PodInfo
    signature: PodSignature
    node_filter_id: int
    requests: Amounts
    nonzero_requests: tuple[tuple[int, int], ...]
    """``requests`` as (column, amount) pairs, without zeros."""
    is_too_large: bool
    max_relaxation: int
    failures: FilterFailures
    """Why the pods can run on no node at all, if they are invalid."""
    mount_requests: tuple[tuple[Mount, Amounts], ...]
    """The requests of each mount pod that the volumes need."""

    @property
    def may_fail_after_binding(self) -> bool:
        return any(need.may_fail_after_binding for need in self.pod_info.volumes)

    def get_added_requests(self, mounted: Container[Mount]) -> Amounts:
        """Return the requests of one pod, and of its mount pods that are not ``mounted`` yet."""
        requests = self.requests
        for mount, amounts in self.mount_requests:
            if mount not in mounted:
                requests = requests + amounts
        return requests


class EquivalenceClasses:
    """The equivalence classes and pod signatures. They do not depend on nodes or NodePools."""

    def __init__(
        self,
        view: View,
        columns: Sequence[str],
        usage_cache: PodUsageCache,
        *,
        has_soft_taints: bool,
    ) -> None:
        """``columns`` are the resource names, in array order."""
        self._requests = usage_cache.requests
        self.signatures = usage_cache.get_signatures(view)
        self.view = view
        self.columns = columns
        self.has_soft_taints = has_soft_taints
        self._class_ids: Interner[Hashable] = Interner()
        self._profile_ids: Interner[Hashable] = Interner()
        self._profile_by_class: list[int] = []
        self._by_identity: dict[Hashable, int] = {}
        self._id_by_pod: dict[int, int] = {}
        self.pods: list[Pod] = []
        """The classified pods are kept alive so that their ids are not reused."""
        self._replacements: list[Pod] = []
        """So are their predicted replacements."""
        self._replicas: dict[str, tuple[Pod, int]] = {}
        """One bound pod of each ReplicaSet of the current view with its class id, by owner UID."""
        self._samples: dict[int, Pod] = {}
        """The predicted replacement of one pod of each class."""
        self._classes: dict[tuple[int, int], EquivalenceClass] = {}
        self._profiles: dict[tuple[int, int], PodProfile] = {}
        self._node_filter_ids: Interner[Hashable] = Interner()

    def set_view(self, view: View) -> None:
        """Switch to a view that has the same namespaces, storage and pod templates."""
        if view is not self.view:
            self.view, self._replicas = view, {}

    def get_id(self, pod: Pod) -> int:
        """Return the id of the pod's class, independent of relaxation.

        A bound pod is in the class of its predicted replacement.
        """
        checkpoint()
        class_id = self._id_by_pod.get(id(pod))
        if class_id is None:
            self.pods.append(pod)
            class_id = self._id_by_pod[id(pod)] = self._classify(pod)
        return class_id

    def _classify(self, pod: Pod) -> int:
        """Predict the pod's replacement, unless that is known from an equal replica."""
        owner = pod.metadata.controller
        known = self._replicas.get(owner.uid) if owner else None
        if known and pod.spec.node_name and is_predicted_alike(known[0], pod):
            return known[1]
        replacement = predict_replacement(self.view, pod)
        self._samples.setdefault(class_id := self._intern(replacement), replacement)
        if replacement is not pod:
            self._replacements.append(replacement)
        if owner and is_same_for_replicas(self.view, pod) and not _unique_identity(replacement):
            self._replicas[owner.uid] = pod, class_id
        return class_id

    def _intern(self, pod: Pod) -> int:
        spec = pod.spec
        fields, sizes = (pod.metadata.labels, *_GET_OTHER_FIELDS(spec)), _GET_SIZE_FIELDS(spec)
        # Look up by object id first, which is faster than by content. The pods keep the objects
        # alive, so ids are not reused.
        metadata = (pod.namespace, _unique_identity(pod), pod.is_deleting)
        identity = (*metadata, *map(id, fields))
        profile_id = self._by_identity.get(identity)
        if profile_id is None:
            profile_id = self._by_identity[identity] = self._profile_ids.intern(
                (*metadata, content_key(fields))
            )
        identity = (profile_id, *map(id, sizes))
        class_id = self._by_identity.get(identity)
        if class_id is None:
            class_id = self._by_identity[identity] = self._class_ids.intern(
                (profile_id, content_key(sizes))
            )
            if class_id == len(self._profile_by_class):
                self._profile_by_class.append(profile_id)
        return class_id

    def get(self, pod: Pod, relaxation: int) -> EquivalenceClass:
        """Return the class of a pod after ``relaxation`` preferences are dropped."""
        key = (self.get_id(pod), relaxation)
        pod_class = self._classes.get(key)
        if pod_class is None:
            pod_class = self._classes[key] = self._build_class(pod, relaxation)
        return pod_class

    def _build_class(self, pod: Pod, relaxation: int) -> EquivalenceClass:
        profile = self._get_profile(pod, relaxation)
        info = with_size(profile.base_info, self._samples[self.get_id(pod)], self._requests)
        limit = resources.MAX_AMOUNT
        requests = to_array([info.requests], self.columns)[0]
        return EquivalenceClass(
            number=len(self._classes),
            profile_id=profile.number,
            pod_info=info,
            signature=profile.signature,
            node_filter_id=profile.node_filter_id,
            requests=requests,
            nonzero_requests=tuple(
                (column, amount) for column, amount in enumerate(requests.tolist()) if amount > 0
            ),
            is_too_large=any(amount >= limit for amount in info.requests.values()),
            max_relaxation=profile.max_relaxation,
            failures=filters.prefilter_pod(info),
            mount_requests=tuple(
                (mount, to_array([dict(size)], self.columns)[0])
                for mount, size in list_mount_pods(info.volumes)
            ),
        )

    def _get_profile(self, pod: Pod, relaxation: int) -> PodProfile:
        key = (self._profile_by_class[self.get_id(pod)], relaxation)
        profile = self._profiles.get(key)
        if profile is None:
            base_info = build_base_info(
                self._samples[self.get_id(pod)],
                self.view,
                relaxation,
                has_soft_taints=self.has_soft_taints,
            )
            profile = self._profiles[key] = PodProfile(
                number=len(self._profiles),
                base_info=base_info,
                max_relaxation=max_relaxation(pod, has_soft_taints=self.has_soft_taints),
                signature=self.signatures.for_pod(pod, self.view),
                node_filter_id=self._node_filter_ids.intern(
                    content_key(filters.pod_filter_inputs(base_info))
                ),
            )
        return profile

    def get_signature_ids(self, state_node: StateNode) -> list[int]:
        return self.signatures.for_node(state_node, self.view)


def is_predicted_alike(replica: Pod, other: Pod) -> bool:
    is_equal = _GET_CONTENT(replica) == _GET_CONTENT(other)
    return is_equal and get_admission_evidence(replica) == get_admission_evidence(other)


def _unique_identity(pod: Pod) -> tuple[str, str, bool] | None:
    """Return a key that gives the pod a class of its own, or None if it can share one.

    A pod with an ephemeral volume differs even from earlier pods of the same name. A nominated pod
    differs because it may use the capacity that is reserved for it.
    """
    volumes = pod.spec.volumes
    is_unique = (volumes and any(volume.ephemeral is not None for volume in volumes)) or (
        pod.status.nominated_node_name and not pod.node_name
    )
    return (pod.name, pod.uid, bool(pod.node_name)) if is_unique else None


def collect_resource_names(
    state: ClusterState, pods: Iterable[Pod], requests_cache: RequestsCache
) -> tuple[str, ...]:
    """Return every requested resource name, sorted. Adds ``pods`` to ``requests_cache``."""
    for pod in pods:
        with suppress(QuantityError):
            requests_cache.get(pod)
    resource_names = {resources.CPU, resources.MEMORY, resources.PODS} | requests_cache.names
    resource_names.update(n for size in mounts.get_sizes(state.view).values() for n, _ in size)
    bases: list[NodeClaimTemplate | InFlightNodeClaim] = [*state.templates, *state.in_flight]
    for base in bases:
        resource_names |= base.daemon_overhead.keys()
    return tuple(sorted(resource_names))
