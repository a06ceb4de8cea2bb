"""An undo may take a ready pod only from a Deployment that has enough others."""

import pytest

from tests.invariants.surge_undo import SurgeUndoInvariant
from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import STALENESS_S
from unmoor.model import kinds, names
from unmoor.runtime.middleware import ApiCall
from unmoor.sim import fixtures

HASH = names.POD_TEMPLATE_HASH


def add_ready_pod(harness: InvariantHarness, name: str, labels: dict[str, str]) -> None:
    harness.pod(name, on="a", app="web")
    ref, ready = kinds.PODS.ref(name, "default"), {"type": "Ready", "status": "True"}
    harness.server.patch(ref, {"metadata": {"labels": labels}})
    harness.server.patch(ref, {"status": {"conditions": [ready]}}, subresource="status")


def surging(replicas: int, old_size: int, ready: int, released: int = 1) -> InvariantHarness:
    """Build a Deployment with released pods, and ``ready`` pods of a newer revision."""
    harness, template = InvariantHarness(), fixtures.pod_template("web", {})
    harness.node("a")
    deployment = harness.server.create(
        *fixtures.workload(kinds.DEPLOYMENTS, "web", "default", template, replicas=replicas)
    )
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": True}
    owners = [{**owner, "uid": deployment["metadata"]["uid"]}]
    for revision, size in (("old", old_size), ("new", replicas)):
        labels = {"app": "web", HASH: revision}
        spec = {"replicas": size, "selector": {"matchLabels": labels}}
        spec["template"] = {**template, "metadata": {"labels": labels}}
        harness.server.create(
            *fixtures.manifest(
                kinds.REPLICA_SETS, revision, spec, "default", ownerReferences=owners
            )
        )
    for index in range(released):
        add_ready_pod(harness, f"old-{index}", {names.SURGING: names.SURGED_BY_COMMAND})
    for index in range(ready):
        add_ready_pod(harness, f"new-{index}", {HASH: "new"})
    return harness


def undo(harness: InvariantHarness, action: str, name: str = "old-0") -> list[str]:
    """Restore or evict a released pod as unmoor, and return all violations so far."""
    ref, server = kinds.PODS.ref(name, "default"), harness.server
    if action == "restore":
        body = {"metadata": {"labels": {HASH: "old", names.SURGING: None}}}
        harness.write_as("unmoor-a", ApiCall("patch", ref), lambda: server.patch(ref, body))
    else:
        harness.write_as("unmoor-a", ApiCall("create", ref, "eviction"), lambda: server.delete(ref))
    return harness.messages_for(SurgeUndoInvariant.name)


@pytest.mark.parametrize(
    ("action", "replicas", "old_size", "ready", "kept"),
    [
        pytest.param("restore", 1, 1, 0, "", id="the ReplicaSet has room"),
        pytest.param("restore", 1, 0, 0, "0 of 1", id="the ReplicaSet deletes the only pod"),
        pytest.param("restore", 1, 0, 1, "", id="a new pod has taken over"),
        pytest.param("restore", 4, 0, 3, "", id="within maxUnavailable"),
        pytest.param("restore", 4, 0, 2, "2 of 3", id="beyond maxUnavailable"),
        pytest.param("restore", 0, 0, 0, "", id="scaled to zero"),
        pytest.param("evict", 1, 1, 0, "0 of 1", id="the only pod is evicted"),
        pytest.param("evict", 1, 0, 1, "", id="a replaced pod is evicted"),
    ],
)
def test_an_undo_keeps_the_needed_pods(
    action: str, replicas: int, old_size: int, ready: int, kept: str
) -> None:
    messages = undo(surging(replicas, old_size, ready), action)

    assert messages == [f"Deployment web keeps {kept} needed pods"] * bool(kept)


@pytest.mark.parametrize(("age_s", "violations"), [(STALENESS_S - 1, 0), (STALENESS_S + 1, 1)])
def test_only_a_recent_scale_down_is_an_excuse(age_s: float, violations: int) -> None:
    harness = surging(replicas=1, old_size=1, ready=0)
    harness.server.patch(kinds.REPLICA_SETS.ref("old", "default"), {"spec": {"replicas": 0}})
    harness.time_s += age_s

    assert len(undo(harness, "restore")) == violations


def test_one_undo_is_no_excuse_for_the_next() -> None:
    harness = surging(replicas=1, old_size=0, ready=0, released=2)
    assert undo(harness, "restore") == []
    harness.server.delete(kinds.PODS.ref("old-0", "default"))

    assert undo(harness, "restore", "old-1") == ["Deployment web keeps 0 of 1 needed pods"]


def test_an_eviction_from_a_deleted_node_is_no_undo() -> None:
    harness = surging(replicas=1, old_size=1, ready=0)
    harness.start_node_deletion("a")

    assert undo(harness, "evict") == []
