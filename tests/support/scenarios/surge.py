"""One annotated replica under a PDB that allows nothing, on a node that must be replaced."""

from contextlib import asynccontextmanager

from tests.support.scenarios import objects
from tests.support.scenarios.settings import SETTINGS
from tests.support.sim.beside import beside_cluster
from tests.support.sim.crash_harness import NAMESPACE, POOL, CrashHarness, create_node_with_pod
from unmoor.model import duration, kinds, names
from unmoor.sim.node.kubelet import READY

SURGE = {names.SURGE: "true"}
TIMEOUT_S = 60


class SurgeCluster:
    """The same workload in either mode. ``fewest_ready`` is checked at every write."""

    def __init__(self, env, namespace, settings_key):
        self.env, self.server, self.namespace = env, env.server, namespace
        self.deployment = kinds.DEPLOYMENTS.ref("web", namespace)
        self.settings = kinds.CONFIG_MAPS.ref(*settings_key)
        self.expire = self.restart = self.process = None
        self.tolerances = None

    async def prepare(self, annotations, has_pdb):
        await self.until(self.ready)
        (self.old,) = self.ready()
        self.node = self.pods()[0]["spec"]["nodeName"]
        self.server.patch(self.deployment, {"metadata": {"annotations": annotations}})
        if has_pdb:
            pdb = objects.pdb("web", namespace=self.namespace, app="web", minAvailable=1)
            self.server.create(*pdb)
        self.configure({"timing.surgeTimeout": f"{TIMEOUT_S}s", "timing.eventDedupeTTL": None})
        self.fewest_ready, self.most_released = 1, 0
        self.server.observers.append(self._count)
        await self.env.clock.sleep(2)

    def _count(self, resource, _record):
        if resource.kind != kinds.PODS.kind:
            return
        self.fewest_ready = min(self.fewest_ready, len(self.ready()))
        self.most_released = max(self.most_released, len(self.released()))

    def configure(self, data):
        self.server.patch(self.settings, {"data": data})
        if self.tolerances and "unmoor.maxWait" in data:
            self.tolerances.max_wait_s = duration.parse(data["unmoor.maxWait"])

    def all(self, resource):
        return self.server.list(resource).items

    def pods(self):
        return [p for p in self.all(kinds.PODS) if "deletionTimestamp" not in p["metadata"]]

    def ready(self):
        return [
            pod["metadata"]["name"]
            for pod in self.pods()
            for condition in pod.get("status", {}).get("conditions", ())
            if (condition["type"], condition["status"]) == ("Ready", "True")
        ]

    def released(self):
        return [pod for pod in self.pods() if names.SURGING in pod["metadata"]["labels"]]

    def has_old_node(self):
        return self.server.has(kinds.NODES.ref(self.node))

    def events(self, reason):
        """Return the messages of the node's events with this reason, once per occurrence."""
        events = (e for e in self.all(kinds.EVENTS) if e["involvedObject"]["kind"] == "Node")
        return [e["message"] for e in events if e["reason"] == reason for _ in range(e["count"])]

    def keep_new_pods_unready(self):
        self.edit_template({"metadata": {"annotations": {READY: "false"}}})

    def make_pods_ready(self):
        for pod in self.pods():
            ref = kinds.PODS.ref(pod["metadata"]["name"], self.namespace)
            self.server.patch(ref, {"metadata": {"annotations": {READY: None}}})

    def edit_template(self, template):
        """Edit the ReplicaSet's template and the Deployment's alike, so that no rollout starts."""
        body = {"spec": {"template": template}}
        (replica_set,) = self.all(kinds.REPLICA_SETS)
        name = replica_set["metadata"]["name"]
        self.server.patch(kinds.REPLICA_SETS.ref(name, self.namespace), body)
        self.server.patch(self.deployment, body)

    async def until(self, condition, timeout_s=400):
        for _ in range(timeout_s * 2):
            if condition():
                return
            await self.env.clock.sleep(0.5)
        raise AssertionError([(e["reason"], e["message"]) for e in self.all(kinds.EVENTS)])

    async def expect_undone(self, timeout_s=400):
        def has_ended():
            phases = {c.get("status", {}).get("phase") for c in self.all(kinds.DISRUPTIONS)}
            return "Cancelled" in phases or (self.most_released and not phases)

        await self.until(has_ended, timeout_s)
        await self.env.clock.sleep(10)
        (pod,), node = self.pods(), self.server.get(kinds.NODES.ref(self.node))
        assert (pod["metadata"]["name"], self.fewest_ready) == (self.old, 1)
        assert [owner["kind"] for owner in pod["metadata"]["ownerReferences"]] == ["ReplicaSet"]
        marks = {*pod["metadata"]["labels"], *pod["metadata"].get("annotations", ())}
        assert not marks & {names.SURGING, names.SURGE_HASH, names.SURGE_SINCE}
        assert not node["spec"].get("unschedulable")
        assert not node["spec"].get("taints")
        assert names.EXCLUDE_FROM_LOAD_BALANCERS not in node["metadata"]["labels"]


@asynccontextmanager
async def surge_cluster(
    mode, directory, annotations=SURGE, *, has_pdb=True, interceptor=None, **claim_spec
):
    """Yield a cluster whose ``expire`` makes the pod's node due for replacement."""
    if mode == "beside":
        async with beside_cluster(directory) as beside:
            beside.add_pool(disruption={"budgets": [{"nodes": "1"}], "consolidateAfter": "Never"})
            beside.add_node("old", "small", **claim_spec)
            beside.deploy()
            await beside.start(**SETTINGS)
            cluster = SurgeCluster(beside.env, "default", ("karpenter-global-settings", NAMESPACE))
            cluster.karpenter = beside
            cluster.restart, cluster.process = beside.start, lambda: beside.process
            cluster.expire = lambda: beside.set_conditions(kinds.NODE_CLAIMS.ref("old"), "Drifted")
            await cluster.prepare(annotations, has_pdb)
            yield cluster
        return
    harness = CrashHarness(None, interceptor)
    async with harness.env:
        await harness.process.start()
        cluster = await prepare_standalone(harness, annotations, has_pdb=has_pdb)
        yield cluster
        harness.process.raise_if_crashed()
        await harness.process.kill()
    assert not harness.checker.violations, [*map(str, harness.checker.violations)]


async def prepare_standalone(harness, annotations=SURGE, *, has_pdb=True):
    await create_node_with_pod(harness, "m5.xlarge", "m5.large")
    cluster = SurgeCluster(harness.env, POOL, ("karpenter-global-settings", NAMESPACE))

    async def restart():
        await harness.process.kill()
        await harness.process.start()

    enabled = {"spec": {"consolidation": {"enabled": True}}}
    cluster.expire = lambda: cluster.server.patch(kinds.PROVISIONERS.ref("red"), enabled)
    cluster.restart, cluster.process = restart, lambda: harness.process
    cluster.tolerances = harness.checker.tolerances
    await cluster.prepare(annotations, has_pdb)
    return cluster
