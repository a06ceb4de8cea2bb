"""The decision on one pod: the table's ruling, and what is reported about it."""

from typing import NamedTuple

from unmoor.drain.table import MoveAction, Row
from unmoor.model.core.pod import Pod
from unmoor.steps.verdict import Reason


class PodMove(NamedTuple):
    """A move without a ``reason`` is not reported."""

    row: Row
    action: MoveAction
    reason: Reason | None = None
    cause: str = ""
    remedy: str = ""
    is_warning: bool = False
    awaited: tuple[Pod, ...] = ()
    """The pods whose surges must succeed first."""
    yields_to_max_wait: bool = True
    note: str = ""
    """Why the pod stays although its patience has ended."""
    is_below_floor: bool = False

    @property
    def message(self) -> str:
        return "; ".join(filter(None, (self.cause, self.note, self.remedy)))

    def because(self, reason: Reason, cause: str, remedy: str = "") -> PodMove:
        return self._replace(reason=reason, cause=cause, remedy=remedy)
