"""A removal that a source suggests, and that has yet to be verified."""

from collections.abc import Sequence
from typing import Literal

import msgspec

from unmoor.engine.results import NewNodeClaim
from unmoor.model.core.pod import Pod
from unmoor.policy.types import Candidate


class Suggestion(msgspec.Struct, frozen=True):
    """Nodes to remove together. If some of them have to stay, the last ones do.

    A repack has exactly its ``replacements``. Any other removal is *ordinary*: it may launch one
    node, for which the cloud chooses among the cheaper types.
    """

    nodes: Sequence[Candidate]
    may_launch: bool = True
    closed: Sequence[str] = ()
    """No pod may move to these nodes, because they go next."""
    source: Literal["order", "trials", "merges", "lookahead", "completion"] = "order"
    is_repack: bool = False
    replacements: Sequence[NewNodeClaim] = ()
    partly_drained: Sequence[Candidate] = ()
    """Nodes that stay in a repack, each with only those ``pods`` that are evicted to make room."""
    is_cost_driven: bool = True
    """Whether a repack has to save money. The nodes of a rollout go at any price."""
    is_chosen: bool = False
    """Whether a command has the nodes already. It is enough then that a placement exists."""
    is_launched: bool = False
    """Whether that command's replacements are nodes of the view. They are paid for in any case, so
    only the fit counts.
    """
    may_repeat_type: bool = False
    """Whether an ordinary replacement may have the type of one of the nodes, because it would not
    be enough to keep that node.
    """
    instance_types: tuple[str, ...] = ()
    """If set, an ordinary replacement gets these types, which must all suit its pods."""

    @property
    def names(self) -> list[str]:
        return [candidate.node.name for candidate in self.nodes]

    @property
    def moved_first(self) -> list[Pod]:
        return [pod for candidate in self.partly_drained for pod in candidate.pods]

    @property
    def pod_count(self) -> int:
        return sum(len(candidate.pods) for candidate in (*self.nodes, *self.partly_drained))

    @property
    def is_single(self) -> bool:
        """Whether this is one node without restrictions, so that its result is the node's own."""
        return len(self.nodes) == 1 and self.may_launch and not self.closed


type Tier = list[Suggestion]
"""Suggestions that compete by their worth. All of them rank above those of the next tier."""
