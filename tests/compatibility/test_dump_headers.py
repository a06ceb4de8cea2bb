"""A dump that a release judged complete stays complete, whatever kinds are added later."""

import json

import pytest

from tests.support.app.kubectl_dumps import encode_list, node, obj, pod
from unmoor.app.dump.writer import encode_dump
from unmoor.app.snapshot import completeness
from unmoor.app.snapshot.loader import from_files
from unmoor.app.snapshot.sources.files import read_paths
from unmoor.app.snapshot.types import INPUT_KINDS, Inventory

FIRST_KINDS = """
    AWSNodeTemplate CSINode ConfigMap DaemonSet Deployment Disruption EC2NodeClass Instance Job
    Lease Machine Namespace Node NodeClaim NodePool PersistentVolume PersistentVolumeClaim Pod
    PodDisruptionBudget PriorityClass Provisioner ReplicaSet StatefulSet StorageClass
    VolumeAttachment
""".split()  # noqa: SIM905
LISTED = {"0.1.0": FIRST_KINDS, "0.2.0": [*FIRST_KINDS, "NodeClass", "NodeOverlay"]}
"""What each release lists in a dump of a live cluster. Later releases also write knownKinds."""
ITEMS = (node("a"), pod("p", "a"), obj("StatefulSet", "stale", status={"readyReplicas": 2}))
"""Safe only in a complete dump: one namespace, no PDB, and a workload without its pods."""


def write_dump(tmp_path, **header):
    header = {"takenAt": "2026-09-18T14:50:00Z"} | header
    path = tmp_path / "dump.json"
    path.write_text(json.dumps(json.loads(encode_list(*ITEMS)) | {"unmoor": header}))
    return path


def rewrite(path):
    inventory = Inventory(keeps_raw=True)
    read_paths([path], inventory)
    path.write_bytes(encode_dump(inventory, None))
    return path


def add_required_kind(monkeypatch):
    """Add the most demanding kind: every input must have it, and is unsafe without it."""
    expected = completeness._expected_kinds
    monkeypatch.setitem(INPUT_KINDS, "Future", INPUT_KINDS["Lease"])
    monkeypatch.setitem(completeness.REQUIRED_KINDS, "Future", "what a later release needs")
    monkeypatch.setattr(completeness, "_expected_kinds", lambda found: (*expected(found), "Future"))


@pytest.mark.parametrize("release", LISTED)
def test_a_complete_dump_of_a_release_is_complete(release, tmp_path):
    path = write_dump(tmp_path, listed=LISTED[release])

    for snapshot in (from_files([path]), from_files([rewrite(path)])):
        assert (snapshot.is_safe, snapshot.unread, snapshot.left_out) == (True, (), ())


@pytest.mark.parametrize("release", [*LISTED, "today"])
def test_adding_a_kind_leaves_a_dump_complete(release, tmp_path, monkeypatch):
    if release == "today":
        path = write_dump(tmp_path, listed=list(INPUT_KINDS), knownKinds=list(INPUT_KINDS))
    else:
        path = write_dump(tmp_path, listed=LISTED[release])
    add_required_kind(monkeypatch)

    snapshot = from_files([path])

    assert (snapshot.is_safe, snapshot.unread) == (True, ())


@pytest.mark.parametrize(
    "header",
    [
        {"listed": ["Node", "Pod", "PodDisruptionBudget"]},
        {"listed": ["Node", "Pod"], "knownKinds": []},
        {"listed": FIRST_KINDS, "knownKinds": [*FIRST_KINDS, "Future"]},
        {"listed": FIRST_KINDS, "refused": {"Future": "forbidden"}},
    ],
)
def test_a_dump_that_lacks_a_kind_of_its_own_release_is_incomplete(header, tmp_path, monkeypatch):
    add_required_kind(monkeypatch)

    assert not from_files([write_dump(tmp_path, **header)]).is_safe
