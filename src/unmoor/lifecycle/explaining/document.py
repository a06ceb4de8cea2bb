"""An explanation as ``unmoor explain -o json`` prints it.

Must not: decide anything.
"""

from __future__ import annotations

from datetime import datetime
from enum import StrEnum

from unmoor.lifecycle.planning.document import Part


class Result(StrEnum):
    """What a gate says. ``skip``: an earlier gate refused, so this one was not asked."""

    PASS = "pass"  # noqa: S105 - no password
    REFUSE = "refuse"
    SKIP = "skip"
    INFO = "info"


class Gate(Part):
    """One check. ``reason`` and ``evidence`` are those of the controller's verdict.

    ``since``: None where the cluster does not record it. ``until``: when it lapses by itself.
    ``remedy``: what would lift it, unless the message says so.
    """

    name: str
    result: Result
    message: str = ""
    reason: str = ""
    remedy: str = ""
    since: datetime | None = None
    until: datetime | None = None
    evidence: dict[str, str | int | float | bool] = {}


class Section(Part):
    """Gates in the order in which they are asked. ``method``: whose they are, "" for all."""

    title: str
    gates: tuple[Gate, ...]
    method: str = ""

    @property
    def refusals(self) -> tuple[Gate, ...]:
        """The gates that refuse."""
        return tuple(one for one in self.gates if one.result is Result.REFUSE)


class Missing(Part):
    """One unmet constraint. ``short``: millicores, bytes or a count; 0 where it is no amount."""

    constraint: str
    subject: str
    message: str
    short: int


class Destination(Part):
    """An existing or new node that refuses a pod."""

    destination: str
    missing: tuple[Missing, ...]


class Unplaced(Part):
    """A pod that fits nowhere. ``nodes_refusing``: constraint to a number of nodes."""

    pod: str
    destinations: tuple[Destination, ...] = ()
    nodes_refusing: dict[str, int] = {}


class Explanation(Part):
    """The answer in a word (``outcome``) and a sentence, the gates that decide it, the details.

    ``moves``: ``namespace/name`` of a pod to where it is expected to go.
    """

    object: str
    outcome: str
    answer: str
    because: tuple[Gate, ...] = ()
    facts: dict[str, str] = {}
    sections: tuple[Section, ...] = ()
    moves: dict[str, str] = {}
    unplaced: tuple[Unplaced, ...] = ()
