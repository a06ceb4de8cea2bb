"""Counts the moved pods whose node only one NodeResourcesFit strategy would have chosen.

The pods that were created during a drain are taken off their nodes, and put back in the order of
their creation. That time is only known to the second. So one pod of each second is judged, and it
counts only if the result is the same whether it was the first of them or the last.
"""

from collections import Counter
from collections.abc import Sequence
from datetime import datetime
from itertools import groupby, islice

from msgspec.structs import replace

from unmoor.engine.kube_scheduler.cache import Cache
from unmoor.engine.kube_scheduler.filter import feasible_nodes
from unmoor.engine.kube_scheduler.schedule_one import score_nodes
from unmoor.engine.kube_scheduler.score import list_best
from unmoor.model.config.settings import LEAST_ALLOCATED, MOST_ALLOCATED, SCORING_STRATEGIES
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, ScoringEvidence
from unmoor.model.kinds import NODES
from unmoor.model.names import DEFAULT_SCHEDULER
from unmoor.model.state.snapshot import View

MAX_PODS = 30
MAX_NODES = 60
"""A sample is enough, since the best node of the cluster is also the best of a sample."""


def collect(view: View, command: Disruption) -> ScoringEvidence | None:
    """Return what the placements show, if anything. The command's drain must just have ended."""
    since = command.status.phase_since
    if view.settings.scheduler_scoring or since is None:
        return None
    since = since.replace(microsecond=0)
    owned = (pod for owner in command.moved for pod in view.pods_owned_by(owner.uid))
    new = (pod for pod in owned if pod.node_name and pod.created_at >= since)
    if not (moved := {pod.uid: pod.node_name for pod in islice(new, MAX_PODS)}):
        return None
    targets, reader = set(moved.values()), Cache(view)
    ready = (node for node in view.sorted(NODES) if _was_ready(node, since))
    sample = sorted(ready, key=lambda node: node.name not in targets)[:MAX_NODES]
    nodes = [reader.to_state_node(node) for node in sample]
    before = (replace(n, pods=tuple(p for p in n.pods if p.created_at < since)) for n in nodes)
    cache, counts = Cache.from_nodes(view, before, reader.usage), Counter[str]()
    later = (pod for node in nodes for pod in node.pods if pod.created_at >= since)
    for _, group in groupby(sorted(later, key=lambda p: p.created_at), lambda p: p.created_at):
        pods = list(group)
        counts[_judge_and_bind(cache, pods, [pod for pod in pods if pod.uid in moved])] += 1
    least, most = counts[LEAST_ALLOCATED], counts[MOST_ALLOCATED]
    return ScoringEvidence(least, most) if least or most else None


def _was_ready(node: Node, at: datetime) -> bool:
    ready = find_condition(node.status.conditions, "Ready")
    return ready is not None and ready.is_true and (ready.last_transition_time or at) <= at


def _judge_and_bind(cache: Cache, pods: Sequence[Pod], moved: Sequence[Pod]) -> str:
    decisive = ((pod, found) for pod in moved if (found := _find_strategy(cache, pod)))
    judged, strategy = next(decisive, (None, ""))
    for pod in sorted(pods, key=lambda pod: pod is judged):
        if pod is judged and _find_strategy(cache, pod) != strategy:
            strategy = ""
        cache.assume(pod.node_name, cache.get_pod_info(pod))
    return strategy


def _find_strategy(cache: Cache, pod: Pod) -> str:
    """Return the only strategy under which the pod's node is the best, or ""."""
    info, matching = cache.get_pod_info(pod), []
    is_default = pod.spec.scheduler_name in {"", DEFAULT_SCHEDULER}
    nodes = feasible_nodes(info, cache) if is_default else []
    if len(nodes) > 1:
        for strategy in SCORING_STRATEGIES:
            cache.scoring = strategy
            if pod.node_name in list_best([n.name for n in nodes], score_nodes(info, nodes, cache)):
                matching.append(strategy)
    return matching[0] if len(matching) == 1 else ""
