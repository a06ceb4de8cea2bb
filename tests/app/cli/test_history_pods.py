"""``unmoor history --pods``, and ``unmoor explain pod`` for a pod that has moved."""

import csv
import json

import pytest

from tests.support.app.loopback_cluster import LoopbackCluster
from tests.support.builders import NOW, node_manifest, pod_manifest
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import Ref
from unmoor.sim import fixtures

FORCED = {"overridden": ["PDB db", "grace period"], "overriddenBy": "terminationGracePeriod"}
BY_CLIENT = {"namespace": "default", "method": "eviction", "client": "ann", "heldSeconds": 95}
UID = "29e821a4-c748-43e3-aba1-621582283d15"


def move(pod, workload, hour, namespace="shop", **fields):
    at = f"2020-03-01T{hour}:00:00Z"
    identity = {"namespace": namespace, "pod": pod, "uid": pod, "workload": workload}
    return {
        "movedAt": at,
        "node": "old",
        "action": "Evicted",
        "cause": "drift",
        **identity,
    } | fields


def add_command(cluster, name, spec=None, **status):
    ref, nodes = kinds.DISRUPTIONS.ref(name), [{"name": "old", "uid": "1"}]
    spec = {"method": "drift", "nodes": nodes} | (spec or {})
    cluster.server.create(ref, {"metadata": {"name": name}, "spec": spec})
    times = {"startedAt": "2020-03-01T08:00:00Z", "finishedAt": "2020-03-01T12:00:00Z"}
    body = {"status": {"phase": "Succeeded", **times, **status}}
    cluster.server.patch(ref, body, subresource="status")


def add_move_event(cluster, record, namespace="default"):
    """``record`` is the text of the annotation, or the fields of a move."""
    text = record if isinstance(record, str) else json.dumps(record)
    pod = "pod" if isinstance(record, str) else record["pod"]
    ref = kinds.EVENTS.ref(f"{pod}.{len(cluster.server.list(kinds.EVENTS).items)}", namespace)
    body = {
        "metadata": {"name": ref.name, "annotations": {names.MOVE: text}},
        "involvedObject": {"kind": "Pod", "namespace": namespace, "name": pod},
        "reason": "Evicted",
        "message": "evicted from node old",
        "source": {"component": "unmoor"},
        "lastTimestamp": "2020-03-01T13:00:00Z",
    }
    cluster.server.create(ref, body)


def add_event(cluster, regarding, reason, message, component="unmoor"):
    ref = kinds.EVENTS.ref(f"{regarding['name']}.{reason.lower()}", "default")
    fields = {"reason": reason, "message": message, "source": {"component": component}}
    involved = {"namespace": "default", **regarding}
    cluster.server.create(
        ref, {"metadata": {"name": ref.name}, "involvedObject": involved, **fields}
    )


@pytest.fixture
def cluster(tmp_path):
    cluster = LoopbackCluster(tmp_path, now=NOW)
    cluster.server.create(Ref("Node", "a"), node_manifest("a"))
    records = [
        move("web-1", "Deployment/web", "09", uid=UID),
        move("1e5", "StatefulSet/db", "10", cause='=HYPERLINK("x")\n\x1b[2J', **FORCED),
        move("web-2", "Deployment/web", "11", namespace="007"),
    ]
    add_command(cluster, "drift-1", podMoves={"records": records, "omitted": 7, "lastUID": "x"})
    return cluster


async def read(cluster, *args):
    result = await cluster.run(*args, "-o", "json")
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


@pytest.mark.parametrize(
    ("args", "pods"),
    [
        ((), ["web-1", "1e5", "web-2"]),
        (("-n", "shop"), ["web-1", "1e5"]),
        (("--workload", "web", "-n", "007"), ["web-2"]),
        (("--workload", "statefulset/db"), ["1e5"]),
        (("--workload", "sts/db"), ["1e5"]),
        (("--workload", "deployments.apps/web"), ["web-1", "web-2"]),
        (("--workload", "deploy/db"), []),
        (("--node", "node/old"), ["web-1", "1e5", "web-2"]),
        (("--since", "2020-03-01T10:30:00+01:00", "--until", "2020-03-01T10:00"), ["1e5"]),
        (("--since", "1h"), []),
        (("--node", "other"), []),
    ],
)
async def test_moves_are_filtered(cluster, args, pods):
    moves = (await read(cluster, "history", "--pods", *args))["moves"]

    assert [(move["pod"], move["command"]) for move in moves] == [(p, "drift-1") for p in pods]


async def test_the_text_says_what_is_missing(cluster):
    add_command(cluster, "drift-of-0.8.0", actual={"nodes": [{"name": "old", "pods": 3}]})
    cluster.server.create(Ref("Namespace", NAMESPACE), {"metadata": {"name": NAMESPACE}})
    limit = {"unmoor.disruptionHistoryLimit": "2"}
    cluster.server.create(*fixtures.settings_config_map(CONFIG_MAP_NAME, NAMESPACE, limit))

    text = " ".join((await cluster.run("history", "--pods")).stdout.split())

    assert "The stored commands reach back to 2020-03-01T08:00:00Z. Older commands may" in text
    assert "drift-1 was too large to store 7 more moves." in text
    assert "No record is stored for 3 pods that left the nodes of drift-of-0.8.0." in text
    assert "terminationGracePeriod overrode PDB db, grace period" in text
    assert "\x1b" not in text


@pytest.mark.parametrize(("pods", "missing"), [(3, {}), (5, {"drift-2": 2})])
async def test_moves_that_a_crash_has_lost_are_counted(cluster, pods, missing):
    stored = {"records": [move("web-3", "Deployment/web", "09")], "omitted": 2, "lastUID": "x"}
    actual = {"nodes": [{"name": "old", "pods": pods}]}
    add_command(cluster, "drift-2", podMoves=stored, actual=actual)

    coverage = (await read(cluster, "history", "--pods"))["coverage"]

    assert (coverage["missing"], coverage["unrecorded"]) == (missing, [])


async def test_the_cells_of_the_csv_stay_text(cluster):
    result = await cluster.run("history", "--pods", "-o", "csv")

    web, db, other = csv.DictReader(result.stdout.splitlines())
    assert (web["movedAt"], web["pod"], web["overridden"]) == ("2020-03-01T09:00:00Z", "web-1", "")
    assert (db["pod"], db["cause"][:3], other["namespace"]) == ("'1e5", "'=H", "'007")
    assert (web["uid"], db["uid"]) == (UID, "'1e5")
    assert db["overridden"] == "PDB db; grace period"
    assert "reach back to" in result.stderr


@pytest.mark.parametrize(
    ("args", "error"),
    [
        (("-o", "csv"), "need --pods"),
        (("-n", "shop"), "need --pods"),
        (("--pods", "--since", "2020-13-01"), "is not a time such as"),
        (("--pods", "--since", "yesterday"), "is not a time such as"),
        (("--pods", "--since", "1h", "--until", "2h"), "--until is before --since"),
    ],
)
async def test_bad_options_are_refused(cluster, args, error):
    result = await cluster.run("history", *args)

    assert result.exit_code == 2
    assert error in result.stderr


async def test_a_command_names_the_manual_drain_that_emptied_its_node(cluster):
    spec = {"method": "drain", "nodes": [], "summary": "old"}
    add_command(cluster, "drain-1", spec, podMoves={"records": [move("x", "", "08")]})

    report = await read(cluster, "history", "--node", "old")

    drain, drift = report["commands"]
    assert (drain["action"], drain["podsMoved"]) == ("drain/manual", 1)
    assert (drift["drainedBy"], drift["overrides"]) == (["drain-1"], {"terminationGracePeriod": 1})
    assert (report["totals"]["succeeded"], report["totals"]["nodesRemoved"]) == (1, 1)
    assert "moved 1 pod" in (await read(cluster, "explain", "disruption/drain-1"))["answer"]


async def test_a_pod_that_is_gone_is_explained_from_its_record(cluster):
    explanation = await read(cluster, "explain", "pod/shop/web-1")

    assert explanation["answer"] == "Pod shop/web-1 was moved by unmoor at 2020-03-01T09:00:00Z."


@pytest.mark.parametrize("forbidden", [set(), {("list", "Node")}])
async def test_a_pod_that_is_gone_is_explained_from_its_events(cluster, forbidden):
    cluster.forbidden = forbidden
    add_event(cluster, {"kind": "Pod", "name": "gone"}, "Evicted", "evicted from node old")
    add_event(cluster, {"kind": "Pod", "name": "other"}, "Evicted", "low on memory", "kubelet")

    explanation = await read(cluster, "explain", "pod/gone")

    assert explanation["outcome"] == "moved"
    assert [gate["message"] for gate in explanation["because"]] == ["evicted from node old"]
    assert "not found" in (await cluster.run("explain", "pod/other")).stderr


async def test_a_team_sees_that_its_workload_blocks_a_node(cluster):
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "db-uid"}
    body = pod_manifest("db-0")
    body["metadata"]["ownerReferences"] = [owner | {"controller": True}]
    cluster.server.create(kinds.PODS.ref("db-0", "default"), body)
    cluster.forbidden = {("list", "Node")}
    assert (await read(cluster, "explain", "pod/db-0"))["outcome"] == "unknown"
    add_event(cluster, owner, "BlocksNodeReplacement", "its PDB gives way at noon")

    text = (await cluster.run("explain", "pod/default/db-0")).stdout

    assert text.startswith("Pod default/db-0 belongs to a workload that blocks")
    assert "[statefulset/db] its PDB gives way at noon" in text
    cluster.forbidden.add(("list", "Event"))
    assert "cannot read namespace default" in (await cluster.run("explain", "pod/db-0")).stderr


async def test_the_history_has_the_moves_of_other_clients_once(cluster):
    cluster.server.create(Ref("Namespace", "shop"), {"metadata": {"name": "shop"}})
    add_move_event(cluster, move("web-1", "Deployment/web", "09", uid=UID), "shop")
    add_move_event(cluster, move("cart-1", "Deployment/cart", "13", **BY_CLIENT))

    report = await read(cluster, "history", "--pods")
    text = " ".join((await cluster.run("history", "--pods")).stdout.split())

    assert [move["pod"] for move in report["moves"]] == ["web-1", "1e5", "web-2", "cart-1"]
    assert "Deployment/cart, node old, requested by ann, and held for 1m35s" in text
    assert "The events of moves reach back to 2020-03-01T09:00:00Z." in text
    cluster.forbidden = {("list", "Event")}
    assert "events cannot be listed" in (await read(cluster, "history", "--pods"))["eventProblem"]


@pytest.mark.parametrize(
    "record",
    [
        "",
        "[1]",
        move("x", "", "13", namespace="another"),
        move("x", "", "13", **BY_CLIENT | {"heldSeconds": "long"}),
        move("x", "", "13", **BY_CLIENT, movedAt="2020-03-01T13:00:00"),
    ],
)
async def test_an_event_without_a_valid_record_is_skipped(cluster, record):
    add_move_event(cluster, record)

    assert len((await read(cluster, "history", "--pods"))["moves"]) == 3


@pytest.mark.parametrize("forbidden", [set(), {("list", "Node")}])
@pytest.mark.parametrize("target", ["deployment/default/cart", "deploy/cart"])
async def test_a_workload_is_explained_by_its_name(cluster, target, forbidden):
    cluster.forbidden = forbidden
    add_move_event(cluster, move("cart-1", "Deployment/cart", "13", **BY_CLIENT))
    add_move_event(cluster, move("other-1", "Deployment/other", "14", **BY_CLIENT))

    text = " ".join((await cluster.run("explain", target)).stdout.split())

    assert text.startswith("Drains have moved 1 pod of deployment/default/cart, at 2020-03-01T13")
    assert "pod cart-1 was evicted from node old: drift; requested by ann, and held for" in text
    assert "The events of namespace default reach back to 2020-03-01T13:00:00Z." in text
    missing = await cluster.run("explain", "statefulset/default/cart")
    assert (missing.exit_code, "statefulset/default/cart" in missing.stderr) == (1, True)


async def test_a_pod_names_the_client_that_removed_it_or_its_predecessor(cluster):
    add_move_event(cluster, move("db-0", "StatefulSet/db", "13", **BY_CLIENT))
    gone = await read(cluster, "explain", "pod/db-0")
    cluster.server.create(kinds.PODS.ref("db-0", "default"), pod_manifest("db-0", nodeName="a"))

    recreated = await read(cluster, "explain", "pod/db-0")

    assert gone["answer"].startswith("Pod default/db-0 was removed from node old in a drain by ann")
    assert "pod db-0 was evicted from node old" in recreated["because"][-1]["message"]
