"""The embedded API server accepts every generated object, restored or created."""

from datetime import UTC, datetime

import pytest

from tests.support.sim import karpenter_benchmark
from tests.support.sim.generated_clusters import generate, without_server_fields
from unmoor.model import kinds
from unmoor.runtime.ports import ApiError
from unmoor.sim.apiserver import CONFORMANT, ApiServer
from unmoor.sim.apiserver.options import RequestOptions
from unmoor.sim.clusters.profile import ClusterProfile, hard_profile
from unmoor.sim.fixtures import Manifest, manifest

NOW = datetime(2026, 1, 5, 9, tzinfo=UTC)
STRICT = RequestOptions(manager="test", validation="Strict")


def clusters() -> list[tuple[Manifest, ...]]:
    benchmark = (
        manifest(kinds.NAMESPACES, karpenter_benchmark.NAMESPACE),
        karpenter_benchmark.provisioner(),
        *karpenter_benchmark.diverse_pods(25),
        *karpenter_benchmark.preference_pods(3),
    )
    return [
        *(generate(hard_profile(seed)) for seed in range(12)),
        generate(ClusterProfile(nodes=10)),
        benchmark[:-3],
    ]


@pytest.fixture
def server() -> ApiServer:
    return ApiServer(lambda: NOW, features=CONFORMANT)


def test_objects_are_restored_unchanged(server: ApiServer) -> None:
    for objects in clusters()[:-1]:
        for ref, body in objects:
            stored = server.restore(ref, body)
            assert stored["metadata"]["uid"] == body["metadata"]["uid"]
            for part in ("spec", "status"):
                assert changed_paths(body.get(part), stored.get(part)) == [], (str(ref), part)


def changed_paths(original: object, stored: object, path: str = "") -> list[str]:
    """Return the paths that the server dropped or changed; additions are ignored."""
    if isinstance(original, dict) and isinstance(stored, dict):
        return [
            changed
            for key in original
            for changed in changed_paths(original[key], stored.get(key), f"{path}.{key}")
        ]
    if isinstance(original, list) and isinstance(stored, list) and len(original) == len(stored):
        return [
            changed
            for index, (a, b) in enumerate(zip(original, stored, strict=True))
            for changed in changed_paths(a, b, f"{path}[{index}]")
        ]
    return [] if original == stored else [path]


@pytest.mark.parametrize("index", range(14))
def test_objects_pass_strict_validation_on_create(index: int, server: ApiServer) -> None:
    for ref, body in clusters()[index]:
        if ref.kind == "Namespace" and server.has(ref):
            continue
        try:
            server.create(ref, without_server_fields(body), options=STRICT)
        except ApiError as error:
            pytest.fail(f"{ref}: {error.message}")
