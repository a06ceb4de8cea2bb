"""A cluster in virtual time in which a node can go only after a partial drain.

Each of three nodes has 3.9 cores. The pod "big" on the node ``goes`` fits on ``stays`` once a pod
of "web" and one of "api" have left that for ``other``, or for a replacement. The command is written
by hand, so that the tests do not depend on the search. The swarm's invariants check every write.
"""

from contextlib import asynccontextmanager

from tests.support.scenarios import objects
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from unmoor.app.operator.beside import BesideOptions, KarpenterCatalog
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.lifecycle.disruption.record import build_create_effect
from unmoor.model import handover, kinds, names
from unmoor.model.disruption import DisruptedNode, PartialDrain
from unmoor.model.requirement import NodeSelectorRequirement, Requirements
from unmoor.policy.disruption.types import Command
from unmoor.policy.verdict import Method
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.reconcile.registry import BESIDE_RECONCILERS, RECONCILERS
from unmoor.sim import fixtures
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.invariants.audit import AuditLog
from unmoor.sim.invariants.ground_truth import GroundTruth, InvariantTolerances, list_marks
from unmoor.sim.invariants.handover import BesideInvariantChecker
from unmoor.sim.invariants.safety import InvariantChecker
from unmoor.sim.karpenter.process import SimKarpenter
from unmoor.sim.node.pod_start import START_SECONDS
from unmoor.sim.swarm import versions
from unmoor.sim.swarm.chaos import Interceptor
from unmoor.snapshot.instance_types import PriceSource

LARGE, SMALL = "m5.xlarge", "m5.large"
TYPES = {it.name: it for it in ec2_types() if it.name in {LARGE, SMALL}}
POOL = kinds.NODE_POOLS.ref("shop")
WEB = kinds.DEPLOYMENTS.ref("web", "default")
TICK_S = 0.25


def make_cloud(api):
    return SimulatedCloud(api, tuple(TYPES.values()))


class RoomCluster:
    def __init__(self, *, is_beside, interceptor):
        env = self.env = Environment(
            0,
            cloud=make_cloud,
            types=TYPES,
            delays=FAST_DELAYS,
            features=ServerFeatures(karpenter_api="v1"),
        )
        self.server, self.run_for = env.server, env.clock.sleep
        self.writes, self.crashes = [], []
        audit_log = AuditLog(self.now_s)
        audit_log.add_listener(lambda write: self.writes.append(write.call))
        self.truth = GroundTruth(
            env.server, objects.CLUSTER, self.now_s, tuple(TYPES.values()), is_beside=is_beside
        )
        tolerances = InvariantTolerances(watch_lag_s=0.6, is_cooldown_set=False)
        checker = BesideInvariantChecker if is_beside else InvariantChecker
        self.checker = checker(self.truth, audit_log, tolerances)
        catalog = KarpenterCatalog(env.api, env.clock, BesideOptions(PriceSource()), env.cloud)
        reconcilers = BESIDE_RECONCILERS if is_beside else RECONCILERS
        self.process = ControllerProcess(
            env,
            OperatorOptions(namespace=NAMESPACE, is_beside=is_beside, lease=None),
            api=interceptor.wrap_api(audit_log.audited_api("unmoor", env.api)),
            cloud=catalog if is_beside else None,
            observers=(lambda record: record.crash and self.crashes.append(record.crash),),
            reconcilers=interceptor.wrap_reconcilers(reconcilers),
        )
        self.karpenter = SimKarpenter(env)

    def now_s(self):
        return self.env.clock.now().mono

    async def set_up(self, settings):
        types = [{"key": names.INSTANCE_TYPE, "operator": "In", "values": list(TYPES)}]
        pool = fixtures.provisioner(POOL.name, requirements=types, consolidation={"enabled": True})
        defaults = {"unmoor__applyOnly": "true"}
        self.settings, config = objects.settings(NAMESPACE, **defaults | settings)
        self.server.create(*objects.namespace(NAMESPACE))
        for manifest in ((self.settings, config), versions.NODE_CLASS, versions.translate(pool)):
            self.server.create(*manifest)
        if self.truth.is_beside:
            self.server.patch(POOL, handover.adopt_patch(self.server.get(POOL)))
            await self.karpenter.start()
        await self.process.start()
        await self.run_for(1)
        self.goes = await self._add_node("goes", big="2500m")
        self.stays = await self._add_node("stays", db="1200m", web="700m", api="300m")
        self.other = await self._add_node("other", cache="1500m", web="700m", api="300m")
        for name in (self.goes, self.stays, self.other):
            self.patch_node(name, spec={"unschedulable": None})
        await self.run_for(30)  # Until then, pending pods may be expected on the new nodes.

    async def _add_node(self, name, **cpu_by_app):
        owner = "" if self.truth.is_beside else objects.CLUSTER
        machine = fixtures.machine(name, POOL.name, cluster=owner, types=(LARGE,))
        self.server.create(*versions.translate(machine))
        await self.until(lambda: self.get("NodeClaim", name).is_initialized)
        for app, cpu in cpu_by_app.items():
            if self.pods(app):
                self.scale(app, 2)
            else:
                self.deploy(app, cpu)
        await self.run_for(2)
        node_name = self.get("NodeClaim", name).node_name
        self.patch_node(node_name, spec={"unschedulable": True})
        return node_name

    def deploy(self, app, cpu, **spec):
        pod = fixtures.pod_template(app, {}, terminationGracePeriodSeconds=120, **spec)
        pod["spec"]["containers"][0]["resources"] = {"requests": {"cpu": cpu}}
        self.server.create(*fixtures.workload(kinds.DEPLOYMENTS, app, "default", pod, replicas=1))

    def scale(self, app, replicas):
        self.server.patch(kinds.DEPLOYMENTS.ref(app, "default"), {"spec": {"replicas": replicas}})

    def annotate(self, ref, key, value="true"):
        self.server.patch(ref, {"metadata": {"annotations": {key: value}}})

    def patch_node(self, name, **body):
        self.server.patch(kinds.NODES.ref(name), body)

    def restart_other_replica(self, start_s):
        """Leave the listed pod of "web" as its only ready one for this long."""
        self.annotate(WEB, START_SECONDS, str(start_s))
        self.server.delete(kinds.object_ref(self.pods("web", on=self.other)[0]))

    def make_single_replica(self):
        self.restart_other_replica(start_s=40)
        self.scale("web", 1)

    def set_budget(self, nodes):
        budgets = [{"nodes": nodes}] + [handover.ZERO_BUDGET] * self.truth.is_beside
        self.server.patch(POOL, {"spec": {"disruption": {"budgets": budgets}}})

    def build_command(self, *, launches=False):
        """Return the manifest of the Disruption."""
        (big,), leaving = self.pods("big"), self.pods("web", "api", on=self.stays)
        keys = tuple(pod.key for pod in leaving)
        on_demand = NodeSelectorRequirement(names.CAPACITY_TYPE, "In", (names.ON_DEMAND,))
        claim = NewNodeClaim(
            name="new",
            node_pool=POOL.name,
            requirements=Requirements.from_api([on_demand]),
            instance_types=(SMALL,),
            requests={"cpu": 1000},
            pods=keys,
            price_usd_per_h=0.096,
        )
        placements = dict.fromkeys(keys, "new" if launches else self.other) | {big.key: self.stays}
        listed = {"/".join(pod.key): pod.uid for pod in leaving}
        command = Command(
            method=Method.CONSOLIDATION,
            reason="3 pods fit elsewhere",
            nodes=(self._identify("goes"),),
            plan=SchedulingResult(placements=placements, node_claims=(claim,) * launches),
            saving_usd_per_h=0.096 if launches else 0.192,
            is_repack=True,
            partial_drains=(PartialDrain(self._identify("stays"), listed, ("/".join(big.key),)),),
        )
        create = build_create_effect(self.view, command, self.env.clock.now())
        self.ref = create.ref
        return create.ref, create.body

    def _identify(self, claim_name):
        claim = self.get("NodeClaim", claim_name)
        node = self.get("Node", claim.node_name)
        return DisruptedNode(node.name, node.uid, claim.name, claim.uid)

    async def start(self, until="", **options):
        """Create the command, and wait until its partial drain has this field in its status."""
        await self.env.api.create(*self.build_command(**options))
        if until:
            await self.until(lambda: getattr(self.command.status.partial_drain, until))

    @property
    def view(self):
        return self.process.controller.store

    @property
    def command(self):
        return self.get("Disruption", self.ref.name)

    @property
    def evicted(self):
        """The app of each pod that unmoor has evicted, in order."""
        return [c.ref.name.partition("-")[0] for c in self.writes if c.subresource == "eviction"]

    def get(self, kind, name):
        return (body := self.truth.get(kind, name)) and self.truth.typed(body)

    def pods(self, *apps, on=None):
        pods = (p for p in map(self.truth.typed, self.truth.all("Pod")) if not p.is_deleting)
        return [p for p in pods if p.metadata.labels["app"] in apps and on in {None, p.node_name}]

    def events(self, reason):
        return [e["message"] for e in self.truth.all("Event") if e["reason"] == reason]

    def marks(self):
        return [mark for node in self.truth.all("Node") for mark in list_marks(node)]

    async def until(self, condition, timeout_s=400):
        end_s = self.now_s() + timeout_s
        while not condition():
            statuses = [command.get("status") for command in self.truth.all("Disruption")]
            assert self.now_s() < end_s, str((self.crashes[:1], statuses))
            await self.run_for(TICK_S)

    async def expect(self, phase, message=""):
        """Wait until the command has ended in this way, and has left nothing behind."""
        await self.until(lambda: self.command.is_finished)
        assert self.command.phase == phase, self.command.status.message
        assert message in self.command.status.message, self.command.status.message
        await self.until(lambda: not self.marks(), 10)
        assert bool(self.get("Node", self.goes)) is (phase == "Cancelled")


@asynccontextmanager
async def room_cluster(*, is_beside=True, bug=None, fault=None, **settings):
    """Yield the cluster. A ``bug`` may violate invariants, but a ``fault`` must not."""
    cluster = RoomCluster(is_beside=is_beside, interceptor=bug or fault or Interceptor())
    async with cluster.env:
        try:
            await cluster.set_up(settings)
            yield cluster
        finally:
            await cluster.process.kill()
            await cluster.karpenter.kill()
    assert cluster.crashes == []
    assert bug or not cluster.checker.violations, "\n".join(map(str, cluster.checker.violations))
