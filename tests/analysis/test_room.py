"""Whether the pods of drained nodes fit on the other nodes."""

import msgspec
import pytest

from unmoor.analysis.room import RoomCheck, UnplacedCause
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View

PINNED, TOPOLOGY, NO_ROOM = UnplacedCause.PINNED, UnplacedCause.TOPOLOGY, UnplacedCause.NO_ROOM
SIBLINGS = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
APART = {
    "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [SIBLINGS]}}
}
SPREAD = {
    "topologySpreadConstraints": [{**SIBLINGS, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]
}
TAINT = {"key": "control-plane", "effect": "NoSchedule"}


def node(name, *, ready="True", labels=frozendict(), **spec):
    meta = {"name": name, "uid": name, "labels": {names.HOSTNAME: name, **labels}}
    status = {
        "allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"},
        "conditions": [{"type": "Ready", "status": ready}],
    }
    return msgspec.convert({"metadata": meta, "spec": spec, "status": status}, Node)


def pod(name, on, cpu="1", *, kind="ReplicaSet", **spec):
    owner = {"apiVersion": "apps/v1", "kind": kind, "name": "web", "uid": kind, "controller": True}
    meta = {"name": name, "namespace": "shop", "uid": name, "labels": {"app": "web"}}
    container = {"name": "main", "resources": {"requests": {"cpu": cpu}}}
    body = {
        "metadata": meta | {"ownerReferences": [owner] if kind else []},
        "spec": {"nodeName": on, "containers": [container], **spec},
        "status": {"phase": "Running"},
    }
    return msgspec.convert(body, Pod)


A, B, C, P = node("a"), node("b"), node("c"), pod("p", "a")
FULL_B = pod("full", "b", "4")
SSD = {"disk": "ssd"}
CASES = {
    "room": ([A, B, P], "a", None),
    "full": ([A, B, P, FULL_B], "a", NO_ROOM),
    "the only node": ([A, P], "a", NO_ROOM),
    "every node is drained": ([A, B, P], "ab", NO_ROOM),
    "cordoned": ([A, node("b", unschedulable=True), P], "a", NO_ROOM),
    "NotReady": ([A, node("b", ready="Unknown"), P], "a", NO_ROOM),
    "tainted": ([A, node("b", taints=[TAINT]), P], "a", NO_ROOM),
    "just uncordoned": (
        [A, node("b", taints=[TAINT | {"key": names.UNSCHEDULABLE}]), P],
        "a",
        None,
    ),
    "together too large": ([A, B, pod("p", "a", "2"), pod("q", "a", "3")], "a", NO_ROOM),
    "tolerates the cordon": (
        [A, B, pod("p", "a", tolerations=[{"operator": "Exists"}]), FULL_B],
        "a",
        NO_ROOM,
    ),
    "the constrained pod first": (
        [A, node("b", labels=SSD), C, pod("p", "a", "4"), pod("q", "a", nodeSelector=SSD)],
        "a",
        None,
    ),
    "selects its node": ([A, B, pod("p", "a", nodeSelector={names.HOSTNAME: "a"})], "a", PINNED),
    "selects a full node too": (
        [node("a", labels=SSD), node("b", labels=SSD), C, pod("p", "a", nodeSelector=SSD), FULL_B],
        "a",
        NO_ROOM,
    ),
    "a member on each node": (
        [A, B, C, pod("p", "a", **APART), pod("q", "b", **APART), pod("r", "c", **APART)],
        "a",
        TOPOLOGY,
    ),
    "a spread counts the cordoned node": (
        [A, B, pod("p", "a", **SPREAD), pod("q", "b", **SPREAD)],
        "a",
        TOPOLOGY,
    ),
    "a DaemonSet's pod": ([A, pod("p", "a", kind="DaemonSet")], "a", None),
    "a bare pod": ([A, pod("p", "a", kind="")], "a", None),
    "a pool launches a node": ([node("a", labels={names.NODE_POOL: "default"}), P], "a", None),
    "a placeholder gives way": ([A, B, P, pod("spare", "b", "4", priority=-10)], "a", None),
    "an unreadable claim": (
        [A, pod("p", "a", volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "v"}}])],
        "a",
        None,
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_unplaced_pods(case):
    objects, drained, cause = CASES[case]
    room = RoomCheck(View.from_objects(*objects))

    unplaced = room.find_unplaced(tuple(drained))

    assert [(entry.pod.name, entry.cause) for entry in unplaced] == [("p", cause)] * bool(cause)
    assert bool(room.describe_lack_of_room(tuple(drained))) == (cause is NO_ROOM)


def test_one_check_does_not_change_the_next():
    room = RoomCheck(View.from_objects(A, B, C, pod("p", "a", "4"), FULL_B))

    assert [room.find_unplaced((name,)) for name in "aba"] == [[], [], []]
    assert room.describe_lack_of_room(("a", "b")) == (
        "1 pod would have nowhere to go (shop/p): 0/3 nodes are available: 1 Insufficient cpu, "
        "2 node(s) were unschedulable"
    )
