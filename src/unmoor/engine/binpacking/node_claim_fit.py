"""Fits a pod class onto a pending NodeClaim, with the same result as the reference scheduler."""

import numpy as np

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.instance_types import Flags, RequirementGroup, RequirementGroups
from unmoor.engine.binpacking.new_node_claims import PackedNodeClaim
from unmoor.engine.binpacking.topology import TopologyTracker
from unmoor.engine.binpacking.topology_filter import TopologyFilter
from unmoor.engine.cluster_state import InFlightNodeClaim, NodeClaimTemplate
from unmoor.engine.pods.exclusive_resources import find_conflicts
from unmoor.engine.pods.volumes import count_by_driver
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.min_values import check_min_values
from unmoor.engine.scheduling.topology import NEW_HOST
from unmoor.model import names
from unmoor.model.requirement import Requirements


class NodeClaimFitter:
    """Filters pod classes against pending NodeClaims."""

    def __init__(self, req_groups: RequirementGroups, tracker: TopologyTracker) -> None:
        self._req_groups = req_groups
        self._types = req_groups.types
        self._tracker = tracker
        self._tolerated: dict[tuple[int, int], bool] = {}
        self._meets_min_values: dict[tuple[str, bytes], bool] = {}
        self._alternatives: dict[int, tuple[tuple[int, Requirements], ...]] = {}

    def is_unconstrained(self, pod_class: EquivalenceClass) -> bool:
        """Check whether one of the class's alternative requirement sets is empty."""
        return any(not len(alternative) for alternative in pod_class.pod_info.alternatives)

    def get_alternatives(self, pod_class: EquivalenceClass) -> tuple[tuple[int, Requirements], ...]:
        """Return the class's requirement sets with their ids."""
        cached = self._alternatives.get(pod_class.profile_id)
        if cached is None:
            cached = tuple(
                (self._req_groups.intern_alternative(alt), alt)
                for alt in pod_class.pod_info.alternatives
            )
            self._alternatives[pod_class.profile_id] = cached
        return cached

    def tolerates(
        self, pod_class: EquivalenceClass, base: NodeClaimTemplate | InFlightNodeClaim
    ) -> bool:
        key = (pod_class.node_filter_id, id(base))
        is_tolerated = self._tolerated.get(key)
        if is_tolerated is None:
            is_tolerated = not filters.filter_node_claim_base(pod_class.pod_info, base)
            self._tolerated[key] = is_tolerated
        return is_tolerated

    def passes_base_filters(
        self, pod_class: EquivalenceClass, base: NodeClaimTemplate | InFlightNodeClaim
    ) -> bool:
        """Check taints and the DaemonSets' exclusive resources, which apply to every type."""
        return self.tolerates(pod_class, base) and not find_conflicts(
            pod_class.pod_info.exclusive_resources, base.exclusive_resources
        )

    def fit(
        self, pod_class: EquivalenceClass, topology: TopologyFilter, node_claim: PackedNodeClaim
    ) -> tuple[RequirementGroup, Flags] | None:
        """Return the NodeClaim's narrowed requirements and types with the pod, or None."""
        if not self.tolerates(pod_class, node_claim.base):
            return None
        if pod_class.pod_info.exclusive_resources and find_conflicts(
            pod_class.pod_info.exclusive_resources, node_claim.exclusive_resources
        ):
            return None
        fitting = node_claim.flags & self._types.fit(node_claim.get_requests_with(pod_class))
        if pod_class.pod_info.volumes:
            counts = count_by_driver((*node_claim.volumes, *pod_class.pod_info.volumes))
            fitting &= self._types.can_attach(node_claim.base.volume_limits, counts)
        if not np.count_nonzero(fitting):
            return None
        # The terms of a node affinity are ORed, so the first alternative that fits is enough.
        for number, alternative in self.get_alternatives(pod_class):
            req_group = self._req_groups.intersect(node_claim.req_group, number, alternative)
            if req_group is None:
                continue
            flags: Flags = fitting & req_group.types
            narrowed = (req_group, flags) if np.count_nonzero(flags) else None
            for domains in topology.domains:
                if narrowed is not None:
                    narrowed = self._narrow_to_domains(topology, node_claim, narrowed, domains.key)
            if narrowed is not None and self._has_min_values(node_claim.base, narrowed[1]):
                return narrowed
        return None

    def _has_min_values(self, base: NodeClaimTemplate | InFlightNodeClaim, flags: Flags) -> bool:
        if not isinstance(base, NodeClaimTemplate) or not base.min_values:
            return True
        key = (base.node_pool, flags.tobytes())
        if key not in self._meets_min_values:
            types = self._types.select(flags)
            self._meets_min_values[key] = check_min_values(base.min_values, types) is None
        return self._meets_min_values[key]

    def _narrow_to_domains(
        self,
        topology: TopologyFilter,
        node_claim: PackedNodeClaim,
        current: tuple[RequirementGroup, Flags],
        key: str,
    ) -> tuple[RequirementGroup, Flags] | None:
        req_group, flags = current
        domains = self._tracker.domains(key)
        is_host = key == names.HOSTNAME
        numbers = (node_claim.host_id,) if is_host else self.possible_domains(key, req_group, flags)
        if not numbers:
            return None if topology.requires_label(key) else current
        allowed = topology.allowed(domains)
        kept = [domain for domain in numbers if allowed[domain]]
        if not kept:
            return None
        must_pin = topology.must_pin(key)
        # A new node is its own hostname domain, so there is nothing to narrow for that key.
        if is_host or (len(kept) == len(numbers) and not must_pin):
            return current
        kept.sort(key=lambda domain: topology.rank(key, domain, domains.names[domain]))
        choices = [(domain,) for domain in kept] if must_pin else [tuple(kept)]
        for choice in choices:
            values = tuple(sorted(domains.names[domain] for domain in choice))
            narrowed = self._req_groups.narrow_to_domains(req_group, key, values)
            remaining: Flags = flags & narrowed.types
            if np.count_nonzero(remaining):
                return narrowed, remaining
        return None

    def possible_domains(
        self, key: str, req_group: RequirementGroup, flags: Flags
    ) -> tuple[int, ...]:
        """Return the domains of a label that a new NodeClaim with these types could be in."""
        domains = self._tracker.domains(key)
        if key == names.HOSTNAME:
            return (domains.intern(NEW_HOST),)
        return req_group.domains(domains, flags)
