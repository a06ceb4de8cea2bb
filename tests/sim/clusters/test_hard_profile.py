"""Hard clusters cover every feature and every variant."""

from collections import Counter
from collections.abc import Iterator
from functools import cache
from typing import Any

import pytest

from tests.support.sim.cluster_statistics import count_features
from tests.support.sim.generated_clusters import generate, raw_objects
from unmoor.model.core.meta import JSON
from unmoor.sim.clusters.profile import PREREQUISITES, ClusterFeature, hard_profile
from unmoor.sim.fixtures import Manifest

SEEDS = range(60)
MIN_OCCURRENCES = 5
"""Each feature occurs in at least this many of the sixty clusters."""


@cache
def clusters() -> tuple[tuple[Manifest, ...], ...]:
    return tuple(generate(hard_profile(seed)) for seed in SEEDS)


def test_every_feature_occurs_often() -> None:
    counts = Counter(feature for objects in clusters() for feature in count_features(objects))

    assert {
        feature: counts[feature] for feature in ClusterFeature if counts[feature] < MIN_OCCURRENCES
    } == {}


def test_clusters_are_small_with_bound_and_pending_pods() -> None:
    bound = Counter[bool]()
    for objects in clusters():
        pods = [
            pod
            for pod in raw_objects(objects, "Pod")
            if pod["metadata"]["namespace"] != "kube-system"
        ]
        assert 3 <= len(raw_objects(objects, "Node")) <= 12
        assert 5 <= len(pods) <= 60
        bound.update("nodeName" in pod["spec"] for pod in pods)

    assert bound[True] > 400
    assert bound[False] > 500


@pytest.mark.parametrize("feature", ClusterFeature)
def test_single_feature_can_be_selected(feature: ClusterFeature) -> None:
    profile = hard_profile(3, feature)

    assert set(profile.shares) == {feature, PREREQUISITES.get(feature, feature)}
    assert count_features(generate(profile))[feature]


def values_under(objects: tuple[Manifest, ...], kind: str, key: str) -> Iterator[Any]:
    """Yield every value under a key, at any depth in the specs of a kind."""

    def walk(value: Any) -> Iterator[Any]:
        if isinstance(value, dict):
            for name, item in value.items():
                if name == key:
                    yield item
                yield from walk(item)
        elif isinstance(value, list):
            for item in value:
                yield from walk(item)

    for body in raw_objects(objects, kind):
        yield from walk(body.get("spec", {}))


def scalar_counts(kind: str, key: str) -> Counter[Any]:
    return Counter(
        item
        for objects in clusters()
        for item in values_under(objects, kind, key)
        if isinstance(item, str | int)
    )


@pytest.mark.parametrize(
    ("kind", "key", "values"),
    [
        ("Pod", "operator", {"In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt", "Equal"}),
        ("Pod", "whenUnsatisfiable", {"DoNotSchedule", "ScheduleAnyway"}),
        ("Pod", "maxSkew", {1, 2}),
        ("Pod", "minDomains", {3, 4}),
        ("Pod", "nodeAffinityPolicy", {"Honor", "Ignore"}),
        ("Pod", "nodeTaintsPolicy", {"Honor", "Ignore"}),
        ("Pod", "topologyKey", {"topology.kubernetes.io/zone", "kubernetes.io/hostname"}),
        ("Pod", "protocol", {"TCP", "UDP"}),
        ("Pod", "hostIP", {"127.0.0.1", "10.0.0.1"}),
        ("Pod", "key", {"metadata.name", "dedicated", "example.com/maintenance"}),
        ("Pod", "priority", {1000, -10}),
        ("Node", "effect", {"NoSchedule", "NoExecute", "PreferNoSchedule"}),
        ("CSINode", "count", {1, 2, 25}),
        ("PersistentVolumeClaim", "storageClassName", {"standard", "immediate", "zonal"}),
    ],
)
def test_every_variant_occurs(kind: str, key: str, values: set[Any]) -> None:
    assert values <= set(scalar_counts(kind, key))


def dict_values(key: str) -> list[JSON]:
    return [
        item
        for objects in clusters()
        for item in values_under(objects, "Pod", key)
        if isinstance(item, dict)
    ]


def test_namespace_selectors_cover_all_and_one_team() -> None:
    selectors = dict_values("namespaceSelector")

    assert {} in selectors
    assert {"matchLabels": {"team": "north"}} in selectors
