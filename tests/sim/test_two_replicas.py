"""Two processes are safe without a lease, and only one acts with a lease."""

import pytest

from tests.invariants.audit import AuditedWrite, AuditLog
from tests.invariants.ground_truth import GroundTruth, InvariantTolerances
from tests.invariants.liveness import check_liveness
from tests.invariants.safety import InvariantChecker
from tests.support.scenarios import objects
from tests.support.scenarios.settings import SETTINGS
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from tests.support.sim import planted_bugs
from tests.support.virtual_time import until
from unmoor.model import kinds
from unmoor.model.core.meta import JSON
from unmoor.runtime.leader_election import LeaseTimes
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.virtual_time import run

POOL = "apps"
TIMEOUT_S = 600.0
LEASE = LeaseTimes()
START_S = 5.0
SETTLE_S = 60.0
"""Any harm by a second process shows within this time."""


class Pair:
    """Two processes in one cluster, each audited under its own identity."""

    def __init__(self, seed: int, lease: LeaseTimes | None) -> None:
        self.env = Environment(
            seed,
            cloud=planted_bugs.make_cloud,
            types=planted_bugs.TYPES_BY_NAME,
            delays=FAST_DELAYS,
        )
        self.audit_log = AuditLog(self.now_s)
        self.truth = GroundTruth(
            self.env.server,
            objects.CLUSTER,
            self.now_s,
            tuple(planted_bugs.TYPES_BY_NAME.values()),
        )
        self.checker = InvariantChecker(
            self.truth, self.audit_log, InvariantTolerances(watch_lag_s=15.0, staleness_s=1.0)
        )
        self.writes: list[tuple[float, AuditedWrite]] = []
        self.audit_log.add_listener(lambda write: self.writes.append((self.now_s(), write)))
        self.first = self._process("first", lease)
        self.second = self._process("second", lease)

    def now_s(self) -> float:
        return self.env.clock.now().mono

    def _process(self, identity: str, lease: LeaseTimes | None) -> ControllerProcess:
        audited = self.audit_log.audited_api(identity, self.env.api)
        return ControllerProcess(
            self.env,
            OperatorOptions(identity=identity, namespace=NAMESPACE, lease=lease),
            api=audited,
            cloud=planted_bugs.make_cloud(self.audit_log.audited_api(identity, self.env.api)),
        )

    def all(self, kind: str) -> list[JSON]:
        return list(self.truth.all(kind))

    async def until_nodes(self, count: int) -> None:
        def count_initialized() -> int:
            labels = [node["metadata"].get("labels") or {} for node in self.all("Node")]
            return sum("karpenter.sh/initialized" in node_labels for node_labels in labels)

        await until(self.env.server, lambda: count_initialized() == count, TIMEOUT_S)

    async def run_scenario(self) -> None:
        """Start three Machines, delete one node, then let the others become empty."""
        await self.apply_cluster()
        await self.until_nodes(3)
        for ref, body in (
            objects.deployment("web", namespace=POOL, replicas=4),
            objects.pdb("web", namespace=POOL, app="web", maxUnavailable=1),
        ):
            await self.env.api.create(ref, body)
        await self.env.clock.sleep(START_S)
        node = self.all("Node")[0]["metadata"]["name"]
        await self.env.api.delete(kinds.NODES.ref(node), DeleteOptions())
        await self.until_nodes(2)
        await self.env.api.delete(kinds.DEPLOYMENTS.ref("web", POOL), DeleteOptions())
        await self.until_nodes(0)
        await self.env.clock.sleep(SETTLE_S)

    async def apply_cluster(self) -> None:
        """Create three Machines of a Provisioner with an emptiness TTL."""
        for ref, body in (
            objects.namespace(NAMESPACE),
            objects.namespace(POOL),
            objects.settings(NAMESPACE, **SETTINGS),
            objects.provisioner("red", ttlSecondsAfterEmpty=30),
            *(objects.machine(f"m{i}", node_pool="red", pool=POOL) for i in range(3)),
        ):
            await self.env.api.create(ref, body)

    def effects_by(self, identity: str) -> list[tuple[float, AuditedWrite]]:
        return [
            (at, write)
            for at, write in self.writes
            if write.writer == identity and write.call.ref.kind not in {"Lease", "Event"}
        ]


@pytest.mark.parametrize("seed", range(5))
def test_two_processes_without_a_lease_violate_nothing(seed: int) -> None:
    pair = run(_run_both(seed, None))

    assert pair.effects_by("first")
    assert pair.effects_by("second")
    assert pair.checker.violations == []
    assert check_liveness(pair.truth) == []
    launched = {write.call.ref for _, write in pair.writes if write.call.ref.kind == "Instance"}
    assert len(launched) == 3


@pytest.mark.parametrize("seed", range(3))
def test_with_a_lease_only_one_acts(seed: int) -> None:
    pair = run(_run_both(seed, LEASE))

    writers = {write.writer for _, write in pair.writes if write.call.ref.kind != "Lease"}
    assert len(writers) == 1
    assert pair.checker.violations == []


async def _run_both(seed: int, lease: LeaseTimes | None) -> Pair:
    pair = Pair(seed, lease)
    async with pair.env:
        await pair.first.start()
        await pair.second.start()
        await pair.run_scenario()
        await pair.first.stop()
        await pair.second.stop()
    return pair


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_standby_takes_over_without_overlap(end: str) -> None:
    pair = run(_run_failover(end))

    first, second = pair.effects_by("first"), pair.effects_by("second")
    assert first
    assert second
    assert max(at for at, _ in first) < min(at for at, _ in second)
    assert pair.checker.violations == []
    assert check_liveness(pair.truth) == []


async def _run_failover(end: str) -> Pair:
    pair = Pair(0, LEASE)
    async with pair.env:
        await pair.apply_cluster()
        await pair.first.start()
        await pair.until_nodes(3)
        await pair.second.start()
        await (pair.first.kill() if end == "kill" else pair.first.stop())
        await pair.until_nodes(0)
        await pair.env.clock.sleep(SETTLE_S)
        await pair.second.stop()
    return pair
