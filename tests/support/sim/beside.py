"""The controller in beside mode, in virtual time, next to a stand-in for Karpenter.

The stand-in renews its Lease, launches NodeClaims and removes deleted ones, and a test can make
each of these fail. Unlike ``SimKarpenter``, it decides nothing, so the nodes and their conditions
are exactly those that the test sets. The tests in ``tests/e2e/karpenter`` use the real one.
"""

import asyncio
import functools
import inspect
import json
from contextlib import asynccontextmanager

from tests.support.e2e.karpenter import deployment, node_pool
from tests.support.scenarios import objects
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from unmoor.app.operator.beside import BesideOptions, KarpenterCatalog
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import handover, kinds, names, resources
from unmoor.model.moment import rfc3339
from unmoor.policy.karpenter_lease import LEASE_NAME
from unmoor.policy.ranking.ranks import read_ranks
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.virtual_time import run
from unmoor.snapshot.instance_types import PriceSource, read_type_file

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
POOL = kinds.NODE_POOLS.ref("default")
TICK_S = 0.5


class BesideCluster:
    """``is_up``, ``launches`` and ``launch_labels`` control the stand-in."""

    surges = True
    """If it is False, pools are adopted as with ``--no-surge``."""

    def __init__(self, directory) -> None:
        features = ServerFeatures(karpenter_api="v1")
        self.env = Environment(
            0, cloud=SimulatedCloud, types=TYPES, delays=FAST_DELAYS, features=features
        )
        self.server = self.env.server
        self.is_up = self.launches = True
        self.launch_labels = {}
        self.terminates = True
        self.sold_out = set()
        """Capacity types. A claim that allows no other one is deleted, as Karpenter does."""
        self.broken_pools = set()
        """The new nodes of these pools register, but never initialize."""
        self.prometheus = self.status_checks = None
        """The ports that unmoor gets at its next start."""
        self.api = None
        """If set, unmoor sends its requests through it from its next start."""
        self.catalog = None
        """If set, unmoor gets its types and prices from it at its next start."""
        self.process = None
        self.crashes = []
        self.verdicts = []
        self.metrics = []
        self.created = []
        """The NodeClaims that unmoor created, as it sent them."""
        self._zones = (ZONE,)
        self.types_file = directory / "types.json"
        self.types_file.write_text(TYPES_JSON)

    async def start(self, *, is_observing=False, **settings) -> None:
        """Start or restart unmoor. Write "__" for "." in the keys of ``settings``."""
        if self.process is not None:
            await self.process.kill()
        if settings:
            self.server.create(*objects.settings("karpenter", **settings))
        env, prices = self.env, PriceSource(str(self.types_file))
        catalog = self.catalog or KarpenterCatalog(env.api, env.clock, BesideOptions(prices))
        self.process = ControllerProcess(
            env,
            OperatorOptions(is_beside=True, is_observing=is_observing, lease=None),
            api=self.api,
            cloud=catalog,
            observers=(self._record,),
        )
        self.process.prometheus, self.process.status_checks = self.prometheus, self.status_checks
        await self.process.start()

    def _record(self, record) -> None:
        self.crashes += [record.crash] if record.crash else []
        self.verdicts += record.step.verdicts
        self.metrics += record.step.metrics
        sent = (outcome.effect for outcome in record.outcomes if outcome.problem is None)
        bodies = (getattr(effect, "body", {}) for effect in sent)
        claims = [body for body in bodies if body.get("kind") == kinds.NODE_CLAIMS.kind]
        self.created += json.loads(json.dumps(claims))

    def offer_zones(self, *zones: str) -> None:
        """Offer every type in these zones. A claim is launched in the first one that it allows."""
        self._zones, types = zones, json.loads(TYPES_JSON)
        for kind in types:
            kind["offerings"] = [o | {"zone": zone} for o in kind["offerings"] for zone in zones]
        self.types_file.write_text(json.dumps(types))

    def add_pool(self, name="default", *, is_adopted=True, edit=None, **spec) -> None:
        """Create a Ready pool. ``edit`` changes its manifest first."""
        spec.setdefault("disruption", {"budgets": [{"nodes": "100%"}]})
        pool, ref = node_pool(name, types=TYPES, **spec), kinds.NODE_POOLS.ref(name)
        pool["metadata"]["annotations"] = dict(HASHES)
        if edit is not None:
            edit(pool)
        self.server.create(ref, pool)
        self.set_conditions(ref, "Ready")
        if is_adopted:
            self.server.patch(ref, handover.adopt_patch(self.server.get(ref), surge=self.surges))

    def add_node(self, name, instance_type="large", pool="default", **spec) -> None:
        """Create and launch a NodeClaim as Karpenter's own. Its node has the same name."""
        template = self.server.get(kinds.NODE_POOLS.ref(pool))["spec"]["template"]
        labels = {**template["metadata"]["labels"], names.NODE_POOL: pool}
        labels |= {names.INSTANCE_TYPE: instance_type, names.CAPACITY_TYPE: names.ON_DEMAND}
        body = {"metadata": {"name": name, "labels": labels}, "spec": template["spec"] | spec}
        self._launch(self.server.create(kinds.NODE_CLAIMS.ref(name), body))

    def deploy(self, name="web", *, replicas=1, cpu="1", **pod_spec) -> None:
        body = deployment(name, pool="", replicas=replicas, cpu=cpu, **pod_spec)
        del body["spec"]["template"]["spec"]["nodeSelector"]
        self.server.create(kinds.DEPLOYMENTS.ref(name, "default"), body)

    def use_recreate(self) -> None:
        """Give every Deployment the strategy Recreate, so that its pods cannot surge."""
        spec = {"strategy": {"type": "Recreate", "rollingUpdate": None}}
        for name in self.get_names(kinds.DEPLOYMENTS):
            self.server.patch(kinds.DEPLOYMENTS.ref(name, "default"), {"spec": spec})

    def set_conditions(self, ref, *types, status="True") -> None:
        fields = {"status": status, "message": "", "lastTransitionTime": self.now()}
        kept = self.server.get(ref).get("status", {}).get("conditions", [])
        conditions = [c for c in kept if c["type"] not in types]
        conditions += [{"type": kind, "reason": kind, **fields} for kind in types]
        self.server.patch(ref, {"status": {"conditions": conditions}}, subresource="status")

    def get_all(self, resource):
        return self.server.list(resource).items

    def get_names(self, resource) -> list[str]:
        return sorted(obj["metadata"]["name"] for obj in self.get_all(resource))

    def phases(self) -> list[str]:
        return [
            c.get("status", {}).get("phase", "Pending") for c in self.get_all(kinds.DISRUPTIONS)
        ]

    def tainted(self) -> list[str]:
        taints = {
            n["metadata"]["name"]: n["spec"].get("taints", ()) for n in self.get_all(kinds.NODES)
        }
        return [
            name for name, own in taints.items() if any(t["key"] == names.DISRUPTED for t in own)
        ]

    def ranks(self) -> dict[str, int]:
        """Return the number of soft taints on each node that has any."""
        return read_ranks(self.env.ctx.store)

    def events(self, reason: str) -> str:
        return "\n".join(e["message"] for e in self.get_all(kinds.EVENTS) if e["reason"] == reason)

    async def run_for(self, duration_s: float) -> None:
        await self.env.clock.sleep(duration_s)

    async def until(self, condition, timeout_s: float = 300) -> None:
        for _ in range(int(timeout_s / TICK_S)):
            if condition():
                return
            await self.run_for(TICK_S)
        raise AssertionError(
            (self.crashes, self.get_all(kinds.DISRUPTIONS), self.get_all(kinds.EVENTS))
        )

    def restart_karpenter(self) -> None:
        """Start the stand-in again, which takes its Lease anew."""
        self.is_up = True
        self.server.patch(LEASE, {"spec": {"acquireTime": self.now().replace("Z", ".000000Z")}})

    def now(self) -> str:
        return rfc3339(self.env.clock.now().wall.replace(microsecond=0))

    async def run_karpenter(self) -> None:
        self.server.create(LEASE, {"metadata": {"name": LEASE.name}, "spec": {}})
        while True:
            if self.is_up and self.server.has(LEASE):
                renewed = self.now().replace("Z", ".000000Z")
                self.server.patch(LEASE, {"spec": {"holderIdentity": "k_1", "renewTime": renewed}})
            for claim in self.get_all(kinds.NODE_CLAIMS) if self.is_up else ():
                if "deletionTimestamp" in claim["metadata"]:
                    self._terminate(claim["metadata"]["name"])
                elif self._is_sold_out(claim):
                    self.server.delete(kinds.NODE_CLAIMS.ref(claim["metadata"]["name"]))
                elif self.launches and "providerID" not in claim.get("status", {}):
                    self._launch(claim)
            await self.run_for(4 * TICK_S)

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

    def _launch(self, claim) -> None:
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
        self.server.patch(ref, {"metadata": meta | {"finalizers": [names.TERMINATION_FINALIZER]}})
        status = {"providerID": f"stand-in://{name}", "nodeName": name, **sizes}
        self.server.patch(ref, {"status": status}, subresource="status")
        meta["labels"] = {**labels, **names.LIFECYCLE_LABELS, names.HOSTNAME: name}
        node = {"metadata": meta, "spec": {"providerID": status["providerID"]}, "status": sizes}
        self.set_conditions(ref, "Launched", "Registered")
        if labels[names.NODE_POOL] in self.broken_pools:
            del meta["labels"][names.INITIALIZED]
            node["spec"]["taints"] = [{"key": "example.com/booting", "effect": "NoSchedule"}]
        else:
            self.set_conditions(ref, "Initialized", "Ready")
        self.server.create(kinds.NODES.ref(name), node)

    def _terminate(self, name: str) -> None:
        if not self.terminates:
            return
        self.server.delete(kinds.NODES.ref(name), DeleteOptions())
        self.server.patch(kinds.NODE_CLAIMS.ref(name), {"metadata": {"finalizers": None}})


@asynccontextmanager
async def beside_cluster(directory):
    cluster = BesideCluster(directory)
    async with cluster.env:
        cluster.server.create(*objects.namespace("karpenter"))
        karpenter = asyncio.create_task(cluster.run_karpenter())
        yield cluster
        assert not karpenter.done(), karpenter.exception()
        karpenter.cancel()
        if cluster.process is not None:
            await cluster.process.stop()
    assert cluster.crashes == []


def in_virtual_time(test):
    """Run an async test, whose first argument is a cluster, as a plain one."""

    @functools.wraps(test)
    def wrapper(tmp_path, request, **parameters):
        adoption = request.getfixturevalue("adoption") if "adoption" in request.fixturenames else ""

        async def scenario():
            async with beside_cluster(tmp_path) as cluster:
                cluster.surges = adoption != "no-surge"
                await test(cluster, **parameters)

        run(scenario())

    first, *others = inspect.signature(test).parameters.values()
    wrapper.__signature__ = inspect.Signature(
        [first.replace(name="tmp_path"), first.replace(name="request"), *others]
    )
    del wrapper.__wrapped__
    return wrapper
