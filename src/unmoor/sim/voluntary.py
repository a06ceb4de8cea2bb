"""The list of disruption invariants."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Protocol

from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.past import CommandHistory
from unmoor.sim.priced import CostInvariant
from unmoor.sim.protected import ProtectionInvariant
from unmoor.sim.respected import CooldownInvariant
from unmoor.sim.spent import BudgetInvariant


class DisruptionInvariant(Protocol):
    """A stateful invariant about disruption commands."""

    name: str

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        """Yield the violations in one of unmoor's writes. Called before ``record``."""

    def record(self, entry: WriteRecord, writer: str) -> None:
        """Record a write. ``writer`` is "" unless unmoor made it."""


def disruption_invariants(history: CommandHistory) -> tuple[DisruptionInvariant, ...]:
    """Return all disruption invariants for one run."""
    return (
        ProtectionInvariant(history),
        BudgetInvariant(history),
        CooldownInvariant(history),
        CostInvariant(history),
    )
