"""Compares the time of `kubectl drain` under the webhook with that of `unmoor drain`.

Ten workloads share one of three nodes. It runs in virtual time, so any machine gives the same
figures.
"""

import asyncio
from collections import Counter
from statistics import mean

from tests.bench.harness import Benchmark, Figure
from unmoor.app.drain.runner import DrainPorts, NodeDrainer
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds
from unmoor.model.config.timing import Timing
from unmoor.runtime.recorder import EventRecorder
from unmoor.sim import fixtures, kubectl_drain, virtual_time
from unmoor.sim.apiserver import ServerFeatures
from unmoor.sim.environment import Environment
from unmoor.sim.manifests.seed import seed_cluster
from unmoor.sim.node.pod_start import START_SECONDS
from unmoor.sim.webhook_process import WebhookProcess

NODE = "drained"
START_TIMES_S = (5, 15, 30, 60)
"""kubectl retries every five seconds, which weighs more if pods start quickly."""
SEEDS = (1, 2)
WORKLOADS = (
    *((kinds.DEPLOYMENTS, replicas) for replicas in (1, 1, 1, 2, 2, 3, 5, 8)),
    *((kinds.STATEFUL_SETS, replicas) for replicas in (2, 3)),
)
SETUP_S = 300
LIMIT_S = 3600


def build_workloads(start_s):
    for index, (kind, replicas) in enumerate(WORKLOADS):
        pod = fixtures.pod_template(f"app-{index}", {START_SECONDS: str(start_s)})
        yield fixtures.workload(kind, f"app-{index}", "default", pod, replicas=replicas)


async def drain_with_kubectl(env):
    webhook = WebhookProcess(env)
    await webhook.start()
    await env.clock.sleep(0.5)
    await kubectl_drain.drain(env.api, env.clock, NODE)
    await webhook.stop()


async def drain_with_unmoor(env):
    recorder = EventRecorder(env.api, env.clock, component="unmoor-drain")
    drainer = NodeDrainer(DrainPorts(env.api, env.clock, recorder), NODE, lambda _event: None)
    drainer.enable_surges("all", Timing().surge_timeout_s)
    result = await drainer.run(deadline_s=None, timeout_s=None)
    assert result.is_drained, result


async def measure(drain, start_s, seed):
    features = ServerFeatures(karpenter_api="v1")
    env = Environment(seed, cloud=SimulatedCloud, types={}, features=features)
    objects = [fixtures.hollow_node(NODE), *build_workloads(start_s)]
    await seed_cluster(env.server, objects, cluster="bench")

    def count_ready():
        pods = env.ctx.store.all(kinds.PODS).values()
        return Counter(p.metadata.labels["app"] for p in pods if p.is_ready and not p.is_deleting)

    async with env:
        await env.clock.sleep(SETUP_S)
        for name in ("spare-1", "spare-2"):
            env.server.create(*fixtures.hollow_node(name))
        await env.clock.sleep(30)
        assert count_ready().total() == sum(replicas for _, replicas in WORKLOADS)
        apps, down = set(count_ready()), set()
        env.ctx.store.subscribe(lambda *_: down.update(apps - count_ready().keys()))
        started_s = env.clock.now().mono
        await asyncio.wait_for(drain(env), LIMIT_S)
        return {"drain_s": env.clock.now().mono - started_s, "down": len(down)}


def run(_size):
    drains = {"webhook": drain_with_kubectl, "unmoor": drain_with_unmoor}
    return {
        str(start_s): {
            name: [virtual_time.run(measure(drain, start_s, seed)) for seed in SEEDS]
            for name, drain in drains.items()
        }
        for start_s in START_TIMES_S
    }


def read(raw):
    for start_s, runs in raw.items():
        webhook_s, unmoor_s = (mean(r["drain_s"] for r in runs[n]) for n in ("webhook", "unmoor"))
        yield Figure(f"pods start in {start_s} s: kubectl drain", webhook_s, "s")
        yield Figure(f"pods start in {start_s} s: against unmoor drain", webhook_s / unmoor_s, "")
    down = sum(run["down"] for runs in raw.values() for run in runs["webhook"])
    yield Figure("workloads that went down under the webhook", down, "", counts_errors=True)


BENCHMARK = Benchmark("webhook-drain", run, read)
