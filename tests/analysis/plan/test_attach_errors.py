"""A node that has refused a volume for lack of slots gets no further volume of that driver."""

import json

import pytest

from tests.support.app.kubectl_dumps import load_snapshot
from tests.support.app.running_work import PROTECTED, commands, pool
from tests.support.app.v1_dumps import member, run
from tests.support.app.volumes import EBS, attachment, volume
from tests.support.app.workloads import replica, unready, with_claim
from unmoor.drain.workloads.workload_health import StuckNodes
from unmoor.engine.binpacking import scheduler
from unmoor.engine.scheduling import reference
from unmoor.engine.snapshot.builder import ClusterStateBuilder
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.soft_taints.ranks import rank_nodes

NO_SLOT = {"errorCode": 8}
RULE = "node-cannot-attach-volumes"


def cluster(error, driver=EBS, claim="data"):
    """Return a pod with a volume on ``a``, and a protected node on which an attachment may fail."""
    waiting = with_claim(unready("shard-0", "b", "ContainerCreating"), "shard")
    return [
        pool(),
        *member("a"),
        *member("b", annotations=PROTECTED),
        *volume("data", driver),
        *volume("shard"),
        *volume("shared"),
        with_claim(replica("db-0", "a"), claim),
        waiting,
        attachment("shared", "b"),
        attachment("shard", "b", error),
    ]


def moves_to_b(items):
    return any(move["to"] == "b" for command in commands(items) for move in command["moves"])


def list_reported(items):
    findings = json.loads(run(items, "check", "-o", "json"))["findings"]
    return [finding for finding in findings if finding["rule"] == RULE]


@pytest.mark.parametrize(
    ("error", "is_full"),
    [
        (NO_SLOT, True),
        ({"message": "rpc error: code = ResourceExhausted desc = max number of volumes"}, True),
        ({"message": "rpc error: code = Internal desc = AttachmentLimitExceeded"}, True),
        ({"errorCode": 13, "message": "rpc error: code = Internal desc = VolumeInUse"}, False),
        (None, False),
    ],
)
def test_only_a_lack_of_slots_keeps_volumes_away_and_is_reported(error, is_full):
    items = cluster(error)
    snapshot = load_snapshot(*items)
    view = snapshot.store.freeze()

    assert moves_to_b(items) is not is_full
    assert len(list_reported(items)) == is_full
    assert StuckNodes(view, snapshot.moment).is_at_fault(view.pods_on("b")[0]) is is_full


@pytest.mark.parametrize("solve", [reference.solve, scheduler.solve])
@pytest.mark.parametrize(
    ("volumes", "fits"),
    [({}, False), ({"driver": "efs.csi.aws.com"}, True), ({"claim": "shared"}, True)],
)
def test_a_volume_that_needs_no_further_slot_may_go_there(solve, volumes, fits):
    snapshot = load_snapshot(*cluster(NO_SLOT, **volumes))
    state = ClusterStateBuilder().build(snapshot.store.freeze(), snapshot.types)

    result = solve(state.without(["a"]), state.view.pods_on("a"))

    assert (result.placements["shop", "db-0"] == "b") is fits


@pytest.mark.parametrize(("error", "tainted"), [(NO_SLOT, ["b"]), (None, [])])
def test_a_soft_taint_steers_the_scheduler_away(error, tainted):
    snapshot = load_snapshot(*cluster(error))

    ranking = rank_nodes(DisruptionContext(snapshot.store.freeze(), snapshot.moment), (), None)

    assert [*ranking.ranks] == tainted


def test_an_anonymized_dump_keeps_the_refusal_without_its_text():
    dump = run(cluster({"message": "AttachmentLimitExceeded on i-secret"}), "dump", "--anonymize")

    assert "secret" not in dump
    assert len(list_reported(dump)) == 1
