"""The generated benchmark matches Karpenter's published numbers."""

from collections import Counter

import msgspec
import pytest

from tests.support.sim import karpenter_benchmark
from unmoor.model import kinds, names
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_pool import node_requirements, validate
from unmoor.model.karpenter.provisioner import Provisioner
from unmoor.model.karpenter.v1alpha5 import read_pool

GIB = 2**30


def diverse_pods(count: int, seed: int = 0) -> list[Pod]:
    return [msgspec.convert(body, Pod) for _, body in karpenter_benchmark.diverse_pods(count, seed)]


def test_types() -> None:
    types = karpenter_benchmark.instance_types()

    assert len(types) == 400
    third = types[2]
    assert third.capacity["cpu"] == 3000
    assert third.capacity["memory"] == 6 * GIB
    assert third.capacity["pods"] == 30
    assert third.allocatable["cpu"] == 2900
    assert third.allocatable["memory"] == 6 * GIB - 10 * 2**20
    assert {offering.price_usd_per_h for offering in third.offerings} == {
        0.944245
    }  # 0.3 + 6.44245 GB * 0.1
    offered = {(offering.capacity_type, offering.zone) for offering in third.offerings}
    assert offered == {
        ("spot", "zone-1"), ("spot", "zone-2"),
        ("on-demand", "zone-1"), ("on-demand", "zone-2"), ("on-demand", "zone-3"),
    }  # fmt: skip


def test_node_pool_allows_every_offering() -> None:
    _, body = karpenter_benchmark.provisioner()
    node_pool = read_pool(msgspec.convert(body, Provisioner))

    assert validate(node_pool) == ()
    requirements = node_requirements(node_pool)
    for instance_type in karpenter_benchmark.instance_types():
        for offering in instance_type.offerings:
            labels = {
                **instance_type.labels,
                names.ZONE: offering.zone,
                names.CAPACITY_TYPE: offering.capacity_type,
                names.PROVISIONER_NAME: node_pool.name,
            }
            assert requirements.allows(labels)


@pytest.mark.parametrize(("count", "plain"), [(1, 1), (50, 10), (103, 23)])
def test_five_kinds_in_equal_parts(count: int, plain: int) -> None:
    counts = Counter(classify(pod) for pod in diverse_pods(count))

    per_variant = (count - plain) // 4
    others = dict.fromkeys(("zone spread", "host spread", "near", "alone"), per_variant)
    assert counts == +Counter({"plain": plain, **others})


def classify(pod: Pod) -> str:
    if pod.spec.topology_spread_constraints:
        (spread,) = pod.spec.topology_spread_constraints
        assert (spread.max_skew, spread.when_unsatisfiable) == (1, "DoNotSchedule")
        return {names.ZONE: "zone spread", names.HOSTNAME: "host spread"}[spread.topology_key]
    if pod.spec.affinity is None:
        return "plain"
    affinity, anti_affinity = pod.spec.affinity.pod_affinity, pod.spec.affinity.pod_anti_affinity
    (term,) = (affinity or anti_affinity).required if affinity or anti_affinity else ()  # type: ignore[union-attr]
    assert term.label_selector is not None
    assert term.label_selector.matches(pod.metadata.labels)
    assert term.topology_key == (names.ZONE if affinity else names.HOSTNAME)
    return "near" if affinity else "alone"


def test_spread_selector_is_drawn_independently_of_the_pod_label() -> None:
    spreading = [pod for pod in diverse_pods(500) if pod.spec.topology_spread_constraints]
    seen = {
        (
            pod.metadata.labels[karpenter_benchmark.SPREAD_LABEL],
            spread.label_selector.match_labels[karpenter_benchmark.SPREAD_LABEL],
        )
        for pod in spreading
        for spread in pod.spec.topology_spread_constraints
        if spread.label_selector is not None
    }

    assert len(seen) > 40  # of 49
    affinity_values = {
        pod.metadata.labels.get(karpenter_benchmark.AFFINITY_LABEL) for pod in diverse_pods(500)
    } - {None}
    assert len(affinity_values) == 7


def test_sizes_are_drawn_from_all_of_both_lists() -> None:
    all_requests = [pod.spec.containers[0].resources.requests for pod in diverse_pods(1000)]

    assert {requests["cpu"] for requests in all_requests} == {"100m", "250m", "500m", "1", "1500m"}
    assert {requests["memory"] for requests in all_requests} == {
        "100Mi", "256Mi", "512Mi", "1024Mi", "2048Mi", "4096Mi"
    }  # fmt: skip


def test_preference_pods_share_one_affinity() -> None:
    generated = karpenter_benchmark.preference_pods()
    pods = [msgspec.convert(body, Pod) for _, body in generated[::10]]

    assert len(generated) == 4000
    assert len({msgspec.json.encode(pod.spec.affinity) for pod in pods}) == 1
    affinity = pods[0].spec.affinity
    assert affinity is not None
    assert affinity.node_affinity is not None
    assert affinity.pod_anti_affinity is not None
    assert [term.weight for term in affinity.node_affinity.preferred] == [100]
    keys = [term.pod_affinity_term.topology_key for term in affinity.pod_anti_affinity.preferred]
    assert keys == [names.HOSTNAME, names.ZONE]


def test_same_seed_same_pods() -> None:
    assert karpenter_benchmark.diverse_pods(50, 3) == karpenter_benchmark.diverse_pods(50, 3)
    assert karpenter_benchmark.diverse_pods(50, 3) != karpenter_benchmark.diverse_pods(50, 4)
    assert {ref.kind for ref, _ in karpenter_benchmark.diverse_pods(5)} == {kinds.PODS.kind}
