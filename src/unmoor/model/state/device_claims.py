"""Resolves resource claims into requests of pods, and ResourceSlices into resources of nodes.

The store applies the results to its pods and nodes, so every simulation counts devices like any
other resource. A claim that cannot be counted gets a problem instead, and its pod fits nowhere.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.model import device_resources, kinds
from unmoor.model.core.devices import EXACT_COUNT, Device, DeviceClaim, ResourceClaim
from unmoor.model.core.meta import Object
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import PodResourceClaim, ResolvedClaim
from unmoor.model.state.snapshot import View

_ACCESS = "add it to the input, or grant list and watch on"
_OTHERWISE = "which is not simulated; move the pod yourself, or"


class _NotSimulatedError(Exception):
    """The message says why a claim cannot be counted, and what to do about it."""


def resolve_pod(view: View, pod: Pod) -> Pod:
    """Return the pod with a ``ResolvedClaim`` for each claim; the same object if it has them."""
    claims = tuple(_resolve(view, pod, entry) for entry in pod.spec.resource_claims)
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
    """Yield the resource name of each device of the node that a new claim can get."""
    for pool in sorted({item.pool_id for item in view.slices_on(node)}):
        used = {
            result.device
            for claim in view.claims_in_pool(pool)
            for result in claim.allocated
            if result.pool_id == pool and not result.admin_access
        }
        for name, device in (_get_devices(view, pool, node) or {}).items():
            if device.is_whole and not device.is_tainted and name not in used:
                yield device_resources.get_resource_name(pool[0], device)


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


def _resolve(view: View, pod: Pod, entry: PodResourceClaim) -> ResolvedClaim:
    resolved = ResolvedClaim(
        name=entry.name,
        resource_claim_name=entry.resource_claim_name,
        resource_claim_template_name=entry.resource_claim_template_name,
    )
    try:
        wanted = _get_template(view, pod, entry)
        if not pod.node_name:
            return replace(resolved, counts=_copy_from_sibling(view, pod, entry))
        counts = Counter(_list_allocated(view, pod, entry, wanted))
        return replace(resolved, counts=tuple(sorted(counts.items())))
    except _NotSimulatedError as error:
        return replace(resolved, cause=str(error))


def _get_template(view: View, pod: Pod, entry: PodResourceClaim) -> DeviceClaim:
    """Return what the claim of a replacement pod would ask for."""
    name = entry.resource_claim_template_name
    if pod.is_daemon_or_static:
        raise _NotSimulatedError("the claims of per-node pods stay on their node")
    if not (name or entry.resource_claim_name):
        raise _NotSimulatedError("the input omits the claim's source; take a new dump")
    if not name:
        raise _NotSimulatedError(
            f"resourceClaimName {entry.resource_claim_name!r} names a claim that pods can share, "
            f"{_OTHERWISE} use resourceClaimTemplateName"
        )
    subject = f"ResourceClaimTemplate {pod.namespace}/{name}"
    if (template := view.get(kinds.CLAIM_TEMPLATES, name, pod.namespace)) is None:
        raise _NotSimulatedError(
            f"{subject} was not found; create it, {_ACCESS} resourceclaimtemplates"
        )
    wanted = template.spec.claim.devices
    if feature := next(_list_unsupported(view, wanted), ""):
        raise _NotSimulatedError(f"{subject} uses {feature}, {_OTHERWISE} do without it")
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


def _list_allocated(
    view: View, pod: Pod, entry: PodResourceClaim, wanted: DeviceClaim
) -> Iterator[str]:
    """Yield the resource name of each device that a bound pod's claim holds."""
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
    for result in claim.allocated:
        pool = f"pool {result.pool} of driver {result.driver}"
        if (devices := _get_devices(view, result.pool_id, pod.node_name)) is None:
            raise _NotSimulatedError(
                f"{pool} is incomplete: it does not have spec.pool.resourceSliceCount "
                "ResourceSlices of its newest generation; check the driver, and that "
                "resourceslices can be read"
            )
        if (device := devices.get(result.device)) is None or not device.is_whole:
            raise _NotSimulatedError(
                f"device {result.device} in {pool} is not a whole device of this node, "
                f"{_OTHERWISE} request a whole one"
            )
        yield device_resources.get_resource_name(result.driver, device)


def _copy_from_sibling(
    view: View, pod: Pod, entry: PodResourceClaim
) -> tuple[tuple[str, int], ...]:
    """Return the devices that a running pod of the same owner got from the same template."""
    owner, template = pod.metadata.controller, entry.resource_claim_template_name
    for sibling in view.pods_owned_by(owner.uid) if owner else ():
        for claim in sibling.spec.resource_claims if sibling.node_name else ():
            if claim.resource_claim_template_name == template and not claim.problem:
                return claim.devices
    raise _NotSimulatedError(
        "no running pod of its owner shows which devices it needs, so no node is launched for it; "
        "keep a node with such devices, for example in a NodePool with spec.replicas"
    )
