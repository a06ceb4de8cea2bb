"""Checks each minute of a swarm run that every blocked drain is reported."""

from math import inf

from tests.invariants.judge.blocked import INVARIANT, BlockedDrainChecker
from tests.swarm.chaos import MEMORY_WIPED, ChaosRunner
from tests.swarm.status import StatusReader
from unmoor.model.moment import MINUTE


async def check_blocked_drains(chaos: ChaosRunner, status: StatusReader) -> None:
    """Run until cancelled. Only the leader's metrics raise these alerts."""

    async def read_alerts() -> frozenset[str]:
        leader = chaos.find_leader()
        return await leader[0].alerts.read(leader[1]) if leader else frozenset()

    truth, judge = chaos.checker.truth, chaos.checker.judge
    checker = BlockedDrainChecker(judge.judge.timeline, status.read_causes, read_alerts)
    memory: object = None
    started_at = inf
    while True:
        await chaos.env.clock.sleep(MINUTE)
        if (leader := chaos.find_leader()) is None:
            continue
        if memory != (current := (leader, chaos.counts[MEMORY_WIPED])):
            memory, started_at = current, truth.now().timestamp()
        judge.set_time()
        checked = checker.checked
        for message in await checker.check(started_at):
            chaos.checker.report(INVARIANT, message)
        truth.tally.count(INVARIANT, checker.checked - checked)
