"""Topology keys, paces and the windows of pods in a fifth of the swarm's seeds.

The pools drift several times during the faults. Afterwards the last rollout must end, and then the
controls are removed, since the later checks allow no time for them.
"""

import json
from contextlib import suppress
from math import inf
from random import Random

from msgspec.structs import replace

from tests.invariants.rollout_controls import ROLLOUT_ENDS
from tests.swarm.chaos import ChaosRunner
from tests.swarm.scenario import APPS_NAMESPACE, SwarmScenario, format_clock
from tests.swarm.user_actions import UserClient
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import ApiError
from unmoor.sim.fixtures import Manifest

COVERAGE_POINT = "rollouts with controls"
MAX_WAIT_S = 600
STUCK_S = 2 * 3600.0
"""A rollout is stuck if no node has gone for this long, which is two openings of every window."""
BLOCKED_S = 20 * 60.0
"""The check ends once something else has kept every remaining node for this long."""
DETECTION_S = 60.0
POLL_S = 10.0
KEYS = (names.ZONE, names.ZONE, names.ZONE, "example.org/rack", None)
"""No node has the rack."""
PACES = ("3m", "0s", '[{"interval": "5m", "reasons": ["Drifted", "Expired"]}]', None)
NAMESPACE_MINUTES = ((50, 30), (55, 10), (20, 20), None)
"""The start and length of an hourly window. The third never overlaps that of a pool or a pod."""
POD_MINUTES = (45, 30)


def has_controls(seed: int) -> bool:
    return Random(f"swarm/rollout controls/{seed}").randrange(5) == 0


def _format_windows(minute: int, length: int) -> str:
    starts = (60 * hour + minute for hour in range(24))
    return json.dumps(
        [{"start": format_clock(at), "end": format_clock(at + length)} for at in starts]
    )


def _annotate(obj: JSON, annotations: dict[str, str | None]) -> JSON:
    added = {key: value for key, value in annotations.items() if value is not None}
    merged = obj["metadata"].get("annotations", {}) | added
    return obj | {"metadata": obj["metadata"] | {"annotations": merged}}


class RolloutControls:
    """``scenario`` has the annotations of pools and pods."""

    def __init__(self, scenario: SwarmScenario) -> None:
        self._rng = rng = Random(f"swarm/rollout annotations/{scenario.seed}")
        key, minutes = rng.choice(KEYS), rng.choice(NAMESPACE_MINUTES)
        self.namespace_annotations = (
            {names.MAINTENANCE_WINDOWS: _format_windows(*minutes)} if minutes else {}
        )
        pools = tuple(
            (ref, _annotate(body, {names.ROLLOUT_TOPOLOGY_KEY: key, names.PACE: rng.choice(PACES)}))
            for ref, body in scenario.node_pools
        )
        first, *others = scenario.apps
        apps = (self._with_windows(first) if rng.randrange(2) else first, *others)
        self.scenario = replace(scenario, node_pools=pools, apps=apps)
        self.rollouts = 0

    @staticmethod
    def _with_windows(workload: Manifest) -> Manifest:
        ref, body = workload
        windows: dict[str, str | None] = {names.MAINTENANCE_WINDOWS: _format_windows(*POD_MINUTES)}
        template = _annotate(body["spec"]["template"], windows)
        return ref, body | {"spec": body["spec"] | {"template": template}}

    async def run(self, user: UserClient) -> None:
        while True:
            await user.clock.sleep(self._rng.uniform(120.0, 600.0))
            with suppress(ApiError):
                await self._drift_pools(user)
            await user.clock.sleep(self._rng.uniform(1200.0, 2400.0))

    async def _drift_pools(self, user: UserClient) -> None:
        self.rollouts += 1
        for pool in await user.all(kinds.PROVISIONERS):
            annotations = {"example.org/rollout": str(self.rollouts)}
            await user.patch_pool(pool["metadata"]["name"], {"annotations": annotations})

    async def check_end(self, user: UserClient, chaos: ChaosRunner) -> None:
        """Wait for the rollout under a short ``unmoor.maxWait``, and then remove the controls."""
        if not chaos.rollouts.list_drifted():
            await self._drift_pools(user)
            await user.clock.sleep(DETECTION_S)
        await self._await_end(user, chaos)
        removed = {"annotations": dict.fromkeys((names.PACE, names.ROLLOUT_TOPOLOGY_KEY))}
        for pool in await user.all(kinds.PROVISIONERS):
            with suppress(ApiError):
                await user.patch(pool, {"metadata": removed})
        removed = {"annotations": {names.MAINTENANCE_WINDOWS: None}}
        await user.api.patch(kinds.NAMESPACES.ref(APPS_NAMESPACE), {"metadata": removed})

    @staticmethod
    async def _await_end(user: UserClient, chaos: ChaosRunner) -> None:
        checker, tracker = chaos.checker, chaos.rollouts
        truth, drifted = checker.truth, tracker.list_drifted()
        total, stuck_at_s = len(drifted), truth.time_s() + STUCK_S
        blocked_at_s = remedy_at_s = truth.time_s() + BLOCKED_S
        while drifted and truth.time_s() < min(stuck_at_s, blocked_at_s):
            if checker.violations:
                return
            await user.clock.sleep(POLL_S)
            if truth.time_s() >= remedy_at_s:
                # A zone that has lost its nodes keeps the other zones of a rollout for four hours.
                await user.forget_lost_zones()
                remedy_at_s = inf
            remaining = drifted & tracker.list_drifted()
            if remaining != drifted or remaining & tracker.list_waiting():
                blocked_at_s = truth.time_s() + BLOCKED_S
            if remaining != drifted:
                drifted, stuck_at_s = remaining, truth.time_s() + STUCK_S
        held = tracker.find_held(STUCK_S / 2) if truth.time_s() >= stuck_at_s else {}
        truth.tally.count(ROLLOUT_ENDS, total, excused=len(drifted - held.keys()))
        for name, cause in held.items():
            message = f"no node has gone for hours, and drifted node {name} is held: {cause}"
            checker.report(ROLLOUT_ENDS, message, kinds.NODES.ref(name))
