"""Filtering once per class of nodes matches the reference filters on every node."""

import pytest

from tests.support.sim.generated_clusters import decode_objects, generate
from unmoor.engine.kube_scheduler.cache import Cache, SchedulerPodCache
from unmoor.engine.kube_scheduler.filter import feasible_nodes, filter_all_nodes, filter_one_node
from unmoor.engine.pods.pod_info import build_pod_info, build_required_pod_info, max_relaxation
from unmoor.engine.scheduling import reference
from unmoor.engine.scheduling.topology import build_topology
from unmoor.model import kinds
from unmoor.model.state.snapshot import View
from unmoor.sim.clusters.profile import ClusterProfile, hard_profile


def build_view(profile: ClusterProfile) -> View:
    objects = generate(profile)
    present = sorted({ref.kind for ref, _ in objects} & kinds.KINDS.keys())
    return View.from_objects(
        *(obj for kind in present for obj in decode_objects(objects, kinds.KINDS[kind]))
    )


def test_pod_info_is_cached_per_view() -> None:
    view, usage = build_view(ClusterProfile(seed=1, nodes=20)), SchedulerPodCache()
    pods, without_claims = view.sorted(kinds.PODS), View.from_objects()
    assert any(
        build_required_pod_info(pod, view) != build_required_pod_info(pod, without_claims)
        for pod in pods
    )

    for current in (view, view, without_claims):
        for pod in pods:
            assert usage.get_pod_info(pod, current) == build_required_pod_info(pod, current)
            assert usage.get_pod_info(pod, current, 0) == build_pod_info(
                pod, current, 0, has_soft_taints=True
            )


@pytest.mark.parametrize(
    "profile", [*map(hard_profile, range(12)), ClusterProfile(seed=1, nodes=20)]
)
def test_filter_results_match_the_reference(profile: ClusterProfile) -> None:
    view = build_view(profile)
    cache = Cache(view)
    for pod in view.sorted(kinds.PODS):
        cache.invalidate(pod.node_name)
        cache.refresh(())
        nodes = list(cache.nodes.values())
        for relaxation in range(max_relaxation(pod) + 1):
            pod_info = build_pod_info(pod, view, relaxation)
            topology = build_topology(pod_info, view, nodes, {})
            expected = {
                node: reference.filter_existing_node(pod_info, topology, node) for node in nodes
            }

            for node, failures in zip(nodes, filter_all_nodes(pod_info, cache), strict=True):
                assert [failure.constraint for failure in failures] == [
                    failure.constraint for failure in expected[node]
                ]
            assert feasible_nodes(pod_info, cache) == [node for node in nodes if not expected[node]]
            if not any(need.is_exclusive for need in pod_info.volumes):
                for _, count in topology.pod_anti_affinity:
                    count.examples.clear()  # The cached counts name no conflicting pod.
            last = reference.filter_existing_node(pod_info, topology, nodes[-1])
            assert filter_one_node(pod_info, cache, nodes[-1].name) == last
