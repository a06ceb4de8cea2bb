"""Workloads whose owners are neither Deployments nor single StatefulSets, in some swarm runs.

The custom resources do not exist. Owner references name them, and this module is their operator.
"""

from collections import Counter
from contextlib import suppress
from random import Random

from tests.invariants.ground_truth import TERMINAL_POD_PHASES, GroundTruth, get_status
from tests.swarm.scenario import APPS_NAMESPACE
from tests.swarm.user_actions import UserClient, name_ref
from unmoor.model import kinds
from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.fixtures import Manifest
from unmoor.sim.node.pod_start import START_SECONDS

OPERATOR, CUSTOM_SET, REPLICA_SET, SINGLE_SETS, SHARDS = OWNERS = (
    "operator",
    "custom-set",
    "replica-set",
    "single-sets",
    "shards",
)
COVERAGE_POINTS = tuple(f"owners {owner}" for owner in OWNERS)
_POD_OWNERS = {
    OPERATOR: ("example.com/v1", "Cluster"),
    CUSTOM_SET: ("apps.kruise.io/v1beta1", "StatefulSet"),
}
POLL_S = 10.0
OUTAGES_S = (60.0, 600.0, 1800.0)


def has_owners(seed: int) -> bool:
    return Random(f"swarm/other owners/{seed}").randrange(3) == 0


class OtherOwners:
    """Runs two kinds of owners. The operator is sometimes down, and sometimes scales."""

    def __init__(self, user: UserClient, truth: GroundTruth) -> None:
        self._user, self._truth = user, truth
        rng = self._rng = Random(f"swarm/owner workloads/{user.scenario.seed}")
        self._replicas = {owner: rng.choice((2, 3, 5)) for owner in rng.sample(OWNERS, 2)}
        self._start_s = str(rng.choice((5, 20, 90)))
        self._objects = [m for owner in self._replicas for m in self._build_objects(owner)]
        self.counts = Counter(f"owners {owner}" for owner in self._replicas)

    async def run(self) -> None:
        rng, clock = self._rng, self._user.clock
        await self._user.apply(*self._objects)
        operated = [owner for owner in self._replicas if owner in _POD_OWNERS]
        while operated:
            for owner in operated:
                with suppress(ApiError):
                    await self._reconcile(owner)
            await clock.sleep(rng.choice(OUTAGES_S) if rng.randrange(100) == 0 else POLL_S)
            if rng.randrange(150) == 0:
                self._replicas[rng.choice(operated)] = rng.choice((2, 3, 5))

    async def end(self) -> None:
        """Delete the workloads, since their operator has stopped."""
        pods = (pod for owner in _POD_OWNERS for pod in self._truth.pods_of(_get_uid(owner)))
        for ref in (*(ref for ref, _ in self._objects), *map(name_ref, pods)):
            with suppress(ApiError):
                await self._user.api.delete(ref)

    async def _reconcile(self, owner: str) -> None:
        wanted = [f"{owner}-{index}" for index in range(self._replicas[owner])]
        for pod in self._truth.pods_of(_get_uid(owner)):
            has_ended = get_status(pod).get("phase") in TERMINAL_POD_PHASES
            if has_ended or pod["metadata"]["name"] not in wanted:
                await self._user.delete(pod)
        template = self._build_template(owner)
        meta = template["metadata"] | {"ownerReferences": [_build_reference(owner)]}
        for name in (n for n in wanted if not self._truth.get("Pod", n, APPS_NAMESPACE)):
            new = fixtures.manifest(kinds.PODS, name, template["spec"], APPS_NAMESPACE, **meta)
            await self._user.apply(new)

    def _build_template(self, app: str) -> JSON:
        return fixtures.pod_template(app, {START_SECONDS: self._start_s})

    def _build_objects(self, owner: str) -> list[Manifest]:
        count = self._replicas[owner]
        if owner == REPLICA_SET:
            pod = self._build_template(owner)
            return [
                fixtures.workload(kinds.REPLICA_SETS, owner, APPS_NAMESPACE, pod, replicas=count)
            ]
        sizes = {SINGLE_SETS: [1] * count, SHARDS: [2, 3]}.get(owner, [])
        return [self._build_stateful_set(owner, *numbered) for numbered in enumerate(sizes)]

    def _build_stateful_set(self, owner: str, index: int, replicas: int) -> Manifest:
        name = f"{owner}{index}"
        spec = {"replicas": replicas, "serviceName": name, "podManagementPolicy": "Parallel"}
        pod = self._build_template(name)
        ref, body = fixtures.workload(kinds.STATEFUL_SETS, name, APPS_NAMESPACE, pod, **spec)
        body["metadata"]["ownerReferences"] = [_build_reference(owner)]
        return ref, body


def _get_uid(owner: str) -> str:
    return f"uid-of-{owner}"


def _build_reference(owner: str) -> JSON:
    api_version, kind = _POD_OWNERS.get(owner, _POD_OWNERS[OPERATOR])
    named = {"apiVersion": api_version, "kind": kind, "name": owner}
    return named | {"uid": _get_uid(owner), "controller": True}
