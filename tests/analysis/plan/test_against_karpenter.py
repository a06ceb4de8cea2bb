"""A plan for a quiet cluster ends no more expensive than Karpenter's rules would."""

from functools import partial
from random import Random

import pytest

from tests.support.builders import replace_fields
from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import consolidating_pool, make_context, node, pod
from unmoor.analysis.plan.build import build_totals
from unmoor.analysis.plan.karpenter_estimate import KarpenterPlanner
from unmoor.analysis.plan.placements import PlacementPredictor
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.lifecycle import conditions
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import Budget, with_disruption
from unmoor.model.kinds import PODS
from unmoor.model.moment import HOUR
from unmoor.policy.budgets.budgets import UNDERUTILIZED
from unmoor.policy.consolidation import karpenter_rules
from unmoor.policy.consolidation.node_sets import filter_within_budgets
from unmoor.policy.cost.removal import try_removal
from unmoor.policy.rescheduling.prediction import Drain, predict_drain
from unmoor.steps.verdict import Reason

SCOPE = PlanScope(wait_s=8 * HOUR)


def offered(name, cpu, price, kind=names.ON_DEMAND):
    return instance_type(
        name, cpu=cpu, memory_gib=4 * cpu, pods=100, price=price, capacity_types=(kind,)
    )


def pool_of(name, types, budget="100%"):
    only = {"key": names.INSTANCE_TYPE, "operator": "In", "values": [it.name for it in types]}
    pool = consolidating_pool(name, requirements=[only])
    return with_disruption(pool, budgets=(Budget(nodes=budget),))


def random_cluster(seed, pool_sizes, **settings):
    """Return one or two pools, the second discounted or spot, whose pods are days old."""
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
        for number in range(rng.randint(*pool_sizes)):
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
        settings=Settings(soft_taints=seed % 2 == 0, **settings),
    )


def run(planner_class, ctx, node_cost=0.0):
    """Return the final price with this cost per node, and the verdicts on the nodes that stay."""
    planner = planner_class(Projection(ctx.view, ctx.moment), SCOPE)
    list(planner)
    assert planner.is_complete
    totals = build_totals(planner.projection)
    return totals.price_per_hour + node_cost * totals.nodes, planner.verdicts


class SpreadingKarpenterPlanner(KarpenterPlanner):
    """Places the moved pods as kube-scheduler does, and starts no drain that unmoor rejects."""

    def __init__(self, initial, scope, *, keeps_spot=False):
        super().__init__(initial, scope)
        self._keeps_spot = keeps_spot
        self._predictor = PlacementPredictor(self.projection, self.caches.pod_cache)

    def _find_removal(self, ctx, ordered):
        ctx.replaces_mixed_capacity = not self._keeps_spot
        if empty := karpenter_rules.find_empty(ctx, ordered):
            return empty
        allowed = filter_within_budgets(ctx, [c for c in ordered if c.pods], UNDERUTILIZED)
        best, sizes = None, range(2, len(allowed) + 1)
        while sizes:
            middle = (len(sizes) - 1) // 2
            found = try_safe_removal(ctx, allowed[: sizes[middle]])
            best, sizes = (found, sizes[middle + 1 :]) if found else (best, sizes[:middle])
        return best or next(filter(None, (try_safe_removal(ctx, [c]) for c in ordered)), None)


def try_safe_removal(ctx, nodes):
    if (removal := try_removal(ctx, nodes)) is None:
        return None
    drain = Drain([c.node.name for c in nodes], removal.plan, is_cost_driven=True)
    return None if predict_drain(ctx, drain).rejection else removal


def list_cases():
    for pool_sizes, count in ((2, 7), 60), ((10, 20), 12):
        for seed in range(1, count + 1):
            marks = [pytest.mark.slow] if seed > count // 12 else []
            yield pytest.param(seed, pool_sizes, marks=marks, id=f"{seed}-up-to-{pool_sizes[1]}")


@pytest.mark.parametrize(("seed", "pool_sizes"), [*list_cases()])
def test_a_plan_is_as_cheap_as_karpenter_or_names_the_protection(seed, pool_sizes):
    ctx = random_cluster(seed, pool_sizes)

    (price, verdicts), (estimate, _) = run(Planner, ctx), run(KarpenterPlanner, ctx)

    # The report names these protections. Each one counts only if it does explain the gap.
    reasons = {verdict.reason for verdict in verdicts}
    if price > 1.03 * estimate:
        keeps_spot = Reason.SPOT_TO_SPOT in reasons
        estimate = max(
            estimate, run(partial(SpreadingKarpenterPlanner, keeps_spot=keeps_spot), ctx)[0]
        )
    if price > 1.03 * estimate and Reason.LOW_SAVINGS_OR_COOLDOWN in reasons:
        price, _ = run(Planner, random_cluster(seed, pool_sizes, eviction_cost_s=0.0))
    if price > 1.03 * estimate:  # The plan may pay unmoor.nodeCost for each node that it saves.
        node_cost = ctx.view.settings.node_cost_usd_per_h
        price, estimate = (run(kind, ctx, node_cost)[0] for kind in (Planner, KarpenterPlanner))
    assert price <= 1.03 * estimate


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


def test_the_estimate_replaces_drifted_nodes_one_at_a_time():
    small = offered("small", 2, 0.1)
    objects = [pool_of("default", [small])]
    for name in "abc":
        own, claim = node(name, small)
        drifted = (*claim.status.conditions, conditions.true(CLAIM_DRIFTED))
        objects += own, replace_fields(claim, status__conditions=drifted)
        objects.append(pod(f"web-{name}", name, "1500m"))
    ctx = make_context(*objects, types=(small,))

    commands = list(KarpenterPlanner(Projection(ctx.view, ctx.moment), SCOPE))

    assert [(c.method, c.nodes) for c in commands] == [("drift", (name,)) for name in "abc"]


def test_the_estimate_removes_no_node_whose_bare_pod_fits_nowhere_else():
    small = offered("small", 2, 0.1)
    ctx = make_context(
        pool_of("default", [small]),
        (*node("a", small), pod("web-1", "a", "1500m")),
        (*node("b", small), pod("large", "b", "1500m", owners=[])),
        (*node("c", small), pod("little", "c", "300m", owners=[]), pod("web-2", "c", "300m")),
        types=(small,),
    )
    planner = KarpenterPlanner(Projection(ctx.view, ctx.moment), SCOPE)

    assert [command.nodes for command in planner] == [("c",)]
    assert sorted(name for _, name in planner.projection.all(PODS)) == ["large", "web-1", "web-2"]
