"""Tests that cached candidate data equals freshly computed data after any change."""

from random import Random
from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import IDENTITY, moment, pdb, replace_fields
from tests.support.policy import priced_cluster
from tests.support.policy.priced_cluster import consolidating_pool
from unmoor.drain import pods
from unmoor.model import kinds, names
from unmoor.model.core.pod import Pod
from unmoor.policy.consolidation.method import should_disrupt
from unmoor.policy.context.candidate_cache import CandidateCache
from unmoor.policy.methods.registry import METHODS
from unmoor.policy.selection import eligibility
from unmoor.runtime.cache.store import Store
from unmoor.steps.verdict import Method

NODES = "abcdef"
NAMESPACES = ("red", "blue")


class MutatingCluster:
    """A cluster that applies random mutations."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.store = Store(identity=IDENTITY)
        self.version = 0
        self.put(consolidating_pool(), pdb("web", namespace="red", allowed=1))
        for name in NODES:
            self.put(*priced_cluster.node(name))
            self.add_pod(name)
            self.add_pod(name)

    def put(self, *objects: Any) -> None:
        for obj in objects:
            self.version += 1
            newer = replace_fields(obj, metadata__resource_version=str(self.version))
            self.store.put(kinds.KINDS[kinds.KIND_BY_TYPE[type(obj)]], newer)

    def add_pod(self, on: str) -> None:
        namespace, annotations = self.rng.choice(NAMESPACES), {}
        if self.rng.random() < 0.2:
            annotations = {names.DO_NOT_EVICT: "true"}
        name = f"web-{self.version}"
        created = priced_cluster.pod(name, on, annotations=annotations)
        self.put(replace_fields(created, metadata__namespace=namespace))

    def mutate(self) -> None:
        rng = self.rng
        node = self.store.node(rng.choice(NODES))
        all_pods: list[Pod] = self.store.sorted(kinds.PODS)
        target = rng.choice(all_pods)
        match rng.randrange(8):
            case 0:
                self.add_pod(rng.choice(NODES))
            case 1 if len(all_pods) > len(NODES):
                self.store.drop(kinds.PODS, target)
            case 2:
                self.put(
                    replace_fields(
                        target, metadata__deletion_timestamp=builders.at(rng.choice((0, 600)))
                    )
                )
            case 3:
                name, namespace = rng.choice(("web", "all")), rng.choice(NAMESPACES)
                self.put(pdb(name, namespace=namespace, allowed=rng.randrange(2)))
            case 4:
                self.put(
                    replace_fields(target, metadata__labels={"app": rng.choice(("web", "db"))})
                )
            case 5 if node is not None:
                annotations = {names.DO_NOT_DISRUPT: "true"} if rng.random() < 0.5 else {}
                self.put(replace_fields(node, metadata__annotations=annotations))
            case 6 if node is not None:
                uid = f"{node.uid}-{self.version}"  # recreated under the same name
                self.put(replace_fields(node, metadata__uid=uid))
            case _:
                self.put(consolidating_pool(weight=rng.choice((1, 1000))))


@pytest.mark.parametrize("seed", range(12))
def test_cached_scan_equals_uncached_scan(seed: int) -> None:
    cluster, last = MutatingCluster(seed), None
    for after_s in range(0, 1500, 100):
        view, now = cluster.store.freeze(), moment(after_s)
        last = CandidateCache(view, now, last, index_pods=True)

        for spec in METHODS:
            scan = eligibility.scan_nodes(view, spec.method, spec.should_disrupt, now, last)
            assert scan == eligibility.scan_nodes(view, spec.method, spec.should_disrupt, now)
        for _ in range(cluster.rng.randrange(3)):
            cluster.mutate()


def test_entries_of_unchanged_nodes_are_reused() -> None:
    cluster = MutatingCluster(0)
    view = cluster.store.freeze()
    first = CandidateCache(view, moment(), index_pods=True)
    eligibility.scan_nodes(view, Method.CONSOLIDATION, should_disrupt, moment(), first)
    cluster.add_pod("a")
    later = CandidateCache(cluster.store.freeze(), moment(60), first, index_pods=True)

    reused = [
        name for name in NODES if later.get_counted_pods(name) is first.get_counted_pods(name)
    ]
    assert reused == list(NODES[1:])


def test_a_cache_that_reads_no_node_passes_on_the_entries_and_what_has_changed() -> None:
    def scan(cache):
        return eligibility.scan_nodes(
            cache.view, Method.CONSOLIDATION, should_disrupt, moment(), cache
        )

    cluster = MutatingCluster(1)
    first = CandidateCache(cluster.store.freeze(), moment(), index_pods=True)
    before = scan(first)
    cluster.put(*(pdb("web", namespace=namespace, allowed=0) for namespace in NAMESPACES))
    unused = CandidateCache(cluster.store.freeze(), moment(), first, index_pods=True)
    later = CandidateCache(cluster.store.freeze(), moment(), unused, index_pods=True)

    assert scan(later) == scan(CandidateCache(later.view, moment())) != before
    assert later.get_counted_pods("a") is first.get_counted_pods("a")


def test_terminating_pod_is_reevaluated_over_time() -> None:
    cluster = MutatingCluster(0)
    for pod in cluster.store.pods_on("a"):
        cluster.put(replace_fields(pod, metadata__deletion_timestamp=builders.at(30)))
    view = cluster.store.freeze()
    timeout_s = view.settings.timing.stuck_terminating_timeout_s
    first = CandidateCache(view, moment(), index_pods=True)
    late = moment(60 + timeout_s)

    assert first.get_counted_pods("a") == view.pods_on("a")
    assert CandidateCache(view, late, first).get_counted_pods("a") == ()
    assert pods.filter_counted(view.pods_on("a"), late, pods.StuckPodTimeouts(timeout_s)) == ()


def test_later_cache_does_not_modify_earlier_one() -> None:
    cluster = MutatingCluster(1)
    view = cluster.store.freeze()
    first = CandidateCache(view, moment(), index_pods=True)
    before = eligibility.scan_nodes(view, Method.CONSOLIDATION, should_disrupt, moment(), first)
    cluster.put(*(pdb("web", namespace=namespace, allowed=0) for namespace in NAMESPACES))
    now = cluster.store.freeze()
    later = CandidateCache(now, moment(), first, index_pods=True)
    after = eligibility.scan_nodes(now, Method.CONSOLIDATION, should_disrupt, moment(), later)

    assert after != before
    assert (
        eligibility.scan_nodes(view, Method.CONSOLIDATION, should_disrupt, moment(), first)
        == before
    )
