"""Scales workloads up and down around their size in the dump.

Which workload scales, when, and by a pod of which size never depends on what a controller has done.
So runs with different settings or controllers see the same demand.
"""

from random import Random
from typing import Any

from unmoor.model import kinds
from unmoor.model.core.meta import Object
from unmoor.model.core.pod import Pod
from unmoor.model.moment import HOUR
from unmoor.sim.controllers.replay import workload_uid
from unmoor.sim.replay.world import Restored

_SCALED: dict[str, kinds.Resource[Any]] = {
    resource.kind: resource
    for resource in (kinds.REPLICA_SETS, kinds.DEPLOYMENTS, kinds.STATEFUL_SETS)
}


class Churn:
    """Adds or removes one replica of a random ReplicaSet at random times (a Poisson process)."""

    def __init__(self, env: Restored, seed: int) -> None:
        """Must be called inside ``async with env``."""
        self._env, self._rng = env, Random(f"churn/{seed}")
        self._initial_sizes = env.successors.replicas.copy()
        self._sizes = self._initial_sizes.copy()
        self._pods = [
            pod
            for pod in env.ctx.store.sorted(kinds.PODS)
            if pod.key in env.successors.origin
            and pod.metadata.controller is not None
            and pod.metadata.controller.qualified_kind == kinds.REPLICA_SETS.kind
        ]
        self.events = 0

    async def run(self, share_per_h: float) -> None:
        """Add or remove ``share_per_h`` of the pods per hour, on average, until cancelled."""
        while rate := share_per_h * len(self._pods) / HOUR:
            await self._env.clock.sleep(self._rng.expovariate(rate))
            await self._scale(self._rng.choice(self._pods), self._rng.random(), self._rng.random())
            self.events += 1

    async def _scale(self, template: Pod, draw: float, pick: float) -> None:
        workloads, store = self._env.successors, self._env.ctx.store
        uid = workload_uid(template)
        size = self._sizes[uid]
        # The chance of growing falls from 100% at half the initial size to 0% at 1.5 times that
        # size.
        step = 1 if size <= 1 or draw < 1.5 - size / self._initial_sizes[uid] else -1
        self._sizes[uid] += step
        if step > 0:
            await workloads.scale_up(template)
        elif not await workloads.drop_missing(template):
            alive = [p for p in store.pods_owned_by(uid) if not (p.is_deleting or p.is_terminal)]
            if alive:
                await workloads.scale_down(_choose_pod_to_delete(alive, pick))
        resize_owners(self._env, template, step)


def resize_owners(env: Restored, pod: Pod, step: int) -> None:
    """Add ``step`` to the desired replicas of the pod's controller, and of its Deployment."""
    child: Object = pod
    while (ref := child.metadata.controller) and (resource := _SCALED.get(ref.qualified_kind)):
        if (owner := env.ctx.store.get(resource, ref.name, pod.namespace)) is None:
            return
        # Write to storage directly: the API server would validate a template the dump may lack.
        body, storage = env.server.get(kinds.object_ref(owner)), env.server.store
        spec = body.get("spec", {})
        spec = spec | {"replicas": max(spec.get("replicas", 1) + step, 0)}
        changed = body | {"metadata": {**body["metadata"]}, "spec": spec}
        storage.put(storage.tables[resource.kind], owner.key, changed)
        child = owner


def _choose_pod_to_delete(pods: list[Pod], pick: float) -> Pod:
    """Pick a size, which evictions do not change. Like a ReplicaSet, prefer a pod that is unready.

    Otherwise a scale-down during a drain could take the last ready replica.
    """

    def get_size(pod: Pod) -> str:
        return repr([container.resources for container in pod.spec.containers])

    picked = sorted(pods, key=get_size)[int(pick * len(pods))]
    return next((p for p in pods if not p.is_ready and get_size(p) == get_size(picked)), picked)
