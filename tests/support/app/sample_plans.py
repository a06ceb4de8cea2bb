"""Plan documents with round numbers, for the renderer tests."""

from datetime import UTC, datetime

import msgspec

from unmoor.analysis.plan import schema as plan_schema

INJECTION_PAYLOAD = "[/x][red]\x1b[2J\x9b\u202e\n</script><!--<img src=x onerror=alert(1)>$data"


def halving_plan(size: int, pods: int = 2) -> plan_schema.PlanDocument:
    """Build a plan for 40% full nodes at 0.2 USD/h; each even node drains into the next."""
    nodes = [_node(number, pods) for number in range(size)]
    blockers = tuple(
        plan_schema.PlanBlocker(
            "PDB", f"shop/b{n}", "allows none", "relax it", (f"node-{n}",), n / 10, n * 73, n > 1
        )
        for n in range(size - 1, 0, -2)
    )
    return plan_schema.PlanDocument(
        at=datetime(2026, 1, 5, tzinfo=UTC),
        commands=tuple(_command(n // 2, *nodes[n : n + 2]) for n in range(0, size, 2)),
        before=plan_schema.PlanTotals(size, 0, size * 0.2, size * 146),
        after=plan_schema.PlanTotals(size // 2, 0, size * 0.1, size * 73),
        bound=plan_schema.PlanLowerBound(size * 0.08, "resources", ""),
        blockers=blockers,
        nodes=tuple(nodes),
        is_complete=True,
        end="no further savings",
        source="shop.json",
        prices="catalogue",
    )


def plan_with_injection() -> plan_schema.PlanDocument:
    """A plan with markup, escape sequences and script in every kind of string."""
    plan = msgspec.structs.replace(
        halving_plan(4),
        warnings=("shop",),
        what_if=("shop",),
        controller="shop",
        left_out=(plan_schema.PlanIgnoredInput("shop", "", "", ""),),
    )
    text = msgspec.json.encode(plan)
    markers = (
        b"shop node- general m5 us-east further can't catalogue relax allows consolidation not-"
    )
    for marker in markers.split():
        text = text.replace(marker, msgspec.json.encode(INJECTION_PAYLOAD)[1:-1] + marker)
    return msgspec.json.decode(text, type=plan_schema.PlanDocument)


def _node(number: int, pods: int) -> plan_schema.PlanNode:
    return plan_schema.PlanNode(
        name=f"node-{number}",
        node_pool="general",
        instance_type="m5.xlarge",
        zone="us-east-1a",
        capacity_type="on-demand",
        price_per_hour=0.2,
        cpu=4000,
        memory=2**34,
        pods=tuple(
            plan_schema.PlanPod(f"shop/web-{number}-{n}", 1600 // pods, 0, False)
            for n in range(pods)
        ),
        removed_by=None if number % 2 else number // 2,
        skip_reasons=(
            plan_schema.PlanSkipReason("drift", "not-drifted", "it has not drifted"),
            plan_schema.PlanSkipReason(
                "consolidation", "not-cheaper", "can't replace with a cheaper node"
            ),
        ),
    )


def _command(
    number: int, node: plan_schema.PlanNode, destination: plan_schema.PlanNode
) -> plan_schema.PlanCommand:
    return plan_schema.PlanCommand(
        method="consolidation",
        reason="its pods fit elsewhere",
        nodes=(node.name,),
        node_refs=(),
        replacements=(),
        moves=tuple(
            plan_schema.PlanMove(pod.name, destination.name, node.name) for pod in node.pods
        ),
        saving_per_hour=0.2,
        saving_per_month=146,
        disruption_cost=2,
        budgets=(plan_schema.BudgetUse("PDB", "shop/web", 2, 1),),
        risks=(
            plan_schema.PlanRisk(
                plan_schema.RiskKind.LONG_GRACE, node.pods[0].name, "may take 1h to stop"
            ),
        ),
        is_estimate=number > 0,
        start_seconds=number * 2400,
        duration_seconds=2400,
    )
