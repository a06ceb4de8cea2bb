"""A stand-in for Karpenter, for a ``SimulatedCluster``.

The stand-in renews its Lease, launches NodeClaims and removes deleted ones, and a test can make
each of these fail. Unlike ``SimKarpenter``, it decides nothing, so the nodes and their conditions
are exactly those that the test sets. The tests in ``tests/e2e/karpenter`` use the real one.
"""

import asyncio
import json
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.invariants.ground_truth import GroundTruth
from unmoor.model import kinds, names, resources
from unmoor.policy.modes.karpenter_lease import LEASE_NAME
from unmoor.runtime.ports import DeleteOptions
from unmoor.snapshot.instance_types import read_type_file

ZONE = "zone-a"
TYPES_JSON = json.dumps(
    [
        {
            "name": name,
            "resources": {"cpu": cpu, "memory": "64Gi", "pods": 50},
            "offerings": [
                {"zone": ZONE, "capacityType": names.ON_DEMAND, "price": cpu / 10},
                {"zone": ZONE, "capacityType": names.SPOT, "price": cpu / 30},
            ],
        }
        for name, cpu in (("small", 2), ("medium", 4), ("large", 8))
    ]
)
TYPES = {kind.name: kind for kind in read_type_file("types.json", TYPES_JSON)}
HASHES = dict(zip(names.KARPENTER_POOL_HASHES, ("1234", "v3"), strict=True))
LEASE = kinds.LEASES.ref(LEASE_NAME, "karpenter")
TICK_S = 2.0


class StandInTruth(GroundTruth):
    """Shows the invariants an instance for each launched NodeClaim, since there is no cloud."""

    def instance_for(self, provider_id):
        for claim in self.node_claims_for(provider_id):
            keys = {
                "instanceType": names.INSTANCE_TYPE,
                "zone": names.ZONE,
                "capacityType": names.CAPACITY_TYPE,
            }
            spec = {field: claim["metadata"]["labels"][key] for field, key in keys.items()}
            return {"metadata": claim["metadata"], "spec": spec}
        return None

    def is_managed_node(self, node):
        return node["spec"].get("providerID", "").startswith("stand-in://")

    def is_managed_node_claim(self, _node_claim):
        return True


class StandIn:
    """It acts each time that it renews its Lease. A test sets the attributes to make it fail."""

    def __init__(self, cluster) -> None:
        self._cluster, self._server = cluster, cluster.server
        self.is_up = self.launches = self.terminates = True
        self.launch_labels = {}
        self.sold_out = set()
        """Capacity types. A claim that allows no other one is deleted, as Karpenter does."""
        self.broken_pools = set()
        """The new nodes of these pools register, but never initialize."""
        self._directory = TemporaryDirectory()
        self.types_file = Path(self._directory.name, "types.json")
        """unmoor reads its instance types and prices from this file."""
        self.offer_zones(ZONE)

    async def start(self) -> None:
        self._task = asyncio.create_task(self._run())

    async def kill(self) -> None:
        self._directory.cleanup()
        assert self._task.cancel(), self._task.exception()

    def offer_zones(self, *zones: str) -> None:
        """Offer every type in these zones. A claim is launched in the first one that it allows."""
        self._zones, types = zones, json.loads(TYPES_JSON)
        for kind in types:
            kind["offerings"] = [o | {"zone": zone} for o in kind["offerings"] for zone in zones]
        self.types_file.write_text(json.dumps(types))
        self._cluster.truth.types = tuple(read_type_file("types.json", json.dumps(types)))

    def restart(self) -> None:
        """Start the stand-in again, which takes its Lease anew."""
        self.is_up = True
        self._server.patch(
            LEASE, {"spec": {"acquireTime": self._cluster.now().replace("Z", ".000000Z")}}
        )

    async def _run(self) -> None:
        self._server.create(LEASE, {"metadata": {"name": LEASE.name}, "spec": {}})
        while True:
            if self.is_up and self._server.has(LEASE):
                renewed = self._cluster.now().replace("Z", ".000000Z")
                self._server.patch(LEASE, {"spec": {"holderIdentity": "k_1", "renewTime": renewed}})
            for claim in self._cluster.get_all(kinds.NODE_CLAIMS) if self.is_up else ():
                if "deletionTimestamp" in claim["metadata"]:
                    self._terminate(claim["metadata"]["name"])
                elif self._is_sold_out(claim):
                    self._server.delete(kinds.NODE_CLAIMS.ref(claim["metadata"]["name"]))
                elif self.launches and "providerID" not in claim.get("status", {}):
                    self.launch(claim)
            await self._cluster.run_for(TICK_S)

    def _is_sold_out(self, claim) -> bool:
        return "providerID" not in claim.get("status", {}) and any(
            r["key"] == names.CAPACITY_TYPE and set(r["values"]) <= self.sold_out
            for r in claim["spec"]["requirements"]
        )

    def _choose_zone(self, claim) -> str:
        rules = [r for r in claim["spec"]["requirements"] if r["key"] == names.ZONE]
        allowed = (
            zone
            for zone in self._zones
            if all((zone in r["values"]) == (r["operator"] == "In") for r in rules)
        )
        return next(allowed, ZONE)

    def launch(self, claim) -> None:
        name, ref = claim["metadata"]["name"], kinds.NODE_CLAIMS.ref(claim["metadata"]["name"])
        required = (r for r in claim["spec"]["requirements"] if r["operator"] == "In")
        labels = {r["key"]: max(r["values"]) for r in required} | claim["metadata"]["labels"]
        labels |= {
            names.ZONE: self._choose_zone(claim),
            names.OS: "linux",
            names.ARCH: "amd64",
            **self.launch_labels,
        }
        size = resources.render(TYPES[labels[names.INSTANCE_TYPE]].capacity)
        sizes, meta = {"capacity": size, "allocatable": size}, {"name": name, "labels": labels}
        self._server.patch(ref, {"metadata": meta | {"finalizers": [names.TERMINATION_FINALIZER]}})
        status = {"providerID": f"stand-in://{name}", "nodeName": name, **sizes}
        self._server.patch(ref, {"status": status}, subresource="status")
        meta["labels"] = {**labels, **names.LIFECYCLE_LABELS, names.HOSTNAME: name}
        node = {"metadata": meta, "spec": {"providerID": status["providerID"]}, "status": sizes}
        self._cluster.set_conditions(ref, "Launched", "Registered")
        if labels[names.NODE_POOL] in self.broken_pools:
            del meta["labels"][names.INITIALIZED]
            node["spec"]["taints"] = [{"key": "example.com/booting", "effect": "NoSchedule"}]
        else:
            self._cluster.set_conditions(ref, "Initialized", "Ready")
        self._server.create(kinds.NODES.ref(name), node)

    def _terminate(self, name: str) -> None:
        if not self.terminates:
            return
        self._server.delete(kinds.NODES.ref(name), DeleteOptions())
        self._server.patch(kinds.NODE_CLAIMS.ref(name), {"metadata": {"finalizers": None}})
