"""Resolves a pod to its workload, by the table in ``owners``."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Protocol

from msgspec.structs import replace

from unmoor.drain.workloads import owners
from unmoor.drain.workloads.owners import OwnerKind
from unmoor.drain.workloads.workload_health import owner_counts
from unmoor.drain.workloads.workload_health.replicas import Workload
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds, names
from unmoor.model.core.meta import ObjectMeta, OwnerReference
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet, StatefulSet, WorkloadSpec, scale_max_unavailable
from unmoor.model.memo import memoize
from unmoor.model.requirement import parse_int
from unmoor.model.state.snapshot import View


class _Owner(Protocol):
    """An object of any kind that the table reads."""

    @property
    def metadata(self) -> ObjectMeta: ...
    @property
    def spec(self) -> WorkloadSpec: ...


def get_workload(view: View, pod: Pod) -> Workload | None:
    """Return the workload of which the pod is a replica. Jobs, DaemonSets and bare pods have none.

    Pods that run to completion are not counted, since their owner need not replace them.
    """
    owner = pod.metadata.controller
    if owner is None or pod.is_daemon_or_static or owner.qualified_kind == kinds.JOBS.kind:
        return None
    workload = _read_owner(view, pod.namespace, owner)
    if workload.replicas is not None or pod.runs_to_completion:
        return workload
    is_deleted = owners.get_row(workload.kind).is_always_read
    return workload if is_deleted else _count_pods(view, workload)


def resolve_controller(view: View, controller: ReplicaSet | StatefulSet) -> Workload:
    """Return the workload of a controller's pods, of which none may exist."""
    ref = OwnerReference(kinds.object_ref(controller).kind, controller.name, controller.uid)
    return _read_owner(view, controller.namespace, ref)


def _find_object(view: View, namespace: str, ref: OwnerReference) -> _Owner | None:
    """Return the object that a reference names, if the table has its kind and the view has it."""
    resource = owners.get_row(ref.qualified_kind).resource
    found: _Owner | None = view.get(resource, ref.name, namespace) if resource else None
    return found if found is not None and found.metadata.uid == ref.uid else None


@memoize(*owners.RESOURCES)
def _read_owner(view: View, namespace: str, ref: OwnerReference) -> Workload:
    kind, row = ref.qualified_kind, owners.get_row(ref.qualified_kind)
    if (controller := _find_object(view, namespace, ref)) is None:
        return Workload(kind, namespace, ref.name, (ref.uid,), keeps_names=row.keeps_names)
    if parent := controller.metadata.controller:
        is_revision = isinstance(controller, ReplicaSet)
        merge = _merge_revisions if is_revision else _merge_members
        if merged := merge(view, controller, parent):
            return merged
    return _build(row, ref, [controller], controller.spec.desired, _get_own_limit(controller))


def _get_own_limit(owner: _Owner) -> int | None:
    """A ReplicaSet has no ``maxUnavailable``."""
    return getattr(owner.spec, "max_unavailable", None)


def _merge_revisions(view: View, own: _Owner, parent: OwnerReference) -> Workload | None:
    """Return the ReplicaSets of a parent as one workload, or None if this one stands alone.

    Under an unknown parent, they may serve different traffic. But a ReplicaSet of one pod has no
    other replica, so those of the other ReplicaSets are the only ones that may take its place.
    """
    row = owners.get_row(parent.qualified_kind)
    revisions = view.replica_sets_owned_by(parent.uid)
    found = _find_object(view, own.metadata.namespace, parent) if row.has_revisions else None
    if found is None:
        if not (row.has_revisions and row.is_always_read):
            if own.spec.desired > 1:
                return None
            row = owners.REPLICA_SET
        return _build(row, parent, revisions, _estimate_desired(revisions))
    desired = found.spec.desired
    if row.splits_traffic and desired > 1:
        desired = max(desired, sum(revision.spec.desired for revision in revisions))
    workload = _build(row, parent, revisions, desired, _get_own_limit(found))
    return replace(workload, min_ready_s=found.spec.min_ready_seconds)


def _estimate_desired(revisions: Sequence[ReplicaSet]) -> int:
    """Return the replicas of a parent that is not read. It notes them on its ReplicaSets."""
    active = [revision for revision in revisions if revision.spec.desired]
    notes = (r.metadata.annotations.get(key, "") for r in active for key in names.DESIRED_REPLICAS)
    noted = max(filter(None, map(parse_int, notes)), default=0)
    return noted or max((revision.spec.desired for revision in active), default=0)


def _merge_members(view: View, own: _Owner, parent: OwnerReference) -> Workload | None:
    """Some operators give each member of a database a StatefulSet of its own."""
    members = [s for s in view.stateful_sets_owned_by(parent.uid) if s.spec.desired == 1]
    if not members[1:] or all(member.uid != own.metadata.uid for member in members):
        return None
    return _build(owners.STATEFUL_SET, parent, members, len(members))


def _build(
    row: OwnerKind,
    ref: OwnerReference,
    controllers: Sequence[_Owner],
    desired: int,
    max_unavailable: int | None = None,
) -> Workload:
    if max_unavailable is None:
        max_unavailable = scale_max_unavailable(row.max_unavailable, desired)
    active = (controller.spec for controller in controllers if controller.spec.desired)
    return Workload(
        ref.qualified_kind,
        controllers[0].metadata.namespace,
        ref.name,
        controller_uids=tuple(controller.metadata.uid for controller in controllers),
        replicas=sum(controller.spec.desired for controller in controllers),
        desired=desired,
        max_unavailable=max_unavailable,
        min_ready_s=max((spec.min_ready_seconds for spec in active), default=0),
        is_quorum=row.is_quorum,
        can_surge=row.can_surge,
        keeps_names=row.keeps_names,
        splits_traffic=row.splits_traffic,
    )


def list_partners(view: View, workload: Workload) -> Sequence[Workload]:
    """Return the other StatefulSets of this workload's controller, or of its application."""
    return _list_partners(view, workload) if workload.keeps_names else ()


@memoize(*owners.RESOURCES)
def _list_partners(view: View, workload: Workload) -> Sequence[Workload]:
    if (own := view.get(kinds.STATEFUL_SETS, workload.name, workload.namespace)) is None:
        # The StatefulSets of single members are one workload, which has their controller's name.
        members = (
            s for s in view.all(kinds.STATEFUL_SETS).values() if s.uid in workload.controller_uids
        )
        own = next(members, None)
    if own is None or own.uid not in workload.controller_uids:
        return ()
    parent, application = own.metadata.controller, _get_application(own)
    related = (
        *(view.stateful_sets_owned_by(parent.uid) if parent else ()),
        *(_group_by_application(view)[application] if application else ()),
    )
    others = (s for s in related if s.spec.desired and s.uid not in workload.controller_uids)
    return [*dict.fromkeys(resolve_controller(view, other) for other in others)]


def have_same_controller(view: View, workload: Workload, partner: Workload) -> bool:
    """Return False if only their labels relate the two."""
    members = (s for s in view.all(kinds.STATEFUL_SETS).values() if s.metadata.controller)
    uids = (workload.controller_uids[0], partner.controller_uids[0])
    parents = [member.metadata.controller for member in members if member.uid in uids]
    return bool(parents[1:]) and parents[0] == parents[1]


def _get_application(stateful_set: StatefulSet) -> tuple[str, ...] | None:
    """A chart gives all its parts these labels, as that of MongoDB does with the arbiter."""
    values = [stateful_set.metadata.labels.get(key, "") for key in names.APPLICATION_LABELS]
    return (stateful_set.namespace, *values) if all(values) else None


@memoize(kinds.STATEFUL_SETS)
def _group_by_application(view: View) -> dict[tuple[str, ...] | None, list[StatefulSet]]:
    groups = defaultdict(list)
    for stateful_set in view.sorted(kinds.STATEFUL_SETS):
        groups[_get_application(stateful_set)].append(stateful_set)
    return groups


def has_healthy_partners(view: View, pod: Pod) -> bool:
    owner = get_owner(view, pod)
    if not isinstance(owner, StatefulSet):
        return True
    partners = list_partners(view, resolve_controller(view, owner))
    return all(partner.count_serving(view) >= partner.desired for partner in partners)


@memoize(kinds.PODS, kinds.DISRUPTIONS, kinds.NODES)
def _count_pods(view: View, workload: Workload) -> Workload:
    """Take the pods of an owner that is not read for its replicas, or its remembered count."""
    present = owner_counts.count_present(view, *workload.controller_uids)
    return resize(view, workload, max(present, owner_counts.get_remembered(view, workload)))


def resize(view: View, workload: Workload, desired: int) -> Workload:
    """Return a workload whose pods are counted, as it is with this many replicas."""
    row = owners.get_row(workload.kind)
    limit = row.max_unavailable
    volumes = (volume for pod in workload.list_pods(view) for volume in pod.spec.volumes)
    if not any(volume.persistent_volume_claim or volume.ephemeral for volume in volumes):
        limit = row.max_unavailable_without_claims or limit
    return replace(
        workload,
        replicas=desired,
        desired=desired,
        max_unavailable=scale_max_unavailable(limit, desired),
        is_quorum=row.is_quorum,
        is_counted=True,
    )


def is_complete(view: View, pod: Pod) -> bool:
    """Return True only if the pod's owner has all its replicas, and none is in doubt."""
    owner = pod.metadata.controller
    siblings = view.pods_owned_by(owner.uid) if owner and view.has_failed_node else ()
    return has_healthy_pods(view, pod) and not any(
        view.get_failed_node(sibling.node_name) for sibling in siblings
    )


def has_healthy_pods(view: View, pod: Pod) -> bool:
    """Like ``is_complete``, for a caller that checks the nodes of the replicas itself."""
    owner = pod.metadata.controller
    if owner is None:
        return True
    if view.has_shifted_zone or view.count_unready_pods(owner.uid):
        return False
    if view.restarted_pods_owned_by(owner.uid):
        return False
    if view.has_failed_pull and any(map(view.pods_failing_to_pull, pod.images)):
        return False
    count = view.count_pods_owned_by(owner.uid)
    controller = get_owner(view, pod)
    if not isinstance(controller, ReplicaSet | StatefulSet):
        remembered = owner_counts.get_remembered(view, _read_owner(view, pod.namespace, owner))
        return count > 1 and count >= remembered
    if count < controller.spec.desired:
        return False
    if count > 1:
        return True
    if view.replica_sets_over_quota(pod.namespace):
        return False  # Another ReplicaSet could take the quota that its eviction frees.
    # The other replicas may belong to other ReplicaSets or StatefulSets.
    return (_read_owner(view, pod.namespace, owner).replicas or 0) <= 1
