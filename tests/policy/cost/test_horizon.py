"""Tests the estimate of how long a saving lasts.

Node "a" is estimated. It is in a pool that is weeks old, and has the pods of ``web``. A
``removal`` saves the price of one MEDIUM node, so one ``launch`` after it undoes that saving.
"""

from random import Random
from statistics import geometric_mean, harmonic_mean

import pytest

from tests.support.builders import at, disruption, replace_fields
from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import (
    MEDIUM,
    SMALL,
    consolidate,
    consolidating_pool,
    disrupted_nodes,
    make_context,
    node,
    pod,
)
from unmoor.analysis.explain.node import explain_node
from unmoor.analysis.plan.projection import Projection
from unmoor.model import names
from unmoor.model.cluster import Lease, LeaseSpec
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import ObjectMeta, with_meta
from unmoor.model.disruption import (
    ActualCosts,
    DisruptedNode,
    DisruptionPhase,
    MovedOwner,
    PoolShare,
    PricedNode,
)
from unmoor.model.karpenter.node_pool import Budget, with_disruption
from unmoor.model.kinds import NODES, PODS
from unmoor.model.moment import HOUR
from unmoor.policy.consolidation.method import propose
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.horizon import DEFAULT_H, MAX_H, MIN_H, HorizonEstimator

POOL = consolidating_pool()
WEB = MovedOwner(kind="ReplicaSet", namespace="shop", name="web", uid="uid-ReplicaSet-web")
WEEKS_H = 20 * 24
MEDIUM_USD_PER_H = 0.2
ASSUMED_SAVING_H = 1
"""One saving of this length is counted with the observed ones, to temper a single case."""
CHEAPER_USD_PER_H = MEDIUM_USD_PER_H * 4 / 5
CHEAPER = instance_type("cheaper", cpu=4, memory_gib=16, pods=100, price=CHEAPER_USD_PER_H)


def aged(obj, hours):
    return with_meta(obj, creation_timestamp=None if hours is None else at(-hours * HOUR))


def web(*ages_h):
    """Return pods of these ages on node "a"."""
    return tuple(aged(pod(f"web-{n}", "a", "100m"), age) for n, age in enumerate(ages_h))


def launch(hours, name="new", annotations=None, **overrides):
    """Return a MEDIUM node that was launched this many hours ago, with its NodeClaim."""
    new, claim = node(name, MEDIUM, **overrides)
    annotations = claim.metadata.annotations | (annotations or {})
    return new, with_meta(aged(claim, hours), annotations=annotations)


def removal(hours, **fields):
    """Return a command that started this many hours ago, and removed a node within a minute."""
    done = disruption(
        f"removal-{hours}", phase=DisruptionPhase.SUCCEEDED, finished_at=at(60 - hours * HOUR)
    )
    shares = {"default": PoolShare(nodes=("gone",))}
    defaults = {"spec__saving_per_hour": str(MEDIUM_USD_PER_H), "spec__node_pools": shares}
    return replace_fields(aged(done, hours), **defaults | fields)


def get_lasted_h(removed_h_ago, launched_h_ago):
    """Return how long a pool's savings last, if its only removal was undone by this launch."""
    return (removed_h_ago - launched_h_ago + ASSUMED_SAVING_H) / 2


def estimate(*objects, pool_age_h=WEEKS_H, **overrides):
    ctx = make_context(POOL, launch(pool_age_h, "a"), *objects, **overrides)
    return pytest.approx(HorizonEstimator(ctx).estimate("a", "default").hours)


@pytest.mark.parametrize(
    ("ages_h", "hours"),
    [
        pytest.param((3, 3), 3, id="equal ages"),
        pytest.param((2, 6), harmonic_mean([2, 6]), id="the youngest weighs most"),
        pytest.param((WEEKS_H,), MAX_H, id="the upper limit"),
        pytest.param((0,), MIN_H, id="the lower limit"),
    ],
)
def test_without_a_history_a_saving_lasts_as_long_as_the_pods_have_run(ages_h, hours):
    assert estimate(web(*ages_h)) == hours


def test_the_pods_of_a_new_pool_are_no_evidence_of_churn():
    assert estimate(web(0.05), pool_age_h=0.1) == DEFAULT_H


def test_without_the_ages_of_pods_an_undone_saving_decides_alone():
    assert estimate(web(None), removal(1), launch(0.5)) == get_lasted_h(1, 0.5)


@pytest.mark.parametrize("age_h", [None, -1, -1e6])
def test_a_missing_or_future_timestamp_is_no_evidence(age_h):
    assert estimate(web(age_h)) == DEFAULT_H
    assert estimate(web(age_h, 3)) == 3


@pytest.mark.parametrize("jump_h", [-1000, 1000])
def test_a_clock_jump_gives_about_the_default(jump_h):
    meta = ObjectMeta(name="a", namespace=names.NODE_LEASES)
    lease = Lease(metadata=meta, spec=LeaseSpec(renew_time=at(0)))

    assert estimate(web(0), lease, removal(1.5), launch(1.4), after_s=jump_h * HOUR) == DEFAULT_H


def test_a_pod_that_a_command_moved_counts_like_the_other_pods_of_the_pool():
    other_age_h = 10
    others = (launch(WEEKS_H, "b"), aged(pod("api-1", "b"), other_age_h))
    move = removal(0.75, spec__moved=(WEB,))
    created_during_the_move = web(0.75)
    created_later = web(0.5)

    assert estimate(created_during_the_move, *others, move) == other_age_h
    assert estimate(created_later, *others, move) == 0.5


@pytest.mark.parametrize("launched_h_ago", [1.45, 0.1], ids=["soon", "late"])
def test_the_sooner_the_pool_launched_again_the_shorter_the_estimate(launched_h_ago):
    expected_h = geometric_mean([8, get_lasted_h(1.5, launched_h_ago)])

    assert estimate(web(8), removal(1.5), launch(launched_h_ago)) == expected_h


@pytest.mark.parametrize(
    "history",
    [
        pytest.param((removal(1), launch(1.5)), id="launched before"),
        pytest.param((removal(30), launch(29.9)), id="long ago"),
        pytest.param((removal(-1), launch(-2)), id="in the future"),
        pytest.param((removal(1), launch(0.9, node_pool="other")), id="another pool"),
        pytest.param((removal(1), launch(0.9, "b", {names.REPLACEMENT: "true"})), id="replacement"),
        pytest.param((removal(1, spec__saving_per_hour="5"), launch(0.9)), id="small launch"),
        pytest.param((removal(1, spec__saving_per_hour="nan"), launch(0.9)), id="invalid saving"),
        pytest.param((removal(1, spec__is_observed=True), launch(0.9)), id="observed"),
    ],
)
def test_other_launches_do_not_shorten_the_estimate(history):
    assert estimate(web(8), *history) == 8


def test_a_pool_that_was_only_partly_drained_has_no_saving_to_undo():
    shares = {"default": PoolShare(), "other": PoolShare(nodes=("gone",))}

    assert estimate(web(8), removal(1, spec__node_pools=shares), launch(0.9)) == 8


def test_a_launch_still_counts_after_its_node_was_removed():
    price = str(MEDIUM_USD_PER_H)
    later = removal(
        0.1,
        spec__saving_per_hour="",
        spec__nodes=(DisruptedNode(name="new", uid="new"),),
        spec__node_pools={"default": PoolShare(nodes=("new",))},
        status__actual=ActualCosts(
            nodes=(PricedNode(name="new", price_usd_per_hour=price, launched_at=at(-HOUR / 2)),)
        ),
    )

    assert estimate(web(3), removal(1), later) == geometric_mean([3, get_lasted_h(1, 0.5)])


@pytest.mark.parametrize(("moved_h", "removed"), [(1, []), (6, ["a"])])
def test_a_quiet_pool_waits_before_it_moves_a_pod_again_for_a_small_saving(moved_h, removed):
    """The only possible saving is a type that costs 5% less."""
    kept = pod("api-1", "b", "4", annotations={names.DO_NOT_DISRUPT: "true"})
    objects = (node("a", MEDIUM), node("b", MEDIUM), kept, removal(moved_h, spec__moved=(WEB,)))
    types = (MEDIUM, instance_type("similar", cpu=4, memory_gib=16, pods=100, price=0.19))

    assert disrupted_nodes(consolidate(POOL, *objects, web(moved_h), types=types)) == removed


def test_explain_states_the_estimate_and_its_evidence():
    """Savings last (30m + 1h) / 2 = 45m, and the geometric mean of that and 3h is 1h30m."""
    ctx = make_context(POOL, node("a", MEDIUM), web(3), removal(1), launch(0.5))

    report = explain_node(ctx.view, ctx.moment, ctx.view.node("a"))

    assert [gate.message for gate in report.because if gate.name == "horizon"] == [
        (
            "a saving is expected to last 1h30m: the node's pods have typically run for 3h, and "
            "new nodes undid 1 of the pool's 1 removal in the last 2h, which suggests 45m"
        )
    ]


@pytest.mark.parametrize(("repaid_after_h", "removed"), [(0.5, ["a"]), (1.5, [])])
def test_a_restart_cost_must_be_repaid_within_an_hour_even_in_a_quiet_pool(repaid_after_h, removed):
    saving_usd_per_h = MEDIUM_USD_PER_H - SMALL.offerings[0].price_usd_per_h
    usd = f"{repaid_after_h * saving_usd_per_h:.2f}"
    costly = aged(pod("web-1", "a", annotations={names.RESTART_COST: usd}), WEEKS_H)

    assert disrupted_nodes(consolidate(POOL, node("a", MEDIUM), costly)) == removed


def run_next_command(cluster):
    command = propose(
        DisruptionContext(Projection(cluster, cluster.moment), cluster.moment)
    ).command
    if command:
        cluster.execute(command, 60)
    return command


def get_price(cluster):
    return sum(map(cluster.get_price, cluster.all(NODES).values()))


@pytest.mark.parametrize(
    ("age_h", "usd_per_h"), [(WEEKS_H, CHEAPER_USD_PER_H), (0.5, MEDIUM_USD_PER_H)]
)
def test_only_a_quiet_fleet_moves_to_a_type_that_is_a_fifth_cheaper(age_h, usd_per_h):
    pool = with_disruption(POOL, budgets=(Budget(nodes="2"),))
    nodes = [launch(WEEKS_H, name) for name in "abcdefgh"]
    pods = [aged(pod(f"{app}-{n}", n, "1800m"), age_h) for n in "abcdefgh" for app in "xy"]
    ctx = make_context(pool, *nodes, *pods, types=(MEDIUM, CHEAPER))
    cluster = Projection(ctx.view, ctx.moment)

    for _ in nodes:
        run_next_command(cluster)

    assert get_price(cluster) == pytest.approx(len(nodes) * usd_per_h)


@pytest.mark.parametrize("eviction_cost_s", [0, 900])
@pytest.mark.parametrize("seed", range(3))
def test_every_command_lowers_the_price_however_the_estimate_changes(seed, eviction_cost_s):
    rng, types = Random(seed), (SMALL, MEDIUM, CHEAPER)
    pool = with_disruption(POOL, budgets=(Budget(nodes="2"),))
    nodes = [node(name, rng.choice(types)) for name in "abcdef"]
    pods = [pod(f"{app}-{n}", n, f"{rng.randint(2, 9)}00m") for n in "abcdef" for app in "xy"]
    settings = Settings(eviction_cost_s=eviction_cost_s)
    ctx = make_context(pool, *nodes, *pods, types=types, settings=settings)
    cluster = Projection(ctx.view, ctx.moment)
    prices = [round(get_price(cluster), 6)]

    for _ in range(12):
        for running in cluster.sorted(PODS):
            cluster.put(aged(running, rng.choice((None, -5, 0.1, WEEKS_H, WEEKS_H))))
        if run_next_command(cluster):
            prices.append(round(get_price(cluster), 6))

    assert len(prices) > 1
    assert prices == sorted(set(prices), reverse=True)
