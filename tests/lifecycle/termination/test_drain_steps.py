"""Single steps of the drain of node ``a``, as tables of their effects and verdicts."""

from functools import partial

import pytest

from tests.support import builders
from tests.support.builders import at, moment, node, pdb, replace_fields
from tests.support.policy.rollout_controls import window
from tests.support.policy.tables import (
    FULL_QUOTA,
    HASH,
    PROTECTED,
    TOLERATING,
    Like,
    ago,
    build_view,
    claim_with_period,
    command,
    deployment,
    draining,
    edit,
    local_service,
    orphaned,
    pending,
    pool,
    released,
    replica,
    replica_set,
    revision,
    row,
    seen,
    stateful_set,
    table,
    terminating,
    unready,
    waiting_since,
)
from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.drain.evictions import eviction
from unmoor.drain.surges import dry_runs, surge_patches, undo_steps
from unmoor.lifecycle.beside import deadline
from unmoor.lifecycle.termination import announcement, drain
from unmoor.lifecycle.termination.drain_options import DrainOptions
from unmoor.model import names
from unmoor.model.moment import HOUR, rfc3339
from unmoor.model.state.observations import QueryKind
from unmoor.policy import drains
from unmoor.steps.effects import Delete, Evict, Patch
from unmoor.steps.verdict import Method

WEB = replica()
PAIR = [WEB, replica("web-1"), replica_set(2)]
LAST = [WEB, replica_set(2), pending()]
ASKED = deployment(annotations={names.SURGE: "true"})
DAEMON = replica("agent-0", kind="DaemonSet", annotations=PROTECTED)
JOB = replica("job-0", kind="Workflow", spec={"restartPolicy": "Never"})
WITH_PODS = {"moved_pods": 1}
CLOSED = replica(annotations=window("13:00", "14:00"))
EXCLUDED = {names.EXCLUDE_FROM_LOAD_BALANCERS: "karpenter"}
LAG = {"unmoor.loadBalancerWait": "2m"}
FORCED = {"is_forced": True}
CRITICAL = replica(priority_class=names.SYSTEM_CLUSTER_CRITICAL)
RECLAIMED = builders.node_claim(annotations={names.RECLAIM_AT: rfc3339(at(100))})


def summarize(step):
    """Name the writes of a step."""
    writes = (effect for effect in step.effects if isinstance(effect, Delete | Evict | Patch))
    return [f"{type(effect).__name__.lower()} {effect.ref.name}" for effect in writes]


def run_drain(objects, options):
    """Run one step of a drain that began a minute ago. ``left_s`` is the time to its deadline."""
    view = build_view([draining(), command(spec=WITH_PODS), objects], options)
    since, left_s = moment(-60).mono, options.get("left_s")
    fields = {"cordoned_at": since, "started_at": since, "progressed_at": since}
    memory = eviction.Memory(node_uid="uid-node-a", **fields | options.get("memory", {}))
    until = DrainDeadline(None if left_s is None else at(left_s))
    own = DrainOptions(method=Method.TERMINATION, deadline=until, **options.get("drain", {}))
    return drain.reconcile(view, view.node("a"), own, memory, moment())


@table(
    row("a replica", ["evict web-0"], PAIR),
    row("a last replica", [], LAST),
    row("without a command", ["evict web-0"], LAST, node(is_cordoned=True)),
    row(
        "unmoor apply records its wait",
        ["patch a"],
        LAST,
        node(is_cordoned=True),
        drain={"moved": ()},
    ),
    row("near the deadline", ["evict web-0"], LAST, left_s=30),
    row("at the deadline", ["delete web-0"], LAST, left_s=0),
    row("whose deletions are put off", [], LAST, left_s=0, drain={"postpones_deletions": True}),
    row("a protected pod", ["evict web-0"], replica(annotations=PROTECTED)),
    row("in a forced drain", [], replica(annotations=PROTECTED), left_s=HOUR, drain=FORCED),
    row(
        "by the old annotation",
        [],
        replica(annotations={names.DO_NOT_EVICT: "true"}),
        left_s=HOUR,
        drain=FORCED,
    ),
    row(
        "until it is due", ["evict web-0"], replica(annotations=PROTECTED), left_s=30, drain=FORCED
    ),
    row(
        "or the instance is reclaimed",
        ["evict web-0"],
        replica(annotations=PROTECTED),
        RECLAIMED,
        left_s=HOUR,
        drain=FORCED,
    ),
    row("running work", ["evict job-0"], JOB),
    row("finishes in a forced drain", [], JOB, left_s=HOUR, drain=FORCED),
    row("until the deadline", ["evict job-0"], JOB, left_s=30, drain=FORCED),
    row("or a spot warning", ["evict job-0"], JOB, RECLAIMED, left_s=HOUR, drain=FORCED),
    row("a PDB refuses for itself", ["evict web-0"], WEB, pdb(), left_s=31, drain=FORCED),
    row("until the pod is due", ["delete web-0"], WEB, pdb(), left_s=30, drain=FORCED),
    row("only in a forced drain", ["evict web-0"], WEB, pdb(), left_s=30),
    row(
        "whose other pods have moved",
        ["evict web-0"],
        WEB,
        pdb(),
        left_s=30,
        drain=FORCED | {"postpones_deletions": True},
    ),
    row("a closed window", [], CLOSED, claim_with_period()),
    row("keeps only its own pod", ["evict api-0"], CLOSED, replica("api-0"), claim_with_period()),
    row("until that is due", ["evict web-0"], CLOSED, claim_with_period(), left_s=30),
    row(
        "or a user asks for the replacement",
        ["evict web-0"],
        CLOSED,
        node(disruption="now", annotations={names.REPLACE: "true"}),
    ),
    row("or deletes the node", ["evict web-0"], CLOSED, node(disruption="now", deleted_at=at(0))),
    row(
        "a forced drain deletes it itself",
        [],
        CLOSED,
        node(disruption="now", deleted_at=ago(600)),
        left_s=HOUR,
        drain=FORCED,
    ),
    row(
        "but not before it begins",
        ["evict web-0"],
        CLOSED,
        node(disruption="now", deleted_at=ago(601)),
        left_s=HOUR,
        drain=FORCED,
    ),
    row("a surge", ["patch web-0"], WEB, ASKED),
    row(
        "one pod at a time",
        ["patch web-0"],
        WEB,
        replica("web-1", on="a"),
        deployment(2, annotations={names.SURGE: "true"}),
    ),
    row("it is done", ["evict web-0"], released(), ASKED, replica("web-1")),
    row(
        "but the pod is protected now",
        [],
        released(annotations=PROTECTED),
        ASKED,
        replica("web-1"),
        left_s=HOUR,
        drain=FORCED,
    ),
    row("it is not needed", ["evict web-0"], released(), deployment(0)),
    row("so its PDB needs it restored", ["patch web-0"], released(), deployment(0), pdb()),
    row("unless no ReplicaSet is left", ["evict web-0"], released(), deployment(0)[0], pdb()),
    row("it is given up", ["evict web-0"], released(), ASKED, left_s=35),
    row(
        "but first wakes its ReplicaSet, which a quota refuses",
        ["patch web-0"],
        released(),
        deployment(annotations={names.SURGE: "true"}, refusal=FULL_QUOTA),
        left_s=35,
    ),
    row("it is deleted once at the deadline", ["delete web-0"], released(), ASKED, left_s=0),
    row(
        "a neighbour starts a critical pod's surge",
        ["patch web-0"],
        replica(priority_class=names.SYSTEM_CLUSTER_CRITICAL),
        ASKED,
        replica("db-0"),
        replica_set(1, "db"),
    ),
    row(
        "but not outside its window",
        [],
        edit(CLOSED, spec={"priorityClassName": names.SYSTEM_CLUSTER_CRITICAL}),
        ASKED,
        replica("db-0"),
        replica_set(1, "db"),
    ),
    row(
        "a repair gives an unready pod a minute",
        ["evict web-0"],
        unready("web-0"),
        pdb(healthy=0),
        command(method="repair"),
        memory={"unready_since": moment(-59).mono},
    ),
    row(
        "and then deletes it",
        ["delete web-0"],
        unready("web-0"),
        pdb(healthy=0),
        command(method="repair"),
        memory={"unready_since": moment(-60).mono},
    ),
    row(
        "a surge without room is undone",
        ["patch web-0"],
        released(),
        deployment(2, refusal=FULL_QUOTA),
        replica("web-1"),
    ),
    row("a released pod terminates", [], released(gone_by=at(9)), ASKED, replica("web-1")),
    row(
        "Karpenter leaves a pod that tolerates its taint",
        ["evict api-0"],
        replica(spec=TOLERATING),
        replica("api-0"),
        identity={"skips_tolerating_pods": True},
    ),
    row(
        "a critical pod waits after a spot warning",
        ["evict api-0"],
        CRITICAL,
        replica("api-0", grace_s=5),
        RECLAIMED,
    ),
    row(
        "unless the deadline is earlier",
        ["evict web-0", "evict api-0"],
        CRITICAL,
        replica("api-0", grace_s=5),
        RECLAIMED,
        left_s=35,
    ),
)
def test_the_writes_of_a_step(objects, options, expected):
    assert summarize(run_drain(objects, options).step) == expected


def refused(kind="TOO_MANY_REQUESTS"):
    return seen(QueryKind.EVICTION, "web-0", problem=kind)


def idle(seconds):
    return {"progressed_at": moment(-seconds).mono}


LOOSE = edit(pdb(min_available=None, max_unavailable=1), status={"expectedPods": 2})
ROUTINE, WARNING = (
    {"event": "Draining", "is_routine": True},
    {"event": "FailedDraining", "is_warning": True},
)
BALANCED = {"drain": {"excludes_from_load_balancers": True}, "settings": LAG}
ANNOUNCED = node(disruption="now", labels=EXCLUDED)
ANNOUNCED_LATE = node(disruption="now", labels=EXCLUDED, annotations={names.DRAINING: "now"})
DRAINED = Like("node a is drained", without="except", is_blocking=False)


@table(
    row(
        "in progress",
        Like("1 pod remaining: shop/web-0", without="first", **ROUTINE),
        WEB,
        memory=idle(599),
    ),
    row("stalled", Like("1 pod remaining", **WARNING), WEB, memory=idle(600)),
    row("a PDB", Like(reason="budget", **ROUTINE), WEB, LOOSE, seen=refused(), memory=idle(599)),
    row(
        "for ten minutes",
        Like(reason="budget", **WARNING),
        WEB,
        LOOSE,
        seen=refused(),
        memory=idle(600),
    ),
    row(
        "that needs all its pods",
        Like(reason="budget", **WARNING),
        WEB,
        pdb(),
        seen=refused(),
        memory=idle(30),
    ),
    row(
        "two PDBs", Like("2 PDBs", **WARNING), WEB, pdb(), pdb("z"), seen=refused(), memory=idle(0)
    ),
    row(
        "a webhook",
        Like("failed", "retrying", **WARNING),
        WEB,
        pdb(),
        seen=refused("FORBIDDEN"),
        memory=idle(0),
    ),
    row(
        "a protected pod",
        Like("has the annotation", event="DisruptionBlocked"),
        replica(annotations=PROTECTED),
        left_s=HOUR,
        drain=FORCED,
    ),
    row(
        "a protected DaemonSet pod",
        Like("agent-0 is not evicted"),
        DAEMON,
        left_s=HOUR,
        drain=FORCED,
    ),
    row("only in a forced drain", DRAINED, DAEMON, left_s=HOUR),
    row("until it is due", DRAINED, DAEMON, left_s=30, drain=FORCED),
    row(
        "or has finished",
        DRAINED,
        edit(DAEMON, status={"phase": "Failed"}),
        left_s=HOUR,
        drain=FORCED,
    ),
    row(
        "or terminates",
        DRAINED,
        edit(DAEMON, metadata={"deletionTimestamp": at(9)}),
        left_s=HOUR,
        drain=FORCED,
    ),
    row("any other DaemonSet pod", DRAINED, builders.daemon_pod(), left_s=HOUR, drain=FORCED),
    row("a pod that has exited", Like("1 pod remaining"), terminating("web-0", phase="Failed")),
    row(
        "in a drain without a command",
        DRAINED,
        terminating("web-0", phase="Failed"),
        node(is_cordoned=True),
    ),
    row(
        "long ago",
        Like("is drained"),
        terminating("web-0", -HOUR, phase="Failed"),
        memory={"terminating": {WEB.uid: -HOUR}},
    ),
    row("a DaemonSet's", DRAINED, terminating("web-0", phase="Failed", kind="DaemonSet")),
    row("a finished pod", DRAINED, replica(phase="Succeeded")),
    row("load balancers", Like("for load balancers"), WEB, ANNOUNCED, **BALANCED),
    row(
        "for two minutes",
        Like("remaining"),
        WEB,
        ANNOUNCED,
        memory={"cordoned_at": moment(-120).mono},
        **BALANCED,
    ),
    row(
        "until a pod is due",
        Like("remaining"),
        WEB,
        replica("api-0", grace_s=5),
        ANNOUNCED,
        left_s=30,
        **BALANCED,
    ),
    row(
        "or needs the rest of a spot warning",
        Like("remaining"),
        replica(grace_s=90),
        replica("api-0"),
        ANNOUNCED,
        RECLAIMED,
        **BALANCED,
    ),
    row("not on an empty node", DRAINED, ANNOUNCED, **BALANCED),
    row("unless it left them late", Like("for load balancers"), ANNOUNCED_LATE, **BALANCED),
    row(
        "two minutes ago",
        DRAINED,
        ANNOUNCED_LATE,
        memory={"cordoned_at": moment(-120).mono},
        **BALANCED,
    ),
    row("or its deadline has come", DRAINED, ANNOUNCED_LATE, left_s=0, **BALANCED),
    row("or it is interrupted", DRAINED, ANNOUNCED_LATE, RECLAIMED, **BALANCED),
    row(
        "a shortened grace period",
        Like("from 30s to 20s", "regardless of its PDB", without="UTC, in"),
        WEB,
        pdb(),
        left_s=20,
        drain=FORCED,
    ),
    row(
        "the end of the drain",
        Like("cut off", "shop/web-0"),
        WEB,
        left_s=-10,
        memory={"deadline_passed_at": moment(-10).mono},
    ),
    row(
        "not before the pods were deleted",
        Like("drain in progress"),
        WEB,
        left_s=-HOUR,
        memory={"deadline_passed_at": moment(-9).mono},
    ),
    row(
        "nor before its time",
        Like("drain in progress"),
        WEB,
        left_s=-9,
        memory={"deadline_passed_at": moment(-HOUR).mono},
    ),
    row(
        "a last replica",
        Like(
            event="AwaitingReadyReplica",
            is_blocking=True,
            evidence={
                "pod": "shop/web-0",
                "owner": "ReplicaSet shop/web",
                "setting": "unmoor.lastReplicaWait",
            },
        ),
        LAST,
    ),
    row(
        "a member's turn",
        Like(
            evidence={
                "pod": "shop/web-0",
                "owner": "StatefulSet shop/web",
                "setting": "timing.workloadRecoveryTimeout",
            }
        ),
        replica(kind="StatefulSet"),
        replica("web-1", kind="StatefulSet"),
        stateful_set(3),
    ),
    row("a running surge", Like(event="Surging", is_blocking=True), released(), ASKED),
    row(
        "a finished one",
        Like(event="Surged", is_blocking=False),
        released(),
        ASKED,
        replica("web-1"),
    ),
    row(
        "one that waits for a rollout",
        Like("rolling out", event=""),
        WEB,
        ASKED,
        revision(),
        command(age_s=9),
    ),
    row("or for a PDB", Like(reason="budget", event=""), WEB, ASKED, pdb(needed=2)),
    row(
        "a skipped one",
        Like("tolerates", event="SurgeSkipped", is_warning=True, is_blocking=False),
        replica(spec=TOLERATING),
        ASKED,
    ),
    row(
        "a failed one",
        Like("failed, so it stays", event="", is_warning=True),
        released(since_s=HOUR),
        ASKED,
    ),
)
def test_a_verdict_of_a_step(objects, options, expected):
    assert expected in run_drain(objects, options).step.verdicts


def test_the_wait_of_a_last_replica_is_counted_once():
    first = run_drain(LAST, {})
    second = run_drain(LAST, {"memory": {"reported_waits": first.memory.reported_waits}})

    assert [metric.name for metric in first.step.metrics] == ["last_replica_waits_total"]
    assert second.step.metrics == ()


def tried(age_s=0, problem=None):
    return seen(QueryKind.RELEASE_DRY_RUN, "web-0", age_s, problem=problem) | seen(
        QueryKind.RESTORE_DRY_RUN, "web-0"
    )


BY_DEFAULT = [deployment(), pool({names.SURGE_BY_DEFAULT: "true"})]
OVERDUE = node(annotations=waiting_since(100 * HOUR))


@table(
    row("both patches", (2, []), ASKED),
    row("by default", (2, []), BY_DEFAULT),
    row("with a fallback", (2, []), BY_DEFAULT, deployment(2)),
    row("not in a rollout", None, BY_DEFAULT, revision()),
    row("nor on an overdue node", None, BY_DEFAULT, OVERDUE),
    row("unless it is annotated", (2, []), ASKED, OVERDUE),
    row("best effort", None, deployment(annotations={names.SURGE: "best-effort"})),
    row("no surge", None, deployment()),
    row("accepted", None, ASKED, seen=tried(60)),
    row("before the command", (1, []), ASKED, seen=tried(61)),
    row("denied", (0, [Like("could not be released")]), ASKED, seen=tried(problem="FORBIDDEN")),
    row("a default that is denied", None, BY_DEFAULT, seen=tried(problem="FORBIDDEN")),
    row("is tried again by the next command", (1, []), BY_DEFAULT, seen=tried(61, "FORBIDDEN")),
    row("throttled", (0, []), ASKED, seen=tried(4, "TOO_MANY_REQUESTS")),
    row("and retried", (1, []), ASKED, seen=tried(5, "TOO_MANY_REQUESTS")),
    row(
        "until the timeout",
        (0, [Like("could not be")]),
        ASKED,
        seen=tried(5, "TOO_MANY_REQUESTS"),
        since_s=600,
    ),
)
def test_the_dry_runs_of_a_surge(objects, options, expected):
    view, since = build_view([WEB, objects], options), moment(-options.get("since_s", 60)).mono

    step = dry_runs.dry_run(
        view,
        [view.node("a")],
        Method.DRIFT,
        since,
        moment(),
        partial(drains.has_surge_waited, view, moment()),
    )

    assert (step and (len(summarize(step)), [*step.verdicts])) == expected


def list_owners(patch):
    return [(o["kind"], o.get("controller")) for o in patch.body["metadata"]["ownerReferences"]]


def test_a_release_replaces_the_replica_set_with_the_deployment():
    patch = surge_patches.release(build_view([WEB, ASKED]), WEB, ASKED[0], Method.DRAIN, moment())

    assert list_owners(patch) == [("Deployment", True)]


@pytest.mark.parametrize("pod", [released(), orphaned()], ids=["current", "0.9.0"])
def test_a_restore_leaves_an_orphan_that_goes_with_its_deployment(pod):
    assert list_owners(surge_patches.restore(pod, moment())) == [("Deployment", None)]


def test_the_dry_run_of_a_restore_leaves_the_pod_without_a_controller():
    """A ReplicaSet adopts only a pod that has no controller."""
    view = build_view([WEB, ASKED])

    step = dry_runs.dry_run(view, [view.node("a")], Method.DRIFT, moment(-60).mono, moment())

    assert list_owners(step.effects[-1]) == [("Deployment", None)]


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        ([], "1"),
        ([unready()], "1"),
        ([replica("web-1"), replica("web-2")], "2"),
        ([released("web-1")], "2"),
    ],
)
def test_a_release_records_the_serving_replicas_up_to_the_desired_ones(others, expected):
    view = build_view([WEB, deployment(2), others])

    patch = surge_patches.release(view, WEB, deployment(2)[0], Method.DRAIN, moment())

    assert patch.body["metadata"]["annotations"][names.SURGE_REPLICAS] == expected
    assert patch.body["metadata"]["labels"][names.SURGING] == "drain"


@pytest.mark.parametrize("value", ["true", "false"])
def test_a_surge_leaves_the_safe_to_evict_of_a_user_alone(value):
    pod = replica(annotations={names.SAFE_TO_EVICT: value})
    view = build_view([pod, deployment(2)])

    release = surge_patches.release(view, pod, deployment(2)[0], Method.EVICTION, moment())

    for patch in (release, surge_patches.remove_marks(pod)):
        assert names.SAFE_TO_EVICT not in patch.body["metadata"]["annotations"]


@pytest.mark.parametrize(
    ("earlier", "current", "expected"),
    [("7", "-2147483648", "7"), ("", "-2147483648", None), ("7", "9", "unchanged")],
)
def test_a_surviving_pod_gets_its_deletion_cost_back(earlier, current, expected):
    pod = replica(
        annotations={names.SURGE_DELETION_COST: earlier, names.POD_DELETION_COST: current}
    )

    annotations = surge_patches.unmark_surplus(pod).body["metadata"]["annotations"]

    assert annotations.get(names.POD_DELETION_COST, "unchanged") == expected


def by_hand(since_s):
    return released(since_s=since_s, labels={"app": "web", names.SURGING: "drain"})


DELETED, SURPLUS = node(deleted_at=at(0)), replica(annotations={names.SURGE_DELETION_COST: ""})
NO_ADOPTER = revision(0, "web", deletion_timestamp=at(0))
SKIPPED, NOT_UNDONE = [Like(event="SurgeSkipped")], [Like(event="SurgeNotUndone", is_warning=True)]


@table(
    row("no surge", ([], []), WEB),
    row("an abandoned one", (["patch web-0"], []), released()),
    row("its pod terminates", ([], []), released(gone_by=at(9))),
    row("or was evicted", ([], []), released(), seen=seen(QueryKind.EVICTION, "web-0")),
    row("a drain continues it", ([], []), released(), draining()),
    row(
        "unless Karpenter has taken over",
        ([], SKIPPED),
        released(),
        draining(deleted_at=at(0)),
        is_drained_by_karpenter=True,
    ),
    row("a manual drain may", ([], []), by_hand(659), node(is_cordoned=True)),
    row(
        "until a minute after its timeout",
        (["patch web-0"], []),
        by_hand(660),
        node(is_cordoned=True),
    ),
    row("or an uncordon", (["patch web-0"], []), by_hand(60)),
    row("a cordon alone does not", (["patch web-0"], []), released(), node(is_cordoned=True)),
    row("its node goes", ([], SKIPPED), released(), DELETED),
    row("after it was replaced", ([], []), released(), replica("web-1"), DELETED),
    row("or adopted again", ([], []), replica(labels={names.SURGING: "command", **HASH}), DELETED),
    row(
        "a quota refuses its ReplicaSet",
        (["patch web-0"], SKIPPED),
        released(),
        deployment(refusal=FULL_QUOTA),
        DELETED,
    ),
    row("it cannot be restored", ([], NOT_UNDONE), released(), NO_ADOPTER),
    row(
        "so it goes once it is not needed",
        (["evict web-0"], []),
        released(),
        deployment(0),
        NO_ADOPTER,
    ),
    row(
        "which is refused", ([], NOT_UNDONE), released(), deployment(0), NO_ADOPTER, seen=refused()
    ),
    row(
        "and retried",
        (["evict web-0"], NOT_UNDONE),
        released(),
        deployment(0),
        NO_ADOPTER,
        seen=seen(QueryKind.EVICTION, "web-0", 5, problem="FORBIDDEN"),
    ),
    row("a surplus pod has survived", (["patch web-0"], []), SURPLUS),
    row("or is about to be deleted", ([], []), SURPLUS, replica("web-1")),
    row(
        "or its patch was rejected",
        ([], []),
        SURPLUS,
        seen=seen(QueryKind.WRITE, "web-0", problem="FORBIDDEN"),
    ),
)
def test_the_undo_of_a_surge(objects, options, expected):
    view = build_view([deployment(), objects], options)
    flags = {name: value for name, value in options.items() if name != "seen"}

    step = undo_steps.undo_abandoned(view, view.node("a"), moment(), **flags)

    assert (summarize(step), [*step.verdicts]) == expected


def deleted_claim(age_s=0, until=None):
    annotations = {names.KARPENTER_TERMINATION_TIME: until} if until else {}
    return claim_with_period("1h", deleted_at=ago(age_s), annotations=annotations)


REPAIR = [command(method="repair"), pdb(healthy=0)]


@table(
    row("no deadline", None, WEB),
    row("before the deletion", [], WEB, claim_with_period()),
    row("from the start of the drain", [3000], WEB, deleted_claim()),
    row(
        "a late deletion leaves time to stop",
        [90],
        WEB,
        replica("api-0", grace_s=90),
        deleted_claim(),
        command(age_s=2 * HOUR),
    ),
    row(
        "but at most half of the period",
        [1800],
        replica(grace_s=604800),
        deleted_claim(),
        command(age_s=2 * HOUR),
    ),
    row("never beyond the period", [2900], WEB, deleted_claim(700)),
    row("an earlier time stays", [], WEB, deleted_claim(until=rfc3339(at(3000)))),
    row("a later one does not", [3000], WEB, deleted_claim(until=rfc3339(at(3001)))),
    row("nor a malformed one", [3000], WEB, deleted_claim(until="soon")),
    row(
        "a repair's unready pod",
        [30],
        unready("web-0"),
        REPAIR,
        builders.node_claim(deleted_at=at(0)),
    ),
    row("within the period", [HOUR], unready("web-0", grace_s=604800), REPAIR, deleted_claim()),
)
def test_the_deadline_that_karpenter_gets(objects, options, expected):
    view = build_view([draining(), objects], options)

    step = deadline.pass_on(view, view.node("a"), moment())

    written = step and [patch.body["metadata"]["annotations"] for patch in step.effects]
    assert written == (
        expected and [{names.KARPENTER_TERMINATION_TIME: rfc3339(at(s))} for s in expected]
    )


def test_a_repair_times_its_unready_pod_from_the_first_step():
    cluster = [unready("web-0"), pdb(healthy=0), command(method="repair")]

    assert run_drain(cluster, {}).memory.unready_since == moment().mono
    assert run_drain([cluster, WEB], {"memory": {"unready_since": 0}}).memory.unready_since is None


@pytest.mark.parametrize(("left_s", "expected"), [(1811, []), (1810, ["evict web-0"])])
def test_a_grace_period_claims_half_of_the_deadline_of_a_direct_apply(left_s, expected):
    view = build_view([node(is_cordoned=True), LAST, replica(grace_s=604800)])
    reconcile = drain.manual_drain_step(
        DrainDeadline(at(left_s), length_s=HOUR), (), purpose="drift"
    )

    assert summarize(reconcile(view, "a", None, moment())) == expected


@table(
    row("no targets", ["labels"], WEB),
    row("a target that can go", ["labels"], PAIR, local_service()),
    row("one that must wait", ["annotations"], LAST, local_service()),
    row(
        "once the drain has begun",
        None,
        LAST,
        local_service(),
        node(disruption="now", annotations={names.DRAINING: "now"}),
    ),
)
def test_a_drain_begins_unannounced_while_clients_need_a_pod(objects, options, expected):
    view, memory = build_view([draining(), objects], options), eviction.Memory(cordoned_at=1)

    step = announcement.announce_if_due(
        view, view.disruption("now"), view.node("a"), memory, moment()
    )

    assert (step and [*step.effects[0].body["metadata"]]) == expected
    assert step is None or step.memory.cordoned_at is None


@pytest.mark.parametrize(
    "others", [(), (replace_fields(builders.owner("Trace", "t"), controller=False),)]
)
def test_the_end_of_an_undo_removes_only_the_deployment_as_an_owner(others):
    pod = released(owners=(*others, *released().metadata.owner_references))

    owners = surge_patches.remove_marks(pod).body["metadata"]["ownerReferences"]

    assert (owners and [owner["kind"] for owner in owners]) == (["Trace"] if others else None)


@pytest.mark.parametrize(("started_s", "expected"), [(599, "rolling out"), (600, "failed")])
def test_the_timeouts_of_a_drain_without_a_command_count_from_its_start(started_s, expected):
    cluster = [node(is_cordoned=True), WEB, ASKED, revision(), unready("next-1", 3600)]
    options = {
        "drain": {"moved": (), "surges": True},
        "memory": {"started_at": moment(-started_s).mono},
    }

    verdicts = run_drain(cluster, options).step.verdicts

    assert Like(expected, is_warning=expected == "failed") in verdicts
