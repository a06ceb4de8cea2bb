"""Simulates DRA drivers, the resource claim controller and kube-scheduler's device allocation.

A new node publishes the devices of the earlier node of its instance type that has the most, or else
its NVIDIA GPUs if their DeviceClass exists. Only claims from templates that request a number of
devices are allocated, and those for extended resources once a pod has had one. A selector that
fails on a device keeps its pod from every node.
"""

from collections.abc import Iterator
from itertools import chain
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.model import kinds, names
from unmoor.model.core.devices import Device, DeviceClass, ExactDeviceRequest
from unmoor.model.core.meta import JSON
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import ResolvedClaim
from unmoor.model.device_index import get_selection
from unmoor.model.device_resources import NVIDIA_DRIVER
from unmoor.model.device_selectors import SelectorError, evaluate
from unmoor.model.requirement import parse_int
from unmoor.model.state.extended_resources import count_requested
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.controller import NOT_FOUND, ControllerContext
from unmoor.steps.effects import owner_reference

POLL_S = 20.0
PUBLISH_DELAY_S = (20.0, 120.0)
"""How long after a node's creation its devices are published."""
_DeviceId = tuple[str, str, str]
"""The driver, the pool and the device's name."""


class SimDevices:
    """Reads the device kinds live, so that a cluster without claims does not watch them."""

    def __init__(self, ctx: ControllerContext) -> None:
        self._ctx = ctx
        self._slices_by_type: dict[str, list[JSON]] = {}
        self._extended_classes: dict[str, str] = {}
        """The name of the DeviceClass of each extended resource."""
        self._reservations = 0
        self._old_nodes: set[str] | None = None
        """The UIDs of the nodes that were up at the start, and so keep the devices they had."""

    async def publish(self) -> None:
        """Give new nodes the ResourceSlices of their instance type, after a delay."""
        by_node: dict[str, list[JSON]] = {}
        for item in await self._list(kinds.RESOURCE_SLICES):
            by_node.setdefault(item["spec"].get("nodeName", ""), []).append(item["spec"])
        self._extended_classes = {
            item.spec.extended_resource_name: name
            for name, item in (await self._get_classes()).items()
            if item.spec.extended_resource_name
        }
        nodes = self._ctx.store.sorted(kinds.NODES)
        if self._old_nodes is None:
            self._old_nodes = {node.uid for node in nodes if node.is_initialized}
        for node in nodes:
            type_name = node.metadata.labels.get(names.INSTANCE_TYPE, "")
            if node.name in by_node:
                options = (self._slices_by_type.get(type_name, []), by_node[node.name])
                self._slices_by_type[type_name] = max(options, key=_count_devices)
            elif node.uid not in self._old_nodes and self._is_due(node):
                specs = self._slices_by_type.get(type_name) or await self._describe_gpus(node)
                for index, spec in enumerate(specs):
                    await self._ctx.api.create(*build_slice(node, spec, index))

    async def _describe_gpus(self, node: Node) -> list[JSON]:
        """Return the spec of the slice that NVIDIA's driver would publish on the node, if any."""
        count = parse_int(str(node.status.capacity.get(names.GPU, 0)))
        classes = await self._list(kinds.DEVICE_CLASSES) if count else ()
        if not count or all(item["metadata"]["name"] != NVIDIA_DRIVER for item in classes):
            return []
        attributes = {"type": {"string": "gpu"}}
        devices = [{"name": f"gpu-{index}", "attributes": attributes} for index in range(count)]
        pool = {"generation": 1, "resourceSliceCount": 1}
        return [{"driver": NVIDIA_DRIVER, "pool": pool, "devices": devices}]

    def _is_due(self, node: Node) -> bool:
        age_s = self._ctx.clock.now().since_s(node.metadata.creation_timestamp)
        return age_s >= self._ctx.random_delay_s("devices", node.name, PUBLISH_DELAY_S)

    def with_extended_claim(self, pod: Pod) -> Pod:
        """Return the pod with one more claim if a DeviceClass serves resources that it requests."""
        served = tuple(name for name in self._extended_classes if count_requested(pod, name))
        own = tuple(claim for claim in pod.spec.resource_claims if not claim.extended_resources)
        added = (ResolvedClaim(name="extended", served=served),) if served else ()
        claims = (*own, *added)
        return replace(pod, spec=replace(pod.spec, resource_claims=claims)) if claims else pod

    async def find_allocations(self, pod: Pod) -> dict[str, list[JSON]]:
        """Return the claims that the pod would get, by each node that has the devices."""
        templates = {
            item["metadata"]["name"]: item["spec"]["spec"]
            for item in await self._list(kinds.CLAIM_TEMPLATES)
            if item["metadata"]["namespace"] == pod.namespace
        }
        specs = [
            self._build_extended_spec(pod, claim.extended_resources)
            if claim.extended_resources
            else templates.get(claim.resource_claim_template_name, {})
            for claim in pod.spec.resource_claims
        ]
        if not all(specs):
            return {}
        classes, free = await self._get_classes(), await self._find_free(pod.uid)
        try:
            found = {node: _allocate(specs, classes, devices) for node, devices in free.items()}
        except SelectorError:
            return {}
        return {node: claims for node, claims in found.items() if claims}

    def _build_extended_spec(self, pod: Pod, served: tuple[str, ...]) -> JSON:
        requests = [
            {"deviceClassName": self._extended_classes[name], "count": count_requested(pod, name)}
            for name in served
        ]
        named = [{"name": f"request-{i}", "exactly": exactly} for i, exactly in enumerate(requests)]
        return {"devices": {"requests": named}}

    async def _get_classes(self) -> dict[str, DeviceClass]:
        classes = msgspec.convert(await self._list(kinds.DEVICE_CLASSES), list[DeviceClass])
        return {item.name: item for item in classes}

    async def reserve(self, pod: Pod, claims: list[JSON]) -> None:
        """Create the claims that ``find_allocations`` returned, and name them in the pod."""
        api, status = self._ctx.api, dict[str, Any]()
        self._reservations += 1
        consumer = {"resource": "pods", "name": pod.name, "uid": pod.uid}
        for entry, claim in zip(pod.spec.resource_claims, claims, strict=True):
            name = f"{pod.name}-{entry.name}-{self._reservations}"
            owners = [msgspec.to_builtins(owner_reference(pod))]
            ref, body = fixtures.manifest(
                kinds.RESOURCE_CLAIMS, name, claim["spec"], pod.namespace, ownerReferences=owners
            )
            # The simulated server stores these kinds as they are, without a status subresource.
            await api.create(ref, body | {"status": claim["status"] | {"reservedFor": [consumer]}})
            if entry.extended_resources:
                container = pod.spec.containers[0].name
                mappings = [
                    {"containerName": container, "resourceName": key, "requestName": f"request-{i}"}
                    for i, key in enumerate(entry.extended_resources)
                ]
                extended = {"resourceClaimName": name, "requestMappings": mappings}
                status["extendedResourceClaimStatus"] = extended
            else:
                generated = {"name": entry.name, "resourceClaimName": name}
                status.setdefault("resourceClaimStatuses", []).append(generated)
        await self._ctx.patch(pod, {"status": status}, subresource="status")

    async def _find_free(self, ignored_uid: str) -> dict[str, dict[_DeviceId, Device]]:
        """Return the free devices by node."""
        slices = await self._list(kinds.RESOURCE_SLICES)
        pods = self._ctx.store.all(kinds.PODS).values()
        holders = {pod.uid for pod in pods if not pod.is_terminal} - {ignored_uid}
        used = set()
        for claim in await self._list(kinds.RESOURCE_CLAIMS):
            status = claim.get("status", {})
            if any(consumer["uid"] in holders for consumer in status.get("reservedFor", ())):
                results = status.get("allocation", {}).get("devices", {}).get("results", ())
                used |= {(result["driver"], result["pool"], result["device"]) for result in results}
        free: dict[str, dict[_DeviceId, Device]] = {}
        for device_id, node, device in _list_devices(slices):
            if device_id not in used:
                free.setdefault(node, {})[device_id] = device
        return free

    async def _list(self, resource: kinds.Resource[Any]) -> list[JSON]:
        try:
            return list((await self._ctx.api.list(resource.raw())).items)
        except ApiError as error:
            if error.code != NOT_FOUND:
                raise
            return []


def build_slice(node: Node, spec: JSON, index: int = 0) -> fixtures.Manifest:
    """Build a ResourceSlice of a node, which has a pool of its own, from another slice's spec."""
    own = spec | {"nodeName": node.name, "pool": spec["pool"] | {"name": node.name}}
    owners = [msgspec.to_builtins(owner_reference(node))]
    return fixtures.manifest(
        kinds.RESOURCE_SLICES, f"{node.name}-devices-{index}", own, ownerReferences=owners
    )


def _count_devices(specs: list[JSON]) -> int:
    return sum(len(spec.get("devices", ())) for spec in specs)


def _allocate(
    specs: list[JSON], classes: dict[str, DeviceClass], free: dict[_DeviceId, Device]
) -> list[JSON]:
    """Return a pod's claims with devices of one node, or [] if they are not all there."""
    needs: list[tuple[int, str, list[_DeviceId]]] = []
    for index, spec in enumerate(specs):
        for request in spec["devices"].get("requests", ()):
            exactly = msgspec.convert(request.get("exactly", {}), ExactDeviceRequest)
            if exactly.device_class_name not in classes or exactly.count > len(free):
                return []
            selection = get_selection(classes[exactly.device_class_name], exactly)
            accepted = [d for d in free if all(evaluate(e, d[0], free[d]) for e in selection)]
            needs += [(index, request["name"], accepted)] * exactly.count
    taken: dict[_DeviceId, int] = {}

    def take(need: int, tried: set[_DeviceId]) -> bool:
        """Take the first free device, or else one whose holder can do with another."""
        for device_id in sorted(needs[need][2], key=taken.__contains__):
            if device_id not in tried:
                tried.add(device_id)
                if device_id not in taken or take(taken[device_id], tried):
                    taken[device_id] = need
                    return True
        return False

    if not all(take(need, set()) for need in range(len(needs))):
        return []
    results: list[list[JSON]] = [[] for _ in specs]
    for (driver, pool, name), need in taken.items():
        index, request_name, _ = needs[need]
        results[index].append(
            {"request": request_name, "driver": driver, "pool": pool, "device": name}
        )
    return [
        {"spec": spec, "status": {"allocation": {"devices": {"results": own}}}}
        for spec, own in zip(specs, results, strict=True)
    ]


def _list_devices(slices: list[JSON]) -> Iterator[tuple[_DeviceId, str, Device]]:
    """Yield each untainted device of a complete pool with its node."""
    pools: dict[tuple[str, str], list[JSON]] = {}
    for spec in (item["spec"] for item in slices):
        pools.setdefault((spec["driver"], spec["pool"]["name"]), []).append(spec)
    for spec in chain.from_iterable(map(_filter_current, pools.values())):
        for device in msgspec.convert(spec.get("devices", ()), tuple[Device, ...]):
            if not device.is_tainted:
                device_id = (spec["driver"], spec["pool"]["name"], device.name)
                yield device_id, spec.get("nodeName", ""), device


def _filter_current(specs: list[JSON]) -> list[JSON]:
    """Return a pool's slices of its newest generation, or none if some of them are missing."""
    generation = max(spec["pool"].get("generation", 0) for spec in specs)
    current = [spec for spec in specs if spec["pool"].get("generation", 0) == generation]
    return current if len(current) == current[0]["pool"].get("resourceSliceCount") else []
