"""The filter phase: runs the reference filters once per equivalence class of nodes.

Nodes are equivalent for a pod if they agree in everything that the filters read. ``feasible_nodes``
is faster when no reasons are needed, since it intersects sets of nodes instead of visiting each.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from functools import partial

from unmoor.engine.kube_scheduler.cache import Cache, NodeInfo
from unmoor.engine.pods.affinity_terms import AffinityTerm
from unmoor.engine.pods.exclusive_resources import find_conflicts
from unmoor.engine.pods.pod_info import PodInfo, SpreadConstraint
from unmoor.engine.reasons import FilterFailure
from unmoor.engine.scheduling import filters, reference
from unmoor.engine.scheduling.nominated import filter_nominated
from unmoor.engine.scheduling.topology import (
    DomainCounts,
    Topology,
    build_topology,
    filter_topology,
)

type NodeColumn = Sequence[Hashable]
"""One property of each node, in node order."""


def filter_all_nodes(info: PodInfo, cache: Cache) -> list[tuple[FilterFailure, ...]]:
    """Return the failures of each node in cache order, or () if the pod fits.

    Constraints and resource names are exact. The message may be that of an equivalent node.
    """
    nodes = list(cache.nodes.values())
    topology = topology_from_cache(info, cache)
    columns = [
        cache.representatives(filters.filter_label_keys(info)),
        *_topology_columns(topology, nodes),
    ]
    columns.append([bool(node.is_overcommitted or node.nominated) and node.name for node in nodes])
    for name, amount in info.requests.items():
        columns.append([node.free.get(name, 0) < amount for node in nodes])
    if info.exclusive_resources:
        columns.append(
            [
                tuple(find_conflicts(info.exclusive_resources, node.exclusive_resources))
                for node in nodes
            ]
        )
    if info.volumes:
        attach = partial(filters.filter_volume_limits, info.volumes)
        columns.append([attach(node.attached, node.state_node.volume_limits) for node in nodes])
    classes = list(zip(*columns, strict=True))
    samples = dict(zip(classes, nodes, strict=True))
    results = {key: reference.filter_binding(info, topology, n) for key, n in samples.items()}
    return [results[key] for key in classes]


def feasible_nodes(info: PodInfo, cache: Cache) -> list[NodeInfo]:
    """Return the nodes that pass all filters, in cache order."""
    return list(iter_feasible_nodes(info, cache))


def iter_feasible_nodes(info: PodInfo, cache: Cache) -> Iterator[NodeInfo]:
    """Like ``feasible_nodes``, but lazy. The cache must not change during the iteration."""
    sets = cache.node_sets
    if not (fitting := cache.matching_nodes(info) & sets.with_room(info.requests)):
        return iter(())
    topology, classes = topology_from_cache(info, cache), [fitting]
    for key, count in _list_counts(topology):
        groups = sets.group_by_count(key, count.certain)
        classes = [common for nodes in classes for group in groups if (common := nodes & group)]
    # The classes are disjoint, so their sum is their union.
    nodes = sets.iterate(sum(c for c in classes if not filter_topology(topology, sets.get_last(c))))
    if exclusive := info.exclusive_resources:
        nodes = (node for node in nodes if not find_conflicts(exclusive, node.exclusive_resources))
    if info.volumes:
        attach = partial(filters.filter_volume_limits, info.volumes)
        nodes = (node for node in nodes if not attach(node.attached, node.state_node.volume_limits))
    return (node for node in nodes if not (node.nominated and filter_nominated(info, node)))


def filter_one_node(info: PodInfo, cache: Cache, node_name: str) -> tuple[FilterFailure, ...]:
    return reference.filter_binding(info, topology_from_cache(info, cache), cache.nodes[node_name])


def _list_counts(topology: Topology) -> list[tuple[str, DomainCounts]]:
    """Return the topology key and the pod counts of each constraint."""
    counts = [(spread.key, count) for spread, count in topology.spreads]
    counts += [(term.key, count) for group in topology.pod_affinity for term, count in group]
    return [*counts, *topology.pod_anti_affinity]


def _topology_columns(topology: Topology, nodes: Sequence[NodeInfo]) -> Iterator[NodeColumn]:
    """Yield, per constraint, the pod count in each node's domain, or None without the label."""
    for key, count in _list_counts(topology):
        pods = count.certain
        domains = [node.labels.get(key) for node in nodes]
        yield [None if domain is None else pods.get(domain, 0) for domain in domains]


def topology_from_cache(info: PodInfo, cache: Cache) -> Topology:
    """Return the same as ``build_topology`` over all nodes, from the cached counts.

    The cache holds no example pods, so an anti-affinity failure names only the domain.
    """
    if any(need.is_exclusive for need in info.volumes):
        return build_topology(info, cache.view, list(cache.nodes.values()), {})

    def count_selected(key: str, *terms: AffinityTerm) -> DomainCounts:
        pods = cache.pods.count(*(term.pod_selector for term in terms), with_terminating=True)
        return _add_to_domains(DomainCounts(), key, pods, cache)

    inverse: dict[str, DomainCounts] = {}
    for term, pods in cache.pods.anti_affinity_terms.selecting(info.pod):
        _add_to_domains(inverse.setdefault(term.key, DomainCounts()), term.key, pods, cache)
    pod_anti_affinity = [
        (term.key, count_selected(term.key, term)) for term in info.pod_anti_affinity
    ]
    hard_keys = [spread.key for spread in info.spreads if spread.is_hard]
    return Topology(
        info,
        tuple((spread, _spread_count(info, spread, cache, hard_keys)) for spread in info.spreads),
        tuple(
            tuple((term, count_selected(term.key, *group)) for term in group)
            for group in info.pod_affinity
        ),
        (*pod_anti_affinity, *((key, inverse[key]) for key in sorted(inverse))),
    )


def _add_to_domains(
    count: DomainCounts, key: str, pods: Mapping[str, int], cache: Cache
) -> DomainCounts:
    """Add pods, given by node name, to the domains of their nodes."""
    for name, pod_count in pods.items():
        if (domain := cache.nodes[name].labels.get(key)) is not None:
            count.certain[domain] += pod_count
    return count


def _spread_count(
    info: PodInfo, spread: SpreadConstraint, cache: Cache, keys: Iterable[str]
) -> DomainCounts:
    count = DomainCounts()
    count.domains.update(cache.domains(info, spread, keys).values())
    count.certain.update(count_pods_by_domain(info, spread, cache, keys))
    return count


def count_pods_by_domain(
    info: PodInfo, spread: SpreadConstraint, cache: Cache, keys: Iterable[str]
) -> dict[str, int]:
    """Return how many pods a spread constraint counts in each domain that has some.

    A node counts only if it also has the labels ``keys``.
    """
    if spread.pod_selector.selector is None:
        return {}
    domains, counts = cache.domains(info, spread, keys), dict[str, int]()
    for name, pods in cache.pods.count(spread.pod_selector, with_terminating=False).items():
        if (domain := domains.get(name)) is not None:
            counts[domain] = counts.get(domain, 0) + pods
    return counts
