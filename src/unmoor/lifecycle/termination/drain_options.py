"""The ways in which the drains of a termination, a command and ``unmoor drain`` differ."""

from collections.abc import Sequence
from functools import partial

import msgspec

from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.drain.evictions import move_records
from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.evictions.returning_pods import ReturningPods
from unmoor.lifecycle.moves import causes
from unmoor.lifecycle.moves.overrides import Overrides
from unmoor.lifecycle.moves.records import DrainRecords
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import MovedOwner
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import drains
from unmoor.steps.verdict import Method, Verdict


class DrainOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of a drain. The defaults are those of ``unmoor drain``."""

    method: Method = Method.DRAIN
    excludes_from_load_balancers: bool = False
    deadline: DrainDeadline = DrainDeadline()
    moved: tuple[MovedOwner, ...] | None = None
    """The owners of the node's pods, if the drain is voluntary although it has no Disruption."""
    purpose: str = ""
    """The disruption method of such a drain."""
    cause: move_records.MoveCause = causes.MANUAL
    """What the records of the moved pods say, if the drain is not the controller's."""
    surges: bool = False
    """Pods may surge although the drain has no Disruption."""
    is_node_claim: bool = False
    """The node is terminated as in Karpenter v1: it gets the disrupted taint, and pods with
    ``karpenter.sh/do-not-disrupt`` stay until the deadline is near.
    """
    is_forced: bool = False
    """A command took the node under its ``terminationGracePeriod``. Every protected pod stays until
    the deadline is near, and then a pod that its PDB holds is deleted in time to stop gracefully.
    """
    postpones_deletions: bool = False
    """This step deletes no pod for the deadline, because other pods must move first."""

    def is_past_deadline(self, moment: Moment) -> bool:
        left_s = self.deadline.get_remaining_s(moment.wall)
        return left_s is not None and left_s <= 0


def describe_moves(
    view: View, node: Node, options: DrainOptions, moment: Moment, verdicts: Sequence[Verdict] = ()
) -> DrainRecords:
    is_manual = options.method is Method.DRAIN
    cause = options.cause if is_manual else causes.describe_drain(view, node)
    overrides = Overrides(view, node, options.deadline, cause.method, moment)
    return DrainRecords(view, cause, overrides, verdicts)


def missing_labels(node: Node, options: DrainOptions) -> dict[str, str]:
    if not options.excludes_from_load_balancers:
        return {}
    if names.EXCLUDE_FROM_LOAD_BALANCERS in node.metadata.labels:
        return {}
    return {names.EXCLUDE_FROM_LOAD_BALANCERS: names.EXCLUDE_FROM_LOAD_BALANCERS_VALUE}


def find_returning_pods(
    view: View, node: Node, options: DrainOptions, memory: Memory, moment: Moment
) -> ReturningPods:
    get_wait_end = partial(drains.get_returning_pods_end, view, node, moment)
    return ReturningPods(view, node, options.deadline, memory, moment, get_wait_end)
