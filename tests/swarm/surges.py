"""Surges in a swarm run: the request for them, and the rollouts and policies that disturb them."""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from random import Random
from typing import Any, NamedTuple

from msgspec.structs import replace

from tests.invariants.ground_truth import GroundTruth, is_serving, name_of
from tests.invariants.surge import is_release, is_released
from tests.swarm.scenario import APPS_NAMESPACE, SwarmScenario
from tests.swarm.user_actions import UserClient, name_ref
from unmoor.model import handover, kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.kinds import Resource
from unmoor.runtime.middleware import ApiCall
from unmoor.runtime.ports import Api, ApiError
from unmoor.sim import fixtures
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.fixtures import Manifest
from unmoor.sim.node.kubelet import READY

ROLLOUT_POINTS = ("surges with a rollout", "surges with a second rollout")
COVERAGE_POINTS = (
    "surges started",
    "surges undone",
    *ROLLOUT_POINTS,
    "surges release refused",
    "surges undo refused",
)
NAME = "surge"
"""The name of the NodePool, Deployment and PDB that provide surges to disturb."""
SURGE_WAIT_S = 300.0
POLL_S = 10.0
_REFUSALS = {400: "BadRequest", 403: "Forbidden", 422: "Invalid", 500: "InternalError"}
"""What webhooks and policies return, by status code. A webhook that is down causes the last."""


class SurgeRequest(NamedTuple):
    """The settings and the annotations of the workloads' namespace."""

    settings: dict[str, str]
    annotations: dict[str, str]


NONE = SurgeRequest({}, {})
TIMEOUT_SETTING = "timing.surgeTimeout"
FAILING_TIMEOUT = "5s"
"""No pod starts within this time, so every surge times out."""


def draw_request(seed: int) -> SurgeRequest:
    """Ask for surges in a quarter of the seeds. Some have a timeout that slow pods miss."""
    rng = Random(f"swarm/surges/{seed}")
    if rng.randrange(4):
        return NONE
    settings = {TIMEOUT_SETTING: rng.choice((FAILING_TIMEOUT, "2m", "10m"))}
    if rng.randrange(3):
        return SurgeRequest(settings, {names.SURGE: names.TRUE})
    return SurgeRequest(settings | {"unmoor.surge": "all"}, {})


async def remove_short_timeout(api: Api, scenario: SwarmScenario) -> None:
    """No timeout moves a single replica, so it rightly stays while every surge times out."""
    if scenario.settings.get(TIMEOUT_SETTING) == FAILING_TIMEOUT:
        ref = kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, NAMESPACE)
        await api.patch(ref, {"data": {TIMEOUT_SETTING: None}})


def with_defaults(scenario: SwarmScenario) -> SwarmScenario:
    """Give all NodePools the annotations of an adoption. Provisioners have only a setting."""
    marks = _draw_marks(scenario.seed)
    if scenario.karpenter_api is KarpenterApi.V1:
        return replace(scenario, surge_marks=marks)
    settings = {"unmoor.surge": "all"} if handover.is_marked(marks) else {}
    return replace(scenario, settings=scenario.settings | settings)


def _draw_marks(seed: int) -> dict[str, str]:
    """A tenth of the seeds decline surges, and another tenth keep them from passing PDBs.

    A third have the two annotations of release 0.7.0. Half of those also decline the current one,
    which a new adoption would add.
    """
    declined = Random(f"swarm/default surges/{seed}").randrange(10)
    released = {
        mark: names.FALSE if index == declined else names.TRUE
        for index, mark in enumerate((names.SURGE_SINGLE_REPLICAS, names.SURGE_PASSES_PDBS))
    }
    rng = Random(f"swarm/surge annotations/{seed}")
    if rng.randrange(3) == 0:
        return released if rng.randrange(2) else released | {names.SURGE_BY_DEFAULT: names.FALSE}
    opt_outs = {mark: value for mark, value in released.items() if value == names.FALSE}
    return {names.SURGE_BY_DEFAULT: names.TRUE} | opt_outs


def has_disturbances(seed: int) -> bool:
    """Disturb the surges in most of the seeds that ask for them."""
    return draw_request(seed) != NONE and Random(f"swarm/disturbed surges/{seed}").randrange(4) > 0


class SurgeDisturber:
    """Keeps a Deployment surging, and disturbs one surge at a time, whichever Deployment it is of.

    A disturbance combines a replacement that stays unready, up to two rollouts, and an admission
    policy that refuses one kind of patch. The policy may also be there before the surge begins.
    """

    def __init__(self, user: UserClient, truth: GroundTruth, seed: int) -> None:
        self._user, self._truth = user, truth
        self._rng = Random(f"swarm/surge disturbances/{seed}")
        self._released: asyncio.Queue[JSON] = asyncio.Queue()
        self._editions = count(1)
        self._refusal: tuple[str, int] | None = None
        """The kind of patch that the policy refuses, and the status code of the refusal."""
        self._unready: list[Ref] = []
        """The pods and Deployments that have been kept from becoming ready."""
        self.counts: Counter[str] = Counter()
        truth.server.observers.append(self._observe)

    def _observe(self, _resource: Resource[Any], entry: WriteRecord) -> None:
        if is_release(entry):
            self._released.put_nowait(entry.obj)

    def admit(self, call: ApiCall) -> None:
        """Raise if the policy refuses this request of unmoor. It treats a dry run alike."""
        if self._refusal is None or (call.verb, call.ref.kind) != ("patch", kinds.PODS.kind):
            return
        refused, code = self._refusal
        if refused in {"any", kind := _classify_patch(call.body)}:
            self.counts[f"surges {'release' if kind == 'release' else 'undo'} refused"] += 1
            raise ApiError(
                code, _REFUSALS[code], "an admission policy denied the request (injected)"
            )

    async def run(self) -> None:
        """Make the Deployment's node drift and disturb the next surge, until cancelled."""
        replicas = self._rng.choice((1, 1, 2, 4))
        await self._user.apply(*self._draw_workload(replicas))
        deployment = kinds.DEPLOYMENTS.ref(NAME, APPS_NAMESPACE)
        while True:
            # Other user actions may have scaled the Deployment to zero.
            await self._user.api.patch(deployment, {"spec": {"replicas": replicas}})
            await self._user.clock.sleep(self._rng.uniform(120.0, 240.0))
            self._released = asyncio.Queue()
            if self._rng.randrange(4) == 0:
                self._refusal = self._draw_refusal()
            edition = {"example.org/edition": str(next(self._editions))}
            await self._user.patch_pool(NAME, {"annotations": edition})
            with suppress(TimeoutError, ApiError):
                await self._disturb(await asyncio.wait_for(self._released.get(), SURGE_WAIT_S))
            await self.end()

    async def end(self) -> None:
        """Remove the policy, and let all pods become ready."""
        self._refusal = None
        ready = {"metadata": {"annotations": {READY: None}}}
        for ref in self._unready:
            body = ready if ref.kind == kinds.PODS.kind else {"spec": {"template": ready}}
            with suppress(ApiError):
                await self._user.api.patch(ref, body)
        self._unready = []

    def _draw_workload(self, replicas: int) -> Iterator[Manifest]:
        taint = {"key": NAME, "effect": "NoSchedule"}
        selector = {names.PROVISIONER_NAME: NAME}
        pod = fixtures.pod_template(
            NAME, {names.SURGE: names.TRUE}, nodeSelector=selector, tolerations=[taint]
        )
        yield fixtures.provisioner(NAME, taints=[taint], ttlSecondsAfterEmpty=30)
        yield fixtures.workload(kinds.DEPLOYMENTS, NAME, APPS_NAMESPACE, pod, replicas=replicas)
        if budget := self._rng.choice(({}, {"minAvailable": replicas}, {"maxUnavailable": 1})):
            yield fixtures.pdb(NAME, APPS_NAMESPACE, NAME, **budget)

    def _draw_refusal(self) -> tuple[str, int]:
        refused = self._rng.choice(("release", "restore", "restore", "other", "any"))
        return refused, self._rng.choice(sorted(_REFUSALS))

    async def _disturb(self, released: JSON) -> None:
        rng, clock, app = self._rng, self._user.clock, released["metadata"]["labels"]["app"]
        if self._refusal is None and rng.randrange(3) == 0:
            self._refusal = self._draw_refusal()
        # A pod needs a second to start, so the replacement exists by now but is not ready.
        await clock.sleep(0.5)
        is_slow = rng.randrange(4) > 0
        if is_slow:
            for pod in [*self._truth.all("Pod")]:
                if pod["metadata"].get("labels", {}).get("app") == app and not is_serving(pod):
                    self._unready.append(name_ref(pod))
                    await self._user.patch(pod, {"metadata": {"annotations": {READY: "false"}}})
        deployment = kinds.DEPLOYMENTS.ref(app, APPS_NAMESPACE)
        is_broken = rng.randrange(3) > 0
        for point in ROLLOUT_POINTS[: rng.choice((0, 1, 2, 2))]:
            await clock.sleep(rng.uniform(0.0, 30.0 if is_slow else 1.0))
            self.counts[point] += self._is_still_released(released)
            template = {"example.org/edition": str(next(self._editions))}
            if is_broken:
                self._unready.append(deployment)
                template[READY] = "false"
            body = {"spec": {"template": {"metadata": {"annotations": template}}}}
            await self._user.api.patch(deployment, body)
        end_s = self._truth.time_s() + rng.uniform(120.0, 900.0)
        while self._is_still_released(released) and self._truth.time_s() < end_s:
            await clock.sleep(POLL_S)

    def _is_still_released(self, released: JSON) -> bool:
        pod = self._truth.get("Pod", name_of(released), APPS_NAMESPACE)
        return pod is not None and is_released(pod) and is_serving(pod)


def _classify_patch(body: JSON) -> str:
    """Return "other" for a patch that sets a deletion cost or removes the marks of a surge."""
    labels = body.get("metadata", {}).get("labels") or {}
    if labels.get(names.POD_TEMPLATE_HASH, "") is None:
        return "release"
    return "restore" if any(labels.values()) else "other"
