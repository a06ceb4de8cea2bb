"""What have worlds met? A rule that nothing has come near to says nothing.

Counted are commands of each method, how far they came, and what befell them. What is expected
follows from the methods' rows and from what can be drawn, so that neither grows unnoticed.

Must not: judge what unmoor did.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from unmoor.sim import interruptions
from unmoor.sim.draws import CONSISTENCY_FAULTS, KINDS_OF_FAULTS
from unmoor.sim.methods import METHODS
from unmoor.sim.shutdowns.draws import OUTAGES, OUTCOMES

FAULTS = (*KINDS_OF_FAULTS, *CONSISTENCY_FAULTS)
DELETING = ("Pending", "Deleting", "Settling", "Succeeded", "Cancelled")
"""How far a command that only deletes can come, in this order."""
REPLACING = ("Pending", "Launching", "Deleting", "Settling", "Succeeded", "Cancelled")


def expected(*, shutdowns: bool = False) -> list[str]:
    """Return everything that enough worlds, or enough shutdown worlds, must meet."""
    if shutdowns:
        return [*(f"outcomes {what}" for what in OUTCOMES), *OUTAGES, *FAULTS]
    found: list[str] = []
    for method, row in METHODS.items():
        found += [f"{method}/delete {phase}" for phase in DELETING]
        found += [f"{method}/replace {phase}" for phase in REPLACING if row.takes_pods]
    return [*found, *(f"interruptions {what}" for what in interruptions.COUNTED), *FAULTS]


def never_met(met: Mapping[str, int], *, shutdowns: bool = False) -> list[str]:
    """Return what is expected and was not met."""
    return [what for what in expected(shutdowns=shutdowns) if not met.get(what)]


def lines(met: Mapping[str, int], *, shutdowns: bool = False) -> Iterator[str]:
    """Say it for people: a line for each kind of command, one for the faults."""
    said: dict[str, list[str]] = {}
    for what in expected(shutdowns=shutdowns):
        is_fault = what in FAULTS or what in OUTAGES
        kind, _, phase = ("faults", "", what) if is_fault else what.partition(" ")
        said.setdefault(kind, []).append(f"{phase} {met.get(what, 0):,}")
    yield from (f"{kind}: {', '.join(counts)}" for kind, counts in said.items())
