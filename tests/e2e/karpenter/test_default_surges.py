"""Deployments of two and three replicas surge by default, and still move where they cannot.

Each case runs under the controller and under `unmoor drain`, side by side with the others.
A rolling update keeps all these replicas ready, and a drain without surges keeps all but one.
"""

import asyncio
import signal
from itertools import product

import pytest

from tests.support.e2e import pod_metrics
from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.karpenter import conditions, deployment, node_pool, requirement
from tests.support.e2e.pod_metrics import report_usage
from tests.support.e2e.surge import open_case
from unmoor.model import handover, names
from unmoor.sim.node import pod_start
from unmoor.sim.node.kubelet import READY

ZONES = ("us-east-1a", "us-east-1b")
CASES = {}


class Drift:
    """The controller replaces the nodes of the pool."""

    def __init__(self, web):
        self.web = web

    async def start(self):
        client, pool = self.web.client, self.web.pool
        await client.patch(pool, handover.adopt_patch(await client.get(pool)))
        await self.web.drift()

    async def finish(self):
        async def is_a_node_gone():
            nodes = await self.web.list_in_pool("/api/v1/nodes")
            return self.web.old_nodes - {node["metadata"]["name"] for node in nodes}

        await self.web.until("the removal of a node", is_a_node_gone)

    async def kill_and_restart(self):
        self.web.beside.restart()


class Drain:
    """`unmoor drain` empties one node, and Karpenter provisions for the new pods."""

    def __init__(self, web):
        self.web = web
        self.log_file = web.beside.plane.directory / f"{web.name}.log"

    async def start(self):
        # Karpenter sees a cordon only by its taint, and no node lifecycle controller adds it here.
        taint = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
        await self.web.client.patch(f"/api/v1/nodes/{self.web.node}", {"spec": {"taints": [taint]}})
        plane = self.web.beside.plane
        args = ("drain", self.web.node, f"--kubeconfig={plane.kubeconfig}")
        self.process = plane.spawn([UNMOOR, *args], self.log_file)

    async def wait_for_exit(self):
        what = f"the end of the drain that writes {self.log_file}"
        await self.web.until(what, lambda: self.process.poll() is not None)
        return self.process.returncode

    async def finish(self):
        assert await self.wait_for_exit() == 0, self.log_file.read_text()

    async def kill_and_restart(self):
        self.process.kill()
        self.process.wait()
        await self.start()


async def deploy(web, replicas, *, anti_affinity=None, spread=None, **spec):
    pool = node_pool(web.name, types=["c6a.large"])
    pool["spec"]["disruption"] = {"consolidateAfter": "Never", "budgets": [{"nodes": "1"}]}
    pool["spec"]["template"]["spec"]["requirements"].append(requirement(names.ZONE, *ZONES))
    await web.client.post(web.pool.rpartition("/")[0], pool)
    workload = deployment("web", pool=web.name, replicas=replicas, cpu="100m")
    workload["metadata"] = {"name": "web"}
    workload["spec"] |= spec
    template = workload["spec"]["template"]
    template["metadata"]["labels"]["workload"] = "web"
    if anti_affinity:
        term = {"topologyKey": anti_affinity, "labelSelector": workload["spec"]["selector"]}
        required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
        template["spec"]["affinity"] = {"podAntiAffinity": required}
    if spread:
        term = {"topologyKey": spread, "labelSelector": workload["spec"]["selector"]}
        required = term | {"maxSkew": 1, "minDomains": 2, "whenUnsatisfiable": "DoNotSchedule"}
        template["spec"]["topologySpreadConstraints"] = [required]
    await web.client.post(f"{web.apps}/deployments", workload)
    await web.until("ready pods", lambda: len(web.ready()) == replicas)
    await web.wait_until_initialized()
    web.old = web.ready()
    web.fewest_ready = replicas
    web.old_nodes = {pod["spec"]["nodeName"] for pod in web.pods.values()}
    web.node = min(web.old_nodes)


async def set_stuck_reason(web, reason):
    """Keep new pods from becoming ready, or let them with "". This starts no rollout."""
    body = {"metadata": {"annotations": {pod_start.STUCK: reason}}}
    await web.client.patch(f"{web.apps}/deployments/web", body)


async def start_slow_surge(web, mover):
    await set_stuck_reason(web, pod_start.UNREADY)
    await mover.start()
    await web.until("the new pod", lambda: web.marked() and len(web.pods) > len(web.old))


async def expect_moved(web, mover, *, fewest_ready):
    await set_stuck_reason(web, "")
    await mover.finish()
    await web.until("the recovery", lambda: len(web.ready()) >= len(web.old) and not web.marked())
    assert web.fewest_ready == fewest_ready


def case(function):
    CASES[function.__name__] = function
    return function


@case
async def full_quota(web, mover):
    await deploy(web, 3)
    await web.set_quota(3)
    await mover.start()
    await expect_moved(web, mover, fewest_ready=2)


@case
async def quota_with_room_for_one(web, mover):
    await deploy(web, 3)
    await web.set_quota(4)
    await mover.start()
    await expect_moved(web, mover, fewest_ready=3)


@case
async def one_pod_in_every_zone(web, mover):
    await deploy(web, len(ZONES), anti_affinity=names.ZONE)
    await mover.start()
    await expect_moved(web, mover, fewest_ready=1)


@case
async def one_pod_per_node(web, mover):
    await deploy(web, 2, anti_affinity=names.HOSTNAME)
    await mover.start()
    await expect_moved(web, mover, fewest_ready=2)


@case
async def required_zone_spread(web, mover):
    """Under a manual drain, only the other zone has room for the successor."""
    await deploy(web, len(ZONES), spread=names.ZONE)
    await mover.start()
    await expect_moved(web, mover, fewest_ready=2)

    async def is_even():
        nodes = await web.list_in_pool("/api/v1/nodes")
        zones = {n["metadata"]["name"]: n["metadata"]["labels"][names.ZONE] for n in nodes}
        return {zones.get(web.pods[name]["spec"]["nodeName"]) for name in web.ready()} == {*ZONES}

    await web.until("a ready pod in each zone", is_even)
    assert web.fewest_ready == 2


@case
async def denied_patch(web, mover):
    await web.deny(f"'{names.SURGING}' in object.metadata.labels")
    await deploy(web, 3)
    await mover.start()
    await expect_moved(web, mover, fewest_ready=2)


@case
async def deploy_during_a_surge(web, mover):
    await deploy(web, 3)
    await start_slow_surge(web, mover)
    await web.roll_out("2", is_ready=True)
    await expect_moved(web, mover, fewest_ready=3)


@case
async def crash_during_a_surge(web, mover):
    await deploy(web, 3)
    await start_slow_surge(web, mover)
    pod = min(set(web.old) - set(web.marked()))
    await web.annotate(pod, {READY: "false"})
    [container] = web.pods[pod]["status"]["containerStatuses"]
    state = {"waiting": {"reason": pod_start.CRASH_LOOP}}
    status = {
        "conditions": [{"type": "Ready", "status": "False"}],
        "containerStatuses": [container | {"ready": False, "restartCount": 3, "state": state}],
    }
    await web.client.patch(f"{web.core}/pods/{pod}/status", {"status": status})
    await expect_moved(web, mover, fewest_ready=2)


async def add_autoscaler(web, resource, average):
    target = {"type": "AverageValue", "averageValue": average}
    spec = {
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
        "minReplicas": 1,
        "maxReplicas": 3,
        "metrics": [{"type": "Resource", "resource": {"name": resource, "target": target}}],
        "behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}},
    }
    path = f"/apis/autoscaling/v2/namespaces/{web.name}/horizontalpodautoscalers"
    await web.client.post(path, {"metadata": {"name": "web"}, "spec": spec})

    async def is_active():
        return conditions(await web.client.get(f"{path}/web")).get("ScalingActive") == "True"

    await web.until("the first metrics", is_active)


async def get_replicas(web):
    return (await web.client.get(f"{web.apps}/deployments/web"))["spec"]["replicas"]


@case
async def autoscaler_with_a_steady_load(web, mover):
    """The old and the new pod are both ready for longer than the autoscaler's period."""
    await deploy(web, 2, minReadySeconds=20)
    async with report_usage(web, lambda ready: {"cpu": f"{140 // ready}m"}):
        await add_autoscaler(web, "cpu", "80m")
        await mover.start()
        await expect_moved(web, mover, fewest_ready=2)
    assert await get_replicas(web) == 2


@case
async def autoscaler_on_memory(web, mover):
    """Each pod needs the same memory, so the extra pod adds a replica, as in a rolling update."""
    await deploy(web, 2, minReadySeconds=20)
    async with report_usage(web, lambda _ready: {"memory": "70Mi"}):
        await add_autoscaler(web, "memory", "80Mi")
        await mover.start()
        await expect_moved(web, mover, fewest_ready=2)
    assert await get_replicas(web) == 3


@case
async def autoscaler_with_a_rising_load(web, mover):
    await deploy(web, 2)
    await start_slow_surge(web, mover)
    async with report_usage(web, lambda ready: {"cpu": f"{400 // ready}m"}):
        await add_autoscaler(web, "cpu", "80m")
        await web.until("the added replica", lambda: len(web.pods) == 4)
        await expect_moved(web, mover, fewest_ready=2)


@pytest.fixture(scope="module")
def errors(request, beside):
    """Run the selected cases, and map the parameters of each to its exception or None."""
    beside.configure({"timing.cordonPropagationDelay": "500ms"})
    pod_metrics.install(beside.plane)
    items = (item for item in request.session.items if item.function is test_the_pods_move)
    selected = [(item.callspec.params["name"], item.callspec.params["mover"]) for item in items]

    async def run(name, mover):
        async with open_case(beside, f"{mover.__name__}-{name}".lower().replace("_", "-")) as web:
            await CASES[name](web, mover(web))

    async def run_all():
        return await asyncio.gather(*(run(*pair) for pair in selected), return_exceptions=True)

    return dict(zip(selected, asyncio.run(run_all()), strict=True))


@pytest.mark.parametrize(("name", "mover"), list(product(CASES, (Drift, Drain))))
def test_the_pods_move(errors, name, mover):
    if errors[name, mover]:
        raise errors[name, mover]


@pytest.mark.parametrize("mover_class", [Drift, Drain])
async def test_a_killed_process_resumes_its_surge(beside, mover_class):
    async with open_case(beside, f"killed-{mover_class.__name__.lower()}") as web:
        mover = mover_class(web)
        await deploy(web, 3)
        await start_slow_surge(web, mover)

        await mover.kill_and_restart()

        await expect_moved(web, mover, fewest_ready=3)


async def test_ctrl_c_restores_the_released_pod(beside):
    async with open_case(beside, "interrupted") as web:
        drain = Drain(web)
        await deploy(web, 2)
        await start_slow_surge(web, drain)

        drain.process.send_signal(signal.SIGINT)

        assert await drain.wait_for_exit() != 0
        await web.expect_undone()
