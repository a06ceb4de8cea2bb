"""Reads from a running Karpenter: its Lease, and the prices and availability in its metrics."""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from http import HTTPStatus
from random import Random
from urllib.parse import urlsplit

import aiohttp
from prometheus_client.parser import text_string_to_metric_families

from unmoor.app.connect import connect
from unmoor.app.errors import Failure
from unmoor.kube.client import KubeApi
from unmoor.kube.connection import ResponseTooLargeError, read_body
from unmoor.kube.request import ApiRequest, object_path
from unmoor.model.cloudprovider.overlays import KARPENTER_BOOK
from unmoor.model.cloudprovider.pricing import PriceBook, PriceError
from unmoor.model.cloudprovider.types import MAX_PRICE, MIN_PRICE
from unmoor.model.cluster import Lease
from unmoor.model.kinds import LEASES, PODS
from unmoor.model.validation import truncate_text
from unmoor.policy.karpenter_lease import LEASE_NAME, KarpenterStatus, judge_leases
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, ApiError, Clock, Query, Unreachable

LEADER = "leader"
"""The value of ``--karpenter-metrics`` that selects the pod which holds Karpenter's Lease."""
PRICE_METRIC = "karpenter_cloudprovider_instance_type_offering_price_estimate"
AVAILABLE_METRIC = "karpenter_cloudprovider_instance_type_offering_available"
OFFERING_LABELS = ("instance_type", "zone", "capacity_type")
METRICS_PORT_NAME, DEFAULT_METRICS_PORT = "http-metrics", 8080
MAX_METRICS_BYTES = 64 * 2**20
TIMEOUT_S = 30.0
BOOK_NAME = KARPENTER_BOOK
CONFLICT_REMEDY = (
    "both would launch and terminate the same nodes. Use --mode beside or --observe, or scale "
    "Karpenter to 0 replicas and wait until its Lease has expired"
)

_LEASE_QUERY = Query(fields=f"metadata.name={LEASE_NAME}")
_OFFERING_LINE = re.compile(rf"^(?:{PRICE_METRIC}|{AVAILABLE_METRIC})\b.*", re.MULTILINE)


async def read_status(api: Api, clock: Clock) -> KarpenterStatus:
    """Find Karpenter's Lease in any namespace and judge it. Raises the errors of the API port."""
    page = await api.list(LEASES, _LEASE_QUERY)
    return judge_leases(page.items, clock.now().wall)


async def check_stopped(api: Api, clock: Clock) -> None:
    """Raise Failure if Karpenter is running, or if its Lease may not be read."""
    try:
        status = await read_status(api, clock)
    except ApiError as error:
        raise Failure(
            f"cannot tell whether Karpenter is running ({error.message}): grant list and watch on "
            "leases in all namespaces"
        ) from None
    if status.state == "alive":
        raise Failure(f"Karpenter is running ({status.message}): {CONFLICT_REMEDY}")


async def fail_when_started(api: Api, clock: Clock) -> None:
    """Watch Karpenter's Lease, and raise Failure as soon as it is held.

    A renewal counts whatever its timestamp is, since Karpenter's clock may differ from ours.
    """
    store = Store()
    held: asyncio.Queue[Lease] = asyncio.Queue()

    def on_change(_kind: str, old: Lease | None, new: Lease | None) -> None:
        if new is None or not new.spec.holder_identity:
            return
        is_renewed = old is not None and old.spec.renew_time != new.spec.renew_time
        if is_renewed or judge_leases((new,), clock.now().wall).state == "alive":
            held.put_nowait(new)

    store.subscribe(on_change)
    informer = Informer(api, store, clock, jitter=Random().random)
    async with asyncio.TaskGroup() as tasks:
        watch = tasks.create_task(informer.run((LEASES,), {LEASES.kind: _LEASE_QUERY}))
        lease = await held.get()
        watch.cancel()
    raise Failure(
        f"stopped because Karpenter has started (Lease {lease.namespace}/{lease.name} is held): "
        f"{CONFLICT_REMEDY}"
    )


async def read_prices(source: str, kubeconfig: str, context: str) -> PriceBook:
    """Return the prices that ``--karpenter-metrics`` selects. Raises Failure and ConfigError."""
    if source != LEADER:
        return await read_url_prices(source)
    clock = SystemClock()
    async with connect(kubeconfig, context, clock) as api:
        return await read_leader_prices(api, clock)


async def read_leader_prices(api: KubeApi, clock: Clock) -> PriceBook:
    """Read the prices from Karpenter's leader, through the API server. Raises Failure.

    Karpenter's Service will not do, because it also leads to the standby, which has no prices.
    """
    alternative = "or pass the URL of the leader's metrics"
    try:
        status = await read_status(api, clock)
        if status.state != "alive":
            raise _failure(LEADER, f"{status.message}: start Karpenter, {alternative}")
        pod = await api.get(PODS.ref(status.pod, status.namespace))
        ports = (port for c in pod["spec"]["containers"] for port in c.get("ports") or ())
        port = next(
            (port["containerPort"] for port in ports if port.get("name") == METRICS_PORT_NAME),
            DEFAULT_METRICS_PORT,
        )
        path = f"{object_path(PODS.ref(status.pod, status.namespace))}:{port}/proxy/metrics"
        body = await api.send(ApiRequest(method="GET", path=path), MAX_METRICS_BYTES)
    except (ApiError, Unreachable) as error:
        is_forbidden = isinstance(error, ApiError) and error.code == HTTPStatus.FORBIDDEN
        remedy = "grant list on leases and get on pods and pods/proxy" if is_forbidden else ""
        raise _failure(
            LEADER, f"{error}: {remedy or 'check Karpenter and its pod'}, {alternative}"
        ) from None
    return await _parse(f"pod {status.namespace}/{status.pod}", body)


async def read_url_prices(url: str, max_bytes: int = MAX_METRICS_BYTES) -> PriceBook:
    """Read the prices from a metrics endpoint, without the cluster's credentials.

    Raises Failure.
    """
    source = describe_url(url)
    deadline = asyncio.get_running_loop().time() + TIMEOUT_S
    try:
        async with (
            asyncio.timeout_at(deadline),
            aiohttp.ClientSession() as session,
            session.get(url, allow_redirects=False) as response,
        ):
            if response.status != HTTPStatus.OK:
                raise _failure(source, f"HTTP {response.status}: check the URL's path")
            body = await read_body(response, max_bytes, deadline)
    except (ResponseTooLargeError, aiohttp.ClientConnectorError) as error:
        raise _failure(source, f"{error}: check the URL") from None
    except (aiohttp.ClientError, OSError, ValueError) as error:  # Their text may quote the URL.
        problem = f"the request failed ({type(error).__name__})"
        raise _failure(source, f"{problem}: check the URL") from None
    return await _parse(source, body)


def parse_metrics(text: str) -> PriceBook:
    """Return the offerings in Karpenter's metrics as a price book. Raises PriceError.

    A price of 0 is unknown rather than free. Karpenter publishes such a row, which is also not
    available, for the capacity type "reserved" of every type that has no reservation.
    """
    values: dict[str, dict[tuple[str, str, str], float]] = {PRICE_METRIC: {}, AVAILABLE_METRIC: {}}
    for line in _OFFERING_LINE.findall(text):
        try:
            [family] = text_string_to_metric_families(line)
            [sample] = family.samples
            kind, zone, capacity_type = (sample.labels[key].lower() for key in OFFERING_LABELS)
            values[sample.name][kind, zone, capacity_type] = float(sample.value)
        except (ValueError, LookupError, OverflowError):
            raise PriceError(
                f"cannot read the line {truncate_text(line)!r}: expected a number and the labels "
                f"{', '.join(OFFERING_LABELS)}"
            ) from None
    prices = {key: v for key, v in values[PRICE_METRIC].items() if MIN_PRICE <= v <= MAX_PRICE}
    if not prices:
        raise PriceError(
            f"there are no prices in {PRICE_METRIC}, which only the leader of Karpenter on AWS "
            "publishes: read the leader's metrics, or use --prices or --cloud"
        )
    flags = values[AVAILABLE_METRIC]
    available = frozenset(key for key, flag in flags.items() if flag == 1) if flags else None
    return PriceBook(name=BOOK_NAME, listed=prices, available=available)


def describe_url(url: str) -> str:
    """Return the URL without its password and query. Raises Failure if it is not an HTTP URL."""
    with suppress(ValueError):
        parts = urlsplit(url)
        if parts.scheme in {"http", "https"} and parts.hostname and parts.port != 0:
            return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{parts.path}"
    remedy = f"use {LEADER}, or a URL such as http://localhost:8080/metrics"
    raise Failure(f"--karpenter-metrics: the value is not an HTTP URL: {remedy}")


async def _parse(source: str, body: bytes) -> PriceBook:
    """Parse in a thread, because a region has tens of thousands of lines."""
    try:
        return await asyncio.to_thread(parse_metrics, body.decode(errors="replace"))
    except PriceError as error:
        raise _failure(source, str(error)) from None


def _failure(source: str, problem: str) -> Failure:
    return Failure(f"--karpenter-metrics: {source}: {problem}")
