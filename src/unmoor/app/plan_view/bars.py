"""How full is each node before and after a plan? Bars of characters that need no colour.

Must not: print.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from rich.text import Text

from unmoor.lifecycle.planning.document import Node, Plan, Pod

CELLS = 10
WIDTH = CELLS + len(" 100%")
BLOCKS, ASCII = "█▒·", "#+."
"""The characters for a node's own pods, for pods that moved in, and for free room."""


def arrivals(plan: Plan) -> dict[str, list[Pod]]:
    """Map each node's name to the moved pods that are on it when the plan ends."""
    last = {move.pod: move.to for command in plan.commands for move in command.moves}
    arrived = defaultdict(list)
    for node in plan.nodes:
        for pod in node.pods:
            if pod.name in last:
                arrived[last[pod.name]].append(pod)
    return dict(arrived)


def use(node: Node, pods: Sequence[Pod]) -> float:
    """The share of a node's cpu or memory that pods request, whichever is larger; 0 if unknown."""
    return max(
        sum(pod.cpu for pod in pods) / node.cpu if node.cpu > 0 else 0,
        sum(pod.memory for pod in pods) / node.memory if node.memory > 0 else 0,
    )


def bar(node: Node, arrived: Sequence[Pod], characters: str) -> Text:
    """Draw a node with its own pods and those that arrived, and the percentage: WIDTH columns."""
    share = use(node, [*node.pods, *arrived])
    filled = min(CELLS, max(round(share * CELLS), bool(arrived)))
    own = min(round(use(node, node.pods) * CELLS), filled - bool(arrived))
    return Text.assemble(
        (characters[0] * own, "cyan"),
        (characters[1] * (filled - own), "green"),
        (characters[2] * (CELLS - filled), "dim"),
        f" {share:4.0%}",
    )
