"""``unmoor explain`` for a workload, from the cluster and from the events of its namespace."""

from collections.abc import Sequence
from difflib import get_close_matches

from msgspec.structs import replace

from unmoor.analysis.explain import workload
from unmoor.analysis.explain.workload import WorkloadName, WorkloadState
from unmoor.analysis.move_history import MoveFilter, build_move_history, list_event_moves
from unmoor.app.cli import explain_pod
from unmoor.app.cli.source_options import SourceOptions, read_snapshot
from unmoor.errors import ClusterForbidden, Failure
from unmoor.model.formatting import format_names, join_limited
from unmoor.reports.render import reports
from unmoor.snapshot.setup import drop_cost_notes, get_setup
from unmoor.snapshot.types import ClusterSnapshot


def print_workload(
    source: SourceOptions, edits: Sequence[str], name: WorkloadName, output: str
) -> None:
    """The namespace of ``name`` may be ""."""
    try:
        snapshot = drop_cost_notes(read_snapshot(source, edits=edits, reads_warnings=True))
    except ClusterForbidden:
        if edits:
            raise
        _print_in_namespace(source, name, output)
    else:
        _print_in_cluster(snapshot, source, name, output)


def _select(name: WorkloadName) -> MoveFilter:
    return MoveFilter(name.namespace, f"{name.kind}/{name.name}")


def _print_in_namespace(source: SourceOptions, name: WorkloadName, output: str) -> None:
    name = name._replace(namespace=name.namespace or explain_pod.get_default_namespace(source))
    found = explain_pod.read_events(source, name.namespace)
    moves = list_event_moves(found.events, _select(name))
    if not (explanation := workload.explain_workload(name, WorkloadState(), moves, found.events)):
        raise Failure(f"no event of unmoor names {name}", [found.describe_reach()])
    explain_pod.print_from_namespace(explanation, found, output)


def _print_in_cluster(
    snapshot: ClusterSnapshot, source: SourceOptions, name: WorkloadName, output: str
) -> None:
    view = snapshot.store.freeze()
    known = workload.group_pods(view)
    if not name.namespace:
        found = [other for other in known if other._replace(namespace="") == name]
        if found[1:]:
            choices = join_limited(map(str, found))
            raise Failure(f"several workloads are named {name.name}; use one of {choices}")
        name = (
            found[0]
            if found
            else name._replace(namespace=explain_pod.get_default_namespace(source))
        )
    events, reach = explain_pod.try_read_events(source, name.namespace)
    moves = build_move_history(view, _select(name), events).moves
    state = workload.read_state(view, snapshot.moment, get_setup(snapshot), known.get(name, ()))
    if (explanation := workload.explain_workload(name, state, moves, events)) is None:
        similar = get_close_matches(str(name), [*map(str, known)])
        hint = f"; did you mean {format_names(similar)}?" if similar else ""
        raise Failure(f"{name} has no pods, and no record names it{hint}", [reach])
    facts = explanation.facts | {"events": reach}
    reports.print_explanation(snapshot, output, replace(explanation, facts=facts))
