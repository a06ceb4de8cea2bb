"""Rollout deadlines in a sixth of the swarm's seeds, with workloads that block their nodes."""

from collections import Counter
from contextlib import suppress
from random import Random

from tests.swarm.scenario import APPS_NAMESPACE
from tests.swarm.user_actions import UserClient
from unmoor.model import kinds, names
from unmoor.model.config.settings import DEADLINE_DELETES_PODS
from unmoor.model.moment import rfc3339
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.fixtures import Manifest

COVERAGE_POINT = "rollouts with deadlines"
DURATIONS = ("1s", "5m", "15m", "soon")
"""The first is too short for any node, and the last is invalid."""
TIMES_AHEAD_S = (-3600.0, 300.0, 900.0)


def has_deadlines(seed: int) -> bool:
    return Random(f"swarm/rollout deadlines/{seed}").randrange(6) == 0


def draw_settings(seed: int) -> dict[str, str]:
    may_delete = has_deadlines(seed) and Random(f"swarm/deadline deletions/{seed}").randrange(4)
    return {DEADLINE_DELETES_PODS: names.TRUE} if may_delete else {}


class RolloutDeadlines:
    """Creates the blocking workloads, and drifts the pools under one deadline after another."""

    def __init__(self, user: UserClient, seed: int) -> None:
        self._user, self._rng = user, Random(f"swarm/deadline values/{seed}")
        self._blockers = self._draw_blockers()
        self.counts = Counter[str]()

    def _draw_blockers(self) -> list[Manifest]:
        protected = fixtures.pod_template("pinned", {names.DO_NOT_DISRUPT: names.TRUE})
        manifests = [fixtures.workload(kinds.DEPLOYMENTS, "pinned", APPS_NAMESPACE, protected)]
        for name, resource in (("strict", kinds.DEPLOYMENTS), ("ledger", kinds.STATEFUL_SETS)):
            pod, replicas = fixtures.pod_template(name, {}), self._rng.choice((1, 3, 5))
            manifests += (
                fixtures.workload(resource, name, APPS_NAMESPACE, pod, replicas=replicas),
                fixtures.pdb(name, APPS_NAMESPACE, name, maxUnavailable=0),
            )
        return manifests

    async def run(self) -> None:
        with suppress(ApiError):
            await self._user.apply(*self._blockers)
        while True:
            await self._user.clock.sleep(self._rng.uniform(120.0, 400.0))
            with suppress(ApiError):
                await self._drift_pools()
            await self._user.clock.sleep(self._rng.uniform(900.0, 1500.0))

    async def _drift_pools(self) -> None:
        self.counts[COVERAGE_POINT] += 1
        times = (self._user.clock.now().plus(ahead_s) for ahead_s in TIMES_AHEAD_S)
        value = self._rng.choice((*DURATIONS, *map(rfc3339, times)))
        for pool in await self._user.all(kinds.PROVISIONERS):
            annotations = {names.ROLLOUT_DEADLINE: value}
            await self._user.patch(pool, {"metadata": {"annotations": annotations}})
            edition = {"example.org/patch-level": str(self.counts[COVERAGE_POINT])}
            await self._user.patch_pool(pool["metadata"]["name"], {"annotations": edition})

    async def end(self) -> None:
        """Delete the blocking workloads, since the later checks expect every due node to go."""
        for ref, _ in self._blockers:
            with suppress(ApiError):
                await self._user.api.delete(ref)
