"""Clients that send on a fixed clock, with a new connection for each request and no retries."""

import asyncio
import json
import os
import ssl
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from tests.support.certificates import SERVICE_ADDRESS
from tests.support.controlplane import ADMIN_TOKEN
from tests.support.e2e.apps import prestop, workloads
from tests.support.e2e.apps.results import NO_ENDPOINT, OK, Stream, Timeline

LAG_S = 10
PROXY, LAGGING = "kube-proxy", f"{LAG_S} s lag"
NGINX_PER_S, ETCD_PER_S, WEBHOOK_PER_S = 20, 12, 2
REQUEST_TIMEOUT_S, WEBHOOK_TIMEOUT_S = 2, 10
POLL_S, MAX_DURATION_S = 0.05, 1500
CPU_SHARES = 16 * 1024


class Clients:
    """One stream for each application and route. Only they may read the watch of the endpoints."""

    def __init__(self, cluster):
        self.streams = {}
        self.members = defaultdict(partial(Timeline, 0))
        """For each Service, the number of pods that have been ready and are not terminating."""
        self._ready = defaultdict(partial(Timeline, ()))
        self._started_pods = set()
        self._endpoints = cluster.endpoints
        self._trust = ssl.create_default_context(cafile=cluster.plane.ca_file)
        self._stop = threading.Event()
        self._senders = {}
        for app in workloads.ETCDS:
            self._add(app.name, ETCD_PER_S, partial(_write, app))
        for app in (*workloads.PLAIN, *workloads.WITH_SLEEP):
            self._add(f"{app.name}, {PROXY}", NGINX_PER_S, partial(_get, app))
            self._add(
                f"{app.name}, {LAGGING}", NGINX_PER_S, partial(self._balance, app, LAG_S, "/")
            )
        # kube-proxy picks at random, which would overload a replica now and then.
        self._add("busy", NGINX_PER_S, partial(self._balance, workloads.BUSY, 0, "/limited"))
        for app in workloads.WEBHOOKS:
            self._add(app.name, WEBHOOK_PER_S, partial(self._create_pod, app))
        self._add("control", NGINX_PER_S, partial(_get, workloads.CONTROL))

    @contextmanager
    def running(self):
        """Send requests until the block ends."""
        with ThreadPoolExecutor(1, initializer=_raise_priority) as executor:
            run = executor.submit(asyncio.run, self._run())
            try:
                yield self
            finally:
                self._stop.set()
                run.result()

    def are_served(self):
        return all(stream.is_served() for stream in self.streams.values())

    def _add(self, name, rate_per_s, send):
        self.streams[name], self._senders[name] = Stream(rate_per_s), send

    async def _run(self):
        async with asyncio.timeout(MAX_DURATION_S), asyncio.TaskGroup() as tasks:
            for name, stream in self.streams.items():
                tasks.create_task(self._send_steadily(stream, self._senders[name], tasks))
            offset = 0
            while not self._stop.is_set():
                for item in self._endpoints.history()[offset:]:
                    self._record_endpoints(item)
                    offset += 1
                await asyncio.sleep(POLL_S)

    async def _send_steadily(self, stream, send, tasks):
        async def record(number):
            sent_at = _now()
            stream.requests.append((sent_at, await send(number)))

        interval_s, number = 1 / stream.rate_per_s, 0
        while not self._stop.is_set():
            tasks.create_task(record(number))
            number += 1
            # A missed request is skipped, because a burst would overload the busy server.
            await asyncio.sleep(interval_s - _now() % interval_s)

    def _record_endpoints(self, item):
        """These Services are small, so each has one EndpointSlice."""
        service = item["metadata"]["labels"]["kubernetes.io/service-name"]
        if service not in {app.name for app in workloads.APPS}:
            return
        endpoints = item.get("endpoints") or ()
        pods = {e["targetRef"]["uid"]: e for e in endpoints if not e["conditions"]["terminating"]}
        ready = {uid: e["addresses"][0] for uid, e in pods.items() if e["conditions"]["ready"]}
        self._started_pods.update(ready)
        self._ready[service].record(_now(), sorted(ready.values()))
        self.members[service].record(_now(), len(self._started_pods & set(pods)))

    async def _balance(self, app, lag_s, path, number):
        """Send in turn to the pods that were ready `lag_s` ago."""
        addresses = self._ready[app.name].get(_now() - lag_s)
        if not addresses:
            return NO_ENDPOINT
        return await _request(addresses[number % len(addresses)], f"GET {path} HTTP/1.0\r\n\r\n")

    async def _create_pod(self, app, _number):
        message = _format_post(
            "/api/v1/namespaces/default/pods?dryRun=All",
            prestop.build_pod({"webhook": app.name}),
            f"Authorization: Bearer {ADMIN_TOKEN}",
        )
        return await _request(SERVICE_ADDRESS, message, 443, WEBHOOK_TIMEOUT_S, self._trust)


def _now():
    return asyncio.get_running_loop().time()


async def _get(app, _number):
    return await _request(app.address, "GET / HTTP/1.0\r\n\r\n")


async def _write(app, number):
    address = app.member_addresses[number % len(app.layout)]
    return await _request(address, _format_post("/v3/kv/put", {"key": "a2V5", "value": "MQ=="}))


def _format_post(path, content, *headers):
    body = json.dumps(content)
    headers = (*headers, "Content-Type: application/json", f"Content-Length: {len(body)}")
    return "\r\n".join((f"POST {path} HTTP/1.0", *headers, "", body))


async def _request(address, message, port=workloads.PORT, timeout_s=REQUEST_TIMEOUT_S, trust=None):
    """Return `OK` or the cause of the failure. An HTTP library would need much more CPU time."""
    try:
        async with asyncio.timeout(timeout_s):
            reader, writer = await asyncio.open_connection(address, port, ssl=trust)
            try:
                writer.write(message.encode())
                response = await reader.read()
            finally:
                writer.transport.abort()
    except OSError as error:
        return type(error).__name__
    if not response:
        return "no response"
    status = response.split()[1].decode()
    return OK if status.startswith("2") else f"HTTP {status}"


def _raise_priority():
    """Give this thread a CPU cgroup beside those of the nodes. hack/nodes/run.sh removes it."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    [parent] = (names + path for _, names, path in lines if "cpu" in names.split(","))
    cgroup = Path("/sys/fs/cgroup", parent, f"{os.environ['UNMOOR_NODES_CGROUP']}-clients")
    cgroup.mkdir(exist_ok=True)
    (cgroup / "cpu.shares").write_text(str(CPU_SHARES))
    (cgroup / "tasks").write_text(str(threading.get_native_id()))
