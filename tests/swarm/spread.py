"""Hard topology spread under a PDB in a swarm run.

The other liveness checks run without PDBs, since a user's PDB may block a drain for good. This one
keeps its PDB, which always allows an eviction while the workload is healthy. After the run has
converged, the workload's nodes drift, in most seeds because their pool loses a zone. unmoor may
keep a node, but each drain that it starts must finish.
"""

from collections.abc import Callable
from random import Random

from tests.invariants.ground_truth import (
    has_condition,
    is_deleting,
    is_unschedulable,
    list_marks,
    name_of,
)
from tests.invariants.safety import InvariantChecker
from tests.swarm.scenario import APPS_NAMESPACE
from tests.swarm.user_actions import UserClient
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON
from unmoor.sim import fixtures

INVARIANT = "a-started-drain-finishes"
COVERAGE_POINT = "spread checked"
NAME = "spread"
"""The name of the NodePool, its taint, the workload and the PDB."""
ZONES = ("us-east-1a", "us-east-1b", "us-east-1c")
LIMITS = {"resources": {"cpu": "1000"}}
"""Never reached. Other checks take a NodePool without limits to have room for every pod."""
WATCH_S = 1200.0
"""How long the drains are watched, and the workload may take to start."""
STUCK_S = 600.0
"""A drain is stuck if it lasts this long while a pod of the workload is unschedulable."""
POLL_S = 10.0


def has_spread(seed: int) -> bool:
    return Random(f"swarm/spread/{seed}").randrange(4) == 0


class SpreadCheck:
    """Runs the workload, makes its nodes drift, and watches their drains."""

    def __init__(self, user: UserClient, checker: InvariantChecker) -> None:
        self._user, self._checker, self._truth = user, checker, checker.truth
        self._rng = Random(f"swarm/spread workload/{user.scenario.seed}")
        self._stuck_since: dict[str, float] = {}

    async def run(self) -> bool:
        """Report a stuck drain, then delete the workload. Return whether it had started."""
        user, rng = self._user, self._rng
        config = await user.api.get(kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, NAMESPACE))
        # A drain deadline would end the drain regardless of the PDB.
        data = dict.fromkeys(config["data"]) | user.scenario.settings
        await user.patch(config, {"data": data | {"unmoor.drainDeadline": None}})
        replicas, taint = rng.choice((6, 7, 9, 12)), {"key": NAME, "effect": "NoSchedule"}
        pod = fixtures.pod_template(
            NAME,
            {},
            nodeSelector={names.PROVISIONER_NAME: NAME},
            tolerations=[taint],
            topologySpreadConstraints=[self._draw_constraint()],
        )
        await user.apply(
            fixtures.provisioner(NAME, taints=[taint], requirements=_in_zones(3), limits=LIMITS),
            fixtures.workload(kinds.DEPLOYMENTS, NAME, APPS_NAMESPACE, pod, replicas=replicas),
            fixtures.pdb(NAME, APPS_NAMESPACE, NAME, maxUnavailable=rng.choice((1, 1, 2))),
        )
        has_started = await self._wait(
            lambda: sum(has_condition(pod, "Ready") for pod in self._list_pods()) == replicas
        )
        self._truth.tally.count(INVARIANT, excused=not has_started)
        if has_started:
            edit = {"requirements": _in_zones(rng.choice((2, 2, 3))), "labels": {"edition": "2"}}
            await user.patch_pool(NAME, edit)
            await self._wait(self._report_stuck_drain)
        for resource in (kinds.PDBS, kinds.DEPLOYMENTS):
            await user.api.delete(resource.ref(NAME, APPS_NAMESPACE))
        return has_started

    def _draw_constraint(self) -> JSON:
        rng = self._rng
        return {
            "topologyKey": rng.choice((names.ZONE, names.ZONE, names.HOSTNAME)),
            "maxSkew": rng.choice((1, 1, 2)),
            "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": {"app": NAME}},
            **rng.choice(({}, {}, {"minDomains": 2}, {"nodeTaintsPolicy": "Honor"})),
        }

    def _report_stuck_drain(self) -> bool:
        pods, now_s = self._list_pods(), self._truth.time_s()
        pending = [pod for pod in pods if not pod["spec"].get("nodeName") and is_unschedulable(pod)]
        occupied = {pod["spec"].get("nodeName") for pod in pods if pending}
        draining = (name_of(node) for node in self._truth.all("Node") if _is_draining(node))
        self._stuck_since = {n: self._stuck_since.get(n, now_s) for n in draining if n in occupied}
        for name, since_s in self._stuck_since.items():
            if now_s - since_s >= STUCK_S:
                message = (
                    f"the drain of node {name} cannot finish: pod {name_of(pending[0])} is "
                    f"unschedulable, and PDB {NAME} keeps the next pod on the node"
                )
                self._checker.report(INVARIANT, message, kinds.NODES.ref(name))
        return bool(self._checker.violations)

    def _list_pods(self) -> list[JSON]:
        return [pod for pod in self._truth.all("Pod") if name_of(pod).startswith(NAME)]

    async def _wait(self, is_done: Callable[[], bool]) -> bool:
        end_s = self._truth.time_s() + WATCH_S
        while not (result := is_done()) and self._truth.time_s() < end_s:
            await self._user.clock.sleep(POLL_S)
        return result


def _is_draining(node: JSON) -> bool:
    return is_deleting(node) or names.TO_BE_DELETED in list_marks(node)


def _in_zones(count: int) -> list[JSON]:
    return [{"key": names.ZONE, "operator": "In", "values": list(ZONES[:count])}]
