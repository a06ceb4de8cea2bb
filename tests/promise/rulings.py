"""Feeds the judge of ``tests.invariants`` with the changes of one run."""

from collections import defaultdict
from typing import NamedTuple

from tests.invariants.ground_truth import InvariantTolerances, has_condition, is_deleting, uid_of
from tests.invariants.judge.objects import KINDS
from tests.invariants.judge.table import Judge
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME

SIMULATED_LATENCY_S = 0.6
"""No simulated watch is delayed, but a pass over the cluster takes up to half a second."""
REAL_LATENCY_S = 5.0
MANUAL_DRAIN = "unmoor drain"
"""The kind of a change that stands for the start of that command."""


class Change(NamedTuple):
    version: int
    at: float
    kind: str
    body: dict
    is_removal: bool = False


class Finding(NamedTuple):
    """A ruling on one pod. ``row`` is None if no row allows its loss."""

    row: str | None
    text: str
    """Why the row lets the workload fall below its floor, or else why no row applies."""
    is_eviction: bool = True


class RunJudge:
    """``findings`` has the rulings by the resourceVersion of the write that took the pods."""

    def __init__(self, latency_s, *, has_webhook):
        tolerances = InvariantTolerances(
            watch_lag_s=latency_s, staleness_s=latency_s, may_refuse_surges=False
        )
        self.judge = Judge(tolerances, has_webhook=has_webhook)
        self.findings = defaultdict(list)

    def apply(self, change):
        judge, body = self.judge, change.body
        judge.set_time(max(change.at, judge.objects.now_s))
        if change.kind == MANUAL_DRAIN:
            judge.record_manual_drain(body["metadata"]["name"], body["deadline_s"])
            return
        rulings, is_eviction = [], has_condition(body, "DisruptionTarget")
        if change.kind == "Node":
            rulings = judge.rule_on_node(body, is_removal=change.is_removal)
        elif change.kind == "Pod" and (change.is_removal or is_deleting(body)):
            old = judge.objects.get_by_uid(uid_of(body))
            if ruling := old and not is_deleting(old) and judge.rule(old):
                rulings = [ruling]
                if is_eviction or ruling.row:
                    judge.accept(ruling)
        for ruling in rulings:
            text = ruling.cause if ruling.row else ruling.describe()
            self.findings[change.version].append(Finding(ruling.row, text, is_eviction))
        judge.record(body, is_removal=change.is_removal)


class LiveRulings(RunJudge):
    """Reads every write and every request for an eviction from a simulated server."""

    settle_s = 0.0

    def __init__(self, env, *, has_webhook):
        super().__init__(SIMULATED_LATENCY_S, has_webhook=has_webhook)
        self._now = env.clock.wall
        env.server.observers.append(self._record_write)
        env.server.webhooks.observers.append(self._record_request)

    def _record_write(self, resource, record):
        if resource.kind in KINDS:
            at, is_removal = self._now().timestamp(), record.type == "DELETED"
            self.apply(Change(record.version, at, resource.kind, record.obj, is_removal))

    def _record_request(self, ref):
        self.judge.set_time(self._now().timestamp())
        self.judge.record_request(ref.namespace, ref.name)

    def add(self, change):
        self.apply(change)

    def find(self, _run):
        return self.findings


class RecordedRulings:
    """Collects the changes that the watches of a real cluster deliver. They show no requests, so
    a patience counts from the cordon.
    """

    settle_s = 2 * REAL_LATENCY_S
    """The judge excuses the eviction of a pod that became ready more recently than this."""

    def __init__(self):
        self._changes = []

    def add(self, change):
        self._changes.append(change)

    def find(self, run):
        """Replay the run's changes in the order of their writes, which separate watches lose."""
        judge = RunJudge(REAL_LATENCY_S, has_webhook=run.actor == "webhook")
        own = (change for change in self._changes if _belongs_to(change, run.name))
        for change in sorted(own, key=lambda change: change.version):
            judge.apply(change)
        return judge.findings


def list_forbidden(findings):
    """Describe each eviction that no row allows."""
    found = (finding for rulings in findings.values() for finding in rulings)
    return [finding.text for finding in found if finding.is_eviction and finding.row is None]


def _belongs_to(change, run_name):
    meta = change.body["metadata"]
    scope = meta.get("namespace") or meta.get("labels", {}).get(names.NODE_POOL, run_name)
    return scope == run_name or meta["name"] == CONFIG_MAP_NAME
