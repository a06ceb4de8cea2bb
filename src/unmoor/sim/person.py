"""A user's client."""

from __future__ import annotations

from random import Random
from typing import Any

from unmoor.model import kinds, names
from unmoor.model.base import JSON, Ref
from unmoor.model.kinds import Resource
from unmoor.runtime.ports import Api, ApiError, Clock, DeleteOptions
from unmoor.sim.allowances import InvariantTolerances
from unmoor.sim.draws import CLUSTER, SwarmScenario
from unmoor.sim.manifests import Manifest
from unmoor.sim.truth import get_annotations

DEADLINES_S = {"3m": 180.0, "8m": 480.0, "10m": 600.0}
"""The valid drain deadlines, in seconds."""


class UserClient:
    """A user's kubectl, and a record of what was applied. API errors are raised."""

    def __init__(
        self, api: Api, clock: Clock, scenario: SwarmScenario, tolerances: InvariantTolerances
    ) -> None:
        """``tolerances`` is widened when the user changes deadlines or eviction rounds."""
        self.api = api
        self.clock = clock
        self.scenario = scenario
        self.rng = Random(f"people/{scenario.seed}")
        self.tolerances = tolerances
        self.provisioners = {ref.name: (ref, body) for ref, body in scenario.provisioners}
        """The original manifests, for recreating a deleted Provisioner."""
        self.cordons: set[str] = set()
        """UIDs of the nodes that the user has cordoned and not uncordoned."""
        self._name_count = 0
        self.allow_deadline(scenario.settings.get("unmoor.drainDeadline"))

    def next_name(self, prefix: str) -> str:
        """Return an unused name."""
        self._name_count += 1
        return f"{prefix}{self._name_count - 1}"

    def allow_deadline(self, value: str | None) -> None:
        """Tell the invariants that drains may be forced after this deadline."""
        deadline_s = DEADLINES_S.get(value or "")
        if deadline_s is not None:
            current = self.tolerances.deadline_s
            self.tolerances.deadline_s = deadline_s if current is None else min(current, deadline_s)

    def provisioners_with(self, field: str) -> list[str]:
        """Return the names of the Provisioners that set a spec field."""
        return sorted(
            name for name, (_, body) in self.provisioners.items() if field in body["spec"]
        )

    # Reads.

    async def all(self, resource: Resource[Any]) -> list[JSON]:
        """List every object of a kind."""
        return list((await self.api.list(resource.raw())).items)

    async def managed_machines(self) -> list[JSON]:
        """Return this cluster's Machines."""
        machines = await self.all(kinds.MACHINES)
        return [
            machine
            for machine in machines
            if get_annotations(machine).get(names.MANAGED_BY) == CLUSTER
        ]

    async def nodes_with_machine(self) -> list[JSON]:
        """Return the nodes that a Machine owns."""
        return [node for node in await self.all(kinds.NODES) if machine_name(node)]

    # Writes.

    async def apply(self, *objects: Manifest) -> None:
        """Create objects, leaving existing ones unchanged."""
        for ref, body in objects:
            try:
                await self.api.create(ref, body)
            except ApiError as error:
                if error.reason != "AlreadyExists":
                    raise

    async def patch(self, obj: JSON, body: JSON) -> None:
        """Apply a merge patch."""
        await self.api.patch(name_ref(obj), body)

    async def delete(self, obj: JSON, options: DeleteOptions = DeleteOptions()) -> None:
        """Delete an object."""
        await self.api.delete(name_ref(obj), options)

    async def delete_random(self, candidates: list[JSON]) -> None:
        """Delete one of the candidates, if there are any."""
        if candidates:
            await self.delete(self.rng.choice(candidates))

    async def cordon(self, node: JSON) -> None:
        """Cordon a node."""
        await self.patch(node, {"spec": {"unschedulable": True}})
        self.cordons.add(node["metadata"]["uid"])

    async def uncordon(self, node: JSON) -> None:
        """Uncordon a node."""
        await self.patch(node, {"spec": {"unschedulable": None}})
        self.cordons.discard(node["metadata"]["uid"])


def name_ref(obj: JSON) -> Ref:
    """Return a reference without a UID, as kubectl uses."""
    meta = obj["metadata"]
    return Ref(obj["kind"], meta["name"], namespace=meta.get("namespace", ""))


def machine_name(node: JSON) -> str:
    """Return the name of the node's Machine, or ""."""
    owners = node["metadata"].get("ownerReferences") or []
    return next((str(owner["name"]) for owner in owners if owner["kind"] == "Machine"), "")
