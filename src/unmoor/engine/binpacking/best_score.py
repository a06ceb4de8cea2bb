"""Chooses existing nodes by kube-scheduler's scores, as an alternative to first fit.

It passes the bin packer's arrays to the plugins that apply to every pod: the two resource scores,
and the default spreading of an owner's pods. As elsewhere in the bin packer, a pod's own
preferences are requirements that are dropped one by one if it does not fit.
"""

from collections.abc import Iterable, Mapping
from hashlib import sha256
from math import inf
from typing import Self

import numpy as np

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.existing_nodes import ExistingNodes
from unmoor.engine.binpacking.first_fit import NO_NODE
from unmoor.engine.binpacking.instance_types import Counts
from unmoor.engine.binpacking.scheduler import BinPacker
from unmoor.engine.binpacking.topology_filter import TopologyFilter
from unmoor.engine.kube_scheduler import score
from unmoor.engine.kube_scheduler.schedule_one import (
    DEFAULT_SPREAD_CONSTRAINTS,
    get_default_constraints,
)
from unmoor.engine.kube_scheduler.score import ScorePlugin, Scores, Sizes
from unmoor.engine.pods.pod_info import PodInfo, build_spread
from unmoor.engine.pods.size_class import size_class
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import STATEFUL_SETS
from unmoor.model.state.scoring import get_scoring

MIN_NODES_TO_CACHE = 200
"""Scoring fewer nodes than this is faster than updating cached scores."""
MAX_CACHED_SIZES = 200


class BestScore:
    """Orders the pods of a simulation as a drain evicts them, and chooses their nodes."""

    def __init__(self, packer: BinPacker) -> None:
        self._packer = packer
        self._sizes: dict[int, tuple[Sizes, Sizes]] = {}
        self._existing: ExistingNodes | None = None

    def begin(
        self, batches: Mapping[str, int], seed: int = 0, shuffled: Iterable[Pod] = ()
    ) -> Self:
        """``batches`` is keyed by owner UID. Each ``seed`` reorders equal ``shuffled`` pods."""
        existing, tracker = self._packer.existing, self._packer.tracker
        if existing is not self._existing:
            self._existing, self._scoring = existing, get_scoring(self._packer.state.view)
            self._bound: dict[str, list[int] | None] = {}
            self._spreads = [
                (domains := tracker.domains(key), max_skew, existing.domain_ids(domains) + 1)
                for key, max_skew in DEFAULT_SPREAD_CONSTRAINTS
            ]
            """Each default constraint with the domain of each node, 0 if it lacks the label."""
        self._batches, self._nodes = batches, existing.get_sizes()
        # Only the order of the names counts, so that an anonymized dump gives the same plan.
        keys = enumerate(sorted(pod.key for pod in shuffled))
        self._ties = {key: sha256(f"{seed}/{rank}".encode()).digest() for rank, key in keys}
        self._siblings: dict[str, list[int]] = {}
        self._chosen: list[int] = []
        self._by_size: dict[bytes, tuple[int, Scores]] = {}
        """The resource scores of all nodes, and how many ``_chosen`` entries they reflect."""
        return self

    def queue_key(self, pod: Pod, pod_info: PodInfo) -> tuple[object, ...]:
        """Sort by batch and size; StatefulSet pods last among equals, as they return later."""
        owner, key = pod.metadata.controller, pod.key
        batch = self._batches.get(owner.uid, inf) if owner is not None else inf
        is_stateful = owner is not None and owner.qualified_kind == STATEFUL_SETS.kind
        tie = self._ties.get(key, b"")
        return (batch, -size_class(pod, pod_info.requests), is_stateful, tie, key)

    def choose(self, pod_class: EquivalenceClass, pod: Pod, topology: TopologyFilter) -> int:
        """Return the index of the node that kube-scheduler would choose, or NO_NODE."""
        if not len(indices := self._packer.first_fit.find_all(pod_class, topology)):
            return NO_NODE
        (incoming, bound), siblings = self._get_sizes(pod_class), self._get_siblings(pod)
        totals = self._score(incoming, siblings, indices) if len(indices) > 1 else np.zeros(1)
        for _ in range(len(indices)):
            index = indices.item(best := totals.argmax())
            if self._packer.existing.can_reserve(index, pod_class):
                self._nodes[:2, :, index : index + 1] += bound
                self._chosen.append(index)
                if siblings is not None:
                    siblings.append(index)
                return index
            totals[best] = -inf
        return NO_NODE

    def _score(self, size: Sizes, siblings: list[int] | None, indices: Counts) -> Scores:
        if len(indices) < MIN_NODES_TO_CACHE:
            totals = self._score_resources(self._nodes.take(indices, axis=2), size)
        else:
            totals = self._get_resource_scores(size)[indices]
        if siblings is not None:
            raw, occupied = np.zeros(len(indices)), np.array(siblings, dtype=np.int64)
            for label, max_skew, by_node in self._spreads:
                domains, is_host = by_node[indices], label.key == names.HOSTNAME
                count = len(domains) if is_host else int(np.count_nonzero(np.bincount(domains)))
                pods = np.bincount(by_node[occupied], minlength=len(label) + 1).astype(np.float64)
                by_domain = score.raw_spread_score(pods, max_skew, count)
                by_domain[0] = 0
                raw += by_domain[domains]
            totals += score.WEIGHTS[ScorePlugin.SPREAD] * score.normalize_spread(raw)
        return totals

    def _get_resource_scores(self, size: Sizes) -> Scores:
        if (key := size.tobytes()) not in self._by_size:
            if len(self._by_size) >= MAX_CACHED_SIZES:
                self._by_size.clear()
            self._by_size[key] = len(self._chosen), self._score_resources(self._nodes, size)
        seen, totals = self._by_size[key]
        if changed := self._chosen[seen:]:
            totals[changed] = self._score_resources(self._nodes.take(changed, axis=2), size)
            self._by_size[key] = len(self._chosen), totals
        return totals

    def _get_sizes(self, pod_class: EquivalenceClass) -> tuple[Sizes, Sizes]:
        """Return the class's sizes while it is scored, and once it is bound."""
        if pod_class.number not in self._sizes:
            info, usage = pod_class.pod_info, self._packer.usage_cache
            self._sizes[pod_class.number] = (
                score.to_sizes(info.requests, usage.incoming_requests(info.pod)),
                score.to_sizes(info.requests, usage.scoring_requests(info.pod)),
            )
        return self._sizes[pod_class.number]

    def _get_siblings(self, pod: Pod) -> list[int] | None:
        """Return the node of each pod that default spreading counts; None if it does not apply."""
        owner, packer = pod.metadata.controller, self._packer
        if owner is None or pod.spec.topology_spread_constraints:
            return None
        if owner.uid not in self._bound:
            self._bound[owner.uid] = None
            if constraints := get_default_constraints(pod, packer.state.view):
                spread = build_spread(pod, constraints[0])
                self._bound[owner.uid] = packer.tracker.locate_pods(spread).tolist()
        if owner.uid not in self._siblings and (bound := self._bound[owner.uid]) is not None:
            self._siblings[owner.uid] = [i for i in bound if i not in packer.existing.removed]
        return self._siblings.get(owner.uid)

    def _score_resources(self, nodes: Sizes, pod: Sizes) -> Scores:
        return score.weighted_totals(score.score_resources(nodes, pod, self._scoring))
