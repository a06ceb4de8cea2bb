"""The webhook's answer to the eviction of ``web-0`` from node ``a``."""

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import at, moment, node_claim
from tests.support.policy.tables import (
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
    edit,
    host,
    local_service,
    pending,
    pool,
    released,
    replica,
    row,
    seen,
    stateful_set,
    table,
    unready,
)
from tests.support.sim.webhook_cluster import build_review
from unmoor.drain.clients import drainers
from unmoor.drain.clients.waits import Wait
from unmoor.drain.webhook import answer
from unmoor.drain.webhook.answer import Result
from unmoor.model import names
from unmoor.model.cluster import Event, ObjectReference
from unmoor.model.core.admission_review import decode_request
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.moment import HOUR, rfc3339
from unmoor.model.state.observations import QueryKind
from unmoor.policy import drains

ADMITTED, HELD, GAVE_WAY = Result.ADMITTED, Result.HELD, Result.GAVE_WAY
IGNORED = None
SINGLE = [deployment(), replica()]
KINDS = ("Deployment", "StatefulSet")
SPOT = {names.CAPACITY_TYPE: names.SPOT}
AZURE = {"provider_id": "azure:///a"}
AZURE_SPOT = AZURE | {"labels": SPOT}
BESIDE = {"is_beside": True}
KARPENTER, AUTOSCALER = names.KARPENTER_DISRUPTED, names.TO_BE_DELETED


def encode_waits(held_s, asked_s=5):
    wait = Wait(ago(held_s), asked_at=ago(asked_s), is_held=True)
    return msgspec.json.encode({f"{kind} shop/web": wait for kind in KINDS}).decode()


def marked(*taints, held_s=None, annotations=None, name="a", **fields):
    """Return a node with these taints, or else a cordon. ``held_s`` is the age of its wait."""
    wait = {} if held_s is None else {names.WAITING_FOR: encode_waits(held_s)}
    fields = {"is_cordoned": not taints, "annotations": wait | (annotations or {})} | fields
    return host(name, fields.pop("ready", "True"), HOUR, *taints, **fields)


def replicas(count, kind="ReplicaSet"):
    return [replica(f"web-{index}", kind=kind) for index in range(count)]


def get_answer(objects, options):
    identity = {"has_webhook": True} | options.get("identity", {})
    view = build_view(objects, options | {"identity": identity})
    pod = answer.find_pod(view, decode_request(build_review("web-0", "shop")))
    if pod is None or drainers.find_drainer(view, view.node("a")) is None:
        return IGNORED
    return answer.answer(drains.build_client_context(view, view.node("a"), moment(), "admin"), pod)


def get_result(objects, options):
    given = get_answer(objects, options)
    return given and given.result


def deleted_claim(age_s, *conditions, **fields):
    conditions = tuple(map(builders.condition, conditions))
    return node_claim(deleted_at=ago(age_s), conditions=conditions, **fields)


def ending_in(left_s):
    return deleted_claim(60, annotations={names.KARPENTER_TERMINATION_TIME: rfc3339(at(left_s))})


DRIFTED_SPOT = [marked(KARPENTER, labels=SPOT, held_s=600), deleted_claim(600, "DisruptionReason")]
HANDLER = "aws-node-termination-handler"
ASG_TAINT = f"{HANDLER}/asg-lifecycle-termination"


def warning(age_s, name="warning", uid=None):
    return Event(
        metadata=ObjectMeta(name=name, namespace="default"),
        involved_object=ObjectReference(kind="Node", name="a", uid=uid or marked().uid),
        reason="SpotInterrupted",
        first_timestamp=ago(age_s),
    )


def slow_pod(deleted_s, *, is_standalone=True):
    """Return a pod that may need an hour to stop, and a deleted NodeClaim with that period."""
    claim = claim_with_period(deleted_at=ago(deleted_s), is_ours=is_standalone)
    return claim, edit(replica(), spec={"terminationGracePeriodSeconds": 3600})


def recordoned(age_s):
    taint = {"key": names.UNSCHEDULABLE, "effect": "NoSchedule", "timeAdded": rfc3339(ago(age_s))}
    earlier = {names.WAITING_FOR: encode_waits(HOUR, asked_s=2 * age_s)}
    return edit(marked(annotations=earlier), spec={"taints": [taint]})


@table(
    row("no sign", IGNORED),
    row("unreachable", IGNORED, marked(ready="Unknown")),
    row("opted out", IGNORED, marked(KARPENTER, annotations={names.WEBHOOK: "false"})),
    row("cordon", HELD, marked(held_s=239)),
    row("cordon after its patience", HELD, marked(held_s=600)),
    row("a later cordon", HELD, recordoned(60)),
    row("malformed wait", HELD, marked(annotations={names.HELD_SINCE: "2020-01-01"})),
    row("malformed record", HELD, marked(annotations={names.WAITING_FOR: "{"})),
    row("autoscaler", HELD, marked(AUTOSCALER, held_s=89)),
    row("autoscaler's last retries", HELD, marked(AUTOSCALER, held_s=90, is_cordoned=True)),
    row("Karpenter", HELD, marked(KARPENTER, held_s=71 * HOUR), deleted_claim(71 * HOUR)),
    row("Karpenter after maxWait", HELD, marked(KARPENTER, held_s=72 * HOUR)),
    row(
        "no maxWait",
        HELD,
        marked(KARPENTER, held_s=99 * HOUR),
        settings={"unmoor.maxWait": "Never"},
    ),
    row("before the deadline", HELD, marked(KARPENTER), ending_in(41)),
    row("a grace period before the deadline", GAVE_WAY, marked(KARPENTER), ending_in(40)),
    row("unstamped deadline", GAVE_WAY, marked(KARPENTER), claim_with_period(deleted_at=ago(3570))),
    row(
        "a pod that needs the whole period",
        GAVE_WAY,
        marked(KARPENTER),
        *slow_pod(1, is_standalone=False),
    ),
    row("the same in standalone mode", HELD, marked(KARPENTER), *slow_pod(1789)),
    row("half of that period", GAVE_WAY, marked(KARPENTER), *slow_pod(1790)),
    row("spot", HELD, marked(KARPENTER, labels=SPOT), deleted_claim(79)),
    row("end of the notice", GAVE_WAY, marked(KARPENTER, labels=SPOT), deleted_claim(80)),
    row("cordoned spot", HELD, marked(held_s=80, labels=SPOT)),
    row("cordoned spot on Azure", HELD, marked(held_s=80, labels=SPOT, provider_id="azure:///a")),
    row("short notice", HELD, marked(KARPENTER, **AZURE_SPOT), deleted_claim(4, **AZURE)),
    row("its end", GAVE_WAY, marked(KARPENTER, **AZURE_SPOT), deleted_claim(5, **AZURE)),
    row("warning taint", GAVE_WAY, marked("aws-node-termination-handler/spot-itn", held_s=80)),
    row("recorded warning", GAVE_WAY, node_claim(annotations={names.RECLAIM_AT: rfc3339(at(40))})),
    row(
        "drifted spot", HELD, marked(KARPENTER, labels=SPOT), deleted_claim(80, "DisruptionReason")
    ),
    row(
        "expired spot",
        HELD,
        marked(KARPENTER, labels=SPOT),
        edit(deleted_claim(80), spec={"expireAfter": "1m"}),
        identity={"is_webhook_only": True},
    ),
    row("warned in a drift", HELD, DRIFTED_SPOT, warning(79)),
    row("end of that notice", GAVE_WAY, DRIFTED_SPOT, warning(80), warning(5, name="repeated")),
    row("another node's warning", HELD, DRIFTED_SPOT, warning(80, uid="other")),
    row("handler's taint", HELD, marked(ASG_TAINT, held_s=79, is_cordoned=True)),
    row("end of its drain", GAVE_WAY, marked(ASG_TAINT, held_s=80, is_cordoned=True)),
    row("its label", GAVE_WAY, marked(held_s=80, labels={f"{HANDLER}/event-id": "reboot"})),
    row("scaled-down spot", HELD, marked(AUTOSCALER, held_s=85, labels=SPOT)),
)
def test_the_sign_on_the_node_decides_when_a_single_replica_is_evicted(objects, options, expected):
    assert get_result([*SINGLE, *objects], options) is expected


def in_command(key, **fields):
    return marked(annotations={names.DISRUPTION: "now", key: "now"}, **fields)


WEBHOOK_ONLY = {"is_webhook_only": True}
IN_COMMAND = [marked(disruption="now"), command(), stateful_set(2)]
MEMBERS = [replica(kind="StatefulSet"), unready(kind="StatefulSet")]


@table(
    row("own eviction", ADMITTED, seen=seen(QueryKind.EVICTION_IN_FLIGHT, "web-0")),
    row("another client", HELD),
    row("another client, after ten minutes", HELD, marked(disruption="now", held_s=600)),
    row("another client, after a spot warning", GAVE_WAY, warning(80)),
    row("another process's pending or past command", HELD, identity=WEBHOOK_ONLY),
    row("another process's drain", ADMITTED, in_command(names.DRAINING), identity=WEBHOOK_ONLY),
    row("its early deletion", ADMITTED, in_command(names.DELETED_BY), identity=WEBHOOK_ONLY),
    row("its cordon", HELD, in_command(names.CORDONED), identity=WEBHOOK_ONLY),
    row(
        "its cordon and deletion",
        ADMITTED,
        in_command(names.CORDONED, deleted_at=ago(5)),
        identity=WEBHOOK_ONLY,
    ),
    row("deleted early", HELD, deleted_claim(5), identity=BESIDE),
    row(
        "left to Karpenter",
        ADMITTED,
        deleted_claim(5),
        replica(kind="StatefulSet", spec=TOLERATING),
        identity=BESIDE,
    ),
)
def test_a_command_of_unmoor_is_not_held_twice(objects, options, expected):
    assert get_result([*IN_COMMAND, *MEMBERS, *objects], options) is expected


def broken_for(age_s):
    since = {"type": "Ready", "status": "False", "lastTransitionTime": rfc3339(ago(age_s))}
    return edit(crashing("web-3"), status={"conditions": [since]})


NEW_NODE = host("b", "True", 60)
WITHOUT_SURGES = deployment(4, annotations={names.SURGE: "false"})
QUORUM = [stateful_set(3), replicas(3, "StatefulSet")]


@table(
    row("spare replica", ADMITTED, deployment(4), replicas(4)),
    row("no spare replica", HELD, deployment(4), replicas(3), unready("web-3")),
    row("a surge despite a broken pod", HELD, deployment(8), replicas(7), crashing("web-7")),
    row("at the floor with a broken pod", HELD, WITHOUT_SURGES, replicas(3), broken_for(HOUR - 1)),
    row("broken for an hour", GAVE_WAY, WITHOUT_SURGES, replicas(3), broken_for(HOUR)),
    row("member", ADMITTED, QUORUM),
    row("second member", HELD, QUORUM, seen=seen(QueryKind.ADMITTED_EVICTION, "web-1", 29)),
    row("retry", ADMITTED, QUORUM, seen=seen(QueryKind.ADMITTED_EVICTION, "web-0")),
    row(
        "beside a command's eviction",
        HELD,
        QUORUM,
        seen=seen(QueryKind.EVICTION_IN_FLIGHT, "web-1"),
    ),
    row("others under Karpenter", ADMITTED, QUORUM, marked(KARPENTER, name="b", deleted_at=ago(5))),
    row("others on a warned node", HELD, QUORUM, marked(KARPENTER, name="b", labels=SPOT)),
    row("others on a cordoned spot node", ADMITTED, QUORUM, marked(name="b", labels=SPOT)),
    row("others on a drained spot node", ADMITTED, QUORUM, marked(name="b", labels=SPOT, held_s=5)),
    row("deleted node", HELD, deployment(2), replicas(2), marked(KARPENTER, deleted_at=ago(5))),
    row("released", HELD, deployment(), released(), unready()),
    row("replaced", ADMITTED, deployment(), released(), replica("web-1", 30)),
    row("cannot surge", ADMITTED, deployment(strategy={"type": "Recreate"}), replica()),
    row("its pool declines surges", GAVE_WAY, SINGLE, pool({names.SURGE_BY_DEFAULT: "false"})),
    row("surges are off", GAVE_WAY, SINGLE, settings={"unmoor.surge": "annotated"}),
    row("opted out", ADMITTED, deployment(), replica(annotations=OPT_OUT)),
    row("do-not-disrupt", ADMITTED, deployment(4), replicas(4), replica(annotations=PROTECTED)),
    row("paused", ADMITTED, QUORUM, marked(annotations={names.PAUSED: "true"})),
    row(
        "a neighbour's surge",
        ADMITTED,
        stateful_set(),
        replica(kind="StatefulSet"),
        deployment(name="api"),
        released("api-0"),
    ),
    row("Job", IGNORED, replica(kind="Job")),
    row("not ready", IGNORED, deployment(), unready("web-0")),
    row("unknown pod", IGNORED),
    row("observed", Result.OBSERVED, SINGLE, identity={"is_observing": True}),
)
def test_a_pod_is_held_only_for_its_floor(objects, options, expected):
    assert get_result([marked(), *objects], options) is expected


def drifted(age_s):
    since = {"type": "Drifted", "status": "True", "lastTransitionTime": rfc3339(ago(age_s))}
    return edit(deleted_claim(5), status={"conditions": [since]})


@table(
    row("not drifted", GAVE_WAY),
    row("broken before the drift", HELD, drifted(60)),
    row("broken since the drift", HELD, drifted(72 * HOUR)),
)
def test_a_sick_member_ends_the_patience_unless_the_canary_has_yet_to_pass(
    objects, options, expected
):
    broken = [WITHOUT_SURGES, replicas(3), crashing("web-3"), marked(KARPENTER, deleted_at=ago(5))]

    assert get_result([broken, *objects], options) is expected


@pytest.mark.parametrize(
    ("objects", "cause"),
    [
        (SINGLE, "pod shop/web-0 keeps running until its replacement is ready on another node"),
        ([stateful_set(2), MEMBERS], "until another replica of StatefulSet shop/web is ready on a"),
        ([QUORUM, unready(kind="StatefulSet")], "StatefulSet shop/web must keep its majority"),
        (
            [deployment(), released(), replica("web-1", 30), NEW_NODE, local_service()],
            "until its replacement's node is in the load balancer;",
        ),
        (
            [stateful_set(2), replicas(2, "StatefulSet"), NEW_NODE, local_service()],
            "that node must also be in the load balancer;",
        ),
        (
            [deployment(), released(), pending("web-1", 30)],
            "pod shop/web-1 is unschedulable: 0/2 nodes are available: 1 Insufficient cpu;",
        ),
    ],
    ids=[
        "surge",
        "last replica",
        "majority",
        "surge, load balancer",
        "replica, load balancer",
        "surge, no room",
    ],
)
def test_a_refusal_gives_the_cause_and_the_remedy(objects, cause):
    remedy = "kubectl annotate --overwrite node a unmoor.dev/webhook=false"
    first = "add or uncordon a node" if "unschedulable" in cause else "keep retrying"

    assert get_answer([marked(held_s=60), objects], {}) == Like(cause, first, remedy)


def test_a_refusal_names_the_hard_end():
    given = get_answer([SINGLE, marked(KARPENTER), ending_in(580)], {})

    assert given == Like(f"until {rfc3339(at(540))} at most")
