"""Reads the past of a pod for ``unmoor explain``, from the events of its namespace.

That is all there is of a pod that is gone, and for a user with access to one namespace.
"""

import asyncio
from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

import msgspec

from unmoor.analysis.diagnosis.schema import Explanation
from unmoor.analysis.explain import pod_events
from unmoor.analysis.explain.pod_events import PodEvents
from unmoor.analysis.move_history import EVENT_TTL_NOTE, MoveFilter, build_move_history
from unmoor.app.cli.source_options import SourceOptions
from unmoor.app.connect import connect
from unmoor.errors import Failure
from unmoor.kube.config import loader as config_loader
from unmoor.model.cluster import Event
from unmoor.model.core.pod import Pod
from unmoor.model.moment import rfc3339
from unmoor.reports import terminal
from unmoor.reports.render import reports
from unmoor.reports.render.json_output import print_json
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import PortError
from unmoor.snapshot.sources.namespace import list_events, read_pod_events
from unmoor.snapshot.types import ClusterSnapshot


class NamespaceEvents(NamedTuple):
    """The events of a namespace, and the time at which they were read."""

    namespace: str
    events: Sequence[Event]
    at: datetime

    def describe_reach(self) -> str:
        oldest = min((event.last_seen_at for event in self.events), default=None)
        if oldest is None:
            return f"Namespace {self.namespace} has no events. {EVENT_TTL_NOTE}"
        reach = f"The events of namespace {self.namespace} reach back to {rfc3339(oldest)}."
        return f"{reach} {EVENT_TTL_NOTE}"


def get_default_namespace(source: SourceOptions) -> str:
    if source.paths or source.sample:
        return "default"
    return config_loader.load(path=source.kubeconfig, context=source.context).namespace


def read_events(source: SourceOptions, namespace: str) -> NamespaceEvents:
    async def read() -> NamespaceEvents:
        async with connect(source.kubeconfig, source.context, SystemClock()) as api:
            events = await list_events(api, namespace)
            return NamespaceEvents(namespace, events, api.server_clock.now().wall)

    return asyncio.run(read())


def try_read_events(source: SourceOptions, namespace: str) -> tuple[Sequence[Event], str]:
    """Return the events, and a sentence on how far back they reach or why there are none."""
    if source.paths or source.sample:
        return (), "A dump has no events, so it shows only the moves that commands have stored."
    try:
        found = read_events(source, namespace)
    except Failure, PortError:
        return (), f"The events of namespace {namespace} cannot be listed, so moves may be missing."
    return found.events, found.describe_reach()


def add_past(
    explanation: Explanation, snapshot: ClusterSnapshot, source: SourceOptions, pod: Pod
) -> Explanation:
    """Add the move that may have created a pod which exists."""
    events, _ = try_read_events(source, pod.namespace)
    moves = build_move_history(snapshot.store, MoveFilter(pod.namespace), events).moves
    return pod_events.add_predecessor(explanation, snapshot.store, pod, moves)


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
        explain_in_namespace(source, parts, output)
    except Failure:
        return False  # The caller's error names the pods that do exist.
    return True


def explain_in_namespace(source: SourceOptions, parts: list[str], output: str) -> None:
    """Print what the events of the pod's namespace say. Raises Failure if none knows the pod."""
    namespace, _, name = "/".join(parts).rpartition("/")
    namespace = namespace or get_default_namespace(source)
    of_pod, now = asyncio.run(_read(source, namespace, name))
    found = NamespaceEvents(namespace, of_pod.events, now)
    if (explanation := pod_events.explain_from_events(of_pod)) is None:
        problem = f"pod/{'/'.join(parts)} not found, and no event names it"
        raise Failure(problem, [found.describe_reach()])
    print_from_namespace(explanation, found, output)


def print_from_namespace(explanation: Explanation, found: NamespaceEvents, output: str) -> None:
    origin, now = f"the events of namespace {found.namespace}", rfc3339(found.at)
    if output == "json":
        described = {"at": now, "source": origin, "warnings": [found.describe_reach()]}
        print_json(msgspec.to_builtins(explanation) | {"input": described})
    else:
        footer = reports.wrap("", f"As of {now}. {found.describe_reach()}")
        terminal.echo_lines((*reports.format_explanation(explanation, found.at), "", *footer))


async def _read(source: SourceOptions, namespace: str, name: str) -> tuple[PodEvents, datetime]:
    async with connect(source.kubeconfig, source.context, SystemClock()) as api:
        return await read_pod_events(api, (namespace, name)), api.server_clock.now().wall
