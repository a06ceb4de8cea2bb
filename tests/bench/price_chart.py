"""Draws the prices of the comparison with real Karpenter, with a panel for each seed and policy."""

from collections.abc import Mapping
from typing import Any

from tests.bench import policies
from unmoor.sim.replay.price_chart import PricePanel, render_price_chart


def render_chart(seeds: Mapping[str, Mapping[str, Any]]) -> str:
    """Return the SVG. Each run of each seed has ``prices``: pairs of seconds and USD/h."""
    panels = []
    for seed, measured in seeds.items():
        for pair in policies.list_pairs(measured):
            theirs, ours = (measured[name] for name in pair.runs)
            spent = f"Karpenter {theirs['spent_usd']:.2f} USD, unmoor {ours['spent_usd']:.2f} USD"
            lines = [theirs["prices"], ours["prices"]]
            panels.append(PricePanel(pair.qualify(f"Seed {seed}"), lines, f"Spent: {spent}"))
    return render_price_chart(panels)
