"""What a stalled drain waits for, and which pods a partial drain may evict."""

from tests.support import builders
from tests.support.builders import at, moment, node, pdb, replace_fields
from tests.support.policy.tables import (
    PROTECTED,
    TOLERATING,
    Like,
    affinity,
    ago,
    build_view,
    claim_with_period,
    command,
    deployment,
    draining,
    edit,
    flapping,
    mounting,
    released,
    replica,
    replica_set,
    revision,
    row,
    seen,
    spreading,
    table,
    terminating,
)
from unmoor.drain.facts import movable_pods
from unmoor.drain.recovery import stall
from unmoor.model import names
from unmoor.model.moment import HOUR
from unmoor.model.state.observations import QueryKind

WEB = replica()
CRITICAL = replica("dns-0", priority_class=names.SYSTEM_CLUSTER_CRITICAL)
TERMINATING_CLAIM = builders.node_claim(
    deleted_at=at(0), conditions=(builders.condition("InstanceTerminating"),)
)


def blocked(reason, blocker, *parts, **fields):
    return Like(*parts, reason=reason, blocker=blocker, **fields)


@table(
    row(
        "a pod",
        blocked("Pod", "shop/web-0", "not evicted yet", without="toleration", remaining=2),
        WEB,
    ),
    row(
        "that may return",
        blocked("Pod", "shop/web-0", "remove its toleration"),
        replica(spec=TOLERATING),
    ),
    row(
        "a PDB comes first",
        blocked("PodDisruptionBudget", "shop/web", without="deleted by", remaining=3),
        WEB,
        replica("api-0"),
        pdb(),
    ),
    row(
        "with a deadline",
        blocked("PodDisruptionBudget", "shop/web", "deleted by 2024-05-01T12:50:00Z"),
        WEB,
        pdb(),
        claim_with_period(),
    ),
    row(
        "a pod with a deadline",
        blocked("Pod", "shop/web-0", "deleted by"),
        WEB,
        claim_with_period(),
    ),
    row(
        "another node has none",
        blocked("Pod", "shop/web-0", without="deleted by"),
        WEB,
        claim_with_period(),
        command(nodes=("a", "b")),
    ),
    row(
        "or a later one",
        blocked("Pod", "shop/web-0", "13:50:00Z"),
        WEB,
        claim_with_period(),
        node("b", disruption="now"),
        claim_with_period("2h", "m-b", node_name="b"),
        command(nodes=("a", "b")),
    ),
    row("a later tier is not due", blocked("Pod", "shop/web-0"), WEB, CRITICAL),
    row(
        "a terminating pod",
        blocked("TerminatingPod", "shop/web-0", "30s", without="deleted by"),
        terminating("web-0"),
        claim_with_period(),
    ),
    row(
        "a rejected eviction",
        blocked("EvictionRejected", "shop/web-0"),
        WEB,
        seen=seen(QueryKind.EVICTION, "web-0", problem="FORBIDDEN"),
    ),
    row(
        "an accepted one", blocked("Pod", "shop/web-0"), WEB, seen=seen(QueryKind.EVICTION, "web-0")
    ),
    row(
        "a surge",
        blocked("Pod", "shop/web-0", "until its replacement"),
        released(),
        deployment(),
        pdb(),
    ),
    row(
        "which is done",
        blocked("PodDisruptionBudget", "shop/web"),
        released(),
        deployment(),
        replica("web-1"),
        pdb(),
    ),
    row("a drained node", blocked("Node", "a", remaining=1)),
    row(
        "a foreign finalizer",
        blocked("Finalizer", "x"),
        node("a", deleted_at=at(0), finalizers=("x",)),
    ),
    row("before the deletion", blocked("Node", "a"), node("a", finalizers=("x",))),
    row(
        "beside the usual one",
        blocked("Node", "a"),
        node("a", deleted_at=at(0), finalizers=("x", names.TERMINATION_FINALIZER)),
    ),
    row("no finalizer", blocked("Node", "a"), node("a", deleted_at=at(0), finalizers=())),
    row("a node is gone", blocked("Node", "b", remaining=1), command(nodes=("gone", "b"))),
    row(
        "or was created again",
        blocked("Node", "b"),
        command(nodes=("a", "b")),
        replace_fields(node(), metadata__uid="new"),
    ),
    row("or is terminating", blocked("Node", "b"), command(nodes=("a", "b")), TERMINATING_CLAIM),
)
def test_the_blocker_of_a_drain(objects, options, expected):
    view = build_view([draining(), objects], options)

    assert stall.diagnose(view, view.disruption("now"), moment()) == expected


@table(
    row("a stateless replica", None, WEB),
    row("a bare pod", Like("no ReplicaSet"), replica(owners=())),
    row("a StatefulSet", Like("no ReplicaSet"), replica(kind="StatefulSet")),
    row("terminating", Like("is terminating"), terminating("web-0")),
    row("a restart cost", Like("work to lose"), replica(annotations={names.RESTART_COST: "1h"})),
    row("a gang", Like("gang"), replica(labels={names.GANG_LABELS[0]: "all"})),
    row("a claim", Like("volume"), replica(spec=mounting())),
    row("a ConfigMap", None, replica(spec={"volumes": [{"name": "c", "configMap": {}}]})),
    row("a device", Like("device"), replica(spec={"resourceClaims": [{"name": "gpu"}]})),
    row("critical", Like("critical"), replica(priority_class=names.SYSTEM_CLUSTER_CRITICAL)),
    row(
        "it tolerates the cordon",
        Like("tolerations"),
        replica(tolerations=(builders.TOLERATES_CORDON,)),
    ),
    row(
        "or the taint",
        Like("tolerations"),
        replica(spec={"tolerations": [{"key": names.MAKING_ROOM}]}),
    ),
    row("two minutes to stop", None, replica(grace_s=120)),
    row("longer", Like("120s"), replica(grace_s=121)),
    row("a finalizer", Like("120s"), edit(WEB, metadata={"finalizers": ["x"]})),
    row("protected", Like("annotation"), replica(annotations=PROTECTED)),
    row("affinity", Like("affinity"), replica(spec=affinity())),
    row("a spread", Like("spread"), replica(spec=spreading())),
    row("a preferred one", None, replica(spec=spreading(when="ScheduleAnyway"))),
    row("crashing", Like("crashing"), flapping("web-0")),
    row("a single replica", Like("single"), WEB, deployment(1)),
    row("in a rollout", Like("single"), WEB, deployment(1), revision()),
    row("two in a rollout", None, WEB, revision()),
    row("the other is on this node", Like("no serving replica"), WEB, replica("web-1", on="a")),
    row("a third is not", None, WEB, replica("web-2", on="a")),
    row(
        "the other leaves too", Like("no serving replica"), WEB, leaving=[builders.pod("web-1").uid]
    ),
    row("or was evicted", Like("no serving replica"), WEB, seen=seen(QueryKind.EVICTION, "web-1")),
    row(
        "or is on a deleted node", Like("no serving replica"), WEB, node("b", deleted_at=ago(HOUR))
    ),
    row("it should surge", Like("surge"), replica(annotations={names.SURGE: "true"})),
    row("a PDB", Like("PDB"), WEB, pdb()),
)
def test_why_a_pod_is_not_evicted_to_make_room(objects, options, expected):
    view = build_view([deployment(2), replica("web-1"), objects], options)

    assert (
        movable_pods.find_obstacle(view, objects[0], moment(), options.get("leaving", ()))
        == expected
    )


@table(
    row("one of two", (False, True), WEB, replica_set(2)),
    row("the only one", (True, False), WEB, replica_set(1)),
    row("a bare pod", (False, False), replica(owners=())),
)
def test_whether_a_pod_is_a_single_replica_or_one_of_several(objects, options, expected):
    view, pod = build_view(objects, options), objects[0]

    assert (
        movable_pods.is_single_replica(view, pod),
        movable_pods.is_replica_of_several(view, pod),
    ) == expected
