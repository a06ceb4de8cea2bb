"""Pods that run to completion, some of which never do, in the swarm runs on karpenter.sh/v1."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from random import Random

from tests.swarm.scenario import APPS_NAMESPACE
from tests.swarm.user_actions import UserClient
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.fixtures import Manifest
from unmoor.sim.node.kubelet import RUN_SECONDS

COVERAGE_POINT = "work submitted"
ENDLESS_COVERAGE_POINT = "work endless"
MAX_WAIT_SETTING = "unmoor.maxWait"


def has_work(seed: int) -> bool:
    return Random(f"swarm/run-once pods/{seed}").randrange(3) == 0


def has_endless_work(seed: int) -> bool:
    return has_work(seed) and Random(f"swarm/endless work/{seed}").randrange(2) == 0


async def set_max_wait(user: UserClient, value: str | None) -> None:
    ref = kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, NAMESPACE)
    await user.api.patch(ref, {"data": {MAX_WAIT_SETTING: value}})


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
        return _draw_work(self._rng, name, {RUN_SECONDS: str(self._rng.randint(120, 900))})


class EndlessWork:
    """Shortens ``unmoor.maxWait``, submits work that never ends, and drifts the pools under it."""

    def __init__(self, user: UserClient, seed: int) -> None:
        self._user, self._rng = user, Random(f"swarm/endless submissions/{seed}")
        self.max_wait_s = self._rng.choice((120, 600))
        self.submitted = 0

    async def run(self) -> None:
        await set_max_wait(self._user, f"{self.max_wait_s}s")
        for index in range(self._rng.randint(2, 4)):
            with suppress(ApiError):
                await self._user.apply(*_draw_work(self._rng, f"endless{index}", {}))
                self.submitted += 1
            await self._user.clock.sleep(self._rng.uniform(120.0, 600.0))
            with suppress(ApiError):
                await self._drift_pools(index)

    async def end(self) -> None:
        """Return to the default, since later checks expect nodes to stay for what is predicted."""
        await set_max_wait(self._user, None)

    async def _drift_pools(self, edition: int) -> None:
        for pool in await self._user.all(kinds.PROVISIONERS):
            annotations = {"example.org/work-edition": str(edition)}
            await self._user.patch_pool(pool["metadata"]["name"], {"annotations": annotations})


def _draw_work(rng: Random, name: str, annotations: dict[str, str]) -> Iterator[Manifest]:
    pod = fixtures.pod_template(name, annotations, restartPolicy="Never")
    kind = rng.choice(("job", "job", "gang", "pod"))
    if kind == "pod":
        yield fixtures.manifest(kinds.PODS, name, pod["spec"], APPS_NAMESPACE, **pod["metadata"])
        return
    if kind == "gang":
        pod["metadata"]["labels"][rng.choice(names.GANG_LABELS)] = name
    ref, body = fixtures.job(name, APPS_NAMESPACE, pod, 2 if kind == "gang" else 1)
    body["spec"]["backoffLimit"] = 0
    yield ref, body
