"""The cases in which another client drains the nodes, and only the eviction webhook protects them.

No pool is adopted. A case runs under ``rollout restart``, under its drainer alone, and under that
drainer with ``unmoor run --mode webhook``. The last two take the places of Karpenter and unmoor
before the judge.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, replace
from random import Random

from tests.promise.cases import DIMENSIONS, Case, draw, draw_slow
from tests.promise.everyday_faults import FAULTS
from tests.promise.judge import judge
from tests.promise.runs import Run, in_background
from tests.support.sim.drain_clients import HABITS, REPEATS, RETURNS, WAITS, DrainClient
from unmoor.model import kinds, names
from unmoor.model.cluster import SPOT_WARNING
from unmoor.runtime.ports import ApiError, DeleteOptions
from unmoor.sim import kubectl_drain

ACTORS = ("restart", "alone", "webhook")
KUBECTL_DRAIN, DELETE_NODE, DRIFT, SPOT = DRAINERS = (
    "kubectl drain",
    "delete node",
    "drift",
    "spot warning",
)
AUTOSCALER = "autoscaler"
ELASTIC, FULL, PINNED = "elastic", "full", "pinned"
SPOT_NOTICE_S = 120
PATIENCE_S = 900
"""It outlasts the absence of a client, and the time until a blocked drain must be reported."""
MAX_AUTOSCALER_ATTEMPTS = 3
SINGLE_REPLICA = {"replicas": 1, "start_s": 30}
FIXED_WORKLOADS = (
    SINGLE_REPLICA,
    {"replicas": 3},
    {"replicas": 3, "placement": "zone-spread"},
    {"replicas": 2, "pdb": "min-all"},
    {"kind": "StatefulSet/Parallel", "replicas": 5, "pdb": "min-1"},
)


@dataclass(frozen=True)
class DrainerCase(Case):
    """``method`` is one of ``DRAINERS``, or ``AUTOSCALER``."""

    habit: str = WAITS
    is_parallel: bool = False
    """All nodes are drained at the same time."""
    room: str = ELASTIC
    """Otherwise no node is added, and the client uncordons each node after its drain."""
    replica_set_delay_s: int = 0
    fault: str = "none"
    """Otherwise a key of ``FAULTS``."""

    @property
    def has_deadline(self):
        """The judge's deadlines are those of unmoor's own drains."""
        return False

    def describe(self):
        own = ("habit", "is_parallel", "room", "replica_set_delay_s", "fault")
        return " ".join((super().describe(), *(f"{name}={getattr(self, name)}" for name in own)))


MEMBERS = {"kind": "StatefulSet/Parallel", "pods_per_node": 1}
HARD_CASES = (
    DrainerCase(**MEMBERS, replicas=5, start_s=330, is_parallel=True, method=KUBECTL_DRAIN),
    DrainerCase("StatefulSet/Parallel", start_s=30, habit=RETURNS, method=KUBECTL_DRAIN),
    DrainerCase(replicas=1, start_s=150, method=AUTOSCALER),
    DrainerCase(replicas=1, start_s=150, habit=REPEATS, method=KUBECTL_DRAIN),
    DrainerCase("StatefulSet/Parallel", replicas=2, room=PINNED, method=KUBECTL_DRAIN),
    DrainerCase(replicas=1, room=FULL, method=KUBECTL_DRAIN),
    DrainerCase("StatefulSet/Parallel", room=FULL, method=KUBECTL_DRAIN),
    DrainerCase(replicas=2, replica_set_delay_s=45, method=KUBECTL_DRAIN),
)
"""Slow pods, impatient clients and groups without room."""


def generate(seed, drawn_per_drainer, drawn_hard=0):
    rng, hard_rng = Random(f"drainers/{seed}"), Random(f"hard drains/{seed}")
    return [
        *(DrainerCase(**values, method=m) for m in DRAINERS for values in FIXED_WORKLOADS),
        *(_draw(method, {}, rng) for method in DRAINERS for _ in range(drawn_per_drainer)),
        *HARD_CASES,
        *(_draw_hard(hard_rng) for _ in range(drawn_hard)),
    ]


def generate_faults(seed, drawn_per_fault):
    """Each pod has a node of its own, so that the drains leave a failing one where it is."""
    rng = Random(f"everyday faults/{seed}")
    choices = {
        "kind": ("Deployment",),
        "replicas": (1, 2, 3, 5),
        "strategy": ("default", "unavailable-0"),
        "pdb": ("none", "max-1"),
        "placement": ("none",),
        "volume": ("none",),
        "pods_per_node": (1,),
        "node_grace_s": (None,),
    }
    # The failed release of a larger Deployment takes pods away, so that no run could finish.
    own = {"failed release": {"replicas": (1, 2, 3)}}
    return [
        _draw(KUBECTL_DRAIN, choices | own.get(fault, {}) | {"fault": (fault,)}, rng)
        for fault in FAULTS
        for _ in range(drawn_per_fault)
    ]


def _draw(method, choices, rng):
    """Karpenter takes a node out of its load balancers before any eviction reaches a webhook, and
    so does cluster-autoscaler.
    """
    services = DIMENSIONS["service"] if method == KUBECTL_DRAIN else ("none",)
    own = {"method": (method,), "mode": ("beside",), "service": services}
    return DrainerCase(**draw(own | choices, rng))


def _draw_hard(rng):
    method = rng.choice((*DRAINERS, AUTOSCALER, AUTOSCALER, *[KUBECTL_DRAIN] * 6))
    choices = draw_slow(rng) if rng.randrange(3) else {"replicas": (1, 2, 3, 5)}
    choices["replica_set_delay_s"] = (0, 0, 15, 45)
    if method in {KUBECTL_DRAIN, DELETE_NODE, AUTOSCALER}:
        choices["is_parallel"] = (False, True)
    if method == AUTOSCALER:  # It gives up on a pod that has not stopped after ten minutes.
        choices["stop_s"] = DIMENSIONS["stop_s"]
    if method == KUBECTL_DRAIN:
        room = rng.choice((ELASTIC, ELASTIC, FULL, PINNED))
        choices |= {"habit": HABITS, "room": (room,)}
        if room == PINNED:
            choices |= {"placement": ("none",), "pods_per_node": (8,)}
    return _draw(method, choices, rng)


def judge_drainer(case, runs):
    """Apply the rules of unmoor's own drains, and add those for a client that must finish."""
    result = runs.unmoor
    excuse = ""
    if _is_kept_by_karpenter(case, runs):
        excuse = "PDB keeps Karpenter from starting"
    elif _lacks_room_for_too_many(case, result) and not result.has_finished:
        excuse = "no room for the pods that must stay"
    judged = replace(result, has_finished=result.has_finished or bool(excuse))
    verdict = judge(case, runs._replace(unmoor=judged))
    verdict.exemptions += filter(None, [excuse])
    if runs.karpenter.has_finished and not judged.has_finished:
        verdict.faults.append("the drain finished only without the webhook")
    if case in HARD_CASES and result.attempts > MAX_AUTOSCALER_ATTEMPTS:
        verdict.faults.append(f"cluster-autoscaler needed {result.attempts} attempts")
    return verdict


def _lacks_room_for_too_many(case, result):
    """Return whether the nodes that are drained together have pods that no row or PDB lets go."""
    per_node = 1 if case.placement == "one-per-node" else case.pods_per_node
    drained = case.replicas if case.is_parallel else min(per_node, case.replicas)
    is_quorum = not case.is_deployment and case.replicas >= 3
    kept = case.replicas // 2 + 1 if is_quorum else int(case.replicas > 1 or _can_surge(case))
    kept = max(kept if case.room == FULL else 0, result.pdb_desired_healthy)
    return case.room != ELASTIC and case.replicas - drained < kept


def _can_surge(case):
    has_extra_pod = case.is_deployment and case.strategy not in {"surge-0", "recreate"}
    return has_extra_pod and case.tolerates == "none" and case.volume != "ReadWriteOnce"


def _is_kept_by_karpenter(case, runs):
    """Karpenter drifts no node whose PDB allows no disruption, so no eviction reaches a webhook."""
    is_blocked = case.method == DRIFT and runs.unmoor.pdb_desired_healthy >= case.replicas
    return is_blocked and not (runs.karpenter.has_finished or runs.unmoor.has_finished)


class DrainerRun(Run):
    """``actor`` is one of ``ACTORS``. On the simulator, kubectl and the cloud are models."""

    _attempts = 0

    async def perform(self):
        result = await super().perform()
        result.attempts = self._attempts
        return result

    def _list_zones(self):
        """kube-scheduler spreads pods only over zones that have a node.

        A zone's last node can go before a slow ReplicaSet controller has created the successors.
        That also happens without the webhook, whenever a PDB paces the drain.
        """
        if not self.case.replica_set_delay_s:
            return super()._list_zones()
        nodes = self.history.nodes.values()
        return {node["metadata"]["labels"][names.ZONE] for node in nodes} or super()._list_zones()

    def _build_application(self):
        """Only the drains lack room or are pinned, since the rolling update is the reference."""
        for ref, body in super()._build_application():
            if self.case.room == PINNED and self.actor != "restart" and ref == self.workload:
                [node] = self.history.nodes.values()
                hostname = node["metadata"]["labels"][names.HOSTNAME]
                body["spec"]["template"]["spec"]["nodeSelector"][names.HOSTNAME] = hostname
            yield ref, body

    async def _attempt(self, coroutine, patience_s):
        is_slow = self.case.habit == RETURNS or self.case.fault in FAULTS
        return await super()._attempt(
            coroutine,
            PATIENCE_S if self.actor == "webhook" or is_slow else patience_s,
        )

    async def _move_pods(self):
        if self.actor == "restart":
            return await super()._move_pods()
        if add_fault := FAULTS.get(self.case.fault):
            await add_fault(self)
        nodes = sorted({pod["spec"]["nodeName"] for pod in self.history.list_ready()})
        if self.case.room != ELASTIC:
            await self.api.patch(self.pool, {"spec": {"limits": {"cpu": "0"}}})
        if self.case.replica_set_delay_s:
            self.cluster.delay_replica_sets(self.case.replica_set_delay_s)
        if self.case.method == DRIFT:
            await self._disrupt(nodes)
            await self._until(lambda: self.history.nodes.keys().isdisjoint(nodes))
        elif self.case.method == SPOT:
            await self._interrupt(nodes[0])
        elif self.case.is_parallel:
            await asyncio.gather(*map(self._remove, nodes))
        else:
            for node in nodes:
                await self._remove(node)
        await self._until(lambda: self._is_available() and not self._has_released_pod())
        return True

    def _list_pods(self):
        return [*self.history.pods.values()]

    def _has_released_pod(self):
        return any(names.SURGING in pod["metadata"]["labels"] for pod in self._list_pods())

    async def _remove(self, node):
        client = DrainClient(self.api, self.cluster.clock, self._run_kubectl_drain)
        if self.case.method == KUBECTL_DRAIN:
            await client.run(node, self.case.habit)
            if self.case.room != ELASTIC:
                await client.give_back(node)
            return
        if self.case.method == AUTOSCALER:
            self._attempts = max(await client.scale_down(node), self._attempts)
        await self.api.delete(kinds.NODES.ref(node))
        await self._until(lambda: node not in self.history.nodes)

    async def _run_kubectl_drain(self, node):
        await kubectl_drain.drain(self.api, self.cluster.clock, node)

    async def _interrupt(self, node):
        """Only the Node is labelled as spot, since its NodeClaim would otherwise drift."""
        spot = {"metadata": {"labels": {names.CAPACITY_TYPE: names.SPOT}}}
        body = await self.api.patch(kinds.NODES.ref(node), spot)
        async with in_background(self._warn(body)):
            await self._until(lambda: node not in self.history.nodes)

    async def _warn(self, node):
        sent_at = str(int(self.now()))
        instance = kinds.INSTANCES.ref(node["spec"]["providerID"].rpartition("/")[2])
        await self.api.patch(instance, {"metadata": {"labels": {SPOT_WARNING: sent_at}}})


class RealDrainerRun(DrainerRun):
    """``kubectl`` is the command of real kubectl for this cluster."""

    def __init__(self, cluster, case, actor, name, kubectl):
        super().__init__(cluster, case, actor, name)
        self._kubectl = kubectl

    async def _run_kubectl_drain(self, node):
        output = {"stdout": asyncio.subprocess.DEVNULL, "stderr": asyncio.subprocess.PIPE}
        command = (*self._kubectl, "drain", node, "--ignore-daemonsets")
        process = await asyncio.create_subprocess_exec(*command, **output)
        try:
            _, errors = await process.communicate()
        finally:
            with suppress(ProcessLookupError):
                process.kill()
        assert process.returncode == 0, errors.decode()[-2000:]

    async def _warn(self, node):
        """The kwok provider has no queue. Delete the NodeClaim as the AWS provider would.

        The pods that are left after the notice end with their instance.
        """
        [claim] = (o for o in node["metadata"]["ownerReferences"] if o["kind"] == "NodeClaim")
        await self.api.delete(kinds.NODE_CLAIMS.ref(claim["name"]))
        await self.cluster.clock.sleep(SPOT_NOTICE_S)
        for pod in self._list_pods():
            if pod["spec"].get("nodeName") == node["metadata"]["name"]:
                ref = kinds.PODS.ref(pod["metadata"]["name"], pod["metadata"]["namespace"])
                with suppress(ApiError):  # It may have stopped meanwhile.
                    await self.api.delete(ref, DeleteOptions(uid=pod["metadata"]["uid"], grace_s=0))
