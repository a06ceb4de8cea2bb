"""Models Karpenter's deletion of the nodes that expire during a plan.

A node expires at ``expireAfter``, or with its capacity block.
"""

from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from math import inf

from unmoor.analysis.plan import running_removals
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import Deletion
from unmoor.drain.deadlines.forced_drain import get_expiring_block, get_expiry_time
from unmoor.model.core.meta import with_meta
from unmoor.model.core.node import Node
from unmoor.model.state.modes import get_mode
from unmoor.model.state.ownership import is_managed_node

EXPIRED_BY_KARPENTER = "deleted by Karpenter at expireAfter, without waiting for a replacement"
BLOCK_ENDED = (
    "deleted by Karpenter at the end of a capacity block, without waiting for a replacement"
)


class ExpiredNodes:
    """The deletions that are still ahead in a projection."""

    def __init__(self, view: Projection, includes: Callable[[Node], bool]) -> None:
        self._view = view
        self._ahead = sorted(_list_expiries(view, includes), reverse=True)

    def get_next_s(self) -> float:
        """Return the seconds until the next deletion; infinity if there is none."""
        while self._ahead and self._view.node(self._ahead[-1][1]) is None:
            self._ahead.pop()
        return (self._ahead[-1][0] - self._view.moment.wall).total_seconds() if self._ahead else inf

    def delete_due(self) -> tuple[str, ...]:
        """Delete the nodes that have expired, and return those whose drain nothing holds up.

        The others finish like the deletions that were running in the input.
        """
        deleted = []
        while self.get_next_s() <= 0:
            expired_at, name = self._ahead.pop()
            if node := self._view.node(name):
                self._view.put(with_meta(node, deletion_timestamp=expired_at))
                deleted.append(name)
        waits_s = running_removals.get_waits_s(self._view) if deleted else {}
        finishing = tuple(name for name in deleted if not waits_s.get(name))
        running_removals.prepare_to_finish(self._view, finishing)
        return finishing

    def get_deletion(self, node_names: Iterable[str]) -> Deletion:
        """Return why Karpenter has deleted these nodes."""
        nodes = filter(None, map(self._view.node, node_names))
        is_block = all(get_expiring_block(self._view, node) for node in nodes)
        return Deletion.CAPACITY_BLOCK if is_block else Deletion.EXPIRY


def _list_expiries(
    view: Projection, includes: Callable[[Node], bool]
) -> Iterator[tuple[datetime, str]]:
    """A node that is past its expiry at the start has not been deleted, so unmoor replaces it."""
    if not get_mode(view.identity).expires_before_karpenter:
        return
    for node in filter(includes, view.present_nodes()):
        at = None if node.is_deleting or node.name in view.launched else get_expiry_time(view, node)
        if at and at > view.moment.wall and is_managed_node(view, node):
            yield at, node.name
