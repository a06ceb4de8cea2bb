"""The wait for a rollout, on a series of dumps in virtual time."""

import pytest
from msgspec.structs import replace

from tests.support.app.kubectl_dumps import load_snapshot
from tests.support.app.rollouts import annotated, busy_node, hashes, node_class, rolled_pool
from unmoor.app import rollout
from unmoor.errors import Failure
from unmoor.model import names
from unmoor.runtime.ports import Unreachable
from unmoor.sim.virtual_time import VirtualClock, run

COMPLETE = load_snapshot(rolled_pool(), node_class(), *busy_node("a"))
DRIFTED = load_snapshot(rolled_pool(), node_class(), *busy_node("a", "Drifted"))
HASHED = load_snapshot(
    annotated(rolled_pool(), hashes(names.KARPENTER_POOL_HASH, "2")), node_class(), *busy_node("a")
)
EDITED = load_snapshot(rolled_pool(), node_class("ami-1", "ami-2"), *busy_node("a"))
DOWN = Unreachable("connection refused")


def wait(*reads, timeout_s=None, **options):
    """Return the report, the number of reads and the progress. The last read is repeated."""
    lines, served = [], []

    async def read():
        served.append(reads[min(len(served), len(reads) - 1)])
        if isinstance(served[-1], Exception):
            raise served[-1]
        return served[-1]

    async def follow():
        request = rollout.StatusRequest(**options)
        waiter = rollout.RolloutWaiter(read, VirtualClock(), request, lines.extend)
        return await waiter.wait(timeout_s)

    return run(follow())[1], len(served), lines


def test_a_first_read_without_drift_does_not_end_the_wait():
    report, _, _ = wait(COMPLETE, COMPLETE, HASHED, timeout_s=30)

    assert (report.state, report.timed_out) == ("progressing", True)


@pytest.mark.parametrize(
    ("reads", "count"),
    [([COMPLETE], 3), ([COMPLETE, COMPLETE, EDITED], 5), ([DRIFTED, DRIFTED, COMPLETE], 3)],
    ids=["nothing to do", "another change", "a rollout that took long enough"],
)
def test_success_needs_a_template_that_has_stayed_the_same(reads, count):
    report, served, _ = wait(*reads)

    assert (report.state, served) == ("complete", count)


def test_unchanged_progress_is_repeated_once_a_minute():
    _, _, lines = wait(DRIFTED, timeout_s=130)

    assert sum("0 done, 0 running, 1 waiting" in line for line in lines) == 3


def test_the_wait_can_end_once_only_blocked_nodes_remain_in_all_pools():
    kept = busy_node("a", "Drifted", pod_annotations={names.DO_NOT_DISRUPT: "true"})
    items = (rolled_pool(), rolled_pool("apps"), node_class(), *kept)
    blocked = load_snapshot(*items, *busy_node("b", pool_name="apps"))
    rolling = load_snapshot(*items, *busy_node("b", "Drifted", pool_name="apps"))

    report, served, _ = wait(*[rolling] * 3, blocked, rolling, blocked, fails_if_blocked=True)

    assert (report.state, report.timed_out, served) == ("progressing", False, 7)
    assert wait(blocked, timeout_s=60)[0].timed_out
    assert wait(blocked, timeout_s=60, fails_if_blocked=True, image="ami-2")[0].timed_out


def test_the_wait_survives_a_short_outage():
    report, _, lines = wait(DRIFTED, DOWN, DOWN, COMPLETE)

    assert report.state == "complete"
    assert any("will try again: connection refused" in line for line in lines)


def test_a_timeout_during_an_outage_reports_the_last_status():
    report, _, _ = wait(DRIFTED, DOWN, timeout_s=30)

    assert (report.state, report.timed_out) == ("progressing", True)


def test_a_lasting_outage_ends_a_wait_without_a_timeout():
    with pytest.raises(Failure, match="could not read the status for 10m: connection refused"):
        wait(DRIFTED, DOWN)


def test_the_first_read_is_not_retried():
    with pytest.raises(Unreachable):
        wait(DOWN, COMPLETE)


@pytest.mark.parametrize("is_held", [True, False], ids=["a restart", "no leader election"])
def test_the_wait_continues_while_no_controller_holds_the_lease(is_held):
    unserved = replace(DRIFTED, has_controller=False)

    report, _, lines = wait(unserved, unserved, replace(COMPLETE, has_controller=is_held))

    assert (report.state, report.pools[0].waits_for) == ("complete", ())
    assert not lines[0].endswith(" left")
    assert "no unmoor controller holds a Lease" in lines[1]


@pytest.mark.parametrize(("is_adopted", "awaited"), [(True, "a controller"), (False, "its turn")])
def test_only_an_adopted_pool_waits_for_a_controller(is_adopted, awaited):
    items = (rolled_pool(is_adopted=is_adopted), node_class(), *busy_node("a", "Drifted"))

    report, _, _ = wait(replace(load_snapshot(*items), has_controller=False), timeout_s=1)

    assert report.pools[0].nodes[0].holds[0].message == f"it is waiting for {awaited}"
