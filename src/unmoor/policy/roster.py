"""Whose is each node, who counts on it, and what of them holds it back? Found out once for a look.

All methods ask the same. And in the next look the same holds of a node with the very same pods,
unless one of them is on its way out, which is a matter of time, or is of a namespace in which a
budget has changed.

Must not: judge a node (``candidates``).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cached_property
from operator import is_
from typing import TypeAlias

import msgspec

from unmoor.model.disruption_budget import PodDisruptionBudget
from unmoor.model.kinds import BUDGETS, NODES
from unmoor.model.machine import Machine
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.provisioner import Provisioner, validate
from unmoor.model.snapshot import View
from unmoor.model.validation import FieldError
from unmoor.policy import drain, observing, ownership, pods, protection
from unmoor.policy.command import Candidate
from unmoor.policy.verdict import Method, Verdict

_Key: TypeAlias = tuple[Method, str, str, str]
"""For whom it was found, and what it names: uids of node and machine, and the machine's name."""


class _Entry(msgspec.Struct, frozen=True, gc=False):
    """One node. ``is_timeless``: none of its pods is on its way out."""

    pods: tuple[Pod, ...]
    counted: tuple[Pod, ...]
    is_timeless: bool
    namespaces: frozenset[str]
    blocking: dict[_Key, tuple[Verdict, ...]]

    def holds_for(self, there: tuple[Pod, ...]) -> bool:
        """The same would be found of a node with these pods, whenever it is looked at."""
        is_same = len(self.pods) == len(there) and all(map(is_, self.pods, there))
        return is_same and self.is_timeless


class Roster:
    """What is to be known of each node in one view, at one moment, whatever the method."""

    def __init__(
        self, view: View, moment: Moment, before: Roster | None = None, *, is_of_all: bool = False
    ) -> None:
        """``before``: what the last look has found. ``is_of_all``: most nodes are asked about."""
        self.view = view
        self.moment = moment
        self._patience = pods.patience_of(view)
        self._pods = view.pods_by_node() if is_of_all else None
        self._unreadable = view.nodes_with_unreadable_pods()
        self._machines: dict[str, Machine | None] = {}
        self._errors: dict[int, tuple[FieldError, ...]] = {}
        self.entries: dict[str, _Entry] = {}
        """What was found so far, by node; never changed by who looks later."""
        changed = None if before is None else view.changed_since(before.view, BUDGETS)
        self._stale = frozenset(namespace for namespace, _ in changed or ())
        self._known = {} if before is None or changed is None else before.entries
        self._budgets: dict[tuple[str, int], tuple[PodDisruptionBudget, ...]] = {}
        self.candidates: dict[str, Candidate] = {}
        """The nodes that a method was asked about, by name: the next one is asked at once."""

    @cached_property
    def nodes(self) -> list[Node]:
        """The nodes that the methods are asked about, by name."""
        return self.view.sorted(NODES)

    def narrow(self, is_meant: Callable[[Node], bool]) -> None:
        """Ask the methods about some nodes only; the others still take pods."""
        self.nodes = [*filter(is_meant, self.nodes)]

    def budgets_over(self, pod: Pod) -> tuple[PodDisruptionBudget, ...]:
        """Return the budgets that select a pod of this view; pods of a workload share labels."""
        key = (pod.metadata.namespace, id(pod.metadata.labels))
        if key not in self._budgets:
            self._budgets[key] = drain.budgets_over(self.view, pod)
        return self._budgets[key]

    def machine_of(self, node: Node) -> Machine | None:
        """Return the machine behind a node of ours, None when it is not ours or has none."""
        if node.name not in self._machines:
            machine = self.view.machine_of(node)
            is_ours = machine is not None and ownership.is_ours(self.view, node)
            found = observing.as_supposed(self.view, machine) if machine and is_ours else None
            self._machines[node.name] = found
        return self._machines[node.name]

    def errors_of(self, provisioner: Provisioner) -> tuple[FieldError, ...]:
        """Return all that is wrong with a provisioner of this view."""
        found = self._errors.get(id(provisioner))
        if found is None:
            found = self._errors[id(provisioner)] = validate(provisioner)
        return found

    def counted(self, node: str) -> tuple[Pod, ...]:
        """Return the pods that make a node not empty."""
        return self._entry(node).counted

    def blocking(
        self, candidate: Candidate, method: Method, find: Callable[[], Iterable[Verdict]]
    ) -> tuple[Verdict, ...]:
        """Return what its pods have against its going; ``find`` finds it out, if need be."""
        node, machine = candidate.node, candidate.machine
        if node.name in self._unreadable:
            return tuple(find())
        found = self._entry(node.name).blocking
        key = (method, node.uid, machine.uid, machine.name)
        if key not in found:
            found[key] = tuple(find())
        return found[key]

    def _entry(self, node: str) -> _Entry:
        found = self.entries.get(node)
        if found is None:
            found = self.entries[node] = self._made(node)
        return found

    def _made(self, node: str) -> _Entry:
        there = self.view.pods_on(node) if self._pods is None else self._pods.get(node, ())
        known = self._known.get(node)
        if known is not None and known.holds_for(there):
            if known.namespaces.isdisjoint(self._stale):
                return known
            return msgspec.structs.replace(known, blocking={})
        return _Entry(
            pods=there,
            counted=pods.counted(there, self.moment, self._patience),
            is_timeless=not any(pod.is_deleting or protection.is_timed(pod) for pod in there),
            namespaces=frozenset(pod.namespace for pod in there),
            blocking={},
        )
