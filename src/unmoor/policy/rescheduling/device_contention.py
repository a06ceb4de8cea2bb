"""Finds a moved pod whose devices another moved pod may take first.

Counting shows that the claims on a node can all be satisfied. kube-scheduler, however, gives each
claim the first free device that it accepts, which may be the only one that a later claim accepts.
"""

from collections import Counter
from collections.abc import Iterable, Iterator

from unmoor.engine.results import SchedulingResult
from unmoor.model import names, resources
from unmoor.model.core.devices import Device
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import DeviceNeed, ResolvedClaim
from unmoor.model.device_resources import count_devices, only_devices
from unmoor.model.kinds import NODES, PODS
from unmoor.model.message import Message
from unmoor.model.state import node_devices
from unmoor.model.state.device_claims import follow_pool
from unmoor.model.state.snapshot import View


def explain_contention(view: View, plan: SchedulingResult) -> Message | None:
    """Return why a pod may find no device on the node that it is planned for, or None."""
    for node, pods in _group_needs(view, plan).items():
        examples = {needs: key for key, needs in pods.items()}
        if len(examples) <= 1:
            continue
        for place, devices in _list_devices(view, plan, node):
            published = [set(view.device_index.list_resources(*device)) for device in devices]
            if not published:
                continue
            for last in examples.values():
                free = list(published)
                for need in (need for key in pods if key != last for need in pods[key]):
                    _take(free, need)
                if not all(_take(free, need) for need in pods[last]):
                    return Message(
                        f"pod {'/'.join(last)} may stay Pending, because another moved pod may get "
                        f"the devices that it selects on {place}",
                        "narrow the other pod's selectors",
                    )
    return None


def _group_needs(
    view: View, plan: SchedulingResult
) -> dict[str, dict[Key, tuple[DeviceNeed, ...]]]:
    """Return the devices that the moved pods need, by planned node and pod."""
    by_node: dict[str, dict[Key, tuple[DeviceNeed, ...]]] = {}
    if not view.device_index.requests:
        return by_node
    for key, node in sorted(plan.placements.items()):
        if (pod := view.all(PODS).get(key)) and (needs := _list_needs(follow_pool(view, pod))):
            by_node.setdefault(node, {})[key] = needs
    return by_node


def _list_devices(
    view: View, plan: SchedulingResult, target: str
) -> Iterator[tuple[str, Iterable[tuple[str, Device]]]]:
    """Yield each node that the target may be, with its free devices in their published order.

    A new node is expected to publish them as the largest node of its pool and type does.
    """
    if (new := next((c for c in plan.node_claims if c.name == target), None)) is None:
        yield f"node {target}", node_devices.list_free(view, target)
        return
    nodes = [n for n in view.sorted(NODES) if n.node_pool_name == new.node_pool]
    nodes.sort(key=lambda node: count_devices(node.status.allocatable))
    by_type = {node.metadata.labels.get(names.INSTANCE_TYPE): node.name for node in nodes}
    for name in filter(by_type.__contains__, new.instance_types):
        devices = [*node_devices.list_free(view, by_type[name], is_empty=True)]
        counts = Counter(r for device in devices for r in view.device_index.list_resources(*device))
        if resources.fits(only_devices(new.requests), counts):  # Otherwise, it has lost devices.
            yield f"a new {name} node", devices


def _list_needs(pod: Pod) -> tuple[DeviceNeed, ...]:
    """Return the narrowest request first, since the requests of one pod are allocated together."""
    claims = (claim for claim in pod.spec.resource_claims if isinstance(claim, ResolvedClaim))
    needs = (need for claim in claims for need in claim.needs)
    return tuple(sorted(needs, key=lambda need: -len(need.resources)))


def _take(free: list[set[str]], need: DeviceNeed) -> bool:
    """Remove the first devices that a request accepts, and return whether there were enough."""
    taken = [device for device in free if device.issuperset(need.resources)][: need.count]
    for device in taken:
        free.remove(device)
    return len(taken) == need.count
