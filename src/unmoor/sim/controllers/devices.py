"""Simulates DRA drivers, the resource claim controller and kube-scheduler's device allocation.

A new node publishes the devices of an earlier node of its instance type, or else its NVIDIA GPUs if
their DeviceClass exists. No CEL is evaluated: a request gets the models that an equal request had,
or else any device of the driver that is named like its class. Only claims from templates that
request a number of devices are allocated.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from itertools import chain
from typing import Any

import msgspec

from unmoor.lifecycle.effects import owner_reference
from unmoor.model import kinds, names
from unmoor.model.core.devices import Device
from unmoor.model.core.meta import JSON
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.device_resources import NVIDIA_DRIVER, get_resource_name
from unmoor.model.requirement import parse_int
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.controller import NOT_FOUND, ControllerContext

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
        self._models_by_request: dict[str, set[str]] = {}
        self._reservations = 0
        self._old_nodes: set[str] | None = None
        """The UIDs of the nodes that were up at the start, and so keep the devices they had."""

    async def publish(self) -> None:
        """Give new nodes the ResourceSlices of their instance type, after a delay."""
        by_node: dict[str, list[JSON]] = {}
        slices = await self._list(kinds.RESOURCE_SLICES)
        for item in slices:
            by_node.setdefault(item["spec"].get("nodeName", ""), []).append(item["spec"])
        await self._find_free(slices)  # This notes the models before the claims are deleted.
        nodes = self._ctx.store.sorted(kinds.NODES)
        if self._old_nodes is None:
            self._old_nodes = {node.uid for node in nodes if node.is_initialized}
        for node in nodes:
            type_name = node.metadata.labels.get(names.INSTANCE_TYPE, "")
            if node.name in by_node:
                self._slices_by_type.setdefault(type_name, by_node[node.name])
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

    async def find_allocations(self, pod: Pod) -> dict[str, list[JSON]]:
        """Return the claims that the pod would get, by each node that has the devices."""
        templates = {
            item["metadata"]["name"]: item["spec"]["spec"]
            for item in await self._list(kinds.CLAIM_TEMPLATES)
            if item["metadata"]["namespace"] == pod.namespace
        }
        wanted = [claim.resource_claim_template_name for claim in pod.spec.resource_claims]
        if not templates.keys() >= set(wanted):
            return {}
        free = await self._find_free(await self._list(kinds.RESOURCE_SLICES), pod.uid)
        found = {}
        for node, devices in free.items():
            claims = [self._allocate(templates[name], devices) for name in wanted]
            if all(claims):
                found[node] = claims
        return found

    def _allocate(self, spec: JSON, free: dict[_DeviceId, str]) -> JSON:
        """Take a claim's devices out of ``free``. Return {} if they are not all there."""
        results = []
        for request in spec["devices"].get("requests", ()):
            exactly = request.get("exactly", {})
            models = self._models_by_request.get(_get_request_key(request), ())
            matching = [
                device
                for device, model in free.items()
                if (model in models if models else device[0] == exactly.get("deviceClassName"))
            ]
            if len(matching) < (count := exactly.get("count", 1)):
                return {}
            for driver, pool, name in matching[:count]:
                del free[driver, pool, name]
                results.append(
                    {"request": request["name"], "driver": driver, "pool": pool, "device": name}
                )
        return {"spec": spec, "status": {"allocation": {"devices": {"results": results}}}}

    async def reserve(self, pod: Pod, claims: list[JSON]) -> None:
        """Create the claims that ``find_allocations`` returned, and name them in the pod."""
        api, statuses = self._ctx.api, []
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
            statuses.append({"name": entry.name, "resourceClaimName": name})
        body = {"status": {"resourceClaimStatuses": statuses}}
        await self._ctx.patch(pod, body, subresource="status")

    async def _find_free(
        self, slices: list[JSON], ignored_uid: str = ""
    ) -> dict[str, dict[_DeviceId, str]]:
        """Return the model of each free device, by node, and note the models that requests got."""
        devices = {device_id: found for device_id, *found in _list_devices(slices)}
        pods = self._ctx.store.all(kinds.PODS).values()
        holders = {pod.uid for pod in pods if not pod.is_terminal} - {ignored_uid}
        used = set()
        for claim in await self._list(kinds.RESOURCE_CLAIMS):
            status = claim.get("status", {})
            requests = {r["name"]: r for r in claim["spec"]["devices"].get("requests", ())}
            for result in status.get("allocation", {}).get("devices", {}).get("results", ()):
                device_id = (result["driver"], result["pool"], result["device"])
                if any(consumer["uid"] in holders for consumer in status.get("reservedFor", ())):
                    used.add(device_id)
                if device_id in devices and (request := requests.get(result.get("request"))):
                    models = self._models_by_request.setdefault(_get_request_key(request), set())
                    models.add(devices[device_id][1])
        free: dict[str, dict[_DeviceId, str]] = {}
        for device_id, (node, model) in devices.items():
            if device_id not in used:
                free.setdefault(node, {})[device_id] = model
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


def _list_devices(slices: list[JSON]) -> Iterator[tuple[_DeviceId, str, str]]:
    """Yield each untainted device of a complete pool with its node and its model."""
    pools: dict[tuple[str, str], list[JSON]] = {}
    for spec in (item["spec"] for item in slices):
        pools.setdefault((spec["driver"], spec["pool"]["name"]), []).append(spec)
    for spec in chain.from_iterable(map(_filter_current, pools.values())):
        for device in msgspec.convert(spec.get("devices", ()), tuple[Device, ...]):
            if not device.is_tainted:
                device_id = (spec["driver"], spec["pool"]["name"], device.name)
                yield device_id, spec.get("nodeName", ""), get_resource_name(device_id[0], device)


def _filter_current(specs: list[JSON]) -> list[JSON]:
    """Return a pool's slices of its newest generation, or none if some of them are missing."""
    generation = max(spec["pool"].get("generation", 0) for spec in specs)
    current = [spec for spec in specs if spec["pool"].get("generation", 0) == generation]
    return current if len(current) == current[0]["pool"].get("resourceSliceCount") else []


def _get_request_key(request: JSON) -> str:
    exactly = request.get("exactly", {})
    return json.dumps([exactly.get("deviceClassName"), exactly.get("selectors")], sort_keys=True)
