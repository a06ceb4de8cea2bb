"""What each rule says about node ``a``: the cause, what ends the hold, and when.

``test_matrix`` shows what a command then does. A row with a ``stage`` checks the command ``now``.
"""

import pytest

from tests.support import builders, local_volumes
from tests.support.builders import at, condition, moment, node, pdb, replace_fields
from tests.support.policy.hold_stages import StagedCluster
from tests.support.policy.rollout_controls import BY_ZONE, window
from tests.support.policy.tables import (
    OLD_S,
    OPT_OUT,
    PROTECTED,
    TOLERATING,
    Like,
    ago,
    build_view,
    claim_with_period,
    command,
    crashing,
    deployment,
    draining,
    edit,
    host,
    mounting,
    moved,
    named,
    pending,
    pool,
    released,
    replica,
    replica_set,
    revision,
    row,
    stateful_set,
    table,
    terminating,
    unready,
    volume_claim,
    waiting_since,
)
from unmoor.model import names
from unmoor.model.core.storage import PersistentVolume
from unmoor.model.disruption import (
    NOT_RECOVERED,
    ExclusionReason,
    Health,
    HealthResult,
    NodeExclusion,
    PoolShare,
    ReplacementSpec,
    Stall,
    StallReason,
)
from unmoor.model.karpenter.node_class import NodeClass
from unmoor.model.moment import HOUR, MINUTE, rfc3339
from unmoor.policy.command_reasons import format_reason
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import rollout
from unmoor.policy.holds import budget_accounting
from unmoor.policy.holds import table as rules
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext, Stage
from unmoor.steps.verdict import Ends, Method, Scope

WEB = replica()
SOON, AT_TIME, WITH_CAUSE, BY_USER = Ends.SOON, Ends.AT_TIME, Ends.WITH_CAUSE, Ends.BY_USER
EXPIRING = edit(builders.node_claim(), spec={"expireAfter": "24h30m"})
"""Karpenter deletes its node in half an hour."""
BESIDE = {"is_beside": True}
IN_POOL = {"node_pools": {"default": PoolShare(("gone",))}}


def check(rule, objects, options):
    view, method = build_view(objects, options), options.get("method", "drift")
    if stage := options.get("stage"):
        own = view.disruption("now") or command(method=method)
        ctx = HoldContext.for_command(view, own, moment(), Stage(stage))
    else:
        ctx = HoldContext(view, moment(), Method(method))
    return find_holds(ctx, ctx.to_candidate(view.node("a")), rules.select(rule))


def held(*parts, **fields):
    return [Like(*parts, **fields)]


def paused(until_s=None):
    return {names.PAUSED: f"until={rfc3339(at(until_s))}" if until_s else "true"}


@table(
    row(
        "the node",
        held("node a is paused", ends=BY_USER, scope=Scope.NODE, evidence={}),
        node(annotations=paused()),
    ),
    row("for a while", held(ends=AT_TIME, until=at(60)), node(annotations=paused(60))),
    row(
        "its pool for longer",
        held("node a", until=at(90)),
        node(annotations=paused(60)),
        pool(paused(90)),
    ),
    row(
        "its pool for less",
        held("node a", until=at(60)),
        node(annotations=paused(60)),
        pool(paused(30)),
    ),
    row(
        "its pool without an end",
        held(ends=BY_USER, until=None),
        node(annotations=paused(60)),
        pool(paused()),
    ),
    row(
        "only its pool has an end",
        held(ends=BY_USER, evidence={}),
        node(annotations=paused()),
        pool(paused(60)),
    ),
    row(
        "the cluster too",
        held("default is paused", scope=Scope.POOL, evidence={"setting": "unmoor.paused"}),
        pool(paused(60)),
        settings={"unmoor.paused": "true"},
    ),
)
def test_a_pause_lasts_until_the_wider_ones_end(objects, options, expected):
    assert check("pause", objects, options) == expected


def shutting_down(ready, since_s):
    return host("a", ready, since_s, names.SHUTTING_DOWN)


@table(
    row(
        "announced",
        held("is shutting down", ends=WITH_CAUSE, omits_remedy=True),
        shutting_down("True", 60),
    ),
    row(
        "rebooting",
        held("may be rebooting", ends=AT_TIME, until=at(14 * MINUTE), omits_remedy=True),
        shutting_down("Unknown", 60),
    ),
    row("it stays off", [], shutting_down("Unknown", 15 * MINUTE)),
    row("it has never reported", [], edit(shutting_down("True", 60), status={"conditions": []})),
    row("it has failed", [], host("a", "Unknown", 60)),
)
def test_a_shutdown(objects, options, expected):
    assert check("shutdown", objects, options) == expected


NOMINATED = edit(pending(), status={"nominatedNodeName": "a"})


@table(
    row("a pending pod", held("shop/web-1", ends=SOON, omits_remedy=True), NOMINATED),
    row("a node that never initializes", [], NOMINATED, node(labels={names.INITIALIZED: "false"})),
)
def test_a_nomination(objects, options, expected):
    assert check("nomination", objects, options) == expected


def excluded(reason, ended_s, name="earlier", owners=(), **fields):
    exclusion = {"a": NodeExclusion(ExclusionReason[reason], f"said {name}", owners)}
    phase = "Deleting" if ended_s is None else "Cancelled"
    return command(phase, name, (ended_s or 0) + 60, ended_s=ended_s, excluded=exclusion, **fields)


UNRECOVERED = [
    excluded("INELIGIBLE", age_s, f"after-{age_s}", outcome=NOT_RECOVERED) for age_s in (60, HOUR)
]


@table(
    row(
        "a failed replacement",
        held("failed or was cancelled", ends=AT_TIME, until=at(50)),
        WEB,
        excluded("REPLACEMENT_FAILED", 10),
    ),
    row(
        "no capacity",
        held("found no capacity"),
        WEB,
        excluded("REPLACEMENT_FAILED", 10, insufficient_capacity=True),
    ),
    row("an empty node needs none", [], excluded("REPLACEMENT_FAILED", 10)),
    row("another method", [], WEB, excluded("REPLACEMENT_FAILED", 10), method="expiration"),
    row(
        "uncordoned",
        held("untainted or uncordoned", until=at(14 * MINUTE)),
        excluded("UNCORDONED", 60),
    ),
    row("a quarter of an hour ago", [], excluded("UNCORDONED", 15 * MINUTE)),
    row("a rejected write", held("said earlier", ends=AT_TIME), excluded("WRITE_REFUSED", 60)),
    row(
        "its command still runs",
        held("after that command ends", ends=WITH_CAUSE),
        excluded("UNCORDONED", None),
    ),
    row("its pods did not recover once", [], UNRECOVERED[0]),
    row("twice", held("said after-60;", "unmoor.maxWait", until=at(14 * MINUTE)), UNRECOVERED),
    row(
        "until the node's wait is over",
        [],
        UNRECOVERED,
        node(annotations=waiting_since(100 * HOUR)),
    ),
    row("which consolidation lacks", held(without="maxWait"), UNRECOVERED, method="consolidation"),
)
def test_the_backoff_of_a_node(objects, options, expected):
    assert check("node-backoff", objects, options) == expected


ADOPTED = pool({names.SURGE_BY_DEFAULT: "true"})
ASKING = {names.SURGE: "true"}
FAILED_SURGE = excluded("SURGE_FAILED", 60, owners=(builders.REPLICA_SET.uid,))
OLDER_FAILURE = excluded("SURGE_FAILED", HOUR, "older", (builders.REPLICA_SET.uid,))
PERIOD = claim_with_period("1h")


@table(
    row("no failure", [], WEB),
    row(
        "a failure",
        held("said earlier", "12:14:00", "lose its last pod", ends=WITH_CAUSE, pods=(WEB.key,)),
        WEB,
        FAILED_SURGE,
    ),
    row("on another node", held("said earlier"), WEB, replace_fields(FAILED_SURGE, spec__nodes=())),
    row("of another workload", [], replica("api-0"), deployment(1, "api"), FAILED_SURGE),
    row("an old one", [], WEB, OLDER_FAILURE),
    row("two", held("said earlier", "12:29:00"), WEB, FAILED_SURGE, OLDER_FAILURE),
    row(
        "an annotation asks for the surge",
        held(without="maxWait", until=None),
        replica(annotations=ASKING),
        FAILED_SURGE,
    ),
    row(
        "even after the wait",
        held("12:29:00"),
        replica(annotations=ASKING),
        FAILED_SURGE,
        OLDER_FAILURE,
        node(annotations=waiting_since(100 * HOUR)),
    ),
    row("the pod declines it now", [], replica(annotations={names.SURGE: "false"}), FAILED_SURGE),
    row("or cannot surge", [], replica(annotations=ASKING, spec=TOLERATING), FAILED_SURGE),
    row("or not yet", held("said earlier"), WEB, revision(), FAILED_SURGE),
    row(
        "the end of the wait allows an attempt",
        [],
        WEB,
        FAILED_SURGE,
        PERIOD,
        node(annotations=waiting_since(HOUR)),
    ),
    row(
        "the next one has the usual delay",
        held("12:29:00", yields_to_max_wait=False),
        WEB,
        FAILED_SURGE,
        OLDER_FAILURE,
        PERIOD,
        node(annotations=waiting_since(HOUR + 120)),
    ),
    row("its surge is not undone", held("keeps running"), released(), OLDER_FAILURE),
    row("but has succeeded", held("said earlier"), released(), replica("web-1"), FAILED_SURGE),
)
def test_a_failed_surge(objects, options, expected):
    assert check("failed-surge", [ADOPTED, deployment(), objects], options) == expected


@table(
    row("its pool has no mark", held("PDB")),
    row("its pool is marked", [], ADOPTED),
    row("its pod asks for a surge", [], replica(annotations=ASKING)),
)
def test_a_cordon_lets_no_command_surge_past_a_pdb(objects, options, expected):
    cordoned = [node(is_cordoned=True), WEB, deployment(), pdb()]
    webhook = {"identity": {"has_webhook": True}}

    assert check("pdbs", [cordoned, objects], options | webhook) == expected


@table(
    row(
        "a rollout",
        held("rolling out", "no timeout ends this wait", ends=WITH_CAUSE),
        WEB,
        revision(),
    ),
    row(
        "a misspelled value",
        held("perhaps", ends=BY_USER),
        replica(annotations={names.SURGE: "perhaps"}),
    ),
    row("a pod that can surge", [], WEB),
    row("one that is evicted instead", [], replica(spec=TOLERATING), revision()),
    row(
        "a hold without a deadline comes first",
        [Like("perhaps"), Like("rolling out")],
        WEB,
        revision(),
        replica("web-9", on="a", annotations={names.SURGE: "perhaps"}),
    ),
)
def test_a_surge_that_cannot_start(objects, options, expected):
    assert check("surge", [ADOPTED, deployment(), objects], options) == expected


@table(
    row("a service", held(ends=BY_USER, until=None), replica(annotations=PROTECTED)),
    row("a Job", held(ends=WITH_CAUSE), replica(annotations=PROTECTED, kind="Job")),
    row(
        "for a while",
        held(ends=AT_TIME, until=at(HOUR)),
        replica(annotations={names.DO_NOT_DISRUPT: "10h"}, status={"startTime": ago(OLD_S)}),
    ),
    row(
        "three pods are reported",
        held() * 3,
        [replica(f"api{i}-0", annotations=PROTECTED) for i in range(5)],
    ),
    row(
        "a drain needs them all",
        held() * 5,
        [replica(f"api{i}-0", annotations=PROTECTED) for i in range(5)],
        stage="eviction",
    ),
    row("a terminationGracePeriod", [], replica(annotations=PROTECTED), PERIOD),
    row("in a drain", [], replica(annotations=PROTECTED), PERIOD, stage="eviction"),
    row(
        "of unmoor apply",
        held(),
        replica(annotations=PROTECTED),
        PERIOD,
        command(name=""),
        stage="eviction",
        is_direct=True,
    ),
    row(
        "for consolidation", held(), replica(annotations=PROTECTED), PERIOD, method="consolidation"
    ),
)
def test_a_protected_pod(objects, options, expected):
    if "is_direct" in options:
        view = build_view(objects[:-1])
        ctx = HoldContext.for_command(view, objects[-1], moment(), Stage.EVICTION)
        found = find_holds(ctx, ctx.to_candidate(view.node("a")), rules.select("pod-annotations"))
    else:
        found = check("pod-annotations", objects, options)

    assert found == expected


SHORT = edit(pdb(), status={"expectedPods": 2})


@table(
    row(
        "all of its pods are ready",
        held("shop/web", ends=BY_USER, is_pdb_exhausted=True),
        WEB,
        pdb(),
    ),
    row("one is not", held(ends=SOON), WEB, SHORT),
    row(
        "its status is stale",
        held(is_pdb_exhausted=False),
        WEB,
        edit(pdb(), metadata={"generation": 2}, status={"observedGeneration": 1}),
    ),
    row("it is reported once", held(), WEB, replica("web-1", on="a"), SHORT),
    row("it allows one", [], WEB, pdb(allowed=1)),
    row(
        "two PDBs",
        held("2 PDBs", ends=BY_USER, may_wait=False),
        WEB,
        pdb(allowed=1),
        pdb("z", allowed=1),
    ),
    row("a surge passes it", [], WEB, pdb(), ADOPTED, deployment()),
    row("but not two", held("2 PDBs"), WEB, pdb(), pdb("z"), ADOPTED, deployment()),
    row("an unready pod", held(), unready("web-0"), pdb(healthy=0)),
    row("which a repair deletes", [], unready("web-0"), pdb(healthy=0), method="repair"),
    row(
        "beside a ready one",
        held("delete the unready pods on it (web-1)"),
        WEB,
        unready(on="a"),
        pdb(needed=2),
        method="repair",
    ),
    row(
        "without a repair", held(without="delete the unready"), WEB, unready(on="a"), pdb(needed=2)
    ),
    row(
        "the repair restores the PDB",
        [],
        WEB,
        unready(on="a"),
        pdb(policy="AlwaysAllow"),
        method="repair",
    ),
    row("drift does not", held(), WEB, unready(on="a"), pdb(policy="AlwaysAllow")),
    row(
        "bare pods would use it up",
        held("shop/web", is_pdb_exhausted=False),
        replica(owners=()),
        replica("web-1", on="a", owners=()),
        pdb(allowed=1, healthy=2),
    ),
    row(
        "a repair while its status is stale",
        held("delete the unready"),
        WEB,
        unready(on="a"),
        edit(pdb(), metadata={"generation": 2}, status={"observedGeneration": 1}),
        method="repair",
    ),
)
def test_a_pdb(objects, options, expected):
    assert check("pdbs", objects, options) == expected


GAVE_UP = command(
    "Succeeded", "earlier", ended_s=60, message="gave up", spec={"moved": (moved(ready=2),)}
)
PAIR = [WEB, replica_set(2)]


@table(
    row("a healthy workload", [], PAIR, replica("web-1")),
    row("a last replica may get a second", held("last serving", may_wait=True), PAIR, pending()),
    row("a failing one does not", held("would not come back", may_wait=False), PAIR, crashing()),
    row(
        "each workload is reported once",
        held(),
        PAIR,
        replica("web-2", on="a"),
        crashing(age_s=30 * MINUTE),
    ),
    row("an hour of failure ends the patience", [], PAIR, replica("web-2", on="a"), crashing()),
    row(
        "a command has lost the other",
        held("last serving", "unschedulable"),
        PAIR,
        pending(),
        GAVE_UP,
    ),
    row("which is on this node", held("would not come back"), PAIR, crashing(on="a"), GAVE_UP),
    row(
        "which only its repair can help",
        [],
        PAIR,
        crashing(on="a"),
        GAVE_UP,
        host("a", "False"),
        method="repair",
    ),
    row(
        "or is on another node",
        held("would not come back"),
        PAIR,
        crashing(),
        GAVE_UP,
        method="repair",
    ),
    row(
        "or is one of two",
        held("would not come back"),
        PAIR,
        replica_set(3),
        crashing(on="a"),
        replace_fields(GAVE_UP, spec__moved=(moved(ready=3),)),
        method="repair",
    ),
    row("a broken pod keeps nothing", [], crashing("web-0"), replica_set(2), pending()),
    row("opted out", [], replica(annotations=OPT_OUT), replica_set(2), pending()),
    row("the protection is off", [], PAIR, pending(), settings={"unmoor.lastReplicaWait": "off"}),
    row("a surge has its own rule", [], WEB, deployment(2, annotations={names.SURGE: "perhaps"})),
    row(
        "complete workloads share a volume",
        held("ReadWriteOnce") * 2,
        replica(spec=mounting()),
        replica("api-0", spec=mounting()),
        replica_set(),
        replica_set(1, "api"),
        volume_claim(),
    ),
    row(
        "the last replica does not depend on the checks of health",
        held("last serving"),
        PAIR,
        pending(),
        is_karpenter=True,
    ),
)
def test_a_workload_that_cannot_spare_a_pod(objects, options, expected):
    assert check("replicas", objects, options) == expected


def evicting(*apps, name="other", phase="Settling", spec=None, **fields):
    """Return a command that has evicted the only pod of these workloads."""
    own = {"moved": tuple(map(moved, apps))} | (spec or {})
    return [
        command(phase, name, nodes=("gone",), spec=own, **fields),
        [replica_set(1, app) for app in apps],
    ]


ELSEWHERE = {"node_pools": {"batch": PoolShare(("gone",))}}


@table(
    row(
        "no new pod",
        held(
            "has not created again",
            scope=Scope.POOL,
            ends=SOON,
            may_wait=True,
            has_event=False,
            omits_remedy=True,
        ),
        WEB,
        evicting("api", spec=IN_POOL),
    ),
    row("an empty node", [], evicting("api")),
    row("in an unknown pool", held(), WEB, evicting("api")),
    row("in another pool", [], WEB, evicting("api", spec=ELSEWHERE)),
    row("two there", held(scope=Scope.CLUSTER), WEB, evicting("api", "db", spec=ELSEWHERE)),
    row("it starts", [], WEB, evicting("api"), unready("api-1")),
    row(
        "it is unschedulable",
        held("shop/api-1, which is unschedulable"),
        WEB,
        evicting("api"),
        pending("api-1", 60),
    ),
    row(
        "which validation allows for",
        [],
        WEB,
        evicting("api"),
        pending("api-1", 60),
        stage="pending",
    ),
    row(
        "its old pod still serves",
        [],
        WEB,
        evicting("api"),
        deployment(1, "api"),
        released("api-2"),
        pending("api-1", 60),
    ),
    row("the command has not drained", [], WEB, evicting("api", phase="Launching")),
    row(
        "it has stalled", [], WEB, evicting("api", phase="Deleting", stalled=Stall(StallReason.PDB))
    ),
)
def test_pods_that_another_command_has_evicted(objects, options, expected):
    assert check("missing-pods", objects, options) == expected


def down(zone="z2", since_s=100, ready="Unknown"):
    return [host(f"{zone}-{i}", ready, since_s, labels={names.ZONE: zone}) for i in (1, 2)]


def recorded(since_s):
    return node("b", annotations={names.ZONE_OUTAGES: f"z2={rfc3339(ago(since_s))}"})


REPLACING = {"replacements": (ReplacementSpec("new"),)}
SAVING = {"method": "consolidation"}


@table(
    row(
        "a zone is down",
        held("z2 is down", ends=WITH_CAUSE, until=at(4 * HOUR - 100)),
        down(),
        **SAVING,
    ),
    row("the outage that ends last", held("z3 is down"), down(), down("z3", 50), **SAVING),
    row("for an hour", held("z2 is down"), down(since_s=HOUR), **SAVING),
    row("its nodes were deleted", held("were deleted"), recorded(100), **SAVING),
    row("half an hour ago", [], recorded(30 * MINUTE), **SAVING),
    row(
        "but its pods have no node",
        held("z2"),
        recorded(HOUR),
        pending(),
        pending("api-1", why=""),
        **SAVING,
    ),
    row(
        "or older ones",
        [],
        recorded(HOUR),
        pending(age_s=HOUR + 1),
        pending("api-1", why=""),
        **SAVING,
    ),
    row("drift goes on", [], down()),
    row("and its command", [], down(), stage="pending"),
    row(
        "unless it may launch there",
        held("may be in z2"),
        down(),
        command(age_s=50, spec=REPLACING),
        stage="pending",
    ),
    row(
        "a repair from before",
        held("may be in z2"),
        down(),
        command(method="repair", spec=REPLACING),
        stage="pending",
    ),
    row(
        "one that knew of it",
        [],
        down(),
        command(age_s=100, method="repair", spec=REPLACING),
        stage="pending",
    ),
)
def test_an_outage(objects, options, expected):
    assert check("zone-outage", objects, options) == expected


@table(
    row(
        "another zone is down",
        held("one zone at a time", until=at(4 * HOUR - 100), may_wait=False),
        down(),
    ),
    row("until the node expires", held(until=at(20 * MINUTE)), down(), EXPIRING, identity=BESIDE),
    row(
        "which is now", [], down(), edit(EXPIRING, spec={"expireAfter": "24h10m"}), identity=BESIDE
    ),
    row(
        "consolidation has no such end",
        held(until=at(4 * HOUR - 100)),
        down(),
        EXPIRING,
        identity=BESIDE,
        **SAVING,
    ),
    row("the outage that ends last", held("z3"), down(), down("z3", 50)),
    row("a deleted node", [], down(), node(deleted_at=at(0))),
    row("a drain waits", held(may_wait=True, pods=(WEB.key,)), down(), stage="eviction"),
    row("no topology key", [], down(), pool()),
    row(
        "another zone drains",
        held(ends=SOON, has_event=False),
        command(
            name="other",
            nodes=("gone",),
            spec=IN_POOL | {"domains": {names.ZONE: "z2"}, "moved_pods": 1},
        ),
    ),
)
def test_the_domain_of_a_pool(objects, options, expected):
    assert check("domain", [WEB, pool(BY_ZONE), objects], options) == expected


@table(
    row("open", [], pool(window("11:00", "13:00"))),
    row(
        "closed",
        held(ends=AT_TIME, until=at(HOUR), has_event=False),
        pool(window("13:00", "14:00")),
    ),
    row("invalid", held(ends=BY_USER, until=None), pool({names.MAINTENANCE_WINDOWS: "["})),
)
def test_the_windows_of_a_pool(objects, options, expected):
    assert check("pool-windows", [WEB, objects], options) == expected


def drained(ended_s):
    phase = "Deleting" if ended_s is None else "Succeeded"
    return command(
        phase,
        "other",
        ended_s=ended_s,
        drained_at=ago(ended_s),
        nodes=("gone",),
        spec=IN_POOL | {"moved_pods": 1},
    )


@table(
    row("the first command", []),
    row("after a drain", held(ends=AT_TIME, until=at(HOUR - 100), has_event=False), drained(100)),
    row("during one", held(ends=SOON), drained(None)),
    row("an invalid pace", held(ends=BY_USER, has_event=False), pool({names.PACE: "often"})),
)
def test_the_pace_of_a_pool(objects, options, expected):
    assert check("pace", [WEB, pool({names.PACE: "1h"}), objects], options) == expected


NOW_OPEN, LATER = (
    replica(annotations=window("11:00", "13:00")),
    replica(annotations=window("14:00", "15:00")),
)
NEVER = held("never leave", ends=BY_USER, remedy=Like("edit", without="wait"))


@table(
    row("open", [], NOW_OPEN),
    row(
        "closed",
        held(
            ends=AT_TIME,
            until=at(2 * HOUR),
            remedy=Like("web-0"),
            omits_remedy=True,
            is_routine=False,
        ),
        LATER,
    ),
    row("for consolidation", held(is_routine=True), LATER, **SAVING),
    row(
        "the closed one is named",
        held(remedy=Like("web-0")),
        LATER,
        replica("api-0", annotations=window("11:00", "16:00")),
    ),
    row("on another node", [], replica("web-1", annotations=window("14:00", "15:00"))),
    row("only the pool is closed", [], NOW_OPEN, pool(window("12:30", "14:00"))),
    row(
        "the pod's is open, but never with the pool's",
        NEVER,
        NOW_OPEN,
        pool(window("14:00", "15:00")),
    ),
    row("that wait has a limit", held("unmoor.maxWait"), NOW_OPEN, pool(window("14:00", "15:00"))),
    row(
        "but not for consolidation",
        held(without="maxWait"),
        NOW_OPEN,
        pool(window("14:00", "15:00")),
        **SAVING,
    ),
    row("a wait for an opening has none", held(without="maxWait"), LATER),
    row("the pool never opens", [], LATER, pool({names.MAINTENANCE_WINDOWS: "["})),
    row(
        "the node expires first",
        held("but goes at 2024-05-01T12:20", until=at(20 * MINUTE)),
        LATER,
        EXPIRING,
        identity=BESIDE,
    ),
    row("which is now", [], LATER, edit(EXPIRING, spec={"expireAfter": "24h10m"}), identity=BESIDE),
    row(
        "or later",
        held(without="but goes", until=at(2 * HOUR)),
        LATER,
        edit(EXPIRING, spec={"expireAfter": "26h10m"}),
        identity=BESIDE,
    ),
    row(
        "consolidation ignores that",
        held(until=at(2 * HOUR)),
        LATER,
        EXPIRING,
        identity=BESIDE,
        **SAVING,
    ),
    row(
        "it closes during a drain",
        held(may_wait=False, pods=(WEB.key,)),
        LATER,
        command(spec={"moved_pods": 1}),
        stage="eviction",
    ),
    row(
        "that cannot be cancelled",
        held(may_wait=True),
        LATER,
        PERIOD,
        command(spec={"moved_pods": 1}),
        stage="eviction",
    ),
)
def test_the_windows_of_pods(objects, options, expected):
    assert check("pod-windows", objects, options) == expected


REPAIRING = pool({names.REPAIR: "[{type: Ready, status: Unknown, for: 30m}]"})
FLEET = [node(f"fine-{index}") for index in range(3)]


def repair(phase="Succeeded", age_s=HOUR, **fields):
    return command(
        phase, "fix", age_s, **{"method": "repair", "nodes": ("gone",), "spec": IN_POOL} | fields
    )


def failed_node(age_s, failed_s=60, **fields):
    return host("b", "Unknown", failed_s, created_at=ago(age_s), **fields)


def returned(name, since_s):
    return [host(name, "True", since_s), builders.node_claim(f"m-{name}", node_name=name)]


HALTED, QUEUED = held("repair is halted"), held("one node at a time", ends=SOON)
OTHER_POOL = {names.NODE_POOL: "batch"}


@table(
    row("one of five is unhealthy", [], failed_node(OLD_S)),
    row(
        "two",
        held("2 of the 5 nodes", ends=WITH_CAUSE, scope=Scope.POOL),
        failed_node(OLD_S),
        host("a", "False"),
    ),
    row("two of six", [], failed_node(OLD_S), host("a", "False"), node("c")),
    row("one of them is deleted", [], failed_node(OLD_S, deleted_at=at(0)), host("a", "False")),
    row(
        "or is starting",
        [],
        failed_node(60, labels={names.INITIALIZED: "false"}),
        host("a", "False"),
    ),
    row(
        "for half an hour",
        held("2 of the 5"),
        failed_node(30 * MINUTE, labels={names.INITIALIZED: "false"}),
        host("a", "False"),
    ),
    row(
        "another pool in its zone",
        held("of zone z1"),
        failed_node(OLD_S, labels=OTHER_POOL),
        host("a", "False"),
    ),
    row(
        "in another zone",
        [],
        failed_node(OLD_S, labels=OTHER_POOL | {names.ZONE: "z2"}),
        host("a", "False"),
    ),
    row(
        "a node without a pool",
        held("of zone z1"),
        failed_node(OLD_S, is_joined=False, labels={names.ZONE: "z1"}),
        host("a", "False"),
    ),
    row(
        "which is starting",
        [],
        failed_node(60, is_joined=False, labels={names.ZONE: "z1"}),
        host("a", "False"),
    ),
    row(
        "which is ready",
        [],
        node("b", is_joined=False, labels={names.ZONE: "z1"}),
        host("a", "False"),
    ),
    row(
        "one has just recovered",
        held("2 of the 5", "may recover too", ends=AT_TIME, until=at(500)),
        returned("b", 100),
        host("a", "False"),
    ),
    row(
        "two have",
        held("3 of the 5", until=at(550)),
        returned("b", 100),
        returned("fine-0", 50),
        host("a", "False"),
    ),
    row("ten minutes ago", [], returned("b", 600), host("a", "False")),
    row("no rules", [], failed_node(OLD_S), host("a", "False"), pool()),
    row(
        "a node that followed a repair",
        held("repair is halted", until=at(5.5 * HOUR), is_warning=True),
        repair(),
        failed_node(30 * MINUTE),
    ),
    row("or came before it", [], repair(), failed_node(HOUR)),
    row("or an hour after it", HALTED, repair(age_s=HOUR + 600), failed_node(600)),
    row("or later", [], repair(age_s=HOUR + 601), failed_node(600)),
    row("or in another pool", [], repair(), failed_node(600, labels=OTHER_POOL)),
    row(
        "but was its replacement",
        HALTED,
        repair(launched={"m-b": "uid"}),
        failed_node(600, labels=OTHER_POOL),
        builders.node_claim("m-b", node_name="b"),
    ),
    row("it worked for an hour", HALTED, repair(age_s=2 * HOUR), failed_node(HOUR + 60)),
    row("or for longer", [], repair(age_s=2 * HOUR), failed_node(HOUR + 61)),
    row("it is six hours old", [], repair(age_s=6.5 * HOUR), failed_node(6 * HOUR, 6 * HOUR)),
    row("it is deleted", [], repair(), failed_node(600, deleted_at=at(0))),
    row(
        "the record is deleted",
        [],
        replace_fields(repair(), metadata__deletion_timestamp=at(0)),
        failed_node(600),
    ),
    row("the repair failed validation", [], repair("Cancelled"), failed_node(600)),
    row("after a launch", HALTED, repair("Cancelled", launched={"new": "uid"}), failed_node(600)),
    row("it excluded its node", [], repair(nodes=()), failed_node(600)),
    row("it was drift", [], repair(method="drift"), failed_node(600)),
    row("it was observed", [], repair(spec=IN_POOL | {"is_observed": True}), failed_node(600)),
    row("it was in another pool", [], repair(spec=ELSEWHERE), failed_node(600)),
    row("a repair runs", QUEUED, repair("Deleting")),
    row(
        "its node is still draining",
        QUEUED,
        repair(nodes=("gone", "b")),
        node("b", deleted_at=at(0)),
    ),
    row("or has stayed", [], repair(nodes=("b",))),
    row(
        "or is a namesake",
        [],
        repair(nodes=("b",)),
        replace_fields(node("b", deleted_at=at(0)), metadata__uid="new"),
    ),
    row(
        "or is terminating",
        [],
        repair(nodes=("b",)),
        node("b", deleted_at=at(0)),
        builders.node_claim(
            "m-b", node_name="b", deleted_at=at(0), conditions=(condition("InstanceTerminating"),)
        ),
    ),
    row(
        "or was deleted after a cancellation",
        [],
        repair("Cancelled", nodes=("b",)),
        node("b", deleted_at=at(0)),
    ),
)
def test_when_no_node_is_repaired(objects, options, expected):
    assert check("repair", [REPAIRING, FLEET, objects], options | {"method": "repair"}) == expected


def disk(name="data", *hosts, source=local_volumes.LOCAL):
    spec = local_volumes.volume_spec(source, local_volumes.term(*hosts or ["a"]))
    return [named(PersistentVolume, name, spec, namespace=""), volume_claim(name, volumeName=name)]


def with_data(build=replica, name="web-0", **fields):
    return build(
        name,
        spec=mounting(f"data-{name}") | fields.pop("spec", {}),
        **{"kind": "StatefulSet"} | fields,
    )


FIRST = [with_data(), disk("data-web-0"), stateful_set(2)]
SECOND = [with_data(name="web-1"), disk("data-web-1", "b")]
LIMITED = {"unmoor.maxWait": "1h"}
OVERDUE = node(annotations=waiting_since(2 * HOUR))
ONCE = {"restartPolicy": "Never"}


@table(
    row("no default deadline", held("no default deadline", ends=BY_USER), FIRST),
    row("maxWait sets none", held("no default deadline", ends=BY_USER), FIRST, settings=LIMITED),
    row("a grace period does", held("at most 1h", "move its data", ends=BY_USER), FIRST, PERIOD),
    row("its pod is about to be created", held("shop/data-web-0"), FIRST[1:]),
    row("no pod needs it", [], disk()),
    row("its work will end", held(ends=WITH_CAUSE), FIRST, with_data(spec=ONCE)),
    row(
        "beside a service on the same volume",
        held(ends=BY_USER),
        FIRST,
        replica("job-0", spec=ONCE | mounting("data-web-0")),
    ),
    row(
        "or on another", held(ends=BY_USER), FIRST, disk(), replica("job-0", spec=ONCE | mounting())
    ),
    row("another node has it too", [], FIRST, disk("data-web-0", "a", "b")),
    row(
        "which is deleted", held(), FIRST, disk("data-web-0", "a", "b"), node("b", deleted_at=at(0))
    ),
    row("or in a command", held(), FIRST, disk("data-web-0", "a", "b"), node("b", disruption="x")),
    row(
        "one of two others is",
        [],
        FIRST,
        disk("data-web-0", "a", "b", "c"),
        node("b", disruption="x"),
        node("c"),
    ),
    row(
        "a pinned volume is named",
        held("shop/pinned", "no new node"),
        FIRST,
        disk("pinned", source=local_volumes.CSI),
        replica("api-0", spec=mounting("pinned")),
    ),
    row("the simulation keeps a running pod", [], FIRST, **SAVING),
    row(
        "but not one that restarts", held(ends=WITH_CAUSE), FIRST, with_data(terminating), **SAVING
    ),
    row("or is pending", held(), FIRST, with_data(pending), **SAVING),
    row("or is bare", held(), FIRST, with_data(owners=()), **SAVING),
    row("a drain must not lose it", held(ends=BY_USER), FIRST, stage="eviction"),
    row("even with maxWait", held(ends=BY_USER), FIRST, stage="eviction", settings=LIMITED),
    row("unless it has a grace period", [], FIRST, PERIOD, stage="eviction"),
    row("or no pod needs it", [], disk(), stage="eviction"),
    row("or another node has it", [], FIRST, disk("data-web-0", "a", "b"), stage="eviction"),
)
def test_local_data(objects, options, expected):
    assert check("local-data", objects, options) == expected


BEING_REMOVED = held("node b, which also has data")


@table(
    row("the other member serves", [], SECOND),
    row(
        "it does not",
        held("1 of 2 replicas serving", ends=WITH_CAUSE),
        SECOND,
        with_data(unready, "web-1"),
    ),
    row("its node is gone", held("1 of 2"), with_data(name="web-1", on="gone")),
    row("its node is deleted", BEING_REMOVED, SECOND, node("b", deleted_at=at(0))),
    row("another node is", [], SECOND, node("c", deleted_at=at(0))),
    row("this one is", [], SECOND, node(annotations=waiting_since(2 * HOUR), deleted_at=at(0))),
    row("a command removes it", BEING_REMOVED, SECOND, command(nodes=("b",))),
    row("or has ended", [], SECOND, command("Cancelled", nodes=("b",))),
    row("the same command, later by name", [], SECOND, command(nodes=("b", "a"))),
    row("only the member here is down", [], SECOND, with_data(unready)),
    row("or missing", [], SECOND, with_data(phase="Failed")),
    row("both are down", held("0 of 2"), SECOND, with_data(unready), with_data(unready, "web-1")),
    row(
        "on overdue nodes",
        [],
        SECOND,
        with_data(unready),
        with_data(unready, "web-1"),
        node("b", annotations=waiting_since(2 * HOUR)),
    ),
    row(
        "only the other is",
        held("1 of 2"),
        SECOND,
        with_data(unready, "web-1"),
        node("b", annotations=waiting_since(2 * HOUR)),
    ),
    row(
        "an unknown owner lacks a pod",
        held("1 of 2"),
        with_data(kind="Cluster"),
        with_data(unready, "web-1", kind="Cluster"),
    ),
    row(
        "which has finished",
        [],
        with_data(kind="Cluster"),
        with_data(unready, "web-1", kind="Cluster", phase="Failed"),
    ),
)
def test_one_node_of_a_workload_loses_its_data_at_a_time(objects, options, expected):
    periods = [PERIOD, claim_with_period("1h", "m-b", node_name="b")]

    assert check("local-data", [FIRST, OVERDUE, periods, objects], options) == expected


def drifted(name, age_s=OLD_S, reason="NodePoolDrifted", **fields):
    conditions = (*builders.node_claim().status.conditions, condition("Drifted", reason=reason))
    return builders.node_claim(
        f"m-{name}", node_name=name, conditions=conditions, created_at=ago(age_s), **fields
    )


def replaced_by_b(method="drift", **spec):
    own = {
        "replacements": (ReplacementSpec("m-b"),),
        "reason": format_reason("NodePoolDrifted", ""),
    } | spec
    return command("Succeeded", "earlier", nodes=("gone",), method=method, spec=own)


AGAIN = [replaced_by_b(), drifted("b", 600)]
SAME_WAY = held("in the same way", "30 minutes", ends=AT_TIME, until=at(20 * MINUTE))


@table(
    row(
        "half may drift",
        [],
        builders.node_claim("m-b", node_name="b"),
        settings={"unmoor.maxDriftedRatio": "0.5"},
    ),
    row(
        "more have",
        held("2 of the 2", ends=BY_USER, has_event=False, omits_remedy=True),
        drifted("b"),
        settings={"unmoor.maxDriftedRatio": "0.5"},
    ),
    row("a replacement has drifted too", SAME_WAY, AGAIN),
    row("half an hour after its launch", [], AGAIN, drifted("b", 30 * MINUTE)),
    row("for another reason", [], AGAIN, replaced_by_b(reason=format_reason("AMIDrift", ""))),
    row("this node has another drift", [], AGAIN, drifted("a", reason="AMIDrift")),
    row(
        "it has not drifted",
        [],
        AGAIN,
        builders.node_claim("m-b", node_name="b", created_at=ago(600)),
    ),
    row("it came from consolidation", [], AGAIN, replaced_by_b("consolidation")),
    row("its claim is deleted", [], AGAIN, drifted("b", 600, deleted_at=at(0))),
    row("its node is deleted", [], AGAIN, node("b", deleted_at=at(0))),
    row("or in a command", [], AGAIN, node("b", disruption="x")),
    row("or not initialized", [], AGAIN, node("b", labels={names.INITIALIZED: "false"})),
    row("or in another pool", [], AGAIN, node("b", labels=OTHER_POOL)),
)
def test_when_drift_is_held(objects, options, expected):
    assert check("drift", [drifted("a"), objects], options) == expected


@pytest.mark.parametrize(
    ("rule", "objects", "settings", "expected"),
    [
        ("apply-only", [], {"unmoor.applyOnly": "true"}, held(ends=BY_USER, omits_remedy=True)),
        (
            "observe-mode",
            [],
            {"unmoor.observe": "drift"},
            held(
                "node a is only observed",
                has_event=False,
                omits_remedy=True,
                evidence={"setting": "unmoor.observe"},
            ),
        ),
        ("observe-mode", [pool({names.OBSERVE: "true"})], {}, held("only observed", evidence={})),
        (
            "command-order",
            [command("Pending", "x")],
            {},
            held(ends=SOON, may_wait=False, has_event=False),
        ),
    ],
)
def test_a_wait_that_the_user_expects_is_brief(rule, objects, settings, expected):
    assert check(rule, objects, {"settings": settings}) == expected


BUDGET = pool(None, "1")
TAKEN = node("b", disruption="other")
UNINITIALIZED = {names.INITIALIZED: "false"}
LAUNCHING = command("Launching")
CLUSTER_LIMIT, POOL_LIMIT = "unmoor.maxDisruptedNodes", "unmoor.maxDisruptedNodesPerProvisioner"
REBOOTING = builders.node_claim(
    "m-b", node_name="b", conditions=(condition("Rebooting", reason="RebootIssued", since=ago(5)),)
)


@table(
    row("unused", [], WEB),
    row("used", held("1 disrupted now, including b", ends=SOON, has_event=False), TAKEN),
    row("by a deleted node", held(), node("b", deleted_at=at(0))),
    row("by a deleted claim", held(), builders.node_claim("m-b", node_name="b", deleted_at=at(0))),
    row("by Karpenter", held(), host("b", "True", OLD_S, names.KARPENTER_DISRUPTED)),
    row("by a reboot", held(), REBOOTING, node("b", labels=UNINITIALIZED)),
    row(
        "by an uninitialized node in a command",
        held(),
        node("b", disruption="other", labels=UNINITIALIZED),
    ),
    row("not by one that is only deleted", [], node("b", deleted_at=at(0), labels=UNINITIALIZED)),
    row("nor by another controller's", [], node("b", deleted_at=at(0), is_ours=False)),
    row(
        "nor by a terminating instance",
        [],
        TAKEN,
        builders.node_claim(
            "m-b", node_name="b", deleted_at=at(0), conditions=(condition("InstanceTerminating"),)
        ),
    ),
    row(
        "by a NotReady node",
        held("node b is NotReady", "kubectl delete node b", ends=WITH_CAUSE, has_event=True),
        host("b", "False"),
    ),
    row(
        "by two",
        held("nodes b, c are NotReady", "repair or delete them"),
        host("b", "False"),
        host("c", "False"),
    ),
    row(
        "one of which is being removed",
        held("including b, c", ends=SOON),
        pool(None, "2"),
        host("b", "False"),
        host("c", "False", disruption="other"),
    ),
    row("which repair ignores", [], host("b", "False"), method="repair"),
    row(
        "repair names only disruptions",
        held("including b", without="b, c"),
        TAKEN,
        host("c", "False"),
        method="repair",
    ),
    row("a dead node needs no budget", [], WEB, TAKEN, host("a", "False", 300)),
    row("unless its pods may still serve", held(), WEB, TAKEN, host("a", "False", 299)),
    row("it has none", [], TAKEN, host("a", "False", 9)),
    row("or its zone is down", held(), WEB, host("a", "False", HOUR), host("b", "False", HOUR)),
    row("an empty node that never initialized", [], TAKEN, node(labels=UNINITIALIZED)),
    row("one with pods", held(), WEB, TAKEN, node(labels=UNINITIALIZED)),
    row(
        "a percentage of no nodes",
        [],
        pool(None, "10%"),
        node(labels=UNINITIALIZED),
        node("b", labels=UNINITIALIZED),
    ),
    row(
        "a budget of zero",
        held(ends=BY_USER, omits_remedy=True),
        pool(None, "0"),
        host("a", "False"),
    ),
    row(
        "for an hour",
        held(ends=AT_TIME, until=at(HOUR)),
        pool(None, {"nodes": "0", "schedule": "0 11 * * *", "duration": "2h"}),
    ),
    row("an invalid one", held(ends=BY_USER, omits_remedy=False), pool(None, "many")),
    row(
        "the cluster's limit",
        held("1 node at once", "1 disrupted now", ends=SOON, scope=Scope.CLUSTER),
        pool(),
        TAKEN,
        settings={CLUSTER_LIMIT: "1"},
    ),
    row(
        "of zero",
        held(without="disrupted now", ends=BY_USER),
        pool(),
        settings={CLUSTER_LIMIT: "0"},
    ),
    row(
        "the pool's limit",
        held("1 node of default", scope=Scope.POOL),
        pool(),
        TAKEN,
        settings={POOL_LIMIT: "1"},
    ),
    row("a command's own node", [], draining(), stage="pending"),
    row(
        "which it has excluded",
        [],
        draining(),
        node("b", disruption="now"),
        command(nodes=("a", "b"), excluded={"b": NodeExclusion(ExclusionReason.INELIGIBLE)}),
        stage="pending",
    ),
    row(
        "its earlier node",
        held(),
        draining(),
        node("b", disruption="now"),
        command(nodes=("b", "a")),
        stage="pending",
    ),
    row(
        "which is dead",
        [],
        draining(),
        host("b", "False", disruption="now"),
        command(nodes=("b", "a")),
        pool(None, "2"),
        stage="pending",
    ),
    row("another command's node", held(may_wait=False), LAUNCHING, TAKEN, stage="launching"),
    row(
        "a launch waits for a deletion",
        held(may_wait=True),
        LAUNCHING,
        node("b", deleted_at=at(0)),
        stage="launching",
    ),
    row(
        "or a drain",
        held(may_wait=True),
        LAUNCHING,
        node("b", disruption="x", annotations={names.DRAINING: "x"}),
        stage="launching",
    ),
    row(
        "or Karpenter",
        held(may_wait=True),
        LAUNCHING,
        host("b", "True", OLD_S, names.KARPENTER_DISRUPTED),
        stage="launching",
    ),
    row(
        "but not in another pool",
        held(may_wait=False),
        LAUNCHING,
        TAKEN,
        node("c", deleted_at=at(0), labels=OTHER_POOL),
        stage="launching",
    ),
    row(
        "nor before the launch", held(may_wait=False), node("b", deleted_at=at(0)), stage="pending"
    ),
    row("a drain goes on", [], TAKEN, stage="eviction"),
    row(
        "unless its node has recovered",
        held(),
        TAKEN,
        host("a", "True", 599, disruption="now", annotations={names.DRAINING: "now"}),
        stage="eviction",
    ),
    row("before the drain", [], TAKEN, host("a", "True", 600), stage="eviction"),
    row("or has failed", [], WEB, TAKEN, host("a", "False", 9), stage="eviction"),
    row(
        "not by a starting node in a command that it has left",
        [],
        node("b", labels=UNINITIALIZED, is_ready=False),
    ),
)
def test_budgets(objects, options, expected):
    assert check("budgets", [BUDGET, objects], options) == expected


def test_within_a_command_the_first_node_by_name_loses_its_data_first():
    earlier = [
        with_data(name="web-1", on="0"),
        disk("data-web-1", "0"),
        node("0"),
        command(nodes=("a", "0")),
    ]

    assert check("local-data", [FIRST, OVERDUE, PERIOD, earlier], {}) == held("node 0")


HANDED_OVER = StagedCluster("beside").build_view().node_pool("default")
KARPENTERS = [node(is_ours=False), builders.node_claim(is_ours=False)]


@table(
    row("an adopted pool", [], HANDED_OVER),
    row("which is released", held("not handed over any more", is_warning=False)),
    row(
        "whose budget was removed",
        held("not handed over", is_warning=True),
        builders.with_budgets(HANDED_OVER),
    ),
    row(
        "which is deleted",
        held("was deleted"),
        edit(HANDED_OVER, metadata={"deletionTimestamp": at(0)}),
    ),
    row(
        "a second NodeClaim",
        held("exactly one"),
        HANDED_OVER,
        builders.node_claim("twin", provider_id="sim:///a", is_ours=False),
    ),
    row("one of a standalone unmoor", held("exactly one"), HANDED_OVER, builders.node_claim()),
)
def test_a_command_loses_its_node_beside_karpenter(objects, options, expected):
    assert (
        check(
            "ownership", [KARPENTERS, objects], options | {"identity": BESIDE, "stage": "pending"}
        )
        == expected
    )


@pytest.mark.parametrize(
    ("rule", "options", "expected"),
    [
        ("ownership", {"identity": BESIDE}, held("not handed over", has_event=False)),
        (
            "observe-mode",
            {"settings": {"unmoor.observe": "drift"}},
            held("default is only observed"),
        ),
        ("budgets", {"settings": {CLUSTER_LIMIT: "0"}}, held(CLUSTER_LIMIT)),
        (
            "apply-only",
            {"settings": {"unmoor.applyOnly": "true"}, "identity": {"is_observing": True}},
            [],
        ),
    ],
)
def test_the_holds_of_a_whole_pool(rule, options, expected):
    view = build_view([], options)

    ctx = HoldContext(view, moment(), Method.DRIFT)

    assert find_holds(ctx, view.node_pool("default"), rules.select(rule)) == expected


@pytest.mark.parametrize(
    ("key", "expected"), [(CLUSTER_LIMIT, held(CLUSTER_LIMIT)), (POOL_LIMIT, [])]
)
def test_only_the_limit_of_the_cluster_holds_all_of_it(key, expected):
    settings = {CLUSTER_LIMIT: "9", key: "0"}

    ctx = HoldContext(build_view([], {"settings": settings}), moment())

    assert find_holds(ctx, None, rules.select("budgets")) == expected


@table(
    row(
        "two workloads fail",
        held("2 workloads have not recovered", may_wait=False),
        crashing("api-1", 70),
        crashing("db-1", 70),
    ),
    row("one may only be slow", held(may_wait=True), crashing("api-1", 70), unready("db-1", 70)),
    row(
        "a command that moves nothing",
        [],
        crashing("api-1", 70),
        crashing("db-1", 70),
        command("Pending"),
    ),
)
def test_the_breaker_for_unrecovered_workloads(objects, options, expected):
    own = command("Pending", spec={"moved": (moved(),)})

    found = check(
        "workloads-not-recovered",
        [own, evicting("api", "db", phase="Deleting"), objects],
        options | {"stage": "pending"},
    )

    assert found == expected


def node_class(version="1", *images):
    status = {"amis": [{"id": image} for image in images]}
    return named(
        NodeClass,
        "default",
        None,
        status,
        namespace="",
        annotations={names.KARPENTER_CLASS_HASH: version},
    )


def launched_from(image="", **annotations):
    claim = drifted(
        "b", 600, is_ours=False, annotations={names.KARPENTER_CLASS_HASH: "1", **annotations}
    )
    return replace_fields(claim, status__image_id=image)


@table(
    row("the same template", SAME_WAY, launched_from("old"), node_class("1", "old")),
    row("no known images", SAME_WAY, launched_from("old"), node_class()),
    row("an unknown image", SAME_WAY, launched_from(), node_class("1", "new")),
    row("a new image", [], launched_from("old"), node_class("1", "new")),
    row("a new class", [], launched_from(), node_class("2")),
    row("a new pool", [], launched_from(**{names.KARPENTER_POOL_HASH: "old"}), node_class()),
)
def test_an_edit_ends_the_hold_of_a_replacement_that_karpenter_marks_drifted(
    objects, options, expected
):
    cluster = [drifted("a"), replaced_by_b(), objects]

    assert check("drift", cluster, options | {"identity": BESIDE}) == expected


@table(
    row("no budget", {}, pool()),
    row("one of three is in use", {"default": 2}, pool(None, "3"), TAKEN),
    row("more than all", {"default": 0}, pool(None, "0"), TAKEN),
)
def test_how_many_disruptions_a_budget_still_allows(objects, options, expected):
    view = build_view(objects, options)
    nodes = [HoldContext(view, moment()).to_candidate(view.node("a"))]

    allowed = budget_accounting.get_allowed_disruptions(
        DisruptionContext(view, moment()), nodes, lambda _: "Drifted"
    )

    assert allowed == expected


SAME_IMAGE = {"containers": [{"name": "main", "image": "web:1"}]}
NOT_THE_POOL = held("for the same image", without="rollout")


@table(
    row("on a new node of a halted rollout", held("whose rollout is halted", "fix the template")),
    row("no rollout is halted", NOT_THE_POOL, command("Succeeded", "canary", ended_s=60)),
    row("on a drifted node", NOT_THE_POOL, drifted("b")),
    row("on a node without a claim", NOT_THE_POOL, node("b", provider_id="other")),
    row(
        "in a pool that is gone",
        NOT_THE_POOL,
        builders.node_claim("m-b", node_name="b", node_pool="gone"),
    ),
)
def test_a_failed_pull_points_to_a_halted_template(objects, options, expected):
    view, health = build_view([]), {"default": Health(HealthResult.NODE_NOT_READY, "it failed")}
    revisions = {"default": rollout.get_revision(view, view.node_pool("default"))}
    canary = command(
        "Succeeded", "canary", ended_s=60, health=health, spec={"revisions": revisions}
    )
    failing = replica("api-1", 600, error="ErrImagePull", spec=SAME_IMAGE)
    cluster = [WEB, replica_set(), failing, builders.node_claim("m-b", node_name="b"), canary]

    assert check("replicas", [cluster, objects], options) == expected


@table(
    row("a serving pod", held("would not come back", "shop/web-1"), WEB),
    row("a broken pod has nothing to lose", [], crashing("web-0")),
    row(
        "a new replica restarts the patience of an overdue node",
        held("would not come back", "the wait ends by"),
        WEB,
        node(annotations=waiting_since(100 * HOUR)),
    ),
    row(
        "but does not put off its hard end",
        [],
        WEB,
        PERIOD,
        node(annotations=waiting_since(100 * HOUR)),
    ),
)
def test_a_rollout_leaves_the_pods_of_a_workload_that_fails_on_new_nodes(
    objects, options, expected
):
    view = build_view([])
    spec = {"revisions": {"default": rollout.get_revision(view, view.node_pool("default"))}}
    healthy = {"default": Health(HealthResult.HEALTHY)}
    canary = command("Succeeded", "canary", 3 * HOUR, ended_s=2 * HOUR, health=healthy, spec=spec)
    running = command(
        name="other", age_s=HOUR, nodes=("gone",), spec=spec | {"moved": (moved(ready=4),)}
    )
    others = [
        unready(age_s=30 * MINUTE),
        replica("web-2", 60),
        replica("web-3", 60),
        replica_set(4),
    ]
    cluster = [others, builders.node_claim("m-b", node_name="b"), canary, running]

    assert check("replicas", [cluster, objects], options) == expected
