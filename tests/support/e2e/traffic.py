"""A bounded stream of HTTP requests to the ready pods of a Service, as a load balancer sends it."""

import http.client
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, field

PORT = 8080
INTERVAL_S, REQUEST_TIMEOUT_S = 0.05, 10.0
MAX_REQUESTS, MAX_DURATION_S = 12_000, 600.0


@dataclass
class Traffic:
    """The number of responses from each node, and of failed requests by their cause."""

    served: Counter = field(default_factory=Counter)
    failed: Counter = field(default_factory=Counter)


@contextmanager
def send_requests(endpoints, service):
    """Send requests until the block ends. Only this stream may read the watch `endpoints`."""
    traffic, stop = Traffic(), threading.Event()

    def send():
        for number in range(MAX_REQUESTS):
            _send_request(_find_ready(endpoints, service), number, traffic)
            if stop.wait(INTERVAL_S):
                return

    deadline = threading.Timer(MAX_DURATION_S, stop.set)
    with ThreadPoolExecutor(1) as executor:
        deadline.start()
        stream = executor.submit(send)
        try:
            yield traffic
            has_ended_early = stream.done()
        finally:
            deadline.cancel()
            stop.set()
        stream.result()
    assert not has_ended_early, "the stream reached its limit, so it did not cover the whole block"


def _find_ready(endpoints, service):
    return [
        endpoint
        for item in endpoints.current().values()
        if item["metadata"]["labels"]["kubernetes.io/service-name"] == service
        for endpoint in item.get("endpoints") or ()
        if endpoint["conditions"]["ready"]
    ]


def _send_request(ready, number, traffic):
    if not ready:
        traffic.failed["no ready endpoint"] += 1
        return
    endpoint = ready[number % len(ready)]
    connection = http.client.HTTPConnection(endpoint["addresses"][0], PORT, REQUEST_TIMEOUT_S)
    try:
        with closing(connection):
            connection.request("GET", "/")
            with connection.getresponse() as response:
                assert response.status == http.HTTPStatus.OK
    except (OSError, http.client.HTTPException) as error:
        traffic.failed[f"{endpoint['targetRef']['name']}: {error!r}"] += 1
    else:
        traffic.served[endpoint["nodeName"]] += 1
