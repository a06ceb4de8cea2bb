"""Reads from a running Karpenter: its Lease, and the prices and availability in its metrics."""

import asyncio
import errno
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from http import HTTPStatus
from ipaddress import IPv6Address, ip_address
from random import Random
from typing import NamedTuple
from urllib.parse import urlsplit

import aiohttp
from prometheus_client.parser import text_string_to_metric_families

from unmoor.app.connect import connect
from unmoor.errors import Failure
from unmoor.kube.auth.tls import new_system_context
from unmoor.kube.client import KubeApi
from unmoor.kube.connection import ResponseTooLargeError, read_body
from unmoor.kube.request import ApiRequest, object_path
from unmoor.model import names
from unmoor.model.cloudprovider.overlays import KARPENTER_BOOK
from unmoor.model.cloudprovider.pricing import PriceBook, PriceError, PriceList
from unmoor.model.cloudprovider.types import MAX_PRICE, MIN_PRICE
from unmoor.model.cluster import Lease
from unmoor.model.config import karpenter_options
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.formatting import format_names
from unmoor.model.kinds import LEASES, PODS
from unmoor.model.validation import truncate_text
from unmoor.policy.modes.karpenter_lease import LEASE_NAME, KarpenterStatus, judge_leases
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
BOOK_NAME = KARPENTER_BOOK
CONFLICT_REMEDY = (
    "both would launch and terminate the same nodes. Use --mode beside or --observe, or scale "
    "Karpenter to 0 replicas and wait until its Lease has expired"
)
MIN_COMPARED_PRICES = 5
MIN_PLACEHOLDER_RATIO = 0.9
"""A real spot price can reach the on-demand price, but not for this share of all offerings."""
PLACEHOLDER_SPOT_PRICES = (
    "spot prices are unknown, because Karpenter publishes on-demand prices in their place: if it "
    "has just started, wait a few minutes, or else check in its log why it cannot call "
    "ec2:DescribeSpotPriceHistory"
)

_LEASE_QUERY = Query(fields=f"metadata.name={LEASE_NAME}")
_OFFERING_LINE = re.compile(rf"^(?:{PRICE_METRIC}|{AVAILABLE_METRIC})\b.*", re.MULTILINE)
_STANDBY_LINE = re.compile(rf'(?m)^leader_election_master_status{{name="{LEASE_NAME}"}} 0')
_AWS_REQUEST_LINE = re.compile(r"(?m)^aws_sdk_go_request_total\{.*")
_API_SERVICE_NAMES = ("kubernetes.default.svc", "kubernetes.default.svc.cluster.local")
_ALTERNATIVE = "or pass the URL of the leader's metrics"
_CHECK_POD = "check Karpenter and its pod"
_CHECK_ENDPOINT = "check that this is Karpenter's metrics endpoint"


class Timeouts(NamedTuple):
    """The short wait for a connection tells dropped packets from a slow server."""

    connect_s: float = 5.0
    total_s: float = 30.0


class _Leader(NamedTuple):
    """The pod that holds Karpenter's Lease, and where it serves metrics."""

    ref: Ref
    address: str
    port: int

    @property
    def source(self) -> str:
        return f"pod {self.ref.namespace}/{self.ref.name}"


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


async def read_leader_prices(api: KubeApi, clock: Clock, *, may_proxy: bool = True) -> PriceBook:
    """Read the prices from Karpenter's leader. Raises Failure.

    Karpenter's Service will not do, because it also leads to the standby, which has no prices.
    Inside the cluster, this connects to the pod, since security groups often keep the API server
    from its port. With ``may_proxy``, the API server's pod proxy is the second choice there.
    """
    leader = await _find_leader(api, clock)
    if not _is_inside_cluster(api):
        return await _parse(leader.source, await _fetch_through_proxy(api, leader))
    try:
        body = await _fetch_from_pod(leader)
    except Failure:
        if may_proxy:
            with suppress(Failure):
                return await _parse(leader.source, await _fetch_through_proxy(api, leader))
        raise
    return await _parse(leader.source, body)


def _is_inside_cluster(api: KubeApi) -> bool:
    """A kubeconfig in a pod may name another cluster, whose pod addresses mean nothing here."""
    service = os.environ.get("KUBERNETES_SERVICE_HOST")
    return bool(service) and urlsplit(api.server).hostname in {service, *_API_SERVICE_NAMES}


async def _find_leader(api: Api, clock: Clock) -> _Leader:
    try:
        leases, now = (await api.list(LEASES, _LEASE_QUERY)).items, clock.now().wall
        status = judge_leases(leases, now)
        if status.state != "alive":
            raise _failure(LEADER, f"{status.message}: start Karpenter, {_ALTERNATIVE}")
        # A user of any namespace can create such a Lease, and must not get to set the prices.
        held = sorted(x.namespace for x in leases if judge_leases((x,), now).state == "alive")
        if len(held) > 1:
            problem = f"a Lease named {LEASE_NAME} is held in {format_names(held)}"
            raise _failure(LEADER, f"{problem}: stop what is not Karpenter, {_ALTERNATIVE}")
        pod = await _get_holder(api, status)
    except (ApiError, Unreachable) as error:
        remedy = (
            "grant list on leases, and get and list on pods" if _is_forbidden(error) else _CHECK_POD
        )
        raise _failure(LEADER, f"{error}: {remedy}, {_ALTERNATIVE}") from None
    ports = (port for c in pod["spec"]["containers"] for port in c.get("ports") or ())
    port = next(
        (port["containerPort"] for port in ports if port.get("name") == METRICS_PORT_NAME),
        DEFAULT_METRICS_PORT,
    )
    return _Leader(PODS.ref(pod["metadata"]["name"], status.namespace), _get_address(pod), port)


async def _get_holder(api: Api, status: KarpenterStatus) -> JSON:
    """Return the leader's pod. The Lease has its host name, which with hostNetwork is a node's."""
    try:
        return await api.get(PODS.ref(status.pod, status.namespace))
    except ApiError as error:
        if error.code != HTTPStatus.NOT_FOUND:
            raise
    label = f"{karpenter_options.NAME_LABEL}={karpenter_options.NAME}"
    pods: Sequence[JSON] = (await api.list(PODS.raw(), Query(status.namespace, label))).items
    for pod in pods:
        has_ended = (pod.get("status") or {}).get("phase") in {"Succeeded", "Failed"}
        if not has_ended and _runs_on_host(pod, status.pod):
            return pod
    problem = f"{status.message}, which is neither a pod nor the node of a pod with {label}"
    raise _failure(LEADER, f"{problem}: {_CHECK_POD}, {_ALTERNATIVE}")


def _runs_on_host(pod: JSON, host: str) -> bool:
    """Either name may lack the domain. EC2 names a host after its address, whatever its Node is
    called.
    """
    node = (pod["spec"].get("nodeName") or "").partition(".")[0]
    return host.lower().partition(".")[0] in {node, f"ip-{_get_address(pod).replace('.', '-')}"}


def _get_address(pod: JSON) -> str:
    return (pod.get("status") or {}).get("podIP") or ""


async def _fetch_from_pod(leader: _Leader) -> bytes:
    try:
        address = ip_address(leader.address)
    except ValueError:
        raise _failure(leader.source, f"it has no IP address: {_CHECK_POD}") from None
    host = f"[{address}]" if isinstance(address, IPv6Address) else str(address)
    remedy = (
        f"check that Karpenter listens on port {leader.port}, and that the nodes' security group "
        "and any NetworkPolicy admit unmoor's pod to it"
    )
    url = f"http://{host}:{leader.port}/metrics"
    return await _fetch(leader.source, url, MAX_METRICS_BYTES, Timeouts(), remedy)


async def _fetch_through_proxy(api: KubeApi, leader: _Leader) -> bytes:
    path = f"{object_path(leader.ref)}:{leader.port}/proxy/metrics"
    try:
        return await api.send(ApiRequest(method="GET", path=path), MAX_METRICS_BYTES)
    except (ApiError, Unreachable) as error:
        if _is_forbidden(error):
            remedy = "grant get on pods/proxy"
        elif isinstance(error.__context__, ResponseTooLargeError) or (
            isinstance(error, ApiError) and error.code < HTTPStatus.INTERNAL_SERVER_ERROR
        ):
            remedy = _CHECK_POD
        else:
            remedy = f"let the nodes' security group admit the control plane to port {leader.port}"
        raise _failure(leader.source, f"{error}: {remedy}, {_ALTERNATIVE}") from None


def _is_forbidden(error: Exception) -> bool:
    return isinstance(error, ApiError) and error.code == HTTPStatus.FORBIDDEN


async def read_url_prices(
    url: str, max_bytes: int = MAX_METRICS_BYTES, timeouts: Timeouts = Timeouts()
) -> PriceBook:
    """Read the prices from a metrics endpoint, without the cluster's credentials.

    Raises Failure.
    """
    source = describe_url(url)
    remedy = "check the URL, and any security group or NetworkPolicy on the way"
    return await _parse(source, await _fetch(source, url, max_bytes, timeouts, remedy))


async def _fetch(
    source: str, url: str, max_bytes: int, timeouts: Timeouts, if_blocked: str
) -> bytes:
    """``if_blocked`` is the remedy if no connection can be made."""
    deadline = asyncio.get_running_loop().time() + timeouts.total_s
    timeout = aiohttp.ClientTimeout(sock_connect=timeouts.connect_s)
    tls = new_system_context() if url.startswith("https:") else True
    try:
        async with (
            asyncio.timeout_at(deadline),
            aiohttp.ClientSession(timeout=timeout) as session,
            session.get(url, allow_redirects=False, ssl=tls) as response,
        ):
            if response.status == HTTPStatus.OK:
                return await read_body(response, max_bytes, deadline)
            problem = f"HTTP {response.status}: {_CHECK_ENDPOINT}"
    except ResponseTooLargeError as error:
        problem = f"{error}: {_CHECK_ENDPOINT}"
    except aiohttp.ConnectionTimeoutError:
        problem = f"no connection within {timeouts.connect_s:g} s: {if_blocked}"
    except aiohttp.ClientConnectorError as error:
        refused = f"port {error.port} refuses connections"
        problem = f"{refused if error.errno == errno.ECONNREFUSED else error}: {if_blocked}"
    except TimeoutError:
        problem = f"no complete response within {timeouts.total_s:g} s: check Karpenter's load"
    except (aiohttp.ClientError, OSError, ValueError) as error:  # Their text may quote the URL.
        problem = f"the request failed ({type(error).__name__}): {_CHECK_ENDPOINT}"
    raise _failure(source, problem)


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
        except ValueError, LookupError, OverflowError:
            raise PriceError(
                f"cannot read the line {truncate_text(line)!r}: expected a number and the labels "
                f"{', '.join(OFFERING_LABELS)}"
            ) from None
    prices = {key: v for key, v in values[PRICE_METRIC].items() if MIN_PRICE <= v <= MAX_PRICE}
    if not prices:
        raise PriceError(_explain_no_prices(text))
    flags = values[AVAILABLE_METRIC]
    available = frozenset(key for key, flag in flags.items() if flag == 1) if flags else None
    lacks_spot = _has_never_read_spot_prices(text) or _has_placeholders(prices)
    warnings = (PLACEHOLDER_SPOT_PRICES,) if lacks_spot else ()
    listed = {key: v for key, v in prices.items() if not (warnings and key[2] == names.SPOT)}
    return PriceBook(name=BOOK_NAME, listed=listed, available=available, warnings=warnings)


def _has_never_read_spot_prices(text: str) -> bool:
    """Judge by the provider's request counts, if it publishes them.

    Its placeholders are bundled on-demand prices, which may differ from those of its region.
    """
    lines = _AWS_REQUEST_LINE.findall(text)
    succeeded = (line for line in lines if 'code="200"' in line)
    return bool(lines) and not any('"DescribeSpotPriceHistory"' in line for line in succeeded)


def _has_placeholders(prices: PriceList) -> bool:
    """Until the provider has read spot prices, it publishes the on-demand ones as such."""
    equal = [
        price == on_demand
        for (kind, zone, capacity_type), price in prices.items()
        if capacity_type == names.SPOT and (on_demand := prices.get((kind, zone, names.ON_DEMAND)))
    ]
    return len(equal) >= MIN_COMPARED_PRICES and sum(equal) >= MIN_PLACEHOLDER_RATIO * len(equal)


def _explain_no_prices(text: str) -> str:
    if not text.strip():
        return f"there are no prices, because the response is empty: {_CHECK_ENDPOINT}"
    if _STANDBY_LINE.search(text):
        return (
            "there are no prices, because Karpenter's standby answered: read the leader's metrics "
            f"with the value {LEADER}, and not through a Service"
        )
    if _AWS_REQUEST_LINE.search(text):
        return (
            "Karpenter has not published any prices yet: wait a few minutes after it has started, "
            "and check that a NodePool and its node class are ready"
        )
    return (
        f"there are no prices in {PRICE_METRIC}, which only the leader of Karpenter on AWS "
        "publishes: read the leader's metrics, or use --prices or --cloud"
    )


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
