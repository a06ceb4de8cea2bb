"""Runs a rollout with a deadline beside the simulated Karpenter, and measures it from the API.

Each workload first goes through its own rolling update, which gives its floor as in `make promise`.
"""

import json
from contextlib import AsyncExitStack
from dataclasses import dataclass
from datetime import UTC, datetime
from math import inf

from tests.promise import manifests
from tests.promise.judge import Verdict, judge_losses
from tests.promise.observer import Observer, measure
from tests.promise.rulings import LiveRulings, list_forbidden
from tests.promise.runs import SetupError, in_background
from tests.support.scenarios import objects
from tests.support.scenarios.virtual_cluster import NAMESPACE
from tests.support.sim.cluster import TYPES_BY_NAME
from unmoor.analysis.plan.schema import DeadlineStatus
from unmoor.app.operator.beside import BesideOptions, KarpenterCatalog
from unmoor.app.rollout import StatusRequest, read_status
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.lifecycle.disruption import blockers
from unmoor.lifecycle.disruption.forecast import LATE_METRIC
from unmoor.model import handover, kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, DEADLINE_DELETES_PODS, Settings
from unmoor.model.moment import HOUR, MINUTE, rfc3339
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import Query
from unmoor.sim import fixtures
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.karpenter.process import SimKarpenter
from unmoor.sim.node.kubelet import RUN_SECONDS
from unmoor.snapshot import loader
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import Inventory

POOL = "shop"
POLL_S = 5.0
SETUP_S = 30 * MINUTE
FORECAST_AFTER_S = 15.0
ALERT_FOR_S = 5 * MINUTE
"""As in the rule UnmoorRolloutDeadlineAtRisk."""
MAX_OVERRUN_S = 90 * MINUTE


@dataclass
class Result:
    """Times count from the edit of the template."""

    nodes: int
    forecast: DeadlineStatus
    ended_after_s: float
    is_met: bool
    gave_way_after_s: dict[str, float]
    """For each protected workload, when the first of its nodes was cordoned."""
    faults: list[str]
    has_alerted: bool = False
    warned: frozenset[str] = frozenset()
    """The kind and name of each object in the namespace that got the warning of a blocker."""


async def perform(case, seed=0):
    types = {manifests.FIRST_TYPE: TYPES_BY_NAME[manifests.FIRST_TYPE]}
    env = Environment(
        seed,
        cloud=lambda api: SimulatedCloud(api, tuple(types.values())),
        types=types,
        features=ServerFeatures(karpenter_api="v1", evaluates_cel=False, serves_passive_kinds=True),
    )
    run = RolloutRun(env, case)
    async with env, in_background(run.observer.run()), AsyncExitStack() as stack:
        return await run.perform(stack)


class RolloutRun:
    def __init__(self, env, case):
        self.env, self.case = env, case
        self.observer = Observer(env.api, env.clock)
        self.findings = LiveRulings(env, has_webhook=False).findings
        self.now = self.observer.now
        self.workloads = {f"app{n}": workload for n, workload in enumerate(case.workloads)}
        self.services = {n: w.case for n, w in self.workloads.items() if w.protection != "job"}
        self.observer.neighbours[POOL] = list(self.workloads)
        self.histories = self.observer.histories
        self.pool = kinds.NODE_POOLS.ref(POOL)
        self.crashes = []
        self.late_since = inf
        self.has_alerted = False

    async def perform(self, stack):
        self.env.server.create(*objects.namespace(NAMESPACE))
        await self._start(stack, SimKarpenter(self.env))
        await self._set_up()
        restarts = await self._restart_workloads()
        await self._start_unmoor(stack)

        started_at, old_nodes = self.now(), set(self._list_nodes())
        hosts = {name: self._list_hosts(name) for name in self.workloads}
        await self._edit_template()
        await self.env.clock.sleep(FORECAST_AFTER_S)
        forecast = await self._read_forecast()
        limit_s = self.case.deadline_s + MAX_OVERRUN_S
        has_ended = await self._until(lambda: old_nodes.isdisjoint(self._list_nodes()), limit_s)
        ended_after_s = self._get_last_deletion(old_nodes) - started_at if has_ended else inf
        assert not self.crashes, self.crashes[0]

        cordons = self.histories[POOL].get_cordon_times()
        gave_way = {
            name: min(cordons.get(node, inf) for node in hosts[name]) - started_at
            for name, workload in self.workloads.items()
            if workload.protection
        }
        faults = await self._judge_floors(restarts, started_at)
        if not has_ended:
            faults.append(f"an old node was still in use after {limit_s:.0f} s")
        is_met = ended_after_s <= self.case.deadline_s
        return Result(
            len(old_nodes),
            forecast,
            ended_after_s,
            is_met,
            gave_way,
            faults,
            self.has_alerted,
            await self._list_warned(),
        )

    async def _start(self, stack, process):
        await process.start()
        stack.push_async_callback(process.kill)

    async def _until(self, condition, limit_s):
        end = self.now() + limit_s
        while not condition() and self.now() < end:
            await self.env.clock.sleep(POLL_S)
        return condition()

    async def _set_up(self):
        create, case = self.env.server.create, self.case
        create(*objects.namespace(POOL))
        create(*objects.settings(NAMESPACE, **{DEADLINE_DELETES_PODS: "true"}))
        create(*fixtures.node_class(objects.CLUSTER))
        _, pool = manifests.build_pool(case.workloads[0].case, POOL, fixtures.NODE_CLASS_REF)
        pool["spec"]["disruption"] = {"consolidateAfter": "0s"}
        if case.budget:
            pool["spec"]["disruption"]["budgets"] = [{"nodes": case.budget}]
        controls = {
            names.PACE: case.pace,
            names.ROLLOUT_TOPOLOGY_KEY: case.is_by_zone and names.ZONE,
        }
        pool["metadata"]["annotations"] = {key: text for key, text in controls.items() if text}
        create(self.pool, pool)
        await self.env.api.patch(self.pool, handover.adopt_patch(await self.env.api.get(self.pool)))
        for name, workload in self.workloads.items():
            for manifest in self._build(name, workload):
                create(*manifest)
        if not await self._until(self._are_available, SETUP_S):
            raise SetupError("the pods did not become available")

    def _build(self, name, workload):
        if workload.protection == "job":
            template = manifests.build_template(workload.case, name, POOL)
            template["metadata"]["annotations"][RUN_SECONDS] = str(100 * HOUR)
            ref, job = fixtures.job(name, POOL, template, workload.case.replicas)
            job["spec"]["backoffLimit"] = 0
            yield ref, job
            return
        (ref, owner), *others = manifests.build_application(workload.case, name, POOL)
        annotations = owner["spec"]["template"]["metadata"]["annotations"]
        if workload.protection == "do-not-disrupt":
            annotations[names.DO_NOT_DISRUPT] = names.TRUE
        if workload.protection == "window":
            start, end = (f"{self._at(hours * HOUR):%H:%M}" for hours in (12, 13))
            annotations[names.MAINTENANCE_WINDOWS] = json.dumps([{"start": start, "end": end}])
        if workload.protection == "pdb":
            others.append(fixtures.pdb(name, POOL, name, maxUnavailable=0))
        yield from ((ref, owner), *others)

    def _at(self, after_s):
        return datetime.fromtimestamp(self.now() + after_s, UTC)

    def _are_available(self):
        return all(
            self.histories[name].count_available(workload.case, self.now())
            >= workload.case.replicas
            for name, workload in self.workloads.items()
        )

    async def _restart_workloads(self):
        started_at = self.now()
        old = {name: self.histories[name].get_pod_uids() for name in self.services}
        template = {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": "now"}}}
        for name, case in self.services.items():
            ref = manifests.get_workload_kind(case).ref(name, POOL)
            await self.env.api.patch(ref, {"spec": {"template": template}})

        def have_restarted():
            is_new = all(old[n].isdisjoint(self.histories[n].get_pod_uids()) for n in old)
            return is_new and self._are_available()

        if not await self._until(have_restarted, SETUP_S):
            raise SetupError("a rolling update did not finish")
        return {name: self._measure(name, started_at) for name in self.services}

    async def _start_unmoor(self, stack):
        """Wait for the startup delay, and for the commands that consolidate the pool after it."""
        env = self.env

        catalog = KarpenterCatalog(env.api, env.clock, BesideOptions(PriceSource()), env.cloud)
        options = OperatorOptions(is_beside=True)
        await self._start(
            stack, ControllerProcess(env, options, cloud=catalog, observers=[self._record])
        )
        await env.clock.sleep(Settings().startup_delay_s + 30)
        await self._until(
            lambda: not self.observer.running_phases and self._are_available(), SETUP_S
        )

    def _record(self, record):
        if record.crash:
            self.crashes.append(record.crash)
        if late := [sample.value for sample in record.step.metrics if sample.name == LATE_METRIC]:
            self.has_alerted |= self.now() - self.late_since >= ALERT_FOR_S
            self.late_since = min(self.late_since, self.now()) if any(late) else inf

    async def _edit_template(self):
        after_s = self.case.deadline_s
        deadline = rfc3339(self._at(after_s)) if self.case.is_time else f"{after_s}s"
        patch = {
            "metadata": {"annotations": {names.ROLLOUT_DEADLINE: deadline}},
            "spec": {"template": {"metadata": {"labels": {"image": "new"}}}},
        }
        await self.env.api.patch(self.pool, patch)

    async def _read_forecast(self):
        inventory = Inventory((NAMESPACE, CONFIG_MAP_NAME))
        await live.read_cluster(self.env.api, self.env.clock, inventory)
        snapshot = loader.assemble(inventory, PriceSource(), "")
        [status] = read_status(snapshot, StatusRequest([POOL])).pools
        return status.deadline

    async def _list_warned(self):
        query = Query(namespace=POOL, fields=f"reason={blockers.EVENT}")
        events = (await self.env.api.list(kinds.EVENTS.raw(), query)).items
        return frozenset("{kind} {name}".format(**event["involvedObject"]) for event in events)

    def _list_nodes(self):
        nodes = self.histories[POOL].nodes
        return [name for name, node in nodes.items() if "deletionTimestamp" not in node["metadata"]]

    def _list_hosts(self, name):
        return {pod["spec"]["nodeName"] for pod in self.histories[name].list_ready()}

    def _get_last_deletion(self, nodes):
        deleted_at = {}
        for change in self.histories[POOL].changes:
            metadata = change.body["metadata"]
            if change.is_removal or "deletionTimestamp" in metadata:
                deleted_at.setdefault(metadata["name"], change.at)
        return max(deleted_at[name] for name in nodes)

    def _measure(self, name, since):
        changes = self.histories[name].changes
        return measure(self.services[name], changes, since, self.findings)

    async def _judge_floors(self, restarts, started_at):
        verdict = Verdict(list_forbidden(self.findings))
        for name, case in self.services.items():
            judge_losses(
                case, restarts[name], self._measure(name, started_at), verdict, f"{name}: "
            )
        return verdict.faults
