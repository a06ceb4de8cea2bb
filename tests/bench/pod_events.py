"""An endless stream of pod watch events that is cheap to send.

Half of the events are lifecycles of new pods: created, bound, started, ready, terminating, deleted.
The others toggle the readiness of existing pods. Events are encoded once and replayed in rounds,
patching only the resource version and the round number in names and UIDs.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import NamedTuple

from tests.bench.cluster import CHANGES_FROM, BenchCluster, BenchPod, format_time
from unmoor.sim.virtual_time import EPOCH

LIFECYCLES = 1_000
"""New pods per round. Each has six events, and as many events are for other pods."""
VERSION = b"VVVVVVVVVV"
ROUND = b"RRRR"
TERMINATING = b'"generation":1,"deletionTimestamp":"2026-02-01T00:00:00Z",'


class EventSpan(NamedTuple):
    """The position of one event in the buffer, and the offsets to patch."""

    start: int
    end: int
    version: int
    rounds: tuple[int, ...]


class PodEventStream:
    """The event stream. ``take`` patches events and returns their slice of ``buffer``."""

    def __init__(self, cluster: BenchCluster, lifecycles: int = LIFECYCLES) -> None:
        """Encode the events of one round."""
        self._cluster = cluster
        events = _interleave(
            [self._lifecycle_events(number) for number in range(lifecycles)],
            self._readiness_events(lifecycles),
        )
        chunks = [chunk(event) for event in events]
        self.buffer = bytearray().join(chunks)
        self._spans = list(_find_spans(chunks))
        self._next = 0
        self._round = 0
        self.version = CHANGES_FROM

    def __len__(self) -> int:
        """Events in a round."""
        return len(self._spans)

    def take(self, count: int) -> memoryview:
        """Return up to ``count`` events. The slice is overwritten in the next round."""
        spans = self._spans[self._next : self._next + count]
        buffer, round_text = self.buffer, b"%04x" % (self._round % 65536)
        for span in spans:
            self.version += 1
            buffer[span.version : span.version + 10] = b"%d" % self.version
            for offset in span.rounds:
                buffer[offset : offset + 4] = round_text
        self._next += len(spans)
        if self._next == len(self._spans):
            self._next, self._round = 0, self._round + 1
        return memoryview(buffer)[spans[0].start : spans[-1].end]

    def _lifecycle_events(self, number: int) -> list[bytes]:
        """Return six events with a placeholder for the round in the name and UID."""
        cluster = self._cluster
        owner = cluster.churning_owners[number * 31 % len(cluster.churning_owners)]
        pod = BenchPod(
            "", f"{cluster.owners[owner].name}-{number:03x}{ROUND.decode()}", number, owner
        )
        uid = f"{number:08x}-{ROUND.decode()}-4c56-9d3a-ffffffffffff"
        version = VERSION.decode()
        pending = {"uid": uid, "version": version, "phase": "Pending", "ready": "False"}
        running = pending | {"phase": "Running"}
        texts = [
            cluster.pod(pod, node="", **pending),
            cluster.pod(pod, **pending),
            cluster.pod(pod, **running),
            cluster.pod(pod, **running | {"ready": "True"}),
        ]
        last = cluster.pod(pod, **running).replace(b'"generation":1,', TERMINATING)
        kinds = ("ADDED", "MODIFIED", "MODIFIED", "MODIFIED", "MODIFIED", "DELETED")
        return [event(kind, text) for kind, text in zip(kinds, [*texts, last, last], strict=True)]

    def _readiness_events(self, lifecycles: int) -> list[list[bytes]]:
        """Return two events per pod: not ready, then ready again."""
        cluster, events = self._cluster, []
        for number in range(3 * lifecycles):
            pod = cluster.pods[number * 7919 % len(cluster.pods)]
            stamp = {"version": VERSION.decode(), "up": format_time(EPOCH)}
            texts = [cluster.pod(pod, **stamp, ready=ready) for ready in ("False", "True")]
            events.append([event("MODIFIED", text) for text in texts])
        return events


def event(kind: str, obj: bytes) -> bytes:
    """One line of a watch."""
    head = b'{"type":"%s","object":{"kind":"Pod","apiVersion":"v1",' % kind.encode()
    return head + obj[1:] + b"}\n"


def chunk(text: bytes) -> bytes:
    """One piece of a chunked body."""
    return b"%x\r\n%s\r\n" % (len(text), text)


def _interleave(lifecycles: list[list[bytes]], flips: list[list[bytes]]) -> list[bytes]:
    """Shuffle all events, keeping the order of each pod's."""
    sequences = [*lifecycles, *flips]
    order = [index for index, sequence in enumerate(sequences) for _ in sequence]
    Random(1).shuffle(order)
    iterators = [iter(sequence) for sequence in sequences]
    return [next(iterators[index]) for index in order]


def _find_spans(chunks: list[bytes]) -> Iterator[EventSpan]:
    start = 0
    for data in chunks:
        rounds = tuple(start + at for at in _find_offsets(data, ROUND))
        yield EventSpan(start, start + len(data), start + data.index(VERSION), rounds)
        start += len(data)


def _find_offsets(text: bytes, needle: bytes) -> Iterator[int]:
    offset = text.find(needle)
    while offset >= 0:
        yield offset
        offset = text.find(needle, offset + 1)
