"""Renders a plan for the terminal: the summary first, then the details.

Unless verbose, lists are truncated, so the output does not grow with the cluster. Color is never
the only signal. Lines break only between words, so names can be copied. Input strings are never
interpreted as markup or escape sequences.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from rich.text import Text

from unmoor.lifecycle.planning.document import PlanDocument, PlanNode, PlanPod

BAR_CELLS = 10
BAR_WIDTH = BAR_CELLS + len(" 100%")
BLOCK_CHARS, ASCII_CHARS = "█▒·", "#+."
"""The characters for a node's own pods, moved-in pods and free capacity."""


def moved_pods_by_node(plan: PlanDocument) -> dict[str, list[PlanPod]]:
    """Map each node's name to the moved pods that are on it when the plan ends."""
    destinations = {move.pod: move.to for command in plan.commands for move in command.moves}
    moved_in = defaultdict(list)
    for node in plan.nodes:
        for pod in node.pods:
            if pod.name in destinations:
                moved_in[destinations[pod.name]].append(pod)
    return dict(moved_in)


def compute_utilization(node: PlanNode, pods: Sequence[PlanPod]) -> float:
    """Return the larger of the requested CPU and memory shares; 0 if unknown."""
    return max(
        sum(pod.cpu for pod in pods) / node.cpu if node.cpu > 0 else 0,
        sum(pod.memory for pod in pods) / node.memory if node.memory > 0 else 0,
    )


def draw_bar(node: PlanNode, moved_in: Sequence[PlanPod], characters: str) -> Text:
    """Draw a node's own and moved-in pods and the percentage, in BAR_WIDTH columns."""
    share = compute_utilization(node, [*node.pods, *moved_in])
    filled = min(BAR_CELLS, max(round(share * BAR_CELLS), bool(moved_in)))
    own = min(round(compute_utilization(node, node.pods) * BAR_CELLS), filled - bool(moved_in))
    return Text.assemble(
        (characters[0] * own, "cyan"),
        (characters[1] * (filled - own), "green"),
        (characters[2] * (BAR_CELLS - filled), "dim"),
        f" {share:4.0%}",
    )
