"""Interruptions in a swarm world: what is sent, how the queue misbehaves, and what must hold.

Everything is drawn from generators of its own, so that no other draw of a seed changes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from random import Random

from unmoor.model import kinds
from unmoor.model.base import JSON, Ref
from unmoor.model.cluster import MAINTENANCE, REBALANCE, SPOT_WARNING
from unmoor.model.interruption import SPOT_NOTICE_S, Interruption, InterruptionKind
from unmoor.runtime.ports import CloudError, Interruptions, Unreachable, interruptions_of
from unmoor.sim import truth as true
from unmoor.sim.checkers import Checkers
from unmoor.sim.world import World

SETTINGS = {"aws.interruptionQueueName": "interruptions"}
_LABELS = {"spot warning": SPOT_WARNING, "rebalance": REBALANCE, "maintenance": MAINTENANCE}
EVENTS = (*_LABELS, "instance stop")
COUNTED = (*EVENTS, "queue error", "duplicate message", "late message", "drained in time")
"""What ``--coverage`` reports."""
FAULT_RATE = 0.1
LAST_CHECKS_S = 15
"""A PDB that blocked a pod this shortly before the end explains it: evictions back off for 10 s."""
_DELETING = frozenset(
    {InterruptionKind.SPOT_WARNING, InterruptionKind.SCHEDULED_CHANGE, InterruptionKind.TERMINATING}
)


def has_interruptions(seed: int) -> bool:
    """Return whether a seed's world has them: about one in three."""
    return Random(f"has interruptions/{seed}").randrange(3) == 0


class Interruptor:
    """Interrupts instances of every cluster, and is the unreliable queue that unmoor reads."""

    def __init__(self, world: World, checkers: Checkers, seed: int) -> None:
        """Nothing is interrupted before ``run``."""
        queue = interruptions_of(world.cloud, world.clock)
        assert queue is not None, "the world's cloud sends no interruptions"
        self._queue: Interruptions = queue
        self._world = world
        self._checkers = checkers
        self._truth = checkers.truth
        self._events = Random(f"interruptions/{seed}")
        self._faults = Random(f"interruption queue/{seed}")
        self._unacknowledged: set[str] = set()
        self.is_calm = False
        self.counts: Counter[str] = Counter()

    async def run(self, end_s: float) -> None:
        """Send a few interruptions until ``end_s``."""
        clock, rng = self._world.clock, self._events
        start_s = clock.now().mono
        for at_s in sorted(rng.uniform(start_s, end_s) for _ in range(rng.randint(2, 6))):
            await clock.sleep(at_s - clock.now().mono)
            event = rng.choice(("spot warning", *EVENTS))
            instances = [
                instance
                for instance in self._truth.all("Instance")
                if not true.is_going(instance)
                and (event != "instance stop" or instance["spec"]["cluster"] == self._truth.cluster)
            ]
            if instances:
                # The newest instance is often a command's replacement, or has no node yet.
                await self._send(event, rng.choice((instances[-1], rng.choice(instances))))

    async def _send(self, event: str, instance: JSON) -> None:
        name = true.name(instance)
        self.counts[event] += 1
        if event != "rebalance":
            self._checkers.interrupted.add(name)
        if event in _LABELS:
            await self._world.machines.announce(name, _LABELS[event])
        else:
            await self._world.machines.power_off(name)

    # The port.

    async def receive(
        self, queue: str, *, wait_s: float, visibility_s: float
    ) -> tuple[Interruption, ...]:
        """Receive; the response may be late, or lost."""
        notices = await self._queue.receive(queue, wait_s=wait_s, visibility_s=visibility_s)
        self._unacknowledged.update(notice.id for notice in notices)
        if self._fails("queue error"):
            raise Unreachable("the queue's response was lost")
        if notices and self._fails("late message"):
            await self._world.clock.sleep(self._faults.uniform(5, 90))
        return notices

    async def acknowledge(self, notice: Interruption) -> None:
        """Check that the notice has had its effect, then delete it, or fail to."""
        for name in notice.instance_ids if notice.kind in _DELETING else ():
            for machine in self._surviving_machines(name, self._checkers.allowances.blind_s):
                message = f"{notice.id} was acknowledged before its Machine was deleted"
                self._checkers.breach("no-message-is-lost", message, machine)
        if self._fails("duplicate message"):
            raise CloudError("failed", "the message was not deleted")
        await self._queue.acknowledge(notice)
        self._unacknowledged.discard(notice.id)

    async def scheduled(self) -> tuple[Interruption, ...]:
        """Pass on."""
        return await self._queue.scheduled()

    def _fails(self, fault: str) -> bool:
        fails = not self.is_calm and self._faults.random() < FAULT_RATE
        self.counts[fault] += fails
        return fails

    # What must hold.

    def unsettled(self) -> Iterator[tuple[str, str, Ref]]:
        """Yield rule, message and object for all that is still to be handled."""
        for message_id in sorted(self._unacknowledged):
            instance = kinds.INSTANCES.ref(message_id.partition("/")[0])
            yield "no-message-is-lost", f"{message_id} is still in the queue", instance
        for name in sorted(self._checkers.interrupted):
            for machine in self._surviving_machines(name, 0.0):
                yield "interrupted-machines-go", f"instance {name} was interrupted", machine

    async def check_drain(self) -> None:
        """Warn the busiest node of a settled world: only a PDB may keep a pod there to the end."""
        truth, clock = self._truth, self._world.clock
        nodes = [true.name(node) for node in truth.all("Node") if truth.is_ours(node)]
        node = max(nodes, key=lambda name: len(truth.pods_on(name)), default="")
        instance = truth.get("Instance", node)
        if instance is None:
            return
        waiting = {true.uid(pod) for pod in truth.pods_on(node) if true.is_workload(pod)}
        await self._send("spot warning", instance)
        await clock.sleep(SPOT_NOTICE_S - LAST_CHECKS_S - 1)
        for _ in range(LAST_CHECKS_S):
            waiting -= {true.uid(pod) for pod in truth.pods_on(node) if self._is_pdb_blocked(pod)}
            await clock.sleep(1)
        self.counts["drained in time"] += 1
        for pod in truth.pods_on(node):
            if true.uid(pod) in waiting and true.is_workload(pod) and not true.is_deleting(pod):
                message = f"pod {true.name(pod)} was not evicted, and no PDB blocks it"
                self._checkers.breach("a-warned-node-is-drained", message, kinds.NODES.ref(node))

    def _is_pdb_blocked(self, pod: JSON) -> bool:
        labels = pod["metadata"].get("labels") or {}
        allowed = [
            (pdb.get("status") or {}).get("disruptionsAllowed", 0)
            for pdb in self._truth.all("PodDisruptionBudget")
            if pdb["spec"]["selector"].get("matchLabels", {}).items() <= labels.items()
        ]
        return len(allowed) > 1 or allowed == [0]

    def _surviving_machines(self, instance: str, known_for_s: float) -> Iterator[Ref]:
        """Yield the undeleted Machines of ours that have named the instance for this long."""
        truth = self._truth
        for machine in truth.all("Machine"):
            provider_id = (machine.get("status") or {}).get("providerID", "")
            if (
                provider_id.endswith(f"/{instance}")
                and truth.is_our_machine(machine)
                and not true.is_deleting(machine)
                and truth.launched_at[true.uid(machine)] <= truth.time_s() - known_for_s
            ):
                yield kinds.MACHINES.ref(true.name(machine))
