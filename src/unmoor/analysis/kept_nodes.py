"""Groups the verdicts of a disruption pass into the reasons why each pool's nodes are kept."""

from collections.abc import Iterable

from unmoor.analysis.plan.schema import ReportStruct
from unmoor.model.kinds import NODES
from unmoor.model.message import mentions
from unmoor.model.state.snapshot import View
from unmoor.policy.modes.observe_mode import get_assumed_removed
from unmoor.steps.verdict import NOT_APPLICABLE_REASONS, Method, Reason, Verdict

NOT_BLOCKERS = frozenset(
    {
        *NOT_APPLICABLE_REASONS,
        Reason.NOT_MANAGED,
        Reason.BEING_DELETED,
        Reason.IN_DISRUPTION,
        Reason.OBSERVED,
        Reason.TYPES_UNKNOWN,
        Reason.AWAITING_NEXT_COMMAND,
    }
)
"""With these reasons a node is not unmoor's to remove, is leaving, or is not evaluated yet."""


class KeptNodes(ReportStruct):
    """The nodes that are kept for one reason, and the verdict for one of them."""

    reason: str
    nodes: int
    example: str
    node_names: tuple[str, ...] = ()


def group_kept_nodes(view: View, verdicts: Iterable[Verdict]) -> dict[str, list[KeptNodes]]:
    """Return the groups of each pool, largest first. No node is in two of them."""
    groups: dict[tuple[str, Reason], dict[str, Verdict]] = {}
    for verdict in _select_blockers(view, verdicts):
        if (node := view.node(verdict.subject.name)) is not None and node.node_pool_name:
            groups.setdefault((node.node_pool_name, verdict.reason), {})[node.name] = verdict
    by_pool: dict[str, list[KeptNodes]] = {}
    for pool, reason in sorted(groups, key=lambda key: (key[0], -len(groups[key]), key[1])):
        name = min(by_node := groups[pool, reason])
        text = by_node[name].body
        example = text if mentions(text, name) else f"on node {name}, {text}"
        group = KeptNodes(str(reason), len(by_node), example, tuple(sorted(by_node)))
        by_pool.setdefault(pool, []).append(group)
    return by_pool


def _select_blockers(view: View, verdicts: Iterable[Verdict]) -> list[Verdict]:
    """Return, for each node that no method would remove, the first verdict that keeps it."""
    leaving = set(get_assumed_removed(view))
    blocked: dict[str, Verdict] = {}
    turned_off: dict[str, Verdict] = {}
    for verdict in (v for v in verdicts if v.subject.kind == NODES.kind):
        name = verdict.subject.name
        if not verdict.is_blocking or verdict.reason is Reason.AWAITING_NEXT_COMMAND:
            leaving.add(name)
        elif verdict.reason not in NOT_BLOCKERS:
            blocked.setdefault(name, verdict)
        elif verdict.reason is Reason.NOT_CONFIGURED and verdict.method is Method.CONSOLIDATION:
            # Of all methods that are turned off, only consolidation explains why nothing is saved.
            turned_off[name] = verdict
    return [verdict for name, verdict in (turned_off | blocked).items() if name not in leaving]
