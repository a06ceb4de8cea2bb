"""Every form of a dump gives the same view, and of a damaged one the rest is used."""

import gzip
import io
import json
import tarfile
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.app.survey.dumps import going, inventory, listed, node, obj, pod, surveyed
from unmoor.app.cli.command import Failure
from unmoor.app.survey import Survey, documents, from_files
from unmoor.model import kinds
from unmoor.model.base import JSON

NODES, PODS = [node("a"), node("b")], [pod("p", "a"), pod("q", "b", cpu=0.5)]
PODS[-1]["metadata"]["namespace"] = "kube-system"
ITEMS = [obj("PodDisruptionBudget", "none"), *NODES, *PODS]
TEXT = listed(*ITEMS)


def as_yaml(text: bytes) -> bytes:
    return yaml.safe_dump(json.loads(text)).encode()


def tarred(**files: bytes) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(f"../{name}.json")
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


def typed(kind: str, items: list[JSON]) -> bytes:
    bare = [{key: one[key] for key in ("metadata", "spec", "status")} for one in items]
    return json.dumps({"kind": f"{kind}List", "items": bare}, indent=4).encode() + b"\n"


def read(directory: Path, data: bytes) -> Survey:
    (directory / "dump").write_bytes(data)
    return from_files([directory / "dump"])


FORMS = {
    "gzip": gzip.compress(TEXT),
    "tar.gz": gzip.compress(tarred(a=listed(*ITEMS[:2]), b=listed(*ITEMS[2:]))),
    "utf-16": TEXT.decode().encode("utf-16"),
    "bom-crlf": TEXT.decode().replace("\n", "\r\n").encode("utf-8-sig"),
    "latin-1": TEXT.replace(b'"image": "c"', b'"image": "\xe9"'),
    "array": json.dumps(ITEMS).encode(),
    "lines": "\n".join(map(json.dumps, ITEMS)).encode(),
    "appended": listed(*ITEMS[:2]) + listed(*ITEMS[2:]),
    "warning": b"Warning: v1 Endpoints is deprecated\n" + TEXT,
    "yaml": as_yaml(TEXT),
    "yaml-merge": as_yaml(TEXT).replace(b"nodeName: a", b"<<: [{nodeName: a}, {nodeName: b}]"),
    "yaml-documents": yaml.safe_dump_all(ITEMS).encode(),
    "yaml-appended": as_yaml(listed(*ITEMS[:2])) + as_yaml(listed(*ITEMS[2:])),
}


@pytest.mark.parametrize("form", FORMS)
def test_every_form_gives_the_same_view(tmp_path: Path, form: str) -> None:
    survey, expected = read(tmp_path, FORMS[form]), surveyed(*ITEMS)
    assert (survey.left_out, survey.is_safe, survey.moment) == ((), True, expected.moment)
    for kind in kinds.KINDS.values():
        assert survey.store.sorted(kind) == expected.store.sorted(kind)


def test_cluster_info_dump_is_never_safe(tmp_path: Path) -> None:
    claim = {"name": "v", "persistentVolumeClaim": {"claimName": "v"}}
    nodes, pods = typed("Node", NODES), typed("Pod", [*PODS, pod("db", "b", volumes=[claim])])
    logs = b"==== START logs for container c ====\n%b==== END logs for container c ====\n"
    logs %= listed(node("logged"))
    (tmp_path / "shop").mkdir()
    for name, text in (("nodes.json", nodes), ("shop/pods.json", pods), ("shop/logs.txt", logs)):
        (tmp_path / name).write_bytes(text)
    for survey in (from_files([tmp_path]), read(tmp_path, nodes + logs + logs + pods)):
        assert (going(survey), survey.left_out) == ("consolidation/delete a", ())
        assert {"PodDisruptionBudget", "PersistentVolume"} <= {one.kind for one in survey.unread}
        assert "no saving can be called safe" in survey.warnings()[0]


@pytest.mark.parametrize("text", [TEXT, as_yaml(TEXT)], ids=["json", "yaml"])
def test_truncation_is_noticed_anywhere(text: bytes) -> None:
    counts = set()
    for end in range(0, len(text) - 12, 41):
        found = inventory(text[:end])
        assert not all(one.is_safe for one in found.left_out), end
        counts.add(len(found))
    assert counts >= {0, 1, 2, 3, 4}


@pytest.mark.parametrize(
    "data", [gzip.compress(TEXT)[:-30], tarred(a=TEXT)[: len(TEXT)]], ids=["gzip", "tar"]
)
def test_a_truncated_archive(tmp_path: Path, data: bytes) -> None:
    survey = read(tmp_path, data)
    assert (len(survey.store.all(kinds.NODES)), survey.is_safe) == (2, False)


def test_damage_loses_one_item() -> None:
    found = inventory(TEXT.replace(b'"Node-a"', b"oops"))
    line = TEXT[: TEXT.index(b"Node-a")].count(b"\n") + 1
    assert [one.position for one in found.left_out] == [f"line {line}, column 24"]
    assert len(found) == len(ITEMS) - 1


NONSENSE = {
    "empty": b"",
    "neither JSON nor": b"\x89PNG\r\n\x1a\n\0\0",
    "not a Kubernetes": b"NAME STATUS\nnode-a Ready\n",
    "neither kind nor items": b'{"name": "package"}',
    "JSON is nested": b"[" * 100_000,
    "it is nested": b"a: " + b"[" * 200,
    "zip archive": b"PK\3\4",
    "expands too far": b"a: &a " + b"x" * 10**6 + b"\nb: [" + b"*a, " * 200 + b"]",
}


@pytest.mark.parametrize("problem", NONSENSE)
def test_a_file_that_is_not_kubernetes(tmp_path: Path, problem: str) -> None:
    with pytest.raises(Failure, match="dump holds no nodes") as raised:
        read(tmp_path, NONSENSE[problem])
    assert problem in raised.value.more[0]


def test_large_yaml_is_refused_with_the_remedy() -> None:
    assert "-o json" in inventory(b"a" * (documents.YAML_BYTES_MAX + 1)).left_out[0].problem


@pytest.mark.parametrize(
    ("item", "message", "is_safe"),
    [
        (7, "not a Kubernetes object", False),
        (pod("x", "gone"), "pod/shop/x: its node gone is not in the input", True),
        (pod("x", "a", priority="high"), "pod/shop/x: Expected `int | null`", True),
        (obj("PodDisruptionBudget", "x", spec=[]), "poddisruptionbudget/shop/x: Expected", False),
        (obj("Node", "x", {"creationTimestamp": "2026-01-01T00:00:00"}), "node/x: the time", False),
        (
            obj("DaemonSet", "x", {"namespace": "o"}, status={"numberReady": 2}),
            "daemonset/o/x: it has ready pods",
            False,
        ),
        ({"kind": "Status", "code": 403}, "a Status in place of objects", False),
        ({"kind": "PodList", "items": PODS}, "a PodList in place of objects", False),
        (obj("Node", ""), "node: it has no metadata.name", False),
    ],
)
def test_a_bad_item_is_named(item: Any, message: str, *, is_safe: bool) -> None:
    survey = surveyed(item, node("c"), *ITEMS)
    assert str(*survey.left_out).startswith(f"dump: items[0]: {message}")
    assert survey.is_safe is is_safe
    assert going(survey)


def test_a_selection_of_a_namespace_s_pods_is_not_safe() -> None:
    survey = surveyed(obj("StatefulSet", "db", status={"readyReplicas": 2}), *ITEMS)
    assert "statefulset/shop/db: it has ready pods" in str(*survey.left_out)
    assert not survey.is_safe


def test_one_namespace_alone_is_not_safe() -> None:
    alone, whole = surveyed(*ITEMS[:-1]), surveyed(*ITEMS)
    assert ("without -A" in str(alone.warnings()), alone.is_safe) == (True, False)
    assert ("without -A" in str(whole.warnings()), whole.is_safe) == (False, True)


@pytest.mark.parametrize("odd", [{"cpu": "1,5"}, {"priority": "high"}])
def test_an_unreadable_pod_keeps_its_node(odd: JSON) -> None:
    survey = surveyed(node("a"), node("b"), pod("x", "a", **odd), pod("y", "b", **odd))
    assert (going(survey), len(survey.left_out)) == ("", 2)


@pytest.mark.parametrize("cpu", ["4", 4, 4.0, "4000m", "0.004k", "4e0", "+4.", "4000000u"])
def test_quantities_in_every_notation(cpu: Any) -> None:
    assert going(surveyed(*NODES, pod("p", "a", cpu=cpu), pod("q", "b", cpu="4")))
    assert not going(surveyed(*NODES, pod("p", "a", cpu=cpu), pod("q", "b", cpu="4001m")))


@pytest.mark.parametrize("versions", [("9", "10"), ("10", "9")])
def test_the_newer_duplicate_is_used(versions: tuple[str, str]) -> None:
    survey = surveyed(*(obj("Pod", "p", {"resourceVersion": one}) for one in versions))
    assert survey.store.sorted(kinds.PODS)[0].metadata.resource_version == "10"
    assert [one.position for one in survey.left_out] == [f"items[{versions.index('9')}]"]


def test_openshifts_namesakes_are_not_ours() -> None:
    survey = surveyed(obj("Node", "cluster") | {"apiVersion": "config.openshift.io/v1"}, *ITEMS)
    assert survey.store.node("cluster") is None
    assert "1 Node.config.openshift.io" in " ".join(survey.notes)


def test_a_placeholder_time_does_not_date_the_dump() -> None:
    odd = obj("Namespace", "x", {"creationTimestamp": "9999-12-31T23:59:59Z"})
    assert surveyed(odd, *ITEMS).moment == surveyed(*ITEMS).moment


def test_an_integer_beyond_64_bits_is_read() -> None:
    odd = pod("p", "a", tolerations=[{"operator": "Exists", "tolerationSeconds": 2**64}])
    assert surveyed(node("a"), odd).store.pods_on("a")


def test_a_running_pod_without_a_node_makes_no_saving_safe() -> None:
    [lost] = surveyed(node("a"), pod("p", "a") | {"spec": {}}).left_out
    assert (lost.is_safe, lost.problem) == (False, "it is Running, but has no spec.nodeName")
