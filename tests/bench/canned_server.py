"""An API server that replays pre-encoded responses, so that only its clients are measured.

It uses raw sockets, one thread per connection, and just enough HTTP for unmoor's client. Lists are
sent one object per chunk, as by a real API server. A pod watch waits for ``/go``, which sets the
event rate and duration; rate 0 is unthrottled. Writes are counted and rejected: evictions with 429,
everything else with 404.

    python -m tests.bench.canned_server --nodes 100 --pods 3000
"""

from __future__ import annotations

import argparse
import json
import socket
import ssl
import sys
import threading
import time
from collections import Counter
from queue import SimpleQueue
from typing import Any
from urllib.parse import parse_qs, urlsplit

from tests.bench.cluster import BenchCluster, BenchPod
from tests.bench.pod_events import PodEventStream, chunk, event
from unmoor.model.kinds import INSTANCES, PODS
from unmoor.runtime.operator import WATCHED_KINDS

TICK_S = 0.05
"""The interval between events that carry their send time."""
BATCH_S = 0.005
MAX_BATCH_EVENTS = 100
TICK = "bench-tick"
"""The pod used for those events. It is deleted when the stream ends."""
SENT_ANNOTATION = "bench.unmoor.dev/sent-ns"
REQUEST_LIMIT_BYTES = 1 << 20
_CHUNKED = (
    b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n"
)


class CannedServer:
    """The list pages and watch events of one cluster."""

    def __init__(self, cluster: BenchCluster) -> None:
        """Encode all responses in advance."""
        self.pages: dict[str, list[bytes]] = {}
        for resource in (*WATCHED_KINDS, INSTANCES):
            pages = cluster.pages(resource)
            self.pages[resource.plural] = [_chunked_response(page) for page in pages]
        self.changes = PodEventStream(cluster)
        self._cluster = cluster
        self._stream_requests: SimpleQueue[tuple[int, float]] = SimpleQueue()
        self.sent = 0
        self.writes: Counter[str] = Counter()
        self.blocked_s = 0.0

    def serve(self, listener: socket.socket, tls: ssl.SSLContext | None) -> None:
        """Accept connections forever."""
        while True:
            connection, _ = listener.accept()
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(
                target=self._handle_connection, args=(connection, tls), daemon=True
            ).start()

    def _handle_connection(self, connection: socket.socket, tls: ssl.SSLContext | None) -> None:
        try:
            if tls is not None:
                connection = tls.wrap_socket(connection, server_side=True)
            with connection, connection.makefile("rb") as requests:
                while (line := requests.readline(REQUEST_LIMIT_BYTES)).strip():
                    size = 0
                    while (header := requests.readline(REQUEST_LIMIT_BYTES)).strip():
                        name, _, value = header.partition(b":")
                        size = int(value) if name.lower() == b"content-length" else size
                    requests.read(size)
                    method, target, _ = line.decode().split(" ", 2)
                    self._respond(connection, method, target)
        except OSError:
            pass  # The client disconnected.

    def _respond(self, connection: socket.socket, method: str, target: str) -> None:
        url = urlsplit(target)
        query = parse_qs(url.query)
        parts = url.path.strip("/").split("/")
        if parts == ["go"]:
            self._stream_requests.put((int(query["rate"][0]), float(query["seconds"][0])))
            connection.sendall(_json_response(200, {}))
        elif parts == ["stats"]:
            connection.sendall(_json_response(200, self.stats()))
        elif method != "GET":
            self.writes[f"{method} {parts[-1] if parts[-1] == 'eviction' else parts[-2]}"] += 1
            connection.sendall(_TOO_MANY if parts[-1] == "eviction" else _NOT_FOUND)
        elif parts[-1] not in self.pages:
            connection.sendall(_NOT_FOUND)
        elif "watch" in query:
            self._watch(connection, parts[-1])
        else:
            page = int(query.get("continue", ["0"])[0])
            connection.sendall(self.pages[parts[-1]][page])

    def stats(self) -> dict[str, Any]:
        """Return the counters so far."""
        return {
            "sent": self.sent,
            "writes": self.writes,
            "blocked_s": self.blocked_s,
            "cpu_s": time.process_time(),
        }

    def _watch(self, connection: socket.socket, plural: str) -> None:
        connection.sendall(_CHUNKED)
        while plural == PODS.plural:
            self._stream(connection, *self._stream_requests.get())
        connection.recv(1)  # Until the client hangs up.

    def _stream(self, connection: socket.socket, rate: int, seconds: float) -> None:
        started_at = next_tick = time.monotonic()
        sent = 0
        while (now := time.monotonic()) < started_at + seconds:
            if now >= next_tick:
                connection.sendall(self._tick("MODIFIED"))
                next_tick += TICK_S
            due = int((now - started_at) * rate) - sent if rate else MAX_BATCH_EVENTS
            if due <= 0:
                time.sleep(BATCH_S)
                continue
            before = self.changes.version
            events = self.changes.take(min(due, MAX_BATCH_EVENTS))
            sent += self.changes.version - before
            sending = time.monotonic()
            connection.sendall(events)
            self.blocked_s += time.monotonic() - sending
        self.sent += sent
        connection.sendall(self._tick("DELETED"))

    def _tick(self, kind: str) -> bytes:
        self.changes.version += 1
        pod = self._cluster.pods[0]
        text = self._cluster.pod(
            BenchPod("", TICK, 0, pod.owner), uid=TICK, version=str(self.changes.version)
        )
        sent = b'"annotations":{"%s":"%d",' % (SENT_ANNOTATION.encode(), time.monotonic_ns())
        return chunk(event(kind, text.replace(b'"annotations":{', sent, 1)))


def _chunked_response(page: list[bytes]) -> bytes:
    return b"".join((_CHUNKED, *map(chunk, page), b"0\r\n\r\n"))


def _json_response(code: int, body: Any) -> bytes:
    text = json.dumps(body).encode()
    head = f"HTTP/1.1 {code} Said\r\nContent-Type: application/json\r\nAudit-Id: 1\r\n"
    return head.encode() + b"Content-Length: %d\r\n\r\n" % len(text) + text


def _status_response(code: int, reason: str) -> bytes:
    body = {"kind": "Status", "status": "Failure", "reason": reason, "code": code, "message": "no"}
    return _json_response(code, body)


_TOO_MANY = _status_response(429, "TooManyRequests")
_NOT_FOUND = _status_response(404, "NotFound")


def main() -> None:
    """Print the port, then serve until standard input closes."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--nodes", type=int, required=True)
    parser.add_argument("--pods", type=int, required=True)
    parser.add_argument("--certificate", default="", help="PEM file; serve TLS")
    args = parser.parse_args()
    tls = None
    if args.certificate:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(args.certificate)
    canned = CannedServer(BenchCluster(args.nodes, args.pods))
    with socket.create_server(("127.0.0.1", 0), backlog=64) as listener:
        threading.Thread(target=canned.serve, args=(listener, tls), daemon=True).start()
        print(listener.getsockname()[1], flush=True)
        sys.stdin.read()


if __name__ == "__main__":
    main()
