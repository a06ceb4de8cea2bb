"""A stream of pods that run to completion, in the swarm runs on karpenter.sh/v1."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from random import Random

from unmoor.model import kinds, names
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.fixtures import Manifest
from unmoor.sim.node.kubelet import RUN_SECONDS
from unmoor.sim.swarm.scenario import APPS_NAMESPACE
from unmoor.sim.swarm.user_actions import UserClient

COVERAGE_POINT = "work submitted"


def has_work(seed: int) -> bool:
    return Random(f"swarm/run-once pods/{seed}").randrange(3) == 0


class WorkSubmitter:
    """Submits Jobs without retries, gangs and bare pods, each of which runs for some minutes."""

    def __init__(self, user: UserClient, seed: int) -> None:
        self._user, self._rng = user, Random(f"swarm/submissions/{seed}")
        self.submitted = 0

    async def run(self) -> None:
        for index in count():
            with suppress(ApiError):
                await self._user.apply(*self._draw(f"work{index}"))
                self.submitted += 1
            await self._user.clock.sleep(self._rng.uniform(60.0, 400.0))

    def _draw(self, name: str) -> Iterator[Manifest]:
        rng = self._rng
        annotations = {RUN_SECONDS: str(rng.randint(120, 900))}
        pod = fixtures.pod_template(name, annotations, restartPolicy="Never")
        kind = rng.choice(("job", "job", "gang", "pod"))
        if kind == "pod":
            yield fixtures.manifest(
                kinds.PODS, name, pod["spec"], APPS_NAMESPACE, **pod["metadata"]
            )
            return
        if kind == "gang":
            pod["metadata"]["labels"][rng.choice(names.GANG_LABELS)] = name
        ref, body = fixtures.job(name, APPS_NAMESPACE, pod, 2 if kind == "gang" else 1)
        body["spec"]["backoffLimit"] = 0
        yield ref, body
