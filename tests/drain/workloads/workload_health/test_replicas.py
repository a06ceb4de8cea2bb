"""The workload of a pod, its replicas and its shared volumes."""

from tests.support import builders
from tests.support.policy.tables import (
    FULL_QUOTA,
    OLD_S,
    OPT_OUT,
    affinity,
    ago,
    build_view,
    deployment,
    edit,
    flapping,
    host,
    mounting,
    named,
    replica,
    replica_set,
    revision,
    row,
    stateful_set,
    table,
    terminating,
    unready,
    volume_claim,
)
from unmoor.drain.facts import last_replica
from unmoor.drain.workloads import workload_health
from unmoor.model import names
from unmoor.model.argo_rollout import Rollout

WEB, ARGO = replica(), builders.owner("Rollout", "app")
PAIR = [WEB, replica("web-1"), replica_set(2)]
SHIFTED = host("b", "True", OLD_S, names.ZONAL_SHIFT, labels={names.ZONE: "z2"})
DECLARED = {names.DESIRED_REPLICAS[0]: "4"}
DATA = mounting()
SHARING = [replica(spec=DATA), replica("api-0", spec=DATA)]


@table(
    row("a ReplicaSet", ("ReplicaSet shop/web", 2), PAIR),
    row("a StatefulSet", ("StatefulSet shop/web", 3), replica(kind="StatefulSet"), stateful_set(3)),
    row("all revisions", ("Deployment shop/web", 3), WEB, deployment(2), revision()),
    row("an unknown owner", ("ReplicaSet shop/web", None), WEB),
    row("a Job", None, replica(kind="Job")),
    row("a DaemonSet", None, replica(kind="DaemonSet")),
    row("a bare pod", None, replica(owners=())),
    row("opted out", None, replica(annotations=OPT_OUT)),
    row("an Argo revision", ("ReplicaSet shop/web", 2), WEB, replica_set(2, parent=ARGO)),
    row(
        "a canary",
        ("Rollout shop/app", 4),
        WEB,
        replica_set(1, parent=ARGO),
        replica_set(3, "next", parent=ARGO),
    ),
    row("a single pod", ("ReplicaSet shop/web", 1), WEB, replica_set(1)),
    row(
        "a namesake of another kind",
        ("StatefulSet shop/web", 1),
        replica(kind="StatefulSet"),
        stateful_set(1),
        replica_set(1, parent=ARGO),
    ),
)
def test_the_protected_workload_of_a_pod(objects, options, expected):
    workload = last_replica.get_protected_workload(build_view(objects, options), objects[0])

    assert (workload and (str(workload), workload.replicas)) == expected


@table(
    row("all replicas", True, PAIR),
    row("a bare pod", True, replica(owners=())),
    row("a missing pod", False, WEB, replica_set(2)),
    row("an unready pod", False, PAIR, unready()),
    row("a pod that restarts", False, PAIR, flapping()),
    row("a shifted zone", False, PAIR, SHIFTED),
    row("a failed node", False, PAIR, host("b", "False")),
    row("without its pods", True, PAIR, host("c", "False")),
    row(
        "its image cannot be pulled",
        False,
        PAIR,
        replica(
            "api-1", error="ErrImagePull", spec={"containers": [{"name": "main", "image": "web:1"}]}
        ),
    ),
    row("another image", True, PAIR, replica("api-1", error="ErrImagePull")),
    row("two pods of an unknown owner", True, WEB, replica("web-1")),
    row("one such pod", False, WEB),
    row("a single replica", True, WEB, deployment()),
    row("without a Deployment", True, WEB, replica_set()),
    row("in a rollout", False, WEB, deployment(), revision()),
    row("two in a rollout", True, PAIR, deployment(2), revision()),
    row(
        "beside a full quota", False, WEB, replica_set(), replica_set(1, "api", refusal=FULL_QUOTA)
    ),
    row("two beside it", True, PAIR, replica_set(1, "api", refusal=FULL_QUOTA)),
)
def test_whether_an_owner_is_complete(objects, options, expected):
    assert workload_health.is_complete(build_view(objects, options), objects[0]) == expected


@table(
    row("both", 2),
    row("an unready pod", 1, unready()),
    row("a terminating pod", 1, terminating(), host("c", "False")),
    row("a shifted zone", 1, SHIFTED),
    row("an unreachable node", 1, host("b", "Unknown")),
    row("a NotReady node", 2, host("b", "False")),
)
def test_the_count_of_serving_replicas(objects, options, expected):
    view = build_view([PAIR, objects], options)

    assert workload_health.get_workload(view, WEB).count_serving(view) == expected


@table(
    row("no parent", 2, replica_set(2)),
    row("no ReplicaSet", 0),
    row("its Deployment", 3, deployment(3), revision(1, "web")),
    row(
        "a newer Deployment of that name",
        1,
        revision(1, "web"),
        edit(deployment(3)[0], metadata={"uid": "new"}),
    ),
    row("an annotation", 4, revision(1, "web", annotations=DECLARED)),
    row("the largest revision", 2, revision(1, "web"), revision(2)),
)
def test_the_desired_replicas(objects, options, expected):
    assert workload_health.get_workload(build_view(objects, options), WEB).desired == expected


@table(
    row("nothing", False, WEB, deployment()),
    row("its Deployment", True, WEB, deployment(annotations=OPT_OUT)),
    row(
        "the pod overrides it",
        False,
        replica(annotations={names.WORKLOAD_PROTECTION: "true"}),
        deployment(annotations=OPT_OUT),
    ),
    row("its ReplicaSet", True, WEB, replica_set(annotations=OPT_OUT)),
    row("an earlier one of that name", False, WEB, replica_set(annotations=OPT_OUT, uid="old")),
    row(
        "its Rollout",
        True,
        WEB,
        replica_set(parent=ARGO),
        named(Rollout, "app", annotations=OPT_OUT),
    ),
    row(
        "or its revision",
        True,
        WEB,
        replica_set(parent=ARGO, annotations=OPT_OUT),
        named(Rollout, "app"),
    ),
    row("a stale copy", False, WEB, deployment(), revision(1, "web", annotations=OPT_OUT)),
    row(
        "the newest revision",
        True,
        WEB,
        revision(1, "web", creation_timestamp=ago(99)),
        revision(annotations=OPT_OUT, creation_timestamp=ago(9)),
    ),
    row(
        "unless it is scaled down",
        False,
        WEB,
        revision(1, "web", creation_timestamp=ago(99)),
        revision(0, annotations=OPT_OUT, creation_timestamp=ago(9)),
    ),
    row(
        "an operator's StatefulSet",
        True,
        replica(kind="StatefulSet"),
        edit(
            stateful_set(),
            metadata={
                "annotations": OPT_OUT,
                "ownerReferences": [
                    {
                        "kind": "Deployment",
                        "name": "web",
                        "uid": "uid-Deployment-web",
                        "controller": True,
                    }
                ],
            },
        ),
        deployment(),
    ),
)
def test_which_annotation_opts_a_pod_out(objects, options, expected):
    assert workload_health.is_opted_out(build_view(objects, options), objects[0]) == expected


def test_the_remedy_names_the_pods_if_their_owner_is_not_read():
    assert "the workload with" in workload_health.describe_opt_out(WEB)
    assert "the workload's pods" in workload_health.describe_opt_out(replica(kind="CloneSet"))
    assert "the workload's pods" in workload_health.describe_opt_out(replica(owners=()))


@table(
    row("two workloads", [False], SHARING),
    row("two claims", [], SHARING, replica("api-0", spec=mounting("own")), volume_claim("own")),
    row("ReadWriteMany", [], SHARING, volume_claim(mode="ReadWriteMany")),
    row("one terminates", [], SHARING, terminating("api-0", spec=DATA)),
    row("one has finished", [], SHARING, replica("api-0", spec=DATA, phase="Succeeded")),
    row("one is a DaemonSet's", [], SHARING, replica("api-0", spec=DATA, kind="DaemonSet")),
    row("one is bare", [], SHARING, replica("api-0", spec=DATA, owners=())),
    row("it works on two nodes", [], SHARING, replica("web-1", spec=DATA)),
    row(
        "but not for this pod",
        [False],
        SHARING,
        unready("web-0", spec=DATA),
        replica("web-1", spec=DATA),
    ),
    row("it fails on the other node", [False], SHARING, unready(spec=DATA)),
    row("the other node has its own", [False], SHARING, replica("web-1")),
    row("one follows the other", [True], SHARING, replica("api-0", spec=DATA | affinity())),
    row(
        "only to its zone", [False], SHARING, replica("api-0", spec=DATA | affinity(key=names.ZONE))
    ),
    row("or follows a third", [False], SHARING, replica("api-0", spec=DATA | affinity(app="db"))),
    row(
        "or avoids a third",
        [False],
        SHARING,
        replica("api-0", spec=DATA | affinity("podAntiAffinity", app="db")),
    ),
)
def test_whether_the_pods_of_a_shared_volume_move_together(objects, options, expected):
    shared = workload_health.list_shared_volumes(
        build_view([volume_claim(), objects], options), "a"
    )

    assert [volume.moves_together for volume in shared] == expected


@table(
    row("no other replica", None),
    row("all on one node", "data", replica("web-1", on="a", spec=DATA)),
    row("one cannot start elsewhere", "data", unready(spec=DATA)),
    row("one serves elsewhere", None, replica("web-1", spec=DATA), unready("web-2", spec=DATA)),
    row("one does not need it", None, unready(spec=DATA), unready("web-2")),
    row("one has finished", None, unready(spec=DATA, phase="Failed")),
)
def test_the_claim_that_all_replicas_share(objects, options, expected):
    view = build_view([SHARING[0], volume_claim(), objects], options)
    workload = workload_health.get_workload(view, SHARING[0])

    assert workload_health.find_claim_of_all_replicas(view, SHARING[0], workload) == expected
