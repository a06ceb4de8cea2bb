"""Which pods surge, and how far the surge of the first pod in each row has got."""

import pytest

from tests.support import builders
from tests.support.builders import at, moment, node, pdb
from tests.support.policy.tables import (
    FULL_QUOTA,
    HASH,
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
    named,
    orphaned,
    pending,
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
    volume_claim,
)
from unmoor.drain.facts import batches
from unmoor.drain.surges import (
    surge,
    surge_eligibility,
    surge_failure,
    surge_pdbs,
    surge_rejections,
    surge_start,
    surge_timeout,
    surge_undo,
)
from unmoor.drain.workloads import deployments
from unmoor.model import names
from unmoor.model.core.network import NetworkPolicy, Service
from unmoor.model.disruption import ExclusionReason, NodeExclusion
from unmoor.model.moment import HOUR
from unmoor.model.state.observations import Problem, ProblemKind, QueryKind

WEB, OLD = replica(), released()
ADOPTED = builders.node_pool(annotations={names.SURGE_BY_DEFAULT: "true"})
ASKED, BEST_EFFORT = deployment(annotations={names.SURGE: "true"}), {names.SURGE: "best-effort"}
PAIR = [deployment(2), replica("web-1")]
HALF = pdb(min_available=None, max_unavailable="50%", allowed=1, needed=0)
NO_EVICTION = pdb(min_available=None, max_unavailable=0)
DENIED = seen(QueryKind.WRITE, "web-0", problem="FORBIDDEN")
EVICTED = seen(QueryKind.EVICTION, "web-0")
BY_HASH = {"selector": {"app": "web", **HASH}, "allowed": 1}
SURGES = Like(obstacle=None, keeps_node=False)
LOST_HOST = [node("b", deleted_at=at(0))]
GANG = {"app": "web", names.GANG_LABELS[0]: "all", **HASH}
HASH_SELECTOR = {"matchLabels": HASH}
AS_PEER = {"ingress": [{"from": [{"podSelector": HASH_SELECTOR}]}]}


def surge_view(objects, options):
    return build_view([ADOPTED, deployment(), objects], options)


def refused(*parts, **fields):
    return Like(obstacle=Like(*parts), **{"keeps_node": False} | fields)


def failed_surge(owners=("uid-ReplicaSet-web",), on="a", name="earlier", ended_s=HOUR):
    excluded = {on: NodeExclusion(ExclusionReason.SURGE_FAILED, "", owners)}
    return command(
        "Cancelled", name, ended_s + 600, ended_s=ended_s, nodes=(on,), excluded=excluded
    )


def restored(**fields):
    return orphaned(labels={"app": "web", names.SURGING: "command", **HASH}, **fields)


@table(
    row(
        "by default",
        Like(obstacle=None, is_default=True, is_annotated=False, is_rollout=False),
        WEB,
    ),
    row("annotated", Like(obstacle=None, is_default=False, is_annotated=True), WEB, ASKED),
    row(
        "by the setting",
        Like(obstacle=None, is_annotated=False, is_default=False),
        WEB,
        settings={"unmoor.surge": "all"},
    ),
    row("the setting declines", None, WEB, settings={"unmoor.surge": "annotated"}),
    row("no permission", None, WEB, identity={"is_surge_forbidden": True}),
    row("a pool without the mark", None, WEB, builders.node_pool()),
    row("a node that is gone", None, replica(on="gone")),
    row("released", None, OLD, ASKED),
    row("terminating", None, terminating("web-0"), ASKED),
    row("a DaemonSet", None, replica(kind="DaemonSet", annotations={names.SURGE: "true"})),
    row("scaled to zero", None, WEB, deployment(0, annotations={names.SURGE: "true"})),
    row("the pod declines", None, replica(annotations={names.SURGE: "false"}), ASKED),
    row("opted out", None, replica(annotations=OPT_OUT)),
    row("a restart outside Knative", SURGES, replica(restarts=1)),
    row("a StatefulSet", None, replica(kind="StatefulSet"), stateful_set(1)),
    row(
        "one that asks",
        refused("belongs to StatefulSet shop/web"),
        replica(kind="StatefulSet", annotations=BEST_EFFORT),
    ),
    row(
        "a bare pod that asks",
        refused("no controller"),
        replica(owners=(), annotations=BEST_EFFORT),
    ),
    row(
        "a newer Deployment of that name",
        refused("was not found"),
        replica(annotations=BEST_EFFORT),
        edit(deployment()[0], metadata={"uid": "new"}),
    ),
    row("no hash", refused("lacks the label"), replica(labels={"app": "web"}), ASKED),
    row("not ready", refused("not ready"), unready("web-0"), ASKED),
    row("not ready by default", None, unready("web-0")),
    row("it tolerates the cordon", refused("tolerates"), replica(spec=TOLERATING), ASKED),
    row(
        "a ReadWriteOnce claim",
        refused("Claim data"),
        replica(spec=mounting()),
        volume_claim(),
        ASKED,
    ),
    row("a missing claim", refused("Claim data"), replica(spec=mounting()), ASKED),
    row(
        "a ReadWriteMany claim",
        SURGES,
        replica(spec=mounting()),
        volume_claim(mode="ReadWriteMany"),
    ),
    row(
        "an inline disk",
        refused("volume disk"),
        replica(spec={"volumes": [{"name": "disk", "awsElasticBlockStore": {"volumeID": "v"}}]}),
        ASKED,
    ),
    row(
        "a shared device",
        refused("ResourceClaim gpu"),
        replica(spec={"resourceClaims": [{"name": "c", "resourceClaimName": "gpu"}]}),
        ASKED,
    ),
    row("paused", refused("paused"), replica(annotations=BEST_EFFORT), deployment(paused=True)),
    row(
        "Recreate",
        refused("forbids a second pod"),
        replica(annotations=BEST_EFFORT),
        deployment(strategy={"type": "Recreate"}),
    ),
    row("a PDB selects the hash", refused("PDB shop/web selects"), WEB, ASKED, pdb(**BY_HASH)),
    row("of other pods", SURGES, WEB, pdb(selector={"app": "api", **HASH})),
    row(
        "another owner would adopt it",
        refused("ReplicaSet shop/all selects it too"),
        WEB,
        ASKED,
        edit(replica_set(1, "all"), spec={"selector": {"matchLabels": {"app": "web"}}}),
    ),
    row(
        "or selects other pods",
        SURGES,
        WEB,
        edit(replica_set(1, "all"), spec={"selector": {"matchLabels": {"app": "api"}}}),
    ),
    row(
        "its own owner selects it",
        SURGES,
        WEB,
        edit(revision(1, "web"), spec={"selector": {"matchLabels": {"app": "web"}}}),
    ),
    row(
        "a misspelled value",
        refused('is "perhaps"', keeps_node=True),
        replica(annotations={names.SURGE: "perhaps"}),
    ),
    row(
        "a rollout",
        refused("rolling out", keeps_node=True, is_rollout=True, yields_to_max_wait=True),
        WEB,
        revision(),
    ),
    row(
        "annotated in a rollout",
        refused("rolling out", keeps_node=True, yields_to_max_wait=False),
        WEB,
        ASKED,
        revision(),
    ),
    row(
        "best effort in a rollout",
        refused("rolling out"),
        replica(annotations=BEST_EFFORT),
        revision(),
    ),
    row(
        "one of two in a rollout",
        refused("rolling out", keeps_node=True, yields_to_max_wait=True),
        WEB,
        PAIR,
        revision(),
    ),
    row("a finished rollout", SURGES, WEB, revision(0)),
    row(
        "not listed yet",
        refused("has not listed", keeps_node=True, yields_to_max_wait=False),
        WEB,
        identity={"awaits_surge_kinds": True},
    ),
    row(
        "a denied patch",
        refused("patch is denied", is_default=True, is_annotated=False),
        WEB,
        seen=DENIED,
    ),
    row(
        "an invalid one",
        refused("patch is denied"),
        WEB,
        seen=seen(QueryKind.RELEASE_DRY_RUN, "web-0", problem="INVALID"),
    ),
    row(
        "a dry run has passed since",
        SURGES,
        WEB,
        seen=seen(QueryKind.WRITE, "web-0", 5, problem="FORBIDDEN")
        | seen(QueryKind.RELEASE_DRY_RUN, "web-0", 9)
        | seen(QueryKind.RESTORE_DRY_RUN, "web-0"),
    ),
    row(
        "or just before",
        refused("patch is denied"),
        WEB,
        seen=DENIED | seen(QueryKind.RELEASE_DRY_RUN, "web-0"),
    ),
    row(
        "a throttled patch",
        SURGES,
        WEB,
        seen=seen(QueryKind.WRITE, "web-0", problem="TOO_MANY_REQUESTS"),
    ),
    row("a sibling is released", SURGES, WEB, PAIR, released("web-1")),
    row(
        "a neighbour waits for its quota",
        SURGES,
        WEB,
        PAIR,
        replica_set(2, "api", refusal=FULL_QUOTA),
        replica("api-1"),
    ),
    row(
        "a single replica must surge anyway",
        SURGES,
        WEB,
        replica_set(1, "api", refusal=FULL_QUOTA),
        terminating("api-1"),
    ),
    row("a StatefulSet of two", None, replica(kind="StatefulSet"), stateful_set(2)),
    row("a gang", None, replica(labels=GANG), deployment(2), replica("web-1", labels=GANG)),
    row(
        "a Service selects the hash",
        refused("Service shop/s"),
        WEB,
        ASKED,
        named(Service, "s", {"selector": HASH}),
    ),
    row(
        "in another namespace",
        SURGES,
        WEB,
        named(Service, "s", {"selector": HASH}, namespace="other"),
    ),
    row(
        "or another hash",
        SURGES,
        WEB,
        named(Service, "s", {"selector": {names.POD_TEMPLATE_HASH: "v2"}}),
    ),
    row(
        "a NetworkPolicy's peer",
        refused("NetworkPolicy other/p"),
        WEB,
        ASKED,
        named(NetworkPolicy, "p", AS_PEER, namespace="other"),
    ),
    row(
        "the setting leaves a pair alone",
        None,
        WEB,
        PAIR,
        builders.node_pool(),
        settings={"unmoor.surge": "all"},
    ),
    row(
        "a Service has all its labels",
        SURGES,
        WEB,
        named(Service, "s", {"selector": {"app": "web"}}),
    ),
)
def test_whether_a_pod_surges(objects, options, expected):
    assert surge_eligibility.decide(surge_view(objects, options), objects[0]) == expected


@table(
    row("a single replica", (False, True), WEB),
    row("one of two", (True, False), WEB, PAIR),
    row("annotated", (False, True), replica(annotations={names.SURGE: "true"}), PAIR),
    row("best effort", (False, False), replica(annotations=BEST_EFFORT)),
    row("best effort under a PDB", (False, True), replica(annotations=BEST_EFFORT), pdb()),
    row("a PDB allows one", (True, False), WEB, PAIR, HALF),
    row("or none", (False, True), WEB, PAIR, NO_EVICTION),
    row(
        "it needs both, and selects a third",
        (False, True),
        WEB,
        PAIR,
        pdb(min_available=2, healthy=3),
    ),
    row("it counts only one so far", (True, False), WEB, PAIR, pdb(min_available=1, healthy=1)),
    row("an obstacle", (False, False), unready("web-0"), ASKED),
)
def test_whether_a_surge_has_a_fallback_or_must_succeed(objects, options, expected):
    view, pod = surge_view(objects, options), objects[0]

    assert (
        surge_eligibility.has_fallback(view, pod),
        surge_eligibility.must_surge(view, pod),
    ) == expected


@table(
    row("no PDB", False, WEB),
    row("one more pod satisfies it", False, WEB, pdb()),
    row("one is not enough", True, WEB, ASKED, pdb(healthy=1, needed=2)),
    row(
        "its status is stale",
        True,
        WEB,
        edit(pdb(), metadata={"generation": 2}, status={"observedGeneration": 1}),
    ),
    row("it forbids evictions", True, WEB, NO_EVICTION),
    row("two PDBs", True, WEB, pdb(), pdb("second")),
    row("the pod cannot surge", True, replica(spec=TOLERATING), ASKED, pdb()),
    row("it needs both replicas", False, WEB, PAIR, pdb(min_available=2, healthy=2, needed=2)),
)
def test_whether_a_pdb_keeps_a_surge_from_starting(objects, options, expected):
    assert surge_start.awaits_pdb(surge_view(objects, options), objects[0]) == expected


@table(
    row("a ready pod", True, WEB),
    row("an unready one", True, unready("web-0")),
    row("an unbound one", True, pending("web-0")),
    row(
        "for another pool",
        False,
        pending("web-0", spec={"nodeSelector": {names.NODE_POOL: "other"}}),
    ),
    row(
        "that a taint keeps out",
        False,
        pending("web-0"),
        edit(
            ADOPTED,
            spec={"template": {"spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}}},
        ),
    ),
    row("in another pool", False, WEB, node("a", labels={names.NODE_POOL: "other"})),
    row("a finished one", False, replica(phase="Failed")),
    row("annotated", False, WEB, ASKED),
    row("by the setting", False, WEB, settings={"unmoor.surge": "all"}),
    row("opted out", False, replica(annotations=OPT_OUT)),
    row("it cannot", False, replica(spec=TOLERATING)),
    row("a PDB that it passes", True, WEB, pdb()),
    row("one that it does not", False, WEB, NO_EVICTION),
    row("a loose one", True, WEB, HALF),
    row("no permission", False, WEB, identity={"is_surge_forbidden": True}),
    row("no mark", False, WEB, builders.node_pool()),
    row(
        "a mark only for single replicas",
        False,
        WEB,
        PAIR,
        builders.node_pool(annotations={names.SURGE_SINGLE_REPLICAS: "true"}),
    ),
)
def test_which_pods_surge_only_because_of_their_pool(objects, options, expected):
    view = surge_view(objects, options)

    assert any(surge_eligibility.list_surging_by_default(view, "default")) == expected
    assert not any(surge_eligibility.list_surging_by_default(view, "missing"))


def progressing(status, since_s):
    condition = {"type": "Progressing", "status": status, "lastTransitionTime": ago(since_s)}
    return edit(deployment()[0], status={"conditions": [condition]})


NEXT = revision(2, creation_timestamp=ago(900))


@table(
    row("no rollout", False, WEB, progressing("False", 60)),
    row("its pod is starting", False, WEB, NEXT, unready("next-1"), progressing("True", HOUR)),
    row("its pod crashes", True, WEB, NEXT, crashing("next-1")),
    row("while another starts", False, WEB, NEXT, crashing("next-1"), unready("next-2")),
    row("it has missed its deadline", True, WEB, NEXT, unready("next-1"), progressing("False", 60)),
    row(
        "and an old pod has moved since",
        True,
        WEB,
        NEXT,
        unready("next-1"),
        progressing("True", 60),
    ),
    row(
        "and a new pod is ready since",
        False,
        WEB,
        NEXT,
        replica("next-1", 30),
        progressing("True", 60),
    ),
    row(
        "it follows one that had stalled",
        False,
        WEB,
        NEXT,
        unready("next-1"),
        progressing("True", 900),
    ),
)
def test_whether_a_rollout_has_stalled(objects, options, expected):
    assert deployments.has_stalled_rollout(surge_view(objects, options), WEB) == expected


@table(
    row("nothing is in the way", False, WEB),
    row("a rollout", True, WEB, revision()),
    row(
        "only annotated pods surge", False, WEB, revision(), settings={"unmoor.surge": "annotated"}
    ),
    row("it declines", False, replica(annotations={names.SURGE: "false"}), revision()),
    row("a misspelled value", True, replica(annotations={names.SURGE: "perhaps"})),
    row("a StatefulSet", False, replica(kind="StatefulSet"), stateful_set()),
)
def test_whether_a_surge_may_keep_a_node(objects, options, expected):
    assert surge_eligibility.may_keep_node(surge_view(objects, options), objects[0]) == expected


@pytest.mark.parametrize(
    ("kind", "message", "remedy"),
    [
        (ProblemKind.TOO_MANY_REQUESTS, "slow down", "check the admission webhooks"),
        (ProblemKind.FORBIDDEN, "cannot patch resource", "surge.enabled=true"),
        (ProblemKind.FORBIDDEN, "cannot set an ownerRef", "surge.enabled=true"),
        (ProblemKind.INVALID, f"unmoor may set {names.SURGE_SINCE}", "upgrade the chart"),
        (
            ProblemKind.INVALID,
            f"unmoor may set {names.SURGE_SINCE}, {names.SURGE_DELETION_COST}",
            "mutating webhook",
        ),
        (ProblemKind.INVALID, "pod updates may not change fields", "mutating webhook"),
        (ProblemKind.FORBIDDEN, "labels are required", "exempt unmoor"),
    ],
)
def test_the_remedy_for_a_rejected_patch(kind, message, remedy):
    assert surge_rejections.describe_rejection(Problem(kind, message)) == Like(message, remedy)


@table(
    row("a single replica", None, WEB),
    row("maxSurge", 2, WEB, deployment(3, strategy={"rollingUpdate": {"maxSurge": 2}})),
    row("maxUnavailable", 3, WEB, deployment(12, strategy={"rollingUpdate": {"maxSurge": 2}})),
    row("a StatefulSet", 1, replica(kind="StatefulSet"), stateful_set(8)),
    row(
        "a surge that cannot start",
        1,
        replica(spec=TOLERATING),
        deployment(3, strategy={"rollingUpdate": {"maxSurge": 2}}),
    ),
)
def test_how_many_pods_move_at_once(objects, options, expected):
    assert batches.get_batch_size(surge_view(objects, options), objects[0]) == expected


@table(
    row("yet to start", True, WEB),
    row("running", True, OLD, unready()),
    row("replaced", False, OLD, replica("web-1")),
    row("evicted", False, released(gone_by=at(5))),
    row("protected", False, replica(annotations=PROTECTED)),
    row("held by a PDB", False, WEB, NO_EVICTION),
    row("it cannot surge", False, replica(spec=TOLERATING), ASKED),
    row("it waits for a rollout", True, WEB, revision()),
    row("it has a fallback", True, WEB, PAIR),
)
def test_whether_a_surge_is_open(objects, options, expected):
    view = surge_view(objects, options)

    assert bool(surge_start.list_open(view, view.node("a"), moment())) == expected


@table(
    row("never", False, WEB, PAIR),
    row("on its node", True, WEB, PAIR, failed_surge()),
    row("on another node", True, WEB, PAIR, failed_surge(on="b")),
    row("before this pod existed", False, replica(age_s=60), PAIR, failed_surge()),
    row("another workload has", False, WEB, PAIR, failed_surge(("other",))),
    row("as this pod was created", True, replica(age_s=HOUR), PAIR, failed_surge()),
    row(
        "in a command that still runs",
        True,
        WEB,
        PAIR,
        edit(failed_surge(), status={"finishedAt": None}),
    ),
)
def test_whether_a_surge_has_failed_before(objects, options, expected):
    assert bool(surge.list_failures(surge_view(objects, options), objects[0])) == expected


def available(ready, of_which):
    status = {"readyReplicas": ready, "availableReplicas": of_which}
    return [deployment(minReadySeconds=60), revision(1, "web", status=status)]


@table(
    row("no new pod", False, OLD),
    row("a ready one", True, OLD, replica("web-1")),
    row("a starting one", False, OLD, unready()),
    row("a terminating one", False, OLD, terminating()),
    row("a finished one", False, OLD, replica("web-1", phase="Succeeded")),
    row("an evicted one", False, OLD, replica("web-1"), seen=seen(QueryKind.EVICTION, "web-1")),
    row("on a node that is gone", False, OLD, replica("web-1", on="gone")),
    row("on an unreachable node", False, OLD, replica("web-1"), host("b", "Unknown")),
    row("on a deleted node", False, OLD, replica("web-1"), LOST_HOST),
    row("which a command drains", True, OLD, replica("web-1"), draining("b", deleted_at=at(0))),
    row(
        "which another controller has yet to drain",
        True,
        OLD,
        replica("web-1"),
        node("b", deleted_at=at(0), is_ours=False),
    ),
    row(
        "or is draining",
        False,
        OLD,
        replica("web-1"),
        host("b", "True", OLD_S, names.KARPENTER_DISRUPTED, deleted_at=at(0), is_ours=False),
    ),
    row(
        "on an interrupted node",
        False,
        OLD,
        replica("web-1"),
        builders.node_claim("m-b", node_name="b", annotations={names.INTERRUPTED: "spot"}),
    ),
    row("available", True, OLD, replica("web-1"), available(1, 1)),
    row("not for minReadySeconds", False, OLD, replica("web-1"), available(1, 0)),
    row("the status counts the old pod", False, OLD, replica("web-1"), available(2, 1)),
    row("the status lags", False, OLD, replica("web-1"), available(0, 0)),
    row("its ReplicaSet is scaled down", False, OLD, replica("web-1"), revision(0, "web")),
    row("scaled to zero", True, OLD, deployment(0)),
    row(
        "its Deployment is being deleted",
        True,
        OLD,
        edit(deployment()[0], metadata={"deletionTimestamp": at(0)}),
    ),
    row("its ReplicaSet is orphaned", False, OLD, deployment(0), replica_set(1)),
    row(
        "its Deployment is about to orphan it",
        False,
        OLD,
        edit(deployment()[0], metadata={"deletionTimestamp": at(0), "finalizers": ["orphan"]}),
    ),
    row("it is orphaned and waits", False, released(owners=()), unready()),
    row(
        "it is orphaned and replaced",
        True,
        released(owners=()),
        replica("web-1", 30),
        revision(1, "web", status={"readyReplicas": 1, "availableReplicas": 1}),
    ),
    row("one of two", False, OLD, PAIR),
    row(
        "the other was unready before",
        True,
        released(annotations={names.SURGE_REPLICAS: "1"}),
        PAIR,
    ),
    row(
        "scaled down since",
        True,
        released(annotations={names.SURGE_REPLICAS: "2"}),
        replica("web-1"),
    ),
    row("none was ready", False, released(annotations={names.SURGE_REPLICAS: "0"})),
    row("a pod that was released later", True, OLD, PAIR, released("web-2", 30)),
    row("or earlier", False, OLD, PAIR, released("web-2", 90)),
    row("which is not ready", False, OLD, PAIR, released("web-2", 30, is_ready=False)),
    row("which is being restored", False, OLD, PAIR, restored(name="web-2", since_s=30)),
    row(
        "its Deployment is not listed",
        True,
        OLD,
        replica("web-1"),
        edit(deployment()[0], metadata={"uid": "new"}),
        available(1, 1)[1],
    ),
    row(
        "then only its status counts",
        False,
        OLD,
        replica("web-1"),
        edit(deployment()[0], metadata={"uid": "new"}),
    ),
)
def test_whether_a_released_pod_is_replaced(objects, options, expected):
    assert surge.is_replaced(surge_view(objects, options), objects[0]) == expected


@table(
    row("its own", "web", OLD, revision()),
    row("one that is being deleted", None, OLD, revision(1, "web", deletion_timestamp=at(0))),
    row("an orphan", "web", OLD, replica_set()),
    row(
        "in another namespace",
        None,
        OLD,
        replica_set(labels={}),
        replica_set(namespace="other", uid="other"),
    ),
    row("no recorded hash", None, edit(OLD, metadata={"annotations": {}}), replica_set(labels={})),
)
def test_the_replica_set_that_would_adopt_a_released_pod(objects, options, expected):
    adopter = surge.find_adopter(surge_view(objects, options), objects[0])

    assert (adopter and adopter.name) == expected


def throttled(age_s=0):
    return seen(QueryKind.WRITE, "web-0", age_s, problem="TOO_MANY_REQUESTS")


LATE = released(since_s=HOUR)
NOT_CREATED = Like("cannot be created")
WEBHOOK, QUOTA = deployment(refusal="denied"), deployment(refusal=FULL_QUOTA)


@table(
    row("yet to start", None, WEB),
    row("no surge", None, replica(annotations={names.SURGE: "false"})),
    row("a misspelled value", Like("perhaps"), replica(annotations={names.SURGE: "perhaps"})),
    row("it is evicted instead", None, replica(spec=TOLERATING), ASKED, seen=DENIED),
    row("a denied patch", Like("cannot be released"), WEB, ASKED, seen=DENIED),
    row(
        "half a minute ago",
        None,
        WEB,
        ASKED,
        seen=seen(QueryKind.WRITE, "web-0", 30, problem="FORBIDDEN"),
    ),
    row("a throttled one", None, WEB, ASKED, seen=throttled()),
    row(
        "until the timeout", Like("cannot be released"), WEB, ASKED, seen=throttled(), started_s=600
    ),
    row("an old rollout in a new drain", None, WEB, revision(), crashing("next-1")),
    row(
        "in an old drain",
        Like("rolling out"),
        WEB,
        revision(),
        crashing("next-1"),
        unready("next-2"),
        started_s=600,
    ),
    row(
        "before any drain",
        Like("rolling out"),
        WEB,
        revision(),
        unready("next-1", HOUR),
        started_s=None,
    ),
    row(
        "a newer revision",
        None,
        WEB,
        revision(),
        crashing("next-1"),
        revision(1, "last"),
        unready("last-1"),
        started_s=600,
    ),
    row(
        "a rollback without pods", None, WEB, revision(creation_timestamp=ago(HOUR)), started_s=600
    ),
    row(
        "that cannot create any",
        Like("rolling out"),
        WEB,
        revision(creation_timestamp=ago(HOUR), refusal="no"),
        started_s=600,
    ),
    row("running", None, OLD, crashing(age_s=30)),
    row("replaced", None, LATE, replica("web-1")),
    row("and evicted", None, LATE, replica("web-1"), seen=EVICTED),
    row(
        "but its eviction is refused",
        Like("still refused"),
        LATE,
        replica("web-1"),
        seen=seen(QueryKind.EVICTION, "web-0", problem="FORBIDDEN"),
    ),
    row("a webhook restarts", None, released(since_s=59), WEBHOOK),
    row("it keeps refusing", NOT_CREATED, released(since_s=60), WEBHOOK),
    row("best effort", None, released(annotations=BEST_EFFORT), WEBHOOK),
    row("its node is deleted", NOT_CREATED, OLD, WEBHOOK, node("a", deleted_at=at(0))),
    row("its node is gone", NOT_CREATED, released(on="gone"), WEBHOOK),
    row("a quota for a moment", None, released(since_s=59), QUOTA),
    row("for longer", NOT_CREATED, released(since_s=60), QUOTA),
    row("with a fallback", None, OLD, replica("web-1"), deployment(2, refusal=FULL_QUOTA)),
    row("a neighbour terminates", None, OLD, QUOTA, terminating("api-1")),
    row("in another namespace", NOT_CREATED, OLD, QUOTA, terminating("api-1", namespace="other")),
    row("a neighbour has just been replaced", None, OLD, QUOTA, replica("api-1", 70, since_s=50)),
    row("long ago", NOT_CREATED, OLD, QUOTA, replica("api-1", 220, since_s=200)),
    row(
        "its grace period outlasts the timeout",
        NOT_CREATED,
        OLD,
        QUOTA,
        replica("api-1", HOUR, spec={"terminationGracePeriodSeconds": 604800}),
    ),
    row("a neighbour has failed", NOT_CREATED, OLD, QUOTA, unready("api-1", HOUR)),
    row(
        "a neighbour's surge has its pod",
        None,
        OLD,
        QUOTA,
        deployment(1, "api"),
        released("api-0"),
        unready("api-1"),
    ),
    row(
        "but for six minutes",
        NOT_CREATED,
        released(since_s=360),
        QUOTA,
        deployment(1, "api"),
        released("api-0"),
        unready("api-1"),
    ),
    row("no pod at all", Like("did not become available within 10m"), LATE),
    row(
        "an old revision was refused",
        Like("did not become available"),
        LATE,
        revision(0, refusal="no"),
    ),
    row(
        "a refusal has ended",
        Like("did not become available"),
        LATE,
        revision(1, "web", status={"conditions": [{"type": "ReplicaFailure", "status": "False"}]}),
    ),
    row("no node", Like("web-1 was not scheduled within 10m"), LATE, pending()),
    row(
        "the newest pod",
        Like("web-2 was not scheduled"),
        LATE,
        crashing(),
        pending("web-2", 60),
        replica("web-3", 9, on="gone", phase="Failed"),
    ),
    row(
        "a serving pod is not late",
        Like("web-1 was not"),
        LATE,
        deployment(2),
        pending(),
        replica("web-2", 9),
    ),
    row("a draining node", Like("must finish its drain"), LATE, replica("web-1"), LOST_HOST),
    row(
        "a rollout",
        Like("of a rollout"),
        LATE,
        revision(0, "web"),
        revision(),
        crashing("next-1", labels={names.POD_TEMPLATE_HASH: "next"}),
    ),
    row(
        "a stalled rollout is not blamed",
        Like("pod web-1 was not scheduled"),
        LATE,
        pending(),
        revision(),
        crashing("next-1", 30, labels={names.POD_TEMPLATE_HASH: "next"}),
    ),
    row("an error", Like("is in CrashLoopBackOff"), LATE, crashing()),
    row("no error", Like("within 20m (extended", "lock"), LATE, unready()),
    row(
        "one of two has an error",
        Like("within 10m"),
        LATE,
        deployment(2),
        crashing(),
        unready("web-2"),
    ),
    row(
        "an older pod has one",
        Like("within 20m"),
        released(since_s=HOUR, annotations={names.SURGE_REPLICAS: "1"}),
        deployment(2),
        crashing(),
        unready("web-2"),
    ),
    row(
        "a slow workload",
        Like("within 1h30m (its running"),
        released(since_s=2 * HOUR, status={"startTime": ago(OLD_S + HOUR)}),
        unready(),
    ),
    row("minReadySeconds", None, released(since_s=659), crashing(), deployment(minReadySeconds=60)),
)
def test_why_a_surge_has_failed(objects, options, expected):
    view, started = surge_view(objects, options), ago(options.get("started_s", 60))

    assert surge_failure.find_failure(view, objects[0], moment(), started) == expected


@pytest.mark.parametrize(("since_s", "expected"), [(664, False), (665, True)])
def test_a_margin_and_min_ready_seconds_add_to_the_timeout(since_s, expected):
    pod = released(since_s=since_s)
    view = surge_view([pod, deployment(minReadySeconds=60)], {})

    assert surge_timeout.has_timed_out(view, pod, moment(), 5) == expected
    assert surge_timeout.is_late(view, pod, moment(), 5) == expected


@table(
    row("a starting pod", None, unready()),
    row("a failing one", Like("but pod shop/web-1 is in CrashLoopBackOff"), crashing()),
    row("one of two", Like("web-2 is in"), deployment(2), unready(age_s=60), crashing("web-2", 30)),
    row("it is not needed", None, crashing(), replica("web-2")),
)
def test_the_problem_of_a_running_surge(objects, options, expected):
    assert (
        surge_failure.describe_problem(surge_view([OLD, objects], options), OLD, moment())
        == expected
    )


def test_the_remedy_names_a_pdb_only_if_it_would_refuse_the_eviction():
    free, held = surge_view([WEB], {}), surge_view([WEB, pdb()], {})

    assert surge_failure.describe_remedy(free, WEB) == Like("deployment/web", without="PDB")
    assert surge_failure.describe_remedy(held, WEB) == Like("relax its PDB")
    assert surge_failure.describe_remedy(build_view([WEB]), WEB) == Like("pod/web-0")


CLOSED = edit(pdb(min_available=None, max_unavailable=1), status={"expectedPods": 0})


EXHAUSTED = edit(HALF, status={"disruptionsAllowed": 0, "expectedPods": 2})


@table(
    row("it does not count the pod", False, orphaned(since_s=HOUR), CLOSED),
    row("it counts it", True, LATE, edit(CLOSED, status={"expectedPods": 1})),
    row(
        "its status is from before the adoption",
        False,
        replica(labels={"app": "web", names.SURGING: "command", **HASH}),
        CLOSED,
    ),
    row("no PDB", False, LATE),
    row("it needs every pod", True, WEB, NO_EVICTION),
    row("it may allow one later", False, WEB, EXHAUSTED),
    row("during the surge", False, OLD, EXHAUSTED),
    row("the eviction was accepted", False, WEB, NO_EVICTION, seen=EVICTED),
    row(
        "which the PDB shows",
        False,
        WEB,
        edit(NO_EVICTION, status={"disruptedPods": {"web-0": at(0)}}),
    ),
    row("after its timeout", True, LATE, EXHAUSTED),
)
def test_whether_a_pdb_holds_the_pod(objects, options, expected):
    assert surge_pdbs.is_held_by_pdb(surge_view(objects, options), objects[0], moment()) == expected


REFUSED = deployment(refusal=FULL_QUOTA)


@table(
    row("its ReplicaSet is refused a pod", True, LATE, REFUSED),
    row("after a release by 0.9.0", True, orphaned(since_s=HOUR), REFUSED),
    row("its ReplicaSet is only slow", False, LATE),
    row("a new pod exists", False, LATE, REFUSED, crashing()),
    row("it is restored already", False, restored(), REFUSED),
    row("it cannot be restored", False, LATE, REFUSED, seen=DENIED),
    row("or not at once", True, OLD, REFUSED, seen=throttled()),
    row("it is not released", False, WEB, REFUSED),
)
def test_whether_a_pod_is_restored_before_its_eviction(objects, options, expected):
    view = surge_view(objects, options)

    assert surge_undo.must_restore_before_eviction(view, objects[0], moment()) == expected


def test_a_pod_that_has_only_its_label_back_is_still_restored():
    """Its ReplicaSet does not adopt it while the Deployment is its controller."""
    pod = released(labels={"app": "web", names.SURGING: "command", **HASH})

    step = surge_undo.decide(surge_view([pod], {}), pod, moment())

    assert step.action is surge_undo.UndoAction.RESTORE


@table(
    row("the first", True),
    row("one in this step", False, releasing=1),
    row("one before", False, released("web-1")),
    row("which is evicted", True, released("web-1", gone_by=at(5))),
    row("another drain releases one", False, seen=seen(QueryKind.RELEASE_IN_FLIGHT, "web-1", 29)),
    row("or never sent the patch", True, seen=seen(QueryKind.RELEASE_IN_FLIGHT, "web-1", 30)),
    row(
        "an earlier node of the command",
        True,
        [node("a", disruption="now"), node("b", disruption="now")],
        command(nodes=("b", "a")),
    ),
    row("its node is gone", True, replica(on="gone")),
)
def test_max_surge_limits_the_released_pods(objects, options, expected):
    view = surge_view([WEB, PAIR, objects], options)
    [pod] = [pod for pod in view.pods_owned_by("uid-ReplicaSet-web") if pod.name == "web-0"]

    releasing = [pod] * options.get("releasing", 0)

    assert surge_start.may_release(view, pod, releasing, moment()) == expected


@table(
    row("by default", True, WEB),
    row("annotated", False, WEB, ASKED),
    row("best effort", True, replica(annotations=BEST_EFFORT)),
    row("a PDB needs the pod", False, WEB, pdb()),
    row("a terminationGracePeriod", True, WEB, ASKED, pdb(), claim_with_period()),
)
def test_whether_the_wait_for_a_surge_ends(objects, options, expected):
    view = surge_view(objects, options)

    assert surge_pdbs.has_deadline(view, view.node("a"), objects[0]) == expected


@table(
    row("one pod would surge", True, WEB, replica("db-0")),
    row("one is released", True, OLD, replica("db-0")),
    row("none", False, replica("db-0")),
)
def test_whether_a_node_has_a_surge(objects, options, expected):
    assert surge_start.is_requested_on(surge_view(objects, options), "a") == expected


@table(
    row("it surges", False, WEB),
    row("it cannot", True, replica(spec=TOLERATING)),
    row("it is down already", False, unready("web-0")),
    row("it has a sibling", False, replica(spec=TOLERATING), PAIR),
)
def test_whether_a_drain_takes_a_workload_down(objects, options, expected):
    assert batches.goes_down(surge_view(objects, options), objects[0]) == expected


def undone(action, cause=None):
    return Like(action=surge_undo.UndoAction[action], **({"cause": Like(cause)} if cause else {}))


MARKED = replica(labels={names.SURGING: "command", **HASH})
SUCCESSOR = replica("web-1", 30)
NEXT_PODS = [replica(f"next-{index}") for index in (1, 2)]


@table(
    row("its marks are left", undone("REMOVE_MARKS"), MARKED),
    row("which cannot be removed", undone("KEEP", "cannot be removed"), MARKED, seen=DENIED),
    row("no hash was recorded", undone("REMOVE_MARKS"), edit(OLD, metadata={"annotations": {}})),
    row(
        "it has finished",
        undone("EVICT", "has finished"),
        released(phase="Failed", is_ready=False, annotations=PROTECTED),
    ),
    row(
        "it is unready and has no ReplicaSet",
        undone("EVICT", "was deleted"),
        released(is_ready=False),
        revision(1, "web", deletion_timestamp=at(0)),
    ),
    row("scaled to zero", undone("EVICT", "would delete it"), OLD, deployment(0)),
    row("under a PDB", undone("RESTORE"), OLD, deployment(0), pdb()),
    row("it is replaced", undone("EVICT", "available without it"), OLD, SUCCESSOR),
    row("but a PDB refuses", undone("MARK_SURPLUS"), OLD, SUCCESSOR, pdb()),
    row(
        "but its node is protected",
        undone("MARK_SURPLUS"),
        OLD,
        SUCCESSOR,
        host("a", annotations=PROTECTED),
    ),
    *(
        row(
            f"its eviction has failed with {problem} in a surge of {since_s}s",
            undone(action),
            released(since_s=since_s),
            SUCCESSOR,
            seen=seen(QueryKind.EVICTION, "web-0", problem=problem),
        )
        for problem, since_s, action in [
            ("FORBIDDEN", 60, "MARK_SURPLUS"),
            ("FAILED", 60, "EVICT"),
            ("FAILED", 700, "MARK_SURPLUS"),
        ]
    ),
    row(
        "it may have been restored already",
        undone("MARK_SURPLUS"),
        OLD,
        SUCCESSOR,
        seen=seen(QueryKind.WRITE, "web-0", problem="FAILED"),
    ),
    row(
        "a rollout has the other pods",
        undone("MARK_SURPLUS"),
        released(annotations=PROTECTED),
        replica("web-1", 30),
        deployment(3),
        revision(1, "web"),
        revision(2),
        NEXT_PODS,
    ),
    row(
        "or lacks one",
        undone("EVICT", "scaled down"),
        OLD,
        replica("web-1", 30),
        replica("web-2", 30),
        deployment(3),
        revision(1, "web"),
        revision(2),
        NEXT_PODS[0],
        released("web-3", 9, annotations={names.SURGE_HASH: "v0"}),
    ),
)
def test_the_next_step_of_an_undo(objects, options, expected):
    assert surge_undo.decide(surge_view(objects, options), objects[0], moment()) == expected
