"""The floor that each row of the table of owners gives a healthy workload."""

import pytest

from tests.support import builders
from tests.support.policy.tables import (
    build_drain,
    build_view,
    command,
    deployment,
    edit,
    mounting,
    moved,
    named,
    node,
    replica,
    replica_set,
    row,
    stateful_set,
    table,
    terminating,
    unready,
)
from unmoor.drain import decision
from unmoor.drain.clients import waits
from unmoor.drain.context import MoveContext
from unmoor.drain.facts.floor import get_floor
from unmoor.drain.table import MoveAction
from unmoor.drain.workloads import owners
from unmoor.model.argo_rollout import Rollout
from unmoor.model.core.workload import StatefulSet

ARGO, DATABASE = builders.owner("Rollout", "app"), builders.owner("PostgresCluster", "db")
KRUISE = "StatefulSet.apps.kruise.io"
NEVER = {"restartPolicy": "Never"}


def pods(count, app="web", **fields):
    return [replica(f"{app}-{index}", **fields) for index in range(count)]


def custom(count, **fields):
    return pods(count, kind="Cluster", **fields)


def rollout(replicas, strategy="canary", *, sets=None, **limits):
    """``sets`` has the replicas of each ReplicaSet by its name."""
    sets = sets or {"web": replicas}
    own = named(Rollout, "app", {"replicas": replicas, "strategy": {strategy: limits}})
    revisions = [replica_set(count, name, parent=ARGO) for name, count in sets.items()]
    return [*(pods(count, name) for name, count in sets.items()), *revisions, own]


def members(*sizes):
    named_sizes = dict(zip(("web", "b", "c", "d"), sizes, strict=False))
    sets = (
        named(StatefulSet, name, {"replicas": size}, owner_references=(DATABASE,))
        for name, size in named_sizes.items()
    )
    return [*(pods(size, name, kind="StatefulSet") for name, size in named_sizes.items()), *sets]


def budget(**spec):
    return edit(builders.pdb(), spec={"selector": {"matchLabels": {"app": "web"}}, **spec})


FLOORS = {
    "Deployment": [
        row("a Deployment", (6, 8), pods(8), deployment(8)),
        row("one that must surge", (3, 3), pods(3), deployment(3)),
    ],
    "StatefulSet": [
        row("a StatefulSet", (7, 8), pods(8, kind="StatefulSet"), stateful_set(8)),
        row("one for each member", (2, 3), members(1, 1, 1)),
        row("beside a larger one", (1, 2), members(1, 1, 3)),
        row("the larger one", (2, 3), members(3, 1, 1)),
        row("the only single one", (1, 1), members(1, 3)),
    ],
    "Rollout": [
        row("a canary", (6, 8), rollout(8)),
        row("its own limit", (4, 8), rollout(8, maxUnavailable="50%")),
        row("a canary that can spare no pod", (7, 8), rollout(8, maxUnavailable=0)),
        row("a canary of three", (2, 3), rollout(3)),
        row("a paused canary", (6, 8), rollout(8, sets={"web": 6, "next": 2})),
        row("blue-green", (7, 8), rollout(8, "blueGreen", maxUnavailable=1)),
        row("with a preview", (14, 16), rollout(8, "blueGreen", sets={"web": 8, "next": 8})),
        row("a PDB does not lower it", (6, 8), rollout(8), budget(maxUnavailable=4)),
        row("a Rollout that is not read", (6, 8), rollout(8, maxUnavailable=0)[:-1]),
    ],
    "StatefulSet.*": [row("an Advanced StatefulSet", (29, 30), pods(30, kind=KRUISE))],
    "ReplicaSet": [
        row("a ReplicaSet", (6, 8), pods(8), replica_set(8)),
        row("it cannot surge", (2, 3), pods(3), replica_set(3)),
    ],
    "": [
        row("an unknown owner", (11, 12), custom(12)),
        row("a large one", (180, 200), custom(200)),
        row("with claims", (199, 200), custom(200, spec=mounting())),
        row("and a PDB", (195, 200), custom(200, spec=mounting()), budget(maxUnavailable=5)),
        row("its majority", (3, 5), custom(5), budget(maxUnavailable="100%")),
        row("pods that run to completion", (1, 0), custom(5, spec=NEVER)),
        row("one is restarted", (2, 3), custom(3), terminating("web-2", kind="Cluster")),
        row(
            "and has a successor",
            (2, 3),
            custom(3),
            terminating("web-2", left_s=-5, kind="Cluster"),
            unready("web-3", age_s=1, kind="Cluster"),
        ),
        row("one was evicted", (2, 3), custom(2), command(moved=(moved("web", 3, "Cluster"),))),
        row(
            "by a command that has ended",
            (1, 2),
            custom(2),
            command("Succeeded", ended_s=9, moved=(moved("web", 3, "Cluster"),)),
        ),
    ],
}
"""By the kind of each row: the floor of the first pod's workload, and its replicas."""


@table(*(case for cases in FLOORS.values() for case in cases))
def test_the_floor_of_each_owner(objects, options, expected):
    floor = get_floor(build_view(objects, options), objects[0])

    assert (floor.pods, floor.replicas) == expected


def test_every_row_has_a_case():
    assert [*FLOORS] == [owner.kind for owner in owners.OWNERS]


def is_evicted(objects, *, evicting=()):
    view = build_view(objects)
    drain = build_drain(view, view.node("a"), "drift", builders.at(-10))
    ctx = MoveContext(view, drain, builders.moment())
    ctx.evicting += evicting
    return decision.decide(ctx, replica()).action is MoveAction.EVICT


@pytest.mark.parametrize(("evicted", "expected"), [("next-0", True), ("web-1", False)])
def test_each_revision_of_a_rollout_keeps_a_pod(evicted, expected):
    objects = rollout(8, sets={"web": 2, "next": 6})

    assert is_evicted(objects, evicting=[replica(evicted)]) is expected


def test_the_revisions_of_a_rollout_share_its_limit():
    objects = rollout(8, sets={"web": 4, "next": 4}, maxUnavailable=0)

    assert is_evicted(objects)
    assert not is_evicted(objects, evicting=[replica("next-0")])


@pytest.mark.parametrize(("replicas", "expected"), [(4, True), (5, False)])
def test_a_drain_without_a_disruption_waits_for_the_missing_pod(replicas, expected):
    wait = waits.Wait(builders.at(-10), asked_at=builders.at(-5), replicas=replicas)
    record = waits.build_annotations(node("a"), {"Cluster shop/web": wait})
    cordoned = edit(node("a"), metadata={"annotations": record}, spec={"unschedulable": True})
    view = build_view(objects := [*custom(4), cordoned])
    drain = build_drain(view, view.node("a"), "drain", builders.at(-10))

    move = decision.decide(MoveContext(view, drain, builders.moment()), objects[0])

    assert (move.action is MoveAction.EVICT) is expected
