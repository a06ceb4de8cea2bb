"""``unmoor explain pod`` for a pod that is gone, or for a user with access to one namespace."""

import asyncio
from datetime import datetime

import msgspec

from unmoor.analysis.explain import pod_events
from unmoor.analysis.explain.pod_events import PodEvents
from unmoor.analysis.move_history import MoveFilter, build_move_history
from unmoor.app.cli.source_options import SourceOptions
from unmoor.app.connect import connect
from unmoor.errors import Failure
from unmoor.kube.config import loader as config_loader
from unmoor.model.moment import rfc3339
from unmoor.reports import terminal
from unmoor.reports.render import reports
from unmoor.reports.render.json_output import print_json
from unmoor.runtime.clock import SystemClock
from unmoor.snapshot.sources.namespace import read_pod_events
from unmoor.snapshot.types import ClusterSnapshot

EVENTS_NOTE = "Kubernetes keeps events for about an hour; `unmoor history --pods` reaches further."


def print_past(
    snapshot: ClusterSnapshot, source: SourceOptions, parts: list[str], output: str
) -> bool:
    """Explain a pod that the snapshot lacks, and return whether a record or an event knows it."""
    namespace, _, name = "/".join(parts).rpartition("/")
    moves = build_move_history(snapshot.store, MoveFilter(namespace=namespace)).moves
    if (move := next((move for move in reversed(moves) if move.pod == name), None)) is not None:
        reports.print_explanation(snapshot, output, pod_events.explain_from_record(move))
        return True
    if source.paths or source.sample:
        return False
    try:
        return _print_from_events(source, parts, output)
    except Failure:
        return False  # The caller's error names the pods that do exist.


def _print_from_events(source: SourceOptions, parts: list[str], output: str) -> bool:
    """Print what the events of the pod's namespace say, and return whether they know the pod."""
    namespace, _, name = "/".join(parts).rpartition("/")
    namespace = (
        namespace or config_loader.load(path=source.kubeconfig, context=source.context).namespace
    )
    found, now = asyncio.run(_read(source, namespace, name))
    if (explanation := pod_events.explain_from_events(found)) is None:
        return False
    origin = f"the events of namespace {namespace}"
    if output == "json":
        described = {"at": rfc3339(now), "source": origin, "warnings": [EVENTS_NOTE]}
        print_json(msgspec.to_builtins(explanation) | {"input": described})
    else:
        footer = reports.wrap("", f"As of {rfc3339(now)}, from {origin}. {EVENTS_NOTE}")
        terminal.echo_lines((*reports.format_explanation(explanation, now), "", *footer))
    return True


def explain_in_namespace(source: SourceOptions, parts: list[str], output: str) -> None:
    if not _print_from_events(source, parts, output):
        raise Failure(f"pod/{'/'.join(parts)} not found, and no event names it", [EVENTS_NOTE])


async def _read(source: SourceOptions, namespace: str, name: str) -> tuple[PodEvents, datetime]:
    async with connect(source.kubeconfig, source.context, SystemClock()) as api:
        return await read_pod_events(api, (namespace, name)), api.server_clock.now().wall
