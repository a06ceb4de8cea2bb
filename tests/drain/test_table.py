"""Each row of the table, and its conditions, for the pod web-0 on node ``a``."""

from msgspec.structs import replace

from tests.support import builders
from tests.support.builders import moment, node, pdb
from tests.support.policy.tables import (
    FULL_QUOTA,
    ago,
    build_drain,
    build_view,
    crashing,
    deployment,
    edit,
    named,
    pending,
    pool,
    released,
    replica,
    row,
    table,
    unready,
    waiting_since,
)
from unmoor.drain import decision
from unmoor.drain.clients.drainers import Patience
from unmoor.drain.clients.waits import Wait
from unmoor.drain.context import MoveContext, RolloutState, Template
from unmoor.drain.facts.floor import describe_workload
from unmoor.drain.messages.rulings import Obstacle
from unmoor.drain.table import Row
from unmoor.model import names
from unmoor.model.core.meta import with_meta
from unmoor.model.core.workload import StatefulSet
from unmoor.model.moment import HOUR, MINUTE

MAX_WAIT = {"unmoor.maxWait": "3h"}
DRAINERS = {
    "cordon": {"method": "eviction", "client_patience": Patience.CORDON, "may_return": True},
    "autoscaler": {"method": "eviction", "client_patience": Patience.ENDLESS},
    "drift": {"method": "drift"},
    "consolidation": {"method": "consolidation"},
}


def decide(objects, options):
    """Return the action, with "below the floor" or what rules out the row InTheWay.

    The drain ``by`` a drainer began ``age_s`` ago, when ``others`` of the workload's pods belonged
    to other nodes. By default, those are all that are not on the node now.
    """
    view = build_view([pool({names.SURGE_BY_DEFAULT: "true"}), objects], {"settings": MAX_WAIT})
    pod = next(pod for pod in view.pods_on("a") if pod.name == "web-0")
    started = ago(options.get("age_s", 0))
    wait = Wait(
        started,
        ago(0),
        restarted_at=ago(options.get("restarted_s")),
        others=options.get("others", 99),
        allows_pending=options.get("pends", False),
    )
    drain = build_drain(
        view,
        view.node("a"),
        started=started,
        left_s=options.get("left_s"),
        find_rollout=lambda: options.get("rollout", RolloutState()),
        waits={describe_workload(view, pod): wait},
        **DRAINERS[options.get("by", "cordon")],
    )
    ctx = MoveContext(view, drain, moment())
    ctx.evicting += [p for p in view.pods_on("a") if p.name == options.get("evicting")]

    move = decision.decide(ctx, pod)

    if move.note:
        return next(obstacle for obstacle in Obstacle if obstacle.note == move.note)
    words = (
        move.action.name.lower(),
        "below the floor" if move.is_below_floor else "",
        "and restart" if move.row is Row.NO_ROOM else "",
    )
    return " ".join(filter(None, words))


def members(count, *changed, name="web", parent=None, spec=None, **own_spec):
    """Return a StatefulSet and its pods, of which ``changed`` replace those of the same name."""
    owners = (builders.owner("Cluster", parent),) if parent else ()
    own = named(StatefulSet, name, {"replicas": count, **own_spec}, owner_references=owners)
    pods = [replica(f"{name}-{i}", kind="StatefulSet", spec=spec) for i in range(count)]
    return [own, pods, changed]


def replicas(count, *changed, surge=None, **fields):
    """Return a Deployment and its pods, of which ``changed`` replace those of the same name."""
    own = deployment(count, annotations={names.SURGE: surge} if surge else None, **fields)
    return [own, [replica(f"web-{i}") for i in range(count)], changed]


def surging(count, successor, since_s=25 * MINUTE, **fields):
    return replicas(count, released(since_s=since_s), successor, **fields)


def restored(**marks):
    labels = {"app": "web", names.SURGING: "command", names.POD_TEMPLATE_HASH: "v1"}
    pod = replica(labels=labels, annotations=marks)
    parent = replace(builders.owner("Deployment", "web"), controller=None)
    return with_meta(pod, owner_references=(*pod.metadata.owner_references, parent))


MEMBER = {"kind": "StatefulSet"}
EVICT, SURGE, WAIT, KEEP = "evict", "surge", "wait", "keep"
BELOW_FLOOR, WITHOUT_ROOM = "evict below the floor", "evict below the floor and restart"
LATE = {"age_s": 25 * MINUTE}
"""The patience of a cordon has ended, and every move has timed out."""
OVERDUE = node("a", annotations=waiting_since(4 * HOUR))
CLOSED_PDB = pdb(min_available="100%")
PINNED = {"nodeSelector": {names.HOSTNAME: "a"}}
HOST = node("a", labels={names.HOSTNAME: "a"})

JOINING = node("new", is_ready=False, created_at=ago(30))

STARTING = unready("web-2", **MEMBER)
STUCK = unready("web-4", 25 * MINUTE, **MEMBER)
ALSO_STUCK = unready("web-6", 25 * MINUTE, **MEMBER)
SICK = unready("web-4", 2 * HOUR, **MEMBER)
FAILED = unready("web-9", 2 * HOUR, status={"phase": "Failed"}, **MEMBER)
NO_ROOM = pending("web-4", 25 * MINUTE, **MEMBER)
STUCK_SUCCESSOR = unready("web-9", 25 * MINUTE)
SUCCESSOR_WITHOUT_ROOM = pending("web-9", 25 * MINUTE)


@table(
    row("the pod is not ready", EVICT, members(3, unready("web-0", **MEMBER), STARTING)),
    row("its successor is available", EVICT, surging(1, replica("web-9", 40), 60)),
    row("its successor is not yet", WAIT, surging(1, unready("web-9"), 60)),
    row("its hard end is near", BELOW_FLOOR, members(3, STARTING), left_s=30),
    row("its hard end is distant", WAIT, members(3, STARTING), left_s=HOUR),
    row("a hard end ends a surge", BELOW_FLOOR, surging(1, unready("web-9"), 60), left_s=30),
    row("a hard end reports no loss above the floor", EVICT, members(3), left_s=30),
)
def test_row_unprotected_or_hard_end_evicts_a_pod_that_waiting_cannot_protect(
    objects, options, expected
):
    assert decide(objects, options) == expected


@table(
    row("a healthy StatefulSet", EVICT, members(3)),
    row("a healthy Deployment", EVICT, replicas(4)),
    row("the second of eight", EVICT, replicas(8, unready())),
    row("the second of four", SURGE, replicas(4, unready())),
    row("or of four that decline", WAIT, replicas(4, unready(), surge="false")),
    row("a single replica that cannot surge", EVICT, members(1)),
    row("a surge was requested", SURGE, replicas(4, surge="true")),
    row("its successor is known to fail", SURGE, replicas(8, crashing("web-7", 200))),
    row("and it cannot surge", WAIT, replicas(8, crashing("web-7", 200), surge="false")),
)
def test_row_spare_evicts_a_pod_that_the_floor_can_spare(objects, options, expected):
    assert decide(objects, options) == expected


@table(
    row("a single replica", SURGE, replicas(1)),
    row("one of three", SURGE, replicas(3)),
    row("its PDB cannot spare it", SURGE, replicas(1), pdb()),
    row("a long drain has yet to try a surge", SURGE, replicas(1), **LATE),
    row("an undone surge starts again", SURGE, replicas(3, restored())),
    row(
        "unless it was kept out",
        BELOW_FLOOR,
        replicas(3, restored(**{names.SURGE_KEPT_OUT: "true"})),
    ),
    row("no room yet", WAIT, surging(1, pending("web-9", 200), 200), age_s=200),
    row("a failed surge", KEEP, surging(3, STUCK_SUCCESSOR), by="consolidation", **LATE),
)
def test_row_surge_surges_until_the_surge_has_failed(objects, options, expected):
    assert decide(objects, options) == expected


def pinned_pair():
    """The other pod of this node has been evicted, and its successor waits for the node."""
    waiting = pending("web-1", 10, spec=PINNED, **MEMBER)
    return [HOST, members(3, replica(spec=PINNED, **MEMBER), waiting)]


@table(
    row("the others are available", BELOW_FLOOR, pinned_pair(), others=1),
    row("a pod of another node is not", WAIT, pinned_pair(), STARTING, others=1),
    row("a pinned pod does not surge", BELOW_FLOOR, HOST, replicas(1, replica(spec=PINNED))),
    row("a drifted node does not return", WAIT, pinned_pair(), others=1, by="drift"),
    row("nor does one that is scaled down", WAIT, pinned_pair(), others=1, by="autoscaler"),
    row("its PDB holds it", WAIT, pinned_pair(), CLOSED_PDB, others=1),
)
def test_row_pinned_evicts_a_pinned_pod_without_waiting(objects, options, expected):
    assert decide(objects, options) == expected


@table(
    row("one of five", WITHOUT_ROOM, members(5, NO_ROOM), others=3, **LATE),
    row("an autoscaler may yet react", WAIT, members(5, NO_ROOM), others=3, age_s=44),
    row("no room can come", WITHOUT_ROOM, members(5, NO_ROOM), others=3, age_s=45),
    row("a node is joining", WAIT, members(5, NO_ROOM), JOINING, others=3, age_s=3 * MINUTE),
    row("but not in time", WITHOUT_ROOM, members(5, NO_ROOM), JOINING, others=3, **LATE),
    row("it has restarted", KEEP, members(5, NO_ROOM), others=3, restarted_s=40, **LATE),
    row("one of two is no majority", WAIT, surging(2, pending("web-9", 90), 90), age_s=90),
    row("a single replica", Obstacle.LAST_POD, surging(1, SUCCESSOR_WITHOUT_ROOM), **LATE),
    row("--allow-pending", WITHOUT_ROOM, surging(1, SUCCESSOR_WITHOUT_ROOM), pends=True, **LATE),
    row("a full quota", WITHOUT_ROOM, surging(3, [], surge="true", refusal=FULL_QUOTA), **LATE),
    row("one of three", WITHOUT_ROOM, surging(3, SUCCESSOR_WITHOUT_ROOM), **LATE),
    row(
        "a pod of another node is not available",
        Obstacle.BELOW_FLOOR,
        members(7, NO_ROOM, ALSO_STUCK),
        others=5,
        **LATE,
    ),
    row(
        "never a majority",
        Obstacle.MAJORITY,
        members(3, pending("web-2", 25 * MINUTE, **MEMBER)),
        others=1,
        **LATE,
    ),
    row(
        "never the last of several",
        Obstacle.LAST_POD,
        replicas(2, pending("web-1", 25 * MINUTE), surge="false"),
        others=0,
        **LATE,
    ),
    row(
        "a drifted node does not return",
        Obstacle.LAST_POD,
        OVERDUE,
        surging(1, SUCCESSOR_WITHOUT_ROOM),
        by="drift",
        **LATE,
    ),
    row("its PDB holds it", KEEP, members(5, NO_ROOM), CLOSED_PDB, others=3, **LATE),
)
def test_row_no_room_evicts_one_pod_whose_successor_lacks_room(objects, options, expected):
    assert decide(objects, options) == expected


def stuck(error):
    return replica("web-9", 25 * MINUTE, error=error)


DENIED = "admission webhook denied the request"
ON_NEW_NODE = [node("new", is_ours=False), unready("web-4", 25 * MINUTE, on="new", **MEMBER)]
UNADOPTED = {"rollout": RolloutState(is_adopted=False), **LATE}


@table(
    row("one of five", BELOW_FLOOR, members(5, STUCK), **LATE),
    row("a failed surge of one of three", BELOW_FLOOR, surging(3, STUCK_SUCCESSOR), **LATE),
    row("at maxWait", BELOW_FLOOR, OVERDUE, members(5, STUCK), by="drift", **LATE),
    row("the floor is lost", Obstacle.BELOW_FLOOR, members(7, STUCK, ALSO_STUCK), **LATE),
    row(
        "only one pod in a step",
        WAIT,
        members(7, STUCK, replica("web-1", on="a", **MEMBER)),
        evicting="web-1",
        **LATE,
    ),
    row(
        "never a majority",
        Obstacle.MAJORITY,
        members(3, unready("web-2", 25 * MINUTE, **MEMBER)),
        **LATE,
    ),
    row(
        "never the last of several",
        Obstacle.LAST_POD,
        replicas(2, unready("web-1", 25 * MINUTE), surge="false"),
        **LATE,
    ),
    row("no single replica", Obstacle.LAST_POD, surging(1, STUCK_SUCCESSOR), **LATE),
    row(
        "unless best-effort", BELOW_FLOOR, surging(1, STUCK_SUCCESSOR, surge="best-effort"), **LATE
    ),
    row("no image", Obstacle.CANNOT_START, surging(3, stuck("ImagePullBackOff")), **LATE),
    row(
        "no configuration",
        Obstacle.CANNOT_START,
        surging(3, stuck("CreateContainerConfigError")),
        **LATE,
    ),
    row(
        "its owner cannot create a pod",
        Obstacle.CANNOT_START,
        replicas(3),
        deployment(4, refusal=DENIED),
        **LATE,
    ),
    row("its surge is tried again", "undo_surge", surging(3, [], refusal=DENIED), **LATE),
    row(
        "the canary has not passed",
        Obstacle.CANARY,
        members(5, STUCK),
        rollout=RolloutState(Template.UNTESTED),
        **LATE,
    ),
    row(
        "the rollout is halted",
        Obstacle.HALT,
        members(5, STUCK),
        rollout=RolloutState(Template.FAILED),
        **LATE,
    ),
    row("no pod has run on the new node", Obstacle.NEW_NODE, members(5), ON_NEW_NODE, **UNADOPTED),
    row(
        "only one with hostNetwork has",
        Obstacle.NEW_NODE,
        members(5),
        ON_NEW_NODE,
        replica("agent-1", on="new", spec={"hostNetwork": True}),
        **UNADOPTED,
    ),
    row("one has", BELOW_FLOOR, members(5), ON_NEW_NODE, replica("api-1", on="new"), **UNADOPTED),
    row("a member has been sick for an hour", BELOW_FLOOR, members(5, SICK), by="drift"),
    row("or for less", WAIT, members(5, STUCK), by="drift"),
    row("a failed pod is no member", WAIT, members(5, STUCK, FAILED), by="drift"),
    row("an endless patience outlasts it", KEEP, members(5, SICK), by="consolidation", **LATE),
    row("its PDB holds it", KEEP, members(5, STUCK), CLOSED_PDB, **LATE),
)
def test_row_in_the_way_evicts_one_pod_that_may_be_in_the_way(objects, options, expected):
    assert decide(objects, options) == expected


SLOW_START = {
    "containers": [
        {"name": "main", "startupProbe": {"periodSeconds": 10, "failureThreshold": 60}},
    ]
}


@table(
    row("a member starts", WAIT, members(5, STARTING)),
    row("the cordon is new", WAIT, members(5, STUCK), age_s=3 * MINUTE),
    row("a successor is new", WAIT, members(5, STARTING), **LATE),
    row(
        "its probe allows a slow start",
        WAIT,
        members(5, unready("web-4", 6 * MINUTE, spec=SLOW_START, **MEMBER), spec=SLOW_START),
        **LATE,
    ),
    row(
        "a member is still stopping",
        WAIT,
        members(5, replica("web-4", gone_by=ago(-4 * MINUTE), grace_s=600, **MEMBER)),
        **LATE,
    ),
    row(
        "a replica became available",
        WAIT,
        members(5, STUCK, replica("web-3", 60, **MEMBER)),
        **LATE,
    ),
    row("cluster-autoscaler", KEEP, members(5, STUCK), by="autoscaler", age_s=100 * HOUR),
    row("consolidation", KEEP, OVERDUE, members(5, STUCK), by="consolidation", **LATE),
    row("drift before maxWait", KEEP, members(5, STUCK), by="drift", **LATE),
    row("a member was just created", WAIT, members(3, STARTING), by="drift", **LATE),
    row(
        "one has been created again for hours",
        KEEP,
        members(3, STARTING),
        by="drift",
        age_s=2 * HOUR,
    ),
)
def test_row_needed_waits_while_the_patience_lasts(objects, options, expected):
    assert decide(objects, options) == expected


def shards(*changed, count=3, parent="db"):
    """Return the StatefulSets web, whose controller is db, and other."""
    return [members(count, parent="db"), members(count, name="other", parent=parent), changed]


OTHER_STARTS = unready("other-1", **MEMBER)


@table(
    row("both are healthy", EVICT, shards()),
    row("a pod of the other one starts", WAIT, shards(OTHER_STARTS)),
    row("this step evicts a pod of the other one", WAIT, shards(), evicting="other-0"),
    row("each has one pod", WAIT, shards(unready("other-0", on="b", **MEMBER), count=1)),
    row("the other one has another controller", EVICT, shards(OTHER_STARTS, parent="cache")),
    row("the other one has none", EVICT, shards(OTHER_STARTS, parent=None)),
    row(
        "the other one has yet to create a pod",
        WAIT,
        shards(edit(shards()[1][0], spec={"replicas": 4})),
    ),
    row(
        "a consolidation never goes on",
        KEEP,
        shards(unready("other-1", 2 * HOUR, **MEMBER)),
        by="consolidation",
        **LATE,
    ),
    row("a hard end is near", EVICT, shards(OTHER_STARTS), left_s=30),
)
def test_the_stateful_sets_of_one_controller_move_one_at_a_time(objects, options, expected):
    assert decide(objects, options) == expected
