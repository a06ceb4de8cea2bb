"""Unused count arrays take no memory, since nearly every workload has a topology group."""

import numpy as np

from unmoor.engine.binpacking.interning import TopologyDomains
from unmoor.engine.binpacking.topology_counts import TopologyGroup
from unmoor.engine.scheduling.pod_signatures import PodSignature
from unmoor.model import names


def _once(signature: PodSignature) -> int:
    del signature
    return 1


def make_group(count: int) -> TopologyGroup:
    """A group over ``count`` zones, without machine presence."""
    domains = TopologyDomains(names.ZONE)
    for number in range(count):
        domains.intern(f"z{number}")
    return TopologyGroup(0, domains, _once, None)


def test_possible_counts_are_not_allocated_until_needed() -> None:
    group = make_group(1000)
    group.add(7, 2)
    group.replace(((), 0), ((7,), 3))

    assert group.possible.strides == group.node_counts.strides == (0,)
    assert (group.max_count(7), group.max_count(8), group.total) == (5, 0, 5)


def test_possible_pods_count_in_each_domain_after_growth() -> None:
    group = make_group(3)
    group.domains.intern("later")
    for number in range(200):
        group.domains.intern(f"more-{number}")

    group.replace(((), 0), ((0, 3), 2))
    group.grow()

    assert [group.max_count(domain) for domain in range(5)] == [2, 0, 0, 2, 0]
    assert group.max_counts(np.arange(4)).tolist() == [2, 0, 0, 2]
    assert group.certain.sum() == 0
    group.replace(((0, 3), 2), ((3,), 2))
    assert [group.max_count(domain) for domain in range(5)] == [0, 0, 0, 2, 0]
    assert group.certain.sum() == 2
