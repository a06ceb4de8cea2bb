"""Bad days in a swarm run: pods that are slow, refused or stuck, throttled pulls and zone outages.

Each fault has random generators of its own, and comes in episodes. These faults do harm only when a
node is drained, so most episodes also cause a drain in a pool of their own. For example, they put
all replicas of a new Deployment on a node that then becomes too large for them.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import count, cycle
from random import Random
from typing import NamedTuple

from tests.invariants.command_history import command_phase
from tests.invariants.ground_truth import (
    GroundTruth,
    get_annotations,
    get_status,
    get_zone,
    name_of,
    pool_name,
)
from tests.swarm.scenario import APPS_NAMESPACE
from tests.swarm.spread import LIMITS, ZONES
from tests.swarm.user_actions import UserClient
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, Ref
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import REFUSE_PODS
from unmoor.sim.fixtures import Manifest
from unmoor.sim.node import pod_start
from unmoor.sim.node.kubelet import STOP_SECONDS, HollowKubelets

SLOW_START, SLOW_STOP, THROTTLED_PULLS, REFUSED, NEVER_START, ZONE_OUTAGE = FAULTS = (
    "slow starts",
    "slow stops",
    "throttled image pulls",
    "refused pods",
    "pods that never start",
    "zone outage",
)
ONE_IN = 8
"""One in this many seeds draws each of the faults."""
NAME = "fragile"
"""The name of the NodePool and its taint, and the start of the names of its Deployments."""
TAINT = {"key": NAME, "effect": "NoSchedule"}
POOL = fixtures.provisioner(
    NAME,
    annotations={names.BUDGETS: '[{"nodes": "1"}]'},
    taints=[TAINT],
    consolidation={"enabled": True},
    limits=LIMITS,
)
BALLAST_CPU = "2500m"
"""The request of the pod that makes a node too large by leaving it."""
START_TIMES_S = (45, 200, 420, 900)
STOP_TIMES_S = ((25, 30), (150, 300), (480, 600))
"""How long pods take to stop, each with their grace period."""
DENSE_REPLICAS = (14, 24)
"""So many pods exceed the kubelet's burst of pulls when they move to one node."""
STUCK_REASONS = (
    pod_start.IMAGE_PULL,
    pod_start.BAD_CONFIG,
    pod_start.CRASH_LOOP,
    pod_start.NO_SANDBOX,
    pod_start.UNREADY,
)
REFUSALS = ('violates PodSecurity "restricted:latest"', "exceeded quota: compute")
PAUSE_S, EPISODE_S = (60.0, 600.0), (120.0, 1200.0)
WAIT_S, POLL_S = 300.0, 2.0
"""How long an episode waits for its pods to start, or for a command, and how often it looks."""


class _Deployment(NamedTuple):
    """A Deployment whose pods run in ``POOL``."""

    replicas: int
    cpu: str = "200m"
    zone: str = ""
    start_s: int = 0
    grace_s: int = 0

    def build(self, name: str) -> Manifest:
        selector = {names.PROVISIONER_NAME: NAME} | ({names.ZONE: self.zone} if self.zone else {})
        annotations = {pod_start.START_SECONDS: str(self.start_s)} if self.start_s else {}
        pod = fixtures.pod_template(name, annotations, nodeSelector=selector, tolerations=[TAINT])
        pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = self.cpu
        if self.grace_s:
            pod["spec"]["terminationGracePeriodSeconds"] = self.grace_s
        return fixtures.workload(
            kinds.DEPLOYMENTS, name, APPS_NAMESPACE, pod, replicas=self.replicas
        )


def draw_faults(seed: int) -> tuple[str, ...]:
    return tuple(f for f in FAULTS if Random(f"swarm/bad days/{f}/{seed}").randrange(ONE_IN) == 0)


class BadDayInjector:
    """Injects the seed's faults until it is cancelled. ``end`` then removes what is left."""

    def __init__(
        self, user: UserClient, truth: GroundTruth, kubelets: HollowKubelets, faults: Iterable[str]
    ) -> None:
        self._user, self._truth, self._kubelets = user, truth, kubelets
        self.faults = tuple(faults)
        self._episodes: Counter[str] = Counter()
        self._numbers = count(1)
        self._marks: dict[str, list[tuple[Ref, JSON]]] = {fault: [] for fault in FAULTS}
        """By fault: the objects that it has marked, each with the patch that undoes it."""
        self._created: dict[str, list[Ref]] = {fault: [] for fault in FAULTS}

    @property
    def counts(self) -> Counter[str]:
        """The episodes of each fault. For throttling, only pulls that really failed count."""
        return +Counter({**self._episodes, THROTTLED_PULLS: self._kubelets.images.failed_pulls})

    def spread(self, node_claims: Iterable[Manifest]) -> list[Manifest]:
        """Spread the first NodeClaims over the zones if one will fail, or all would be in it."""
        spread = list(node_claims)
        if ZONE_OUTAGE in self.faults:
            for (_, body), zone in zip(spread, cycle(ZONES)):
                in_zone = {"key": names.ZONE, "operator": "In", "values": [zone]}
                body["spec"]["requirements"].append(in_zone)
        return spread

    async def run(self) -> None:
        self._kubelets.images.is_throttled = THROTTLED_PULLS in self.faults
        async with asyncio.TaskGroup() as tasks:
            for fault in self.faults:
                tasks.create_task(self._repeat(fault))

    async def end(self) -> None:
        for fault in self.faults:
            await self._undo(fault)

    async def _repeat(self, fault: str) -> None:
        rng = Random(f"swarm/bad days/{fault}/episodes/{self._user.scenario.seed}")
        inject = {
            ZONE_OUTAGE: self._stop_zone,
            SLOW_STOP: self._slow_down_stops,
            THROTTLED_PULLS: self._move_many_pods,
        }.get(fault)
        while True:
            await self._user.clock.sleep(rng.uniform(*PAUSE_S))
            with suppress(ApiError):  # Another user has deleted the target.
                await (inject(rng) if inject else self._break(fault, rng))
                self._episodes[fault] += 1
                await self._user.clock.sleep(rng.uniform(*EPISODE_S))
            await self._undo(fault)

    async def _undo(self, fault: str) -> None:
        if fault == ZONE_OUTAGE:
            self._kubelets.set_down_zones(())
        for ref, body in self._marks[fault]:
            with suppress(ApiError):
                await self._user.api.patch(ref, body)
        for ref in self._created[fault]:
            with suppress(ApiError):
                await self._user.api.delete(ref)
        self._marks[fault], self._created[fault] = [], []

    async def _stop_zone(self, rng: Random) -> None:
        """Stop a zone at any time, during a launch, or so that a command's budget is used up."""
        truth, timing = self._truth, rng.choice(("any", "launch", "budget", "budget"))
        if timing == "launch":
            await self._wait(lambda: "Launching" in map(command_phase, truth.all("Disruption")))
        nodes = await self._start_drift(rng) if timing == "budget" else []
        zones = [*filter(None, map(get_zone, nodes or truth.all("Node")))]
        self._kubelets.set_down_zones([rng.choice(zones or ZONES)])

    async def _start_drift(self, rng: Random) -> list[JSON]:
        """Make nodes in two zones drift, wait for a command, and return those that it leaves."""
        await self._deploy(ZONE_OUTAGE, *(_Deployment(1, zone=z) for z in rng.sample(ZONES, 2)))
        await self._edit_pool()

        def list_nodes(*, are_marked: bool) -> list[JSON]:
            nodes = (node for node in self._truth.all("Node") if pool_name(node) == NAME)
            return [n for n in nodes if (names.DISRUPTION in get_annotations(n)) == are_marked]

        await self._wait(lambda: bool(list_nodes(are_marked=True)))
        return list_nodes(are_marked=False)

    async def _slow_down_stops(self, rng: Random) -> None:
        """Affect a new Deployment, and some of the scenario's within their own grace periods."""
        stop_s, grace_s = rng.choice(STOP_TIMES_S)
        slow = _Deployment(rng.randint(1, 3), grace_s=grace_s)
        app, ballast = await self._deploy(SLOW_STOP, slow, _Deployment(1, BALLAST_CPU))
        apps = self._list_workloads()
        for ref in (app, *rng.sample(apps, rng.randint(0, len(apps)))):
            await self._mark(SLOW_STOP, ref, "annotations", {STOP_SECONDS: str(stop_s)})
        await self._user.api.delete(ballast)

    async def _move_many_pods(self, rng: Random) -> None:
        await self._deploy(THROTTLED_PULLS, _Deployment(rng.randint(*DENSE_REPLICAS), "50m"))
        await self._edit_pool()

    async def _edit_pool(self) -> None:
        """Make the pool's nodes drift."""
        edition = {"example.org/edition": str(next(self._numbers))}
        await self._user.patch_pool(NAME, {"annotations": edition})

    def _list_workloads(self) -> list[Ref]:
        return [ref for ref, _ in self._user.scenario.apps if ref.kind != kinds.PODS.kind]

    async def _break(self, fault: str, rng: Random) -> None:
        """Affect a new Deployment, and some or all of the scenario's workloads."""
        key, value = {
            SLOW_START: (pod_start.START_SECONDS, str(rng.choice(START_TIMES_S))),
            REFUSED: (REFUSE_PODS, rng.choice(REFUSALS)),
            NEVER_START: (pod_start.STUCK, rng.choice(STUCK_REASONS)),
        }[fault]
        # The first pods of some slow workloads are slow too, which tells unmoor what to expect.
        is_known = fault == SLOW_START and rng.randrange(2) == 0
        small = _Deployment(rng.choice((2, 2, 3)), start_s=int(value) if is_known else 0)
        app, ballast = await self._deploy(fault, small, _Deployment(1, BALLAST_CPU))
        apps = self._list_workloads()
        if rng.randrange(3):
            targets = [app, *rng.sample(apps, rng.randint(0, 2))]
        else:
            targets = [kinds.NAMESPACES.ref(APPS_NAMESPACE)] if fault == REFUSED else [app, *apps]
        for ref in targets:
            await self._mark(fault, ref, "annotations", {key: value})
        nodes = [name_of(node) for node in self._truth.all("Node")]
        if value == pod_start.NO_SANDBOX and nodes:
            await self._mark(fault, kinds.NODES.ref(rng.choice(nodes)), "labels", {key: value})
        await self._user.api.delete(ballast)

    async def _mark(self, fault: str, ref: Ref, field: str, values: dict[str, str]) -> None:
        self._marks[fault].append((ref, {"metadata": {field: dict.fromkeys(values)}}))
        await self._user.api.patch(ref, {"metadata": {field: values}})

    async def _deploy(self, fault: str, *deployments: _Deployment) -> list[Ref]:
        """Create these Deployments in a pool with a budget of one, and wait for their pods."""
        manifests = [deployment.build(f"{NAME}{next(self._numbers)}") for deployment in deployments]
        refs = [ref for ref, _ in manifests]
        self._created[fault] += refs
        await self._user.apply(POOL, *manifests)

        def are_ready() -> bool:
            statuses = (get_status(self._truth.get(r.kind, r.name, r.namespace)) for r in refs)
            ready = sum(status.get("readyReplicas", 0) for status in statuses)
            return bool(ready >= sum(deployment.replicas for deployment in deployments))

        await self._wait(are_ready, WAIT_S + max(deployment.start_s for deployment in deployments))
        return refs

    async def _wait(self, is_done: Callable[[], bool], limit_s: float = WAIT_S) -> None:
        end_s = self._truth.time_s() + limit_s
        while not is_done() and self._truth.time_s() < end_s:
            await self._user.clock.sleep(POLL_S)
