"""A plan for a quiet cluster ends no more expensive than Karpenter's rules would."""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from tests.support.builders import replace_fields
from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import consolidating_pool, make_context, node, pod
from unmoor.analysis.plan.build import build_totals
from unmoor.analysis.plan.karpenter_estimate import KarpenterPlanner
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.lifecycle import conditions
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import Budget, with_disruption
from unmoor.model.kinds import to_core
from unmoor.model.moment import HOUR
from unmoor.policy.verdict import Reason

SCOPE = PlanScope(wait_s=8 * HOUR)


def offered(name, cpu, price, kind=names.ON_DEMAND):
    return instance_type(
        name, cpu=cpu, memory_gib=4 * cpu, pods=100, price=price, capacity_types=(kind,)
    )


def pool_of(name, types, budget="100%"):
    only = {"key": names.INSTANCE_TYPE, "operator": "In", "values": [it.name for it in types]}
    pool = replace(to_core(consolidating_pool(name, requirements=[only])), origin=Origin.NODE_POOL)
    return with_disruption(pool, budgets=(Budget(nodes=budget),))


def random_cluster(seed):
    """Return one or two pools, the second discounted or spot, whose pods are days old.

    In a much smaller cluster, chance in the packing of a single node decides more than 3%.
    """
    rng = Random(f"quiet/{seed}")
    rates = {"default": 0.05} | rng.choice(({}, {}, {"discounted": 0.02}, {"spot": 0.02}))
    budget, objects, types = rng.choice(("100%", "30%", "10%")), [], []
    for pool, rate in rates.items():
        kind = names.SPOT if pool == "spot" else names.ON_DEMAND
        sizes = [
            offered(f"{pool}{cpu}", cpu, cpu * rate * rng.uniform(0.8, 1.2), kind)
            for cpu in (2, 4, 8, 16)
        ]
        types += sizes
        objects.append(pool_of(pool, sizes, budget))
        for number in range(rng.randint(10, 20)):
            name, size = f"{pool}{number}", rng.choice(sizes)
            objects.append(node(name, size, node_pool=pool, kind=kind))
            left = size.allocatable["cpu"] * rng.uniform(0.3, 1.0)
            while (left := left - (cpu := rng.choice((250, 500, 1000, 1500, 3000)))) >= 0:
                running = pod(f"app{len(objects)}-1", name, f"{cpu}m")
                objects.append(
                    replace_fields(running, status__conditions=(conditions.true("Ready"),))
                )
    return make_context(
        *objects,
        types=tuple(types),
        after_s=48 * HOUR,
        settings=Settings(soft_taints=seed % 2 == 0),
    )


def run(planner_class, ctx):
    """Return the final price, and the verdicts on the nodes that stay."""
    planner = planner_class(Projection(ctx.view, ctx.moment), SCOPE)
    list(planner)
    assert planner.is_complete
    return build_totals(planner.projection).price_per_hour, planner.verdicts


@pytest.mark.parametrize(
    "seed", [*range(1, 4), *(pytest.param(n, marks=pytest.mark.slow) for n in range(4, 25))]
)
def test_a_plan_is_as_cheap_as_karpenter_or_names_the_protection(seed):
    ctx = random_cluster(seed)

    (price, verdicts), (estimate, _) = run(Planner, ctx), run(KarpenterPlanner, ctx)

    protections = {Reason.SPOT_TO_SPOT, Reason.LOW_SAVINGS_OR_COOLDOWN}
    assert price <= 1.03 * estimate or protections & {verdict.reason for verdict in verdicts}


@pytest.mark.parametrize("budget", ["100%", "1"])
def test_a_small_saving_in_one_pool_does_not_rule_out_a_larger_one_in_another(budget):
    prepaid, spot = offered("prepaid", 16, 0.034), offered("spot", 16, 0.245, names.SPOT)
    ctx = make_context(
        pool_of("default", [prepaid], budget),
        pool_of("flexible", [spot], budget),
        node("p", prepaid),
        node("s", spot, node_pool="flexible", kind=names.SPOT),
        (pod("db-1", "p", "6"), pod("web-1", "s", "3"), pod("web-2", "s", "3")),
        types=(prepaid, spot),
    )

    assert run(Planner, ctx)[0] == pytest.approx(0.034)
