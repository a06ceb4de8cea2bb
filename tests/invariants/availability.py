"""The invariants that a row of the table allows each eviction. ``judge`` decides for all of them.

They differ only in the evictions that they cover, so that a failure says what was at stake.
"""

from collections.abc import Callable, Iterator

from tests.invariants.command_history import CommandHistory, WriteInvariant
from tests.invariants.ground_truth import get_evicted_pod, kind_of, uid_of
from tests.invariants.judge import objects
from tests.invariants.judge.drainers import Drainer
from tests.invariants.judge.table import Judge, Ruling
from tests.invariants.tally import Check
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord

ANY_EVICTION = "a-drain-is-as-gentle-as-a-rolling-update"
LAST_REPLICA = "one-replica-stays-ready"
CONSOLIDATED_REPLICA = "consolidation-keeps-a-replica"
MAJORITY = "a-quorum-keeps-its-majority"
SURGING_POD = "a-surge-keeps-its-replicas-ready"
POD_WITHOUT_SURGE = "a-deployment-surges-by-default"


def _takes_last_replica(ruling: Ruling) -> bool:
    return ruling.facts.size.replicas > 1 and not ruling.available


def _is_surging(ruling: Ruling) -> bool:
    return uid_of(ruling.facts.pod) in ruling.facts.past.surging


def _needs_all_pods(ruling: Ruling) -> bool:
    return ruling.floor.pods == ruling.facts.size.replicas


COVERED: dict[str, Callable[[Ruling], bool]] = {
    LAST_REPLICA: _takes_last_replica,
    CONSOLIDATED_REPLICA: lambda ruling: (
        _takes_last_replica(ruling) and ruling.facts.drain.drainer is Drainer.CONSOLIDATION
    ),
    MAJORITY: lambda ruling: ruling.available < ruling.facts.majority,
    SURGING_POD: _is_surging,
    POD_WITHOUT_SURGE: lambda ruling: _needs_all_pods(ruling) and not _is_surging(ruling),
    ANY_EVICTION: lambda _: True,
}


class ServerJudge:
    """Applies the judge to the pods that unmoor's commands remove, or that its webhook lets go."""

    def __init__(self, history: CommandHistory) -> None:
        self._history, self._truth = history, history.truth
        self.judge = Judge(history.tolerances)
        self._reviewed_at: dict[str, float] = {}
        """By pod UID: when the webhook last answered a review of its eviction."""
        self.set_time()
        for table in self._truth.server.store.tables.values():
            for obj in (o for o in table.objects.values() if kind_of(o) in objects.KINDS):
                self.judge.record(obj)

    def record_review(self, namespace: str, name: str) -> None:
        """Record that the webhook has answered, so that the eviction is its decision."""
        if pod := self._truth.get("Pod", name, namespace):
            self.set_time()
            self.judge.record_request(namespace, name)
            self._reviewed_at[uid_of(pod)] = self._truth.time_s()
            self._truth.reviewed_nodes.add(objects.get_node_name(pod))

    def rule(self, entry: WriteRecord, writer: str) -> Ruling | None:
        if (pod := get_evicted_pod(entry)) is None or not self._is_decided_by_unmoor(pod, writer):
            return None
        self.set_time()
        return self.judge.rule(pod, is_by_client=not writer)

    def list_rulings(self, entry: WriteRecord, writer: str) -> list[Ruling]:
        """The start of a drain also costs the pods that depend on their node's load balancer."""
        history = self._history
        if entry.obj["kind"] == "Pod":
            return [*filter(None, [self.rule(entry, writer)])]
        starts = (*history.announcements_by_command(entry), *history.deletions_by_command(entry))
        self.set_time()
        return self.judge.rule_on_node(entry.obj) if writer and starts else []

    def record(self, entry: WriteRecord, writer: str) -> None:
        if kind_of(entry.obj) in objects.KINDS:
            if ruling := self.rule(entry, writer):
                self.judge.accept(ruling)
            self.set_time()
            self.judge.record(entry.obj, is_removal=entry.type == "DELETED")

    def _is_decided_by_unmoor(self, pod: JSON, writer: str) -> bool:
        """Without the webhook, nothing protects a node that a user or the cloud takes away."""
        if self._reviewed_at.get(uid_of(pod)) == self._truth.time_s():
            return True
        history = self._history
        return bool(writer and (history.voluntary_drain(pod, writer) or history.partial_drain(pod)))

    def set_time(self) -> None:
        self.judge.set_time(self._truth.now().timestamp())


class EvictionInvariant(WriteInvariant):
    """A row allows each eviction that ``COVERED`` lists under this name."""

    checked_kinds: tuple[str, ...] = ("Pod", "Node")
    checks_other_writers = True

    def __init__(self, history: CommandHistory, judge: ServerJudge, name: str) -> None:
        super().__init__(history)
        self.name, self._judge = name, judge

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        for ruling in filter(COVERED[self.name], self._judge.list_rulings(entry, writer)):
            yield Check.APPLIES if ruling.row else ruling.describe()
