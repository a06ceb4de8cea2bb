"""The cases in which another client drains the nodes, and only the eviction webhook protects them.

No pool is adopted. A case runs under ``rollout restart``, under its drainer alone, and under that
drainer with ``unmoor run --mode webhook``. The last two take the places of Karpenter and unmoor
before the judge.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, replace
from random import Random

from tests.promise.cases import DIMENSIONS, Case, is_feasible, is_ordinary
from tests.promise.judge import DEADLINE_MARGIN_S, TIMESTAMP_ERROR_S, judge
from tests.promise.runs import Run, in_background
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
SPOT_NOTICE_S = 120
PATIENCE_S = 900
"""It outlasts the ten minutes after which the webhook gives way to a cordon."""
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
    """``method`` is one of ``DRAINERS``."""

    @property
    def has_deadline(self):
        """The judge's deadlines are those of unmoor's own drains."""
        return False

    @property
    def held_s(self):
        """For how long after a node's deletion the floor must hold, or None for the whole drain.

        A cordon's ten minutes excuse nothing, since every one of these workloads can move sooner.
        """
        ends = [self.node_grace_s] if self.method != KUBECTL_DRAIN else []
        ends.append(SPOT_NOTICE_S if self.method == SPOT else None)
        if (end_s := min(filter(None, ends), default=None)) is None:
            return None
        return end_s - self.pod_grace_s - DEADLINE_MARGIN_S - TIMESTAMP_ERROR_S


def generate(seed, drawn_per_drainer):
    rng = Random(f"drainers/{seed}")
    fixed = [DrainerCase(**values, method=m) for m in DRAINERS for values in FIXED_WORKLOADS]
    return [*fixed, *(_draw(m, rng) for m in DRAINERS for _ in range(drawn_per_drainer))]


def _draw(method, rng):
    """Karpenter takes a node out of its load balancers before any eviction reaches a webhook."""
    choices = DIMENSIONS | {"method": (method,), "mode": ("beside",)}
    if method != KUBECTL_DRAIN:
        choices["service"] = ("none",)
    while True:
        values = {name: rng.choice(options) for name, options in choices.items()}
        if is_feasible(values) and is_ordinary(values):
            return DrainerCase(**values)


def judge_drainer(case, runs):
    """Apply the webhook's table, and then the rules of unmoor's own drains."""
    result, floor = runs.unmoor, runs.restart.fewest_available
    may_give_way = case.held_s is not None and not SINGLE_REPLICA.items() <= vars(case).items()
    late = [x for x in result.losses if may_give_way and x.drained_for_s >= case.held_s]
    early = [loss for loss in result.losses if loss not in late]
    is_never_drained = _is_kept_by_karpenter(case, runs)
    judged = replace(result, losses=early, has_finished=result.has_finished or is_never_drained)
    verdict = judge(case, runs._replace(unmoor=judged))
    if is_never_drained:
        verdict.exemptions.append("PDB keeps Karpenter from starting")
    if any(loss.available < floor for loss in late):
        verdict.exemptions.append("the table gave way")
    if runs.karpenter.has_finished and not result.has_finished:
        verdict.faults.append("the drain finished only without the webhook")
    return verdict


def _is_kept_by_karpenter(case, runs):
    """Karpenter drifts no node whose PDB allows no disruption, so no eviction reaches a webhook."""
    is_blocked = case.method == DRIFT and runs.unmoor.pdb_desired_healthy >= case.replicas
    return is_blocked and not (runs.karpenter.has_finished or runs.unmoor.has_finished)


class DrainerRun(Run):
    """``actor`` is one of ``ACTORS``. On the simulator, kubectl and the cloud are models."""

    async def _attempt(self, coroutine, patience_s):
        return await super()._attempt(
            coroutine, PATIENCE_S if self.actor == "webhook" else patience_s
        )

    async def _move_pods(self):
        if self.actor == "restart":
            return await super()._move_pods()
        nodes = sorted({pod["spec"]["nodeName"] for pod in self.history.list_ready()})
        if self.case.method == DRIFT:
            await self._disrupt(nodes)
            await self._until(lambda: self.history.nodes.keys().isdisjoint(nodes))
        elif self.case.method == SPOT:
            await self._interrupt(nodes[0])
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
        if self.case.method == KUBECTL_DRAIN:
            await self._run_kubectl_drain(node)
            return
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
