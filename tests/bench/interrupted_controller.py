"""The controller of the interruption benchmark. ``tests.bench.interruption`` starts it."""

import asyncio
import json
import os
import random
import sys
from collections import Counter
from pathlib import Path

import msgspec

from tests.bench.disruption_pass import RejectingSimulation
from tests.bench.instruments import Stopwatch, memory_mb
from tests.bench.interrupted_cluster import SPARE, WARNED
from tests.support.aws import events
from tests.support.real_time import wait_until
from unmoor.app.observability.logging import LogObserver, configure_logging
from unmoor.app.observability.metrics import Metrics
from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.aws.interruptions import AwsInterruptions
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.kube.auth.types import Secret, TokenAuth
from unmoor.kube.client import KubeApi
from unmoor.kube.rest_config import RestConfig
from unmoor.lifecycle import live_reads
from unmoor.model import kinds
from unmoor.model.config import settings
from unmoor.model.config.settings import AWSSettings
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SimulationCache
from unmoor.policy.methods import registry as methods_registry
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.gc_tuning import GcTuner, pause_gc_until_synced
from unmoor.runtime.operator import Operator, OperatorOptions, OperatorPorts
from unmoor.runtime.reconcile.executor import ThreadExecutor
from unmoor.runtime.reconcile.registry import RECONCILERS
from unmoor.runtime.recorder import EventRecorder
from unmoor.steps.effects import Acknowledge, Delete
from unmoor.steps.step import Step

QUIET_S = 3.0
LIMIT_S = 600


class TimedCloud(SimulatedCloud):
    def __init__(self, api):
        super().__init__(api)
        self.launches = asyncio.Queue()

    async def create(self, request):
        if request.node_claim.startswith(SPARE):
            self.launches.put_nowait(request)
        return await super().create(request)


class StepObserver:
    def __init__(self):
        self.steps = Counter()
        self.acknowledged = set()
        self.deleted = set()
        self.crashes = 0
        self.pass_s = 0.0
        self.has_searched = False

    def __call__(self, record):
        self.steps[record.reconciler] += 1
        self.crashes += bool(record.crash)
        for effect in (outcome.effect for outcome in record.outcomes if outcome.problem is None):
            if isinstance(effect, Acknowledge):
                self.acknowledged.add(effect.notice.id)
            elif isinstance(effect, Delete) and record.reconciler == "interruption":
                self.deleted.add(effect.ref.name)

    def consolidate(self, view, _key, simulator, moment):
        """A pass that evaluates every node and proposes nothing, followed at once by the next."""
        simulator, watch = simulator or SimulationCache(), Stopwatch()
        ctx = DisruptionContext(view, moment, simulator)
        if ctx.simulation is not None:
            ctx.__dict__["simulation"] = RejectingSimulation(ctx.simulation)
            methods_registry.propose(ctx)
            self.has_searched = True
        self.pass_s = max(self.pass_s, watch.wall_s)
        return Step(
            effects=live_reads.cloud_queries_due(view, moment),
            memory=simulator,
            wake_at=moment.mono,
        )


async def _flood(instances, observed):
    watch = Stopwatch()
    await wait_until(
        "acknowledgements", lambda: len(observed.acknowledged) >= len(instances), timeout_s=LIMIT_S
    )
    lost = len(instances) - len(observed.deleted)
    return {"messages": len(instances), "wall_s": watch.wall_s, "cpu_s": watch.cpu_s, "lost": lost}


async def _warnings(instances, cloud, send):
    launch_s = []
    for instance_id in instances[:WARNED]:
        await asyncio.sleep(QUIET_S)
        watch = Stopwatch()
        await send(events.spot_warning(instance_id))
        await asyncio.wait_for(cloud.launches.get(), LIMIT_S)
        launch_s.append(watch.wall_s)
        print(f"  launch {launch_s[-1]:.1f} s after the warning", file=sys.stderr)
    return {"launch_s": launch_s}


def assemble(api, aws, cluster, observed, *, has_webhook=False):
    clock, gc_pauses = SystemClock(), GcTuner()
    ports = OperatorPorts(
        api=api,
        clock=clock,
        executor=ThreadExecutor(gc_tuner=gc_pauses),
        urgent_executor=ThreadExecutor("unmoor-provisioning", gc_pauses),
        search_executor=ThreadExecutor("unmoor-search", gc_pauses),
        recorder=EventRecorder(api, clock),
        cloud=TimedCloud(api),
        interruptions=AwsInterruptions(aws) if aws else None,
        jitter=random.Random(1).random,
    )
    observers = (LogObserver(clock), Metrics(clock), observed)
    options = OperatorOptions(
        lease=None, cluster=cluster, api=KarpenterApi.V1, has_webhook=has_webhook
    )
    return Operator(ports, options, observers=observers)


async def measure(scenario, queue, url, endpoint):
    clock, observed, instances = SystemClock(), StepObserver(), endpoint["instances"]
    access = RestConfig(
        server=endpoint["url"],
        auth=TokenAuth(Secret(endpoint["token"])),
        ca_data=endpoint["authority"],
    )
    reconcilers = [
        msgspec.structs.replace(reconciler, step=observed.consolidate)
        if reconciler.name == "deprovisioning" and scenario == "warnings"
        else reconciler
        for reconciler in RECONCILERS
    ]
    async with (
        KubeApi(access, clock=clock, random=random.Random(1)) as api,
        AwsClient(AWSSettings, clock) as aws,
        asyncio.TaskGroup() as tasks,
    ):
        controller = assemble(api, aws, endpoint["cluster"], observed)
        work = [
            *map(tasks.create_task, (controller.run(reconcilers), controller.ports.recorder.run()))
        ]
        await pause_gc_until_synced(controller.informer)
        await wait_until(
            "the start", lambda: _has_started(observed, len(instances)), timeout_s=LIMIT_S
        )
        print(f"  {scenario}: the controller has started", file=sys.stderr)
        ref = kinds.CONFIG_MAPS.ref(settings.CONFIG_MAP_NAME, settings.NAMESPACE)
        await api.patch(ref, {"data": {"aws.interruptionQueueName": queue}})
        if scenario == "flood":
            figures = await _flood(instances, observed)
        else:
            # A settings change reconciles every key again.
            observed.steps.clear()
            await wait_until(
                "the start", lambda: _has_started(observed, len(instances)), timeout_s=LIMIT_S
            )
            figures = await _warnings(
                instances,
                controller.ports.cloud,
                lambda body: aws.call("sqs:SendMessage", QueueUrl=url, MessageBody=body),
            )
        for task in work:
            task.cancel()
    return figures | {
        "crashes": observed.crashes,
        "pass_s": observed.pass_s,
        "peak_mb": memory_mb(),
    }


def _has_started(observed, node_claims):
    reconcilers = ("machine", "disruption-conditions", "consistency")
    return all(observed.steps[reconciler] >= node_claims for reconciler in reconcilers)


if __name__ == "__main__":
    with Path(os.devnull).open("w") as nowhere:
        configure_logging(level="info", log_format="json", stream=nowhere)
        print(json.dumps(asyncio.run(measure(*sys.argv[1:], json.loads(sys.stdin.read())))))
