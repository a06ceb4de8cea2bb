"""The details of the move of the first pod in each row: its timeouts, message and warning."""

from tests.support import builders
from tests.support.builders import at, moment, node, pdb, replace_fields
from tests.support.policy.tables import (
    FULL_QUOTA,
    HASH,
    OLD_S,
    OPT_OUT,
    TOLERATING,
    Like,
    ago,
    build_drain,
    build_view,
    claim_with_period,
    command,
    crashing,
    deployment,
    draining,
    edit,
    flapping,
    host,
    local_service,
    mounting,
    moved,
    named,
    orphaned,
    pending,
    released,
    replica,
    replica_set,
    revision,
    row,
    seen,
    spreading,
    stateful_set,
    table,
    terminating,
    unready,
    volume_claim,
    waiting_since,
)
from unmoor.drain import decision
from unmoor.drain.context import MoveContext, RolloutState, Template
from unmoor.drain.table import MoveAction
from unmoor.model import names
from unmoor.model.core.meta import with_meta
from unmoor.model.core.network import Service
from unmoor.model.core.workload import REVISION_HASH
from unmoor.model.disruption import (
    ExclusionReason,
    Health,
    HealthResult,
    NodeExclusion,
    ReplacementSpec,
)
from unmoor.model.moment import HOUR, rfc3339
from unmoor.model.state.observations import Observation, QueryKind

WEB, OLD = replica(), released()
ADOPTED = builders.node_pool(annotations={names.SURGE_BY_DEFAULT: "true"})
ASKED = deployment(annotations={names.SURGE: "true"})
PAIR = [WEB, deployment(2), replica("web-1")]
LAST = [WEB, replica_set(2), pending()]
QUORUM = [replica(kind="StatefulSet"), replica("web-1", kind="StatefulSet"), stateful_set(3)]
FIVE = [QUORUM, [replica(f"web-{index}", kind="StatefulSet") for index in (2, 3)], stateful_set(5)]
DELETED = node("a", disruption="now", deleted_at=at(0))
DELETED_BY_COMMAND = node(
    "a", disruption="now", deleted_at=at(0), annotations={names.DELETED_BY: "now"}
)
SET_WAIT = {"unmoor.lastReplicaWait": "2m"}
THROTTLED = seen(QueryKind.WRITE, "web-0", problem="TOO_MANY_REQUESTS")
SKEW = "node(s) didn't match pod topology spread constraints"
REVISION = {"revisions": {"default": "1"}}
BEST_EFFORT = {names.SURGE: "best-effort"}
SHARING = [
    replica(spec=mounting()),
    replica("web-1", on="a", spec=mounting()),
    replica_set(2),
    volume_claim(),
]
EXCLUDED = {names.EXCLUDE_FROM_LOAD_BALANCERS: ""}
HALTED = command(
    "Succeeded",
    "canary",
    ended_s=60,
    spec={"replacements": (ReplacementSpec("m-a"),)},
    health={"default": Health(HealthResult.POD_NOT_READY)},
)


def move(action, *parts, **fields):
    return Like(*parts, action=MoveAction[action], **fields)


def leader(index, gang=None, build=replica):
    labels = {names.GANG_LABELS[0]: f"group-{index if gang is None else gang}"}
    return build(f"web-{index}", kind="StatefulSet", labels=labels)


def worker(index, build=replica, **fields):
    """Return the pod of a group's own StatefulSet, as in a LeaderWorkerSet."""
    labels, on = {names.GANG_LABELS[0]: f"group-{index}"}, "b" if index else "a"
    return build(f"web-{index}-1", kind="StatefulSet", labels=labels, on=on, **fields)


def workers_of(index, replicas=1):
    return stateful_set(replicas, f"web-{index}")


def updating(second="old", **strategy):
    """Return three members, of which the last has just become ready on a new revision."""
    members = [
        replica(f"web-{index}", age_s, kind="StatefulSet", labels={"app": "web", REVISION_HASH: of})
        for index, (of, age_s) in enumerate([("old", OLD_S), (second, OLD_S), ("new", 1)])
    ]
    status = {"currentRevision": "old", "updateRevision": "new"}
    return [members, stateful_set(3, status=status, updateStrategy=strategy)]


ALL_BUT_ONE = edit(pdb(allowed=1), status={"desiredHealthy": 2, "currentHealthy": 3})
SET = stateful_set(4)
LEADERS = [*map(leader, range(4)), SET]
WORKERS = [*map(worker, range(4)), *map(workers_of, range(4))]
RESTARTING = [flapping(f"web-{index}", kind="StatefulSet") for index in range(4)]
REGISTERING = [PAIR, local_service(), host(since_s=10)]


def unreachable_under_pdb(needed, other_node=None):
    """Return a Deployment of 8, one of whose pods is on a node outside its load balancer."""
    replicas = [replica(f"web-{index}") for index in range(7)]
    budget = edit(pdb(allowed=8 - needed), status={"desiredHealthy": needed, "currentHealthy": 8})
    new = [other_node or host("c", since_s=10), replica("web-7", on="c")]
    return [replicas, new, deployment(8), local_service(), budget]


def failed_surge(app="web", on="a"):
    excluded = {on: NodeExclusion(ExclusionReason.SURGE_FAILED, "", (moved(app).uid,))}
    return command(
        "Cancelled",
        "earlier",
        2 * HOUR,
        ended_s=HOUR,
        nodes=(on,),
        excluded=excluded,
        spec=REVISION,
    )


def restored(since_s=5, **annotations):
    marks = {names.SURGE_SINCE: rfc3339(ago(since_s)), **annotations}
    return replica(labels={"app": "web", names.SURGING: "command", **HASH}, annotations=marks)


RETRY = [deployment(), ADOPTED, failed_surge(), command(spec=REVISION)]
NEIGHBOR_RETRY = [
    released("api-0"),
    unready("api-1"),
    deployment(1, "api"),
    ADOPTED,
    failed_surge("api"),
]
FAILED_AGAIN = [released(since_s=HOUR), RETRY, crashing()]
BEST_EFFORT_FAILED = [released(since_s=HOUR, annotations=BEST_EFFORT), RETRY, crashing()]
SETTLED = [replica(f"web-{index}", 101 * HOUR, kind="StatefulSet") for index in (1, 2, 3)]
"""These members became ready before the wait of an overdue node began."""
STUCK = [FIVE, pending("web-4", 1800, kind="StatefulSet")]
KEPT, GIVEN_UP = move("KEEP", reason="surge-failed"), move("EVICT", reason="surge-skipped")
LAST_POD = "would lose its last pod"
BELOW_FLOOR = move("EVICT", "its wait has ended", is_warning=True, is_below_floor=True)
EVICT, SURGE = move("EVICT", reason=None), move("SURGE")
LOWER_FLOOR = move("EVICT", reason="eviction-not-held", is_warning=True)
UNDO, REPLACED = move("UNDO_SURGE"), move("EVICT", "replaced by a ready pod")
DECLINED = deployment(annotations={names.SURGE: "false"})
RECREATE = deployment(strategy={"type": "Recreate"})
NO_EVICTION = edit(
    pdb(min_available=None, max_unavailable=0, allowed=1), status={"expectedPods": 1}
)
ONE_OF_TWO = edit(pdb(allowed=1, healthy=2), status={"expectedPods": 2})


def build_context(objects, options, *, has_started):
    view = build_view([draining(), objects], options)
    drained = view.node("a")
    if options.get("is_overdue"):
        drained = with_meta(
            drained, annotations=drained.metadata.annotations | waiting_since(100 * HOUR)
        )
    started = ago(options.get("started_s", 0 if "waited_s" in options else 10))
    drain = build_drain(
        view,
        drained,
        options.get("method", "drift"),
        started if has_started else None,
        options.get("moved", ()),
        left_s=options.get("left_s"),
        find_rollout=lambda: options.get("rollout", RolloutState()),
        may_surge=options.get("may_surge", True),
    )
    return MoveContext(view, drain, moment(options.get("waited_s", 0)))


@table(
    row(
        "the last replica waits",
        move("WAIT", "until another replica", "5m (unmoor.lastReplicaWait)", is_warning=False),
        LAST,
        waited_s=299,
    ),
    row(
        "then keeps its node",
        move("KEEP", "within 5m", "last serving replica", without="load balancer", is_warning=True),
        LAST,
        waited_s=300,
    ),
    row("also after its patience", move("KEEP", LAST_POD), LAST, waited_s=300, is_overdue=True),
    row("it waits on a deleted node", move("WAIT", LAST_POD), LAST, DELETED, waited_s=300),
    row(
        "also if that only saves money",
        move("WAIT", is_warning=True),
        LAST,
        DELETED,
        waited_s=300,
        method="consolidation",
    ),
    row(
        "a wait that is set does not take it",
        move("KEEP", "2m", LAST_POD),
        LAST,
        waited_s=120,
        settings=SET_WAIT,
    ),
    row(
        "it stays even if it runs to completion",
        move("KEEP", LAST_POD),
        replica(spec={"restartPolicy": "Never"}),
        LAST[1:],
        waited_s=300,
    ),
    row(
        "a recorded start adds time",
        move("WAIT", "15m (recorded"),
        LAST,
        waited_s=899,
        moved=(moved(start_seconds=900), moved("api", start_seconds=HOUR)),
    ),
    row(
        "so does minReadySeconds",
        move("WAIT"),
        WEB,
        replica("web-1", since_s=-300),
        deployment(2, minReadySeconds=60),
        waited_s=359,
    ),
    row(
        "so does a terminating sibling",
        move("WAIT"),
        WEB,
        replica_set(2),
        terminating(left_s=HOUR),
        waited_s=600,
    ),
    row(
        "an eviction in flight is no failure",
        move("WAIT"),
        PAIR,
        seen=seen(QueryKind.EVICTION, "web-1"),
        waited_s=HOUR,
    ),
    row(
        "a deadline is near",
        move("EVICT", "deadline is near", is_below_floor=True),
        LAST,
        left_s=30,
    ),
    row("an evicted pod", EVICT, LAST, seen=seen(QueryKind.EVICTION, "web-0")),
    row("an unreachable pod", EVICT, LAST, host("a", "Unknown", disruption="now")),
    row("a pod that returns", LOWER_FLOOR, LAST, returning=True),
    row("during consolidation", move("WAIT"), LAST, returning=True, method="consolidation"),
    row("beside another replica", LOWER_FLOOR, QUORUM, returning=True, method="consolidation"),
    row("a majority", move("WAIT", "must keep its majority"), QUORUM),
    row("a member that restarts keeps it too", move("WAIT"), RESTARTING[0], QUORUM[1:]),
    row("and counts members that restart", EVICT, RESTARTING[:3], stateful_set(3)),
    row("which still move one at a time", move("WAIT"), RESTARTING, stateful_set(5)),
    row("one gang needs none", LOWER_FLOOR, leader(0, "all"), leader(1, "all"), stateful_set(3)),
    row("gangs of one pod take turns", move("WAIT"), LEADERS[:3], stateful_set(4)),
    row("all gangs are up", EVICT, WORKERS, LEADERS),
    row("a leader waits for another's worker", move("WAIT"), LEADERS, WORKERS, worker(1, unready)),
    row("so does a worker", move("WAIT"), WORKERS, LEADERS, worker(1, unready)),
    row("also for one that is not created yet", move("WAIT"), WORKERS, LEADERS, workers_of(1, 2)),
    row("or is terminating", move("WAIT"), WORKERS, LEADERS, worker(1, terminating)),
    row(
        "the rest of a gang follows",
        LOWER_FLOOR,
        WORKERS,
        LEADERS[:2],
        leader(0, build=unready),
        SET,
    ),
    row(
        "a gang that was broken before does not lower the floor",
        move("WAIT"),
        WORKERS,
        LEADERS,
        leader(4),
        stateful_set(5),
        worker(1, crashing, age_s=1800),
    ),
    row("a gang of two replicas moves as one", EVICT, [leader(i, i // 2) for i in range(4)], SET),
    row(
        "but not beside another",
        move("WAIT"),
        [leader(i, i // 2) for i in range(5)],
        leader(5, 2, unready),
        stateful_set(6),
    ),
    row("an update is about to take a member", move("WAIT"), updating()),
    row("which a PDB does not prevent", move("WAIT"), updating(), ALL_BUT_ONE),
    row("that member may go itself", EVICT, updating(second="new")),
    row("the update has stopped", EVICT, updating(), waited_s=60),
    row("or has reached its partition", EVICT, updating(rollingUpdate={"partition": 2})),
    row("or waits for the user", EVICT, updating(type="OnDelete")),
    row("a new node is not in the load balancer yet", move("WAIT"), REGISTERING),
    row("which does not time out", move("WAIT"), REGISTERING, settings=SET_WAIT, waited_s=150),
    row("it is after three minutes", LOWER_FLOOR, REGISTERING, waited_s=170),
    row(
        "or after loadBalancerWait",
        move("WAIT"),
        REGISTERING,
        settings={"unmoor.loadBalancerWait": "5m"},
        waited_s=170,
    ),
    row("nor does it count for a PDB", move("WAIT", "cannot reach"), unreachable_under_pdb(7)),
    row("which may not need it", EVICT, unreachable_under_pdb(6)),
    row(
        "a node that has left it for its drain does not count either",
        move("WAIT", "cannot reach"),
        unreachable_under_pdb(7, node("c", disruption="other", labels=EXCLUDED)),
    ),
    row("other Services reach it at once", LOWER_FLOOR, PAIR, host(since_s=10)),
    row("a node that a user deletes keeps the majority", move("WAIT", "majority"), QUORUM, DELETED),
    row("so does one that its command deletes", move("WAIT"), QUORUM, DELETED_BY_COMMAND),
    row("its turn", move("WAIT", "moves 1 pod at a time"), STUCK, waited_s=599),
    row(
        "it does not come",
        move("KEEP", "only 4 of its 5 pods", without="no other replica"),
        STUCK,
        waited_s=600,
    ),
    row("the owner has yet to create a member", move("WAIT"), FIVE, waited_s=HOUR - 1),
    row("and never does", move("KEEP", "only 4 of its 5 pods"), FIVE, waited_s=HOUR),
    row(
        "which no patience passes",
        move("KEEP", "no new pod can be created"),
        FIVE,
        SETTLED,
        waited_s=HOUR,
        is_overdue=True,
    ),
    row("the patience has ended", BELOW_FLOOR, STUCK, SETTLED, waited_s=600, is_overdue=True),
    row("a wait that is set", BELOW_FLOOR, STUCK, waited_s=120, settings=SET_WAIT),
    row("does not end one for a majority", move("WAIT"), QUORUM, waited_s=120, settings=SET_WAIT),
    row(
        "a member is unreachable",
        move("WAIT", "waits for its turn"),
        FIVE,
        node("c"),
        replica("web-4", kind="StatefulSet", on="c"),
        host("c", "Unknown"),
    ),
    row(
        "or crashes at times",
        move("WAIT", "waits for its turn"),
        FIVE,
        replica("web-4", kind="StatefulSet", restarts=5, since_s=9, age_s=5 * HOUR),
        replica("web-3", 60, kind="StatefulSet"),
        host("c", "True"),
        stateful_set(5),
    ),
    row(
        "a scale-down takes a replica",
        move("WAIT"),
        QUORUM,
        [replica(f"web-{i}", kind="StatefulSet") for i in (2, 3)],
        seen=seen(QueryKind.EVICTION, "web-1"),
    ),
    row(
        "a PDB that enforces the floor reports the wait",
        EVICT,
        QUORUM,
        pdb(min_available=2, needed=2, healthy=2),
    ),
    row(
        "unless it counts other pods too",
        move("WAIT"),
        QUORUM,
        pdb(min_available=2, needed=2, healthy=3),
    ),
    row(
        "an evicted member is its own",
        EVICT,
        QUORUM,
        replica("web-2", kind="StatefulSet"),
        pdb(min_available=2, needed=2, healthy=3),
        seen=seen(QueryKind.EVICTION, "web-1"),
    ),
    row(
        "a new error",
        move("WAIT", "would not come back", "scale it down", is_warning=False),
        PAIR,
        crashing(age_s=30),
    ),
    row("a lasting one", move("WAIT", is_warning=True), PAIR, crashing(), waited_s=59),
    row("a minute later", move("KEEP", is_warning=True), PAIR, crashing(), waited_s=60),
    row(
        "the node's wait is over",
        move("WAIT", "would not come back", LAST_POD),
        PAIR,
        crashing(),
        is_overdue=True,
    ),
    row(
        "the node is deleted",
        move("WAIT", "would not come back", LAST_POD),
        PAIR,
        crashing(),
        DELETED,
    ),
    row(
        "the repair is the cure",
        move("WAIT", "another replica"),
        PAIR,
        crashing(on="a"),
        edit(
            node("a", disruption="now"),
            status={
                "conditions": [
                    {"type": "Ready", "status": "True"},
                    {"type": "KernelDeadlock", "status": "True"},
                ]
            },
        ),
        method="repair",
    ),
    # Surges.
    row("a drain without surges", LOWER_FLOOR, WEB, ASKED, may_surge=False),
    row("a surge after an eviction", EVICT, WEB, ASKED, seen=seen(QueryKind.EVICTION, "web-0")),
    row(
        "an annotated pod cannot surge",
        move("EVICT", "tolerates", reason="surge-skipped"),
        replica(spec=TOLERATING),
        ASKED,
    ),
    row("nobody expects it of an unready one", EVICT, unready("web-0"), ASKED),
    row(
        "a neighbour needs the quota first",
        move("WAIT", "needs the quota"),
        WEB,
        deployment(),
        ADOPTED,
        replica_set(1, "api", refusal=FULL_QUOTA),
        terminating("api-1"),
    ),
    row(
        "a denied default is tried again",
        move("WAIT", "for a minute", "denied"),
        WEB,
        deployment(),
        ADOPTED,
        seen=seen(QueryKind.WRITE, "web-0", 59, problem="FORBIDDEN"),
    ),
    row(
        "a denied default",
        move("EVICT", "denied", is_below_floor=True),
        WEB,
        deployment(),
        ADOPTED,
        seen=seen(QueryKind.WRITE, "web-0", 60, problem="FORBIDDEN"),
    ),
    row("a rollout", move("WAIT", "rolling out"), WEB, deployment(), revision(), ADOPTED),
    row(
        "even if the node's wait is over",
        move("WAIT", "rolling out"),
        WEB,
        replica("next-1"),
        deployment(),
        revision(),
        ADOPTED,
        is_overdue=True,
    ),
    row(
        "or it is annotated",
        move("WAIT", "rolling out"),
        WEB,
        ASKED,
        revision(),
        is_overdue=True,
    ),
    row(
        "best effort waits for it too",
        move("WAIT", "rolling out"),
        replica(annotations={names.SURGE: "best-effort"}),
        deployment(),
        revision(),
    ),
    row(
        "Deployments are being listed",
        move("WAIT", reason=None),
        WEB,
        ASKED,
        identity={"awaits_surge_kinds": True},
    ),
    row(
        "for too long",
        move("KEEP", "has not listed"),
        WEB,
        ASKED,
        identity={"awaits_surge_kinds": True},
        started_s=600,
    ),
    row("one of two", SURGE, PAIR, ADOPTED),
    row("at its deadline", move("EVICT", "deadline is near"), PAIR, ADOPTED, left_s=30),
    row("on a node that a user deletes", SURGE, PAIR, ADOPTED, DELETED),
    row("on an overdue node", SURGE, PAIR, ADOPTED, is_overdue=True),
    row(
        "while Deployments are listed",
        move("WAIT", reason=None),
        PAIR,
        ADOPTED,
        identity={"awaits_surge_kinds": True},
    ),
    row("in a rollout", move("WAIT", "rolling out"), PAIR, ADOPTED, revision(), unready("next-1")),
    row("which has stalled", SURGE, PAIR, ADOPTED, revision(), crashing("next-1")),
    row(
        "until the timeout",
        move("KEEP", "rolling out"),
        PAIR,
        ADOPTED,
        revision(),
        unready("next-1", HOUR - 1),
        started_s=600,
    ),
    row(
        "or until its new pod has been unready for an hour",
        BELOW_FLOOR,
        PAIR,
        ADOPTED,
        revision(),
        unready("next-1", HOUR),
        started_s=600,
    ),
    row("its patch is throttled", SURGE, PAIR, ADOPTED, seen=THROTTLED, started_s=44),
    row(
        "for too long",
        move("EVICT", "cannot be released"),
        PAIR,
        ADOPTED,
        seen=THROTTLED,
        started_s=60,
    ),
    row(
        "its sibling is starting",
        SURGE,
        WEB,
        deployment(2),
        unready(),
        ADOPTED,
    ),
    row(
        "a released pod waits",
        move("WAIT", "its replacement", without="no room"),
        OLD,
        deployment(),
        unready(),
    ),
    row("for room", move("WAIT", "no room"), released(since_s=300), deployment(), pending()),
    row(
        "it is replaced",
        move("EVICT", "replaced by a ready pod"),
        OLD,
        deployment(),
        replica("web-1"),
    ),
    row(
        "even on a deleted node",
        move("EVICT", "replaced by a ready pod"),
        OLD,
        deployment(2),
        replica("web-1"),
        replica("web-2"),
        DELETED,
    ),
    row("where the last of two waits", move("WAIT"), OLD, deployment(2), unready(), DELETED),
    row("or is restored under a full quota", UNDO, OLD, deployment(2, refusal=FULL_QUOTA), DELETED),
    row(
        "and a single replica stays after its timeout",
        move("KEEP", "did not become ready"),
        released(since_s=HOUR),
        deployment(),
        crashing(),
        pdb(),
        DELETED,
    ),
    row("it is not needed", move("EVICT", "not needed"), OLD, deployment(0)),
    row(
        "it is being adopted",
        move("WAIT", reason=None),
        orphaned(labels={names.SURGING: "command", **HASH}),
        deployment(),
    ),
    row(
        "a quota refuses a third",
        move("UNDO_SURGE"),
        OLD,
        deployment(2, refusal=FULL_QUOTA),
        replica("web-1"),
    ),
    row(
        "which a stopping pod still uses",
        move("WAIT"),
        OLD,
        deployment(2, refusal=FULL_QUOTA),
        replica("web-1"),
        released("web-2", gone_by=at(HOUR)),
        waited_s=299,
    ),
    row(
        "for six minutes after the release",
        move("UNDO_SURGE"),
        OLD,
        deployment(2, refusal=FULL_QUOTA),
        replica("web-1"),
        released("web-2", gone_by=at(HOUR)),
        waited_s=300,
    ),
    row(
        "its eviction is in flight",
        move("WAIT"),
        OLD,
        deployment(2, refusal=FULL_QUOTA),
        replica("web-1"),
        seen=seen(QueryKind.EVICTION_IN_FLIGHT, "web-0"),
    ),
    row(
        "best effort, the last of two",
        move("KEEP"),
        released(since_s=HOUR, annotations={names.SURGE: "best-effort"}),
        deployment(2),
        crashing(),
    ),
    row(
        "which has opted out",
        move("EVICT"),
        released(since_s=HOUR, annotations={names.SURGE: "best-effort"}),
        deployment(2, annotations=OPT_OUT),
        crashing(),
    ),
    row(
        "or is not ready",
        move("EVICT"),
        released(since_s=HOUR, annotations={names.SURGE: "best-effort"}, is_ready=False),
        deployment(2),
        crashing(),
    ),
    row(
        "or needs no wait",
        move("EVICT"),
        released(since_s=HOUR, annotations={names.SURGE: "best-effort"}),
        deployment(2),
        crashing(),
        settings={"unmoor.lastReplicaWait": "off"},
    ),
    row(
        "a neighbour that opted out does not wait",
        EVICT,
        replica("db-0", annotations=OPT_OUT),
        replica_set(1, "db"),
        WEB,
        ASKED,
    ),
    row(
        "nor one that runs to completion",
        LOWER_FLOOR,
        replica("db-0", spec={"restartPolicy": "Never"}),
        replica_set(1, "db"),
        WEB,
        ASKED,
    ),
    row(
        "nor one on a deleted node",
        LOWER_FLOOR,
        replica("db-0"),
        replica_set(1, "db"),
        WEB,
        ASKED,
        DELETED,
    ),
    row(
        "nor one in a drain without surges",
        LOWER_FLOOR,
        replica("db-0"),
        replica_set(1, "db"),
        WEB,
        ASKED,
        may_surge=False,
    ),
    row(
        "any other does",
        move("WAIT", "surge of pod shop/web-0"),
        replica("db-0"),
        replica_set(1, "db"),
        WEB,
        ASKED,
    ),
    # Changes during a surge.
    row("it is annotated", UNDO, OLD, DECLINED, unready()),
    row("once it is replaced", REPLACED, OLD, DECLINED, replica("web-1")),
    row("a deleted node changes nothing", UNDO, OLD, DECLINED, unready(), DELETED),
    row("a PDB forbids evictions", UNDO, OLD, deployment(), ADOPTED, unready(), NO_EVICTION),
    row("and counts the new pod", UNDO, OLD, deployment(), ADOPTED, replica("web-1"), NO_EVICTION),
    row("which an annotation permits", REPLACED, OLD, ASKED, replica("web-1"), NO_EVICTION),
    row("but not one that declines", UNDO, OLD, DECLINED, replica("web-1"), NO_EVICTION),
    row(
        "the pod cannot be restored",
        move("WAIT", "PDB shop/web forbids"),
        OLD,
        deployment(),
        replica("web-1"),
        NO_EVICTION,
        seen=seen(QueryKind.WRITE, "web-0", problem="FORBIDDEN"),
    ),
    row("a restored pod loses its marks", UNDO, restored(), deployment(), ADOPTED, NO_EVICTION),
    row("and then waits", move("WAIT", reason="budget"), WEB, deployment(), ADOPTED, NO_EVICTION),
    row("a PDB needs one pod", REPLACED, OLD, deployment(), ADOPTED, replica("web-1"), ONE_OF_TWO),
    row("which this pool may not pass", UNDO, OLD, deployment(), replica("web-1"), ONE_OF_TWO),
    row("the strategy is Recreate", UNDO, OLD, RECREATE, unready()),
    row("which is deploying", UNDO, OLD, RECREATE, revision(0, "web"), terminating()),
    row(
        "a Service selects the hash",
        UNDO,
        OLD,
        deployment(),
        unready(),
        named(Service, "s", {"selector": HASH}),
    ),
    row("the Deployment is paused", move("WAIT"), OLD, deployment(paused=True), unready()),
    row("or scaled up", move("WAIT"), OLD, deployment(8), ADOPTED, unready()),
    row(
        "a sibling's surge is failing",
        SURGE,
        WEB,
        deployment(2),
        ADOPTED,
        released("web-2"),
        crashing(),
    ),
    row(
        "a quota refuses a surge on another node",
        move("WAIT", "shop/api-1 has been created"),
        PAIR,
        released("api-1"),
        deployment(1, "api", refusal=FULL_QUOTA),
    ),
    row("in another namespace", LOWER_FLOOR, PAIR, released("api-0", namespace="other")),
    row(
        "a stuck rollout does not lower the floor",
        move("WAIT", "waits for its turn"),
        [WEB, replica("web-1"), replica("web-2"), crashing("next-1", 1800)],
        [deployment(4), revision(3, "web"), revision(1)],
    ),
    row(
        "a rolling update may take the pod that has just become spare",
        move("WAIT", "next step of the update"),
        [WEB, replica("web-1"), replica("web-2"), replica("next-1", 4)],
        [deployment(4), revision(3, "web"), revision(1)],
    ),
    row(
        "but has not",
        EVICT,
        [WEB, replica("web-1"), replica("web-2"), replica("next-1", 5)],
        [deployment(4), revision(3, "web"), revision(1)],
    ),
    # Surges that have failed before.
    row(
        "a neighbor waits for one",
        move("WAIT", "until the surge"),
        WEB,
        deployment(),
        NEIGHBOR_RETRY,
    ),
    row(
        "unless its own surge can test the template",
        SURGE,
        WEB,
        deployment(),
        NEIGHBOR_RETRY,
        rollout=RolloutState(Template.FAILED),
    ),
    row(
        "a retry on an overdue node",
        move("WAIT"),
        released(since_s=599),
        RETRY,
        unready(),
        is_overdue=True,
    ),
    row(
        "that has succeeded",
        move("EVICT", "replaced by"),
        released(since_s=600),
        RETRY,
        replica("web-1"),
        is_overdue=True,
    ),
    row("or whose PDB holds the pod", KEPT, BEST_EFFORT_FAILED, pdb(), is_overdue=True),
    row(
        "a hard end leaves that to the Eviction API",
        EVICT,
        released(since_s=HOUR),
        RETRY,
        unready(),
        pdb(),
        claim_with_period(),
        is_overdue=True,
    ),
    row(
        "an annotation waits for the period",
        KEPT,
        released(since_s=HOUR),
        RETRY,
        ASKED,
        pending(why=SKEW, spec=spreading()),
        claim_with_period(),
    ),
    row(
        "a single replica outlasts its patience",
        move("KEEP", LAST_POD),
        FAILED_AGAIN,
        is_overdue=True,
    ),
    row("unless its surge is best-effort", GIVEN_UP, BEST_EFFORT_FAILED, is_overdue=True),
    row(
        "but the rollout is halted",
        move("KEEP", "rollout is halted"),
        BEST_EFFORT_FAILED,
        is_overdue=True,
        rollout=RolloutState(Template.FAILED),
    ),
    row(
        "or its canary has not passed",
        move("KEEP", "canary has not passed"),
        BEST_EFFORT_FAILED,
        is_overdue=True,
        rollout=RolloutState(Template.UNTESTED),
    ),
    row(
        "which does not matter for this workload",
        GIVEN_UP,
        BEST_EFFORT_FAILED,
        is_overdue=True,
        rollout=RolloutState(Template.UNTESTED, cleared=frozenset({moved().uid})),
    ),
    row(
        "the canary is about to be judged",
        move("WAIT"),
        FAILED_AGAIN,
        rollout=RolloutState(Template.UNTESTED, has_unready_surges=True),
    ),
    row(
        "the image cannot be pulled",
        move("KEEP", "get its image"),
        released(since_s=HOUR),
        RETRY,
        replica("web-1", error="ImagePullBackOff"),
        is_overdue=True,
    ),
    row(
        "which a wait that is set does not override",
        move("KEEP", "get its image"),
        released(since_s=HOUR),
        RETRY,
        replica("web-1", error="ImagePullBackOff"),
        is_overdue=True,
        settings={"unmoor.maxWait": "72h"},
    ),
    row("a restored pod surges again", SURGE, restored(10), RETRY, is_overdue=True),
    row("also after an earlier drain", SURGE, restored(11), RETRY, is_overdue=True),
    row("or as best effort", SURGE, restored(**BEST_EFFORT), deployment()),
    row("or that must still surge", SURGE, restored(), ASKED),
    row(
        "a single replica at its deadline", move("EVICT", "deadline is near"), WEB, ASKED, left_s=40
    ),
    row("a second earlier", SURGE, WEB, ASKED, left_s=41),
    row(
        "one of two on an overdue node",
        SURGE,
        PAIR,
        ADOPTED,
        failed_surge(),
        is_overdue=True,
    ),
    row("or before that", SURGE, PAIR, ADOPTED, failed_surge()),
    row(
        "both pods take turns",
        SURGE,
        PAIR,
        replica("web-2", on="a"),
        deployment(3),
        ADOPTED,
        failed_surge(),
    ),
    row(
        "a sibling found no room",
        move("EVICT", "no room"),
        PAIR,
        ADOPTED,
        edit(
            restored(**{names.SURGE_KEPT_OUT: "true"}),
            metadata={
                "name": "web-1",
                "uid": "other",
                "ownerReferences": [
                    *WEB.metadata.owner_references,
                    *orphaned().metadata.owner_references,
                ],
            },
            spec={"nodeName": "b"},
        ),
    ),
    row(
        "a released pod while Deployments are listed",
        move("WAIT", reason=None),
        OLD,
        deployment(),
        identity={"awaits_surge_kinds": True},
    ),
    row(
        "a saving waits for a retry on another node",
        move("WAIT", "surge of pod shop/api-1"),
        PAIR,
        replica("api-1"),
        deployment(1, "api"),
        ADOPTED,
        failed_surge("api", "b"),
        node("b", disruption="now"),
        method="consolidation",
        may_surge=False,
    ),
    row(
        "drift does not",
        LOWER_FLOOR,
        PAIR,
        replica("api-1"),
        deployment(1, "api"),
        ADOPTED,
        failed_surge("api", "b"),
        node("b", disruption="now"),
        may_surge=False,
    ),
    row(
        "nor if that failed elsewhere",
        LOWER_FLOOR,
        PAIR,
        replica("api-1"),
        deployment(1, "api"),
        ADOPTED,
        failed_surge("api", "c"),
        node("b", disruption="now"),
        method="consolidation",
        may_surge=False,
    ),
    # Volumes, load balancers and broken replicas.
    row("a PDB lets one volume's pods go together", EVICT, SHARING, pdb(allowed=2)),
    row("or does not", move("WAIT", "allow 2 disruptions"), SHARING, pdb(allowed=1)),
    row("which a deleted node ignores", EVICT, SHARING, pdb(allowed=1), DELETED),
    row(
        "the other target is excluded",
        move("KEEP", "excluded from its load balancer"),
        WEB,
        replica("web-1"),
        replica_set(2),
        local_service(),
        node("b", labels=EXCLUDED),
        waited_s=300,
    ),
    row(
        "so is this one",
        LOWER_FLOOR,
        PAIR,
        local_service(),
        node("b", labels=EXCLUDED),
        node("a", labels=EXCLUDED),
    ),
    row(
        "a drain excludes both",
        LOWER_FLOOR,
        PAIR,
        local_service(),
        node("b", labels=EXCLUDED, disruption="x"),
        node("a", labels=EXCLUDED, disruption="now"),
    ),
    row(
        "a user has excluded the other",
        move("WAIT"),
        PAIR,
        local_service(),
        node("b", labels=EXCLUDED),
        node("a", labels=EXCLUDED, disruption="now"),
    ),
    row(
        "its exclusion is in flight",
        move("WAIT"),
        PAIR,
        local_service(),
        node("b", disruption="x"),
        seen={(QueryKind.EXCLUSION_IN_FLIGHT, "uid-node-b"): Observation(moment(-29), True)},
    ),
    row(
        "or has failed",
        LOWER_FLOOR,
        PAIR,
        local_service(),
        node("b", disruption="x"),
        seen={(QueryKind.EXCLUSION_IN_FLIGHT, "uid-node-b"): Observation(moment(-30), True)},
    ),
    row(
        "a member that was broken before does not lower the floor",
        move("WAIT"),
        STUCK,
        moved=(moved(ready=4, kind="StatefulSet", broken=1),),
    ),
    row(
        "nor one that has broken since",
        move("WAIT"),
        STUCK,
        moved=(moved(ready=4, kind="StatefulSet", broken=0),),
    ),
    row(
        "after an hour, it ends the patience",
        BELOW_FLOOR,
        FIVE,
        pending("web-4", kind="StatefulSet"),
    ),
    row(
        "a stuck release has no other replica",
        LOWER_FLOOR,
        WEB,
        deployment(),
        revision(),
        crashing("next-1"),
    ),
    row(
        "a node that halted a rollout keeps the last pod too",
        move("KEEP", "no other replica became ready", LAST_POD),
        WEB,
        replica_set(2),
        crashing(on="a"),
        HALTED,
        waited_s=300,
    ),
    row(
        "on another node, the successor is known to fail",
        move("KEEP", "would not come back"),
        WEB,
        replica_set(2),
        crashing(on="a"),
        replace_fields(HALTED, spec__replacements=(ReplacementSpec("m-b"),)),
        waited_s=300,
    ),
    row(
        "Karpenter ignores failures",
        EVICT,
        FIVE,
        crashing("web-4", kind="StatefulSet"),
        is_karpenter=True,
    ),
    row(
        "a failure waits for a terminating sibling",
        move("WAIT"),
        WEB,
        replica_set(3),
        flapping(),
        terminating("web-2", 2 * HOUR),
        waited_s=59,
    ),
    row(
        "a deleted node's pod relies on another's",
        LOWER_FLOOR,
        PAIR,
        DELETED,
        node("b", disruption="x", deleted_at=at(0)),
        command(name="x", nodes=("b",)),
    ),
    row(
        "any other pod does not",
        move("WAIT"),
        PAIR,
        node("b", disruption="x", deleted_at=at(0)),
        command(name="x", nodes=("b",)),
    ),
    row(
        "a released pod of two needs its floor",
        move("WAIT", "its replacement"),
        OLD,
        deployment(2),
        unready(),
        unready("web-2"),
    ),
    row(
        "an error that is new at the timeout",
        move("WAIT", "would not come back"),
        PAIR,
        crashing(age_s=-570),
        waited_s=599,
    ),
    row(
        "keeps the node once it has lasted",
        move("KEEP", is_warning=True),
        PAIR,
        crashing(age_s=-570),
        waited_s=630,
    ),
    row(
        "a single replica that surges waits for no other surge",
        SURGE,
        WEB,
        ASKED,
        replica("api-0"),
        deployment(1, "api", annotations={names.SURGE: "true"}),
    ),
    row(
        "a repair does not wait for a shared volume",
        EVICT,
        SHARING,
        pdb(allowed=1),
        host("a", "False", disruption="now"),
        method="repair",
    ),
)
def test_the_move_during_a_drain(objects, options, expected):
    ctx = build_context(objects, options, has_started=True)
    ctx.returning = [objects[0].uid] if "returning" in options else []

    assert decision.decide(ctx, objects[0]) == expected


@table(
    row("a healthy workload", EVICT, PAIR),
    row("a single replica", EVICT, WEB, replica_set()),
    row("a bare pod", EVICT, replica(owners=())),
    row("the last replica", move("KEEP", "last serving replica"), LAST),
    row("which is not ready either", EVICT, crashing("web-0"), LAST[1:]),
    row(
        "which runs to completion",
        move("WAIT"),
        replica(spec={"restartPolicy": "Never"}),
        LAST[1:],
        method="consolidation",
    ),
    row("its sibling starts", move("WAIT"), WEB, replica_set(2), unready()),
    row(
        "which no saving relies on",
        move("KEEP"),
        WEB,
        replica_set(2),
        unready(),
        method="consolidation",
    ),
    row(
        "its sibling was evicted",
        move("WAIT"),
        WEB,
        replica_set(2),
        replica("web-1"),
        seen=seen(QueryKind.EVICTION, "web-1"),
    ),
    row(
        "and a third has no room",
        move("KEEP", "last serving replica"),
        WEB,
        replica_set(3),
        replica("web-1"),
        pending("web-2"),
        seen=seen(QueryKind.EVICTION, "web-1"),
    ),
    row(
        "its sibling is kept out by it",
        move("KEEP", "last serving replica"),
        replica(spec=spreading()),
        replica_set(2),
        pending(why=SKEW),
    ),
    row(
        "a third member starts",
        move("WAIT"),
        QUORUM,
        unready("web-2", kind="StatefulSet"),
        method="consolidation",
    ),
    row(
        "too few members start",
        move("KEEP", "majority"),
        QUORUM,
        stateful_set(7),
        unready("web-2", kind="StatefulSet"),
        pending("web-3", kind="StatefulSet"),
    ),
    row(
        "a new error",
        move("KEEP", "would not come back", is_warning=False),
        PAIR,
        crashing(age_s=30),
    ),
    row("a lasting one", move("KEEP", is_warning=True), PAIR, crashing()),
    row(
        "a shared volume",
        move("KEEP", "its own claim"),
        replica(spec=mounting()),
        replica("api-0", spec=mounting()),
        volume_claim(),
    ),
    row("a surge", SURGE, WEB, ASKED),
    row("in a drain without surges", EVICT, WEB, ASKED, may_surge=False),
    row("after an eviction", EVICT, WEB, ASKED, seen=seen(QueryKind.EVICTION, "web-0")),
    row("that is skipped", move("EVICT", "tolerates"), replica(spec=TOLERATING), ASKED),
    row(
        "that must wait",
        move("KEEP", "cannot surge", yields_to_max_wait=False),
        WEB,
        ASKED,
        revision(),
    ),
    row("one of two in a rollout", move("KEEP", "rolling out"), PAIR, ADOPTED, revision()),
    row("an annotated last replica", SURGE, LAST, deployment(2, annotations={names.SURGE: "true"})),
)
def test_the_move_before_a_drain(objects, options, expected):
    ctx = build_context(objects, options, has_started=False)

    assert decision.decide(ctx, objects[0]) == expected


@table(
    row("before the timeout", move("WAIT"), waited_s=899),
    row("at the timeout", move("KEEP"), waited_s=900),
)
def test_a_wait_starts_again_when_a_new_replica_becomes_available(objects, options, expected):
    new = replica("web-3", -300, kind="StatefulSet")
    ctx = build_context([STUCK, new, objects], options, has_started=True)

    assert decision.decide(ctx, QUORUM[0]) == expected
