"""A pool does not come to rest where two nodes could be merged, unless a verdict says why."""

from tests.support.builders import with_budgets
from tests.support.engine.states import ZONES, instance_type
from tests.support.policy.priced_cluster import (
    consolidate,
    consolidating_pool,
    disrupted_nodes,
    get_verdict,
    make_context,
    node,
    pod,
)
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.karpenter.node_pool import Budget, with_disruption
from unmoor.policy.consolidation import method
from unmoor.policy.consolidation.method import should_disrupt
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.removal import try_removal
from unmoor.policy.selection.eligibility import scan_pass
from unmoor.steps.verdict import Method, Reason

POOL = with_budgets(consolidating_pool(), "100%")
HALF, WHOLE = (
    instance_type(name, cpu=cpu, memory_gib=32, price=price, capacity_types=(names.ON_DEMAND,))
    for name, cpu, price in (("half", 4, 0.3), ("whole", 8, 0.5))
)


def in_zone(name, zone):
    labels = {names.ZONE: ZONES[zone]}
    own = pod(f"{name}-1", name, "3", spec={"nodeSelector": labels})
    return (*node(name, HALF, labels=labels), own)


def propose(cpus, **settings):
    """Each node runs one pod of a workload of its own."""
    nodes = [(*node(name, HALF), pod(f"{name}-1", name, cpu)) for name, cpu in cpus.items()]
    return consolidate(POOL, *nodes, types=(HALF, WHOLE), settings=Settings(**settings))


def test_nodes_are_merged_although_their_pods_leave_the_replacement_no_headroom():
    """The trials plan with headroom, so only Karpenter's merge suggests this."""
    assert sorted(disrupted_nodes(propose({"a": "3900m", "b": "3900m"}))) == ["a", "b"]


def test_the_verdict_names_the_rule_against_a_merge_that_karpenter_would_make():
    proposal = propose({"a": "3", "b": "3"}, eviction_cost_s=6 * 3600)

    verdict = get_verdict(proposal, "a")
    assert verdict.reason is Reason.LOW_SAVINGS_OR_COOLDOWN
    assert "it could be removed together with b; however, removing them would" in verdict.message
    assert verdict.evidence["setting"] == "unmoor.evictionCost"


def test_nodes_that_karpenter_could_not_merge_either_keep_their_own_verdicts():
    proposal = consolidate(
        POOL, *((*node(n, HALF), pod(f"{n}-1", n, "3")) for n in "ab"), types=(HALF,)
    )

    assert get_verdict(proposal, "a").reason is Reason.NOT_CHEAPER


def test_two_nodes_are_merged_although_no_order_puts_them_next_to_each_other():
    nodes = in_zone("a", 0), in_zone("b", 1), in_zone("c", 2), in_zone("d", 0)
    settings = Settings(eviction_cost_s=0.0)
    # A command may take only two nodes, so no larger set includes both.
    pool = with_disruption(POOL, budgets=(Budget(nodes="2"),))

    proposal = consolidate(pool, *nodes, types=(HALF, WHOLE), settings=settings)

    assert sorted(disrupted_nodes(proposal)) == ["a", "d"]


def test_a_replacement_is_sized_for_the_node_that_a_budget_leaves_to_the_next_command():
    """Node a alone needs only a small node, but b could then go only together with that one."""
    small, four, medium, old = (
        instance_type(name, cpu=cpu, memory_gib=32, price=price, capacity_types=(names.ON_DEMAND,))
        for name, cpu, price in (
            ("small", 2, 0.1),
            ("four", 4, 0.2),
            ("medium", 5, 0.22),
            ("old", 4, 1.0),
        )
    )
    ctx = make_context(
        with_budgets(consolidating_pool(), "1"),
        (*node("a", old), pod("a-1", "a", "1500m")),
        (*node("b", four), pod("b-1", "b", "3")),
        types=(small, four, medium, old),
        settings=Settings(eviction_cost_s=60.0),
    )

    commands = Planner(Projection(ctx.view, ctx.moment), PlanScope())

    steps = [(c.nodes, [new.instance_types[0] for new in c.replacements]) for c in commands]
    assert steps == [(("a",), ["medium"]), (("b",), [])]


def test_nodes_are_merged_although_those_of_a_dedicated_pool_waste_more():
    def dedicated(name):
        own = pod(f"{name}-1", name, "5500m")
        return (*node(name, WHOLE, node_pool="other"), own)

    other = consolidating_pool("other", taints=[{"key": "dedicated", "effect": "NoSchedule"}])
    nodes = in_zone("a", 0), in_zone("b", 1), in_zone("c", 2), in_zone("d", 0)
    wasteful = (dedicated(f"x{index}") for index in range(8))
    ctx = make_context(
        POOL, other, *nodes, *wasteful, types=(HALF, WHOLE), settings=Settings(eviction_cost_s=0.0)
    )

    assert sorted(disrupted_nodes(method.propose(ctx))) == ["a", "d"]


def test_only_karpenter_replaces_a_spot_node_from_a_cheaper_on_demand_pool():
    costly = instance_type("costly", cpu=16, memory_gib=32, price=4.0)
    on_demand = {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.ON_DEMAND]}
    preferred = consolidating_pool("preferred", weight=10, requirements=[on_demand])
    objects = POOL, preferred, node("a", costly, kind=names.SPOT), pod("web-1", "a")
    ctx = make_context(*objects, types=(HALF, costly))
    as_karpenter = DisruptionContext(ctx.view, ctx.moment, follows_karpenter=True)
    nodes = scan_pass(ctx, Method.CONSOLIDATION, should_disrupt).candidates

    assert try_removal(ctx, nodes) is None
    assert try_removal(as_karpenter, nodes).plan.node_claims[0].node_pool == "preferred"


def test_the_verdict_names_a_merge_of_three_nodes_although_no_two_can_be_merged():
    triple = instance_type(
        "triple", cpu=12, memory_gib=32, price=0.8, capacity_types=(names.ON_DEMAND,)
    )
    nodes = ((*node(name, HALF), pod(f"{name}-1", name, "3")) for name in "abc")
    settings = Settings(eviction_cost_s=6 * 3600)

    proposal = consolidate(POOL, *nodes, types=(HALF, triple), settings=settings)

    assert "it could be removed together with b" in get_verdict(proposal, "a").message
