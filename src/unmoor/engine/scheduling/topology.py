"""Topology spread and inter-pod affinity, counted over all nodes for one pod.

Counting follows kube-scheduler, with two additions for future nodes. A pod on a NodeClaim that may
end up in one of several domains counts as ``possible`` in each and as ``certain`` in none: upper
bounds include both counts, lower bounds only the certain one. A domain where a node could be
launched counts as present and empty, so a placement cannot violate maxSkew once that node exists.

Some of kube-scheduler's rules are easy to miss, and Karpenter 0.30 did not follow them:

- One pod must match all affinity terms. If none does, a pod that matches its own terms may start.
- A node that lacks one of a pod's spread keys is left out for all of them.
- A pod's volumes do not restrict the counted nodes.
- Terminating pods count for affinity, but not for spread.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Sequence

import msgspec

from unmoor.engine.pods.affinity_terms import AffinityTerm
from unmoor.engine.pods.pod_info import PodInfo, SpreadConstraint, required_anti_affinity
from unmoor.engine.pods.volumes import get_claim_names
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.nodes import ExistingNode, PendingNodeClaim
from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.state.snapshot import View

type SchedulingNode = ExistingNode | PendingNodeClaim
NEW_HOST = "a new node"
"""The placeholder hostname of a NodeClaim that is not added yet."""
type PotentialDomains = dict[str, frozenset[str]]
"""By label key, the domains where a NodeClaim for this pod could be launched."""


class DomainCounts:
    """Pod counts by domain."""

    def __init__(self) -> None:
        self.certain: Counter[str] = Counter()
        self.possible: Counter[str] = Counter()
        self.domains: set[str] = set()
        self.examples: dict[str, Pod] = {}
        """For affinity terms, one of the bound pods in each domain."""

    def add(self, domains: frozenset[str], pods: int) -> None:
        """Count pods on a node that is in one of these domains."""
        if len(domains) == 1:
            self.certain[next(iter(domains))] += pods
        else:
            for domain in domains:
                self.possible[domain] += pods

    def add_pods(self, node: SchedulingNode, key: str, pods: Sequence[Pod]) -> None:
        self.add(node.domains(key), len(pods))
        # The bin packer places a sample of a pod's class, so only bound pods have reliable names.
        if pods and isinstance(node, ExistingNode) and pods[0].node_name == node.name:
            for domain in node.domains(key):
                self.examples.setdefault(domain, pods[0])

    def max_count(self, domain: str) -> int:
        return self.certain[domain] + self.possible[domain]

    @property
    def is_empty(self) -> bool:
        return not any(self.certain.values()) and not any(self.possible.values())


class Topology(msgspec.Struct, frozen=True):
    """The counts behind one pod's topology constraints."""

    pod_info: PodInfo
    spreads: tuple[tuple[SpreadConstraint, DomainCounts], ...]
    pod_affinity: tuple[tuple[tuple[AffinityTerm, DomainCounts], ...], ...]
    pod_anti_affinity: tuple[tuple[str, DomainCounts], ...]
    """By topology key, the pods that this pod avoids or that avoid it."""
    claim_conflicts: tuple[FilterFailure, ...] = ()
    """ReadWriteOncePod claims that another pod uses, on any node."""
    watched: tuple[tuple[str, DomainCounts], ...] = ()
    """By topology key, the counts of other pending pods' spread selectors that match this pod.
    Those pods can be spread only if this pod's domain is known.
    """

    @property
    def keys(self) -> tuple[str, ...]:
        """The relevant topology keys, sorted."""
        keys = {spread.key for spread, _ in self.spreads}
        keys |= {term.key for group in self.pod_affinity for term, _ in group}
        keys |= {key for key, _ in (*self.pod_anti_affinity, *self.watched)}
        return tuple(sorted(keys))

    def requires_label(self, key: str) -> bool:
        return any(spread.key == key for spread, _ in self.spreads) or any(
            term.key == key for group in self.pod_affinity for term, _ in group
        )

    def missing_label_failure(self, key: str, message: str) -> FilterFailure:
        is_spread = any(spread.key == key for spread, _ in self.spreads)
        return FilterFailure(
            Constraint.SPREAD if is_spread else Constraint.POD_AFFINITY, key, message
        )

    def must_pin(self, key: str) -> bool:
        """Check whether a claim must be pinned to a single domain of ``key`` to take the pod."""
        if any(spread.key == key for spread, _ in self.spreads):
            return True
        return any(other == key for other, _ in self.watched) or any(
            term.key == key and _can_bootstrap(self.pod_info, group)
            for group in self.pod_affinity
            for term, _ in group
        )

    def rank(self, key: str, domain: str) -> tuple[int, str]:
        """Rank domains by fewest pods, as counted by the first spread constraint on this key."""
        counts = [count for spread, count in self.spreads if spread.key == key]
        counts += [count for other, count in self.watched if other == key]
        return (counts[0].max_count(domain) if counts else 0, domain)

    def filter_domains(self, key: str, *domains: str) -> tuple[FilterFailure, ...]:
        """Return the failures in these domains, one per constraint, naming the domains."""
        failures = [
            _check_skew(self.pod_info, spread, count, domains)
            for spread, count in self.spreads
            if spread.key == key
        ]
        for group in self.pod_affinity:
            if not _can_bootstrap(self.pod_info, group):
                failures += [
                    _affinity_failure(key, [d for d in domains if not count.certain[d]])
                    for term, count in group
                    if term.key == key
                ]
        # Terms that exclude the same domains are one failure, whichever pods they name.
        conflicts: dict[tuple[str, ...], DomainCounts] = {}
        for other, count in self.pod_anti_affinity:
            if other == key:
                conflicts.setdefault(tuple(d for d in domains if count.max_count(d)), count)
        failures += [
            _anti_affinity_failure(key, count, found) for found, count in conflicts.items()
        ]
        return tuple(dict.fromkeys(failure for failure in failures if failure is not None))


def collect_watched_terms(pod_infos: Iterable[PodInfo]) -> tuple[AffinityTerm, ...]:
    """Return the pods' distinct spread selectors, in order, except those on hostname."""
    terms: dict[Hashable, AffinityTerm] = {}
    for info in pod_infos:
        for spread in info.spreads:
            if spread.key != names.HOSTNAME:
                term = AffinityTerm(spread.key, spread.pod_selector)
                terms.setdefault(term.content, term)
    return tuple(terms.values())


def build_topology(
    info: PodInfo,
    view: View,
    nodes: Sequence[SchedulingNode],
    potential: PotentialDomains,
    watched: Iterable[AffinityTerm] = (),
) -> Topology:
    """Count the pods relevant to this pod. For ``watched``, see :func:`collect_watched_terms`."""
    return Topology(
        info,
        tuple((spread, _spread_count(info, spread, nodes, potential)) for spread in info.spreads),
        tuple(
            tuple((term, _affinity_count(group, term, nodes)) for term in group)
            for group in info.pod_affinity
        ),
        (
            *((t.key, _affinity_count((t,), t, nodes)) for t in info.pod_anti_affinity),
            *_inverse_anti_affinity_counts(info.pod, view, nodes),
        ),
        tuple(_find_claim_conflicts(info, nodes)),
        tuple(
            (term.key, _affinity_count((term,), term, nodes))
            for term in watched
            if term.pod_selector.matches_pod(info.pod)
        ),
    )


def filter_topology(topology: Topology, node: ExistingNode) -> tuple[FilterFailure, ...]:
    failures = list(topology.claim_conflicts)
    for key in topology.keys:
        domains = node.domains(key)
        if domains:
            failures += topology.filter_domains(key, next(iter(domains)))
        elif topology.requires_label(key):
            failures.append(topology.missing_label_failure(key, "the node lacks this label"))
    return tuple(failures)


def _spread_count(
    info: PodInfo,
    spread: SpreadConstraint,
    nodes: Iterable[SchedulingNode],
    potential: PotentialDomains,
) -> DomainCounts:
    count = DomainCounts()
    keys = {spread.key, *(other.key for other in info.spreads if other.is_hard)}
    for node in nodes:
        if not all(node.domains(key) for key in keys) or not is_node_eligible(info, spread, node):
            continue
        domains = node.domains(spread.key)
        is_existing = isinstance(node, ExistingNode)
        count.domains |= {d for d in domains if is_existing or is_domain_eligible(info, spread, d)}
        count.add(domains, sum(spread.counts(pod) for pod in node.pods))
    count.domains |= potential.get(spread.key, frozenset())
    return count


def is_node_eligible(info: PodInfo, spread: SpreadConstraint, node: SchedulingNode) -> bool:
    """Check the constraint's node inclusion policies."""
    taints = node.state_node.taints if isinstance(node, ExistingNode) else node.base.taints
    if spread.honors_taints and not taint.tolerates_all(info.tolerations, taints):
        return False
    if not spread.honors_affinity:
        return True
    if isinstance(node, ExistingNode):
        return filters.matches_node_affinity(info, node.state_node)
    return any(node.requirements.has_intersection(alt) for alt in info.spread_alternatives)


def is_domain_eligible(info: PodInfo, spread: SpreadConstraint, domain: str) -> bool:
    """Check whether a pending NodeClaim would be eligible in this domain.

    A domain that the pod's node affinity excludes counts neither for nodes nor for NodeClaims.
    """
    if not spread.honors_affinity or spread.key == names.HOSTNAME:
        return True
    return any(alt.get(spread.key).allows(domain) for alt in info.spread_alternatives)


def _check_skew(
    info: PodInfo, spread: SpreadConstraint, count: DomainCounts, domains: Sequence[str]
) -> FilterFailure | None:
    """Return a failure if the pod would exceed maxSkew in any of these domains.

    The shortfall is that of the domain closest to accepting the pod.
    """
    min_count = min((count.certain[domain] for domain in count.domains), default=0)
    domain_count = len(count.domains)
    emptiest = f"the minimum is {min_count}"
    if domain_count < spread.min_domains:
        min_count = 0
        only = f"{pluralize(domain_count, 'domain')} of minDomains {spread.min_domains}"
        emptiest = f"the minimum counts as 0 with {only}"
    self_match = spread.pod_selector.matches_pod(info.pod)
    over = {
        domain: count.max_count(domain) + self_match - min_count - spread.max_skew
        for domain in domains
    }
    full = [domain for domain in domains if over[domain] > 0]
    if not full:
        return None
    shortfall = min(over[domain] for domain in full)
    details = format_names(tuple(f"{domain} has {count.max_count(domain)}" for domain in full))
    message = (
        f"{details}, {emptiest}: one more pod exceeds maxSkew {spread.max_skew} by {shortfall}"
    )
    return FilterFailure(Constraint.SPREAD, spread.key, message, shortfall)


def _affinity_count(
    group: tuple[AffinityTerm, ...], term: AffinityTerm, nodes: Iterable[SchedulingNode]
) -> DomainCounts:
    """Count the pods that match all terms of ``group``, by domain of ``term``'s topology key."""
    count = DomainCounts()
    for node in nodes:
        matching = [pod for pod in node.pods if all(m.pod_selector.matches_pod(pod) for m in group)]
        count.add_pods(node, term.key, matching)
    return count


def _can_bootstrap(info: PodInfo, group: tuple[tuple[AffinityTerm, DomainCounts], ...]) -> bool:
    """Check whether the affinity is waived because no pod matches yet and the pod matches
    itself.
    """
    return all(count.is_empty for _, count in group) and all(
        term.pod_selector.matches_pod(info.pod) for term, _ in group
    )


def _inverse_anti_affinity_counts(
    pod: Pod, view: View, nodes: Iterable[SchedulingNode]
) -> Iterable[tuple[str, DomainCounts]]:
    """Count the pods whose required anti-affinity selects this pod; preferred terms do not."""
    counts: dict[str, DomainCounts] = {}
    for node in nodes:
        for other in node.pods:
            for term in required_anti_affinity(other, view):
                if term.pod_selector.matches_pod(pod):
                    counts.setdefault(term.key, DomainCounts()).add_pods(node, term.key, [other])
    return sorted(counts.items(), key=lambda item: item[0])


def _find_claim_conflicts(
    info: PodInfo, nodes: Sequence[SchedulingNode]
) -> Iterable[FilterFailure]:
    for need in info.volumes:
        if need.is_exclusive and any(
            pod.namespace == info.pod.namespace and need.claim in get_claim_names(pod)
            for node in nodes
            for pod in node.pods
        ):
            message = "the ReadWriteOncePod claim is in use by another pod"
            yield FilterFailure(Constraint.VOLUME, need.claim, message)


def _affinity_failure(key: str, domains: Sequence[str]) -> FilterFailure | None:
    message = f"no matching pod in {format_names(tuple(domains))}"
    return FilterFailure(Constraint.POD_AFFINITY, key, message) if domains else None


def _anti_affinity_failure(
    key: str, count: DomainCounts, domains: Sequence[str]
) -> FilterFailure | None:
    if not domains:
        return None
    message = describe_conflict(count.examples.get(domains[0]), domains)
    return FilterFailure(Constraint.POD_ANTI_AFFINITY, key, message)


def describe_conflict(example: Pod | None, domains: Sequence[str]) -> str:
    """Describe an anti-affinity conflict. ``example`` is a conflicting pod in the first domain."""
    if example is None:
        return f"a conflicting pod is or may be in {format_names(tuple(domains))}"
    first, *others = domains
    more = f", and others in {format_names(others)}" if others else ""
    return f"conflicts with pod {'/'.join(example.key)} in {first}{more}"


def find_conflicting_pod(
    info: PodInfo, key: str, nodes: Iterable[ExistingNode], view: View
) -> Pod | None:
    """Return a pod on these nodes that this pod avoids, or that avoids it, by this topology key."""
    for other in (pod for node in nodes for pod in node.state_node.pods):
        pairs = ((info.pod_anti_affinity, other), (required_anti_affinity(other, view), info.pod))
        if any(t.key == key and t.pod_selector.matches_pod(p) for terms, p in pairs for t in terms):
            return other
    return None
