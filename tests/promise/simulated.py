"""Gives each run a simulated cluster in virtual time, where Karpenter is a model.

Of the swarm's invariants, it has only the judge of evictions.
"""

import asyncio
from contextlib import AsyncExitStack
from functools import partial

from tests.invariants.judge.blocked import BlockedDrainChecker
from tests.promise import manifests
from tests.promise.bad_days import create_run
from tests.promise.judge import Runs
from tests.promise.observer import Observer
from tests.promise.rulings import LiveRulings
from tests.promise.runs import JUDGED_ACTORS, BadDayTimes, Cluster, in_background
from tests.support.e2e.karpenter import FAST_KWOK_DELAYS
from tests.support.scenarios import objects
from tests.support.scenarios.virtual_cluster import NAMESPACE
from tests.support.sim.cluster import TYPES_BY_NAME
from tests.swarm import status
from unmoor.app.operator.beside import BesideOptions, KarpenterCatalog
from unmoor.cloud.simulated.interruptions import SimulatedInterruptions
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.model.moment import HOUR, MINUTE, add_seconds, rfc3339_micro
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim import fixtures, virtual_time
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.controllers.deployment import ReplicaSetController
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.karpenter.process import SimKarpenter
from unmoor.sim.webhook_process import WebhookProcess
from unmoor.snapshot.instance_types import PriceSource

LIFETIME_S = 3600
PATIENCE_S = 900
MAX_WAIT_H = {"auto": 72, "set": 24}
INSTANT_S = 1e-6


def run_cases(cases, report):
    for number, case in cases.items():
        try:
            runs = Runs(*(virtual_time.run(perform(case, actor)) for actor in Runs._fields))
        except ExceptionGroup as error:
            report.add_error(number, case, error)
        else:
            report.add(number, case, runs)


async def perform(case, actor, run_class=create_run):
    types = {name: TYPES_BY_NAME[name] for name in manifests.TYPES}
    env = Environment(
        0,
        cloud=lambda api: SimulatedCloud(api, tuple(types.values())),
        types=types,
        delays=FAST_KWOK_DELAYS,
        features=ServerFeatures(karpenter_api="v1", evaluates_cel=False, serves_passive_kinds=True),
    )
    rulings = LiveRulings(env, has_webhook=actor == "webhook") if actor in JUDGED_ACTORS else None
    observer = Observer(env.api, env.clock, rulings)
    max_wait_h = MAX_WAIT_H[case.max_wait]
    times = BadDayTimes(5 * MINUTE, 5 * 24 * HOUR, max_wait_h * HOUR, partial(skip_time, env))
    cluster = Cluster(
        env.api,
        env.clock,
        observer,
        fixtures.NODE_CLASS_REF,
        LIFETIME_S,
        PATIENCE_S,
        times,
        NAMESPACE,
        delay_replica_sets=partial(delay_replica_sets, env),
    )
    settings = {"unmoor.maxWait": f"{max_wait_h}h"} if case.max_wait == "set" else {}
    crashes = []

    def record_crash(step):
        if step.crash:
            crashes.append(step.crash)

    is_standalone = actor == "unmoor" and case.mode == "standalone"
    processes = [] if is_standalone else [SimKarpenter(env)]
    if is_standalone:
        cluster.claim_annotations[names.MANAGED_BY] = objects.CLUSTER
    if case.method == "spot warning":
        processes[0].interruptions = SimulatedInterruptions(env.api, env.clock)
    if actor == "webhook":
        processes.append(WebhookProcess(env, observers=[record_crash], has_lease=True))
    if actor == "unmoor":
        catalog = KarpenterCatalog(env.api, env.clock, BesideOptions(PriceSource()), env.cloud)
        cloud = env.cloud if is_standalone else catalog
        options = OperatorOptions(lease=None, is_beside=not is_standalone)
        processes.append(ControllerProcess(env, options, cloud=cloud, observers=[record_crash]))
    async with env, in_background(observer.run()), AsyncExitStack() as stack:
        env.server.create(*objects.namespace(NAMESPACE))
        env.server.create(*objects.settings(NAMESPACE, **manifests.SETTINGS, **settings))
        env.server.create(*fixtures.node_class(objects.CLUSTER))
        for process in processes:
            await process.start()
            stack.push_async_callback(process.kill)
        faults = []
        if actor == "webhook":
            check = check_blocked_drains(env, rulings.judge, processes[-1].controller, faults)
            await stack.enter_async_context(in_background(check))
        result = await run_class(cluster, case, actor, "web").perform()
        result.faults += faults
        assert not crashes, crashes[0]
        return result


async def check_blocked_drains(env, judge, controller, faults):
    read_causes = status.StatusReader(env).read_causes
    checker = BlockedDrainChecker(
        judge.timeline, read_causes, partial(status.AlertReader().read, controller)
    )
    while True:
        await env.clock.sleep(MINUTE)
        faults += await checker.check()


def delay_replica_sets(env, seconds):
    """Give the ReplicaSet controller a backlog, as its limit of 20 requests a second can."""
    [controller] = (c for c in env.components if isinstance(c, ReplicaSetController))
    controller.enqueue = lambda key: controller.enqueue_at(key, env.clock.now().mono + seconds)


async def skip_time(env, seconds):
    """Advance the one clock of all components, none of which restarts or loses its memory.

    The Leases are renewed beforehand, since neither the kubelets nor Karpenter have failed.
    """
    await env.clock.sleep(INSTANT_S)  # Their own renewals of this instant must come first.
    patch = {"spec": {"renewTime": rfc3339_micro(add_seconds(env.clock.wall(), seconds))}}
    for lease in (await env.api.list(kinds.LEASES)).items:
        env.server.patch(kinds.object_ref(lease), patch)
    await env.clock.sleep(INSTANT_S)
    asyncio.get_running_loop().skip(seconds)
