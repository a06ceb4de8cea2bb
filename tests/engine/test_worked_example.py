"""The example in docs/contribute/engine.md matches the engine's output."""

from pathlib import Path

from tests.support.engine.states import solve
from tests.support.engine.worked_example import (
    PODS,
    PROVISIONING_PODS,
    PROVISIONING_STATE,
    STATE,
    TYPES,
)
from unmoor.engine import solver
from unmoor.engine.results import SchedulingResult
from unmoor.model import names
from unmoor.model.formatting import format_usd_per_h

PAGE = Path(__file__).parents[2] / "docs/contribute/engine.md"


def render_lines(plan: SchedulingResult) -> list[str]:
    """Render one line per pod and machine, as on the page."""
    lines = {name: target for (_, name), target in plan.placements.items()}
    for (_, name), (failure, *_) in plan.unschedulable.items():
        lines[name] = f"{failure.destination}: {failure}"
    pods = [f"{name:<8}{line}" for name, line in lines.items()]
    node_claims = [
        f"{node_claim.name}  {node_claim.requirements.get(names.ZONE).only_value}  "
        f"{', '.join(node_claim.instance_types)}  from "
        f"{format_usd_per_h(node_claim.price_usd_per_h)}"
        for node_claim in plan.node_claims
    ]
    return pods + node_claims


def test_page_matches_placements() -> None:
    plan = solver.solve(STATE, PODS)

    assert plan == solve(STATE, list(PODS))
    assert "\n".join(render_lines(plan)) in PAGE.read_text()


def test_page_matches_new_node_claims() -> None:
    plan = solver.solve(PROVISIONING_STATE, PROVISIONING_PODS)
    lines = [f"{name:<7}{target}" for (_, name), target in plan.placements.items()]
    lines += [
        f"{node_claim.name}  {node_claim.node_pool:<9}{', '.join(node_claim.instance_types):<14}"
        f"from {format_usd_per_h(node_claim.price_usd_per_h)}"
        for node_claim in plan.node_claims
    ]

    assert plan == solve(PROVISIONING_STATE, list(PROVISIONING_PODS))
    assert "\n".join(lines) in PAGE.read_text()


def test_page_matches_prices() -> None:
    prose = " ".join(PAGE.read_text().split())
    for kind in TYPES:
        (price,) = {offering.price_usd_per_h for offering in kind.offerings}
        assert f"a `{kind.name}` costs {format_usd_per_h(price)}" in prose
