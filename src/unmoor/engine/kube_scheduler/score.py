"""The score plugins of kube-scheduler's default profile, as of Kubernetes 1.36.

Each score is an integer from 0 to 100, and their sum by ``WEIGHTS`` decides. An e2e test compares
them with a real kube-scheduler. ImageLocality is omitted, since simulated nodes have no images.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from typing import TypeAlias

import msgspec

from unmoor.engine.pods.requests import pod_requests
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import Container, ResourceRequirements
from unmoor.model.resources import CPU, MEMORY, Resources

Scores: TypeAlias = Sequence[int]
"""One score per node, in node order."""
MAX_NODE_SCORE = 100
_NO_REQUESTS: Resources = {}
SCORED_RESOURCES: tuple[str, ...] = (CPU, MEMORY)
DEFAULT_REQUESTS: dict[str, str] = {CPU: "100m", MEMORY: "200Mi"}
"""Substituted for a container's missing requests, in LeastAllocated only."""
HARD_AFFINITY_WEIGHT = 1
"""The score weight of a bound pod's required affinity term that selects the incoming pod."""


class ScorePlugin(StrEnum):
    """kube-scheduler's score plugins."""

    FIT = "NodeResourcesFit"
    BALANCED = "NodeResourcesBalancedAllocation"
    SPREAD = "PodTopologySpread"
    POD_AFFINITY = "InterPodAffinity"
    NODE_AFFINITY = "NodeAffinity"
    TAINTS = "TaintToleration"


WEIGHTS: dict[ScorePlugin, int] = {
    ScorePlugin.FIT: 1,
    ScorePlugin.BALANCED: 1,
    ScorePlugin.SPREAD: 2,
    ScorePlugin.POD_AFFINITY: 2,
    ScorePlugin.NODE_AFFINITY: 2,
    ScorePlugin.TAINTS: 3,
}


def incoming_pod_requests(pod: Pod) -> dict[str, int]:
    """Return an incoming pod's requests for LeastAllocated. Raises QuantityError.

    As in kube-scheduler, pod-level resources are ignored.
    """
    spec = msgspec.structs.replace(pod.spec, resources=None)
    return _requests_with_defaults(msgspec.structs.replace(pod, spec=spec), SCORED_RESOURCES)


def bound_pod_requests(pod: Pod) -> dict[str, int]:
    """Return a bound pod's requests for LeastAllocated. Raises QuantityError.

    With pod-level resources, defaults apply only to resources that the pod does not request at all.
    """
    pod_level = pod.spec.resources
    if pod_level is None or not (pod_level.requests or pod_level.limits):
        return _requests_with_defaults(pod, SCORED_RESOURCES)
    requests = pod_requests(pod)
    return _requests_with_defaults(
        pod, [name for name in SCORED_RESOURCES if not requests.get(name)]
    )


def _requests_with_defaults(pod: Pod, defaulted: Iterable[str]) -> dict[str, int]:
    spec = msgspec.structs.replace(
        pod.spec,
        containers=tuple(_apply_defaults(c, defaulted) for c in pod.spec.containers),
        init_containers=tuple(_apply_defaults(c, defaulted) for c in pod.spec.init_containers),
    )
    return pod_requests(msgspec.structs.replace(pod, spec=spec))


def _apply_defaults(container: Container, defaulted: Iterable[str]) -> Container:
    declared = container.resources
    added = {
        name: DEFAULT_REQUESTS[name]
        for name in defaulted
        if name not in declared.requests and name not in declared.limits
    }
    if not added:
        return container
    merged = ResourceRequirements(requests={**declared.requests, **added}, limits=declared.limits)
    return msgspec.structs.replace(container, resources=merged)


def least_allocated(
    requested: Resources, allocatable: Resources, pod_requests: Resources = _NO_REQUESTS
) -> int:
    """Score the average free share of cpu and memory after adding ``pod_requests``."""
    shares = count = 0
    for name in SCORED_RESOURCES:
        total = allocatable.get(name, 0)
        if total > 0:
            free = total - requested.get(name, 0) - pod_requests.get(name, 0)
            shares += free * MAX_NODE_SCORE // total if free > 0 else 0
            count += 1
    return shares // count if count else 0


def balanced_allocation(
    requested: Resources, pod_requests: Resources, allocatable: Resources
) -> int:
    """Score how much the pod evens out cpu and memory usage; 75 means no change.

    ``requested`` excludes the pod. A pod that requests neither resource scores 0.
    """
    pod_cpu, pod_memory = pod_requests.get(CPU, 0), pod_requests.get(MEMORY, 0)
    if not (pod_cpu or pod_memory):
        return 0
    cpu, memory = allocatable.get(CPU, 0), allocatable.get(MEMORY, 0)
    gain = 0
    if cpu > 0 and memory > 0:
        used_cpu, used_memory = requested.get(CPU, 0), requested.get(MEMORY, 0)
        after = _evenness((used_cpu + pod_cpu) / cpu, (used_memory + pod_memory) / memory)
        gain = after - _evenness(used_cpu / cpu, used_memory / memory)
    return MAX_NODE_SCORE // 2 + (MAX_NODE_SCORE // 2 + gain) // 2


def _evenness(cpu: float, memory: float) -> int:
    """Score how close the used shares of cpu and memory are, from their standard deviation."""
    if cpu > 1.0 or memory > 1.0:
        cpu, memory = min(cpu, 1.0), min(memory, 1.0)
    return int((1.0 - abs(cpu - memory) / 2) * MAX_NODE_SCORE)


def spread_weight(domains: int) -> float:
    """Return the weight of one pod in the spread score; it grows with the number of domains."""
    return math.log(domains + 2)


def raw_spread_score(counts: Sequence[tuple[int, int, float]]) -> int:
    """Return a node's raw score from each constraint's (pods in domain, maxSkew, weight)."""
    return round(sum(pods * weight + (max_skew - 1) for pods, max_skew, weight in counts))


def normalize_spread(raw_scores: Sequence[int | None]) -> list[int]:
    """Normalize raw spread scores, lowest best; None (a node without the label) scores 0."""
    present = [value for value in raw_scores if value is not None]
    if not present:
        return [0] * len(raw_scores)
    lowest, highest = min(present), max(present)
    if highest == 0:
        return [0 if value is None else MAX_NODE_SCORE for value in raw_scores]
    return [
        0 if value is None else MAX_NODE_SCORE * (highest + lowest - value) // highest
        for value in raw_scores
    ]


def normalize_min_max(values: Scores) -> list[int]:
    """Scale the minimum to 0 and the maximum to 100; all 0 if they are equal."""
    lowest, highest = min(values), max(values)
    if highest == lowest:
        return [0] * len(values)
    return [int(MAX_NODE_SCORE * ((value - lowest) / (highest - lowest))) for value in values]


def normalize(values: Scores) -> list[int]:
    """Scale to percent of the maximum; all 0 if it is 0."""
    highest = max(values)
    return [value * MAX_NODE_SCORE // highest for value in values] if highest else [0] * len(values)


def normalize_reverse(values: Scores) -> list[int]:
    """Scale zero to 100 and the maximum to 0."""
    return [MAX_NODE_SCORE - value for value in normalize(values)]


def weighted_totals(nodes: int, scores: Mapping[ScorePlugin, Scores]) -> list[int]:
    totals = [0] * nodes
    for plugin, values in scores.items():
        if any(values):
            weight = WEIGHTS[plugin]
            totals = [total + weight * value for total, value in zip(totals, values, strict=True)]
    return totals


def select_best(names: Sequence[str], scores: Mapping[ScorePlugin, Scores]) -> str:
    """Return the name with the highest weighted sum; ties go to the first by name."""
    totals = weighted_totals(len(names), scores)
    highest = max(totals)
    return min(name for name, total in zip(names, totals, strict=True) if total == highest)
