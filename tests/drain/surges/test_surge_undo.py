"""The next step in undoing a surge, for each state of the released pod's Deployment."""

from datetime import timedelta

import msgspec
import pytest

from tests.support.builders import pod_manifest
from unmoor.drain.surges import surge, surge_rejections, surge_undo
from unmoor.drain.workloads import deployments
from unmoor.model import names
from unmoor.model.core.meta import with_meta
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment, ReplicaSet
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.sim.virtual_time import EPOCH

NOW = Moment(wall=EPOCH, mono=0.0)
PROTECTED = {names.DO_NOT_DISRUPT: "true"}
SURPLUS = {names.POD_DELETION_COST: "-2147483648"}
DENIED = Problem(ProblemKind.INVALID, "policy 'labels' denied request")
UNAVAILABLE = Problem(ProblemKind.FAILED, "failed calling webhook", 500)


def ago(seconds):
    return rfc3339(EPOCH - timedelta(seconds=seconds))


def owner(kind, name, *, controller=True):
    head = {"apiVersion": "apps/v1", "kind": kind}
    return head | {"name": name, "uid": name, "controller": controller}


def build(struct, name, metadata, **fields):
    metadata = {"name": name, "uid": name, "namespace": "shop", **metadata}
    return msgspec.convert({"metadata": metadata, **fields}, struct)


def replica(name, annotations=None, *, revision="v1", ready=True, age_s=10, **metadata):
    metadata = {
        "labels": {names.POD_TEMPLATE_HASH: revision},
        "annotations": annotations or {},
        "ownerReferences": [owner("ReplicaSet", revision)],
        "creationTimestamp": ago(age_s),
    } | metadata
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]}
    return build(Pod, name, **pod_manifest(name, metadata, on="a", status=status, containers=[]))


def released(name="old", annotations=None, *, since_s=60, restored=False, adopted=False, **options):
    marks = {names.SURGE_HASH: "v1", names.SURGE_SINCE: ago(since_s)} | (annotations or {})
    labels = {names.SURGING: "command"} | ({names.POD_TEMPLATE_HASH: "v1"} if restored else {})
    owners = [owner("Deployment", "web", controller=False), *[owner("ReplicaSet", "v1")] * adopted]
    return replica(name, marks, age_s=9000, labels=labels, ownerReferences=owners, **options)


def build_view(pods, sizes, replicas=1, rejected=None):
    """``sizes`` are those of the ReplicaSets, and ``rejected`` maps pods to their last error."""
    owned = {"ownerReferences": [owner("Deployment", "web")]}
    replica_sets = [
        build(ReplicaSet, n, owned | {"labels": {names.POD_TEMPLATE_HASH: n}}, spec={"replicas": s})
        for n, s in sizes.items()
    ]
    writes = {
        (QueryKind.WRITE, name): Observation(NOW, problem=problem)
        for name, problem in (rejected or {}).items()
    }
    deployment = build(Deployment, "web", {}, spec={"replicas": replicas})
    node = build(Node, "a", {"namespace": ""})
    return View.from_objects(node, deployment, *replica_sets, *pods, observations=writes)


OLD, STARTING, NEW = released(), replica("new", ready=False), replica("new")
ROLLED, ROLLING = replica("next", revision="v2"), replica("next", revision="v2", ready=False)
KEPT = released(annotations=PROTECTED)
SIBLING = replica("sibling", age_s=9000)
CASES = {
    "the new pod is not ready": ("RESTORE old", [OLD, STARTING], {"v1": 1}),
    "the new pod was never created": ("RESTORE old", [OLD], {"v1": 1}),
    "the new pod is ready": ("EVICT old", [OLD, NEW, SIBLING], {"v1": 2}, 2),
    "the old pod is protected": ("MARK_SURPLUS new", [KEPT, NEW, SIBLING], {"v1": 2}, 2),
    "the new pod is marked": ("RESTORE old", [KEPT, replica("new", SURPLUS)], {"v1": 1}),
    "the pod is protected, and the new one may become ready": (
        "MARK_SURPLUS new",
        [released(annotations=PROTECTED), STARTING],
        {"v1": 1},
    ),
    "the pod is protected but not ready": (
        "KEEP old",
        [released(annotations=PROTECTED, ready=False), NEW],
        {"v1": 1},
    ),
    "a protected sibling is not ready": (
        "KEEP old",
        [OLD, NEW, replica("sibling", PROTECTED, ready=False, age_s=9000)],
        {"v1": 2},
        2,
    ),
    "one rollout": ("RESTORE old", [OLD, STARTING, ROLLING], {"v1": 1, "v2": 1}),
    "two rollouts": ("KEEP old", [OLD, ROLLING], {"v1": 0, "v2": 1}),
    "two rollouts that have finished": ("EVICT old", [OLD, ROLLED], {"v1": 0, "v2": 1}),
    "a finished rollout deletes a protected pod": (
        "RESTORE old",
        [KEPT, ROLLED],
        {"v1": 0, "v2": 1},
    ),
    "an unfinished one does not": ("KEEP old", [KEPT, ROLLING], {"v1": 0, "v2": 1}),
    "a rollout has left room for a sibling only": (
        "KEEP old",
        [OLD, SIBLING, ROLLING],
        {"v1": 1, "v2": 2},
        2,
    ),
    "room for one of two released pods, first": (
        "RESTORE old",
        [OLD, released("other"), ROLLING],
        {"v1": 1, "v2": 2},
        2,
    ),
    "room for one of two released pods, second": (
        "KEEP other",
        [released("other"), OLD, ROLLING],
        {"v1": 1, "v2": 2},
        2,
    ),
    "the ReplicaSet is gone": ("KEEP old", [OLD, ROLLING], {"v2": 1}),
    "the ReplicaSet is gone, and the pod is replaced": ("EVICT old", [OLD, ROLLED], {"v2": 1}),
    "a denied restoration": ("KEEP old", [OLD, STARTING], {"v1": 1}, 1, {"old": DENIED}),
    "a denied restoration of a replaced pod": (
        "EVICT old",
        [OLD, NEW],
        {"v1": 1},
        1,
        {"old": DENIED},
    ),
    "a denied deletion cost": ("EVICT old", [OLD, NEW], {"v1": 1}, 1, {"new": DENIED}),
    "a server error": ("RESTORE old", [OLD, STARTING], {"v1": 1}, 1, {"old": UNAVAILABLE}),
    "a lasting server error": (
        "KEEP old",
        [released(since_s=1300), STARTING],
        {"v1": 1},
        1,
        {"old": UNAVAILABLE},
    ),
    "restored": ("AWAIT_ADOPTION old", [released(restored=True), NEW], {"v1": 1}),
    "never adopted": ("KEEP old", [released(restored=True, since_s=700), NEW], {"v1": 1}),
    "adopted": ("REMOVE_MARKS old", [released(restored=True, adopted=True)], {"v1": 1}),
}


@pytest.mark.parametrize("name", CASES)
def test_the_next_step_costs_no_pod_that_is_needed_or_protected(name):
    expected, pods, *others = CASES[name]

    step = surge_undo.decide(build_view(pods, *others), pods[0], NOW)

    assert f"{step.action.name} {step.pod.name}" == expected
    assert bool(step.cause) == expected.startswith(("KEEP", "EVICT"))


@pytest.mark.parametrize(
    ("recorded", "replicas", "needed"),
    [("1", 7, 1), ("3", 2, 2), ("2", 0, 0), (None, 3, 3), ("many", 3, 3), ("-1", 3, 3)],
)
def test_a_surge_needs_as_many_pods_as_were_ready_before_it(recorded, replicas, needed):
    old = released(annotations={names.SURGE_REPLICAS: recorded} if recorded else {})

    assert surge.get_needed(build_view([old], {"v1": replicas}, replicas), old) == needed


MARKED = replica("new", SURPLUS | {names.SURGE_DELETION_COST: ""})


@pytest.mark.parametrize(
    ("others", "size", "is_surplus"),
    [
        ([KEPT], 1, True),
        ([with_meta(KEPT, owner_references=())], 1, True),
        ([OLD], 1, False),
        ([released(restored=True, since_s=700)], 1, True),
        ([released(restored=True, adopted=True)], 1, True),
        ([released(restored=True, adopted=True)], 2, False),
        ([released(annotations=PROTECTED, ready=False)], 1, False),
        ([], 1, False),
    ],
    ids=[
        "to be restored",
        "orphaned",
        "replaced",
        "not adopted",
        "adopted",
        "scaled up",
        "stays released",
        "evicted",
    ],
)
def test_a_pod_keeps_the_lowest_deletion_cost_only_while_an_undo_needs_it(others, size, is_surplus):
    view = build_view([MARKED, *others], {"v1": size}, size)

    assert surge_undo.is_still_surplus(view, MARKED, NOW) is is_surplus


def test_an_unready_replica_is_not_counted_at_the_release():
    view = build_view([OLD, SIBLING, STARTING], {"v1": 3}, 3)

    assert surge.count_serving_with_released(view, deployments.get_deployment(view, OLD)) == 2


OLD_POLICY = f"unmoor may change only the annotations {names.SURGE_HASH}, {names.SURGE_SINCE}"


@pytest.mark.parametrize(
    ("message", "remedy"),
    [
        (OLD_POLICY, "upgrade the chart"),
        (f"{OLD_POLICY}, {names.SURGE_REPLICAS}", "upgrade the chart"),
        (f"{OLD_POLICY}, {names.SURGE_DELETION_COST}", "a mutating webhook"),
        (DENIED.message, "exempt unmoor from that policy"),
    ],
)
def test_the_remedy_for_a_denied_patch_depends_on_the_policy_that_denied_it(message, remedy):
    assert remedy in surge_rejections.describe_rejection(Problem(ProblemKind.INVALID, message))
