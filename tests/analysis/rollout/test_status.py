"""The status of a rollout, as read from a dump of a cluster that Karpenter manages."""

from datetime import datetime, timedelta

import pytest
from msgspec import to_builtins

from tests.support.app.kubectl_dumps import NOW, first_command, load_snapshot, obj
from tests.support.app.rollouts import (
    annotated,
    busy_node,
    drift_command,
    hashes,
    node_class,
    rolled_pool,
    with_ready,
)
from tests.support.app.v1_dumps import read_report, requirement
from tests.support.kube.fake_server import FakeServer, respond
from unmoor.app.rollout import StatusRequest, read_status, with_server_version
from unmoor.errors import Failure
from unmoor.model import names
from unmoor.model.disruption import ReplacementSpec
from unmoor.sim.apiserver.json_patch import merge

POOL, CLASS, CURRENT = rolled_pool(), node_class(), busy_node("new")
OLD = busy_node("old", "Drifted")
PROTECTED = {"karpenter.sh/do-not-disrupt": "true"}
SATURDAY = '[{"days": ["sat"], "start": "02:00", "end": "04:00"}]'
FAILED = {"main": {"result": "PodNotReady", "message": "pod shop/web is not ready"}}
each_controller = pytest.mark.parametrize("is_adopted", [True, False], ids=["unmoor", "karpenter"])


def read(*items, image=""):
    [pool] = read_status(load_snapshot(*items), StatusRequest(["main"], image)).pools
    return pool


def describe(status, name):
    [node] = (node for node in status.nodes if node.name == name)
    return node.state, "; ".join(hold.message for hold in node.holds)


REVISION = read(POOL, CLASS, *CURRENT).revision


@each_controller
def test_a_pool_without_old_nodes_is_complete(is_adopted):
    status = read(rolled_pool(is_adopted=is_adopted), CLASS, *CURRENT)

    assert (status.state, status.waits_for) == ("complete", ())
    assert status.replaced_by == ("unmoor" if is_adopted else "karpenter")


@each_controller
def test_each_node_is_done_running_waiting_or_blocked(is_adopted):
    leaving = busy_node("leaving", "Drifted", claim={"metadata": {"deletionTimestamp": NOW}})
    kept = busy_node("kept", "Drifted", pod_annotations=PROTECTED)
    pool = rolled_pool(is_adopted=is_adopted, budgets=["1"])

    status = read(pool, CLASS, *CURRENT, *OLD, *leaving, *kept)

    assert status.state == "progressing"
    assert status.counts == {"done": 1, "running": 1, "waiting": 1, "blocked": 1}
    assert describe(status, "leaving") == ("running", "it is being deleted")
    assert "disruption budget 1 " in describe(status, "old")[1]
    assert describe(status, "kept")[0] == "blocked"
    assert "shop/web-kept" in describe(status, "kept")[1]


@each_controller
def test_a_node_that_is_not_ready_is_not_done(is_adopted):
    node = merge(CURRENT[0], {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}})

    status = read(rolled_pool(is_adopted=is_adopted), CLASS, node, *CURRENT[1:])

    assert describe(status, "new") == ("blocked", "it has the current template, but it is NotReady")
    assert (status.state, status.is_blocked) == ("progressing", True)


def test_a_rollout_with_only_blocked_nodes_says_so_and_lists_each_once():
    kept = busy_node("kept", "Drifted", pod_annotations=PROTECTED)

    text = read_report([rolled_pool(budgets=["0"]), CLASS, *CURRENT, *kept], "rollout", "status")

    assert "The rollout of nodepool/main is blocked." in text
    assert (text.count(" kept "), text.count("Fix:")) == (1, 2)


def test_no_node_waits_for_a_command_that_has_not_started():
    status = read(POOL, CLASS, *OLD, *busy_node("other", "Drifted"))

    assert describe(status, "old") == describe(status, "other")
    assert describe(status, "old") == ("waiting", "it is waiting for its turn")


EDITS = {
    "the pool's status is behind": (
        [with_ready(POOL, generation=2), CLASS],
        "has not read the latest edit of nodepool/main",
    ),
    "the class's status is behind": (
        [POOL, with_ready(CLASS, generation=2)],
        "has not read the latest edit of ec2nodeclass/class",
    ),
    "the new selector matches nothing": (
        [POOL, with_ready(CLASS, status="False", message="no AMI was found")],
        "ec2nodeclass/class is not Ready: no AMI was found",
    ),
    "the pool has a new hash": (
        [annotated(POOL, hashes(names.KARPENTER_POOL_HASH, "2")), CLASS],
        "earlier template of nodepool/main",
    ),
    "the class has a new hash": (
        [POOL, annotated(CLASS, hashes(names.KARPENTER_CLASS_HASH, "8"))],
        "earlier spec of ec2nodeclass/class",
    ),
    "the class has a new image": ([POOL, node_class("ami-2")], "ami-1 is no longer selected"),
    "a requirement is tighter": (
        [rolled_pool(requirements=[requirement(names.INSTANCE_TYPE, "m5.large")]), CLASS],
        "has m5.2xlarge",
    ),
    "the class is not in the dump": ([POOL], "lacks the pool's EC2NodeClass"),
}


@pytest.mark.parametrize(("templates", "expected"), EDITS.values(), ids=EDITS)
def test_a_change_whose_drift_is_not_marked_yet_is_not_complete(templates, expected):
    status = read(*templates, *CURRENT)

    assert status.state in {"pending", "progressing"}
    assert expected in " ".join((*status.waits_for, describe(status, "new")[1]))


@pytest.mark.parametrize(
    "templates",
    [
        [annotated(POOL, hashes(names.KARPENTER_POOL_HASH, "2", "v4")), CLASS],
        [POOL, node_class("ami-1", "ami-arm")],
        [with_ready(POOL, generation=5, observed=0), CLASS],
    ],
    ids=["another hash version", "one of several images", "no observedGeneration"],
)
def test_a_difference_that_karpenter_ignores_keeps_no_rollout_open(templates):
    assert read(*templates, *CURRENT).state == "complete"


def test_an_expected_image_must_be_selected():
    status = read(POOL, CLASS, *CURRENT, image="ami-2")

    assert status.state == "pending"
    assert status.waits_for == (
        "ec2nodeclass/class does not select the image ami-2 yet, but ami-1",
    )
    assert read(POOL, CLASS, *CURRENT, image="ami-1").state == "complete"


def test_a_halt_counts_even_if_no_old_node_is_left():
    status = read(POOL, CLASS, *CURRENT, drift_command("c", revision=REVISION, health=FAILED))

    assert status.state == "halted"
    assert "pod shop/web is not ready" in status.waits_for[0]
    assert "unmoor rollout resume nodepool/main" in status.waits_for[0]


def test_a_halt_says_nothing_about_a_later_image_or_a_released_pool():
    rest = (CLASS, *OLD, drift_command("c", revision=REVISION, health=FAILED))

    assert read(POOL, *rest).state == "halted"
    assert read(POOL, *rest, image="ami-2").state == "progressing"
    assert read(rolled_pool(is_adopted=False), *rest).state == "progressing"


@pytest.mark.parametrize(
    ("command", "state"),
    [
        (drift_command("c", phase="Settling"), "progressing"),
        (drift_command("c", revision=REVISION), "progressing"),
        (drift_command("c", revision=REVISION, health={"main": {"result": "Healthy"}}), "complete"),
    ],
    ids=["its pods are starting", "it has no result", "it has passed"],
)
def test_the_last_command_must_have_passed(command, state):
    assert read(POOL, CLASS, *CURRENT, command).state == state


def test_a_stalled_drain_is_blocked_and_another_one_is_running():
    node = busy_node("old", "Drifted", annotations={names.DISRUPTION: "c"})
    stall = {"reason": "PodDisruptionBudget", "message": "PDB shop/web allows nothing"}

    running = read(POOL, CLASS, *node, drift_command("c", "old", phase="Deleting"))
    stalled = read(POOL, CLASS, *node, drift_command("c", "old", phase="Deleting", stalled=stall))

    assert describe(running, "old") == (
        "running",
        "disruption c is draining and deleting its nodes",
    )
    assert describe(stalled, "old") == ("blocked", f"disruption c is stalled: {stall['message']}")


@each_controller
def test_a_budget_of_zero_blocks(is_adopted):
    status = read(rolled_pool(is_adopted=is_adopted, budgets=["0"]), CLASS, *OLD)

    assert describe(status, "old")[0] == "blocked"


@each_controller
def test_a_pdb_that_allows_nothing_blocks(is_adopted):
    counts = {"expectedPods": 1, "currentHealthy": 1, "desiredHealthy": 1, "disruptionsAllowed": 0}
    spec = {"minAvailable": 1, "selector": {"matchLabels": {"app": "old"}}}
    pdb = obj("PodDisruptionBudget", "strict", spec=spec, status=counts)

    state, message = describe(read(rolled_pool(is_adopted=is_adopted), CLASS, *OLD, pdb), "old")

    assert (state, "shop/strict" in message) == ("blocked", True)


@pytest.mark.parametrize(
    ("annotations", "state", "reason"),
    [
        ({names.PAUSED: "true"}, "blocked", "paused"),
        ({names.PACE: "soon"}, "blocked", "pace"),
        ({names.MAINTENANCE_WINDOWS: "soon"}, "blocked", "outside-window"),
        ({names.MAINTENANCE_WINDOWS: SATURDAY}, "waiting", "outside-window"),
    ],
)
def test_unmoors_controls_hold_only_an_adopted_pool(annotations, state, reason):
    adopted, other = (
        read(rolled_pool(is_adopted=is_adopted, annotations=annotations), CLASS, *OLD).nodes[0]
        for is_adopted in (True, False)
    )

    assert (adopted.state, adopted.holds[0].reason) == (state, reason)
    assert (other.state, other.holds[0].reason) == ("waiting", "")


@pytest.mark.parametrize(("windows", "state"), [(SATURDAY, "waiting"), ("soon", "blocked")])
def test_the_window_of_a_pod_blocks_only_if_it_never_opens(windows, state):
    node = busy_node("old", "Drifted", pod_annotations={names.MAINTENANCE_WINDOWS: windows})

    [found] = read(POOL, CLASS, *node).nodes

    assert (found.state, found.holds[0].reason) == (state, "pod-window")


def test_a_node_waits_for_the_current_zone():
    pool = rolled_pool(annotations={names.ROLLOUT_TOPOLOGY_KEY: "zone"})
    draining = busy_node("a", "Drifted", annotations={names.DISRUPTION: "c"})
    other = busy_node("b", "Drifted", labels={names.ZONE: "eu-west-1b"})

    status = read(pool, CLASS, *draining, *other, drift_command("c", "a", phase="Deleting"))

    assert (status.topology_key, status.current_domain) == (names.ZONE, "eu-west-1a")
    assert [(node.state, node.holds[0].reason) for node in status.nodes] == [
        ("running", "in-disruption"),
        ("waiting", "other-domain"),
    ]


def test_the_estimate_follows_the_pace_and_leaves_out_blocked_nodes():
    pool = rolled_pool(annotations={names.PACE: "5h"}, budgets=["1"])
    kept = busy_node("kept", "Drifted", pod_annotations=PROTECTED)

    status = read(pool, CLASS, *OLD, *busy_node("next", "Drifted"), *kept)

    assert (
        timedelta(hours=5) < status.estimated_end - datetime.fromisoformat(NOW) < timedelta(hours=6)
    )
    assert "its pace of 5h" in status.estimate
    assert status.estimate.endswith("without 1 blocked node")


@pytest.mark.parametrize(
    ("others", "ending"), [(OLD, "without 2 blocked nodes"), ([], "what blocks its nodes")]
)
def test_the_estimate_leaves_out_a_node_with_an_invalid_window(others, ending):
    invalid = busy_node("a", "Drifted", pod_annotations={names.MAINTENANCE_WINDOWS: "soon"})
    kept = busy_node("kept", "Drifted", pod_annotations=PROTECTED)

    status = read(POOL, CLASS, *invalid, *kept, *others)

    assert status.counts["blocked"] == 2
    assert status.estimate.endswith(ending)


@pytest.mark.parametrize("draining", ["ab", "a", ""])
def test_a_replacement_is_done_once_its_old_node_is_gone(draining):
    command = drift_command("c", phase="Deleting", launched={"claim-x": "1", "claim-y": "2"})
    command["spec"]["nodes"] = [
        {"name": name, "uid": f"Node-{name}", "machine": f"claim-{name}"} for name in "ab"
    ]
    items = [POOL, CLASS, command, *busy_node("x"), *busy_node("y")]
    for name in draining:
        items += busy_node(name, "Drifted", annotations={names.DISRUPTION: "c"})

    counts = read(*items).counts

    assert (counts["done"], counts["running"]) == (2 - len(draining), len(draining))


def test_a_rollout_that_cannot_end_has_no_estimate():
    status = read(rolled_pool(budgets=["0"]), CLASS, *OLD)

    assert status.estimated_end is None
    assert "its budget, which allows no node" in status.estimate


def test_the_state_of_all_pools_is_the_least_complete_one():
    other = (rolled_pool("other"), *busy_node("old", "Drifted", pool_name="other"))

    report = read_status(load_snapshot(POOL, CLASS, *CURRENT, *other), StatusRequest())

    assert [pool.state for pool in report.pools] == ["complete", "progressing"]
    assert report.state == "progressing"


@pytest.mark.parametrize(
    ("items", "expected"),
    [
        ([POOL, CLASS, OLD[0], OLD[2]], "the input has no NodeClaim"),
        ([POOL, CLASS, *CURRENT, OLD[0], OLD[1] | {"spec": []}], "nodeclaim/claim-old"),
        ([rolled_pool("mian"), CLASS], "nodepool/main not found; did you mean mian"),
    ],
    ids=["no NodeClaims", "an unreadable NodeClaim", "a wrong name"],
)
def test_input_that_would_hide_old_nodes_is_an_error(items, expected):
    with pytest.raises(Failure, match=expected):
        read(*items)


@pytest.mark.parametrize("revision", [REVISION, None], ids=["a canary", "no canary"])
@pytest.mark.parametrize(("image", "is_blocked"), [("ami-1", True), ("ami-2", False)])
def test_a_replacement_that_a_second_image_drifted_blocks_nothing(revision, image, is_blocked):
    new = busy_node("new", "Drifted", claim={"metadata": {"creationTimestamp": NOW}})
    new[1]["status"]["conditions"][-1]["reason"] = "AMIDrift"
    spec = {"reason": "AMIDrift; evicting 1 pod", "replacements": [{"name": "claim-new"}]}
    command = drift_command("drift-1", revision=revision, health={"main": {"result": "Healthy"}})
    items = (POOL, node_class(image), *new, merge(command, {"spec": spec}))

    assert ("do not match their spec" in describe(read(*items), "new")[1]) is is_blocked
    assert (first_command(load_snapshot(*items)) == "drift/replace new") is not is_blocked


@pytest.mark.parametrize(("observed", "starts"), [(1, False), (2, True)])
def test_no_canary_starts_before_the_status_of_an_edited_class_is_current(observed, starts):
    items = (POOL, with_ready(CLASS, generation=2, observed=observed), *OLD)

    assert (first_command(load_snapshot(*items)) == "drift/replace old") is starts
    assert ("status of ec2nodeclass/class" in describe(read(*items), "old")[1]) is not starts


def selecting(**term):
    return merge(CLASS, {"spec": {"amiSelectorTerms": [term]}})


@pytest.mark.parametrize(
    ("term", "kubelet", "state"),
    [
        ({"alias": "al2023@v20260301"}, "v1.35.4-eks-1", "pending"),
        ({"alias": "al2023@v20260301"}, "v1.36.0-eks-1", "complete"),
        ({"alias": "al2023@v20260301"}, "fake", "complete"),
        ({"id": "ami-1"}, "v1.35.4-eks-1", "complete"),
    ],
)
async def test_the_nodes_of_an_alias_must_have_the_servers_minor_version(term, kubelet, state):
    node = merge(CURRENT[0], {"status": {"nodeInfo": {"kubeletVersion": kubelet}}})
    snapshot = load_snapshot(POOL, selecting(**term), node, *CURRENT[1:])
    version = respond(200, {"gitVersion": "v1.36.3-eks-2"})
    async with FakeServer(version) as server, server.api() as api:
        snapshot = await with_server_version(api, snapshot)

    assert read_status(snapshot, StatusRequest()).state == state


async def test_an_unreadable_server_version_is_not_taken_for_success():
    snapshot = load_snapshot(POOL, selecting(alias="al2023@latest"), *CURRENT)
    async with FakeServer(respond(200, b"<html>")) as server, server.api() as api:
        with pytest.raises(Failure, match="cannot read the API server's version"):
            await with_server_version(api, snapshot)


@pytest.mark.parametrize(
    ("term", "flags", "is_warned"),
    [
        ({"alias": "al2023@latest"}, [], True),
        ({"ssmParameter": "/golden"}, [], True),
        ({"name": "golden-*"}, [], True),
        ({"tags": {"stage": "prod"}}, [], True),
        ({"tags": {"stage": "prod"}}, ["--image=ami-1"], False),
        ({"alias": "al2023@v20260301"}, [], False),
    ],
)
def test_a_selector_that_can_change_by_itself_gets_a_warning(term, flags, is_warned):
    items = [POOL, selecting(**term), *CURRENT]

    report = read_report(items, "rollout", "status", "nodepool/main", *flags)

    assert ("pass --image to wait" in report) is is_warned


@pytest.mark.parametrize("is_reverted", [True, False])
def test_a_replacement_has_not_drifted_in_the_same_way_after_a_revert(is_reverted):
    node, claim, web = busy_node("bad", "Drifted", claim={"metadata": {"creationTimestamp": NOW}})
    [drifted] = (c for c in claim["status"]["conditions"] if c["type"] == "Drifted")
    drifted.update(reason="NodePoolDrifted", message="NodePoolDrifted")
    spec = {
        "reason": "NodePoolDrifted; launching 1 replacement, then evicting 1 pod",
        "replacements": [to_builtins(ReplacementSpec(claim["metadata"]["name"], "main"))],
    }
    canary = drift_command("canary", revision="bad" if is_reverted else REVISION)

    status = read(POOL, CLASS, node, claim, web, merge(canary, {"spec": spec}))

    assert ("drifted in the same way" in describe(status, "bad")[1]) is not is_reverted
