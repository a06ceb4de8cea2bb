"""Whether the pod that replaces the first pod of each row would start."""

from tests.support import builders
from tests.support.builders import moment, node
from tests.support.policy.tables import (
    FULL_QUOTA,
    OLD_S,
    OPT_OUT,
    Like,
    ago,
    build_view,
    crashing,
    deployment,
    edit,
    flapping,
    host,
    mounting,
    moved,
    pending,
    released,
    replica,
    replica_set,
    revision,
    row,
    stateful_set,
    table,
    terminating,
    unready,
)
from unmoor.drain.workloads import workload_health
from unmoor.drain.workloads.workload_health import StartFailures, StuckNodes
from unmoor.model import names
from unmoor.model.core.workload import REVISION_HASH
from unmoor.model.moment import HOUR

WEB = replica()
PULL, CONFIG = "ImagePullBackOff", "CreateContainerConfigError"
SLOW = replica(since_s=OLD_S - 400)
OTHER_QUOTA = FULL_QUOTA.replace("quota: pods", "quota: other")
CPU_QUOTA = (
    "exceeded quota: cpu, requested: requests.cpu=1, used: requests.cpu=5, limited: requests.cpu=4"
)
IN_STEP = {"replicas": 1, "readyReplicas": 1}
SAME_IMAGE = {"containers": [{"name": "main", "image": "web:1"}]}
ALWAYS_PULLS = {"containers": [{"name": "main", "image": "web:1", "imagePullPolicy": "Always"}]}
SECRET = {"imagePullSecrets": [{"name": "registry"}]}
PULL_FAILS = replica("api-1", 600, error=PULL, spec=SAME_IMAGE, phase="Pending")
FOR_THE_IMAGE = Like(cause=Like("shop/api-1 is in ImagePullBackOff for the same"), pull_node="b")
WITH_DATA = {"kind": "StatefulSet", "spec": mounting("data-1")}


def member(build, name, *args, **fields):
    return build(name, *args, kind="StatefulSet", **fields)


def fails(*parts, **fields):
    return Like(cause=Like(*parts), **fields)


def stuck(name, age_s=600, **fields):
    """Return a pod on node ``b`` for which the kubelet has started no container."""
    return replica(name, age_s, **{"error": "ContainerCreating", "phase": "Pending"} | fields)


@table(
    row("a new pod", True, unready()),
    row("a ready pod", False, replica(age_s=30)),
    row("a terminating pod", False, unready(gone_by=ago(-5))),
    row("a finished pod", False, unready(phase="Failed")),
    row("an error that its siblings do not share", False, crashing(age_s=30), replica("web-2", 9)),
    row("a bare pod with an error", False, crashing(age_s=30, owners=())),
    row("late", False, unready(age_s=300, owners=())),
    row("long in the queue", True, unready(age_s=HOUR, status={"startTime": ago(30)})),
    row("as slow as its sibling", True, unready(age_s=599), SLOW),
    row("slower than that", False, unready(age_s=600), SLOW, replica("web-2", 9)),
    row("a sibling has failed", False, unready(), crashing("web-2")),
)
def test_whether_a_pod_is_starting(objects, options, expected):
    assert (
        workload_health.is_starting(build_view(objects), objects[0], moment(**options)) == expected
    )


@table(
    row("no pods", 0),
    row("ready and starting", 0, WEB, unready(), replica_set(2)),
    row("a missing pod", 1, WEB, replica_set(2)),
    row("a missing member", 2, member(replica, "web-0"), stateful_set(3), kind="StatefulSet"),
    row("an unknown owner", 1, WEB, crashing()),
    row("a scale-down", 0, WEB, replica("web-1"), replica_set(1)),
)
def test_the_count_of_broken_replicas(objects, options, expected):
    assert (
        workload_health.count_broken(build_view(objects), moved(**options).uid, moment())
        == expected
    )


@table(
    row("a healthy workload", None, WEB, replica("web-1")),
    row("a newer sibling crashes", fails("web-1 is in CrashLoopBackOff"), WEB, crashing()),
    row("a bare pod", None, replica(owners=()), PULL_FAILS),
    row("a DaemonSet", None, replica(kind="DaemonSet"), crashing(kind="DaemonSet")),
    row("a pod that runs once", None, replica(spec={"restartPolicy": "Never"}), crashing()),
    row("a terminating sibling", None, WEB, crashing(gone_by=ago(-5))),
    row("a finished sibling", None, WEB, crashing(phase="Failed")),
    row("a new error", fails("web-1"), WEB, crashing(age_s=30)),
    row("which has not lasted", None, WEB, crashing(age_s=30), only_lasting=True),
    row("one that has", fails("web-1"), WEB, crashing(), only_lasting=True),
    row("a sibling is ready between crashes", fails("keeps crashing"), WEB, flapping()),
    row("and so is this pod", None, flapping("web-0"), flapping()),
    row("but that one is down", fails("web-1"), flapping("web-0"), crashing(age_s=100)),
    row("a slow workload", None, SLOW, unready(age_s=500)),
    row("a later pod has started", None, WEB, crashing(), replica("web-2", 60)),
    row("a later pod is starting", fails("web-1"), WEB, crashing(), unready("web-2")),
    row(
        "but lacks no Secret",
        fails(CONFIG),
        WEB,
        replica("web-1", HOUR, error=CONFIG),
        replica("web-2", 60),
    ),
    row(
        "two later pods",
        None,
        WEB,
        replica("web-1", HOUR, error=CONFIG),
        replica("web-2", 60),
        replica("web-3", 9),
    ),
    row("it worked for an hour", None, WEB, crashing(since_s=100)),
    row(
        "then lost its Secret",
        fails(CONFIG),
        WEB,
        replica("web-1", HOUR, error=CONFIG, since_s=100),
    ),
    row(
        "most have failed late",
        fails("web-2"),
        WEB,
        crashing(since_s=100),
        crashing("web-2", 3000, since_s=100),
    ),
    row(
        "half have failed late",
        None,
        WEB,
        replica("web-3"),
        crashing(since_s=100),
        crashing("web-2", since_s=100),
    ),
    row("the only pod has failed late", None, crashing("web-0", since_s=100)),
    row(
        "the newest failed pull",
        fails("web-2 is in Image"),
        WEB,
        replica("web-1", HOUR, error=PULL),
        replica("web-2", 600, error=PULL),
        replica("web-3", 9, on="a"),
    ),
    row("its node is down", None, WEB, unready(age_s=HOUR), host("b", "False")),
    row("its node is gone", None, WEB, unready(age_s=HOUR, on="gone")),
    row("it crashed there before", fails("web-1"), WEB, crashing(), host("b", "False")),
    row("nothing starts on its node", None, WEB, stuck("web-1"), stuck("api-1")),
    row("a crash on such a node", fails("web-1"), WEB, crashing(), stuck("api-1"), stuck("db-1")),
    row(
        "an init container crashes there",
        fails("web-1"),
        WEB,
        crashing(phase="Pending"),
        stuck("api-1"),
        stuck("db-1"),
    ),
    row(
        "a running pod there",
        fails("web-1"),
        WEB,
        unready(age_s=HOUR),
        stuck("api-1"),
        stuck("db-1"),
    ),
    row("a DaemonSet fails there too", None, WEB, crashing(), stuck("cni-1", kind="DaemonSet")),
    # Admission and quotas.
    row(
        "a webhook",
        fails("ReplicaFailure: denied", remedy=""),
        WEB,
        replica_set(2, refusal="denied"),
    ),
    row("a refusal of the past", None, WEB, replica_set(1, refusal="denied")),
    row(
        "a webhook and a terminating pod",
        fails("denied"),
        WEB,
        terminating(),
        replica_set(2, refusal="denied"),
    ),
    row(
        "a quota that a terminating pod uses",
        None,
        WEB,
        terminating(),
        replica_set(2, refusal=CPU_QUOTA),
    ),
    row("a quota that the pod frees", None, WEB, replica_set(2, refusal=FULL_QUOTA)),
    row(
        "one that it does not",
        fails("quota", remedy=Like("ResourceQuota shop/cpu")),
        WEB,
        replica_set(2, refusal=CPU_QUOTA),
    ),
    row(
        "another owner waits for it",
        fails("quota"),
        WEB,
        replica_set(2, refusal=FULL_QUOTA),
        replica_set(1, "api", refusal=FULL_QUOTA),
    ),
    row(
        "or for another quota",
        None,
        WEB,
        replica_set(2, refusal=FULL_QUOTA),
        replica_set(1, "api", refusal=OTHER_QUOTA),
    ),
    row(
        "or is scaled to zero",
        None,
        WEB,
        replica_set(2, refusal=FULL_QUOTA),
        replica_set(0, "api", refusal=FULL_QUOTA),
    ),
    row(
        "a StatefulSet waits for it",
        fails("quota"),
        WEB,
        replica_set(2, refusal=FULL_QUOTA),
        stateful_set(1, "db"),
    ),
    row("or has no need to", None, WEB, replica_set(2, refusal=FULL_QUOTA), stateful_set(0, "db")),
    row(
        "or is in another namespace",
        None,
        WEB,
        replica_set(2, refusal=FULL_QUOTA),
        edit(stateful_set(1, "db"), metadata={"namespace": "other"}),
    ),
    row(
        "a single replica beside a full quota",
        fails("shop/api waits for a full quota"),
        WEB,
        replica_set(1),
        replica_set(1, "api", refusal=FULL_QUOTA),
    ),
    row("one of several", None, WEB, replica_set(2), replica_set(1, "api", refusal=FULL_QUOTA)),
    row(
        "an unready one",
        None,
        unready("web-0"),
        replica_set(1),
        replica_set(1, "api", refusal=FULL_QUOTA),
    ),
    row(
        "it uses none of that quota",
        None,
        WEB,
        replica_set(1),
        replica_set(1, "api", refusal=CPU_QUOTA),
    ),
    row(
        "that owner is in a surge",
        None,
        WEB,
        replica_set(1),
        deployment(1, "api", refusal=FULL_QUOTA),
        released("api-1"),
    ),
    row(
        "that owner has its pod",
        None,
        WEB,
        replica_set(1),
        replica_set(1, "api", refusal=FULL_QUOTA),
        replica("api-1"),
    ),
    *(
        row(
            f"the condition is {condition}",
            None,
            WEB,
            replica_set(2, status={"conditions": [{"type": "ReplicaFailure", **condition}]}),
        )
        for condition in ({"status": "False"}, {"status": "True", "reason": "FailedDelete"})
    ),
    # StatefulSets.
    row(
        "it creates no pod",
        fails("does not create"),
        member(replica, "web-0"),
        stateful_set(2, status=IN_STEP),
    ),
    row("it has all", None, member(replica, "web-0"), stateful_set(1, status=IN_STEP)),
    row("its status lags", None, member(replica, "web-0"), stateful_set(2)),
    row(
        "a member has just become ready",
        None,
        member(replica, "web-0", 30),
        stateful_set(2, status=IN_STEP),
    ),
    row("or unready", None, member(terminating, "web-0"), stateful_set(2, status=IN_STEP)),
    row(
        "an earlier member has no node",
        fails("web-0 has no node", "no later pod"),
        member(replica, "web-1"),
        member(pending, "web-0", 300),
        stateful_set(2),
    ),
    row(
        "not for long",
        None,
        member(replica, "web-1"),
        member(pending, "web-0", 299),
        stateful_set(2),
    ),
    row(
        "a later member has none",
        None,
        member(replica, "web-0"),
        member(pending, "web-1"),
        stateful_set(2),
    ),
    row(
        "an earlier one is stuck",
        fails("web-0 is stuck terminating"),
        member(replica, "web-1"),
        member(terminating, "web-0", -300),
        stateful_set(2),
    ),
    row(
        "or merely terminates",
        None,
        member(replica, "web-1"),
        member(terminating, "web-0"),
        stateful_set(2),
    ),
    row(
        "or has failed late",
        fails("CrashLoopBackOff, and"),
        member(replica, "web-1"),
        member(crashing, "web-0", since_s=100),
        stateful_set(2),
    ),
    row(
        "a partition keeps the old revision",
        None,
        member(replica, "web-0"),
        member(crashing, "web-1"),
        stateful_set(2, updateStrategy={"rollingUpdate": {"partition": 1}}),
    ),
    row(
        "without it",
        fails("web-1"),
        member(replica, "web-0"),
        member(crashing, "web-1"),
        stateful_set(2),
    ),
    row("a member with its own data", None, member(replica, "web-0"), crashing(**WITH_DATA)),
    row(
        "two of them",
        fails("web-"),
        member(replica, "web-0"),
        crashing(**WITH_DATA),
        crashing("web-2", **WITH_DATA),
    ),
    row("a shared volume", fails("web-1"), replica(**WITH_DATA), crashing(**WITH_DATA)),
    row(
        "a new revision",
        fails("web-1"),
        member(replica, "web-0"),
        crashing(labels={REVISION_HASH: "2"}, **WITH_DATA),
    ),
    row(
        "a new image",
        fails("web-1"),
        member(replica, "web-0", spec={"containers": [{"name": "main", "image": "old"}]}),
        crashing(**WITH_DATA),
    ),
    row(
        "it lacks a Secret",
        fails(CONFIG),
        member(replica, "web-0"),
        replica("web-1", HOUR, error=CONFIG, **WITH_DATA),
    ),
    row(
        "or an image",
        fails(PULL, remedy=""),
        member(replica, "web-0"),
        replica("web-1", HOUR, error=PULL, **WITH_DATA),
    ),
    row("or cannot mount", fails("web-1"), member(replica, "web-0"), stuck("web-1", **WITH_DATA)),
    # Another workload with the same image.
    row("it cannot pull", FOR_THE_IMAGE, WEB, PULL_FAILS),
    row("for a few seconds", None, WEB, replica("api-1", 30, error=PULL, spec=SAME_IMAGE)),
    row(
        "it never asks the registry",
        None,
        WEB,
        replica("api-1", 600, error="ErrImageNeverPull", spec=SAME_IMAGE),
    ),
    row("it lacks this pod's credentials", None, replica(spec=SECRET), PULL_FAILS),
    row("it has them", FOR_THE_IMAGE, replica(spec=SECRET), edit(PULL_FAILS, spec=SECRET)),
    row(
        "or only their name",
        None,
        replica(spec=SECRET),
        edit(PULL_FAILS, spec=SECRET, metadata={"namespace": "other"}),
    ),
    row("on another platform", None, WEB, PULL_FAILS, node("b", labels={names.ARCH: "arm64"})),
    row(
        "its node has pulled it since", None, WEB, PULL_FAILS, replica("db-1", 599, spec=SAME_IMAGE)
    ),
    row(
        "or at the same time", FOR_THE_IMAGE, WEB, PULL_FAILS, replica("db-1", 600, spec=SAME_IMAGE)
    ),
    row(
        "or had it cached",
        FOR_THE_IMAGE,
        WEB,
        PULL_FAILS,
        replica("db-1", 9, spec=SAME_IMAGE),
        replica("db-2", spec=SAME_IMAGE),
    ),
    row(
        "a pod there is still pulling",
        FOR_THE_IMAGE,
        WEB,
        PULL_FAILS,
        stuck("db-1", 9, spec=SAME_IMAGE),
    ),
    row(
        "a pod there has finished",
        None,
        WEB,
        PULL_FAILS,
        replica("db-1", 9, spec=SAME_IMAGE, phase="Succeeded"),
    ),
    row(
        "a pod there has other credentials",
        FOR_THE_IMAGE,
        WEB,
        PULL_FAILS,
        replica("db-1", 9, spec=SAME_IMAGE | SECRET),
    ),
    row(
        "a new node has pulled it",
        None,
        WEB,
        PULL_FAILS,
        node("c", created_at=ago(HOUR + 600)),
        replica("db-1", 9, on="c", spec=SAME_IMAGE),
    ),
    row(
        "an old one may have it cached",
        FOR_THE_IMAGE,
        WEB,
        PULL_FAILS,
        node("c"),
        replica("db-1", 9, on="c", spec=SAME_IMAGE),
    ),
    row("a sibling always pulls", None, WEB, PULL_FAILS, replica("api-0", 599, spec=ALWAYS_PULLS)),
    row(
        "and did so before",
        FOR_THE_IMAGE,
        WEB,
        PULL_FAILS,
        replica("api-0", 600, spec=ALWAYS_PULLS),
    ),
    row(
        "a sibling may have it cached",
        FOR_THE_IMAGE,
        WEB,
        PULL_FAILS,
        replica("api-0", 9, spec=SAME_IMAGE),
    ),
    row(
        "a sibling always pulls only its sidecar",
        FOR_THE_IMAGE,
        WEB,
        PULL_FAILS,
        replica(
            "api-0",
            9,
            spec=SAME_IMAGE
            | {
                "initContainers": [{"name": "proxy", "image": "proxy", "imagePullPolicy": "Always"}]
            },
        ),
    ),
    row(
        "a bare pod cannot pull it",
        FOR_THE_IMAGE,
        WEB,
        edit(PULL_FAILS, metadata={"ownerReferences": []}),
    ),
    row(
        "a running pod there cannot either",
        FOR_THE_IMAGE,
        WEB,
        PULL_FAILS,
        replica("db-1", 9, error=PULL, spec=SAME_IMAGE),
    ),
    row(
        "members also have other volumes",
        None,
        member(replica, "web-0", spec={"volumes": [{"name": "tmp"}]}),
        crashing(**WITH_DATA),
    ),
)
def test_the_failure_of_a_successor(objects, options, expected):
    assert StartFailures(build_view(objects), moment()).find(objects[0], **options) == expected


CRASHES_ONLY_HERE = [crashing("api-1"), replica("api-0")]


@table(
    row("two workloads", True, stuck("api-1", 300)),
    row("one workload", False, stuck("web-2")),
    row("two revisions of one", False, stuck("next-1"), deployment(), revision()),
    row("a young pod", False, stuck("api-1", 299)),
    row("a young pod that crashes", False, crashing("api-1", 299), replica("api-0")),
    row("a terminating pod", False, stuck("api-1", gone_by=ago(-5))),
    row("a finished pod", False, crashing("api-1", phase="Failed"), replica("api-0")),
    row("a slow workload", False, stuck("api-1", 599), replica("api-0", since_s=OLD_S - 400)),
    row("which has had its time", True, stuck("api-1", 600), replica("api-0", since_s=OLD_S - 400)),
    row("a NotReady node", False, stuck("api-1"), host("b", "False")),
    row("a later pod runs", False, stuck("api-1"), unready("db-1")),
    row("an older pod runs", True, stuck("api-1"), replica("db-1", 600)),
    row("it needs no address", True, stuck("api-1"), unready("db-1", spec={"hostNetwork": True})),
    row("it is terminating", True, stuck("api-1"), unready("db-1", gone_by=ago(-5))),
    row("a later pod is stuck too", True, stuck("api-1"), stuck("db-1", 9)),
    row("a missing Secret", False, stuck("api-1", error=CONFIG), replica("api-0")),
    row("a crash only here", True, CRASHES_ONLY_HERE),
    row("crashes with ready phases", True, flapping("api-1"), replica("api-0")),
    row("a crash everywhere", False, crashing("api-1"), crashing("api-0")),
    row("its sibling works here", False, crashing("api-1"), replica("api-2")),
    row("it has opted out", False, crashing("api-1", annotations=OPT_OUT), replica("api-0")),
    row("a later pod is ready", False, CRASHES_ONLY_HERE, replica("db-1", 900)),
    row("or only runs", True, CRASHES_ONLY_HERE, unready("db-1", 900, since_s=9)),
    row("or crashes too", True, CRASHES_ONLY_HERE, replica("db-1", 900, restarts=5, since_s=9)),
    row(
        "as many fail on a good node",
        False,
        CRASHES_ONLY_HERE,
        crashing("api-2", on="a"),
        replica("db-0", 900),
    ),
    row("or on another bad one", True, CRASHES_ONLY_HERE, crashing("api-2", on="a")),
    row("it never became ready", True, unready("api-1", HOUR), replica("api-0")),
    row("it has a container", False, unready("api-1", HOUR, phase="Pending")),
    row("it worked at first", False, unready("api-1", HOUR, since_s=400), replica("api-0")),
    row(
        "and now cannot run",
        True,
        replica("api-1", HOUR, since_s=400, error="RunContainerError"),
        replica("api-0"),
    ),
    row(
        "not for long",
        False,
        replica("api-1", HOUR, since_s=299, error="RunContainerError"),
        replica("api-0"),
    ),
    row(
        "no start since it failed",
        True,
        crashing("api-1", since_s=300),
        replica("api-0"),
        replica("db-1", 900),
    ),
    row(
        "it has only just failed",
        False,
        crashing("api-1", since_s=299),
        replica("api-0"),
        replica("db-1", 900),
    ),
)
def test_whether_a_node_with_a_stuck_pod_is_blamed(objects, options, expected):
    found = StuckNodes(build_view([stuck("web-1"), objects]), moment(**options)).find_all()

    assert found == ({"b": Like("2 workloads", "shop/web-1")} if expected else {})


@table(
    row("the new revision crashes", True, crashing("next-1")),
    row("it has just begun to", False, crashing("next-1", 30)),
    row("it starts", False, unready("next-1")),
    row("it has no pod", False),
    row("it has no node", True, pending("next-1", 300)),
    row("not for long", False, pending("next-1", 299)),
    row("it lacks a Secret", False, replica("next-1", error=CONFIG)),
    row("or a volume", False, stuck("next-1")),
    row("one of two lacks one", False, stuck("next-1"), crashing("next-2")),
    row("one of two starts", False, replica("next-1", 30), crashing("next-2")),
    row("it never becomes ready", True, unready("next-1", HOUR)),
    row("two replicas", False, crashing("next-1"), deployment(2)),
    row(
        "no rollout",
        False,
        crashing(),
        replica_set(0, "next", parent=builders.owner("Deployment", "api")),
    ),
)
def test_whether_the_release_of_a_single_replica_is_stuck(objects, options, expected):
    view = build_view([WEB, deployment(), revision(), objects], options)
    workload = workload_health.get_workload(view, WEB)

    assert workload_health.is_stuck_release(view, WEB, workload, moment()) == expected
