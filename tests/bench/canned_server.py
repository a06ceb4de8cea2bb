"""An API server that replays pre-encoded responses, so that only its clients are measured.

It uses raw sockets, one thread per connection, and just enough HTTP for unmoor's client. Lists are
sent one object per chunk, as by a real API server. A watch gets no events.

    python -m tests.bench.canned_server --nodes 100 --pods 3000
"""

import argparse
import socket
import sys
import threading
from urllib.parse import parse_qs, urlsplit

from tests.bench.cluster import BenchCluster
from unmoor.model.kinds import NODES, PODS

REQUEST_LIMIT_BYTES = 1 << 20
_CHUNKED = (
    b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n"
)


class CannedServer:
    """The list pages of one cluster."""

    def __init__(self, cluster: BenchCluster) -> None:
        """Encode all responses in advance."""
        self.pages: dict[str, list[bytes]] = {}
        for resource in (NODES, PODS):
            pages = cluster.pages(resource)
            self.pages[resource.plural] = [_chunked_response(page) for page in pages]

    def serve(self, listener: socket.socket) -> None:
        """Accept connections forever."""
        while True:
            connection, _ = listener.accept()
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(
                target=self._handle_connection, args=(connection,), daemon=True
            ).start()

    def _handle_connection(self, connection: socket.socket) -> None:
        try:
            with connection, connection.makefile("rb") as requests:
                while (line := requests.readline(REQUEST_LIMIT_BYTES)).strip():
                    while requests.readline(REQUEST_LIMIT_BYTES).strip():
                        pass  # No header matters.
                    self._respond(connection, line.decode().split()[1])
        except OSError:
            pass  # The client disconnected.

    def _respond(self, connection: socket.socket, target: str) -> None:
        url = urlsplit(target)
        query = parse_qs(url.query)
        if "watch" in query:
            connection.sendall(_CHUNKED)
        else:
            page = int(query.get("continue", ["0"])[0])
            connection.sendall(self.pages[url.path.rpartition("/")[2]][page])


def chunk(text: bytes) -> bytes:
    """One piece of a chunked body."""
    return b"%x\r\n%s\r\n" % (len(text), text)


def _chunked_response(page: list[bytes]) -> bytes:
    return b"".join((_CHUNKED, *map(chunk, page), b"0\r\n\r\n"))


def main() -> None:
    """Print the port, then serve until standard input closes."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--nodes", type=int, required=True)
    parser.add_argument("--pods", type=int, required=True)
    args = parser.parse_args()
    canned = CannedServer(BenchCluster(args.nodes, args.pods))
    with socket.create_server(("127.0.0.1", 0), backlog=64) as listener:
        threading.Thread(target=canned.serve, args=(listener,), daemon=True).start()
        print(listener.getsockname()[1], flush=True)
        sys.stdin.read()


if __name__ == "__main__":
    main()
