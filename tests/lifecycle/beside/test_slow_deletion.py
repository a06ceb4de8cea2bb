"""A cancellation does not open a node to pods while the deletion of its NodeClaim is in flight."""

import pytest

from tests.support.lifecycle.rollout_pool import add_nodes, edit_template, list_old
from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from unmoor.model import names
from unmoor.model.kinds import NODE_CLAIMS
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.ports import Unreachable


class SlowDeletion(ApiMiddleware):
    is_sent = is_lost = False

    async def _intercept(self, call, send):
        if (call.verb, call.ref.kind) == ("delete", NODE_CLAIMS.kind):
            self.is_sent = True
            await self.env.clock.sleep(10)
            if self.is_lost:
                raise Unreachable("the request timed out")
        return await send()


@pytest.mark.parametrize(("is_lost", "left"), [(False, ""), (True, "a")])
@with_cluster(BESIDE)
async def test_the_taint_stays_until_the_deletion_has_a_result(cluster, is_lost, left):
    cluster.api = SlowDeletion(cluster.api)
    cluster.api.env, cluster.api.is_lost = cluster.env, is_lost
    await add_nodes(cluster, "a")
    edit_template(cluster, "true")
    await cluster.start()
    await cluster.until(lambda: cluster.api.is_sent)

    cluster.annotate(POOL, {names.PAUSED: "true"})

    await cluster.run_for(8)
    assert cluster.tainted() == ["a"]
    await cluster.run_for(30)
    assert (list_old(cluster), cluster.tainted()) == (left, [])
    assert cluster.phases() in (["Cancelled"], ["Succeeded"])
