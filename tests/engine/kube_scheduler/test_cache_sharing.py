"""Tests that caches built from one pod cache do not affect each other."""

from tests.support import builders
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.kube_scheduler.cache import Cache, SchedulerPodCache
from unmoor.engine.pods.affinity_terms import PodSelector
from unmoor.model.core.label_selector import LabelSelector
from unmoor.model.state.snapshot import View

WEB = {"app": "web"}


def test_each_cache_has_only_its_own_pods() -> None:
    pods = [builders.pod(f"web-{name}", on=name, labels=WEB) for name in "ab"]
    nodes = [
        StateNode(name=pod.node_name, labels={}, allocatable={"pods": 10}, pods=(pod,))
        for pod in pods
    ]
    view, usage = View.from_objects(*pods).freeze(), SchedulerPodCache()
    changed, untouched = (Cache.from_nodes(view, nodes, usage) for _ in range(2))
    changed.assume("a", changed.get_pod_info(pods[1]))
    smaller, later = (Cache.from_nodes(view, subset, usage) for subset in (nodes[:1], nodes))
    caches = (changed, untouched, smaller, later)
    selector = PodSelector(None, LabelSelector(match_labels=WEB))

    assert [cache.pods.count(selector, with_terminating=True) for cache in caches] == [
        {"a": 2, "b": 1},
        {"a": 1, "b": 1},
        {"a": 1},
        {"a": 1, "b": 1},
    ]
    assert [cache.nodes["a"].free["pods"] for cache in caches] == [8, 9, 9, 9]


def test_a_removed_pod_stays_in_other_caches() -> None:
    pod = builders.pod("web", on="a")
    node = StateNode(name="a", labels={}, allocatable={"pods": 10}, pods=(pod,))
    view, usage = View.from_objects(pod).freeze(), SchedulerPodCache()
    changed, untouched = (Cache.from_nodes(view, [node], usage) for _ in range(2))

    changed.remove_pod(pod)

    assert [cache.nodes["a"].pods for cache in (changed, untouched)] == [[], [pod]]
