"""Nodes with attachable volumes and the out-of-service taint, on any API server."""

from __future__ import annotations

from unmoor.model import kinds, names
from unmoor.runtime.ports import Api, ApiError
from unmoor.sim import manifests
from unmoor.sim.actors.actor import CONFLICT
from unmoor.sim.actors.kubelet import HOLLOW

FOREVER_S = 1e7


async def add_node(api: Api, name: str, **labels: str) -> None:
    """A ready hollow node with the CSI driver, whose volumes the controller manages."""
    managed = {names.CONTROLLER_MANAGED_ATTACH: "true"}
    ref, body = manifests.make(
        kinds.NODES, name, labels={HOLLOW: "true", **labels}, annotations=managed
    )
    room = {"cpu": "4", "memory": "16Gi", "pods": "20"}
    ready = [{"type": "Ready", "status": "True"}]
    await api.create(
        ref, body | {"status": {"capacity": room, "allocatable": room, "conditions": ready}}
    )
    drivers = [{"name": manifests.CSI_DRIVER, "nodeID": name}]
    await api.create(*manifests.make(kinds.CSI_NODES, name, {"drivers": drivers}))


async def add_volume(api: Api, name: str, claim: str, mode: str = "ReadWriteOnce") -> None:
    """A CSI volume, and a claim in ``default`` that names it."""
    size, both = {"storage": "1Gi"}, {"accessModes": [mode], "storageClassName": ""}
    csi = {"driver": manifests.CSI_DRIVER, "volumeHandle": f"vol-{name}"}
    await api.create(*manifests.make(kinds.VOLUMES, name, {**both, "capacity": size, "csi": csi}))
    spec = {**both, "volumeName": name, "resources": {"requests": size}}
    await api.create(*manifests.make(kinds.CLAIMS, claim, spec, "default"))


async def set_taint(api: Api, name: str, effect: str | None, value: str = "nodeshutdown") -> None:
    """Add the out-of-service taint with an effect, or remove it."""
    node = await api.get(kinds.NODES.ref(name))
    taints = [one for one in node["spec"].get("taints", ()) if one["key"] != names.OUT_OF_SERVICE]
    if effect:
        taints.append({"key": names.OUT_OF_SERVICE, "value": value, "effect": effect})
    seen = {"resourceVersion": node["metadata"]["resourceVersion"]}
    try:
        await api.patch(kinds.NODES.ref(name), {"metadata": seen, "spec": {"taints": taints}})
    except ApiError as error:
        if error.code != CONFLICT:
            raise
        await set_taint(api, name, effect, value)
