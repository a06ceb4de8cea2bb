"""Explains why the existing nodes refuse a pod, at a cost that suits every node of a pass.

The bin packer's arrays rank all nodes by how close they come to fitting the pod. Only a few of them
are then checked in detail.
"""

from collections.abc import Iterator

import msgspec
import numpy as np

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.scheduler import BinPacker
from unmoor.engine.reasons import Constraint, FilterFailure, FilterFailures, with_destination
from unmoor.engine.scheduling import reference, topology
from unmoor.engine.scheduling.nominated import filter_nominated
from unmoor.engine.scheduling.volume_starts import filter_volume_starts
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod

MAX_CHECKED_NODES = 6
MAX_REPORTED_NODES = 3
_NODE_FILTER_RANK = 100
"""A node that fails a taint or a selector ranks behind all nodes that only lack capacity."""


class Refusals(msgspec.Struct, frozen=True):
    """Why a pod fits on none of the other nodes.

    ``closest`` has the failures of the nodes that come closest to fitting it, one node per cause.
    With ``is_after_moves``, the pod would fit if the other pods of its node did not move too.
    """

    pod: Key
    closest: tuple[FilterFailures, ...]
    is_after_moves: bool = False


def find_refusals(packer: BinPacker, pod: Pod, relaxed: tuple[str, ...] | None) -> Refusals | None:
    """Return why no node takes the pod in the running simulation, or None if one does.

    The pod keeps its preferences, except the ``relaxed`` ones; with None, it keeps none.
    """
    last = packer.classes.get(pod, 0).max_relaxation
    classes = [packer.classes.get(pod, level) for level in range(last + 1)]
    pod_class = next((c for c in classes if c.pod_info.relaxed == relaxed), classes[-1])
    existing = packer.existing
    by_cause: dict[frozenset[object], FilterFailures] = {}
    for index in _sample_nodes(packer, pod_class):
        failures = _filter_node(packer, pod_class, index)
        if not failures:
            return None
        name = existing.state_nodes[index].name
        cause = frozenset((f.constraint, "" if f.subject == name else f.subject) for f in failures)
        if not any(known <= cause for known in by_cause):
            by_cause[cause] = with_destination(name, failures)
    closest = tuple(by_cause.values())[:MAX_REPORTED_NODES]
    return Refusals(pod.key, closest)


def _sample_nodes(packer: BinPacker, pod_class: EquivalenceClass) -> list[int]:
    """Return the closest nodes, with at most two of those that fail the same way."""
    existing, constraints = packer.existing, packer.get_topology(pod_class)
    passes = [existing.free[:, column] >= amount for column, amount in pod_class.nonzero_requests]
    passes += [
        constraints.filter_domains(domains, existing.domain_ids(domains))
        for domains in constraints.domains
    ]
    ranks = _NODE_FILTER_RANK * ~existing.filter_nodes(pod_class)
    patterns = np.zeros(existing.count, dtype=np.int64)
    for mask in passes:
        ranks += ~mask
        # Each filter adds one bit, so nodes that fail the same filters get the same number.
        patterns = 2 * patterns + ~mask
    is_left = np.ones(existing.count, dtype=bool)
    is_left[list(existing.removed)] = False
    sample: list[int] = []
    while is_left.any() and len(sample) < MAX_CHECKED_NODES:
        best = np.flatnonzero(is_left)[ranks[is_left].argmin()]
        is_same = is_left & (ranks == ranks[best]) & (patterns == patterns[best])
        sample += np.flatnonzero(is_same)[:2].tolist()
        is_left &= ~is_same
    return sample


def _filter_node(packer: BinPacker, pod_class: EquivalenceClass, index: int) -> FilterFailures:
    info, node = pod_class.pod_info, packer.existing.get_node(index)
    failures = (
        *reference.filter_ignoring_topology(info, node),
        *_filter_topology(packer, pod_class, index),
    )
    return (
        tuple(dict.fromkeys(failures))
        or filter_nominated(info, node)
        or filter_volume_starts(info, node)
    )


def _filter_topology(
    packer: BinPacker, pod_class: EquivalenceClass, index: int
) -> Iterator[FilterFailure]:
    existing, constraints = packer.existing, packer.get_topology(pod_class)
    for domains in constraints.domains:
        domain_ids = existing.domain_ids(domains)
        domain = int(domain_ids[index])
        name = domains.names[domain] if domain >= 0 else ""
        for constraint in constraints.find_violations(domains, domain):
            if domain < 0:
                message = "the node lacks this label"
            elif constraint is Constraint.SPREAD:
                message = f"one more pod in {name} exceeds maxSkew"
            elif constraint is Constraint.POD_AFFINITY:
                message = f"no matching pod in {name}"
            else:
                members = np.flatnonzero(domain_ids == domain).tolist()
                nodes = (existing.get_node(i) for i in members if i not in existing.removed)
                other = topology.find_conflicting_pod(
                    pod_class.pod_info, domains.key, nodes, packer.state.view
                )
                message = topology.describe_conflict(other, [name])
            yield FilterFailure(constraint, domains.key, message)
