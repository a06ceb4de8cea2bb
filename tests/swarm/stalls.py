"""Stalled drains in a swarm run: PDBs that stop allowing evictions in mid-drain.

While faults are injected, such PDBs appear under random commands. After the run has converged, one
more drain is blocked. Its command must be marked as stalled, and another node must be removed
meanwhile.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any

from tests.invariants import command_history
from tests.invariants.ground_truth import get_status, has_condition, is_workload, name_of
from tests.invariants.safety import InvariantChecker
from tests.swarm.scenario import APPS_NAMESPACE
from tests.swarm.user_actions import UserClient
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import Resource
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.apiserver.storage import WriteRecord

INVARIANT = "a-stalled-drain-stops-nothing-else"
SETTINGS = {"timing.drainStallTimeout": "2m"}
COVERAGE_POINTS = ("blocked", "checked")
STUCK, SPARE = "stuck", "spare"
"""The NodePools of the final check. The first is also the name of its workload and PDB."""
STEP_LIMIT_S = 600.0
"""How long the final check waits for each of its steps."""
POLL_S = 5.0
REPLICAS = 2


def has_stalls(seed: int) -> bool:
    return Random(f"swarm/stalls/{seed}").randrange(4) == 0


class StallInjector:
    """Blocks drains as soon as their command has evicted a pod."""

    def __init__(self, user: UserClient, checker: InvariantChecker, seed: int) -> None:
        self._user, self._checker, self._truth = user, checker, checker.truth
        self._rng = Random(f"swarm/stalled drains/{seed}")
        self._evictions: asyncio.Queue[tuple[JSON, JSON]] = asyncio.Queue()
        """Each pod that a command has evicted, with that command."""
        self.counts: Counter[str] = Counter()
        self._truth.server.observers.append(self._observe)

    def _observe(self, _resource: Resource[Any], entry: WriteRecord) -> None:
        pod = entry.obj
        if pod.get("kind") != "Pod" or entry.old is None:
            return
        was_running = "deletionTimestamp" not in entry.old["metadata"]
        if was_running and "deletionTimestamp" in pod["metadata"]:
            command = command_history.evicting_command(self._truth, pod)
            if command is not None and command_history.command_phase(command) == "Deleting":
                self._evictions.put_nowait((pod, command))

    async def run(self) -> None:
        """Forbid a remaining pod's eviction for some minutes, again and again until cancelled."""
        while True:
            evicted, _ = await self._evictions.get()
            apps = sorted(
                pod["metadata"].get("labels", {}).get("app", "")
                for pod in self._truth.pods_on(evicted["spec"]["nodeName"])
                if is_workload(pod) and "deletionTimestamp" not in pod["metadata"]
            )
            if not apps:
                continue
            ref, body = fixtures.pdb(
                STUCK, APPS_NAMESPACE, self._rng.choice(apps), minAvailable=1000
            )
            with suppress(ApiError):
                await self._user.apply((ref, body))
                self.counts["blocked"] += 1
                await self._user.clock.sleep(self._rng.uniform(60.0, 900.0))
                await self._user.api.delete(ref)
            self._evictions = asyncio.Queue()

    async def check_stalled_drain(self, settings: dict[str, str]) -> None:
        """Block a drift command in mid-drain, and report unless disruption continues.

        The PDB is removed at the end, so the other liveness checks require the command to finish.
        Nothing is checked if the command never starts, as when a circuit breaker is open.
        """
        user = self._user
        config = await user.api.get(kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, NAMESPACE))
        # A drain deadline would end the drain regardless of the PDB.
        data = dict.fromkeys(config["data"]) | settings | {"unmoor.drainDeadline": None}
        await user.patch(config, {"data": data})
        # A zone that has lost its nodes keeps all empty nodes for a time, with or without a stall.
        await user.forget_lost_zones()
        command = await self._start_drain()
        self._truth.tally.count(INVARIANT, excused=command is None)
        pdb = kinds.PDBS.ref(STUCK, APPS_NAMESPACE)
        if command is not None:
            await user.api.patch(pdb, {"spec": {"maxUnavailable": 0}})
            self.counts["checked"] += 1
            if message := await self._find_failure(name_of(command)):
                self._checker.report(INVARIANT, message, kinds.DISRUPTIONS.ref(name_of(command)))
        await user.api.delete(pdb)

    async def _start_drain(self) -> JSON | None:
        """Drift a node with two pods under a PDB. Return its command once it has evicted one."""
        user, taint = self._user, {"key": STUCK, "effect": "NoSchedule"}
        # A pod that is annotated to surge passes its PDB, and the namespace may ask for that.
        pod = fixtures.pod_template(
            STUCK,
            {names.SURGE: "false"},
            nodeSelector={names.PROVISIONER_NAME: STUCK},
            tolerations=[taint],
        )
        await user.apply(
            fixtures.provisioner(STUCK, taints=[taint]),
            fixtures.provisioner(SPARE, ttlSecondsAfterEmpty=30),
            fixtures.workload(kinds.DEPLOYMENTS, STUCK, APPS_NAMESPACE, pod, replicas=REPLICAS),
            fixtures.pdb(STUCK, APPS_NAMESPACE, STUCK, maxUnavailable=1),
        )
        await self._wait(
            lambda: sum(has_condition(p, "Ready") for p in self._list_pods()) == REPLICAS
        )
        if len({p["spec"].get("nodeName") for p in self._list_pods()}) != 1:
            return None
        self._evictions = asyncio.Queue()
        await user.patch_pool(STUCK, {"annotations": {"example.org/edition": "2"}})
        with suppress(TimeoutError):
            async with asyncio.timeout(STEP_LIMIT_S):
                while True:
                    evicted, command = await self._evictions.get()
                    if name_of(evicted).startswith(STUCK):
                        return command
        return None

    async def _find_failure(self, name: str) -> str:
        def get_blocker() -> str:
            stalled = get_status(self._truth.get("Disruption", name)).get("stalled") or {}
            return str(stalled.get("blocker", ""))

        types, owner = self._user.scenario.types, self._user.scenario.claim_owner
        await self._user.apply(fixtures.machine(SPARE, SPARE, cluster=owner, types=types))
        if not await self._wait(lambda: get_blocker() == f"{APPS_NAMESPACE}/{STUCK}"):
            return f"disruption {name} is not marked as stalled by PDB {STUCK}"
        if not await self._wait(self._is_spare_gone_or_used):
            return f"the empty machine {SPARE} is not removed while disruption {name} is stalled"
        return "" if get_blocker() else f"disruption {name} went on although PDB {STUCK} forbids it"

    def _is_spare_gone_or_used(self) -> bool:
        node_claim = self._truth.get("NodeClaim", SPARE)
        node = get_status(node_claim).get("nodeName")
        # The spare node is rightly kept for any other pod that the stalled node still holds.
        nodes = {node, *(pod["spec"].get("nodeName") for pod in self._list_pods())}
        pods = (pod for name in nodes if name for pod in self._truth.pods_on(name))
        return node_claim is None or any(
            is_workload(pod) and not name_of(pod).startswith(STUCK) for pod in pods
        )

    def _list_pods(self) -> list[JSON]:
        return [pod for pod in self._truth.all("Pod") if name_of(pod).startswith(STUCK)]

    async def _wait(self, is_done: Callable[[], bool]) -> bool:
        end_s = self._truth.time_s() + STEP_LIMIT_S
        while not is_done() and self._truth.time_s() < end_s:
            await self._user.clock.sleep(POLL_S)
        return is_done()
