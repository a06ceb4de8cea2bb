"""Which DaemonSets must have a ready pod on a replacement before the drain begins."""

from tests.support.policy.tables import (
    OPT_OUT,
    build_view,
    host,
    named,
    replica,
    row,
    table,
)
from unmoor.drain.workloads.daemon_readiness import find_without_sandbox, list_unready_critical
from unmoor.model import memo, names
from unmoor.model.core.workload import DaemonSet

DAEMON_SET = named(DaemonSet, "agent", {"template": {"spec": {}}})


def agent(on, priority_class=names.SYSTEM_NODE_CRITICAL, name="", **fields):
    name = name or f"agent-{on}"
    return replica(name, on=on, kind="DaemonSet", priority_class=priority_class, **fields)


@table(
    row("its pod does not exist yet", True, agent("a")),
    row("its pod is not ready", True, agent("a"), agent("b", is_ready=False)),
    row("its pod is ready", False, agent("a"), agent("b")),
    row(
        "a failed pod is left beside the ready one",
        False,
        agent("a"),
        agent("b"),
        agent("b", name="agent-old", is_ready=False, phase="Failed"),
    ),
    row("it is not node-critical", False, agent("a", names.SYSTEM_CLUSTER_CRITICAL)),
    row("it fails on the old node too", False, agent("a", is_ready=False)),
    row("it selects other nodes", False, agent("a", spec={"nodeSelector": {"gpu": "true"}})),
    row("it opts out", False, agent("a", annotations=OPT_OUT)),
)
def test_whether_a_replacement_waits_for_a_daemon_set(objects, options, expected):
    view = build_view([host("a"), host("b"), DAEMON_SET, *objects], options)

    unready = list_unready_critical(view, [view.node("a")], view.node("b"))

    assert [owner.name for owner in unready] == ["agent"] * expected


def test_the_memo_of_the_daemon_sets_equals_a_fresh_result():
    view, stale = build_view([host("a"), host("b"), DAEMON_SET, agent("a")], {}), []

    with memo.recomputing(stale.append):
        for _ in range(2):
            assert list_unready_critical(view, [view.node("a")], view.node("b"))

    assert not stale


HOST_NETWORK = {"hostNetwork": True}
PULLING = {"conditions": [{"type": "PodReadyToStartContainers", "status": "True"}]}
WAITING = agent("b", is_ready=False, phase="Pending")


@table(
    row("its pod does not exist yet", True, agent("a")),
    row("its pod has no sandbox", True, agent("a"), WAITING),
    row("its pod pulls its image", False, agent("a"), agent("b", phase="Pending", status=PULLING)),
    row("its pod runs without being ready", False, agent("a"), agent("b", is_ready=False)),
    row("another pod has a sandbox", False, agent("a"), WAITING, replica("web-1")),
    row("only a host pod runs", True, agent("a"), WAITING, replica("web-1", spec=HOST_NETWORK)),
    row("it needs no address", False, agent("a", spec=HOST_NETWORK)),
    row("it fails on the old node too", False, agent("a", is_ready=False), WAITING),
    row("there is no DaemonSet", False),
)
def test_whether_a_replacement_has_yet_to_show_a_sandbox(objects, options, expected):
    view = build_view([host("a"), host("b"), DAEMON_SET, *objects], options)

    assert bool(find_without_sandbox(view, [view.node("a")], view.node("b"))) is expected
