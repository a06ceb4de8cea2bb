"""What did the workloads of a replay ask for and not get?

Must not: write, or count what was already so in the dump.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import StrEnum
from typing import Any

import msgspec

from unmoor.app.replay.world import Restored
from unmoor.model import kinds, selector
from unmoor.model.duration import format_duration
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.scheduling import Affinity, PodAffinityTerm
from unmoor.model.snapshot import View
from unmoor.policy import drain, protection
from unmoor.runtime.around import Call
from unmoor.sim.actors.restored import workload_of


class Wish(StrEnum):
    """The ways in which a wish is violated (docs/replay.md)."""

    PROTECTED_POD = "protectedPodEvicted"
    BUDGET = "budgetOverrun"
    NAKED_POD = "nakedPodLost"
    WORKLOAD_DOWN = "workloadDown"
    GRACE = "graceCutShort"
    NO_PLACE = "movedPodUnschedulable"
    PREFERENCE = "preferenceGivenUp"


class Violation(msgspec.Struct, frozen=True, rename="camel"):
    """One violated wish of one pod (``namespace/name``), so many seconds into the replay."""

    at_seconds: int
    wish: Wish
    pod: str
    message: str


class Watcher:
    """Sees each pod that unmoor removes, and where its successor lands."""

    def __init__(self, world: Restored) -> None:
        """Pass ``after`` every call of unmoor that succeeds."""
        self._world, self._view = world, world.stage.store
        self._kept: dict[tuple[str, ...], set[str]] = {}
        """The preferences that a removed pod had, by its origin, until its successor is bound."""
        self.removed: dict[str, tuple[str, ...]] = {}
        """The origin of each removed pod, by uid."""
        self.violations: dict[tuple[str, Wish], Violation] = {}
        self._view.subscribe(self._changed)

    def after(self, call: Call) -> None:
        """Judge an eviction or deletion of a pod, which the mirror has not heard of yet."""
        is_removal = call.verb == "delete" or call.subresource == "eviction"
        pod = self._view.get(kinds.PODS, call.ref.name, call.ref.namespace)
        if not is_removal or call.ref.kind != "Pod" or pod is None:
            return
        if pod.is_deleting or pod.uid in self.removed:
            return
        origin = self.removed[pod.uid] = self._world.successors.origin.get(pod.key, pod.key)
        self._kept[origin] = set(preferences_kept(self._view, pod))
        for wish, message in self._by_removal(pod, is_eviction=bool(call.subresource)):
            self._note(pod, wish, message)

    def _by_removal(self, pod: Pod, *, is_eviction: bool) -> Iterator[tuple[Wish, str]]:
        view, owner = self._view, pod.metadata.controller
        machine = view.machine_of(node) if (node := view.node(pod.node_name)) else None
        origin = machine.converted_from if machine else ""
        if kept := protection.of_pod(pod, self._world.clock.now(), origin):
            yield Wish.PROTECTED_POD, f"it is annotated {kept.annotation}"
        for budget in () if is_eviction else drain.budgets_over(view, pod):
            if drain.is_exhausted(budget, pod):
                yield Wish.BUDGET, f"deleted while PodDisruptionBudget {budget.name} allowed none"
        if owner is None:
            yield Wish.NAKED_POD, "no controller recreates it"
        elif pod.is_ready and not any(
            one.is_ready and not one.is_deleting and one.uid not in self.removed
            for one in view.pods_of(owner.uid)
        ):
            yield Wish.WORKLOAD_DOWN, f"it was the last ready pod of {owner.kind} {owner.name}"

    def _changed(self, kind: str, old: Any | None, pod: Any | None) -> None:
        del old
        if kind != "Pod" or pod is None:
            return
        origin = self._world.successors.origin.get(pod.key, ())
        if pod.uid in self.removed:
            if 0 < (got_s := pod.metadata.deletion_grace_period_seconds or 0) < pod.grace_s:
                got, asked = format_duration(got_s), format_duration(pod.grace_s)
                self._note(pod, Wish.GRACE, f"it got {got} of {asked} to stop")
        elif not workload_of(pod) or origin not in self._kept:
            return
        elif pod.node_name:
            if lost := self._kept.pop(origin) - set(preferences_kept(self._view, pod)):
                self._note(pod, Wish.PREFERENCE, f"{min(lost)} does not hold on {pod.node_name}")
        elif pod.is_unschedulable:
            self._note(pod, Wish.NO_PLACE, "it replaces an evicted pod and had to wait for a node")

    def _note(self, pod: Pod, wish: Wish, message: str) -> None:
        found = Violation(round(self._world.clock.now().mono), wish, "/".join(pod.key), message)
        self.violations.setdefault((pod.uid, wish), found)


def preferences_kept(view: View, pod: Pod) -> Iterator[str]:
    """Name the preferred affinity terms of a pod that hold where it runs."""
    node, affinity = view.node(pod.node_name), pod.spec.affinity or Affinity()
    if node is None:
        return
    for index, term in enumerate(
        affinity.node_affinity.preferred if affinity.node_affinity else ()
    ):
        if term.preference.matches(node.metadata.labels, node.name):
            yield f"preferred nodeAffinity[{index}]"
    for field, terms, is_wanted in (
        ("podAffinity", affinity.pod_affinity, True),
        ("podAntiAffinity", affinity.pod_anti_affinity, False),
    ):
        for index, one in enumerate(terms.preferred if terms else ()):
            if _has_neighbor(view, pod, node, one.pod_affinity_term) is is_wanted:
                yield f"preferred {field}[{index}]"


def _has_neighbor(view: View, pod: Pod, node: Node, term: PodAffinityTerm) -> bool:
    domain = node.metadata.labels.get(term.topology_key)
    if domain is None or any(map(selector.problem, (term.label_selector, term.namespace_selector))):
        return False
    spaces = {*term.namespaces} | {
        one.name
        for one in view.sorted(kinds.NAMESPACES)
        if selector.matches(term.namespace_selector, one.metadata.labels)
    }
    if not term.namespaces and term.namespace_selector is None:
        spaces = {pod.namespace}
    return any(
        selector.matches(term.label_selector, other.metadata.labels)
        for near in view.all(kinds.NODES).values()
        if near.metadata.labels.get(term.topology_key) == domain
        for other in view.pods_on(near.name)
        if other.uid != pod.uid and other.namespace in spaces and not other.is_deleting
    )
