"""The bin packer: the reference scheduler's algorithm, scaled to whole clusters.

It has the same queue, node order and machine narrowing, and no rules of its own. Identical pods are
handled as one class, nodes are filtered as arrays, and an unschedulable class is retried only after
a machine is added or a relevant count changes.

Failure reasons are computed lazily, by running the reference scheduler on the final state. That
scans every pod, so identical pods share a diagnosis and the total work is capped.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from math import inf
from typing import TYPE_CHECKING

from unmoor.engine import blame, oracle
from unmoor.engine.bulk.fleet import PackedMachine
from unmoor.engine.bulk.prices import PriceIndex
from unmoor.engine.defaulted import without_type_defaults
from unmoor.engine.plan import NewMachine, SchedulingResult
from unmoor.engine.pricing import cheapest_offering
from unmoor.engine.refusal import FilterFailure, FilterFailures
from unmoor.engine.scene import MachineTemplate
from unmoor.engine.wish import PodInfo
from unmoor.model import names
from unmoor.model.base import Key
from unmoor.model.instance import InstanceType
from unmoor.model.requirement import Requirements

if TYPE_CHECKING:
    from unmoor.engine.bulk.crowd import EquivalenceClass
    from unmoor.engine.bulk.greedy import BinPacker

MAX_DIAGNOSIS_COST = 500_000
"""Caps the pod, node and type checks (about 7 us each) spent on one result's reasons. The first
diagnosis always runs.
"""
PROVISIONER_DIAGNOSIS_COST = 10
"""The cost of diagnosing one provisioner, excluding its types."""


class Diagnoser:
    """Diagnoses unschedulable pods with the reference scheduler, on the packer's final state."""

    def __init__(self, packer: BinPacker) -> None:
        """Take a packer that has finished and will not run again."""
        self._packer = packer
        self._invalid = dict(packer.invalid)
        self._unplaced = {pod.key: (pod, relaxation) for pod, relaxation in packer.queue}
        self._cached_reference: oracle.ReferenceScheduler | None = None
        self._by_class: dict[int, tuple[FilterFailure, ...]] = {}

    def get_self(self) -> Diagnoser:
        """Return self, for use as a constant factory."""
        return self

    def estimate_cost(self, key: Key) -> int:
        """Return the cost of diagnosing this pod; 0 if it is cached."""
        if key in self._invalid or self._get_class(key).number in self._by_class:
            return 0
        return _estimate_cost(self._reference, self._get_class(key))

    def diagnose(self, key: Key) -> tuple[FilterFailure, ...]:
        """Return the failures of the nearest destinations."""
        if key in self._invalid:
            return self._invalid[key]
        pod_class = self._get_class(key)
        if pod_class.number not in self._by_class:
            self._by_class[pod_class.number] = self._reference.explain(pod_class.pod_info)
        return self._by_class[pod_class.number]

    def destinations(self, key: Key) -> tuple[list[FilterFailures], list[FilterFailures]]:
        """Return the failures of every node, and of every provisioner or else of the pod itself."""
        if key not in self._unplaced:
            return [], [self._invalid[key]]
        nodes, provisioners = self._reference.destinations(self._get_class(key).pod_info)
        if not nodes and not provisioners:
            return [], [self.diagnose(key)]
        return [failures for failures in nodes if failures], [
            failures for failures in provisioners if failures
        ]

    def _get_class(self, key: Key) -> EquivalenceClass:
        return self._packer.classes.get(*self._unplaced[key])

    @property
    def _reference(self) -> oracle.ReferenceScheduler:
        if self._cached_reference is None:
            self._cached_reference = _to_reference(self._packer)
        return self._cached_reference


class LazyFailures(Mapping[Key, tuple[FilterFailure, ...]]):
    """The failures of each unschedulable pod, computed on access and cached.

    Returns () once ``max_cost`` is spent; a later result can diagnose that pod if it is read first.
    """

    def __init__(
        self,
        keys: Iterable[Key],
        get_diagnoser: Callable[[], Diagnoser],
        max_cost: int = MAX_DIAGNOSIS_COST,
    ) -> None:
        """Take the unschedulable pods' keys; ``get_diagnoser`` is called on access."""
        self._keys = dict.fromkeys(keys)
        self._get_diagnoser = get_diagnoser
        self._cache: dict[Key, tuple[FilterFailure, ...]] = {}
        self._spent, self._max_cost = 0, max_cost

    def __getitem__(self, key: Key) -> tuple[FilterFailure, ...]:
        """Return the failures of the nearest destinations."""
        if key not in self._keys:
            raise KeyError(key)
        if key not in self._cache:
            diagnoser = self._get_diagnoser()
            cost = diagnoser.estimate_cost(key)
            if cost and self._spent and self._spent + cost > self._max_cost:
                return ()
            self._spent += cost
            self._cache[key] = diagnoser.diagnose(key)
        return self._cache[key]

    def destinations(self, key: Key) -> tuple[list[FilterFailures], list[FilterFailures]]:
        """Return :meth:`Diagnoser.destinations`, regardless of the budget."""
        return self._get_diagnoser().destinations(key)

    def reset_budget(self) -> None:
        """Reset the budget for the pods that are not diagnosed yet."""
        self._spent = 0

    def __iter__(self) -> Iterator[Key]:
        """Iterate over invalid pods first, then those that did not fit."""
        return iter(self._keys)

    def __len__(self) -> int:
        """Return the number of unschedulable pods."""
        return len(self._keys)

    def __eq__(self, other: object) -> bool:
        """Compare equal to any mapping with the same failures."""
        return isinstance(other, Mapping) and dict(self) == dict(other)

    __hash__ = None  # type: ignore[assignment]


def reuse_result(result: SchedulingResult) -> SchedulingResult:
    """Return a cached result with its diagnosis budget reset."""
    if isinstance(result.unschedulable, LazyFailures):
        result.unschedulable.reset_budget()
    return result


def _estimate_cost(scheduler: oracle.ReferenceScheduler, pod_class: EquivalenceClass) -> int:
    """Count every pod once per constraint, and a provisioner's types once per alternative."""
    pod_info = pod_class.pod_info
    constraints = (
        1
        + len(pod_info.spreads)
        + sum(map(len, pod_info.pod_affinity))
        + len(pod_info.pod_anti_affinity)
    )
    constraints += sum(term.pod_selector.matches_pod(pod_info.pod) for term in scheduler.watched)
    cost = constraints * sum(1 + len(node.pods) for node in scheduler.nodes)
    templates = blame.filter_selected_templates(pod_info, scheduler.state.templates)
    return cost + sum(_estimate_template_cost(template, pod_info) for template in templates)


def _estimate_template_cost(template: MachineTemplate, pod_info: PodInfo) -> int:
    """Types excluded by the provisioner's defaults count too."""
    wider = without_type_defaults(template) or template
    undefined = names.PROVIDER_LABELS
    alternatives = sum(
        wider.requirements.is_compatible(alternative, undefined=undefined)
        for alternative in pod_info.alternatives
    )
    return PROVISIONER_DIAGNOSIS_COST + alternatives * len(wider.types)


def _to_reference(packer: BinPacker) -> oracle.ReferenceScheduler:
    scheduler = oracle.ReferenceScheduler(
        packer.state, [packer.existing.get_node(index) for index in range(packer.existing.count)]
    )
    scheduler.machines = [
        machine.to_pending_machine(packer.types) for machine in packer.machines.all
    ]
    scheduler.remaining |= packer.remaining
    scheduler.watched = packer.watched
    return scheduler


def build_result(
    packer: BinPacker, prices: PriceIndex, get_diagnoser: Callable[[], Diagnoser] | None = None
) -> SchedulingResult:
    """Build the result of a finished run.

    Pass ``get_diagnoser`` if ``packer`` will run again.
    """
    if get_diagnoser is None:
        get_diagnoser = Diagnoser(packer).get_self
    unplaced = {pod.key: None for pod, _ in packer.queue}
    invalid = [key for key in packer.invalid if key not in unplaced]
    return SchedulingResult(
        placements=packer.placements,
        machines=tuple(
            _to_new_machine(machine, packer.columns, prices)
            for machine in packer.machines.all
            if not machine.is_in_flight
        ),
        unschedulable=LazyFailures([*invalid, *unplaced], get_diagnoser),
        relaxed=packer.relaxed,
    )


def _to_new_machine(
    machine: PackedMachine, columns: Sequence[str], prices: PriceIndex
) -> NewMachine:
    _, cheapest = prices.rank(machine.req_group)
    chosen = prices.select_for_launch(machine.req_group, machine.flags).tolist()
    price = float(cheapest[chosen[0]])
    requested = set(machine.base.daemon_overhead)
    for pod_class in machine.pod_classes:
        requested |= pod_class.pod_info.requests.keys()
    amounts = dict(zip(columns, machine.requests.tolist(), strict=True))
    return NewMachine(
        name=machine.name,
        provisioner=machine.base.provisioner,
        requirements=machine.req_group.requirements,
        instance_types=tuple(prices.names[index] for index in chosen),
        requests={name: amounts[name] for name in columns if name in requested},
        pods=tuple(pod.key for pod in machine.pods),
        price_usd_per_h=None if price == inf else price,
        price_book=_find_price_book(prices.types.all[chosen[0]], machine.req_group.requirements),
    )


def _find_price_book(instance_type: InstanceType, requirements: Requirements) -> str:
    """Return the price book of the cheapest offering; searched only if the type has several."""
    return (
        cheapest_offering(instance_type, requirements).price_book
        if instance_type.spot_book
        else instance_type.price_book
    )
