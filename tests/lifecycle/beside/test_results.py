"""Beside Karpenter, the controller records what its commands achieved."""

from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from unmoor.analysis import history, pool_history
from unmoor.model import kinds
from unmoor.policy.cost.savings import NodePricer

LARGE_USD_PER_H = 0.8


async def start_with_oversized_node(cluster):
    cluster.add_pool()
    cluster.add_node("old")
    cluster.deploy()
    await cluster.start()
    return cluster.process.controller


@with_cluster(BESIDE)
async def test_moved_pods_are_counted_by_where_they_land(cluster):
    await start_with_oversized_node(cluster)
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    await cluster.run_for(5)

    landed = [(s.labels, s.value) for s in cluster.metrics if s.name == "moved_pods_landed_total"]
    assert landed == [({"where": "planned"}, 1)]


@with_cluster(BESIDE)
async def test_the_saving_follows_the_price_of_the_pool_through_a_scale_up(cluster):
    def check_saving():
        now = cluster.env.clock.now()
        [pool] = pool_history.summarize(view, history.list_commands(view), now).savings
        price = NodePricer(view).get_total_price(view.sorted(kinds.NODES))
        assert pool.periods[-1].total_per_hour == round(LARGE_USD_PER_H - price, 6) > 0

    view = (await start_with_oversized_node(cluster)).store
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    cluster.add_node("extra", "medium")
    await cluster.run_for(2)
    check_saving()
    await cluster.until(lambda: cluster.phases() == ["Succeeded"] * 2)
    await cluster.run_for(2)
    check_saving()
    assert all(c.status.actual.nodes[0].launched_at for c in history.list_commands(view))
