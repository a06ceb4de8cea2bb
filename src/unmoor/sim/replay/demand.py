"""Matches a recording of replica counts with the workloads of a snapshot.

A CSV file has the columns ``time``, ``namespace``, ``workload`` and ``replicas``. Add a column
``kind`` if two workloads of a namespace have the same name, or use one column for each workload,
with a title such as ``shop/web`` or ``web``. Times are in UTC unless they name an offset. Only
replica counts are replayed, so there are no rollouts or new Jobs. A workload has the size of the
dump until its first sample, and keeps its size during a gap.

If two Prometheus series of a workload disagree for ten minutes, the replay stops and names the
labels in which they differ.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

import msgspec

from unmoor.drain.workloads.workload_health import get_workload
from unmoor.engine.pods.requests import pod_requests
from unmoor.errors import Failure
from unmoor.model import kinds, names, resources
from unmoor.model.core.pod import Pod
from unmoor.model.duration import format_rounded
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.quantity import QuantityError
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.sim.demand.recording import Recording, WorkloadName, format_time


class DemandCoverage(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """How much of a cluster a recording covers. The CPU share is None if no pod requests CPU."""

    source: str
    start: str
    workloads: int
    covered_workloads: int
    covered_cpu_share: float | None
    unknown_workloads: tuple[str, ...]

    def __str__(self) -> str:
        share = self.covered_cpu_share
        return (
            f"the demand from {self.source} begins at {self.start}, and covers "
            f"{self.covered_workloads:,} of {pluralize(self.workloads, 'workload')}"
            + ("" if share is None else f" and {share:.1%} of the requested CPU")
        )


class ReplicaChange(NamedTuple):
    """A workload's desired replicas, from a time of the replay on."""

    at_s: float
    workload: WorkloadName
    replicas: int


class RecordedDemand(NamedTuple):
    """The changes of a replay in the order of time, and what its report says about them."""

    changes: tuple[ReplicaChange, ...]
    coverage: DemandCoverage
    notes: tuple[str, ...]


def group_pods(view: View) -> dict[WorkloadName, list[Pod]]:
    """Return the pods of each workload that can be scaled, except for finished ones."""
    workloads: defaultdict[WorkloadName, list[Pod]] = defaultdict(list)
    for pod in view.sorted(kinds.PODS):
        workload = None if pod.is_terminal else get_workload(view, pod)
        if workload is None or (pod.is_deleting and workload.kind != kinds.STATEFUL_SETS.kind):
            continue
        kind, name = workload.kind.partition(".")[0], workload.name
        suffix = f"-{pod.metadata.labels.get(names.POD_TEMPLATE_HASH)}"
        if kind == kinds.REPLICA_SETS.kind and name.endswith(suffix):  # The dump lacks the owners.
            kind, name = kinds.DEPLOYMENTS.kind, name.removesuffix(suffix)
        workloads[WorkloadName(kind.lower(), pod.namespace, name)].append(pod)
    return dict(workloads)


def match_recording(recording: Recording, view: View, duration_s: float) -> RecordedDemand:
    """Return the demand of a replay that lasts ``duration_s``. Raises Failure."""
    workloads = group_pods(view)
    matched = _match_names(recording, [*workloads])
    unknown = [truncate_text(str(n)) for n in sorted(recording.series.keys() - matched.values())]
    if not matched:
        examples = format_names([f"{name.namespace}/{name.name}" for name in workloads]) or "none"
        raise Failure(
            f"--demand: no workload of {recording.source} ({format_names(unknown)}) has a pod in "
            f"the input, whose workloads are {examples}; use a recording of the same cluster"
        )
    changes = sorted(
        ReplicaChange(at_s - recording.start_s, workload, replicas)
        for workload, name in matched.items()
        for at_s, replicas in recording.series[name].changes
        if at_s - recording.start_s < duration_s
    )
    running = (p for p in view.sorted(kinds.PODS) if not (p.is_terminal or p.is_daemon_or_static))
    cpu = Counter({pod.key: _get_cpu_milli(pod) for pod in running if not pod.is_deleting})
    covered_cpu = sum(cpu[pod.key] for workload in matched for pod in workloads[workload])
    coverage = DemandCoverage(
        source=recording.source,
        start=format_time(recording.start_s),
        workloads=len(workloads),
        covered_workloads=len(matched),
        covered_cpu_share=round(covered_cpu / cpu.total(), 4) if cpu.total() else None,
        unknown_workloads=tuple(unknown),
    )
    resized = sum(not c.at_s and c.replicas != len(workloads[c.workload]) for c in changes)
    notes = (
        *_describe_coverage(coverage, resized),
        *recording.notes,
        *recording.describe_problems(matched.values()),
        *_describe_duration(recording.duration_s, duration_s),
    )
    return RecordedDemand(tuple(changes), coverage, notes)


def _match_names(
    recording: Recording, workloads: list[WorkloadName]
) -> dict[WorkloadName, WorkloadName]:
    """Map each covered workload to its name in the recording."""
    by_name: defaultdict[str, list[WorkloadName]] = defaultdict(list)
    for workload in workloads:
        by_name[workload.name].append(workload)
    matched: dict[WorkloadName, WorkloadName] = {}
    for name in sorted(recording.series):
        found = [
            workload
            for workload in by_name[name.name]
            if name.kind in {"", workload.kind} and name.namespace in {"", workload.namespace}
        ]
        if len(found) > 1:
            raise Failure(
                f"--demand: {name} in {recording.source} may be any of "
                f"{format_names([*map(str, found)])}; add the columns kind and namespace"
            )
        if found and (other := matched.setdefault(found[0], name)) != name:
            raise Failure(
                f"--demand: {other} and {name} in {recording.source} are the same workload; write "
                "it the same way in every row"
            )
    return matched


def _get_cpu_milli(pod: Pod) -> int:
    with suppress(QuantityError):
        return pod_requests(pod).get(resources.CPU, 0)
    return 0


def _describe_coverage(coverage: DemandCoverage, resized: int) -> Iterator[str]:
    is_complete = coverage.covered_workloads == coverage.workloads
    yield f"{coverage}{'' if is_complete else '; the other workloads keep their size'}"
    if unknown := coverage.unknown_workloads:
        yield (
            "these recorded workloads have no pod in the input and are left out: "
            f"{format_names(unknown)}"
        )
    if resized:
        yield (
            f"the replay starts by scaling {pluralize(resized, 'workload')} from the size in the "
            "input to the first recorded one"
        )


def _describe_duration(recorded_s: float, replayed_s: float) -> Iterator[str]:
    recorded, replayed = format_rounded(recorded_s), format_rounded(replayed_s)
    if recorded != replayed and recorded_s < replayed_s:
        yield f"the recording ends after {recorded}, and the workloads then keep their size"
    elif recorded != replayed:
        yield f"only the first {replayed} of the recording's {recorded} are replayed"
