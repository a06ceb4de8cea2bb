"""When a command's drain of node ``a`` must come before the node's deletion or announcement."""

from tests.support.builders import at, moment, node, pdb
from tests.support.policy.rollout_controls import BY_ZONE, window
from tests.support.policy.tables import (
    OPT_OUT,
    PROTECTED,
    TOLERATING,
    build_view,
    claim_with_period,
    command,
    crashing,
    deployment,
    draining,
    edit,
    local_service,
    pending,
    pool,
    released,
    replica,
    replica_set,
    row,
    seen,
    stateful_set,
    table,
    terminating,
    unready,
    waiting_since,
)
from unmoor.lifecycle.beside import deadline
from unmoor.model import names
from unmoor.model.disruption import Stall, StallReason
from unmoor.model.moment import HOUR
from unmoor.model.state.observations import QueryKind
from unmoor.policy.holds import held_drains

WEB = replica()
PAIR = [WEB, replica("web-1"), replica_set(2)]
LAST = [WEB, replica_set(2), pending()]
MEMBERS = [[replica(f"web-{index}", kind="StatefulSet") for index in range(3)], stateful_set(3)]
SINGLE = [WEB, deployment(annotations={names.SURGE: "true"})]
WITH_PODS = {"moved_pods": 1}
STALLED = command(stalled=Stall(StallReason.POD))
DEADLINE = {"unmoor.drainDeadline": "1h"}
OVERDUE = node(disruption="now", annotations=waiting_since(100 * HOUR))
EXCLUDED = node(disruption="now", labels={names.EXCLUDE_FROM_LOAD_BALANCERS: ""})
OPEN, CLOSED = window("11:00", "13:00"), window("13:00", "14:00")
FORBIDS = pdb(min_available=None, max_unavailable=0)


def arguments(objects, options):
    view = build_view([draining(), command(spec=WITH_PODS), objects], options)
    return view, view.disruption("now"), view.node("a"), moment()


@table(
    row("no pods", False),
    row("a workload that can spare it", False, PAIR),
    row("a last replica", True, LAST),
    row("on a deleted node", False, LAST, node(disruption="now", deleted_at=at(0))),
    row("a quorum", True, MEMBERS),
    row("a surge", True, SINGLE),
    row("that has begun", True, released(), deployment(), replica("web-1")),
    row("at the deadline", False, released(), deployment(), claim_with_period("10m")),
    row("a pod that terminates", False, LAST, terminating("web-0")),
    row(
        "a pod that has returned",
        False,
        LAST,
        replica(age_s=60, spec=TOLERATING),
        claim_with_period(),
    ),
    row("a stalled quorum", True, MEMBERS, STALLED),
    row("must start its deadline", False, MEMBERS, STALLED, settings=DEADLINE),
    row("but not before it stalls", True, MEMBERS, settings=DEADLINE),
    row("nor if it is forced", True, MEMBERS, STALLED, claim_with_period(), settings=DEADLINE),
    row("nor for a last replica", True, LAST, STALLED, settings=DEADLINE),
    row("even if its wait is over", True, LAST, STALLED, OVERDUE, settings=DEADLINE),
    row("a load balancer's target", True, PAIR, local_service()),
    row("which is new", False, PAIR, replica(age_s=600), local_service()),
    row(
        "beside an older one",
        True,
        PAIR,
        replica("web-2", 9, on="a"),
        replica("web-3"),
        local_service(),
    ),
    row("in a stalled drain", False, PAIR, local_service(), STALLED, settings=DEADLINE),
    row("a window may close", True, PAIR, replica(annotations=OPEN)),
    row("on a new pod", False, PAIR, replica(age_s=60, annotations=OPEN)),
    row("or has closed on it", True, PAIR, replica(age_s=60, annotations=CLOSED)),
    row("in a forced drain", False, PAIR, replica(annotations=OPEN), claim_with_period()),
    row("another zone may come first", True, PAIR, pool(BY_ZONE)),
    row("but its pod terminates", False, PAIR, pool(BY_ZONE), terminating("web-0")),
    row("or is new", False, PAIR, pool(BY_ZONE), replica(age_s=60)),
    row("a neighbour waits for a surge", True, SINGLE, replica("db-0"), replica_set(1, "db")),
    row("a forced drain has a deadline anyway", True, LAST, claim_with_period()),
    row("a failing successor on an overdue node", True, PAIR, crashing(), OVERDUE),
    row(
        "a quorum on a node that a user has deleted",
        False,
        MEMBERS,
        node(disruption="now", deleted_at=at(0)),
    ),
)
def test_whether_the_deletion_waits_for_the_drain(objects, options, expected):
    assert held_drains.delays_deletion(*arguments(objects, options)) == expected


@table(
    row("a quorum under a PDB", True, MEMBERS, pdb()),
    row("without one", False, MEMBERS),
    row("whose pod terminates", False, MEMBERS, terminating("web-0", kind="StatefulSet"), pdb()),
    row("a floor of one", False, PAIR, stateful_set(2), replica(kind="StatefulSet"), pdb()),
    row("a deadline must start", True, STALLED, settings=DEADLINE),
)
def test_whether_floors_apply_after_the_deletion(objects, options, expected):
    assert held_drains.needs_floors_after_deletion(*arguments(objects, options)) == expected


@table(
    row("its workload can spare it", True, PAIR),
    row("a last replica", False, LAST),
    row(
        "behind another Service",
        True,
        LAST,
        edit(local_service(), spec={"selector": {"app": "api"}}),
    ),
    row("on an excluded node", True, LAST, EXCLUDED),
    row("which is not ready", True, LAST, unready("web-0", annotations=PROTECTED)),
    row("which is evicted", True, WEB, replica_set(), seen=seen(QueryKind.EVICTION, "web-0")),
    row("which has opted out", True, replica(annotations=OPT_OUT), replica_set()),
    row("a single replica", False, WEB, replica_set()),
    row("a surge", False, released(), deployment()),
    row("a protected pod", False, PAIR, replica(annotations=PROTECTED)),
    row("both replicas", False, PAIR, replica("web-1", on="a")),
    row("a PDB allows one", True, PAIR, pdb(allowed=1)),
    row("or none", False, PAIR, pdb(healthy=2, needed=2, min_available=2)),
    row("an open window", True, PAIR, replica(annotations=OPEN)),
    row("a closed one", False, PAIR, replica(annotations=CLOSED)),
    row("of another pod", True, PAIR, replica("api-0", annotations=CLOSED)),
    row(
        "a PDB of its leader",
        True,
        PAIR,
        replica(labels={"app": "web", "role": "primary"}),
        pdb(selector={"role": "primary"}),
    ),
    row("the Service selects all its labels", False, LAST, replica(labels={"app": "web"})),
    row("a single replica that is yet to surge", False, SINGLE),
)
def test_whether_the_node_may_leave_its_load_balancers(objects, options, expected):
    assert (
        held_drains.may_leave_load_balancers(*arguments([local_service(), objects], options))
        == expected
    )


@table(
    row("no pod waits", False, PAIR),
    row("a last replica", True, LAST),
    row("a quorum", True, MEMBERS),
    row("a surge", True, SINGLE),
    row(
        "that a PDB blocks, as it does under Karpenter",
        False,
        WEB,
        deployment(),
        pool({names.SURGE_BY_DEFAULT: "true"}),
        FORBIDS,
    ),
    row("a pod that Karpenter keeps too", False, LAST, replica(annotations=PROTECTED)),
    row("a grace period above half of the node's", True, PAIR, replica(grace_s=1801)),
    row("one of half", False, PAIR, replica(grace_s=1800)),
    row("once it is due", False, PAIR, replica(grace_s=1801), command(age_s=1800, spec=WITH_PODS)),
    row("a load balancer's target", True, PAIR, local_service()),
    row(
        "one of two is due",
        True,
        PAIR,
        replica("web-2", on="a", grace_s=1800),
        replica("web-3"),
        local_service(),
        command(age_s=1800, spec=WITH_PODS),
    ),
)
def test_whether_karpenter_would_evict_a_pod_that_must_wait(objects, options, expected):
    assert (
        deadline.has_waiting_pods(*arguments([claim_with_period("1h"), objects], options))
        == expected
    )


@table(
    row("not yet", False, WEB),
    row("a surge", True, released()),
    row("before validation", False, released(), command("Launching")),
)
def test_whether_the_drain_has_begun(objects, options, expected):
    assert held_drains.has_begun(*arguments(objects, options)[:3]) == expected
