"""Which moved workloads have recovered or failed, and when they open the circuit breaker."""

import pytest

from tests.support import builders
from tests.support.builders import at, moment, node, replace_fields
from tests.support.policy.tables import (
    OPT_OUT,
    Like,
    ago,
    build_view,
    command,
    crashing,
    deployment,
    host,
    moved,
    named,
    pending,
    released,
    replica,
    replica_set,
    row,
    stateful_set,
    table,
    terminating,
    unready,
)
from unmoor.drain.recovery import failed_workloads, workload_recovery
from unmoor.model.core.workload import Job
from unmoor.model.disruption import (
    NOT_RECOVERED,
    RECOVERED_LATE,
    ActualCosts,
    Health,
    HealthResult,
    Stall,
    StallReason,
)
from unmoor.model.moment import HOUR, MINUTE

ONE, TWO = {"moved": (moved(),)}, {"moved": (moved(ready=2),)}
DRAINING, SETTLING = command(spec=ONE), command("Settling", spec=ONE)
HALTED = {"default": Health(HealthResult.POD_NOT_READY)}
DONE = {"conditions": [{"type": "Complete", "status": "True"}]}
MEMBERS = {"moved": (moved(ready=2, kind="StatefulSet"),)}


def gave_up(name="now", ended_s=100, spec=ONE, **fields):
    fields = {"message": "stopped waiting", "age_s": ended_s + 500} | fields
    return command("Succeeded", name, ended_s=ended_s, spec=spec, **fields)


def recovered(ended_s, spec=ONE):
    return command("Succeeded", "later", ended_s + 10, ended_s=ended_s, spec=spec)


def lost(app, ended_s, *, is_created=True, **spec):
    """Return a workload that has not recovered from a command of its own."""
    own = gave_up(app, ended_s, {"moved": (moved(app),), **spec}, outcome=NOT_RECOVERED)
    return [own, replica_set(1, app), [crashing(f"{app}-1", ended_s + 99)][:is_created]]


@table(
    row("a ready pod", [(1, 0)], replica(), replica_set()),
    row("a missing pod", [(1, 1)], replica(), replica_set(2)),
    row("a bare pod", [], replica(owners=())),
    row("no ready pod", [], crashing("web-0")),
    row("unless those are asked for", [(0, 1)], crashing("web-0"), with_unready=True),
    row("or its node is down", [(0, 1)], crashing("web-0"), host("a", "False")),
    row("or its node is gone", [], crashing("web-0", on="gone"), nodes=("gone",)),
    row("opted out", [(0, 0)], replica(annotations=OPT_OUT)),
    row("a finished Job", [], replica(kind="Job"), named(Job, "web", status=DONE)),
    row(
        "a running command has evicted one", [(2, 1)], replica(), replica_set(2), command(spec=TWO)
    ),
    row(
        "it found more broken",
        [(2, 3)],
        replica(),
        replica_set(2),
        command(spec={"moved": (moved(ready=2, broken=3),)}),
    ),
    row(
        "it has stopped waiting",
        [(1, 1)],
        replica(),
        replica_set(2),
        command(spec=TWO, health=HALTED),
    ),
    row("it has finished", [(1, 1)], replica(), replica_set(2), recovered(100, TWO)),
)
def test_the_ready_and_broken_pods_before_a_command(objects, options, expected):
    nodes = command(nodes=options.get("nodes", ("a",))).nodes

    owners = workload_recovery.record_baseline(
        build_view(objects), nodes, moment(), with_unready="with_unready" in options
    )

    assert [(owner.ready, owner.broken) for owner in owners] == expected


def test_new_owners_with_a_ready_pod_come_first():
    view = build_view([replica(), unready("api-0"), replica("db-0")])

    owners = workload_recovery.find_new_owners(view, DRAINING, moment())

    assert [owner.name for owner in owners] == ["db", "api"]


@table(
    row("it drains", True, command()),
    row("it has not begun", True, command("Pending")),
    row("cancelled before", False, command("Cancelled")),
    row("cancelled in its drain", True, command("Cancelled", actual=ActualCosts())),
    row("its node is gone", True, command("Cancelled", nodes=("a", "gone"))),
    row(
        "or was created again",
        True,
        command("Cancelled"),
        replace_fields(node(), metadata__uid="new"),
    ),
    row("or is deleted", True, command("Cancelled"), node(deleted_at=at(0))),
)
def test_whether_a_command_may_have_moved_pods(objects, options, expected):
    assert workload_recovery.has_moved_pods(build_view(objects, options), objects[0]) == expected


@pytest.mark.parametrize(
    ("disruption", "expected"),
    [
        (command(), False),
        (command(stalled=Stall(StallReason.PDB)), True),
        (command(health=HALTED), True),
        (recovered(100), False),
        (gave_up(), True),
        (gave_up(outcome=RECOVERED_LATE), False),
        (gave_up(spec={"is_observed": True}), False),
        (replace_fields(gave_up(), metadata__deletion_timestamp=at(0)), False),
        (command("Cancelled", health=HALTED), False),
        (command("Cancelled", actual=ActualCosts()), True),
    ],
)
def test_whether_a_command_has_stopped_waiting(disruption, expected):
    assert workload_recovery.has_stopped_waiting(disruption) == expected


@pytest.mark.parametrize(
    ("disruption", "age_s", "expected"),
    [
        (command(), 601, False),
        (command(), 600, True),
        (command(), 0, True),
        (command("Launching"), 0, False),
        (command("Settling", phase_since=ago(100)), 95, True),
        (command("Settling", phase_since=ago(100)), 94, False),
        (command("Settling", phase_since=None), 0, True),
        (command("Succeeded", ended_s=10, drained_at=ago(100)), 50, False),
        (gave_up(), 0, True),
    ],
)
def test_which_pods_a_command_has_moved(disruption, age_s, expected):
    assert workload_recovery.may_have_moved(disruption, replica(age_s=age_s)) == expected


@table(
    row("as before", 2, replica_set(3)),
    row("scaled down", 1, replica_set(1)),
    row("deleted", 0),
    row("created again", 0, replica_set(3, uid="new")),
    row("a Job", 2, named(Job, "web"), kind="Job"),
    row("which has finished", 0, named(Job, "web", status=DONE), kind="Job"),
    row("a namesake has finished", 2, replica_set(3), named(Job, "web", status=DONE)),
    row("a custom owner", 1, replica(kind="Rollout"), kind="Rollout"),
    row("a custom StatefulSet", 2, kind="StatefulSet.apps.kruise.io"),
)
def test_how_many_of_two_pods_must_come_back(objects, options, expected):
    assert (
        workload_recovery.get_desired_ready(build_view(objects), moved(ready=2, **options))
        == expected
    )


@table(
    row("recovered", [], replica(), replica("web-1")),
    row("a missing pod", [None], replica()),
    row("no pods", [None]),
    row("opted out since", [], replica(annotations=OPT_OUT)),
    row("only one pod has", [None], replica(annotations=OPT_OUT), unready()),
    row("unschedulable", ["shop/web-1"], replica(), pending(age_s=600)),
    row("since before the command", [None], replica(), pending(age_s=601)),
    row("from a scale-up", [None], replica(), pending(age_s=9), unready("web-2")),
    row("too few are starting", ["shop/web-1"], pending(age_s=9), unready("web-2")),
    row(
        "that one terminates",
        ["shop/web-1"],
        replica(),
        pending(age_s=9),
        unready("web-2", gone_by=at(5)),
    ),
    row(
        "that one has failed",
        ["shop/web-1"],
        replica(),
        pending(age_s=9),
        unready("web-2", phase="Failed"),
    ),
    row("not tried yet", [None], replica(), pending(age_s=9, why="")),
    row("bound meanwhile", [None], pending(age_s=9, on="b")),
)
def test_the_unschedulable_pod_of_an_unrecovered_owner(objects, options, expected):
    view = build_view([replica_set(2), objects], options)

    found = workload_recovery.find_unrecovered(view, TWO["moved"], ago(600))

    assert [workload.unschedulable_pod for workload in found] == expected
    assert [("unschedulable" in str(workload)) for workload in found] == [*map(bool, expected)]


@table(
    row("it runs but is not ready", True, unready()),
    row("it is being created", False, unready(phase="Pending")),
    row("it cannot pull", True, replica("web-1", error="ErrImagePull", phase="Pending")),
    row("one of two runs", True, unready(), unready("web-2", phase="Pending")),
    row("it terminates", False, terminating()),
    row("a sibling is ready", False, replica(), crashing()),
    row("the old pod of a surge serves", False, released(), unready()),
    row("but the new one restarts", True, released(), unready(restarts=3)),
    row("the old pod is not ready", True, released(is_ready=False), unready()),
    row("the old pod terminates", True, released(gone_by=at(5)), unready()),
)
def test_whether_a_workload_awaits_readiness(objects, options, expected):
    view = build_view([deployment(2), objects], options)

    found = workload_recovery.find_workload_awaiting_readiness(view, command(spec=TWO))

    assert bool(found) == expected


@table(
    row("no node is coming", True, pending(age_s=15)),
    row("provisioning still collects pods", False, pending(age_s=14)),
    row("a node is starting", False, pending(age_s=60), builders.node_claim("new", is_new=True)),
    row("for five minutes", True, pending(age_s=300), builders.node_claim("new", is_new=True)),
    row(
        "or was deleted",
        True,
        pending(age_s=60),
        builders.node_claim("new", is_new=True, deleted_at=at(0)),
    ),
    row(
        "a node has just started",
        False,
        pending(age_s=60),
        builders.node_claim("new", created_at=ago(60)),
    ),
    row("not tried yet", False, pending(age_s=400, why="")),
    row("bound meanwhile", False, pending(age_s=400, on="b")),
    row("deleted meanwhile", False, pending(age_s=400, gone_by=at(0))),
    row("older than the command", False, pending()),
)
def test_whether_a_moved_pod_is_stranded(objects, options, expected):
    view = build_view([replica_set(), objects], options)

    assert any(workload_recovery.find_stranded_pods(view, DRAINING, moment())) == expected


@table(
    row("its own pod", True, unready(age_s=597), command(name="later", age_s=599, spec=ONE)),
    row("a pod of a later command", False, unready(), command(name="later", age_s=60, spec=ONE)),
    row(
        "which has failed", True, unready(phase="Failed"), command(name="later", age_s=60, spec=ONE)
    ),
    row("which has not drained", True, unready(), command("Launching", "later", 60, spec=ONE)),
    row("which has ended", True, unready(), gave_up("later", 9)),
    row("which is newer than the pod", True, unready(), command(name="later", age_s=9, spec=ONE)),
    row(
        "a terminating replica", True, terminating(), command(name="later", nodes=("b",), spec=ONE)
    ),
)
def test_whether_a_settling_command_still_awaits_its_workload(objects, options, expected):
    view = build_view([replica_set(), SETTLING, objects], options)

    assert bool(workload_recovery.find_awaited(view, SETTLING)) == expected


@pytest.mark.parametrize(("other_node", "expected"), [("b", False), ("c", True)])
def test_a_terminating_member_is_left_to_the_command_that_evicted_it(other_node, expected):
    own, other = (
        command("Settling", spec=MEMBERS),
        command(name="x", nodes=(other_node,), spec=MEMBERS),
    )
    members = [replica(kind="StatefulSet"), terminating(kind="StatefulSet")]

    found = workload_recovery.find_awaited(build_view([stateful_set(2), members, own, other]), own)

    assert bool(found) == expected


@table(
    row("a ReplicaSet", True, replica_set(2), replica(), kind="ReplicaSet"),
    row("a StatefulSet", True, stateful_set(2), kind="StatefulSet"),
    row(
        "a Job that needs both",
        True,
        named(Job, "web", {"parallelism": 2}),
        replica(kind="Job"),
        kind="Job",
    ),
    row(
        "its last completion",
        False,
        named(Job, "web", {"parallelism": 2, "completions": 2}, {"succeeded": 1}),
        replica(kind="Job"),
        kind="Job",
    ),
    row(
        "more to complete",
        True,
        named(Job, "web", {"parallelism": 2, "completions": 9}, {"succeeded": 1}),
        replica(kind="Job"),
        kind="Job",
    ),
    row(
        "a work queue that ends",
        False,
        named(Job, "web", {"parallelism": 2}, {"succeeded": 1}),
        replica(kind="Job"),
        kind="Job",
    ),
    row(
        "a step has finished",
        False,
        replica(kind="Flow"),
        unready(kind="Flow", phase="Succeeded"),
        kind="Flow",
    ),
    row("a step is starting", True, replica(kind="Flow"), unready(kind="Flow"), kind="Flow"),
)
def test_pods_that_have_finished_are_not_missing(objects, options, expected):
    own = command(spec={"moved": (moved(ready=2, **options),)})

    assert bool(workload_recovery.find_short_of_pods(build_view(objects), own)) == expected


def failed(*parts, is_early=False):
    return [Like(*parts, is_early=is_early)]


@table(
    row("a new pod starts", [], DRAINING, unready()),
    row("for a minute", failed("within 1m", is_early=True), DRAINING, unready(age_s=60)),
    row("beside a ready one", [], command(spec=TWO), replica_set(2), replica(), unready(age_s=60)),
    row(
        "for five minutes",
        failed("0 of 1 pods ready; pod shop/web-1"),
        DRAINING,
        unready(age_s=300),
    ),
    row(
        "it is known to be slow",
        [],
        command(spec={"moved": (moved(start_seconds=400),)}),
        unready(age_s=300),
    ),
    row("an older pod", [], DRAINING, crashing()),
    row("a new error", [], DRAINING, crashing(age_s=30)),
    row("a lasting one", failed("CrashLoopBackOff"), DRAINING, crashing(age_s=60)),
    row("that pod terminates", [], DRAINING, crashing(age_s=60, gone_by=at(5))),
    row("that pod has finished", [], DRAINING, crashing(age_s=60, phase="Failed")),
    row("a webhook refuses it", failed("denied"), DRAINING, replica_set(refusal="denied")),
    row(
        "a quota is merely full",
        [],
        DRAINING,
        replica_set(refusal="exceeded quota: q, requested: pods=1, used: pods=0, limited: pods=1"),
    ),
    row("no pod yet", [], DRAINING),
    row("shortly after the drain", [], command("Settling", age_s=29, spec=ONE)),
    row(
        "half a minute later",
        failed("have not been created"),
        command("Settling", age_s=30, spec=ONE),
    ),
    row("another drain has just evicted it", [], SETTLING, terminating(left_s=10)),
    row("or some time ago", failed("not been created"), SETTLING, terminating(left_s=0)),
    row("the old pod of a surge serves", [], SETTLING, deployment(), released()),
    row(
        "a member is missing",
        failed("not been created"),
        command("Settling", spec=MEMBERS),
        stateful_set(2),
    ),
    row(
        "its old pod still terminates",
        [],
        command("Settling", spec=MEMBERS),
        stateful_set(2),
        terminating(left_s=-9, kind="StatefulSet"),
    ),
    row("the command gave up", failed(), gave_up(), pending(age_s=60)),
    row(
        "it was cancelled long ago",
        [],
        command("Cancelled", age_s=2 * HOUR, ended_s=HOUR, spec=ONE, actual=ActualCosts()),
        pending(age_s=60),
    ),
    row(
        "it gave up long ago",
        failed(),
        gave_up(ended_s=HOUR, outcome=NOT_RECOVERED),
        pending(age_s=60),
    ),
    row("but a node is coming", [], gave_up(), pending(age_s=9)),
    row("or the pod is not tried yet", [], gave_up(), pending(age_s=60, why="")),
    row("or it starts", [], gave_up(), unready()),
    row(
        "or it has only just been bound",
        [],
        gave_up(),
        unready(age_s=400, status={"startTime": ago(9)}),
    ),
    row(
        "or it is slow",
        [],
        gave_up(spec={"moved": (moved(start_seconds=450),)}),
        unready(age_s=400),
    ),
    row(
        "only one of two starts",
        failed(),
        gave_up(spec=TWO),
        replica_set(2),
        unready(),
        pending("web-2", 60),
    ),
    row(
        "a pod that has failed is not coming",
        failed(),
        gave_up(),
        unready(phase="Failed"),
        pending("web-2", 60),
    ),
    row(
        "nor one that terminates", failed(), gave_up(), unready(gone_by=at(5)), pending("web-2", 60)
    ),
    row(
        "members start in turn",
        [],
        gave_up(spec=MEMBERS),
        stateful_set(2),
        unready(kind="StatefulSet"),
    ),
    row(
        "unless one is stuck",
        failed(),
        gave_up(spec=MEMBERS),
        stateful_set(2),
        unready(kind="StatefulSet"),
        pending("web-2", 60, kind="StatefulSet"),
    ),
    row("it recovered in between", [], gave_up(), recovered(50), pending(age_s=60)),
    row("a running command has not", failed(), DRAINING, recovered(50), crashing(age_s=60)),
    row("the command succeeded", [], recovered(100), pending(age_s=60)),
    row(
        "it was cancelled in its drain",
        failed("unschedulable"),
        command("Cancelled", ended_s=9, spec=ONE, actual=ActualCosts()),
        pending(age_s=60),
    ),
    row(
        "with an older pod",
        [],
        command("Cancelled", ended_s=9, spec=ONE, actual=ActualCosts()),
        pending(),
    ),
    row("it still waits for a node", [], DRAINING, pending(age_s=60)),
    row(
        "it is deleted",
        [],
        replace_fields(gave_up(outcome=NOT_RECOVERED), metadata__deletion_timestamp=at(0)),
    ),
    row(
        "it is only observed", [], gave_up(spec=ONE | {"is_observed": True}, outcome=NOT_RECOVERED)
    ),
)
def test_whether_a_moved_workload_has_failed(objects, options, expected):
    assert (
        failed_workloads.list_failed(build_view([replica_set(), objects], options), moment())
        == expected
    )


SUCCESS = {"moved": (moved("other"),)}
REFUSED = [lost("api", 2 * HOUR, is_created=False), lost("db", 3 * HOUR)]


@table(
    row("one workload", "closed", lost("api", 100)),
    row(
        "an hour after the later of two commands", at(HOUR - 100), lost("api", 100), lost("db", 900)
    ),
    row(
        "the earlier one is older than that", at(HOUR - 100), lost("api", 100), lost("db", 2 * HOUR)
    ),
    row("that hour has passed", "closed", lost("api", HOUR), lost("db", 2 * HOUR)),
    row(
        "two hours after three",
        at(HOUR),
        lost("api", HOUR),
        lost("db", 2 * HOUR),
        lost("web", 2 * HOUR),
    ),
    row(
        "a command still runs", None, lost("api", 100), DRAINING, replica_set(), crashing(age_s=60)
    ),
    row(
        "a success since",
        "closed",
        lost("api", 100),
        lost("db", 30 * MINUTE),
        recovered(900, SUCCESS),
    ),
    row(
        "soon after both", at(HOUR - 100), lost("api", 100), lost("db", 900), recovered(9, SUCCESS)
    ),
    row(
        "a success before",
        at(HOUR - 100),
        lost("api", 100),
        lost("db", HOUR),
        recovered(2 * HOUR, SUCCESS),
    ),
    row(
        "one that moved nothing",
        at(HOUR - 100),
        lost("api", 100),
        lost("db", HOUR),
        recovered(900, {}),
    ),
    row(
        "a rollout judges its own pods",
        "closed",
        lost("api", 100),
        lost("db", 900, revisions={"default": "1"}),
    ),
    row(
        "but not their refusal",
        None,
        lost("api", 100),
        lost("db", 900, is_created=False, revisions={"default": "1"}),
    ),
    row("no pod has been created since", None, REFUSED),
    row("a new pod is ready", "closed", REFUSED, replica(age_s=60), unready()),
    row("only an older one", None, REFUSED, replica(age_s=2 * HOUR)),
    row("only an unready one", None, REFUSED, unready()),
    row("only a DaemonSet's", None, REFUSED, replica(age_s=60, kind="DaemonSet")),
    row(
        "for three days", "closed", lost("api", 72 * HOUR, is_created=False), lost("db", 80 * HOUR)
    ),
)
def test_until_when_the_breaker_is_open(objects, options, expected):
    breaker = failed_workloads.find_breaker(build_view(objects, options), moment())

    assert (breaker.until if breaker else "closed") == expected
    assert breaker is None or ("wait until" in breaker.parts.remedy) == bool(expected)
