"""Every dump format gives the same view, and the intact parts of a corrupt dump are used."""

import gzip
import io
import json
import tarfile
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.app.kubectl_dumps import (
    encode_list,
    first_command,
    load_snapshot,
    node,
    obj,
    pod,
    read_inventory,
)
from unmoor.errors import Failure
from unmoor.model import kinds
from unmoor.model.core.meta import JSON
from unmoor.snapshot.loader import from_files
from unmoor.snapshot.types import ClusterSnapshot

NODES, PODS = [node("a"), node("b")], [pod("p", "a"), pod("q", "b", cpu=0.5)]
PODS[-1]["metadata"]["namespace"] = "kube-system"
ITEMS = [obj("PodDisruptionBudget", "none"), *NODES, *PODS]
TEXT = encode_list(*ITEMS)


def as_yaml(text: bytes) -> bytes:
    return yaml.safe_dump(json.loads(text)).encode()


def make_tar(**files: bytes) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(f"../{name}.json")
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


def typed_list(kind: str, items: list[JSON]) -> bytes:
    bare = [{key: entry[key] for key in ("metadata", "spec", "status")} for entry in items]
    return json.dumps({"kind": f"{kind}List", "items": bare}, indent=4).encode() + b"\n"


def read(directory: Path, data: bytes) -> ClusterSnapshot:
    (directory / "dump").write_bytes(data)
    return from_files([directory / "dump"])


FORMATS = {
    "gzip": gzip.compress(TEXT),
    "tar.gz": gzip.compress(make_tar(a=encode_list(*ITEMS[:2]), b=encode_list(*ITEMS[2:]))),
    "utf-16": TEXT.decode().encode("utf-16"),
    "bom-crlf": TEXT.decode().replace("\n", "\r\n").encode("utf-8-sig"),
    "latin-1": TEXT.replace(b'"image": "c"', b'"image": "c", "workingDir": "\xe9"'),
    "array": json.dumps(ITEMS).encode(),
    "lines": "\n".join(map(json.dumps, ITEMS)).encode(),
    "appended": encode_list(*ITEMS[:2]) + encode_list(*ITEMS[2:]),
    "warning": b"Warning: v1 Endpoints is deprecated\n" + TEXT,
    "trailing-separator": TEXT + b"\n---\n",
    "yaml-warning": b"Warning: v1: deprecated\n" + as_yaml(TEXT),
    "yaml-directive": b"%YAML 1.2\n---\n" + as_yaml(TEXT) + b"---\n",
    "yaml-cr": yaml.safe_dump_all(ITEMS).encode().replace(b"\n", b"\r"),
    "yaml": as_yaml(TEXT),
    "yaml-merge": as_yaml(TEXT).replace(b"nodeName: a", b"<<: [{nodeName: a}, {nodeName: b}]"),
    "yaml-documents": yaml.safe_dump_all(ITEMS).encode(),
    "yaml-appended": as_yaml(encode_list(*ITEMS[:2])) + as_yaml(encode_list(*ITEMS[2:])),
}


@pytest.mark.parametrize("form", FORMATS)
def test_every_format_gives_same_view(tmp_path: Path, form: str) -> None:
    snapshot, expected = read(tmp_path, FORMATS[form]), load_snapshot(*ITEMS)
    assert (snapshot.left_out, snapshot.is_safe, snapshot.moment) == ((), True, expected.moment)
    for kind in kinds.KINDS.values():
        assert snapshot.store.sorted(kind) == expected.store.sorted(kind)


def test_cluster_info_dump_is_never_safe(tmp_path: Path) -> None:
    claim = {"name": "v", "persistentVolumeClaim": {"claimName": "v"}}
    nodes, pods = (
        typed_list("Node", NODES),
        typed_list("Pod", [*PODS, pod("db", "b", volumes=[claim])]),
    )
    logs = b"==== START logs for container c ====\n%b==== END logs for container c ====\n"
    logs %= encode_list(node("logged"))
    (tmp_path / "shop").mkdir()
    for name, text in (("nodes.json", nodes), ("shop/pods.json", pods), ("shop/logs.txt", logs)):
        (tmp_path / name).write_bytes(text)
    for snapshot in (from_files([tmp_path]), read(tmp_path, nodes + logs + logs + pods)):
        assert (first_command(snapshot), snapshot.left_out) == ("consolidation/delete a", ())
        assert {"PodDisruptionBudget", "PersistentVolume"} <= {
            entry.kind for entry in snapshot.unread
        }
        assert "savings are unverified" in snapshot.warnings()[0]


@pytest.mark.parametrize("text", [TEXT, as_yaml(TEXT)], ids=["json", "yaml"])
def test_truncation_is_noticed_anywhere(text: bytes) -> None:
    counts = set()
    for end in range(0, len(text) - 12, 41):
        objects = read_inventory(text[:end])
        assert not all(entry.is_safe for entry in objects.skipped), end
        counts.add(len(objects))
    assert counts >= {0, 1, 2, 3, 4}


@pytest.mark.parametrize(
    "data", [gzip.compress(TEXT)[:-30], make_tar(a=TEXT)[: len(TEXT)]], ids=["gzip", "tar"]
)
def test_truncated_archive_is_partially_read(tmp_path: Path, data: bytes) -> None:
    snapshot = read(tmp_path, data)
    assert (len(snapshot.store.all(kinds.NODES)), snapshot.is_safe) == (2, False)


def test_syntax_error_loses_only_one_item() -> None:
    objects = read_inventory(TEXT.replace(b'"Node-a"', b"oops"))
    line = TEXT[: TEXT.index(b"Node-a")].count(b"\n") + 1
    assert [entry.position for entry in objects.skipped] == [f"line {line}, column 24"]
    assert len(objects) == len(ITEMS) - 1


INVALID_INPUTS = {
    "empty": b"",
    "neither JSON nor": b"\x89PNG\r\n\x1a\n\0\0",
    "not a Kubernetes": b"NAME STATUS\nnode-a Ready\n",
    "neither kind nor items": b'{"name": "package"}',
    "JSON is nested": b"[" * 10_000_000,
    "it is nested": b"a: " + b"[" * 200,
    "zip archive": b"PK\3\4",
    "expands too far": b"a: &a " + b"x" * 10**6 + b"\nb: [" + b"*a, " * 200 + b"]",
}


@pytest.mark.parametrize("problem", INVALID_INPUTS)
def test_non_kubernetes_file_is_rejected(tmp_path: Path, problem: str) -> None:
    with pytest.raises(Failure, match=problem) as raised:
        read(tmp_path, INVALID_INPUTS[problem])
    assert "dump contains no nodes" in raised.value.details[-1]


@pytest.mark.parametrize(
    ("item", "message", "is_safe"),
    [
        (7, "not a Kubernetes object", False),
        (pod("x", "gone"), "pod/shop/x: its node gone is not in the input", True),
        (pod("x", "a", priority="high"), "pod/shop/x: Expected `int | null`", True),
        (obj("PodDisruptionBudget", "x", spec=[]), "poddisruptionbudget/shop/x: Expected", False),
        (
            obj("Node", "x", {"creationTimestamp": "2026-01-01T00:00:00"}),
            "node/x: timestamp",
            False,
        ),
        (
            obj("DaemonSet", "x", {"namespace": "o"}, status={"numberReady": 2}),
            "daemonset/o/x: it has ready pods",
            False,
        ),
        ({"kind": "Status", "code": 403}, "found a Status instead of objects", False),
        ({"kind": "PodList", "items": PODS}, "found a PodList instead of objects", False),
        (node("x") | {"kind": "NODE"}, "unknown kind 'NODE'; did you mean Node?", False),
        (
            obj("PodDisruptionBudget", "x", {"namespace": "Shop"}),
            "poddisruptionbudget/Shop/x: the namespace 'Shop' is invalid",
            False,
        ),
        (obj("Namespace", "a.b"), "namespace/a.b: the namespace 'a.b' is invalid", False),
        (obj("Node", ""), "node: it has no metadata.name", False),
    ],
)
def test_invalid_item_is_reported(item: Any, message: str, *, is_safe: bool) -> None:
    snapshot = load_snapshot(item, node("c"), *ITEMS)
    [skipped] = snapshot.left_out
    assert str(skipped).startswith(f"dump (items[0]){',' if skipped.object else ':'} {message}")
    assert snapshot.is_safe is is_safe
    assert first_command(snapshot)


def test_partial_pod_listing_is_unsafe() -> None:
    snapshot = load_snapshot(obj("StatefulSet", "db", status={"readyReplicas": 2}), *ITEMS)
    assert "statefulset/shop/db: it has ready pods" in str(*snapshot.left_out)
    assert not snapshot.is_safe


def test_single_namespace_listing_is_unsafe() -> None:
    single, full = load_snapshot(*ITEMS[:-1]), load_snapshot(*ITEMS)
    assert ("without -A" in str(single.warnings()), single.is_safe) == (True, False)
    assert ("without -A" in str(full.warnings()), full.is_safe) == (False, True)


@pytest.mark.parametrize("unusual", [{"cpu": "1,5"}, {"priority": "high"}])
def test_undecodable_pod_blocks_its_node(unusual: JSON) -> None:
    snapshot = load_snapshot(
        node("a"), node("b"), pod("x", "a", **unusual), pod("y", "b", **unusual)
    )
    assert (first_command(snapshot), len(snapshot.left_out)) == ("", 2)


@pytest.mark.parametrize("cpu", ["4", 4, 4.0, "4000m", "0.004k", "4e0", "+4.", "4000000u"])
def test_quantities_in_every_notation(cpu: Any) -> None:
    assert first_command(load_snapshot(*NODES, pod("p", "a", cpu=cpu), pod("q", "b", cpu="4")))
    assert not first_command(
        load_snapshot(*NODES, pod("p", "a", cpu=cpu), pod("q", "b", cpu="4001m"))
    )


@pytest.mark.parametrize("versions", [("9", "10"), ("10", "9")])
def test_the_newer_duplicate_is_used(versions: tuple[str, str]) -> None:
    snapshot = load_snapshot(
        *(obj("Pod", "p", {"resourceVersion": version}) for version in versions)
    )
    assert snapshot.store.sorted(kinds.PODS)[0].metadata.resource_version == "10"
    assert [skipped.position for skipped in snapshot.left_out] == [f"items[{versions.index('9')}]"]


def test_same_kind_in_other_api_group_is_ignored() -> None:
    snapshot = load_snapshot(
        obj("Node", "cluster") | {"apiVersion": "config.openshift.io/v1"}, *ITEMS
    )
    assert snapshot.store.node("cluster") is None
    assert "1 Node.config.openshift.io" in " ".join(snapshot.notes)


def test_a_placeholder_time_does_not_date_the_dump() -> None:
    unusual = obj("Namespace", "x", {"creationTimestamp": "9999-12-31T23:59:59Z"})
    assert load_snapshot(unusual, *ITEMS).moment == load_snapshot(*ITEMS).moment


def test_an_integer_beyond_64_bits_is_read() -> None:
    unusual = pod("p", "a", tolerations=[{"operator": "Exists", "tolerationSeconds": 2**64}])
    assert load_snapshot(node("a"), unusual).store.pods_on("a")


def test_running_pod_without_node_is_unsafe() -> None:
    [skipped] = load_snapshot(node("a"), pod("p", "a") | {"spec": {}}).left_out
    assert (skipped.is_safe, skipped.problem) == (False, "it is Running, but has no spec.nodeName")
