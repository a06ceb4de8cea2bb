"""Improves the ranks of nodes, so that running workloads keep their spread and their affinities.

A soft taint outweighs kube-scheduler's other scores, which therefore only decide among nodes of
the same rank. Two rules leave them enough to decide, among the nodes that a workload may use:

- A node that it prefers never ranks behind one that it does not prefer.
- The best rank covers enough domains. Any replicated workload needs two zones and two nodes. A soft
  spread constraint or a preferred anti-affinity needs a domain with free room for each replica.

Without such a constraint, a full node of the best rank counts too. Cheap nodes are nearly always
full, so one expensive node after another would otherwise be improved until no taint was left.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from unmoor.engine.pods.affinity_terms import PodIndex, build_term, content_key
from unmoor.model import names, resources
from unmoor.model.core.label_selector import SelectorError
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Rank
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.modes import get_mode
from unmoor.policy.ranking.fit import NodeFit

MIN_DOMAINS = 2
"""The zones and nodes over which replicas without preferences of their own can always spread."""


class _Spread(NamedTuple):
    """The best of ``nodes`` must cover this many ``domains`` of the label ``key``."""

    nodes: Sequence[Node]
    key: str
    domains: int
    pod: Pod
    needs_room: bool


class _Affinity(NamedTuple):
    """The names of the nodes that a workload prefers, and of the others that it may use."""

    preferred: list[str]
    others: list[str]


def improve_ranks(
    ctx: DisruptionContext,
    ranks: Mapping[str, Rank],
    previous: Mapping[str, Rank],
    ignored: Container[str],
) -> dict[str, Rank]:
    """Apply both rules to all nodes but the ``ignored`` ones, and return the changed ranks."""
    if not ranks:
        return {}
    nodes = ctx.candidate_cache.nodes
    improved = {node.name: ranks.get(node.name, Rank.PREFERRED) for node in nodes}
    fit = NodeFit(ctx.view, (node for node in nodes if node.name not in ignored), ctx.usage)
    workloads = _group_pods(ctx)
    if get_mode(ctx.view.identity).provisioner_avoids_soft_taints:
        # Karpenter would not count these pods, and might launch a node in the wrong domain.
        counted = (pod for pods in workloads if _spread_honors_taints(pods[0]) for pod in pods)
        improved |= dict.fromkeys((pod.node_name for pod in counted), Rank.PREFERRED)
    spreads, affinities = _list_spreads(fit, workloads), _list_affinities(ctx, fit, workloads)
    before = None
    while improved != before:  # A node that is improved for one workload may attract another.
        before = dict(improved)
        for preferred, others in affinities:
            best = min(map(improved.__getitem__, others), default=Rank.GOING_SOON)
            improved |= {name: best for name in preferred if improved[name] > best}
        for spread in spreads:
            improved |= _fill_domains(fit, spread, improved, previous)
    return {name: rank for name, rank in improved.items() if rank < ranks.get(name, 0)}


def _group_pods(ctx: DisruptionContext) -> list[list[Pod]]:
    by_owner: dict[str, list[Pod]] = {}
    for node in ctx.candidate_cache.nodes:
        for pod in ctx.candidate_cache.get_counted_pods(node.name):
            by_owner.setdefault((pod.metadata.controller or pod).uid, []).append(pod)
    return list(by_owner.values())


def _spread_honors_taints(pod: Pod) -> bool:
    return any(c.node_taints_policy == "Honor" for c in pod.spec.topology_spread_constraints)


def _list_spreads(fit: NodeFit, workloads: Sequence[Sequence[Pod]]) -> list[_Spread]:
    """Workloads that may use the same nodes share a rule, which has their pod of median size."""
    groups: dict[tuple[int, str, bool], list[_Spread]] = {}
    for pods in workloads:
        pod, spec = pods[0], pods[0].spec
        keys = [c.topology_key for c in spec.topology_spread_constraints if not c.is_hard]
        if spec.affinity and (anti_affinity := spec.affinity.pod_anti_affinity):
            keys += [term.pod_affinity_term.topology_key for term in anti_affinity.preferred]
        counts = dict.fromkeys((names.ZONE, names.HOSTNAME) if len(pods) > 1 else (), MIN_DOMAINS)
        # The replica that a scale-out or a rollout adds needs a domain too.
        counts |= dict.fromkeys(keys, len(pods) + 1)
        nodes = fit.list_allowed(pod) if counts else ()
        for key, domains in counts.items():
            spread = _Spread(nodes, key, domains, pod, needs_room=key in keys)
            groups.setdefault((id(nodes), key, spread.needs_room), []).append(spread)
    spreads = []
    for group in groups.values():
        group.sort(key=lambda spread: fit.usage.for_pod(spread.pod).get(resources.CPU, 0))
        spreads.append(group[len(group) // 2]._replace(domains=max(s.domains for s in group)))
    return spreads


def _fill_domains(
    fit: NodeFit, spread: _Spread, ranks: Mapping[str, Rank], previous: Mapping[str, Rank]
) -> dict[str, Rank]:
    """Return the best node in each needed domain, with the best rank among them."""
    chosen: dict[str | None, str] = {}
    first_rank = min((ranks[node.name] for node in spread.nodes), default=Rank.PREFERRED)
    # The nodes that were improved last time come first, which saves writes.
    for node in sorted(spread.nodes, key=lambda n: (ranks[n.name], previous.get(n.name, 0))):
        domain = node.name if spread.key == names.HOSTNAME else node.metadata.labels.get(spread.key)
        may_be_full = ranks[node.name] == first_rank and not spread.needs_room
        if domain not in chosen and (may_be_full or fit.has_room(node, spread.pod)):
            chosen[domain] = node.name
            if len(chosen) == spread.domains:
                break
    best = min((ranks[name] for name in chosen.values()), default=Rank.PREFERRED)
    return dict.fromkeys(chosen.values(), best)


def _list_affinities(
    ctx: DisruptionContext, fit: NodeFit, workloads: Sequence[Sequence[Pod]]
) -> list[_Affinity]:
    found: dict[tuple[int, object], _Affinity] = {}
    replicas = {pods[0].key: pods for pods in workloads}
    index = PodIndex(pods[0] for pods in workloads)
    for pod in (pods[0] for pods in workloads):
        if (affinity := pod.spec.affinity) is None:
            continue
        nodes = fit.list_allowed(pod)
        for weighted in affinity.node_affinity.preferred if affinity.node_affinity else ():
            if (key := (id(nodes), content_key(weighted.preference))) not in found:
                with suppress(SelectorError):
                    matches = weighted.preference.matches
                    found[key] = _split(nodes, (matches(n.metadata.labels, n.name) for n in nodes))
        for preferred in affinity.pod_affinity.preferred if affinity.pod_affinity else ():
            term = build_term(pod, preferred.pod_affinity_term, ctx.view)
            peers = (p for first in index.select(term.pod_selector) for p in replicas[first.key])
            hosts = filter(None, (ctx.view.node(peer.node_name) for peer in peers))
            domains = frozenset(filter(None, (n.metadata.labels.get(term.key) for n in hosts)))
            if (id(nodes), (term.key, domains)) not in found:
                is_near = (node.metadata.labels.get(term.key) in domains for node in nodes)
                found[id(nodes), (term.key, domains)] = _split(nodes, is_near)
    return list(found.values())


def _split(nodes: Sequence[Node], matches: Iterator[bool]) -> _Affinity:
    affinity = _Affinity([], [])
    for node, is_preferred in zip(nodes, matches, strict=True):
        (affinity.preferred if is_preferred else affinity.others).append(node.name)
    return affinity
