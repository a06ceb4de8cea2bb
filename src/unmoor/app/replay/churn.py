"""Workloads that scale up and down around their size in the dump.

Must not: draw by what unmoor has done: runs with other settings must meet the same demand.
"""

from __future__ import annotations

from random import Random

from unmoor.app.replay.world import Restored
from unmoor.model import kinds
from unmoor.model.base import Object
from unmoor.model.moment import HOUR
from unmoor.model.pod import Pod
from unmoor.sim.actors.restored import workload_of


class Churn:
    """A Poisson process; each event adds or removes one replica of a ReplicaSet."""

    def __init__(self, world: Restored, seed: int) -> None:
        """The world must have been entered."""
        self._world, self._dice = world, Random(f"churn/{seed}")
        self._sizes = world.successors.replicas.copy()
        self._pods = [
            pod
            for pod in world.stage.store.sorted(kinds.PODS)
            if pod.key in world.successors.origin
            and pod.metadata.controller is not None
            and pod.metadata.controller.kind == kinds.REPLICA_SETS.kind
        ]
        self.events = 0

    async def run(self, share_per_h: float) -> None:
        """Change this share of the pods in an hour, until cancelled."""
        while rate := share_per_h * len(self._pods) / HOUR:
            await self._world.clock.sleep(self._dice.expovariate(rate))
            await self._scale(
                self._dice.choice(self._pods), self._dice.random(), self._dice.random()
            )
            self.events += 1

    async def _scale(self, like: Pod, direction: float, which: float) -> None:
        successors, store = self._world.successors, self._world.stage.store
        uid = workload_of(like)
        alive = [one for one in store.pods_of(uid) if not (one.is_deleting or one.is_terminal)]
        size = successors.replicas[uid]
        # Certain to grow at half its size, and to shrink at one and a half.
        step = 1 if size <= 1 or not alive or direction < 1.5 - size / self._sizes[uid] else -1
        if step > 0:
            await successors.scale_up(like)
        else:
            await successors.scale_down(alive[int(which * len(alive))])
        child: Object = like
        for resource in (kinds.REPLICA_SETS, kinds.DEPLOYMENTS):
            ref = child.metadata.controller
            owner = store.all(kinds.KINDS[resource.kind]).get(
                (like.namespace, ref.name if ref else "")
            )
            if owner is None:
                return
            # Straight into storage: the API server would validate a template that a dump may lack.
            storage = self._world.server.store
            body = self._world.server.get(kinds.ref_of(owner))
            spec = body.get("spec", {}) | {"replicas": max((owner.spec.replicas or 1) + step, 1)}
            changed = body | {"metadata": {**body["metadata"]}, "spec": spec}
            storage.put(storage.tables[resource.kind], owner.key, changed)
            child = owner
