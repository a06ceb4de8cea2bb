"""Resolves resource claims into requests of pods, and ResourceSlices into resources of nodes.

The store applies the results to its pods and nodes, so every simulation counts devices like any
other resource. A claim that cannot be simulated gets a problem, and its pod fits nowhere else.

A claim is simulated if it comes unchanged from a template, has one consumer, and requests a number
of whole devices of its node with ``exactly``. Static MIG devices count as whole ones. A device
counts only while all ResourceSlices of its pool's newest generation exist. The claims of DaemonSet
pods keep no node, but without access to ``resource.k8s.io``, every other claim does.

The slices of a broken node may vanish. If no known device then satisfies a claim, its pod needs as
many devices of the same driver as it holds, on a node of the same instance type.
"""

from collections import Counter
from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.model import device_resources, kinds, names, resources
from unmoor.model.core.devices import EXACT_COUNT, AllocatedDevice, DeviceClaim, ResourceClaim
from unmoor.model.core.meta import Object
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import DeviceNeed, PodResourceClaim, ResolvedClaim
from unmoor.model.device_index import Selection, get_selection
from unmoor.model.device_selectors import find_syntax_error
from unmoor.model.message import Message
from unmoor.model.state import extended_resources, node_devices
from unmoor.model.state.expected_devices import get_pool_devices
from unmoor.model.state.snapshot import View

_ACCESS = "add it to the input, or grant list and watch on"


class _NotSimulatedError(Exception):
    """Says why a claim cannot be counted, and what to do about it."""

    def __init__(self, cause: str, remedy: str) -> None:
        self.message = Message(cause, remedy)
        super().__init__(str(self.message))


class _UnsupportedError(_NotSimulatedError):
    """A claim uses a feature that is not simulated. ``alternative`` avoids that feature."""

    def __init__(self, usage: str, alternative: str, *, is_pending: bool = False) -> None:
        by_hand = "start a node for the pod yourself" if is_pending else "move the pod yourself"
        super().__init__(f"{usage}, which is not simulated", f"{by_hand}, or {alternative}")


class _UnpublishedError(_NotSimulatedError):
    """A claim holds a device that its driver does not publish in a complete pool."""


def resolve_pod(view: View, pod: Pod) -> Pod:
    """Return the pod with a ``ResolvedClaim`` for each claim; the same object if it has them."""
    entries = [entry for entry in pod.spec.resource_claims if not entry.extended_resources]
    if served := extended_resources.list_served(view, pod):
        entries.append(ResolvedClaim(name=", ".join(served), served=served))
    claims = tuple(_resolve(view, pod, entry) for entry in entries)
    if claims == pod.spec.resource_claims:
        return pod
    return replace(pod, spec=replace(pod.spec, resource_claims=claims))


def resolve_node(view: View, node: Node) -> Node:
    """Return the node with its devices as allocatable resources; the same object if it has them.

    They are the free devices and those that its pods request. Others are in use for good.
    """
    claims = node_devices.list_claims(view, node.name)
    amounts: Counter[str] = Counter()
    for _, entry in claims:
        amounts.update(dict(entry.devices))
    # Any device may belong to a claim that has not been seen.
    if all(node_devices.find_allocated(view, pod, entry) for pod, entry in claims):
        for driver, device in node_devices.list_free(view, node.name):
            amounts.update(view.device_index.list_resources(driver, device))
    if any(entry.extended_resources for _, entry in claims):
        amounts[device_resources.SERVES_EXTENDED] = 0
    allocatable = device_resources.without_devices(node.status.allocatable) | dict(amounts)
    if allocatable == node.status.allocatable:
        return node
    return replace(node, status=replace(node.status, allocatable=allocatable))


def follow_pool(view: View, pod: Pod) -> Pod:
    """Return a bound pod with its extended resources served as on a new node of its pool.

    That differs from its own node while the pool changes from a device plugin to DRA, or back.
    """
    node = view.node(pod.node_name) if view.all(kinds.DEVICE_CLASSES) else None
    devices = get_pool_devices(view).get(node.node_pool_name) if node else None
    if devices is None or not devices.extended or pod.is_daemon_or_static:
        return pod
    own = {name for entry in pod.spec.resource_claims for name in entry.extended_resources}
    served = tuple(
        name
        for name in sorted(own | devices.extended.keys())
        if devices.extended.get(name, True) and extended_resources.count_requested(pod, name)
    )
    if own == set(served):
        return pod
    claims = [entry for entry in pod.spec.resource_claims if not entry.extended_resources]
    if served:
        unbound = replace(pod, spec=replace(pod.spec, node_name=""))
        claims.append(_resolve(view, unbound, ResolvedClaim(name=", ".join(served), served=served)))
    return replace(pod, spec=replace(pod.spec, resource_claims=tuple(claims)))


def pin_instance_type(pod: Pod) -> Pod:
    """Return the pod with a node selector for the only type that is known to have its devices."""
    for entry in pod.spec.resource_claims:
        if isinstance(entry, ResolvedClaim) and entry.instance_type:
            selector = pod.spec.node_selector | {names.INSTANCE_TYPE: entry.instance_type}
            return replace(pod, spec=replace(pod.spec, node_selector=selector))
    return pod


def unresolve(obj: Object) -> Object:
    """Return a stored object without what the store has added to it."""
    if isinstance(obj, Node):
        allocatable = device_resources.without_devices(obj.status.allocatable)
        return replace(obj, status=replace(obj.status, allocatable=allocatable))
    if isinstance(obj, Pod) and obj.spec.resource_claims:
        claims = tuple(
            PodResourceClaim(**{key: getattr(c, key) for key in PodResourceClaim.__struct_fields__})
            for c in obj.spec.resource_claims
            if not c.extended_resources
        )
        return replace(obj, spec=replace(obj.spec, resource_claims=claims))
    return obj


def _resolve(view: View, pod: Pod, entry: PodResourceClaim) -> ResolvedClaim:
    resolved = ResolvedClaim(
        name=entry.name,
        resource_claim_name=entry.resource_claim_name,
        resource_claim_template_name=entry.resource_claim_template_name,
        served=entry.extended_resources,
    )
    try:
        needs, type_name = _list_needs(view, pod, entry)
        resolved = replace(resolved, needs=tuple(needs), instance_type=type_name)
    except _NotSimulatedError as error:
        held = node_devices.list_held(view, pod, entry)
        needs = [DeviceNeed(resources=view.device_index.list_resources(*item)) for item in held]
        resolved = replace(resolved, why_not_simulated=error.message)
    counts = resources.total(dict.fromkeys(need.resources, need.count) for need in needs)
    return replace(resolved, counts=tuple(sorted(counts.items())))


def _list_needs(view: View, pod: Pod, entry: PodResourceClaim) -> tuple[list[DeviceNeed], str]:
    """Return what the claim of a new pod would need, and a type if no other is known to have it."""
    subject, wanted = _get_source(view, pod, entry)
    selections = [*_list_selections(view, subject, wanted, is_pending=not pod.node_name)]
    claim = _get_own_claim(view, pod, entry, wanted) if pod.node_name else None
    node = view.node(pod.node_name) if pod.node_name in view.broken_device_nodes else None
    type_name = node.metadata.labels.get(names.INSTANCE_TYPE, "") if node else ""
    try:
        if claim:
            for result in claim.allocated:
                _check_published(view, result, pod.node_name)
    except _UnpublishedError:
        if not type_name:
            raise
    needs = []
    for selection, count in selections:
        if needed := view.device_index.requests.get(selection):
            needs.append(DeviceNeed(resources=needed, count=count))
        elif claim and type_name:
            # The only such devices have vanished from a broken node. Its type will have them again.
            held = (device_resources.get_any_name(result.driver) for result in claim.allocated)
            return [DeviceNeed(resources=(name,)) for name in held], type_name
        else:
            raise _NotSimulatedError(
                f"no known device satisfies the selectors of {subject} and its DeviceClass",
                "correct them, or start one node with such devices, for example in a NodePool with "
                "spec.replicas",
            )
    return needs, ""


def _get_source(view: View, pod: Pod, entry: PodResourceClaim) -> tuple[str, DeviceClaim]:
    """Return what the claim of a new pod would request, and a name for that in messages."""
    name = entry.resource_claim_template_name
    if pod.is_daemon_or_static:
        raise _NotSimulatedError("the claims of per-node pods stay on their node", remedy="")
    if entry.extended_resources:
        subject = f"the request for {entry.name}"
        if pod.node_name:
            return subject, _get_allocated(view, pod, entry).spec.devices
        return subject, extended_resources.build_claim(view, pod, entry.extended_resources)
    if not (name or entry.resource_claim_name):
        raise _NotSimulatedError("the input omits the claim's source", "take a new dump")
    if not name:
        raise _UnsupportedError(
            f"resourceClaimName {entry.resource_claim_name!r} names a claim that pods can share",
            "use resourceClaimTemplateName",
            is_pending=not pod.node_name,
        )
    subject = f"ResourceClaimTemplate {pod.namespace}/{name}"
    if (template := view.get(kinds.CLAIM_TEMPLATES, name, pod.namespace)) is None:
        raise _NotSimulatedError(
            f"{subject} was not found", f"create it, {_ACCESS} resourceclaimtemplates"
        )
    return subject, template.spec.claim.devices


def _list_selections(
    view: View, subject: str, wanted: DeviceClaim, *, is_pending: bool
) -> Iterator[tuple[Selection, int]]:
    """Yield the selection and the number of devices of each request."""
    if feature := next(_list_unsupported(wanted), ""):
        raise _UnsupportedError(f"{subject} uses {feature}", "do without it", is_pending=is_pending)
    for request in filter(None, (request.exactly for request in wanted.requests)):
        name = request.device_class_name
        if (device_class := view.get(kinds.DEVICE_CLASSES, name)) is None:
            raise _NotSimulatedError(
                f"DeviceClass {name} was not found", f"create it, {_ACCESS} deviceclasses"
            )
        selection = get_selection(device_class, request)
        for owner, own in (
            (f"DeviceClass {name}", get_selection(device_class)),
            (subject, selection),
        ):
            if error := next(filter(None, map(find_syntax_error, own)), ""):
                raise _NotSimulatedError(f"{owner} has an invalid selector ({error})", "correct it")
            if problem := view.device_index.problems.get(own):
                raise _NotSimulatedError(
                    f"{owner} has {problem}",
                    "change the selectors, and test with has() for an attribute that some "
                    "devices lack",
                )
        yield selection, max(request.count, 1)


def _list_unsupported(wanted: DeviceClaim) -> Iterator[str]:
    if wanted.constraints:
        yield "constraints"
    for request in wanted.requests:
        if (exactly := request.exactly) is None:
            yield "firstAvailable"
        elif exactly.allocation_mode != EXACT_COUNT:
            yield f"allocationMode {exactly.allocation_mode}"
        elif exactly.admin_access:
            yield "adminAccess"


def _get_allocated(view: View, pod: Pod, entry: PodResourceClaim) -> ResourceClaim:
    if (claim := node_devices.find_allocated(view, pod, entry)) is None:
        raise _NotSimulatedError(
            "no allocated ResourceClaim was found for it", f"{_ACCESS} resourceclaims"
        )
    return claim


def _get_own_claim(
    view: View, pod: Pod, entry: PodResourceClaim, wanted: DeviceClaim
) -> ResourceClaim:
    """Return the claim of a bound pod, if a new pod would get an equal one."""
    claim = _get_allocated(view, pod, entry)
    subject = f"ResourceClaim {pod.namespace}/{claim.name}"
    if claim.spec.devices != wanted:
        raise _NotSimulatedError(
            f"{subject} differs from its template {entry.resource_claim_template_name}, which was "
            "replaced",
            "restart the pod",
        )
    if any(consumer.uid != pod.uid for consumer in claim.status.reserved_for):
        raise _UnsupportedError(f"{subject} is shared", "give each pod its own claim")
    return claim


def _check_published(view: View, result: AllocatedDevice, node: str) -> None:
    """Check that an allocated device is a whole device that the node publishes."""
    devices = node_devices.get_devices(view, result.pool_id, node)
    device = (devices or {}).get(result.device)
    if device is not None and device.is_whole:
        return
    pool = f"pool {result.pool} of driver {result.driver}"
    specs = [item.spec for item in view.slices_in_pool(result.pool_id)]
    listed = (d for spec in specs for d in spec.devices if d.name == result.device)
    if not all(d.is_whole for d in listed) or any(spec.node_name != node for spec in specs):
        raise _UnsupportedError(
            f"device {result.device} in {pool} is not a whole device of this node",
            "request a whole one",
        )
    cause = (
        f"{pool} is incomplete: it does not have spec.pool.resourceSliceCount ResourceSlices of "
        "its newest generation"
        if devices is None
        else f"{pool} no longer has device {result.device}"
    )
    raise _UnpublishedError(
        cause,
        "check the driver and that resourceslices can be read, or run "
        f'"unmoor replace node/{node}"',
    )
