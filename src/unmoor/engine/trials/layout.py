"""Tracks where the pods are during a trial, and predicts the choices of kube-scheduler."""

from collections.abc import Iterable, Sequence
from math import inf

import numpy as np

from unmoor.engine.binpacking.instance_types import Counts, Flags
from unmoor.engine.kube_scheduler import score
from unmoor.engine.kube_scheduler.schedule_one import DEFAULT_SPREAD_CONSTRAINTS
from unmoor.engine.trials.problem import Replicas, TrialPod, TrialProblem
from unmoor.model import names
from unmoor.model.checkpoints import checkpoint

DEFAULT_SKEWS = dict(DEFAULT_SPREAD_CONSTRAINTS)


class Layout:
    """The existing nodes, followed by a new one for each of the offerings in ``launched``."""

    def __init__(self, problem: TrialProblem, removed: Sequence[int]) -> None:
        self._problem, nodes = problem, problem.nodes
        self.free, self.zones, self.is_spot = nodes.free.copy(), nodes.zones, nodes.is_spot
        self._allocatable = nodes.allocatable
        self.existing = len(nodes.zones)
        self.is_open = np.ones(self.existing, dtype=bool)
        self.is_open[[*removed]] = False
        self.launched: list[int] = []
        self._changes: dict[str, list[tuple[int, int]]] = {}
        """The nodes that have lost (-1) or gained (1) a pod, by owner."""

    def launch(self, offering: int) -> int:
        """Add an empty node, and return its index."""
        new, own = self._problem.offerings, slice(offering, offering + 1)
        self.free = np.concatenate((self.free, new.free[:, own]), axis=1)
        self._allocatable = np.concatenate((self._allocatable, new.allocatable[:, own]), axis=1)
        self.zones = np.concatenate((self.zones, new.zones[own]))
        self.is_spot = np.concatenate((self.is_spot, new.is_spot[own]))
        self.is_open = np.concatenate((self.is_open, [True]))
        self.launched.append(offering)
        return len(self.zones) - 1

    def evict(self, pods: Iterable[TrialPod]) -> None:
        for _, replicas, node in pods:
            self.free[:, node] += replicas.requests
            self._changes.setdefault(replicas.owner, []).append((node, -1))

    def bind(self, replicas: Replicas, node: int) -> None:
        checkpoint()
        self.free[:, node] -= replicas.requests
        self._changes[replicas.owner].append((node, 1))

    def count_siblings(self, replicas: Replicas) -> tuple[Counts, Counts]:
        """Return the number of the owner's pods on each node, and in each zone."""
        by_node, by_zone = np.zeros(len(self.zones), np.int64), replicas.by_zone.copy()
        by_node[: self.existing] = replicas.by_node
        for node, change in self._changes[replicas.owner]:
            by_node[node] += change
            by_zone[self.zones[node]] += change
        return by_node, by_zone

    def filter_nodes(self, replicas: Replicas, by_node: Counts, zones: Flags) -> Flags:
        """Return the nodes in these zones that would take the pod if they had room."""
        allowed = replicas.nodes
        if self.launched:
            allowed = np.concatenate((allowed, replicas.offerings[self.launched]))
        allowed = allowed & self.is_open
        if zones is not replicas.zones:
            allowed &= zones[self.zones]
        if replicas.max_per_node < inf:
            allowed &= by_node < replicas.max_per_node
        return allowed

    def find_room(self, replicas: Replicas, allowed: Flags) -> Counts:
        return (allowed & (self.free >= replicas.requests[:, None]).all(axis=0)).nonzero()[0]

    def schedule(self, pods: Sequence[TrialPod]) -> bool:
        """Move each pod to the node with the best score. Return whether all of them find one."""
        self.evict(pods)
        for _, replicas, _ in sorted(pods, key=lambda p: (p.move.batch, -p.replicas.size_class)):
            by_node, by_zone = self.count_siblings(replicas)
            allowed = self.filter_nodes(replicas, by_node, filter_zones(replicas, by_zone))
            if not len(nodes := self.find_room(replicas, allowed)):
                return False
            best = self._select_best(replicas, nodes, by_node, by_zone) if len(nodes) > 1 else 0
            self.bind(replicas, nodes.item(best))
        return True

    def _select_best(self, pod: Replicas, nodes: Counts, by_node: Counts, by_zone: Counts) -> int:
        allocatable, requests = self._allocatable[:2].take(nodes, axis=1), pod.requests[:2, None]
        used, zones = allocatable - self.free[:2].take(nodes, axis=1), self.zones[nodes]
        sizes = np.array((used, used, allocatable)), np.array((requests, requests))
        scores = score.score_resources(*sizes, self._problem.scoring)
        if pod.max_skew == inf:
            on_node, in_zone = np.array((by_node[nodes], by_zone[zones]), dtype=np.float64)
            spread = score.raw_spread_score(on_node, DEFAULT_SKEWS[names.HOSTNAME], len(nodes))
            zone_count = len(set(zones.tolist()))
            spread += score.raw_spread_score(in_zone, DEFAULT_SKEWS[names.ZONE], zone_count)
            scores[score.ScorePlugin.SPREAD] = score.normalize_spread(spread)
        return int(score.weighted_totals(scores).argmax())


def filter_zones(replicas: Replicas, by_zone: Counts) -> Flags:
    """Return the zones that keep the pod's skew, and do not have all its workload's other pods."""
    zones, counts, before = replicas.zones, by_zone.tolist(), replicas.by_zone.tolist()
    if replicas.max_skew < inf:
        zones = zones & (by_zone < by_zone[zones].min(initial=max(counts)) + replicas.max_skew)
    if max(before) <= max(counts) == sum(before) - 1 and (others := zones & (by_zone == 0)).any():
        zones = others
    return zones
