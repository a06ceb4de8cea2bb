"""When an eviction is sent again, and what a drain does with pods that keep returning."""

import pytest

from tests.support.builders import at, moment, node, pdb, replace_fields
from tests.support.policy.tables import (
    TOLERATING,
    Like,
    build_view,
    command,
    draining,
    moved,
    replica,
    replica_set,
    row,
    seen,
    table,
    terminating,
    unready,
)
from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.drain.evictions import eviction
from unmoor.drain.evictions.drain_plan import DrainPlan
from unmoor.drain.evictions.eviction_counts import CountedPod, EvictionCounts, ReplicaKey
from unmoor.drain.pdbs.pdb_checks import get_pdbs
from unmoor.lifecycle.termination.drain_options import DrainOptions, find_returning_pods
from unmoor.model.kinds import object_ref
from unmoor.model.state.observations import QueryKind
from unmoor.steps.verdict import Method

WEB, TWIN = replica(spec=TOLERATING), replica("web-2", on="a", spec=TOLERATING)
ELSEWHERE = replica("web-1")
WAIT_S = 72 * 3600
THRESHOLD = {"unmoor.returningPodsThreshold": "2"}
REFUSED = seen(QueryKind.EVICTION, "web-0", problem="TOO_MANY_REQUESTS")
ONE_AT_A_TIME = pdb(min_available=None, max_unavailable=1, allowed=1, healthy=3, needed=2)
MOVED = {"moved": (moved(ready=2),)}


def find_returning(view, memory, deadline=DrainDeadline()):
    options = DrainOptions(deadline=deadline)
    return find_returning_pods(view, view.node("a"), options, memory, moment())


def remember(view, options):
    """The ``web`` pods of node ``a`` have returned ``returns`` times. The drain is a minute old."""
    key, since = ReplicaKey(moved().uid, ""), moment(-60).mono
    own = (pod for pod in view.pods_on("a") if pod.name.startswith("web"))
    counts = EvictionCounts({pod.uid: CountedPod(key, options.get("returns", 0)) for pod in own})
    fields = {"started_at": since, "progressed_at": since} | options.get("memory", {})
    return eviction.Memory(counts=counts, **fields)


def attempted(count=1, in_s=5, allowed=None, **fields):
    pdbs = () if allowed is None else (eviction.PdbAllowance(pdb().uid, allowed),)
    attempt = eviction.EvictionAttempt(object_ref(WEB), count, moment(in_s).mono, pdbs, **fields)
    return {"attempts": {WEB.uid: attempt}}


def retry_after(seconds):
    [(key, found)] = REFUSED.items()
    return {key: replace_fields(found, problem__retry_after_s=seconds)}


@table(
    row("the first attempt", (1, 0.1)),
    row("during its backoff", (0, 5), memory=attempted()),
    row("after it", (1, 0.8), memory=attempted(3, 0)),
    row("Retry-After", (0, 20), memory=attempted(), seen=retry_after(20)),
    row("a shorter one", (0, 5), memory=attempted(), seen=retry_after(1)),
    row("its PDB allows it now", (1, 0.1), pdb(allowed=1), memory=attempted(3, allowed=0)),
    row("as it did before", (0, 5), pdb(allowed=1), memory=attempted(allowed=1)),
    row("or no longer", (0, 5), pdb(), memory=attempted(allowed=1)),
    row("only one of two does", (0, 5), pdb(allowed=1), pdb("z"), memory=attempted(allowed=0)),
    row("it was accepted", (0, 5), pdb(allowed=1), memory=attempted(allowed=0, is_accepted=True)),
    row("it has returned once", (0, 0.2), returns=1),
    row("which no PDB shortens", (0, 5), pdb(allowed=1), returns=1, memory=attempted(0, allowed=0)),
    row(
        "its last eviction is due at once",
        (1, 0.1),
        returns=2,
        memory={"returning_retry_at": moment(7).mono},
    ),
    row(
        "unless one was refused",
        (0, 7),
        TWIN,
        returns=2,
        seen=REFUSED,
        memory={"returning_retry_at": moment(7).mono},
    ),
    row(
        "or their PDB is too strict",
        (0, 25),
        TWIN,
        ONE_AT_A_TIME,
        returns=2,
        memory={"returning_retry_at": moment(-5).mono},
    ),
    row(
        "since the drain began",
        (0, 20),
        TWIN,
        ONE_AT_A_TIME,
        returns=2,
        memory={"started_at": moment(-10).mono},
    ),
    row("for half a minute", (2, 0.1), TWIN, ONE_AT_A_TIME, returns=2),
)
def test_the_evictions_of_a_step_and_the_time_until_the_next(objects, options, expected):
    view = build_view([WEB, objects], options | {"settings": THRESHOLD})
    pods = view.pods_on("a")
    pdbs = {pod.uid: get_pdbs(view, pod) for pod in pods}

    step = eviction.evict_due(view, DrainPlan(pods, pods), pdbs, remember(view, options), moment())

    assert (len(step.effects), step.wake_at - moment().mono) == pytest.approx(expected)


def test_the_evictions_beyond_the_limit_of_a_step_follow_at_once():
    limit = eviction.MAX_EVICTIONS_PER_STEP
    view = build_view([replica(f"web-{index}", on="a") for index in range(limit + 1)])
    pods = view.pods_on("a")
    plan, pdbs = DrainPlan(pods, pods), {pod.uid: () for pod in pods}

    first = eviction.evict_due(view, plan, pdbs, remember(view, {}), moment())
    second = eviction.evict_due(view, plan, pdbs, first.memory, moment())

    assert first.wake_at == moment().mono
    assert (len(first.effects), len(second.effects)) == (limit, 1)


@table(
    row("a refusal by its PDB", [Like(reason="budget")], pdb(), seen=REFUSED),
    row("which now allows the retry", [], pdb(allowed=1), seen=REFUSED),
    row("throttled until later", [Like("retrying")], seen=REFUSED, memory=attempted()),
    row(
        "a webhook", [Like("retrying")], seen=seen(QueryKind.EVICTION, "web-0", problem="FORBIDDEN")
    ),
    row("accepted", [], seen=seen(QueryKind.EVICTION, "web-0")),
    row(
        "two returning pods under a PDB",
        [Like("shop/web", reason="budget")],
        TWIN,
        ONE_AT_A_TIME,
        returns=2,
    ),
    row("that have not returned", [], TWIN, ONE_AT_A_TIME),
    row("one returning pod", [], pdb(), returns=2),
)
def test_which_refusals_are_reported(objects, options, expected):
    view = build_view([WEB, objects], options | {"settings": THRESHOLD})
    plan = DrainPlan(view.pods_on("a"), view.pods_on("a"))
    pdbs = {pod.uid: get_pdbs(view, pod) for pod in plan.waiting}
    step = eviction.evict_due(view, plan, pdbs, remember(view, options), moment())

    verdicts = eviction.blocked_verdicts(view, view.node("a"), plan, step, Method.DRAIN, 0)

    assert [*verdicts] == expected


@table(
    row("before its last eviction", "evict", ELSEWHERE),
    row("another pod is left", "wait", ELSEWHERE, replica("api-0")),
    row("its sibling is starting", "wait", unready()),
    row("for ten minutes", "evict", unready(), memory={"progressed_at": moment(-600).mono}),
    row("or until the deadline", "evict", unready(), left_s=30),
    row("it does not serve itself", "evict", unready(), unready("web-0")),
    row(
        "the command has not moved it",
        "evict",
        unready(),
        command(spec={"moved": (moved("api", 2),)}),
        replica_set(2, "api"),
    ),
    row("a manual drain", "evict", unready(), node(is_cordoned=True)),
    row("the missing replica is here too", "evict", unready("web-2", on="a")),
    row(
        "its twin was just evicted",
        "wait",
        ELSEWHERE,
        TWIN,
        memory={"attempts": {TWIN.uid: attempted(is_accepted=True)["attempts"][WEB.uid]}},
    ),
    row("it was evicted itself", "skip", ELSEWHERE, memory=attempted(is_accepted=True)),
    row("it was refused", "evict", ELSEWHERE, memory=attempted()),
    row("it has returned even then", "skip", ELSEWHERE, returns=3),
    row("but was scaled down", "wait", ELSEWHERE, terminating("web-0"), returns=3),
    row("but its sibling is starting", "wait", unready(), returns=3),
    row("but its PDB allows nothing", "blocked", ELSEWHERE, pdb(), returns=3),
    row("until the deadline", "skip", ELSEWHERE, pdb(), returns=3, left_s=30),
    row("a PDB keeps two that leave at once", "blocked", ELSEWHERE, TWIN, ONE_AT_A_TIME, returns=3),
    row("also from their last eviction", "blocked", ELSEWHERE, TWIN, ONE_AT_A_TIME),
    row("until maxWait", "skip", ELSEWHERE, TWIN, ONE_AT_A_TIME, command(age_s=WAIT_S), returns=3),
    row(
        "which does not end it for consolidation",
        "blocked",
        ELSEWHERE,
        TWIN,
        ONE_AT_A_TIME,
        command(method="consolidation", age_s=WAIT_S),
        returns=3,
    ),
    row(
        "nor if they lack the toleration",
        "blocked",
        command(age_s=WAIT_S),
        ELSEWHERE,
        replica(),
        replica("web-2", on="a"),
        ONE_AT_A_TIME,
        returns=3,
    ),
    row("drift takes a last replica", "skip", command(), returns=3),
    row("consolidation keeps it", "wait", command(method="consolidation"), returns=3),
    row("but not one of two", "skip", ELSEWHERE, command(method="consolidation"), returns=3),
)
def test_what_becomes_of_a_returning_pod(objects, options, expected):
    cluster = [draining(), command(spec=MOVED), WEB, replica_set(2), objects]
    view, left_s = build_view(cluster, {"settings": THRESHOLD}), options.get("left_s")
    memory, deadline = (
        remember(view, {"returns": 2} | options),
        DrainDeadline(left_s and at(left_s)),
    )
    returning, pods = find_returning(view, memory, deadline), view.pods_on("a")
    postponed = returning.find_postponed(DrainPlan(pods))
    plan = DrainPlan(pods, tuple(p for p in pods if not (p.is_deleting or p.uid in postponed)))

    outcomes = {
        "skip": WEB.uid in returning.find_skipped(),
        "blocked": returning.report_blocked(plan, Method.DRAIN),
        "evict": WEB.uid in [pod.uid for pod in plan.to_evict],
    }

    assert next(filter(outcomes.get, outcomes), "wait") == expected


@table(
    row("one pod", 0),
    row("two of one workload", 2, TWIN),
    row("in a manual drain", 0, TWIN, node(is_cordoned=True)),
)
def test_how_many_returning_pods_leave_together(objects, options, expected):
    view = build_view([draining(), WEB, objects], options | {"settings": THRESHOLD})
    memory = remember(view, {"returns": 2})

    returning = find_returning(view, memory)

    assert len(returning.find_leaving_together()) == expected


def test_a_pdb_is_not_reported_twice_before_the_last_eviction():
    view = build_view([draining(), WEB, pdb()], {"settings": THRESHOLD})
    memory = remember(view, {"returns": 2})

    returning = find_returning(view, memory)

    assert returning.report_blocked(DrainPlan((WEB,)), Method.DRAIN) == []
