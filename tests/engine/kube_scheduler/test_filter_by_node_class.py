"""Filtering once per class of nodes matches the reference filters on every node."""

import pytest
from msgspec.structs import replace

from tests.support import builders
from tests.support.sim.generated_clusters import decode_objects, generate
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.kube_scheduler.cache import Cache, SchedulerPodCache
from unmoor.engine.kube_scheduler.filter import feasible_nodes, filter_all_nodes, filter_one_node
from unmoor.engine.pods.affinity_terms import PodIndex
from unmoor.engine.pods.pod_info import (
    build_pod_info,
    build_required_pod_info,
    build_spread,
    max_relaxation,
)
from unmoor.engine.scheduling import reference
from unmoor.engine.scheduling.topology import build_topology
from unmoor.model import kinds, names, resources
from unmoor.model.core.pod_spec import TopologySpreadConstraint
from unmoor.model.core.taint import Taint, Toleration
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


@pytest.mark.parametrize("seed", range(8))
def test_feasible_nodes_follow_bound_pods_and_removed_nodes(seed: int) -> None:
    view = build_view(hard_profile(seed))
    cache = Cache(view)
    cache.refresh(())
    for step, pod in enumerate(view.sorted(kinds.PODS) * 3):
        pod_info, nodes = build_required_pod_info(pod, view), list(cache.nodes.values())
        topology = build_topology(pod_info, view, nodes, {})
        expected = [n for n in nodes if not reference.filter_existing_node(pod_info, topology, n)]

        assert feasible_nodes(pod_info, cache) == expected

        if expected:
            cache.assume(expected[0].name, pod_info)
        if step % 20 == 19 and len(nodes) > 2:
            cache.remove_node(nodes[step % len(nodes)].name)


def test_request_at_the_maximum_fits_nowhere() -> None:
    pod, limit = builders.pod("web"), resources.MAX_AMOUNT
    view, node = View.from_objects(pod), StateNode(name="a", labels={}, allocatable={"cpu": limit})
    cache = Cache.from_nodes(view, [node], SchedulerPodCache())
    infos = [replace(cache.get_pod_info(pod), requests={"cpu": n}) for n in (limit - 1, limit)]

    assert [len(feasible_nodes(info, cache)) for info in infos] == [1, 0]


def test_pod_index_selects_what_the_selector_matches() -> None:
    view = build_view(ClusterProfile(seed=1, nodes=20))
    pods = view.sorted(kinds.PODS)
    infos = [build_pod_info(pod, view, 0) for pod in pods]
    selectors = [term.pod_selector for i in infos for term in (*i.spreads, *i.pod_anti_affinity)]
    index = PodIndex(pods)
    assert selectors

    for selector in selectors:
        assert list(index.select(selector)) == list(filter(selector.matches_pod, pods))


def test_cached_spread_domains_depend_on_tolerations() -> None:
    pod, zone = builders.pod("web"), {names.ZONE: "a"}
    node = StateNode(name="n", labels=zone, taints=(Taint(key="gpu", effect="NoSchedule"),))
    cache = Cache.from_nodes(View.from_objects(pod), [node], SchedulerPodCache())
    constraint = TopologySpreadConstraint(
        topology_key=names.ZONE, max_skew=1, node_taints_policy="Honor"
    )
    spread, intolerant = build_spread(pod, constraint), cache.get_pod_info(pod)
    tolerant = replace(intolerant, tolerations=(Toleration(operator="Exists"),))

    assert [cache.domains(info, spread, ()) for info in (intolerant, tolerant)] == [{}, {"n": "a"}]
