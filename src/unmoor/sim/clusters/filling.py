"""Places the pods of a generated cluster: fill to peak size, then scale down.

The profile's share of pods is kept pending. The others are placed together with the surplus pods
that each app had at its peak. Each app is then scaled down, removing unplaced pods first and then
random ones (for a StatefulSet, the highest ordinals).

The scheduler is simple: zones rotate, and a pod goes to the least used of a few feasible nodes. It
honours taints, selectors, resources, host ports, volumes and required inter-pod constraints, and
ignores preferences. Requests are overestimated, so a pod that fits here fits in any scheduler.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil
from typing import NamedTuple

from unmoor.sim.clusters.apps import GeneratedApp
from unmoor.sim.clusters.mix import ClusterFeature, ClusterProfile
from unmoor.sim.clusters.placing import PodPlacer

PLACEMENT_ROUNDS = 2
"""A pod with affinity to another app can fail until that app is placed."""


class GeneratedPlacement(NamedTuple):
    """A pod's ordinal within its app, and its node ("" if pending)."""

    ordinal: int
    node: str


def place_pods(profile: ClusterProfile, placer: PodPlacer) -> list[list[GeneratedPlacement]]:
    """Return the final placement of each app's pods."""
    pending = _pick_pending(profile, placer.apps)
    assignments = _place_at_peak(profile, placer, pending)
    rng = profile.rng("scaling down")
    for app_index, app in enumerate(placer.apps):
        kept = app.pods - len(pending[app_index])
        surplus = list(assignments[app_index])
        if _is_ordered(app):
            surplus = [ordinal for ordinal in surplus if ordinal >= app.pods]
        else:
            surplus = rng.sample(surplus, max(len(surplus) - kept, 0))
        for ordinal in surplus:
            placer.remove(app_index, assignments[app_index].pop(ordinal))
    return [
        [
            GeneratedPlacement(ordinal, node_by_ordinal.get(ordinal, ""))
            for ordinal in _final_ordinals(app, node_by_ordinal)
        ]
        for app, node_by_ordinal in zip(placer.apps, assignments, strict=True)
    ]


def _is_ordered(app: GeneratedApp) -> bool:
    """True for a StatefulSet, whose pods and claims are numbered."""
    return any(volume.feature is not ClusterFeature.VOLUME_EPHEMERAL for volume in app.volumes)


def _pick_pending(profile: ClusterProfile, apps: Sequence[GeneratedApp]) -> list[set[int]]:
    """Return the ordinals of each app that are deliberately left pending."""
    runnable = [
        (app_index, ordinal)
        for app_index, app in enumerate(apps)
        for ordinal in range(app.pods)
        if not app.is_always_pending
    ]
    pending: list[set[int]] = [
        set(range(app.pods)) if app.is_always_pending else set() for app in apps
    ]
    count = ceil(round(profile.pending * len(runnable), 6))
    for app_index, ordinal in profile.rng("held").sample(runnable, count):
        pending[app_index].add(ordinal)
    for app_index, app in enumerate(apps):
        if ClusterFeature.VOLUME_WAITING in app.features:
            pending[app_index].add(app.pods - 1)
    return pending


def _place_at_peak(
    profile: ClusterProfile, placer: PodPlacer, pending: list[set[int]]
) -> list[dict[int, str]]:
    """Return, for each app, the node of every ordinal that could be placed."""
    queue = [
        (app_index, ordinal)
        for app_index, app in enumerate(placer.apps)
        for ordinal in range(app.peak_pods)
        if ordinal not in pending[app_index] and not app.is_always_pending
    ]
    profile.rng("order").shuffle(queue)
    # Largest first, since a cluster that grew with its pods has room for each; surplus last.
    queue.sort(
        key=lambda item: (item[1] >= placer.apps[item[0]].pods, *_largest_first(placer, item[0]))
    )
    assignments: list[dict[int, str]] = [{} for _ in placer.apps]
    for _ in range(PLACEMENT_ROUNDS):
        unschedulable_apps: set[int] = set()
        unplaced = []
        for app_index, ordinal in queue:
            node = "" if app_index in unschedulable_apps else placer.place(app_index, ordinal)
            if node:
                assignments[app_index][ordinal] = node
                continue
            unplaced.append((app_index, ordinal))
            if not placer.apps[app_index].volumes:
                unschedulable_apps.add(app_index)  # its pods are identical and no capacity is freed
        queue = unplaced
    return assignments


def _largest_first(placer: PodPlacer, app_index: int) -> tuple[int, int]:
    size = placer.apps[app_index].size
    return -size.memory_mib, -size.cpu_milli


def _final_ordinals(app: GeneratedApp, node_by_ordinal: dict[int, str]) -> list[int]:
    """Return ``app.pods`` ordinals: the placed ones, then the lowest unplaced ones."""
    if _is_ordered(app):
        return list(range(app.pods))
    unplaced = (
        ordinal for ordinal in range(max(app.peak_pods, app.pods)) if ordinal not in node_by_ordinal
    )
    missing = app.pods - len(node_by_ordinal)
    return sorted([*node_by_ordinal, *(next(unplaced) for _ in range(missing))])
