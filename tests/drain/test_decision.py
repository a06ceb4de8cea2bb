"""The decision on the pod web-0, whose node a command is draining, as one table of cases."""

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import at, moment, node, pdb, pod, replace_fields
from tests.support.policy.tables import build_drain
from unmoor.drain import decision
from unmoor.drain.context import MoveContext
from unmoor.model import names
from unmoor.model.config import settings as config
from unmoor.model.core.meta import with_meta
from unmoor.model.core.storage import PersistentVolumeClaim
from unmoor.model.core.workload import Deployment, ReplicaSet, StatefulSet
from unmoor.model.disruption import (
    DisruptedNode,
    DisruptionPhase,
    ExclusionReason,
    MovedOwner,
    NodeExclusion,
    PartialDrain,
)
from unmoor.model.moment import HOUR, rfc3339
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.policy.commands import partial_drains
from unmoor.policy.holds import held_drains

HASH = {names.POD_TEMPLATE_HASH: "v1"}
OLD_ADOPTION = {names.SURGE_SINGLE_REPLICAS: "true"}
NEW_ADOPTION = {names.SURGE_BY_DEFAULT: "true"}
QUOTA = "exceeded quota: pods, requested: pods=1, used: pods=1, limited: pods=1"
SPREAD = {
    "topologySpreadConstraints": [
        {
            "topologyKey": names.ZONE,
            "maxSkew": 1,
            "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": {"app": "web"}},
        }
    ]
}


def edit(obj, **parts):
    """Set fields of the spec or the status, in API form."""
    body = msgspec.to_builtins(obj)
    return msgspec.convert(body | {k: body.get(k, {}) | v for k, v in parts.items()}, type(obj))


def ready(status="True", since_s=-30):
    return {"conditions": [{"type": "Ready", "status": status, "lastTransitionTime": at(since_s)}]}


def unschedulable(why):
    fields = {"status": "False", "reason": "Unschedulable", "message": f"1 node(s) {why}."}
    return {"phase": "Pending", "conditions": [{"type": "PodScheduled", **fields}]}


UNREADY = ready("False")
CRASH = {"restartCount": 1, "state": {"waiting": {"reason": "CrashLoopBackOff"}}}
STATUSES = {
    "ready": {},
    "new": ready(),
    "starting": UNREADY,
    "restarted": UNREADY | {"containerStatuses": [{"restartCount": 1}]},
    "crashing": UNREADY | {"containerStatuses": [CRASH]},
    "broken": ready("False", -HOUR),
    "failed": ready("False", -300),
    "pending": unschedulable("had untolerated taint"),
    "kept-out": unschedulable("didn't match pod topology spread constraints"),
}


def replica(app, index, state, kind, spec):
    """The first replica is on the drained node, and the others on one that stays."""
    is_old, status = state in {"ready", "broken", "failed"}, STATUSES[state]
    built = pod(
        f"{app}-{index}",
        on="" if status.get("phase") == "Pending" else "stays" if index else "a",
        labels={"app": app, **HASH},
        owners=(builders.owner(kind, app),),
        created_at=at(-200 * HOUR if is_old else -40),
    )
    return edit(built, spec=spec, status=status)


def controller(struct, app, spec, **metadata):
    metadata |= {"name": app, "namespace": "shop", "uid": builders.owner(struct.__name__, app).uid}
    return edit(with_meta(struct(), **metadata), spec=spec)


def deployment(states="ready", app="web", surge=None, pod_spec=None, quota=False, **spec):  # noqa: FBT002
    pods = [replica(app, i, s, "ReplicaSet", pod_spec or {}) for i, s in enumerate(states.split())]
    size, parent = {"replicas": spec.get("replicas", len(pods))}, builders.owner("Deployment", app)
    replica_set = controller(ReplicaSet, app, size, labels=HASH, owner_references=(parent,))
    refusal = {"conditions": [{"type": "ReplicaFailure", "status": "True", "message": QUOTA}]}
    own = controller(
        Deployment, app, size | spec, annotations={names.SURGE: surge} if surge else {}
    )
    return [*pods, edit(replica_set, status=refusal if quota else {}), own]


def stateful_set(states, **spec):
    pods = [replica("web", i, s, "StatefulSet", {}) for i, s in enumerate(states.split())]
    return [*pods, controller(StatefulSet, "web", {"replicas": len(pods), **spec})]


def surging(successor, minutes, app="web", replicas=1, **options):
    """A pod that was released so many minutes ago."""
    old, *others = deployment(f"ready {successor}", app, replicas=replicas, **options)
    released = with_meta(
        old,
        labels={"app": app, names.SURGING: names.SURGED_BY_COMMAND},
        annotations={names.SURGE_HASH: "v1", names.SURGE_SINCE: rfc3339(at(-60 * minutes))},
        owner_references=(builders.owner("Deployment", app),),
    )
    return [released, *others]


def failed(app="web", revision="1", **status):
    owners = (builders.owner("ReplicaSet", app).uid,)
    status |= {"excluded": {"a": NodeExclusion(ExclusionReason.SURGE_FAILED, "", owners)}}
    status |= {"phase": DisruptionPhase.CANCELLED, "finished_at": at(-2 * HOUR)}
    command = builders.disruption("earlier", method="drift", created_at=at(-3 * HOUR), **status)
    return [replace_fields(command, spec__revisions={"default": revision})]


def unavailable(value):
    return {"rollingUpdate": {"maxUnavailable": value}}


def with_first(objects, status=None, **metadata):
    return [edit(with_meta(objects[0], **metadata), status=status or {}), *objects[1:]]


def with_deleted_host(age_s=30, **fields):
    deleted = node("b", deleted_at=at(-age_s), is_ours=False, **fields)
    return [*deployment(FOUR, replicas=5, surge="false"), pod("web-9", on="b"), deleted]


def decide(objects, method="drift", waited_s=0, **options):
    """``before`` is the number of pods that were ready before the drain, of age ``drain_s``."""
    own = objects[0].metadata.owner_references[0]
    moved = (MovedOwner(own.kind, "shop", "web", own.uid, options.get("before", 0)),)
    since = at(-options.get("drain_s", HOUR))
    status = {"phase": DisruptionPhase.DELETING, "phase_since": since, "moved": moved}
    command = builders.disruption("now", method=method, created_at=at(-HOUR), **status)
    command = replace_fields(command, spec__revisions={"default": "1"})
    waiting = {names.WAITING_SINCE: rfc3339(at(-100 * HOUR))} if options.get("overdue") else {}
    requested = {names.REPLACE: "true"} if method == "repair" else {}
    drained = node(
        "a", disruption="now", annotations=waiting | requested, deleted_at=options.get("deleted_at")
    )
    if options.get("is_unhealthy"):
        conditions = [*ready()["conditions"], {"type": "KernelDeadlock", "status": "True"}]
        drained = edit(drained, status={"conditions": conditions})
    drained = with_meta(drained, labels=drained.metadata.labels | options.get("labels", {}))
    claim = edit(builders.node_claim(), spec={"terminationGracePeriod": options.get("period", "")})
    pool = builders.node_pool(annotations=options.get("pool", NEW_ADOPTION))
    in_flight = (QueryKind.EVICTION_IN_FLIGHT, pod(options.get("in_flight", "none")).uid)
    view = builders.make_view(
        *(*objects, command, drained, node("stays"), claim, pool),
        settings=config.read(options.get("settings", {}), config.DEFAULTS)[0],
        observations={in_flight: Observation(moment(), result=True)},
    )
    ctx = held_drains.build_context(view, command, drained, moment())
    if options.get("is_candidate"):
        ctx = MoveContext(view, build_drain(view, drained, method), moment())
    ctx = MoveContext(view, ctx.drain, moment(waited_s))
    if options.get("evicts_sibling"):
        ctx.evicting.append(objects[1])
    move = decision.decide(ctx, objects[0])
    return f"{move.action.name.lower()} {move.reason or ''}".strip()


def case(name, expected, objects, **options):
    return pytest.param(objects, options, expected, id=name)


TURN, SKIPPED, FAILED = "wait max-unavailable", "evict surge-skipped", "keep surge-failed"
LIMITED, SURGING, PDB = "keep max-unavailable", "wait surging", "wait budget"
BELOW_FLOOR, LOWER_FLOOR = "evict max-unavailable", "evict eviction-not-held"
FOUR, MOVING = "ready ready ready ready", "ready ready ready starting"
STUCK, SINGLE = deployment("ready ready ready pending", surge="false"), deployment()
LOCKED, CRASHING = surging("starting", 50), surging("crashing", 11)
REFUSED, KEPT_OUT = surging("", 1, quota=True), surging("kept-out", 11, pod_spec=SPREAD)
ASKED, STOPS_FIRST = surging("crashing", 11, surge="true"), deployment(strategy=unavailable(1))
DATABASE, NO_SPARE = stateful_set("ready"), stateful_set("ready ready broken")
NO_EVICTION, OPT_OUT = (
    pdb(min_available=None, max_unavailable=0),
    {names.WORKLOAD_PROTECTION: "false"},
)
KNATIVE, LAG = {"serving.knative.dev/revision": "web", **HASH}, {"unmoor.loadBalancerWait": "1m"}
GATED = {"readinessGates": [{"conditionType": "target-health"}]}
RESTARTED = {"containerStatuses": [{"restartCount": 1}]}
WAIT = {"unmoor.lastReplicaWait": "2m"}
BEST_EFFORT = {"minutes": 11, "replicas": 2, "surge": "best-effort"}

HALF = pdb(min_available=None, max_unavailable="50%", allowed=1)
ALL_BUT_ONE = edit(
    pdb(min_available=None, max_unavailable=1, allowed=1),
    status={"desiredHealthy": 2, "currentHealthy": 3, "expectedPods": 3},
)
DRAINED_ELSEWHERE = with_deleted_host(is_cordoned=True)
KEEPS_OUT = deployment("ready ready kept-out", surge="false", pod_spec=SPREAD)
THREE = deployment("ready ready ready")
MOUNT = {"nodeName": "a", "volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": "d"}}]}
SHARING = [
    *deployment(FOUR, pod_spec=MOUNT),
    controller(PersistentVolumeClaim, "d", {"accessModes": ["ReadWriteOnce"]}),
]
SPREAD_PAIR = surging("ready starting", 1, replicas=2, pod_spec=SPREAD)
LONG_GRACE = deployment(MOVING, surge="false", pod_spec={"terminationGracePeriodSeconds": 604800})

CASES = [
    # A workload with a PDB.
    case("a loose PDB does not lift the floor", "surge", [*deployment(MOVING), pdb(allowed=2)]),
    case("nor that of a StatefulSet", TURN, [*stateful_set(f"{FOUR} {MOVING}"), pdb(allowed=6)]),
    case("one volume for all", LOWER_FLOOR, SHARING, evicts_sibling=True),
    case("a PDB would keep one of them", PDB, [*SHARING, pdb(allowed=3)], period="24h"),
    case("until the deadline", "evict", [*SHARING, pdb(allowed=3)], period="1h"),
    case("a PDB states the pace", "evict", [*stateful_set(f"{FOUR} {MOVING}"), HALF]),
    case("but keeps the majority", TURN, [*stateful_set("ready ready starting"), HALF]),
    case("a PDB enforces the floor", "evict", [*stateful_set("ready ready new"), ALL_BUT_ONE]),
    case(
        "but not minReadySeconds",
        TURN,
        [*stateful_set("ready ready new", minReadySeconds=120), ALL_BUT_ONE],
    ),
    case(
        "last despite a PDB",
        "wait last-replica",
        [*deployment("ready starting", surge="false"), pdb(allowed=1)],
    ),
    # A StatefulSet without a PDB.
    case("all members ready", "evict", stateful_set(FOUR)),
    case("a member starts", TURN, stateful_set(f"ready {MOVING}")),
    case("a member is not created yet", TURN, stateful_set(FOUR, replicas=5), drain_s=1200),
    case("another drain evicts a member", TURN, stateful_set(FOUR), in_flight="web-1"),
    case("its own eviction is retried", "evict", stateful_set(FOUR), in_flight="web-0"),
    case("two members may go", "evict", stateful_set(MOVING, updateStrategy=unavailable(2))),
    case("one of five has been broken for an hour", BELOW_FLOOR, stateful_set(f"{FOUR} broken")),
    case("one of five failed before the drain", TURN, stateful_set(f"{FOUR} failed"), before=4),
    case("one of five failed since", TURN, stateful_set(f"{FOUR} failed"), before=5),
    case("one of three was broken", TURN, NO_SPARE, drain_s=0),
    case("no majority, no candidate", LIMITED, NO_SPARE, is_candidate=True),
    case(
        "a starting member holds no candidate",
        "wait max-unavailable",
        stateful_set(MOVING),
        is_candidate=True,
    ),
    case("a majority keeps the node", LIMITED, NO_SPARE, waited_s=601),
    case("a majority despite lastReplicaWait", LIMITED, NO_SPARE, waited_s=601, settings=WAIT),
    case("a majority at maxWait", LIMITED, NO_SPARE, waited_s=601, overdue=True),
    case(
        "and at one that is set",
        LIMITED,
        NO_SPARE,
        waited_s=601,
        overdue=True,
        settings={"unmoor.maxWait": "72h"},
    ),
    case(
        "a failure does not prolong the last replica's wait",
        "keep pods-cannot-start",
        deployment("ready starting", surge="false"),
        waited_s=301,
    ),
    case("the broken member itself", "evict", stateful_set("broken ready ready")),
    # A Deployment without a PDB.
    case("no pod to spare", "surge", deployment(FOUR, strategy=unavailable(0))),
    case("a quarter of three", "surge", THREE),
    case("three in an older adoption", LOWER_FLOOR, THREE, pool=OLD_ADOPTION),
    case("three that decline", LOWER_FLOOR, deployment("ready ready ready", surge="false")),
    case("one of three starts", "surge", deployment("ready ready starting")),
    case(
        "one of three that decline starts", TURN, deployment("ready ready starting", surge="false")
    ),
    case("a quota refuses a fourth", SURGING, surging("ready ready", 0, replicas=3, quota=True)),
    case("for a minute", "undo_surge", surging("ready ready", 1, replicas=3, quota=True)),
    case(
        "its spread keeps a fourth out",
        "undo_surge",
        surging("ready ready kept-out", 0, replicas=3, pod_spec=SPREAD),
    ),
    case("a fourth waits for a node", SURGING, surging("ready ready pending", 4, replicas=3)),
    case(
        "a user deletes its node",
        SURGING,
        surging("ready starting", 1, replicas=2),
        deleted_at=at(0),
    ),
    case(
        "its surge times out on a deleted node",
        SKIPPED,
        surging("ready starting", 21, replicas=2),
        deleted_at=at(-HOUR),
    ),
    case("the second of two keeps its zone", SURGING, SPREAD_PAIR),
    case("or joins the first", SURGING, SPREAD_PAIR, labels={names.ZONE: "another"}),
    case("no node has come yet", SURGING, surging("ready ready pending", 6, replicas=3)),
    case("no node comes", FAILED, surging("ready ready pending", 21, replicas=3)),
    case("a fourth crashes", FAILED, surging("ready ready crashing", 11, replicas=3)),
    case("a long grace period", TURN, LONG_GRACE, period="3h"),
    case("half of the node's period", BELOW_FLOOR, LONG_GRACE, period="2h"),
    case("a quarter of four", "surge", deployment(MOVING)),
    case("a quarter of four that decline", TURN, deployment(MOVING, surge="false")),
    case("a quarter of seven", "surge", deployment(f"ready ready ready {MOVING}")),
    case("a quarter of eight", "evict", deployment(f"{FOUR} {MOVING}")),
    case("Recreate", "evict", deployment(MOVING, strategy={"type": "Recreate"})),
    case("minReadySeconds", TURN, deployment("ready ready new", surge="false", minReadySeconds=60)),
    case("one of three was broken before", "surge", deployment("ready ready broken")),
    case(
        "one of four has been broken for an hour",
        BELOW_FLOOR,
        deployment("ready ready ready broken", surge="false"),
    ),
    case(
        "broken pods use maxUnavailable", "surge", deployment(f"{MOVING} ready ready broken broken")
    ),
    case("replace keeps a majority", LIMITED, NO_SPARE, waited_s=601, method="repair"),
    case("a scale-up adds no allowance", "surge", deployment(MOVING), before=2),
    case("the new pod stays Pending", LIMITED, STUCK, before=4, waited_s=601),
    case(
        "a repair goes on",
        BELOW_FLOOR,
        STUCK,
        before=4,
        waited_s=601,
        method="repair",
        is_unhealthy=True,
    ),
    case("this step evicts a sibling", "surge", deployment(FOUR), evicts_sibling=True),
    case(
        "a timeout frees only one pod",
        TURN,
        STUCK,
        before=4,
        waited_s=601,
        method="repair",
        is_unhealthy=True,
        evicts_sibling=True,
    ),
    case("its spread keeps the new pod out", LIMITED, KEEPS_OUT, before=3, waited_s=301),
    case("until maxWait", BELOW_FLOOR, KEEPS_OUT, before=3, waited_s=301, overdue=True),
    case(
        "its spread is not the cause",
        LIMITED,
        deployment("ready ready pending", surge="false", pod_spec=SPREAD),
        before=3,
        waited_s=601,
    ),
    case("another controller drains a replica", TURN, DRAINED_ELSEWHERE, drain_s=0),
    case("so it is no candidate", LIMITED, DRAINED_ELSEWHERE, is_candidate=True),
    case("a deleted node that is not drained", "evict", with_deleted_host()),
    case("that drain has stalled", LIMITED, with_deleted_host(HOUR, is_cordoned=True)),
    case("opted out", "evict", with_first(STUCK, annotations=OPT_OUT)),
    case("the wait is off", "evict", STUCK, settings={"unmoor.lastReplicaWait": "off"}),
    case("a deleted node", TURN, STUCK, deleted_at=at(0)),
    case("its move times out", BELOW_FLOOR, STUCK, deleted_at=at(0), waited_s=601),
    case("a distant deadline", TURN, STUCK, period="24h"),
    case("a near deadline", BELOW_FLOOR, STUCK, period="1h"),
    case("a new pod crashes", "surge", deployment("ready ready crashing")),
    case(
        "without surges",
        "wait pods-cannot-start",
        deployment("ready ready crashing", surge="false"),
    ),
    case("a drift tries a surge", "surge", deployment("ready ready crashing"), is_candidate=True),
    case(
        "a saving does not",
        "keep pods-cannot-start",
        deployment("ready ready crashing"),
        is_candidate=True,
        method="consolidation",
    ),
    # Which single replicas surge.
    case("a single replica", "surge", SINGLE),
    case("--no-surge", LOWER_FLOOR, SINGLE, pool={}),
    case("its update stops the old pod first", "surge", STOPS_FIRST),
    case("the setting asks too", "surge", STOPS_FIRST, settings={"unmoor.surge": "all"}),
    case("its owner asks too", "surge", deployment(surge="true", strategy=unavailable(1))),
    case("Knative", "surge", with_first(SINGLE, labels=KNATIVE)),
    case("Knative after a restart", LOWER_FLOOR, with_first(SINGLE, RESTARTED, labels=KNATIVE)),
    case("minAvailable 1", "surge", [*SINGLE, pdb()]),
    case("minAvailable 50%", "surge", [*SINGLE, pdb(min_available="50%")]),
    case("minAvailable 100%", PDB, [*SINGLE, pdb(min_available="100%")]),
    case("maxUnavailable 0", PDB, [*SINGLE, NO_EVICTION]),
    case("maxUnavailable 0, annotated", "surge", [*deployment(surge="true"), NO_EVICTION]),
    case("an older adoption", PDB, [*SINGLE, pdb()], pool=OLD_ADOPTION),
    # How a surge ends.
    case("replaced", "evict surging", surging("new", 1)),
    case("a load balancer lags", SURGING, surging("new", 1), settings=LAG),
    case("a readiness gate", "evict surging", surging("new", 1, pod_spec=GATED), settings=LAG),
    case("minReadySeconds adds time", SURGING, surging("new", 11, minReadySeconds=600)),
    case("no error, more time", SURGING, surging("starting", 16)),
    case("a set timeout", FAILED, surging("starting", 11), settings={"timing.surgeTimeout": "10m"}),
    case("a restart is an error", FAILED, surging("restarted", 11)),
    case("the first attempt ends", FAILED, surging("starting", 21)),
    case("the second one is longer", SURGING, surging("starting", 21) + failed()),
    case("a lock is no evidence", FAILED, LOCKED + failed()),
    case("nor is a restart", FAILED, surging("restarted", 50) + failed()),
    case("a distant grace period", FAILED, CRASHING + failed(), period="24h"),
    case("the end of the grace period", SKIPPED, CRASHING, period="1h"),
    case("maxWait takes no single replica", FAILED, CRASHING + failed(), overdue=True),
    case("maxWait, a PDB", FAILED, [*CRASHING, *failed(), pdb()], overdue=True),
    case("maxWait, annotated", FAILED, ASKED + failed(), overdue=True),
    case("a grace period, annotated", SKIPPED, ASKED + failed(), overdue=True, period="24h"),
    case("best effort", SKIPPED, surging("crashing", 11, surge="best-effort")),
    case("best effort, one of two", SKIPPED, surging("ready crashing", **BEST_EFFORT)),
    case("best effort, the last of two", FAILED, surging("crashing crashing", **BEST_EFFORT)),
    case("the last at maxWait", FAILED, surging("crashing crashing", **BEST_EFFORT), overdue=True),
    case("a full quota", "undo_surge", REFUSED),
    case("a full quota again", "undo_surge", REFUSED + failed()),
    case(
        "another workload's failure adds no time", FAILED, surging("starting", 21) + failed("api")
    ),
    case("a full quota in a consolidation", "undo_surge", REFUSED, method="consolidation"),
    case("a full quota, annotated", FAILED, surging("", 1, quota=True, surge="true") + failed()),
    case("its spread counts the old pod", "undo_surge", KEPT_OUT),
    case("Pending for another cause", FAILED, surging("pending", 11, pod_spec=SPREAD) + failed()),
    # The neighbours of a surge.
    case("a database alone", LOWER_FLOOR, DATABASE),
    case("a database before a surge", SURGING, DATABASE + deployment(app="api")),
    case("a database before a blocked surge", SURGING, DATABASE + deployment(app="api", surge="?")),
    case("a database during a surge", SURGING, DATABASE + surging("starting", 1, "api")),
    case("a database after a surge", LOWER_FLOOR, DATABASE + surging("new", 1, "api")),
    case("a database beside a pair", SURGING, DATABASE + deployment("ready ready", "api")),
    case("whose first surge has succeeded", LOWER_FLOOR, DATABASE + deployment("ready new", "api")),
    case("a surge lacks its successor", SURGING, deployment(FOUR) + surging("", 1, "api")),
    case("which it has now", "evict", deployment(FOUR) + surging("starting", 1, "api")),
    case("or has lacked for too long", "evict", deployment(FOUR) + surging("", 11, "api")),
    case("other surges need not wait for it", "surge", SINGLE + surging("", 1, "api")),
    case(
        "a surge that depends on it", LOWER_FLOOR, DATABASE + deployment(app="api", pod_spec=SPREAD)
    ),
    case("a replica beside a surge", "evict", deployment(FOUR) + deployment(app="api")),
    case(
        "a replica beside a retry",
        SURGING,
        deployment(FOUR) + deployment(app="api") + failed("api"),
    ),
    case("a surge beside a retry", SURGING, SINGLE + deployment(app="api") + failed("api")),
]


@pytest.mark.parametrize(("objects", "options", "expected"), CASES)
def test_the_move_of_a_pod(objects, options, expected):
    assert decide(objects, **options) == expected


@pytest.mark.parametrize("max_unavailable", [1, 2])
def test_the_pods_of_a_partial_drain_share_their_workloads_limit(max_unavailable):
    objects, host = deployment(FOUR, strategy=unavailable(max_unavailable)), node("stays")
    displaced = {"/".join(p.key): p.uid for p in objects[1:4]}
    command = replace_fields(
        builders.disruption(nodes=("b",), method="consolidation", phase=DisruptionPhase.LAUNCHING),
        spec__partial_drains=(PartialDrain(DisruptedNode(host.name, host.uid), displaced),),
    )
    view = builders.make_view(*objects, command, host, node("a"), node("b"), builders.node_pool())

    assert len(partial_drains.select_evictions(view, command, moment())) == max_unavailable
