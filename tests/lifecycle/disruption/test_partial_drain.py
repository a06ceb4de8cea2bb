"""A command that makes room on a node that stays, run by the whole controller in virtual time."""

import pytest

from tests.support.sim.cluster import in_virtual_time
from tests.support.sim.partial_drains import room_cluster

BOTH_MODES = pytest.mark.parametrize("is_beside", [True, False], ids=["beside", "standalone"])


@BOTH_MODES
@pytest.mark.parametrize("launches", [False, True])
@in_virtual_time
async def test_small_pods_leave_first_and_the_large_one_takes_their_room(is_beside, launches):
    async with room_cluster(is_beside=is_beside) as cluster:
        if launches:
            cluster.deploy("filler", "1300m", nodeName=cluster.other)
        (big,) = cluster.pods("big")
        await cluster.start(launches=launches)
        await cluster.expect("Succeeded")

        assert cluster.evicted == ["web", "api", "big"]
        assert cluster.pods("big", on=cluster.stays)
        assert len([*cluster.truth.all("Instance")]) == 3 + launches
        spec, progress = cluster.command.spec, cluster.command.status.partial_drain
        assert (spec.moved_pods, len(spec.moved), progress.pods_moved) == (3, 3, 2)
        assert (progress.finished_at - progress.started_at).total_seconds() < 4
        message = (
            f"evicted from node {cluster.stays} to make room for default/{big.name}, so that "
            f"{cluster.goes} can be removed, which saves {spec.saving_per_hour} USD/h "
            f"({cluster.ref.name})"
        )
        assert cluster.events("Evicted")[:2] == [message] * 2
