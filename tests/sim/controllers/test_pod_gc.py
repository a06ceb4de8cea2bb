"""The pod garbage collector and its decisions.

A pod is written ``aF-fin@n``: its name, the initial of its phase (``_``: none), traits, its node.
"""

import msgspec
import pytest

from tests.support.sim.storage import RecordedCluster, set_taint
from tests.support.virtual_time import in_virtual_time
from unmoor.model.core.meta import JSON, ConditionState
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODES, PODS
from unmoor.sim import fixtures
from unmoor.sim.controllers.pod_gc import PodGCController
from unmoor.sim.controllers.pod_gc_rules import (
    DELETIONS_METRIC,
    ERRORS_METRIC,
    is_blocked_on_finalizers,
)

PHASES = {phase[0]: phase for phase in ("Failed", "Succeeded", "Running", "Pending", "Unknown")}
TRAITS: dict[str, tuple[str, JSON]] = {
    "del": ("metadata", {"deletionTimestamp": "2020-02-01T00:00:00Z"}),
    "0": ("metadata", {"deletionGracePeriodSeconds": 0}),
    "30": ("metadata", {"deletionGracePeriodSeconds": 30}),
    "held": ("metadata", {"finalizers": ["example.com/hold"]}),
    "evicted": ("status", {"reason": "Evicted"}),
    "ready": ("status", {"conditions": [{"type": "Ready", "status": "True"}]}),
    "tolerant": ("spec", {"tolerations": [{"operator": "Exists"}]}),
}


def parse_pod(text: str, minute: int = 0) -> JSON:
    word, separator, node = text.replace("fin", "del-0-held").partition("@")
    head, *traits = word.split("-")
    spec = fixtures.pod_spec(nodeName=node if separator else "n")
    created = f"2020-01-01T00:{minute:02}:00Z"
    _, body = fixtures.bare_pod(head[:-1], "default", spec, uid=head, creationTimestamp=created)
    body["status"] = {"phase": PHASES[head[-1]]} if head[-1] in PHASES else {}
    for section, fields in map(TRAITS.__getitem__, traits):
        body[section].update(fields)
    return body


async def make_cluster(pods: str, threshold: int = 0) -> RecordedCluster:
    """With a ready node ``n``, and ``out``, which is not ready and has the taint."""
    cluster = RecordedCluster(terminated_pod_gc_threshold=threshold)
    await cluster.add_node("n")
    await add_node(cluster, "out", "False", "NoExecute")
    for minute, text in enumerate(pods.split()):
        body = parse_pod(text, minute)
        cluster.server.restore(PODS.ref(body["metadata"]["name"], "default"), body)
    return cluster


async def add_node(cluster: RecordedCluster, name: str, ready: str | None, effect: str) -> None:
    await cluster.add_node(name)
    await cluster.set_ready(name, ready)
    await set_taint(cluster.api, name, effect)


def written(cluster: RecordedCluster, verb: str) -> str:
    return " ".join(cluster.sent.names(verb, "Pod"))


async def collect(cluster: RecordedCluster, seconds: float = 21) -> tuple[str, str]:
    """Return the names of the deleted pods and of those whose status was patched."""
    async with cluster.run_controllers(PodGCController(cluster.ctx)):
        await cluster.wait(seconds)
    return written(cluster, "delete"), written(cluster, "patch")


def assert_counted(cluster: RecordedCluster, reason: str, deleted: str) -> None:
    assert cluster.counts_by_reason(DELETIONS_METRIC) == (
        {reason: len(deleted.split())} if deleted else {}
    )
    assert cluster.counts_by_reason(ERRORS_METRIC) == {}


@pytest.mark.parametrize(
    ("pod", "is_blocked"),
    [
        ("aS-held", False),  # FIN-1
        ("aS-del-held", False),  # FIN-2
        ("aS-del-30-held", False),  # FIN-3
        ("aS-del-0", False),  # FIN-4
        ("aR-fin", False),  # FIN-5
        ("aS-fin", True),  # FIN-6
        ("aF-fin", True),  # FIN-7
    ],
)
def test_blocked_on_finalizers(pod: str, *, is_blocked: bool) -> None:
    assert is_blocked_on_finalizers(msgspec.convert(parse_pod(pod), Pod)) is is_blocked


@pytest.mark.parametrize(
    ("pods", "threshold", "deleted"),
    [
        ("aF bS cF", 1, "a b"),  # GCT-1
        ("aF bS", 0, ""),  # GCT-2
        ("aR bS cF", 1, "b"),  # GCT-3
        ("aF bS", 1, "a"),  # GCT-4
        ("aF bS", 5, ""),  # GCT-5
        ("aF bS cF-evicted", 1, "c a"),  # GCT-6
        ("aR bS cF-evicted", 1, "c"),  # GCT-7
        ("aS-fin bF-fin", 1, ""),  # GCT-8
        ("aS-fin bF-fin cS", 2, "c"),  # GCT-9
        ("aS-fin bF-fin cS-fin dS", 1, "d"),  # GCT-10
        ("aS-del-30-held bS-del-0 cS-del-held dS-held", 1, "a b c"),  # GCT-11
        ("zF aF", 1, "z"),
    ],
)
@in_virtual_time
async def test_terminated_pods(pods: str, threshold: int, deleted: str) -> None:
    cluster = await make_cluster(pods, threshold)

    assert await collect(cluster) == (deleted, "")
    assert_counted(cluster, "terminated", deleted)


@in_virtual_time
async def test_pods_with_finalizers_are_deleted_once_each() -> None:
    """Covers GCT-12."""
    cluster = await make_cluster("aS-held bS-held cS-held", 1)
    async with cluster.run_controllers(collector := PodGCController(cluster.ctx)):
        for deleted in ("a b", "a b c", "a b c"):
            await cluster.wait(21)
            assert written(cluster, "delete") == deleted
        assert collector.queue.next_at() is None


@pytest.mark.parametrize(
    ("pods", "seconds", "deleted", "patched"),
    [
        ("aR bF cS", 80, "", ""),  # GCO-1
        ("aF@x bS@x", 80, "a b", ""),  # GCO-3
        ("aF@x bS@x cR@x", 80, "a b c", "c"),  # GCO-4
        ("aF-fin@x bR@x cS@x", 80, "b c", "b"),  # GCO-5
        ("aF@x", 20, "", ""),  # GCO-6
        ("aR@x", 80, "a", "a"),  # GCO-7
        ("aF@x bF cS@x dR@x", 80, "a c d", "d"),  # GCO-8
        ("aR-del@x", 39, "", ""),  # GCX-8
    ],
)
@in_virtual_time
async def test_orphaned_pods(pods: str, seconds: float, deleted: str, patched: str) -> None:
    cluster = await make_cluster(pods)

    assert await collect(cluster, seconds) == (deleted, patched)
    assert_counted(cluster, "orphaned", deleted)


@pytest.mark.parametrize(
    ("initially", "later", "deleted"),
    [
        ("api", "api", ""),  # GCO-2
        ("", "api", ""),  # GCO-9
        ("", "cache", ""),  # GCO-10
        ("api", "", "a"),  # GCO-11
        ("cache", "", ""),  # GCO-12
    ],
)
@in_virtual_time
async def test_the_quarantine_ends_with_a_live_read(
    initially: str, later: str, deleted: str
) -> None:
    cluster = await make_cluster("aR@x")
    cluster.sent.stalled.add("Node")
    ref, cached = fixtures.manifest(NODES, "x", uid="x", resourceVersion="99")
    async with cluster.run_controllers(PodGCController(cluster.ctx)):
        await cluster.wait(1)
        for location in (initially, later):
            if cluster.find(ref):
                await cluster.delete(ref)
            if cluster.node("x"):
                cluster.ctx.store.forget("Node", ref.key, "x")
            if location == "api":
                await cluster.add_node("x")
            if location == "cache":
                cluster.ctx.store.ingest("Node", cached)
            await cluster.wait(30)

    assert written(cluster, "delete") == deleted


@in_virtual_time
async def test_a_node_that_cannot_be_read_is_not_gone() -> None:
    cluster = await make_cluster("aR@x")
    cluster.sent.failing["get", "Node"] = 500

    assert await collect(cluster, 100) == ("", "")


ORPHANED = ConditionState(
    "DisruptionTarget", "True", "DeletionByPodGC", "PodGC: node no longer exists"
)


@pytest.mark.parametrize(
    ("text", "added"),
    [
        ("aR-ready-held@x", [ORPHANED]),  # GCO-13
        ("aR-ready-held-del-30@out", []),  # GCX-11
    ],
)
@in_virtual_time
async def test_force_deleted_pod_gets_failed_status(text: str, added: list[ConditionState]) -> None:
    cluster = await make_cluster(text)
    await collect(cluster, 80)

    (pod,) = cluster.pods()
    assert (pod.status.phase, pod.status.reason, pod.status.message) == ("Failed", "", "")
    states = {ConditionState(c.type, c.status, c.reason, c.message) for c in pod.status.conditions}
    assert states == {ConditionState("Ready", "True"), *added}
    assert pod.metadata.deletion_grace_period_seconds == 0


@pytest.mark.parametrize(
    ("pods", "deleted", "patched"),
    [
        ("aF-del@ bS-del@ cR-del-30@", "a b c", "c"),  # GCU-1
        ("aF@ bS cR-del", "", ""),  # GCU-2
        ("aF-fin@ bP-fin@ cS-del-0@", "b c", "b"),  # GCU-3
        ("aR-del-30@out bF-del@out cS-del@out", "a b c", "a"),  # GCX-3
        ("aF-fin@out bR-fin@out", "b", "b"),  # GCX-4
        ("aR-del-30@out bR-del-30@out cR@out", "a b", "a b"),  # GCX-5
        ("aR-del-30-tolerant@out bR-tolerant@out", "a", "a"),  # GCX-7
    ],
)
@in_virtual_time
async def test_terminating_pods(pods: str, deleted: str, patched: str) -> None:
    cluster = await make_cluster(pods)

    assert await collect(cluster) == (deleted, patched)
    assert_counted(cluster, "out-of-service" if "@out" in pods else "unscheduled", deleted)


@pytest.mark.parametrize(
    ("ready", "effect", "deleted"),
    [
        ("False", "", ""),  # GCX-1
        ("False", "NoExecute", "a"),  # GCX-2
        ("False", "NoSchedule", "a"),
        ("False", "PreferNoSchedule", "a"),
        ("True", "", ""),
        ("True", "NoExecute", ""),  # GCX-6
        ("Unknown", "NoExecute", "a"),
        (None, "NoExecute", "a"),
    ],
)
@in_virtual_time
async def test_which_nodes_are_out_of_service(ready: str | None, effect: str, deleted: str) -> None:
    cluster = await make_cluster("a_-del-30@w b_@w cP@w dR@w eU@w")
    await add_node(cluster, "w", ready, "")
    await set_taint(cluster.api, "w", effect, "any-value")

    assert await collect(cluster) == (deleted, deleted)


@pytest.mark.parametrize(
    ("verb", "code", "retried"),
    [
        ("patch", 500, "a"),  # GCX-9
        ("delete", 404, ""),  # GCX-10
    ],
)
@in_virtual_time
async def test_errors_are_counted(verb: str, code: int, retried: str) -> None:
    cluster = await make_cluster("aR-del-30@out")
    cluster.sent.failing[verb, "Pod"] = code
    async with cluster.run_controllers(PodGCController(cluster.ctx)):
        await cluster.wait(39)
        assert written(cluster, "delete") == ""
        assert cluster.counts_by_reason(DELETIONS_METRIC) == {"out-of-service": 1}
        assert cluster.counts_by_reason(ERRORS_METRIC) == {"out-of-service": 1}

        cluster.sent.failing.clear()
        await cluster.wait(2)
        assert written(cluster, "delete") == retried
