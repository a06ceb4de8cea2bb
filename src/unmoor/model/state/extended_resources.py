"""Extended resources, such as ``nvidia.com/gpu``, that a DRA driver serves without a device plugin.

kube-scheduler turns such a request into a claim on the DeviceClass that names the resource. The
resource never appears in the node's allocatable.

A replacement's NodeClaim must therefore not request it, or Karpenter would never initialize the
node. If Karpenter has requested it, repair sees no fault in that while a pod on the node has its
device.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress

from unmoor.model import kinds, resources
from unmoor.model.core.devices import DeviceClaim, DeviceClass, DeviceRequest, ExactDeviceRequest
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.device_index import get_selection
from unmoor.model.quantity import QuantityError
from unmoor.model.state.snapshot import View

_IMPLICIT_PREFIX = "deviceclass.resource.kubernetes.io/"


def get_classes(view: View) -> dict[str, DeviceClass]:
    """Return the DeviceClass of each extended resource. The newest one wins, then the first."""

    def get_rank(item: DeviceClass) -> tuple[float, str]:
        created = item.metadata.creation_timestamp
        return (-created.timestamp() if created else 0.0, item.name)

    classes = sorted(view.all(kinds.DEVICE_CLASSES).values(), key=get_rank, reverse=True)
    named = {c.spec.extended_resource_name: c for c in classes if c.spec.extended_resource_name}
    return named | {_IMPLICIT_PREFIX + c.name: c for c in classes}


def list_served(view: View, pod: Pod) -> tuple[str, ...]:
    """Return the extended resources that a pod gets, or would get, from a DRA driver.

    A pending pod is expected to get one from a device plugin if a node that it selects has it.
    """
    if pod.node_name:
        status = pod.status.extended_resource_claim_status
        return tuple(sorted({m.resource_name for m in status.request_mappings})) if status else ()
    if not view.all(kinds.DEVICE_CLASSES):
        return ()
    nodes, selector = view.all(kinds.NODES).values(), pod.spec.node_selector.items()
    return tuple(
        name
        for name in sorted(get_classes(view))
        if count_requested(pod, name)
        and not any(has_plugin(n, name) and selector <= n.metadata.labels.items() for n in nodes)
    )


def build_claim(view: View, pod: Pod, served: Iterable[str]) -> DeviceClaim:
    """Return the claim that kube-scheduler would create for a pending pod."""
    classes = {name: item.name for name, item in get_classes(view).items()}
    requests = (
        ExactDeviceRequest(
            device_class_name=classes.get(name, name), count=count_requested(pod, name)
        )
        for name in served
    )
    return DeviceClaim(requests=tuple(DeviceRequest(exactly=request) for request in requests))


def list_published(view: View, amounts: Mapping[str, object]) -> list[str]:
    """Return the extended resources that the DRA devices in a node's allocatable serve."""
    requests = view.device_index.requests
    return [
        name
        for name, device_class in get_classes(view).items()
        if (needed := requests.get(get_selection(device_class))) and all(map(amounts.get, needed))
    ]


def list_substituted(view: View, node: Node, pods: Iterable[Pod]) -> list[str]:
    """Return the resources that these pods do not need, since the node serves them the other way.

    They are the extended resources of its DRA devices, and the DRA devices of its device plugins.
    """
    substituted = list_published(view, node.status.allocatable)
    if all(claim.extended_resources for pod in pods for claim in pod.spec.resource_claims):
        for name, device_class in get_classes(view).items():
            if has_plugin(node, name):
                substituted += view.device_index.requests.get(get_selection(device_class), ())
    return substituted


def has_plugin(node: Node, name: str) -> bool:
    return node.status.allocatable.get(name, 0) not in {0, "0"}


def count_requested(pod: Pod, name: str) -> int:
    running, initial = 0, 0
    for container in (*pod.spec.containers, *pod.spec.init_containers):
        declared, count = container.resources, 0
        with suppress(QuantityError):  # The engine reports it.
            amount = declared.requests.get(name, declared.limits.get(name))
            count = 0 if amount is None else max(resources.parse_amount(name, amount), 0)
        if container in pod.spec.containers or container.restart_policy == "Always":
            running += count
        else:
            initial = max(initial, count)
    return max(running, initial)
