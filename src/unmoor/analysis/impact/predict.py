"""Predicts the drains of the nodes in turn, and sums them up by workload."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from math import ceil
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.analysis.impact import findings, node_drain, timing
from unmoor.analysis.impact.controllers import DrainScenario, add_stand_in_nodes, finish_surge
from unmoor.analysis.impact.node_drain import GroupDrainer, PodFate
from unmoor.analysis.impact.placement import Placer
from unmoor.analysis.impact.projection import DrainProjection
from unmoor.analysis.impact.schema import (
    Harm,
    Impact,
    NodeDrainTime,
    NodeImpact,
    Outcome,
    Scope,
    Totals,
    WorkloadImpact,
    WorkloadProblem,
)
from unmoor.drain import pods
from unmoor.drain.clients import drainers
from unmoor.drain.facts.successor import Successors
from unmoor.model import names
from unmoor.model.core.meta import with_meta
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View


class WorkloadKey(NamedTuple):
    """It sorts by namespace and name."""

    namespace: str
    name: str
    kind: str

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"


class DrainOutcome(NamedTuple):
    """The drain of one node in one of the two cases."""

    fates: dict[WorkloadKey, list[PodFate]]
    problems: dict[WorkloadKey, list[WorkloadProblem]]

    @property
    def time(self) -> NodeDrainTime:
        if held := [str(n) for n, own in sorted(self.fates.items()) if any(f.hold for f in own)]:
            return NodeDrainTime(seconds=None, blocked_by=tuple(held))
        gone_s = (fate.gone_s for own in self.fates.values() for fate in own)
        return NodeDrainTime(seconds=ceil(max(gone_s, default=0)))


class NodePrediction(NamedTuple):
    """``ready`` has the ready pods of each of the node's workloads before the drain."""

    node: str
    ready: dict[WorkloadKey, int]
    without_unmoor: DrainOutcome
    with_unmoor: DrainOutcome


def predict(
    view: View, moment: Moment, scope: Scope, progress: Callable[[str], None] = lambda _: None
) -> Impact:
    """Predict the drains of nodes that the view has."""
    nodes: list[NodePrediction] = []
    for prediction in predict_nodes(view, moment, scope):
        nodes.append(prediction)
        progress(f"predicted the drains of {len(nodes):,} of {len(scope.nodes):,} nodes")
    return summarize(nodes, scope)


def predict_nodes(view: View, moment: Moment, scope: Scope) -> Iterator[NodePrediction]:
    source = view.freeze()
    projection, successors = DrainProjection(source), Successors(source, moment)
    placer, drainer = Placer(source, scope), GroupDrainer()
    timeouts = pods.get_stuck_timeouts(source)
    released = [pod for pod in source.all(PODS).values() if pod.is_released and not pod.is_deleting]
    for node in filter(None, map(source.node, scope.nodes)):
        # The drains take turns, so the surges that other nodes have begun are over by now.
        elsewhere = (pod.key for pod in released if pod.node_name != node.name)
        for pod in filter(None, map(projection.all(PODS).get, elsewhere)):
            finish_surge(projection, pod, moment)
        evicted = pods.filter_evictable(projection.pods_on(node.name), moment, timeouts)
        placements, cordoned = placer.place(node, evicted), _cordon(node, scope)
        scenario = DrainScenario(
            view=projection,
            source=source,
            moment=moment,
            successors=successors,
            node=cordoned,
            drainer=drainers.find_drainer(projection, cordoned),
            placements=placements,
            launch_s=timing.estimate_launch_s(source, node),
            scope=scope,
        )
        with projection.temporarily():
            projection.write(scenario.node)
            add_stand_in_nodes(scenario)
            prediction = _predict_node(drainer, scenario, evicted)
        yield prediction
        for pod in evicted:
            if target := placements[pod.uid].node:
                projection.write(replace(pod, spec=replace(pod.spec, node_name=target)))


def _cordon(node: Node, scope: Scope) -> Node:
    """The waits of an earlier drain are left out, and so is an opt-out that does not apply."""
    ignored = {names.WAITING_FOR, names.WEBHOOK} if scope.is_manual else {names.WAITING_FOR}
    kept = {key: value for key, value in node.metadata.annotations.items() if key not in ignored}
    return replace(with_meta(node, annotations=kept), spec=replace(node.spec, unschedulable=True))


def _predict_node(
    drainer: GroupDrainer, scenario: DrainScenario, evicted: Sequence[Pod]
) -> NodePrediction:
    view = scenario.view
    owners = {pod.uid: _name_workload(view, pod) for pod in evicted}
    drained = [drainer.drain(scenario, group) for group in node_drain.group_pods(view, evicted)]

    def sum_up(*, has_webhook: bool) -> DrainOutcome:
        fates = defaultdict[WorkloadKey, list[PodFate]](list)
        for without, protected in drained:
            for fate in protected if has_webhook else without:
                fates[owners[fate.pod.uid]].append(fate)
        problems = {
            name: findings.list_problems(scenario, own, has_webhook=has_webhook)
            for name, own in fates.items()
        }
        return DrainOutcome(fates, problems)

    samples = {owners[pod.uid]: pod for pod in evicted}
    ready = {name: node_drain.count_ready(scenario.source, pod) for name, pod in samples.items()}
    return NodePrediction(
        scenario.node.name, ready, sum_up(has_webhook=False), sum_up(has_webhook=True)
    )


def _name_workload(view: View, pod: Pod) -> WorkloadKey:
    if workload := node_drain.get_workload(view, pod):
        return WorkloadKey(workload.namespace, workload.name, workload.kind)
    owner = pod.metadata.declared_controller
    if owner is None:
        return WorkloadKey(pod.namespace, pod.name, "Pod")
    return WorkloadKey(pod.namespace, owner.name, owner.qualified_kind)


def summarize(predictions: Sequence[NodePrediction], scope: Scope) -> Impact:
    """The times of the nodes include the workloads of all namespaces."""
    by_workload = defaultdict[WorkloadKey, list[NodePrediction]](list)
    for prediction in predictions:
        for name in prediction.ready:
            if not scope.namespaces or name.namespace in scope.namespaces:
                by_workload[name].append(prediction)
    workloads = sorted(
        (_summarize_workload(name, own) for name, own in sorted(by_workload.items())), key=_rank
    )
    nodes = [_summarize_node(prediction) for prediction in predictions]
    return Impact(
        without_unmoor=_total(
            [w.without_unmoor for w in workloads], {n.name: n.without_unmoor for n in nodes}, scope
        ),
        with_unmoor=_total(
            [w.with_unmoor for w in workloads], {n.name: n.with_unmoor for n in nodes}, scope
        ),
        limit_seconds=scope.limit_s,
        workloads=tuple(workloads),
        nodes=tuple(nodes),
    )


def _summarize_workload(name: WorkloadKey, nodes: Sequence[NodePrediction]) -> WorkloadImpact:
    ready = nodes[0].ready[name]
    return WorkloadImpact(
        kind=name.kind,
        namespace=name.namespace,
        name=name.name,
        ready=ready,
        without_unmoor=merge_outcomes(name, ready, (node.without_unmoor for node in nodes)),
        with_unmoor=merge_outcomes(name, ready, (node.with_unmoor for node in nodes)),
    )


def merge_outcomes(name: WorkloadKey, ready: int, drains: Iterable[DrainOutcome]) -> Outcome:
    def count_fewest(drain: DrainOutcome) -> int:
        return min([ready, *(fate.ready_after for fate in drain.fates[name] if not fate.hold)])

    worst_first = sorted(drains, key=count_fewest)
    by_harm = defaultdict[Harm, list[WorkloadProblem]](list)
    for problem in (problem for drain in worst_first for problem in drain.problems[name]):
        by_harm[problem.harm].append(problem)
    if Harm.DOWN in by_harm:
        by_harm.pop(Harm.DEGRADED, None)
    problems = (
        replace(found[0], nodes=tuple(node for problem in found for node in problem.nodes))
        for found in by_harm.values()
    )
    return Outcome(
        fewest_ready=count_fewest(worst_first[0]),
        problems=tuple(sorted(problems, key=lambda problem: problem.harm.rank)),
    )


def _rank(workload: WorkloadImpact) -> tuple[int, int, int]:
    """Of equal harms, the one that unmoor leaves comes first, and then the larger workload."""
    outcomes = (workload.without_unmoor, workload.with_unmoor)
    ranks = [o.problems[0].harm.rank if o.problems else len(Harm) for o in outcomes]
    return min(ranks), ranks[1], -workload.ready


def _summarize_node(prediction: NodePrediction) -> NodeImpact:
    evicted = [fate.pod for own in prediction.with_unmoor.fates.values() for fate in own]
    return NodeImpact(
        name=prediction.node,
        pods=len(evicted),
        longest_grace_seconds=max((pod.grace_s for pod in evicted), default=0),
        without_unmoor=prediction.without_unmoor.time,
        with_unmoor=prediction.with_unmoor.time,
    )


def _total(outcomes: Sequence[Outcome], times: dict[str, NodeDrainTime], scope: Scope) -> Totals:
    finished = {name: time.seconds for name, time in times.items() if time.seconds is not None}
    limit_s = scope.limit_s
    return Totals(
        down=sum(outcome.has(Harm.DOWN) for outcome in outcomes),
        blocking=sum(outcome.has(Harm.BLOCKED) for outcome in outcomes),
        seconds=sum(finished.values()),
        blocked_nodes=tuple(name for name in times if name not in finished),
        nodes_over_limit=tuple(n for n, s in finished.items() if limit_s and s > limit_s),
    )
