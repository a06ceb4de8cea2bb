"""Incremental pod counts per topology domain, one group per distinct constraint.

A group counts certain and possible pods and the nodes in each domain. A machine's contribution is
stored so that it can be withdrawn when the machine is narrowed.

The domains of pending machines are computed lazily, for all machines at once. They are rarely
needed: an empty domain in which a machine could be launched is already the minimum.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

import numpy as np
import numpy.typing as npt

from unmoor.engine.bulk.numbering import MemoizedPredicate, TopologyDomains
from unmoor.engine.bulk.shapes import Flags
from unmoor.engine.scene import InFlightMachine, MachineTemplate
from unmoor.model import names

if TYPE_CHECKING:
    from unmoor.engine.bulk.fleet import NewMachines, PackedMachine

_EPOCH = 2**40
"""Exceeds the number of changes in one simulation."""


class MachinePresence:
    """The pending machines that are eligible for one spread constraint."""

    def __init__(
        self,
        domains: TopologyDomains,
        required_labels: Iterable[TopologyDomains],
        matches_base: Callable[[MachineTemplate | InFlightMachine], bool] | None,
        matches_req_group: Callable[[int], bool] | None,
        matches_domain: Callable[[str], bool],
    ) -> None:
        """Take the labels that an eligible machine must have, and the eligibility predicates.

        A predicate of None accepts every machine.
        """
        self._in_domain = MemoizedPredicate(lambda number: matches_domain(domains.names[number]))
        self._domains = domains
        self._required_labels = tuple(
            label for label in required_labels if label.key != names.HOSTNAME
        )
        self._matches_base = matches_base
        self._by_base: MemoizedPredicate | None = None
        self._by_req_group = (
            None if matches_req_group is None else MemoizedPredicate(matches_req_group)
        )
        self._machines: NewMachines
        self._epoch = 0
        self._cached: tuple[int, Flags] = (-1, np.zeros(0, dtype=bool))

    def begin(self, machines: NewMachines) -> None:
        """Attach to the machines of a new simulation."""
        self._machines = machines
        self._epoch = machines.generation * _EPOCH
        matches = self._matches_base
        if matches is not None and self._by_base is None:
            self._by_base = MemoizedPredicate(lambda number: matches(machines.bases[number]))

    @property
    def depends_on_requirements(self) -> bool:
        """Whether eligibility also depends on a machine's other requirements."""
        return self._by_req_group is not None

    @property
    def has_machines(self) -> bool:
        """Whether the simulation has any pending machine."""
        return bool(self._machines.all)

    @property
    def version(self) -> int:
        """A value that changes whenever a result may have changed."""
        machines = self._machines
        total = self._epoch + len(machines.all)
        for label in self._required_labels:
            total += machines.domain_changes[label.key]
        return total if self._by_req_group is None else total + machines.requirement_changes

    def is_eligible(self, machine: PackedMachine) -> bool:
        """Check whether a machine is eligible."""
        return (
            all(machine.domains[label.key] for label in self._required_labels)
            and (self._by_base is None or self._by_base.test(self._machines.get_base_id(machine)))
            and (self._by_req_group is None or self._by_req_group.test(machine.req_group.number))
        )

    def occupied_domains(self) -> Flags:
        """Return the domains that an eligible machine can be in."""
        version = self.version + self._domains.capacity
        if self._cached[0] != version:
            self._cached = (version, self._find_occupied())
        return self._cached[1]

    def count_by_domain(self) -> npt.NDArray[np.int64]:
        """Return the number of eligible machines that can be in each domain."""
        machines, eligible = self._machines, self._eligible_machines()
        if self._domains.key == names.HOSTNAME:
            return np.bincount(
                machines.host_ids[: len(machines)][eligible], minlength=self._domains.capacity
            )
        table = machines.domain_table(self._domains)
        counts = np.zeros(self._domains.capacity, dtype=np.int64)
        counts[: table.shape[1]] = np.count_nonzero(table[eligible], axis=0)
        occupied = np.flatnonzero(counts)
        counts[occupied[~self._in_domain.test_all(occupied)]] = 0
        return counts

    def _find_occupied(self) -> Flags:
        return np.asarray(self.count_by_domain() > 0)

    def _eligible_machines(self) -> Flags:
        machines, count = self._machines, len(self._machines)
        mask: Flags = np.ones(count, dtype=bool)
        mask[machines.removed] = False
        for label in self._required_labels:
            mask &= np.any(machines.domain_table(label), axis=1)
        if self._by_base is not None:
            mask &= self._by_base.test_all(machines.base_ids[:count])
        if self._by_req_group is not None:
            mask &= self._by_req_group.test_all(machines.req_group_ids[:count])
        return mask
