"""``plan`` and ``rollout status`` give the same forecast at every stage of a simulated rollout."""

import pytest

from tests.support.sim.simulated_cluster import BESIDE_MODEL, POOL, with_cluster
from tests.swarm.status import read_snapshot
from unmoor.analysis.plan.build import draft_plan
from unmoor.analysis.plan.planner import PlanScope
from unmoor.analysis.rollout.status import get_status
from unmoor.model import names


@pytest.mark.slow
@with_cluster(BESIDE_MODEL)
async def test_the_forecasts_agree_while_the_canary_runs_and_bakes(cluster):
    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    cluster.deploy(replicas=3, cpu="5")
    await cluster.start()
    await cluster.until(lambda: cluster.count_ready() == 3)
    await cluster.run_for(60)
    cluster.annotate(POOL, {names.ROLLOUT_DEADLINE: "7m"})
    cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {"edition": "2"}}}}})
    await cluster.until(cluster.phases)
    phases = set()

    for _ in range(4):
        snapshot = await read_snapshot(cluster.env)
        view, moment = snapshot.store, snapshot.moment
        status = get_status(view, moment, view.node_pool(POOL.name))
        [planned] = draft_plan(view, moment, PlanScope(), lambda _: None).document.rollouts

        assert planned.deadline == status.deadline
        assert planned.ends_at == status.estimated_end.replace(microsecond=0)
        phases.update(cluster.phases())
        await cluster.run_for(7)

    assert phases >= {"Deleting", "Succeeded"}
