"""Finds the gang that a pod belongs to. A group that needs only one member is no gang."""

from collections import defaultdict
from typing import NamedTuple

from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds, names
from unmoor.model.core.pod import Pod
from unmoor.model.memo import memoize
from unmoor.model.pod_group import CoschedulingPodGroup, PodGroup
from unmoor.model.requirement import parse_int
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text

_SCHEDULING_GROUP = "spec.schedulingGroup"
_POD_GROUP_KEYS = (_SCHEDULING_GROUP, names.COSCHEDULING_GROUP, names.VOLCANO_GROUP)


class Gang(NamedTuple):
    """Pods that work only together. ``key`` is the label or field that names the gang."""

    namespace: str
    key: str
    name: str

    def __str__(self) -> str:
        return f"gang {self.namespace}/{truncate_text(self.name)}"


def get_group(pod: Pod) -> Gang | None:
    """Return the group that the pod names, which may turn out to be no gang."""
    meta = pod.metadata
    group = pod.spec.scheduling_group
    for key in names.GANG_LABELS:
        if name := meta.labels.get(key):
            return Gang(meta.namespace, key, name)
    if group is not None and group.pod_group_name:
        return Gang(meta.namespace, _SCHEDULING_GROUP, group.pod_group_name)
    name = meta.annotations.get(names.VOLCANO_GROUP)
    return Gang(meta.namespace, names.VOLCANO_GROUP, name) if name else None


def names_pod_group(pod: Pod) -> bool:
    return (group := get_group(pod)) is not None and group.key in _POD_GROUP_KEYS


def get_gang(view: View, pod: Pod) -> Gang | None:
    """Return the pod's gang. A group whose size is unknown counts as a gang."""
    if (group := get_group(pod)) is None or group.key not in _POD_GROUP_KEYS:
        return group
    if (found := _find_pod_group(view, group)) is not None:
        return group if found.is_gang else None
    return None if _is_automatic_group_of_one(view, pod, group) else group


def list_members(view: View, pod: Pod) -> tuple[Pod, ...]:
    """Return the unfinished pods of the pod's gang, whatever their owners, or none without one."""
    gang = get_gang(view, pod)
    return _index_groups(view).get(gang, ()) if gang else ()


@memoize(kinds.PODS)
def _index_groups(view: View) -> dict[Gang, tuple[Pod, ...]]:
    members = defaultdict[Gang, list[Pod]](list)
    for pod in view.all(kinds.PODS).values():
        if not pod.is_terminal and (group := get_group(pod)):
            members[group].append(pod)
    return {group: tuple(sorted(pods, key=lambda p: p.key)) for group, pods in members.items()}


def is_one_gang(view: View, pod: Pod) -> bool:
    """Return whether the pod is in a gang, and its owner has no pods outside that gang."""
    if (gang := get_gang(view, pod)) is None:
        return False
    owned = view.pods_owned_by((pod.metadata.controller or pod).uid)
    return all(get_group(other) == gang for other in owned if not other.is_terminal)


def find_replica(view: View, pod: Pod) -> Pod | None:
    """Return the pod that stands for this one's gang in a workload of several gangs.

    That is the pod itself if its owner has other gangs too, and the leader for a worker.
    """
    members = list_members(view, pod)
    by_owner = {m.metadata.controller: m for m in (*members, pod) if members and not m.is_deleting}
    own_first = sorted(by_owner.values(), key=lambda member: member is not pod)
    return next((member for member in own_first if not is_one_gang(view, member)), None)


def _find_pod_group(view: View, group: Gang) -> PodGroup | CoschedulingPodGroup | None:
    if group.key == _SCHEDULING_GROUP:
        return view.get(kinds.POD_GROUPS, group.name, group.namespace)
    if group.key == names.VOLCANO_GROUP:
        return view.get(kinds.VOLCANO_POD_GROUPS, group.name, group.namespace)
    return view.get(kinds.COSCHEDULING_POD_GROUPS, group.name, group.namespace)


def _is_automatic_group_of_one(view: View, pod: Pod, group: Gang) -> bool:
    """Volcano gives any workload a PodGroup, which needs one pod unless it is annotated."""
    if (owner := get_owner(view, pod)) is None or group.name != f"podgroup-{owner.uid}":
        return False
    sizes = (obj.metadata.annotations.get(names.VOLCANO_MIN_MEMBER, "1") for obj in (pod, owner))
    return all(parse_int(size) == 1 for size in sizes)
