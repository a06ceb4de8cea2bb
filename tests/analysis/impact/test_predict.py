"""What drains do to a workload, with and without the webhook.

tests/promise/impact.py compares the same predictions with drains that are carried out.
"""

import pytest

from tests.support.builders import make_view, moment, node, node_pool, owner, pdb, pod
from tests.support.policy.tables import (
    OPT_OUT,
    TOLERATING,
    affinity,
    crashing,
    deployment,
    edit,
    flatten,
    named,
    released,
    replica,
    revision,
    row,
    spreading,
    stateful_set,
    table,
    unready,
)
from unmoor.analysis.impact.predict import predict
from unmoor.analysis.impact.schema import Scope
from unmoor.model import kinds, names
from unmoor.model.config import settings as config
from unmoor.model.core.meta import with_meta
from unmoor.model.core.workload import Job

PINNED = {"nodeSelector": {names.HOSTNAME: "a"}}
APART = affinity("podAntiAffinity")
ONE_PER_ZONE = affinity("podAntiAffinity", names.ZONE)
ONE_AT_A_TIME = {"min_available": None, "max_unavailable": 1, "allowed": 1}


def host(name, zone="z1", **fields):
    """Return a node that no pool manages."""
    labels = {names.HOSTNAME: name, names.ZONE: zone}
    return with_meta(node(name, **fields), labels=labels)


def web(on, *, spec=None, **deployment_fields):
    """Return a Deployment with one pod for each letter, which names its node."""
    pods = [replica(f"web-{i}", on=name, spec=spec) for i, name in enumerate(on)]
    return [deployment(len(on), **deployment_fields), pods]


def members(on, spec=None):
    pods = [
        replica(f"web-{i}", on=name, kind="StatefulSet", spec=spec) for i, name in enumerate(on)
    ]
    return [stateful_set(len(on)), pods]


def job(**spec):
    return [named(Job, "web", spec), replica(kind="Job")]


def run(objects, nodes="a", settings=None, **scope):
    latest = {(type(o), o.key): o for o in flatten([host("a"), host("b"), objects])}
    view = make_view(*latest.values(), settings=config.read(settings or {}, config.DEFAULTS)[0])
    return predict(view, moment(), Scope(tuple(nodes), **scope))


def describe(outcome):
    return " ".join((str(outcome.fewest_ready), *(problem.harm for problem in outcome.problems)))


SLOW_SET = edit(revision(1, "web"), spec={"minReadySeconds": 2**30})
NO_ROOM = host("b", is_cordoned=True)
IN_POOL = [node("a"), node("b", is_cordoned=True)]
FULL_POOL = edit(node_pool(), spec={"limits": {"cpu": "1"}})
LEFT_OUT = named(kinds.NAMESPACES.type, "shop", namespace="", labels={names.WEBHOOK: "false"})
STARTING_SURGE = [deployment(), released(), unready()]
ABANDONED_SURGE = [deployment(), released(), replica("web-1")]
OPTED_OUT_NODE = host("a", annotations={names.WEBHOOK: "false"})


@table(
    row("one replica", ("0 down", "1"), web("a")),
    row("all replicas on the node", ("0 down", "3"), web("aaa")),
    row("half of the replicas", ("2 degraded", "3"), web("aabb")),
    row("within maxUnavailable", ("3", "3"), web("abbb")),
    row("Recreate", ("0 down", "0 down"), web("a", strategy={"type": "Recreate"})),
    row("tolerates the cordon", ("0 down", "0 down"), web("a", spec=TOLERATING), NO_ROOM),
    row("one member", ("0 down", "0 down"), members("a")),
    row("a majority", ("1 down", "2"), members("aab")),
    row("a PDB for one replica", ("1 blocked", "1"), web("a"), pdb()),
    row(
        "a PDB for all members",
        ("3 blocked", "3 blocked"),
        members("abb"),
        pdb(min_available=3, healthy=3, needed=3),
    ),
    row("a PDB takes turns", ("2", "2"), members("aaa"), pdb(**ONE_AT_A_TIME, healthy=3, needed=2)),
    row("two PDBs", ("1 blocked", "1 blocked"), web("a"), pdb(allowed=1), pdb("two", allowed=1)),
    row(
        "a PDB whose other pod is starting",
        ("1", "1"),
        [stateful_set(2), replica(kind="StatefulSet"), unready(kind="StatefulSet")],
        edit(pdb(), status={"expectedPods": 2}),
    ),
    row("new pods crash", ("0 down", "1 blocked"), deployment(2), replica(), crashing()),
    row("a surge is under way", ("0 down", "1"), deployment(), released(), unready()),
    row("and ends before the next drain", ("0 down", "1"), STARTING_SURGE, nodes="ab"),
    row("or before an earlier one", ("0 down", "1"), STARTING_SURGE, nodes="ba"),
    row("a surge was abandoned", ("0 down", "1"), ABANDONED_SURGE, nodes="ab"),
    row(
        "the next drain has no room",
        ("0 down pending", "1 blocked"),
        STARTING_SURGE,
        host("a", is_cordoned=True),
        nodes="ab",
    ),
    row(
        "it is never available", ("0 down", "1 blocked"), web("a", minReadySeconds=2**30), SLOW_SET
    ),
    row("a pinned pod", ("0 down pending", "0 down pending"), members("aa", PINNED)),
    row("no room", ("0 down pending", "1 blocked"), web("a"), NO_ROOM),
    row(
        "no room, and that is accepted",
        ("0 down pending",) * 2,
        web("a"),
        NO_ROOM,
        settings={"unmoor.allowPending": "true"},
    ),
    row(
        "no room with an endless patience",
        ("0 down pending", "1 blocked"),
        web("a"),
        NO_ROOM,
        settings={"unmoor.webhookCordonWait": "Never"},
    ),
    row("no room for a majority", ("0 down pending", "2 blocked pending"), members("aaa"), NO_ROOM),
    row("one on each node", ("1 pending degraded", "1 pending degraded"), web("ab", spec=APART)),
    row("it keeps its successor out", ("0 down", "0 down"), web("a", spec=ONE_PER_ZONE)),
    row("another zone", ("0 down", "1"), web("a", spec=ONE_PER_ZONE), host("b", "z2")),
    row(
        "a spread counts the cordoned node",
        ("1 pending degraded", "2"),
        web("ab", spec=spreading(names.HOSTNAME)),
    ),
    row("a node is added", ("0 down", "1"), web("a"), NO_ROOM, adds_nodes=True),
    row("a pool launches a node", ("0 down", "1"), web("a"), IN_POOL, node_pool()),
    row("a pool at its limit", ("0 down pending", "1 blocked"), web("a"), IN_POOL, FULL_POOL),
    row("pods pile up on the second node", ("0 down", "2"), web("ab"), nodes="ab"),
    row("a node returns", ("0 down", "1"), web("a"), nodes="ab"),
    row(
        "no node returns", ("0 down pending", "1 blocked"), web("a"), nodes="ab", nodes_return=False
    ),
    row("the workload opts out", ("0 down", "0 down"), deployment(), replica(annotations=OPT_OUT)),
    row("the namespace opts out", ("0 down", "0 down"), web("a"), LEFT_OUT),
    row("the node opts out", ("0 down", "0 down"), web("a"), OPTED_OUT_NODE),
    row("a manual drain", ("0 down", "1"), web("a"), LEFT_OUT, OPTED_OUT_NODE, is_manual=True),
    row("a Job with retries", ("0 restarted", "0 restarted"), job()),
    row("a Job without retries", ("0 lost", "0 lost"), job(backoffLimit=0)),
    row("a bare pod", ("0 lost", "0 lost"), pod(owners=())),
    row(
        "an operator's pods",
        ("0 down", "2"),
        [replica(f"db-{i}", on="a", kind="Db") for i in "012"],
    ),
    row(
        "an emptyDir",
        ("3 empty-dir", "3 empty-dir"),
        web("abbb", spec={"volumes": [{"name": "cache", "emptyDir": {}}]}),
    ),
)
def test_outcome_without_and_with_unmoor(objects, options, expected):
    [workload] = run(objects, **options).workloads

    assert (describe(workload.without_unmoor), describe(workload.with_unmoor)) == expected
    assert all(problem.cause and problem.remedy for problem in workload.with_unmoor.problems)


def test_a_misspelt_annotation_is_the_thing_to_fix():
    [workload] = run(web("a", annotations={names.SURGE: "ture"})).workloads

    [problem] = workload.with_unmoor.problems
    assert problem.remedy.startswith(f"set the annotation {names.SURGE} of deployment/shop/web")


def test_a_local_volume_is_named():
    term = {"matchExpressions": [{"key": names.HOSTNAME, "operator": "In", "values": ["a"]}]}
    spec = {"local": {"path": "/d"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
    volume = named(kinds.VOLUMES.type, "disk", spec, namespace="")
    claim = named(kinds.PVCS.type, "data", {"volumeName": "disk"}, {"phase": "Bound"})
    mount = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}

    [workload] = run([members("a", mount), volume, claim]).workloads

    causes = {problem.harm: problem.cause for problem in workload.with_unmoor.problems}
    assert "claim data is a local volume" in causes["local-data"]


@pytest.mark.parametrize(("stop_s", "seconds"), [(None, (2, 62)), (20, (20, 80)), (600, (30, 90))])
def test_surges_take_turns_for_as_long_as_the_running_pods_needed(stop_s, seconds):
    """Each of the two surges needs 30 s, and the grace period is 30 s too."""
    pods = [replica(f"web-{i}", 3600, on="a", since_s=3570) for i in range(2)]

    impact = run([deployment(2), pods], stop_s=stop_s, limit_s=60)

    assert (impact.without_unmoor.seconds, impact.with_unmoor.seconds) == seconds
    assert impact.without_unmoor.nodes_over_limit == ()
    assert impact.with_unmoor.nodes_over_limit == ("a",)


def test_a_namespace_selects_workloads_but_not_what_blocks_a_node():
    other = pod("solo", namespace="lab", owners=(owner("ReplicaSet", "solo"),))

    impact = run([web("a"), pdb(), other], namespaces=frozenset({"lab"}))

    assert [workload.name for workload in impact.workloads] == ["solo"]
    assert impact.without_unmoor.blocking == 0
    assert impact.nodes[0].without_unmoor.blocked_by == ("Deployment shop/web",)


@pytest.mark.parametrize(
    ("on", "cause"),
    [("bb", "all its pods are on one node"), ("ab", "earlier drains put all its pods on one node")],
)
def test_the_cause_says_whether_the_pods_share_a_node_already(on, cause):
    [workload] = run([web(on)], nodes="ab").workloads

    assert [problem.cause for problem in workload.without_unmoor.problems] == [cause]
