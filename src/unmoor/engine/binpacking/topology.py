"""Creates the topology groups that pod classes need, and keeps their counts current."""

from collections.abc import Callable, Collection, Hashable, Iterable, Mapping
from functools import partial
from weakref import proxy

import msgspec
import numpy as np

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.existing_nodes import ExistingNodes
from unmoor.engine.binpacking.instance_types import Counts, RequirementGroups
from unmoor.engine.binpacking.interning import TopologyDomains
from unmoor.engine.binpacking.new_node_claims import Contribution, NewNodeClaims, PackedNodeClaim
from unmoor.engine.binpacking.selector_index import (
    IndexKey,
    SelectorIndex,
    SignatureIndex,
    anti_affinity_index_key,
    pod_index_keys,
    selector_index_key,
)
from unmoor.engine.binpacking.topology_counts import (
    NO_CONTRIBUTION,
    NodeClaimPresence,
    TopologyGroup,
    WeightFunc,
)
from unmoor.engine.binpacking.topology_filter import AffinityState, SpreadState, TopologyFilter
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.pods.affinity_terms import AffinityTerm, content_key
from unmoor.engine.pods.pod_info import PodInfo, SpreadConstraint
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.pod_signatures import PodSignature
from unmoor.engine.scheduling.topology import is_domain_eligible
from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.pod import Pod


class TopologyTracker:
    """The topology groups of a bin packer."""

    def __init__(self, req_groups: RequirementGroups, node_claims: NewNodeClaims) -> None:
        self._req_groups = req_groups
        self._node_claims = node_claims
        self._groups: list[TopologyGroup] = []
        self._by_content: dict[Hashable, TopologyGroup] = {}
        self._domains: dict[str, TopologyDomains] = {}
        self._specs: dict[int, _GroupSpec] = {}
        self._seen_terms: set[Hashable] = set()
        self._anti_affinity_terms: SelectorIndex[tuple[AffinityTerm, _GroupSpec]] = SelectorIndex()
        """Anti-affinity terms by selector. A term gets a group only once it selects a pod class."""
        self._groups_by_signature: dict[int, tuple[TopologyGroup, ...]] = {}
        """The groups that count each registered signature, by signature id."""
        self._signatures = SignatureIndex()
        self._group_index: SelectorIndex[TopologyGroup] = SelectorIndex()
        self._watched: SelectorIndex[AffinityTerm]
        self._removed_nodes: Counts = np.zeros(0, dtype=np.int64)
        self._removed_pods: dict[int, dict[int, int]] = {}
        """Pod counts on removed nodes, by signature id and node index."""
        self.active: list[TopologyGroup] = []

    def set_nodes(self, existing: ExistingNodes) -> None:
        """Switch to these nodes between simulations. Each group is recounted on its next use."""
        self._existing = existing
        self._node_domains: dict[int, Counts] = {}
        """By the id of a recounted group: each node's domain, or -1 if the node does not count."""
        self._eligible_domains: dict[Hashable, Counts] = {}
        for signature in existing.signatures:
            self.register(signature)

    def begin(self, watched: Iterable[AffinityTerm]) -> None:
        """Start a simulation. ``watched`` are the spread selectors of the pods to place."""
        self._watched = SelectorIndex()
        for term in watched:
            self._watched.add(selector_index_key(term.pod_selector), term)
        self._removed_nodes = np.array(list(self._existing.removed), dtype=np.int64)
        self._removed_pods = {}
        for index, signatures in self._existing.removed.items():
            for number, count in signatures.items():
                self._removed_pods.setdefault(number, {})[index] = count
        self._placed_on_nodes: dict[int, dict[int, int]] = {}
        self._placed_on_node_claims: dict[int, dict[PackedNodeClaim, int]] = {}

    def undo(self) -> None:
        for node_claim in self._node_claims.changed():
            for number, contribution in node_claim.contributions.items():
                self._groups[number].replace(contribution, NO_CONTRIBUTION)
        for group in self.active:
            self._apply_counts(self._placed_on_nodes, group, -1)
            self._count_removed(group, 1)
            group.is_active = False
        self.active = []

    def domains(self, key: str) -> TopologyDomains:
        domains = self._domains.get(key)
        if domains is None:
            domains = self._domains[key] = TopologyDomains(key)
        return domains

    def register(self, signature: PodSignature) -> None:
        """Start tracking a signature and its anti-affinity terms."""
        if signature.number in self._groups_by_signature:
            return
        self._groups_by_signature[signature.number] = ()
        if self._groups:
            term_keys = map(anti_affinity_index_key, signature.anti_affinity_keys)
            for group in self._group_index.lookup((*pod_index_keys(signature.sample), *term_keys)):
                self._add_if_selected(group, signature)
        self._signatures.add(signature)
        self._register_anti_affinity(signature)

    def _add_if_selected(self, group: TopologyGroup, signature: PodSignature) -> None:
        weight = group.compute_weight(signature)
        if weight:
            group.weights[signature.number] = weight
            self._groups_by_signature[signature.number] += (group,)

    def _register_anti_affinity(self, sig: PodSignature) -> None:
        for term, content in zip(sig.anti_affinity, sig.anti_affinity_keys, strict=True):
            if content not in self._seen_terms:
                self._seen_terms.add(content)
                spec = _GroupSpec(
                    ("anti-affinity", content),
                    term.key,
                    partial(_count_term, content),
                    anti_affinity_index_key(content),
                )
                self._anti_affinity_terms.add(selector_index_key(term.pod_selector), (term, spec))

    @property
    def anti_affinity_count(self) -> int:
        """The number of distinct anti-affinity terms."""
        return len(self._anti_affinity_terms)

    def build_filter(
        self, pod_class: EquivalenceClass, potential: dict[str, tuple[int, ...]]
    ) -> TopologyFilter:
        info = pod_class.pod_info
        spreads = [
            SpreadState(
                spread,
                self._spread_group(info, spread),
                spread.pod_selector.matches_pod(info.pod),
                potential.get(spread.key, ()),
            )
            for spread in info.spreads
        ]
        pod_affinity = [
            AffinityState(
                tuple(self._affinity_group(terms, term) for term in terms),
                all(term.pod_selector.matches_pod(info.pod) for term in terms),
            )
            for terms in info.pod_affinity
        ]
        pod_anti_affinity = [self._affinity_group((term,), term) for term in info.pod_anti_affinity]
        index_keys = pod_index_keys(info.pod)
        pod_anti_affinity += [
            self._get_group(spec)
            for term, spec in self._anti_affinity_terms.lookup(index_keys)
            if term.pod_selector.matches_pod(info.pod)
        ]
        return TopologyFilter(spreads, pod_affinity, pod_anti_affinity)

    def with_watched(self, base: TopologyFilter, pod: Pod) -> TopologyFilter:
        """Add the pending pods' spread selectors that match this pod. Only NodeClaims need them."""
        terms = self._watched.lookup(pod_index_keys(pod))
        watched = [self._affinity_group((t,), t) for t in terms if t.pod_selector.matches_pod(pod)]
        if not watched:
            return base
        return TopologyFilter(base.spreads, base.pod_affinity, base.pod_anti_affinity, watched)

    def locate_pods(self, spread: SpreadConstraint) -> Counts:
        """Return the node index of each bound pod that the constraint counts."""
        candidates = self._signatures.lookup(selector_index_key(spread.pod_selector))
        return self._existing.locate_pods(s.number for s in candidates if spread.counts(s.sample))

    def activate(self, topology: TopologyFilter) -> None:
        """Keep the pod counts of the filter's groups up to date from now on."""
        for group in (*topology.groups, *topology.watched):
            if not group.is_active:
                self._activate_group(group)

    def _spread_group(self, info: PodInfo, spread: SpreadConstraint) -> TopologyGroup:
        keys = tuple(sorted({spread.key, *(other.key for other in info.spreads if other.is_hard)}))
        spec = info.pod.spec
        affinity_key = content_key((spec.node_selector, info.required_terms))
        eligibility = (
            spread.key,
            keys,
            affinity_key if spread.honors_affinity else b"",
            content_key(info.tolerations) if spread.honors_taints else b"",
        )
        weak = proxy(self)  # A cycle would keep all arrays until a full garbage collection.
        return self._get_group(
            _GroupSpec(
                ("spread", spread.pod_selector.content, eligibility),
                spread.key,
                lambda signature: int(spread.counts(signature.sample)),
                selector_index_key(spread.pod_selector),
                node_domains=partial(
                    TopologyTracker._find_eligible_domains, weak, info, spread, keys, eligibility
                ),
                presence=partial(TopologyTracker._build_presence, weak, info, spread, keys),
                keys=frozenset(keys),
            )
        )

    def _find_eligible_domains(
        self, info: PodInfo, spread: SpreadConstraint, keys: Iterable[str], cache_key: Hashable
    ) -> Counts:
        def is_eligible(node: StateNode) -> bool:
            if spread.honors_affinity and not filters.matches_node_affinity(info, node):
                return False
            return not spread.honors_taints or taint.tolerates_all(info.tolerations, node.taints)

        if cache_key not in self._eligible_domains:
            eligible = self._existing.match(cache_key, info, is_eligible)
            for key in keys:
                eligible = eligible & (self._existing.domain_ids(self.domains(key)) >= 0)
            domain_ids = self._existing.domain_ids(self.domains(spread.key))
            self._eligible_domains[cache_key] = np.where(eligible, domain_ids, -1)
        return self._eligible_domains[cache_key]

    def _build_presence(
        self, info: PodInfo, spread: SpreadConstraint, keys: Iterable[str]
    ) -> NodeClaimPresence:
        req_groups = self._req_groups
        alternatives = [
            (req_groups.intern_alternative(alt), alt) for alt in info.spread_alternatives
        ]
        is_selective = spread.honors_affinity and all(len(alt) for _, alt in alternatives)

        def matches_req_group(number: int) -> bool:
            return any(
                req_groups.overlaps(req_groups.all[number], index, alt)
                for index, alt in alternatives
            )

        return NodeClaimPresence(
            self.domains(spread.key),
            [self.domains(key) for key in keys],
            (lambda base: taint.tolerates_all(info.tolerations, base.taints))
            if spread.honors_taints
            else None,
            matches_req_group if is_selective else None,
            lambda domain: is_domain_eligible(info, spread, domain),
        )

    def _affinity_group(self, terms: tuple[AffinityTerm, ...], term: AffinityTerm) -> TopologyGroup:
        selectors = sorted((member.pod_selector.content for member in terms), key=repr)
        content = ("affinity", term.key, tuple(selectors))

        def weight(signature: PodSignature) -> int:
            return int(all(member.pod_selector.matches_pod(signature.sample) for member in terms))

        return self._get_group(
            _GroupSpec(content, term.key, weight, selector_index_key(terms[0].pod_selector))
        )

    def _get_group(self, spec: _GroupSpec) -> TopologyGroup:
        if (group := self._by_content.get(spec.content)) is None:
            domains = self.domains(spec.key)
            group = TopologyGroup(len(self._groups), domains, spec.weight, spec.presence())
            self._groups.append(group)
            self._by_content[spec.content] = group
            group.keys = spec.keys or group.keys
            self._group_index.add(spec.index_key, group)
            self._specs[group.number] = spec
            for signature in self._signatures.lookup(spec.index_key):
                self._add_if_selected(group, signature)
            for key in sorted(group.keys - {names.HOSTNAME}):
                self._node_claims.domain_table(self.domains(key))
        return group

    def _recount(self, group: TopologyGroup) -> None:
        find_domains, existing = self._specs[group.number].node_domains, self._existing
        domain_ids = find_domains() if find_domains else existing.domain_ids(group.domains)
        numbers = [n for n, weight in group.weights.items() for _ in range(weight)]
        group.count_existing(domain_ids, existing.locate_pods(numbers))
        self._node_domains[group.number] = domain_ids

    def _activate_group(self, group: TopologyGroup) -> None:
        """Catch the group up with the changes since the simulation began."""
        if group.number not in self._node_domains:
            self._recount(group)
        group.is_active = True
        self.active.append(group)
        if group.presence is not None:
            group.presence.begin(self._node_claims)
        self._count_removed(group, -1)
        self._apply_counts(self._placed_on_nodes, group, 1)
        node_claims: dict[PackedNodeClaim, None] = {}
        for number in self._filter_counted(self._placed_on_node_claims, group):
            for node_claim, count in self._placed_on_node_claims[number].items():
                counted = node_claim.pod_counts.get(group.number, 0)
                node_claim.pod_counts[group.number] = counted + group.weights[number] * count
                node_claims[node_claim] = None
        for node_claim in node_claims:
            self._update(node_claim, group)

    def _filter_counted(self, signature_ids: Collection[int], group: TopologyGroup) -> list[int]:
        """Return the signature ids that the group counts, iterating over the smaller collection."""
        if len(signature_ids) < len(group.weights):
            return [number for number in signature_ids if number in group.weights]
        return [number for number in group.weights if number in signature_ids]

    def _count_removed(self, group: TopologyGroup, sign: int) -> None:
        if group.presence is not None and len(self._removed_nodes):
            removed_domains = self._node_domains[group.number][self._removed_nodes]
            group.add_nodes(removed_domains[removed_domains >= 0], sign)
        self._apply_counts(self._removed_pods, group, sign)

    def _apply_counts(
        self, counts: Mapping[int, dict[int, int]], group: TopologyGroup, sign: int
    ) -> None:
        """Apply pod counts, keyed by signature id and node index, to the group."""
        domain_ids = self._node_domains[group.number]
        for number in self._filter_counted(counts, group):
            weight = sign * group.weights[number]
            for index, count in counts[number].items():
                if (domain := domain_ids.item(index)) >= 0:
                    group.add(domain, weight * count)

    def _node_claim_domains(self, node_claim: PackedNodeClaim, key: str) -> tuple[int, ...]:
        if key == names.HOSTNAME:
            return (node_claim.host_id,)
        cached = node_claim.domains.get(key)
        return (
            node_claim.req_group.domains(self.domains(key), node_claim.flags)
            if cached is None
            else cached
        )

    def _update(self, node_claim: PackedNodeClaim, group: TopologyGroup) -> None:
        contribution: Contribution = NO_CONTRIBUTION
        pods = node_claim.pod_counts[group.number]
        domain_ids = self._node_claim_domains(node_claim, group.domains.key)
        if (
            pods
            and domain_ids
            and (group.presence is None or group.presence.is_eligible(node_claim))
        ):
            contribution = (domain_ids, pods)
        before = node_claim.contributions.get(group.number, NO_CONTRIBUTION)
        if contribution != before:
            group.replace(before, contribution)
            node_claim.contributions[group.number] = contribution

    def record_on_node(self, index: int, signature: PodSignature) -> None:
        self.register(signature)
        nodes = self._placed_on_nodes.setdefault(signature.number, {})
        nodes[index] = nodes.get(index, 0) + 1
        for group in self._active_groups(signature):
            if (domain := self._node_domains[group.number].item(index)) >= 0:
                group.add(domain, group.weights[signature.number])

    def record_on_node_claim(
        self,
        node_claim: PackedNodeClaim,
        signature: PodSignature,
        narrowed: Collection[str],
        *,
        requirements_changed: bool,
    ) -> None:
        """Count a pod on a NodeClaim, and recount the NodeClaim's other pods if its options have
        shrunk.

        ``narrowed`` names the labels that may now have fewer possible values.
        """
        self.register(signature)
        node_claims = self._placed_on_node_claims.setdefault(signature.number, {})
        node_claims[node_claim] = node_claims.get(node_claim, 0) + 1
        for group in self._active_groups(signature):
            counted = node_claim.pod_counts.get(group.number, 0)
            node_claim.pod_counts[group.number] = counted + group.weights[signature.number]
            self._update(node_claim, group)
        if not narrowed and not requirements_changed:
            return
        for number in node_claim.pod_counts:
            group = self._groups[number]
            is_selective = group.presence is not None and group.presence.depends_on_requirements
            if (requirements_changed and is_selective) or not group.keys.isdisjoint(narrowed):
                self._update(node_claim, group)

    def _active_groups(self, signature: PodSignature) -> Iterable[TopologyGroup]:
        return [group for group in self._groups_by_signature[signature.number] if group.is_active]


class _GroupSpec(msgspec.Struct, frozen=True):
    """Describes what a topology group counts. ``index_key`` finds every pod that it may count."""

    content: Hashable
    key: str
    weight: WeightFunc
    index_key: IndexKey
    node_domains: Callable[[], Counts] | None = None
    presence: Callable[[], NodeClaimPresence | None] = lambda: None
    keys: frozenset[str] = frozenset()


def _count_term(content: Hashable, signature: PodSignature) -> int:
    return signature.anti_affinity_keys.count(content)
