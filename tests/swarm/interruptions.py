"""Interruptions in a swarm run: the notices, queue faults and invariants.

They use their own random generators, so they do not change the rest of a seed's scenario.
"""

from collections import Counter
from collections.abc import Iterator
from random import Random

from tests.invariants.ground_truth import is_deleting, is_terminating, is_workload, name_of, uid_of
from tests.invariants.safety import InvariantChecker
from unmoor.model import kinds
from unmoor.model.cloudprovider.interruption import SPOT_NOTICE_S, Interruption, InterruptionKind
from unmoor.model.cluster import MAINTENANCE, REBALANCE, SPOT_WARNING
from unmoor.model.core.meta import JSON, Ref
from unmoor.runtime.ports import CloudError, Interruptions, Unreachable, get_interruptions
from unmoor.sim.environment import Environment

SETTINGS = {"aws.interruptionQueueName": "interruptions"}
_LABELS = {"spot warning": SPOT_WARNING, "rebalance": REBALANCE, "maintenance": MAINTENANCE}
EVENTS = (*_LABELS, "instance stop")
COVERAGE_POINTS = (*EVENTS, "queue error", "duplicate message", "late message", "drained in time")
"""What ``--coverage`` reports."""
LIVENESS_INVARIANTS = ("no-message-is-lost", "interrupted-machines-go")
INVARIANTS = (*LIVENESS_INVARIANTS, "a-warned-node-is-drained")
FAULT_RATE = 0.1
LAST_CHECKS_S = 15
"""A pod may stay on a reclaimed spot node if a PDB blocks its eviction within this many seconds of
the termination, because evictions back off for 10 s.
"""
_DELETING = frozenset(
    {InterruptionKind.SPOT_WARNING, InterruptionKind.SCHEDULED_CHANGE, InterruptionKind.TERMINATING}
)


def has_interruptions(seed: int) -> bool:
    """Return whether a seed has interruptions; about one in three does."""
    return Random(f"has interruptions/{seed}").randrange(3) == 0


class InterruptionInjector:
    """Interrupts instances of any cluster, and acts as unmoor's unreliable queue."""

    def __init__(self, env: Environment, checker: InvariantChecker, seed: int) -> None:
        queue = get_interruptions(env.cloud, env.clock)
        assert queue is not None, "the cloud provider has no interruption queue"
        self._queue: Interruptions = queue
        self._env = env
        self._checker = checker
        self._truth = checker.truth
        self._event_rng = Random(f"interruptions/{seed}")
        self._fault_rng = Random(f"interruption queue/{seed}")
        self._unacknowledged: set[str] = set()
        self.faults_disabled = False
        self.counts: Counter[str] = Counter()

    async def run(self, end_s: float) -> None:
        clock, rng = self._env.clock, self._event_rng
        start_s = clock.now().mono
        for at_s in sorted(rng.uniform(start_s, end_s) for _ in range(rng.randint(2, 6))):
            await clock.sleep(at_s - clock.now().mono)
            event = rng.choice(("spot warning", *EVENTS))
            instances = [
                instance
                for instance in self._truth.all("Instance")
                if not is_terminating(instance)
                and (event != "instance stop" or instance["spec"]["cluster"] == self._truth.cluster)
            ]
            if instances:
                # The newest instance is often a command's replacement, or has no node yet.
                await self._send(event, rng.choice((instances[-1], rng.choice(instances))))

    async def _send(self, event: str, instance: JSON) -> None:
        name = name_of(instance)
        self.counts[event] += 1
        if event != "rebalance":
            self._checker.interrupted.add(name)
        if event in _LABELS:
            await self._env.machines.send_notice(name, _LABELS[event])
        else:
            await self._env.machines.power_off(name)

    # The ``Interruptions`` port, which unmoor calls.

    async def receive(
        self, queue: str, *, wait_s: float, visibility_s: float
    ) -> tuple[Interruption, ...]:
        """Receive notices from the queue; the response may be late or lost."""
        notices = await self._queue.receive(queue, wait_s=wait_s, visibility_s=visibility_s)
        self._unacknowledged.update(notice.id for notice in notices)
        if self._should_fail("queue error"):
            raise Unreachable("the queue's response was lost")
        if notices and self._should_fail("late message"):
            await self._env.clock.sleep(self._fault_rng.uniform(5, 90))
        return notices

    async def acknowledge(self, notice: Interruption) -> None:
        """Check that the NodeClaims of the notice were deleted, then delete its message.

        The deletion sometimes fails, so that the message is delivered again.
        """
        if notice.kind in _DELETING:
            for name in notice.instance_ids:
                known = list(
                    self._surviving_node_claims(name, self._checker.tolerances.staleness_s)
                )
                is_excused = not known and any(self._surviving_node_claims(name, 0.0))
                self._truth.tally.count("no-message-is-lost", excused=is_excused)
                for node_claim in known:
                    message = f"{notice.id} was acknowledged before its Machine was deleted"
                    self._checker.report("no-message-is-lost", message, node_claim)
        if self._should_fail("duplicate message"):
            raise CloudError("failed", "the message was not deleted")
        await self._queue.acknowledge(notice)
        self._unacknowledged.discard(notice.id)

    async def scheduled(self) -> tuple[Interruption, ...]:
        return await self._queue.scheduled()

    def _should_fail(self, fault: str) -> bool:
        fails = not self.faults_disabled and self._fault_rng.random() < FAULT_RATE
        self.counts[fault] += fails
        return fails

    # Invariants.

    def check_liveness(self) -> Iterator[tuple[str, str, Ref]]:
        """Yield (property, message, object) for every interruption not yet handled."""
        for message_id in sorted(self._unacknowledged):
            instance = kinds.INSTANCES.ref(message_id.partition("/")[0])
            yield "no-message-is-lost", f"{message_id} is still in the queue", instance
        for name in sorted(self._checker.interrupted):
            for node_claim in self._surviving_node_claims(name, 0.0):
                yield "interrupted-machines-go", f"instance {name} was interrupted", node_claim

    async def check_drain(self) -> None:
        """Send a spot warning to the busiest node, and check that every pod that no PDB blocks is
        evicted in time.
        """
        truth, clock = self._truth, self._env.clock
        nodes = [name_of(n) for n in truth.all("Node") if truth.is_managed_node(n)]
        node = max(nodes, key=lambda name: len(truth.pods_on(name)), default="")
        instance = truth.get("Instance", node)
        if instance is None:
            return
        waiting = {uid_of(pod) for pod in truth.pods_on(node) if is_workload(pod)}
        await self._send("spot warning", instance)
        await clock.sleep(SPOT_NOTICE_S - LAST_CHECKS_S - 1)
        for _ in range(LAST_CHECKS_S):
            waiting -= {uid_of(pod) for pod in truth.pods_on(node) if self._is_pdb_blocked(pod)}
            await clock.sleep(1)
        truth.tally.count("a-warned-node-is-drained")
        self.counts["drained in time"] += 1
        for pod in truth.pods_on(node):
            if uid_of(pod) in waiting and is_workload(pod) and not is_deleting(pod):
                message = f"pod {name_of(pod)} was not evicted, and no PDB blocks it"
                self._checker.report("a-warned-node-is-drained", message, kinds.NODES.ref(node))

    def _is_pdb_blocked(self, pod: JSON) -> bool:
        labels = pod["metadata"].get("labels") or {}
        allowed = [
            (pdb.get("status") or {}).get("disruptionsAllowed", 0)
            for pdb in self._truth.all("PodDisruptionBudget")
            if pdb["spec"]["selector"].get("matchLabels", {}).items() <= labels.items()
        ]
        return len(allowed) > 1 or allowed == [0]

    def _surviving_node_claims(self, instance: str, known_for_s: float) -> Iterator[Ref]:
        """Yield the live managed NodeClaims that have had this instance for ``known_for_s``."""
        truth = self._truth
        for node_claim in truth.all("NodeClaim"):
            provider_id = (node_claim.get("status") or {}).get("providerID", "")
            if (
                provider_id.endswith(f"/{instance}")
                and truth.is_managed_node_claim(node_claim)
                and not is_deleting(node_claim)
                and truth.launched_at[uid_of(node_claim)] <= truth.time_s() - known_for_s
            ):
                yield Ref(node_claim["kind"], name_of(node_claim))
