"""Workloads in an adopted pool that drifts, for the scenarios of floors and surges."""

from tests.support.sim.simulated_cluster import POOL
from unmoor.model import kinds, names
from unmoor.model.moment import MINUTE
from unmoor.sim import fixtures
from unmoor.sim.node.kubelet import READY
from unmoor.sim.node.pod_start import START_SECONDS

WEB = kinds.DEPLOYMENTS.ref("web", "default")


def add_workload(cluster, replicas, kind=kinds.DEPLOYMENTS, name="web", pod=None, **spec):
    """``container`` has further fields of the container, and the rest goes to the spec."""
    template = fixtures.pod_template(name, {START_SECONDS: "20"}, **pod or {})
    template["spec"]["containers"][0] |= {"resources": {"requests": {"cpu": "50m"}}} | spec.pop(
        "container", {}
    )
    cluster.create(fixtures.workload(kind, name, "default", template, replicas=replicas, **spec))


def apart(key):
    term = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": "web"}}}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    return {"affinity": {"podAntiAffinity": required}}


async def provision(cluster, ready, period=None, **settings):
    """Wait for the pods, and return the names of their nodes."""
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "100%"}]})
    cluster.server.patch(POOL, {"spec": {"template": {"spec": {"terminationGracePeriod": period}}}})
    cluster.annotate(POOL, {names.SURGE_BY_DEFAULT: "true"})
    await cluster.start(unmoor__driftBakeTime="10s", **settings)
    await cluster.until(lambda: cluster.count_ready() == ready, 10 * MINUTE)
    cluster.watch_ready()
    return set(cluster.get_names(kinds.NODES))


def drift(cluster, ready="true"):
    cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {READY: ready}}}}})


async def expect_gone(cluster, old, minutes=5):
    await cluster.until(lambda: old.isdisjoint(cluster.get_names(kinds.NODES)), minutes * MINUTE)


async def until_released(cluster):
    await cluster.until(lambda: any(pod.is_released for pod in cluster.pods()))
