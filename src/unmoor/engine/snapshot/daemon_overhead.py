"""DaemonSet overhead: the resources that DaemonSet pods need on each matching node.

Requests and tolerations come from the newest live pod, since admission may have changed the
template (LimitRange defaults, tolerations). If the template is newer than that pod, the larger
of each request counts. Node affinity comes from the template, since the DaemonSet controller
replaces it on each pod. A DaemonSet with an invalid quantity or selector is ignored. The overhead
is reserved whether or not it fits.

Other per-node pods count like a DaemonSet that is inferred from them (see ``per_node_pods``).
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from unmoor.engine.cluster_state import StateNode
from unmoor.engine.pods.exclusive_resources import ExclusiveResource, get_exclusive_resources
from unmoor.engine.pods.pod_info import build_alternatives
from unmoor.engine.pods.replacement import merge_sizes
from unmoor.engine.pods.requests import pod_requests, pod_usage
from unmoor.engine.snapshot import per_node_pods
from unmoor.engine.snapshot.per_node_pods import InferredDaemon, get_creation_key
from unmoor.model import names, resources
from unmoor.model.core import taint
from unmoor.model.core.label_selector import SelectorError
from unmoor.model.core.node import Node
from unmoor.model.core.node_selector import NodeSelector
from unmoor.model.core.pod import Pod, PodSpec
from unmoor.model.core.taint import Taint, Toleration
from unmoor.model.core.workload import DAEMON_TOLERATIONS, DaemonSet
from unmoor.model.kinds import DAEMON_SETS, NODES
from unmoor.model.moment import MIN_TIME
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import Requirements
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View


class DaemonSetInfo(msgspec.Struct, frozen=True):
    """One DaemonSet's requests and node constraints.

    ``selector`` and ``affinity`` match existing nodes, and ``alternatives`` future ones.
    ``size_fields`` are the spec fields that ``requests`` was computed from. If ``is_inferred``,
    there is no DaemonSet object, and ``uid`` is the group of its pods.
    """

    uid: str
    size_fields: tuple[object, ...]
    requests: Resources
    tolerations: tuple[Toleration, ...]
    selector: dict[str, str]
    affinity: NodeSelector | None
    alternatives: tuple[Requirements, ...]
    exclusive_resources: tuple[ExclusiveResource, ...] = ()
    is_inferred: bool = False

    @property
    def label_keys(self) -> set[str]:
        """The node labels that it selects by."""
        return {key for alternative in self.alternatives for key in alternative.by_key}

    def matches_node(self, name: str, labels: Mapping[str, str]) -> bool:
        """Check whether a node with this name and labels gets a pod, ignoring taints."""
        for key, value in self.selector.items():
            if labels.get(key) != value:
                return False
        try:
            return self.affinity is None or self.affinity.matches(labels, name)
        except SelectorError:
            return False

    def is_compatible(self, requirements: Requirements) -> bool:
        """Check whether a node with ``requirements`` may get a pod, ignoring taints.

        Well-known labels that the requirements omit may have any value.
        """
        well_known = names.PROVIDER_LABELS
        return any(
            requirements.is_compatible(alt, undefined=well_known) for alt in self.alternatives
        )


DaemonSamples = tuple[tuple[DaemonSetInfo, tuple[Pod, ...]], ...]


def list_missing_pods(samples: DaemonSamples, node: Node, present: Iterable[Pod]) -> Iterator[Pod]:
    """Yield the pods of which a new node gets copies, in addition to those ``present``."""
    covered = {uid for pod in present for uid in daemon_set_uids(pod)}
    labels, taints = node.metadata.labels, node.spec.taints
    for info, pods in samples:
        if info.uid not in covered and matching_daemon_sets((info,), node.name, labels, taints):
            yield from pods


class DaemonSetTracker:
    """Tracks DaemonSets across views. Discard it after an exception."""

    def __init__(self, view: View) -> None:
        self.all: tuple[DaemonSetInfo, ...]
        """The DaemonSets not being deleted, sorted by namespace and name, then inferred ones."""
        self._read_all(view)

    def _read_all(self, view: View) -> None:
        self._owners = view.sorted(DAEMON_SETS)
        self._newest = {owner.uid: _newest(view.pods_owned_by(owner.uid)) for owner in self._owners}
        self._inferred = tuple(per_node_pods.infer_daemons(view))
        self._has_other_pods = bool(view.pods_without_daemon_set())
        self._rebuild()

    def _rebuild(self) -> None:
        samples = [(o, _predict_pod(o, self._newest[o.uid])) for o in self._owners]
        entries: list[tuple[DaemonSetInfo | None, tuple[Pod, ...]]]
        entries = [(_build_info(owner, pod), (pod,) if pod else ()) for owner, pod in samples]
        entries += [(_build_inferred_info(daemon), daemon.pods) for daemon in self._inferred]
        self.samples = tuple((info, pods) for info, pods in entries if info is not None)
        """Each DaemonSet with the pods that a new node gets copies of; none if it has no pod."""
        self.all = tuple(info for info, _ in self.samples)

    def list_missing_pods(self, node: Node, present: Iterable[Pod]) -> Iterator[Pod]:
        return list_missing_pods(self.samples, node, present)

    def update(
        self, last: View, view: View, old_pods: Sequence[Pod], new_pods: Sequence[Pod]
    ) -> None:
        """Advance from ``last`` to ``view``, given both versions of every changed pod."""
        owners = view.changed_since(last, DAEMON_SETS)
        nodes = view.changed_since(last, NODES) if self._has_other_pods else ()
        has_changed = any(keys is None or keys for keys in (owners, nodes))
        if has_changed or any(pod.lacks_daemon_set for pod in (*old_pods, *new_pods)):
            self._read_all(view)
            return
        before = dict(self._newest)
        for pod in old_pods:
            for uid in self._owner_uids(pod):
                if self._newest[uid] is pod:
                    self._newest[uid] = _newest(view.pods_owned_by(uid))
        for pod in new_pods:
            for uid in self._owner_uids(pod):
                newest = self._newest[uid]
                if _is_live(pod) and (
                    newest is None or get_creation_key(pod) > get_creation_key(newest)
                ):
                    self._newest[uid] = pod
        if any(self._newest[uid] is not pod for uid, pod in before.items()):
            self._rebuild()

    def _owner_uids(self, pod: Pod) -> list[str]:
        references = pod.metadata.owner_references
        return [reference.uid for reference in references if reference.uid in self._newest]


def _newest(pods: tuple[Pod, ...]) -> Pod | None:
    """Return the newest live pod; ties go to the last by name."""
    newest, newest_at = None, MIN_TIME
    for pod in pods:
        if not _is_live(pod):
            continue
        created = pod.metadata.creation_timestamp or MIN_TIME
        if created >= newest_at:  # The pods are sorted by name.
            newest, newest_at = pod, created
    return newest


def _is_live(pod: Pod) -> bool:
    return pod.metadata.deletion_timestamp is None and not pod.is_terminal


def _predict_pod(owner: DaemonSet, newest: Pod | None) -> Pod | None:
    """Return the newest pod, with the size of the template if that has been changed since."""
    current = owner.metadata.annotations.get(names.TEMPLATE_GENERATION)
    if newest is None or current is None:
        return newest
    if newest.metadata.labels.get(names.POD_TEMPLATE_GENERATION, current) == current:
        return newest
    return msgspec.structs.replace(newest, spec=merge_sizes(newest.spec, owner.spec.template.spec))


def _build_inferred_info(daemon: InferredDaemon) -> DaemonSetInfo | None:
    first, terms = daemon.pods[0], daemon.affinity.node_selector_terms
    selector = per_node_pods.get_selector(first)
    try:
        requests = resources.total(map(pod_requests, daemon.pods))
    except QuantityError:
        return None
    return DaemonSetInfo(
        uid=daemon.group,
        size_fields=_size_fields(first.spec),
        requests=requests,
        tolerations=per_node_pods.get_tolerations(first),
        selector=selector,
        affinity=daemon.affinity,
        alternatives=build_alternatives(selector, terms, None, ())[0],
        exclusive_resources=tuple(r for pod in daemon.pods for r in get_exclusive_resources(pod)),
        is_inferred=True,
    )


def _build_info(owner: DaemonSet, newest: Pod | None) -> DaemonSetInfo | None:
    if owner.is_deleting:
        return None
    template = owner.spec.template.spec
    spec = template if newest is None else newest.spec
    node_affinity = template.affinity.node_affinity if template.affinity is not None else None
    affinity = node_affinity.required if node_affinity is not None else None
    terms = affinity.node_selector_terms if affinity is not None else None
    try:
        requests = pod_requests(Pod(spec=spec))
    except QuantityError:
        return None
    return DaemonSetInfo(
        uid=owner.uid,
        size_fields=_size_fields(spec),
        requests=requests,
        tolerations=(*spec.tolerations, *DAEMON_TOLERATIONS),
        selector=spec.node_selector,
        affinity=affinity,
        alternatives=build_alternatives(spec.node_selector, terms, None, ())[0],
        exclusive_resources=get_exclusive_resources(Pod(spec=spec)),
    )


def compute_overhead(
    daemons: Iterable[DaemonSetInfo], requirements: Requirements, taints: tuple[Taint, ...]
) -> tuple[dict[str, int], tuple[ExclusiveResource, ...]]:
    """Return the DaemonSet requests and exclusive resources on a future node."""
    matching = [
        ds
        for ds in daemons
        if taint.tolerates_all(ds.tolerations, taints) and ds.is_compatible(requirements)
    ]
    return resources.total(ds.requests for ds in matching), _all_exclusive_resources(matching)


def matching_daemon_sets(
    daemons: Iterable[DaemonSetInfo],
    name: str,
    labels: Mapping[str, str],
    taints: tuple[Taint, ...],
) -> tuple[DaemonSetInfo, ...]:
    return tuple(
        ds
        for ds in daemons
        if taint.tolerates_all(ds.tolerations, taints) and ds.matches_node(name, labels)
    )


def missing_daemon_requests(
    daemons: Iterable[DaemonSetInfo], pods: Iterable[Pod]
) -> dict[str, int]:
    """Return the DaemonSet requests that the node's ``pods`` do not cover yet.

    Each DaemonSet is counted separately, so an oversized pod of one does not offset another. A pod
    with unparsable quantities is assumed to cover its DaemonSet's requests.
    """
    by_owner: dict[str, list[Pod]] = {}
    for pod in pods:
        for uid in daemon_set_uids(pod):
            by_owner.setdefault(uid, []).append(pod)
    shortfalls = (_missing_requests(daemon, by_owner.get(daemon.uid, [])) for daemon in daemons)
    missing = [shortfall for shortfall in shortfalls if shortfall]
    if not missing:  # The common case.
        return {}
    return {key: amount for key, amount in resources.total(missing).items() if amount > 0}


def missing_daemon_exclusive_resources(
    daemons: Iterable[DaemonSetInfo], pods: Iterable[Pod]
) -> tuple[ExclusiveResource, ...]:
    """Return the exclusive resources of the DaemonSets that have no pod among ``pods``."""
    with_exclusive = [daemon for daemon in daemons if daemon.exclusive_resources]
    if not with_exclusive:  # The common case.
        return ()
    present = {uid for pod in pods for uid in daemon_set_uids(pod)}
    return _all_exclusive_resources(ds for ds in with_exclusive if ds.uid not in present)


def _all_exclusive_resources(daemons: Iterable[DaemonSetInfo]) -> tuple[ExclusiveResource, ...]:
    return tuple(resource for daemon in daemons for resource in daemon.exclusive_resources)


def with_final_labels(
    node: StateNode, daemons: Iterable[DaemonSetInfo], labels: Mapping[str, str]
) -> StateNode:
    """Reserve capacity on a starting node for the DaemonSets that match once it has ``labels``."""
    matching = matching_daemon_sets(daemons, node.name, {**labels, **node.labels}, node.taints)
    return msgspec.structs.replace(
        node,
        daemon_reserved=missing_daemon_requests(matching, node.pods),
        exclusive_resources=missing_daemon_exclusive_resources(matching, node.pods),
    )


def daemon_set_uids(pod: Pod) -> tuple[str, ...]:
    """Return the UIDs of the pod's controlling DaemonSets, normally at most one."""
    if pod.lacks_daemon_set:
        return (per_node_pods.get_group(pod),)
    uids: tuple[str, ...] = ()
    for reference in pod.metadata.owner_references:
        if reference.qualified_kind == DAEMON_SETS.kind and reference.controller:
            uids += (reference.uid,)
    return uids


def _missing_requests(daemon: DaemonSetInfo, pods: list[Pod]) -> Resources:
    if not pods:
        return daemon.requests
    if _size_fields(pods[0].spec) == daemon.size_fields:  # The common case.
        return {}
    try:
        used = resources.total(pod_usage(pod) for pod in pods)
    except QuantityError:
        return {}
    missing = resources.subtract(daemon.requests, used)
    return {name: max(amount, 0) for name, amount in missing.items()}


def _size_fields(spec: PodSpec) -> tuple[object, ...]:
    return (spec.containers, spec.init_containers, spec.overhead, spec.resources)
