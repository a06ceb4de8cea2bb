"""Resolves resource claims into requests of pods, and ResourceSlices into resources of nodes.

The store applies the results to its pods and nodes, so every simulation counts devices like any
other resource. A claim that cannot be simulated gets a problem, and its pod fits nowhere else.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from unmoor.model import device_resources, kinds, names
from unmoor.model.core.devices import (
    EXACT_COUNT,
    AllocatedDevice,
    Device,
    DeviceClaim,
    DeviceSelector,
    ExactDeviceRequest,
    ResourceClaim,
)
from unmoor.model.core.meta import Object
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import PodResourceClaim, ResolvedClaim
from unmoor.model.device_resources import DeviceRecord
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state.snapshot import View

MAX_RECORDED_CLAIMS = 200
_ACCESS = "add it to the input, or grant list and watch on"
_OTHERWISE = "which is not simulated; move the pod yourself, or"
_OTHERWISE_PENDING = "which is not simulated; start a node for the pod yourself, or"


class _NotSimulatedError(Exception):
    """The message says why a claim cannot be counted, and what to do about it."""


class _UnpublishedError(_NotSimulatedError):
    """A claim holds a device that its driver does not publish in a complete pool."""


def resolve_pod(view: View, pod: Pod, broken: Node | None = None) -> Pod:
    """Return the pod with a ``ResolvedClaim`` for each claim; the same object if it has them.

    ``broken`` is the pod's node if that has to go even though its devices are no longer published.
    """
    claims = tuple(_resolve(view, pod, entry, broken) for entry in pod.spec.resource_claims)
    if claims == pod.spec.resource_claims:
        return pod
    return replace(pod, spec=replace(pod.spec, resource_claims=claims))


def resolve_node(view: View, node: Node) -> Node:
    """Return the node with its devices as allocatable resources; the same object if it has them.

    They are the free devices and those that its pods request. Others are in use for good.
    """
    pods = [p for p in view.pods_on(node.name) if p.spec.resource_claims and not p.is_terminal]
    amounts: Counter[str] = Counter()
    for pod in pods:
        for claim in pod.spec.resource_claims:
            amounts.update(dict(claim.devices))
    # Any device may belong to a claim that has not been seen.
    if all(_find_allocated(view, pod, entry) for pod in pods for entry in pod.spec.resource_claims):
        amounts.update(_list_free(view, node.name))
    allocatable = device_resources.without_devices(node.status.allocatable) | dict(amounts)
    if allocatable == node.status.allocatable:
        return node
    return replace(node, status=replace(node.status, allocatable=allocatable))


def update_record(view: View, pool: NodePool) -> DeviceRecord:
    """Return the pool's record with what its nodes and their pods show now."""
    record = device_resources.read_record(pool)
    with_slices = {item.spec.node_name for item in view.all(kinds.RESOURCE_SLICES).values()}
    nodes = [
        node
        for node in map(view.node, sorted(with_slices))
        if node is not None and node.node_pool_name == pool.name and _is_consistent(view, node)
    ]
    types = record.types | device_resources.learn_devices(nodes).get(pool.name, {})
    current: dict[str, dict[str, int]] = {}
    for pod in (pod for node in nodes for pod in view.pods_on(node.name)):
        for entry in pod.spec.resource_claims:
            name = entry.resource_claim_template_name
            template = view.get(kinds.CLAIM_TEMPLATES, name, pod.namespace)
            if template is not None and _has_known_model(entry):
                digest = _compute_claim_digest(view, template.spec.claim.devices)
                current.setdefault(digest, dict(entry.devices))
    published = {name for amounts in types.values() for name in amounts}
    claims = [
        (digest, amounts)
        for digest, amounts in (record.claims | current).items()
        if amounts.keys() <= published
    ]
    claims.sort(key=lambda item: (item[0] not in current, item[0]))
    return DeviceRecord(types, dict(claims[:MAX_RECORDED_CLAIMS]))


def _is_consistent(view: View, node: Node) -> bool:
    """Check that the node's pools are complete, and that its claims and its pods match."""
    pools = {item.pool_id for item in view.slices_on(node.name)}
    if node.is_deleting or any(_get_devices(view, pool, node.name) is None for pool in pools):
        return False
    pods = (pod for pod in view.pods_on(node.name) if not pod.is_terminal)
    held = [_find_allocated(view, pod, entry) for pod in pods for entry in pod.spec.resource_claims]
    claims = (claim for pool in pools for claim in view.claims_in_pool(pool))
    return all(held) and all(c in held for c in claims if c.metadata.owner_references)


def pin_instance_type(pod: Pod) -> Pod:
    """Return the pod with a node selector for the only type that is known to have its devices."""
    for type_name in filter(None, map(_get_pinned_type, pod.spec.resource_claims)):
        selector = pod.spec.node_selector | {names.INSTANCE_TYPE: type_name}
        return replace(pod, spec=replace(pod.spec, node_selector=selector))
    return pod


def _has_known_model(entry: PodResourceClaim) -> bool:
    return bool(entry.devices) and not (entry.problem or _get_pinned_type(entry))


def _get_pinned_type(entry: PodResourceClaim) -> str:
    return entry.instance_type if isinstance(entry, ResolvedClaim) else ""


def unresolve(obj: Object) -> Object:
    """Return a stored object without what the store has added to it."""
    if isinstance(obj, Node):
        allocatable = device_resources.without_devices(obj.status.allocatable)
        return replace(obj, status=replace(obj.status, allocatable=allocatable))
    if isinstance(obj, Pod) and obj.spec.resource_claims:
        claims = tuple(
            PodResourceClaim(**{key: getattr(c, key) for key in PodResourceClaim.__struct_fields__})
            for c in obj.spec.resource_claims
        )
        return replace(obj, spec=replace(obj.spec, resource_claims=claims))
    return obj


def _list_free(view: View, node: str) -> Iterator[str]:
    """Yield the resource names of each device of the node that a new claim can get."""
    for pool in sorted({item.pool_id for item in view.slices_on(node)}):
        used = {
            result.device
            for claim in view.claims_in_pool(pool)
            for result in claim.allocated
            if result.pool_id == pool and not result.admin_access
        }
        for name, device in (_get_devices(view, pool, node) or {}).items():
            if device.is_whole and not device.is_tainted and name not in used:
                yield from device_resources.list_resource_names(pool[0], device)


def _get_devices(view: View, pool: tuple[str, str], node: str) -> dict[str, Device] | None:
    """Return the node's devices in a pool by name, or None if the pool is incomplete."""
    specs = [item.spec for item in view.slices_in_pool(pool)]
    generation = max((spec.pool.generation for spec in specs), default=0)
    current = [spec for spec in specs if spec.pool.generation == generation]
    if {spec.pool.resource_slice_count for spec in current} != {len(current)}:
        return None
    return {d.name: d for spec in current if spec.node_name == node for d in spec.devices}


def _find_allocated(view: View, pod: Pod, entry: PodResourceClaim) -> ResourceClaim | None:
    generated = (s for s in pod.status.resource_claim_statuses if s.name == entry.name)
    name = entry.resource_claim_name or next((s.resource_claim_name for s in generated), "")
    claim = view.get(kinds.RESOURCE_CLAIMS, name, pod.namespace)
    return claim if claim is not None and claim.status.allocation is not None else None


def _resolve(view: View, pod: Pod, entry: PodResourceClaim, broken: Node | None) -> ResolvedClaim:
    resolved = ResolvedClaim(
        name=entry.name,
        resource_claim_name=entry.resource_claim_name,
        resource_claim_template_name=entry.resource_claim_template_name,
    )
    try:
        wanted = _get_template(view, pod, entry)
        if pod.node_name:
            counts, type_name = _count_allocated(view, pod, entry, wanted, broken)
        else:
            counts, type_name = _predict_devices(view, pod, entry, wanted), ""
        return replace(resolved, counts=tuple(sorted(counts.items())), instance_type=type_name)
    except _NotSimulatedError as error:
        counts = Counter(_list_held(view, pod, entry))
        return replace(resolved, counts=tuple(sorted(counts.items())), cause=str(error))


def _list_held(view: View, pod: Pod, entry: PodResourceClaim) -> Iterator[str]:
    """Yield the resource names of the whole devices of a claim that is not simulated.

    They count for the claim's first consumer, since a new node would have them free. That is not so
    for the devices of per-node pods.
    """
    claim = _find_allocated(view, pod, entry)
    if claim is None or not pod.node_name or pod.is_daemon_or_static:
        return
    if next((consumer.uid for consumer in claim.status.reserved_for), pod.uid) != pod.uid:
        return
    for result in claim.allocated:
        device = (_get_devices(view, result.pool_id, pod.node_name) or {}).get(result.device)
        if device is not None and device.is_whole and not result.admin_access:
            yield from device_resources.list_resource_names(result.driver, device)


def _get_template(view: View, pod: Pod, entry: PodResourceClaim) -> DeviceClaim:
    """Return what the claim of a replacement pod would ask for."""
    name = entry.resource_claim_template_name
    otherwise = _OTHERWISE if pod.node_name else _OTHERWISE_PENDING
    if pod.is_daemon_or_static:
        raise _NotSimulatedError("the claims of per-node pods stay on their node")
    if not (name or entry.resource_claim_name):
        raise _NotSimulatedError("the input omits the claim's source; take a new dump")
    if not name:
        raise _NotSimulatedError(
            f"resourceClaimName {entry.resource_claim_name!r} names a claim that pods can share, "
            f"{otherwise} use resourceClaimTemplateName"
        )
    subject = f"ResourceClaimTemplate {pod.namespace}/{name}"
    if (template := view.get(kinds.CLAIM_TEMPLATES, name, pod.namespace)) is None:
        raise _NotSimulatedError(
            f"{subject} was not found; create it, {_ACCESS} resourceclaimtemplates"
        )
    wanted = template.spec.claim.devices
    if feature := next(_list_unsupported(view, wanted), ""):
        raise _NotSimulatedError(f"{subject} uses {feature}, {otherwise} do without it")
    return wanted


def _list_unsupported(view: View, wanted: DeviceClaim) -> Iterator[str]:
    if wanted.constraints:
        yield "constraints"
    for request in wanted.requests:
        if (exactly := request.exactly) is None:
            yield "firstAvailable"
            continue
        if exactly.allocation_mode != EXACT_COUNT:
            yield f"allocationMode {exactly.allocation_mode}"
        if exactly.admin_access:
            yield "adminAccess"
        name = exactly.device_class_name
        if (device_class := view.get(kinds.DEVICE_CLASSES, name)) is None:
            raise _NotSimulatedError(
                f"DeviceClass {name} was not found; create it, {_ACCESS} deviceclasses"
            )
        for selector in (*exactly.selectors, *device_class.spec.selectors):
            if attribute := device_resources.find_identifying(selector.cel.expression):
                yield f"a selector on {attribute} (its own, or that of DeviceClass {name})"


def _count_allocated(
    view: View, pod: Pod, entry: PodResourceClaim, wanted: DeviceClaim, broken: Node | None
) -> tuple[Mapping[str, int], str]:
    """Return the devices of a bound pod's claim, and its node's type if their model is unknown."""
    if (claim := _find_allocated(view, pod, entry)) is None:
        raise _NotSimulatedError(
            f"no allocated ResourceClaim was found for it; {_ACCESS} resourceclaims"
        )
    subject = f"ResourceClaim {pod.namespace}/{claim.name}"
    if claim.spec.devices != wanted:
        raise _NotSimulatedError(
            f"{subject} differs from its template {entry.resource_claim_template_name}, which was "
            "replaced; restart the pod"
        )
    if any(consumer.uid != pod.uid for consumer in claim.status.reserved_for):
        raise _NotSimulatedError(f"{subject} is shared, {_OTHERWISE} give each pod its own claim")
    try:
        held = (_list_names(view, result, pod.node_name) for result in claim.allocated)
        return Counter(name for resource_names in held for name in resource_names), ""
    except _UnpublishedError:
        if broken is None or not (type_name := broken.metadata.labels.get(names.INSTANCE_TYPE)):
            raise
    pool = view.node_pool(broken.node_pool_name)
    record = device_resources.read_record(pool) if pool else DeviceRecord()
    recorded = record.claims.get(_compute_claim_digest(view, wanted))
    if recorded and recorded.keys() <= record.types.get(type_name, {}).keys():
        return recorded, ""
    return Counter(device_resources.get_any_name(r.driver) for r in claim.allocated), type_name


def _list_names(view: View, result: AllocatedDevice, node: str) -> tuple[str, ...]:
    """Return the resources that an allocated device counts as."""
    pool = f"pool {result.pool} of driver {result.driver}"
    specs = [item.spec for item in view.slices_in_pool(result.pool_id)]
    listed = (d for spec in specs for d in spec.devices if d.name == result.device)
    devices = _get_devices(view, result.pool_id, node)
    device = (devices or {}).get(result.device)
    if device is not None and device.is_whole:
        return device_resources.list_resource_names(result.driver, device)
    if not all(d.is_whole for d in listed) or any(spec.node_name != node for spec in specs):
        raise _NotSimulatedError(
            f"device {result.device} in {pool} is not a whole device of this node, "
            f"{_OTHERWISE} request a whole one"
        )
    cause = (
        f"{pool} is incomplete: it does not have spec.pool.resourceSliceCount ResourceSlices of "
        "its newest generation"
        if devices is None
        else f"{pool} no longer has device {result.device}"
    )
    raise _UnpublishedError(
        f"{cause}; check the driver and that resourceslices can be read, or run "
        f'"unmoor replace node/{node}"'
    )


def _predict_devices(
    view: View, pod: Pod, entry: PodResourceClaim, wanted: DeviceClaim
) -> Mapping[str, int]:
    """Return devices that would satisfy the claim of a pending pod.

    Unless the claim accepts every model, they are those that were allocated to an equal claim.
    """
    counts: Counter[str] = Counter()
    for request in _list_requests(wanted):
        driver = device_resources.find_accepted_driver(_list_selectors(view, request))
        if not driver or request.capacity:
            break
        counts[device_resources.get_any_name(driver)] += request.count
    else:
        return counts
    owner, template = pod.metadata.controller, entry.resource_claim_template_name
    for sibling in view.pods_owned_by(owner.uid) if owner else ():
        for claim in sibling.spec.resource_claims if sibling.node_name else ():
            if claim.resource_claim_template_name == template and _has_known_model(claim):
                return dict(claim.devices)
    digest = _compute_claim_digest(view, wanted)
    selected = names.get_pool_name(pod.spec.node_selector)
    for pool in sorted(view.sorted(kinds.NODE_POOLS), key=lambda pool: pool.name != selected):
        if recorded := device_resources.read_record(pool).claims.get(digest):
            return recorded
    raise _NotSimulatedError(
        f"no instance type is known to satisfy ResourceClaimTemplate {pod.namespace}/{template}, "
        "because its selectors are not evaluated and no pod has run with them; start one node "
        "with such devices, for example in a NodePool with spec.replicas, or select only by driver"
    )


def _list_requests(wanted: DeviceClaim) -> list[ExactDeviceRequest]:
    return [request.exactly for request in wanted.requests if request.exactly is not None]


def _list_selectors(view: View, request: ExactDeviceRequest) -> tuple[DeviceSelector, ...]:
    device_class = view.get(kinds.DEVICE_CLASSES, request.device_class_name)
    return (*(device_class.spec.selectors if device_class else ()), *request.selectors)


def _compute_claim_digest(view: View, wanted: DeviceClaim) -> str:
    """Return a key that is equal for claims that accept the same devices."""
    return device_resources.compute_digest(
        [
            (
                [s.cel.expression for s in _list_selectors(view, request)],
                request.capacity,
                request.count,
            )
            for request in _list_requests(wanted)
        ]
    )
