"""Warns each workload that keeps a due node in its own namespace, and counts those nodes.

The event goes on the workload and on its blocking pods, where ``kubectl describe`` shows it to a
team that cannot read nodes.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from math import inf
from typing import NamedTuple

from unmoor.drain.deadlines import rollout_deadline
from unmoor.drain.evictions.move_records import find_workload
from unmoor.model.core.meta import Ref
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import object_ref
from unmoor.model.message import join_clauses
from unmoor.model.moment import MINUTE, Moment, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.blockers import BlockingPod, list_blockers
from unmoor.policy.forecast.node_holds import NodeHolds
from unmoor.steps.effects import MetricSample, Publish
from unmoor.steps.step import Step
from unmoor.steps.verdict import Reason

EVENT = "BlocksNodeReplacement"
METRIC = "deprovisioning_workload_blocked_nodes"
MAX_PODS_PER_WORKLOAD = 20
MAX_EVENTS_PER_PASS = 200
MIN_INTERVAL_S = 5 * MINUTE
"""A workload is warned at most this often, unless another kind of deadline applies to it."""
REPEAT_INTERVAL_S = 30 * MINUTE
"""The API server deletes an event after an hour, so an unchanged one is repeated."""


class SentWarning(NamedTuple):
    """The events that a workload last got, and the monotonic time of that."""

    at: float = -inf
    limited_by: str = ""
    events: tuple[Publish, ...] = ()

    def covers(self, new: SentWarning) -> bool:
        interval_s = REPEAT_INTERVAL_S if new.events == self.events else MIN_INTERVAL_S
        return new.limited_by == self.limited_by and new.at < self.at + interval_s


type SentWarnings = Mapping[str, SentWarning]
"""The last warning of each workload, by name."""


def report(
    ctx: DisruptionContext, held: Iterable[NodeHolds], sent: SentWarnings
) -> Step[SentWarnings]:
    view, moment = ctx.view, ctx.moment
    # unmoor does not replace a node that it only observes, so there is nothing to announce.
    own = (node for node in held if all(h.reason is not Reason.OBSERVED for h in node.holds))
    blockers = list_blockers(ctx, own)
    # A PDB stops blocking for a moment whenever one of its pods moves, which must not reset this.
    recent = {
        name: last for name, last in sent.items() if moment.mono < last.at + REPEAT_INTERVAL_S
    }
    events: list[Publish] = []
    for name in sorted(blockers, key=lambda name: sent.get(name, SentWarning()).at):
        warning = _build_warning(view, blockers[name], moment)
        if len(events) < MAX_EVENTS_PER_PASS and not sent.get(name, SentWarning()).covers(warning):
            events += warning.events
            recent[name] = warning
    return Step(tuple(events), recent, metrics=tuple(_list_gauges(blockers.values())))


def _build_warning(view: View, blocking: Sequence[BlockingPod], moment: Moment) -> SentWarning:
    first, *others = blocking
    messages = {object_ref(b.pod): _describe(view, b) for b in blocking[:MAX_PODS_PER_WORKLOAD]}
    if owner := find_workload(view, first.pod):
        ref = Ref(owner.kind, owner.name, first.pod.namespace, owner.uid)
        more = f"this workload has {pluralize(len(others), 'more blocking pod')}" if others else ""
        messages[ref] = join_clauses(_describe(view, first), more)
    events = (
        Publish(regarding=ref, reason=EVENT, message=message, is_warning=True)
        for ref, message in messages.items()
    )
    return SentWarning(moment.mono, first.limited_by, tuple(events))


def _describe(view: View, blocking: BlockingPod) -> str:
    hold = blocking.hold
    node = view.node(name := blocking.pod.node_name)
    deadline = rollout_deadline.get_deadline(view, node) if node else None
    when = f" by {rfc3339(deadline)}" if deadline else ""
    due = f"node {name} is due for replacement{when} ({blocking.method})"
    if blocking.has_given_way:
        return f"{due}, so {hold.cause}; unmoor moves the pod as soon as it is the node's turn"
    if blocking.limited_by:  # The hold's note has the time.
        end = "unmoor then moves the pod"
    elif hold.until:
        end = f"unmoor waits until {rfc3339(hold.until)}, and then moves the pod"
    else:  # The note already says why a rollout's deadline does not end it.
        end = "" if deadline and hold.outlasts_deadline else "no deadline ends this wait"
    return join_clauses(f"{due}, but {hold.full_cause}", end, hold.remedy)


def _list_gauges(blockers: Iterable[Sequence[BlockingPod]]) -> Iterator[MetricSample]:
    # This drops the series of the namespaces that no longer block a node.
    yield MetricSample(METRIC, value=None)
    pods = (b.pod for blocking in blockers for b in blocking if not b.has_given_way)
    kept = {(pod.namespace, pod.node_name) for pod in pods}
    for namespace, count in sorted(Counter(namespace for namespace, _ in kept).items()):
        yield MetricSample(METRIC, {"workload_namespace": namespace}, count)
