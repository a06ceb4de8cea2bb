"""Runs one trial: finds a place for each pod of some nodes."""

from collections import Counter
from collections.abc import Hashable, Sequence
from itertools import chain, groupby
from typing import NamedTuple

import numpy as np

from unmoor.engine.binpacking.instance_types import Costs, Counts, Flags
from unmoor.engine.trials.displacement import MovablePods
from unmoor.engine.trials.layout import Layout, filter_zones
from unmoor.engine.trials.problem import Replicas, TrialPod, TrialProblem
from unmoor.engine.trials.values import TINY, RoomValues, count_copies

SPOT_ONLY_SHARE = 0.3
"""This share of the trials keeps pods that may use spot off on-demand nodes."""
MAX_LAUNCHES_PER_NODE = 8
ROOM_WEIGHT = 0.5
"""Free room counts for this share of its value, because only some of it will ever be used."""
ON_DEMAND_PENALTY, NODE_NOISE, OFFERING_NOISE = 2.0, 0.5, 0.3


class Trial(NamedTuple):
    """The indices of the nodes to remove and the offerings to launch, and the pods that move only
    to make room.
    """

    removed: Sequence[int]
    launched: Sequence[int]
    displaced: Sequence[TrialPod]

    @property
    def key(self) -> Hashable:
        displaced = frozenset(pod.move.pod.key for pod in self.displaced)
        return frozenset(self.removed), tuple(sorted(self.launched)), displaced

    @property
    def nodes(self) -> set[int]:
        """The removed and the partly drained nodes."""
        return {*self.removed, *(pod.node for pod in self.displaced)}


def _get_priority(pod: TrialPod) -> tuple[bool, float, str]:
    """The last pod is placed first: one that needs on-demand, and then the most valuable."""
    return not pod.replicas.may_use_spot, pod.replicas.value, pod.replicas.owner


class Packing:
    """The state of one trial, which makes room only if it is given ``movable`` pods."""

    def __init__(
        self,
        problem: TrialProblem,
        movable: MovablePods | None,
        removed: Sequence[int],
        rng: np.random.Generator,
    ) -> None:
        self._problem, self._removed, self._rng = problem, removed, rng
        self.layout, self._movable = Layout(problem, removed), movable
        nodes = [problem.removable[index] for index in removed]
        self._is_spot_only = rng.random() < SPOT_ONLY_SHARE
        launches = MAX_LAUNCHES_PER_NODE * len(nodes) if all(n.may_repack for n in nodes) else 1
        self._max_launches = launches if all(node.is_replaceable for node in nodes) else 0
        self._taken = Counter(node.pool for node in nodes)
        self._margin = sum(node.price for node in nodes)
        """What the trial can still save at best."""
        self._unfilled: dict[int, float] = {}
        """By how much the lowest price of each new node exceeds the value of its pods so far."""
        self._queue: list[TrialPod] = []
        self._displaced: list[TrialPod] = []
        self._receivers: set[int] = set()
        """The nodes that take a displaced pod, and so must not be tainted."""
        self._incoming: dict[int, list[TrialPod]] = {}
        self._later: list[TrialPod] = []
        """Pods that are not queued yet, but count towards the size of a new node."""
        self._enqueue([pod for index in removed for pod in problem.pods[index]])

    def _lift_limits(self) -> None:
        """Launch as many nodes as the pods need, at any price, because their nodes must go."""
        self._max_launches = len(self.layout.launched) + len(self._queue)
        self._margin = np.inf

    def run(self, room: RoomValues) -> Trial | None:
        if not self._place_queue():
            return None
        return Trial(self._removed, self._resize_all(room), self._displaced)

    def run_ahead(
        self, later: Sequence[int], room: RoomValues
    ) -> tuple[list[int], list[int]] | None:
        """Place the pods, and then those of the ``later`` nodes, for which new nodes are sized too.

        Return the offerings that are needed at once, and those that only the later pods need.
        """
        self._later = sorted((p for i in later for p in self._problem.pods[i]), key=_get_priority)
        self.layout.is_open[[*later]] = False
        self._lift_limits()
        if not self._place_queue():
            return None
        count = len(self.layout.launched)
        self._removed = [*self._removed, *later]
        pods, self._later = self._later, []
        self._enqueue(pods)
        self._lift_limits()
        while self._queue:  # A pod without a place is dropped, and left to its own command.
            self._place_queue()
        launched = self._resize_all(room)
        return launched[:count], launched[count:]

    def _place_queue(self) -> bool:
        """Stop and return False once a pod fits nowhere, or the trial cannot save anything."""
        layout = self.layout
        while self._queue and self._margin > 0:
            if (node := self._place(pod := self._queue.pop())) is None:
                return False
            layout.bind(pod.replicas, node)
            if pod.node not in self._removed:
                self._receivers.add(node)
            if node >= layout.existing:
                self._incoming.setdefault(node, []).append(pod)
                self._margin -= max(pod.replicas.value - self._unfilled[node], 0.0)
                self._unfilled[node] = max(self._unfilled[node] - pod.replicas.value, 0.0)
        return self._margin > 0

    def _resize_all(self, room: RoomValues) -> list[int]:
        new = range(self.layout.existing, len(self.layout.zones))
        return [self._resize(node, room) for node in new]

    def _enqueue(self, pods: Sequence[TrialPod]) -> None:
        self.layout.evict(pods)
        self._margin -= sum(pod.move.cost for pod in pods)
        self._queue += pods
        self._queue.sort(key=_get_priority)

    def _place(self, pod: TrialPod) -> int | None:
        layout, replicas, is_displaced = self.layout, pod.replicas, pod.node not in self._removed
        by_node, by_zone = layout.count_siblings(replicas)
        allowed = layout.filter_nodes(replicas, by_node, zones := filter_zones(replicas, by_zone))
        if self._is_spot_only and replicas.may_use_spot:
            allowed &= layout.is_spot
        if is_displaced:  # Partly drained nodes are tainted while these pods move.
            allowed[[other.node for other in self._displaced]] = False
        if len(nodes := layout.find_room(replicas, allowed)):
            return self._select_tightest(replicas, nodes, by_node, by_zone)
        node = None if is_displaced else self._make_room(replicas, allowed)
        return self._launch(replicas, zones) if node is None else node

    def _select_tightest(
        self, pod: Replicas, nodes: Counts, by_node: Counts, by_zone: Counts
    ) -> int:
        """Prefer an existing node of the pod's cheapest capacity type, away from its siblings."""
        if len(nodes) == 1:
            return nodes.item(0)
        layout = self.layout
        free = layout.free[:2].take(nodes, axis=1)
        scores = (pod.requests[:2, None] / (free + TINY)).max(axis=0)
        scores -= by_node[nodes] + (nodes >= layout.existing)
        scores -= by_zone[layout.zones[nodes]] / max(sum(by_zone.tolist()), 1)
        scores -= NODE_NOISE * self._rng.random(len(nodes))
        if pod.may_use_spot:
            scores += ON_DEMAND_PENALTY * layout.is_spot[nodes]
        return nodes.item(scores.argmax())

    def _make_room(self, pod: Replicas, allowed: Flags) -> int | None:
        """Displace the cheapest pods that free enough room on one node, and return that node."""
        if self._movable is None:
            return None
        layout, removable, taken = self.layout, self._problem.removable, self._taken
        drained = {other.node for other in self._displaced}
        suitable = (allowed & (layout.is_spot == pod.may_use_spot))[: len(removable)]
        nodes = [
            node
            for node in suitable.nonzero()[0].tolist()
            if node in drained or taken[removable[node].pool] < removable[node].budget
            if node not in self._receivers
        ]
        if not nodes or not (
            pods := self._movable.select(pod, np.array(nodes), layout.free, self._displaced)
        ):
            return None
        node = pods[0].node
        taken[removable[node].pool] += node not in drained
        self._displaced += pods
        self._enqueue(pods)
        return node

    def _launch(self, pod: Replicas, zones: Flags) -> int | None:
        """Add the node that the queue would fill with the most value for its price."""
        if len(self.layout.launched) == self._max_launches:
            return None
        offerings = self._problem.offerings
        left = offerings.free - pod.requests[:, None]
        allowed = pod.offerings & zones[offerings.zones] & (left >= 0).all(axis=0)
        if not len(options := (allowed & (offerings.is_spot == pod.may_use_spot)).nonzero()[0]):
            return None
        self._unfilled[len(self.layout.zones)] = lowest = float(offerings.prices[options].min())
        self._margin -= lowest
        if self._margin <= 0:
            return None
        left, values = left.take(options, axis=1), np.full(len(options), pod.value + TINY)
        waiting = chain(reversed(self._queue), reversed(self._later))
        for _, equal in groupby((queued.replicas for queued in waiting), key=id):
            other, *rest = equal
            count = min(1 + len(rest), other.max_per_node - (other.owner == pod.owner))
            requests = other.requests[:, None]
            copies = np.minimum(count_copies(left, requests), count) * other.offerings.take(options)
            left -= requests * copies
            values += other.value * copies
        prices = offerings.prices[options]
        best = (values / prices * (1 + OFFERING_NOISE * self._rng.random(len(options)))).argmax()
        as_good = options[(values >= values[best]) & (prices <= prices[best])]
        return self.layout.launch(self._select_zone(as_good))

    def _select_zone(self, options: Counts) -> int:
        """Return the offering whose zone has the fewest nodes of its capacity type."""
        offerings, layout = self._problem.offerings, self.layout
        zones = layout.zones[layout.is_open & (layout.is_spot == offerings.is_spot[options[0]])]
        counts = (offerings.zones[options, None] == zones).sum(axis=1)
        return options.item(np.lexsort((offerings.prices[options], counts))[0])

    def _resize(self, node: int, room: RoomValues) -> int:
        """Return the best offering for the pods of a new node, in its zone and capacity type."""
        offerings, layout, pods = self._problem.offerings, self.layout, self._incoming[node]
        left: Costs = offerings.free - sum(pod.replicas.requests[:, None] for pod in pods)
        allowed = np.all([pod.replicas.offerings for pod in pods], axis=0) & (left > -1).all(axis=0)
        allowed &= offerings.zones == layout.zones[node]
        options = (allowed & (offerings.is_spot == layout.is_spot[node])).nonzero()[0]
        spare = room.estimate(left.take(options, axis=1), offerings.is_spot[options])
        best = int(options[(offerings.prices[options] - ROOM_WEIGHT * spare).argmin()])
        layout.free[:, node] = left[:, best]
        return best
