"""The score plugins of kube-scheduler's default profile, as of Kubernetes 1.36.

Each score is an integer from 0 to 100, and their sum by ``WEIGHTS`` decides. An e2e test compares
them with a real kube-scheduler. ImageLocality is omitted, since simulated nodes have no images.

The functions score many nodes at once. The bin packer, the drain prediction and the simulated
scheduler all use them.
"""

import math
from collections.abc import Mapping, Sequence
from enum import StrEnum
from functools import reduce
from operator import add

import numpy as np
from numpy.typing import NDArray

from unmoor.model.config.settings import MOST_ALLOCATED
from unmoor.model.resources import CPU, MEMORY, Resources

type Scores = NDArray[np.float64]
"""One whole number per node. Floats cannot overflow, and are exact up to 64 TiB of memory."""
type Sizes = NDArray[np.float64]
"""A row of cpu and a row of memory, with one column per node or a single column for a pod."""
MAX_NODE_SCORE = 100.0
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


def to_sizes(*parts: Resources) -> Sizes:
    """Return the ``Sizes`` of one node or pod, stacked for each of these amounts."""
    amounts = [part.get(name, 0) for part in parts for name in (CPU, MEMORY)]
    return np.array(amounts, dtype=np.float64).reshape(-1, 2, 1)


def score_resources(nodes: Sizes, pod: Sizes, strategy: str) -> dict[ScorePlugin, Scores]:
    """Score by cpu and memory, with this scoring strategy of NodeResourcesFit.

    Both arguments stack the requests and the requests with defaults. ``nodes`` then has the
    allocatable.
    """
    fit = most_allocated if strategy == MOST_ALLOCATED else least_allocated
    return {
        ScorePlugin.FIT: fit(nodes[1] + pod[1], nodes[2]),
        ScorePlugin.BALANCED: balanced_allocation(nodes[0], pod[0], nodes[2]),
    }


def least_allocated(requested: Sizes, allocatable: Sizes) -> Scores:
    """Score the average free share of the resources that a node has."""
    return _average_share(np.maximum(allocatable - requested, 0.0), allocatable)


def most_allocated(requested: Sizes, allocatable: Sizes) -> Scores:
    """Score the average used share of the resources that a node has."""
    return _average_share(np.minimum(requested, allocatable), allocatable)


def _average_share(amounts: Sizes, allocatable: Sizes) -> Scores:
    shares = np.floor(amounts * MAX_NODE_SCORE / np.maximum(allocatable, 1.0))
    scores: Scores = np.floor((shares[0] + shares[1]) / (1.0 + _has_both(allocatable)))
    return scores


def balanced_allocation(requested: Sizes, pod: Sizes, allocatable: Sizes) -> Scores:
    """Score how much the pod evens out cpu and memory usage; 75 means no change.

    ``requested`` excludes the pod. A pod that requests neither resource scores 0.
    """
    if not (pod.item(0) or pod.item(1)):
        return np.zeros(requested.shape[1])
    total = np.maximum(allocatable, 1.0)
    gain = _evenness((requested + pod) / total) - _evenness(requested / total)
    return np.floor(gain * (0.5 * _has_both(allocatable))) + 0.75 * MAX_NODE_SCORE


def _has_both(allocatable: Sizes) -> NDArray[np.bool_] | bool:
    """Return which nodes have both cpu and memory, or just True if all do, which is faster."""
    return allocatable.item(allocatable.argmin()) > 0 or np.asarray((allocatable > 0).all(axis=0))


def _evenness(shares: Sizes) -> Scores:
    """Score how close the used shares of cpu and memory are, from their standard deviation."""
    used = np.minimum(shares, 1.0)
    # The standard deviation of two values is half of their difference.
    scores: Scores = np.floor((1.0 - np.abs(used[0] - used[1]) * 0.5) * MAX_NODE_SCORE)
    return scores


def raw_spread_score(pods: Scores, max_skew: int, domains: int) -> Scores:
    """Return one constraint's part of the raw score, from the ``pods`` in each node's domain."""
    # As in kube-scheduler, a pod weighs more where there are more domains. The 2 keeps that
    # weight positive, and a larger maxSkew makes the differences between nodes count less.
    return pods * math.log(domains + 2) + (max_skew - 1.0)


def normalize_spread(raw_scores: Scores) -> Scores:
    """Round the sums of ``raw_spread_score`` and normalize them; the lowest is best."""
    raw = np.rint(raw_scores)
    lowest, highest = raw.item(raw.argmin()), raw.item(raw.argmax())
    if not highest:
        return raw + MAX_NODE_SCORE
    scores: Scores = np.floor(MAX_NODE_SCORE * (highest + lowest - raw) / highest)
    return scores


def normalize_min_max(values: Scores) -> Scores:
    """Scale the minimum to 0 and the maximum to 100; all 0 if they are equal."""
    lowest, highest = float(values.min()), float(values.max())
    return np.floor(MAX_NODE_SCORE * ((values - lowest) / (highest - lowest or 1.0)))


def normalize(values: Scores) -> Scores:
    """Scale to percent of the maximum; all 0 if it is 0."""
    return np.floor(values * MAX_NODE_SCORE / (values.item(values.argmax()) or math.inf))


def normalize_reverse(values: Scores) -> Scores:
    """Scale zero to 100 and the maximum to 0."""
    return MAX_NODE_SCORE - normalize(values)


def weighted_totals(scores: Mapping[ScorePlugin, Scores]) -> Scores:
    return reduce(add, [WEIGHTS[plugin] * values for plugin, values in scores.items()])


def list_best(names: Sequence[str], scores: Mapping[ScorePlugin, Scores]) -> list[str]:
    """Return the names with the highest weighted sum, in order."""
    totals = weighted_totals(scores)
    return [names[index] for index in (totals == totals.max()).nonzero()[0].tolist()]


def select_best(names: Sequence[str], scores: Mapping[ScorePlugin, Scores]) -> str:
    """Return the name with the highest weighted sum; ties go to the first by name."""
    return min(list_best(names, scores))
