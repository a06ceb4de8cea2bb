"""Takes the arrays of the trials from the bin packer."""

from collections.abc import Collection, Hashable, Iterator, Sequence
from functools import cache
from itertools import chain, groupby
from math import inf

import numpy as np

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.instance_types import Costs, Counts, Flags, to_array
from unmoor.engine.binpacking.interning import Interner
from unmoor.engine.binpacking.scheduler import BinPacker
from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.engine.pods.size_class import size_class
from unmoor.engine.results import REPACK_HEADROOM, NewNodeClaim
from unmoor.engine.trials.problem import Capacities, Removable, Replicas, TrialPod, TrialProblem
from unmoor.engine.trials.values import find_unit_prices
from unmoor.model import names, resources
from unmoor.model.core.pod import Pod
from unmoor.model.requirement import IN, Requirement, Requirements
from unmoor.model.state.scoring import get_scoring

MAX_OTHER_NODES = 100
"""Of the nodes that are not removable, the trials see this many with the most free CPU."""


def build_problem(
    packer: BinPacker,
    removable: Sequence[Removable],
    avoided_zones: Collection[str],
    node_cost: float,
) -> TrialProblem:
    """Build the problem, in which no node is launched in ``avoided_zones``."""
    removable = [r._replace(price=r.price + node_cost) if r.price else r for r in removable]
    keys = [[(packer.classes.get_id(m.pod), _get_owner(m.pod)) for m in r.moves] for r in removable]
    samples = {
        key: move.pod
        for own, node in zip(keys, removable, strict=True)
        for key, move in zip(own, node.moves, strict=True)
    }
    arrays = _Arrays(packer, removable, [*samples.values()], avoided_zones)
    replicas = dict(zip(samples, arrays.list_replicas(), strict=True))
    pods = [
        [TrialPod(move, replicas[key], index) for key, move in zip(own, node.moves, strict=True)]
        for index, (own, node) in enumerate(zip(keys, removable, strict=True))
    ]
    offerings = arrays.offerings._replace(prices=arrays.offerings.prices + node_cost)
    scoring = get_scoring(packer.state.view)
    return TrialProblem(
        removable, pods, arrays.nodes, offerings, arrays.node_claims, scoring, node_cost
    )


def _get_owner(pod: Pod) -> str:
    return (pod.metadata.controller or pod).uid


class _Arrays:
    def __init__(
        self,
        packer: BinPacker,
        removable: Sequence[Removable],
        samples: Sequence[Pod],
        avoided_zones: Collection[str],
    ) -> None:
        self._packer, self._samples, self._zones = packer, samples, Interner[str]()
        self._classes = [packer.classes.get(pod, 0) for pod in samples]
        requested = sorted({column for c in self._classes for column, _ in c.nonzero_requests})
        first = map(packer.columns.index, (resources.CPU, resources.MEMORY))
        self._columns = [*dict.fromkeys((*first, *requested))]
        state_nodes = packer.existing.state_nodes
        self._by_name = {node.name: index for index, node in enumerate(state_nodes)}
        self._node_zones = np.array(
            [self._zones.intern(node.labels.get(names.ZONE, "")) for node in state_nodes]
        )
        self._movers: dict[str, list[int]] = {}
        """The nodes of the moved pods by owner. The view's index lacks bare and virtual pods."""
        for source in removable:
            for move in source.moves:
                self._movers.setdefault(_get_owner(move.pod), []).append(self._by_name[source.name])
        self._indices = self._select_nodes(removable)
        nodes = [state_nodes[index] for index in self._indices]
        self.nodes = Capacities(
            self._to_rows(to_array([node.allocatable for node in nodes], packer.columns)),
            self._to_rows(packer.existing.initial_free[self._indices]),
            self._node_zones[self._indices],
            np.array([node.labels.get(names.CAPACITY_TYPE) == names.SPOT for node in nodes]),
            np.array([node.price for node in removable]),
        )
        self._read_offerings(avoided_zones)

    def _to_rows(self, amounts: Counts) -> Costs:
        return np.ascontiguousarray(amounts[:, self._columns].T, dtype=np.float64)

    def _select_nodes(self, removable: Sequence[Removable]) -> list[int]:
        existing, own = self._packer.existing, [self._by_name[node.name] for node in removable]
        by_room = np.argsort(-existing.initial_free[:, self._columns[0]], kind="stable").tolist()
        taken = set(own)
        others = [i for i in by_room if i not in taken and existing.state_nodes[i].is_schedulable]
        return own + others[:MAX_OTHER_NODES]

    def _read_offerings(self, avoided_zones: Collection[str]) -> None:
        packer, types = self._packer, self._packer.types
        # Most classes have the same launch options as many others, so they share one row.
        options = Interner[Hashable]()
        class_rows = [options.intern(self._get_options_key(c)) for c in self._classes]
        distinct = dict(zip(class_rows, self._classes, strict=True))
        allowed = np.array([*map(self._find_allowed, distinct.values())])
        found = [*self._list_offerings(allowed, avoided_zones)]
        templates, rows, keys = np.array(found, dtype=np.int64).reshape(-1, 3).T
        overhead = to_array([t.daemon_overhead for t in packer.templates], packer.columns)
        allocatable = self._to_rows(types.allocatable[rows])
        free = allocatable - self._to_rows(overhead[templates])
        free[:2] -= REPACK_HEADROOM * allocatable[:2]
        zones = [self._zones.intern(types.offering_keys[key][0]) for key in keys]
        is_spot = np.array([types.offering_keys[key][1] == names.SPOT for key in keys], dtype=bool)
        prices = types.prices_usd_per_h[rows, keys]
        self.offerings = Capacities(allocatable, free, np.array(zones, np.int64), is_spot, prices)
        self._offered = allowed[:, templates, rows, keys][class_rows]
        pin = cache(lambda number, key: _pin(packer.templates[number], types.offering_keys[key]))
        self.node_claims = [
            NewNodeClaim(
                name="",
                node_pool=packer.templates[number].node_pool,
                requirements=pin(number, key),
                instance_types=(types.all[row].name,),
                requests={},
                pods=(),
                price_usd_per_h=price,
                price_book=types.all[row].price_book_for(types.offering_keys[key][1]),
            )
            for (number, row, key), price in zip(found, prices.tolist(), strict=True)
        ]

    def _get_options_key(self, pod_class: EquivalenceClass) -> Hashable:
        options = self._packer.launch_options(pod_class)
        return tuple((id(group), flags.tobytes()) for group, flags in options)

    def _find_allowed(self, pod_class: EquivalenceClass) -> Flags:
        """Return flags by template, type and offering. A pod gets the first pool that suits it."""
        packer, types = self._packer, self._packer.types
        allowed = np.zeros((len(packer.templates), *types.available.shape), dtype=bool)
        for number, template in enumerate(packer.templates):
            for group, flags in packer.launch_options(pod_class):
                if group.requirements.has_intersection(template.requirements):
                    usual = flags & ~types.is_exotic
                    allowed[number] |= group.available & (usual if usual.any() else flags)[:, None]
            if allowed.any():
                break
        return allowed

    def _list_offerings(
        self, allowed: Flags, avoided_zones: Collection[str]
    ) -> Iterator[tuple[int, int, int]]:
        """Leave out an offering if a cheaper one in its zone is as large and takes its pods."""
        types = self._packer.types
        prices = types.prices_usd_per_h
        is_useful = allowed.any(axis=0) & (prices > 0) & (prices < inf)
        for number, key in np.argwhere(is_useful.any(axis=1)).tolist():
            zone, capacity_type, *_ = types.offering_keys[key]
            # A reservation has room for few nodes, so it is left to single replacements.
            if zone in avoided_zones or capacity_type == names.RESERVED:
                continue
            rows = np.flatnonzero(is_useful[number, :, key])
            rows = rows[np.argsort(prices[rows, key], kind="stable")]
            sizes = types.allocatable[rows][:, self._columns]
            # Each type is a column. Most classes allow the same types, and need only one row.
            accepted = {flags.tobytes(): flags for flags in allowed[:, number, rows, key]}
            abilities = np.ascontiguousarray(np.vstack((sizes.T, *accepted.values())))
            while len(rows):
                yield number, rows.item(0), key
                is_better = (abilities > abilities[:, :1]).any(axis=0)
                rows, abilities = rows[is_better], abilities.compress(is_better, axis=1)

    def list_replicas(self) -> list[Replicas]:
        """Pods are valued at the same unit prices if they need the same capacity type and devices,
        and their pools offer the same instance types.

        At the prices of a cheaper pool, a large pod would not seem worth making room for.
        """
        replicas = [*self._describe()]
        keys = [
            (r.may_use_spot, (r.requests[2:] > 0).tobytes(), types)
            for r, types in zip(replicas, self._list_pool_types(), strict=True)
        ]
        groups: dict[Hashable, list[Replicas]] = {}
        for key, member in zip(keys, replicas, strict=True):
            groups.setdefault(key, []).append(member)
        prices = {key: find_unit_prices(group, self.offerings) for key, group in groups.items()}
        return [
            r._replace(value=round(float(prices[key] @ r.requests), 9))
            for key, r in zip(keys, replicas, strict=True)
        ]

    def _list_pool_types(self) -> list[frozenset[str]]:
        """Return the types of each sample's pool, or of the first pool if none launches for it."""
        if not (claims := self.node_claims):
            return [frozenset()] * len(self._samples)
        by_pool = {
            pool: frozenset(claim.instance_types[0] for claim in own)
            for pool, own in groupby(claims, key=lambda claim: claim.node_pool)
        }
        return [by_pool[claims[first].node_pool] for first in self._offered.argmax(axis=1).tolist()]

    def _describe(self) -> Iterator[Replicas]:
        """The flags and requests of all samples are computed at once, with one row for each."""
        existing, classes, offered = self._packer.existing, self._classes, self._offered
        owners = [*map(_get_owner, self._samples)]
        indices, in_zone = np.array(self._indices), np.eye(len(self._zones.ids), dtype=bool)
        nodes = np.array([existing.filter_nodes(c)[indices] for c in classes])
        nodes &= existing.is_usable[indices]
        zones = nodes @ in_zone[self.nodes.zones] | offered @ in_zone[self.offerings.zones]
        requests = np.array([c.requests for c in classes], np.float64).take(self._columns, axis=1)
        may_use_spot = offered @ self.offerings.is_spot
        for row, (pod, pod_class) in enumerate(zip(self._samples, classes, strict=True)):
            located, limits = self._locate(owners[row]), _find_limits(pod, pod_class)
            by_zone = np.bincount(self._node_zones[located], minlength=len(in_zone))
            # A pod without siblings may start in any zone, despite its affinity.
            if len(located) > 1 and _has_zonal_self_affinity(pod, pod_class):
                zones[row] &= by_zone > 0
                nodes[row] &= zones[row][self.nodes.zones]
                offered[row] &= zones[row][self.offerings.zones]
            yield Replicas(
                owner=owners[row],
                requests=requests[row],
                size_class=size_class(pod, pod_class.pod_info.requests),
                nodes=nodes[row],
                offerings=offered[row],
                may_use_spot=bool(may_use_spot[row]),
                by_node=np.bincount(located, minlength=existing.count)[indices],
                by_zone=by_zone,
                zones=zones[row],
                max_per_node=limits.get(names.HOSTNAME, inf),
                max_skew=limits.get(names.ZONE, inf),
            )

    def _locate(self, owner: str) -> Counts:
        """Return the index of the node of each of the owner's pods."""
        siblings = (p for p in self._packer.state.view.pods_owned_by(owner) if not p.is_deleting)
        located = [self._by_name[p.node_name] for p in siblings if p.node_name in self._by_name]
        return np.array(located or self._movers[owner])


def _has_zonal_self_affinity(pod: Pod, pod_class: EquivalenceClass) -> bool:
    """Return whether the pod can only join a zone that has one of its own replicas."""
    terms = chain.from_iterable(pod_class.pod_info.pod_affinity)
    return any(term.key == names.ZONE and term.pod_selector.matches_pod(pod) for term in terms)


def _find_limits(pod: Pod, pod_class: EquivalenceClass) -> dict[str, int]:
    """Return the skew that the pod's replicas may have, by topology key."""
    info = pod_class.pod_info
    limits = {s.key: s.max_skew for s in info.spreads if s.counts(pod)}
    limits |= {t.key: 1 for t in info.pod_anti_affinity if t.pod_selector.matches_pod(pod)}
    if any(resource.conflicts_with(resource) for resource in info.exclusive_resources):
        limits[names.HOSTNAME] = 1
    return limits


def _pin(template: NodeClaimTemplate, offering_key: Sequence[str]) -> Requirements:
    pins = zip((names.ZONE, names.CAPACITY_TYPE), offering_key, strict=False)
    required = Requirements.all_of(Requirement.parse(key, IN, [value]) for key, value in pins)
    return template.requirements.intersection(required)
