"""Prices and availability from Karpenter's metrics, served on loopback."""

import asyncio
import json
import socket
from subprocess import PIPE

import pytest
from aiohttp import web
from click.testing import CliRunner

from tests.support.app.kubectl_dumps import encode_list, node_with_claim, obj, pod, pool
from tests.support.app.loopback_cluster import UNMOOR, serve_cluster
from tests.support.app.run import run_controller
from tests.support.builders import pod_manifest
from tests.support.kube.fake_server import (
    FakeServer,
    ManualClock,
    hang,
    reset_connection,
    respond,
    respond_status,
)
from unmoor.app import karpenter
from unmoor.app.cli import main
from unmoor.app.karpenter import AVAILABLE_METRIC, PRICE_METRIC, Timeouts
from unmoor.app.operator.probes import listen
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.errors import Failure
from unmoor.kube.auth.types import TokenAuth
from unmoor.kube.secret import Secret
from unmoor.model import names
from unmoor.model.core.meta import Ref
from unmoor.runtime.clock import SystemClock
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.apiserver.server import ApiServer
from unmoor.sim.http import HttpApiServer
from unmoor.snapshot.instance_types import PriceSource


def offering(instance_type, capacity_type, price, available=1, zone="us-east-1a"):
    labels = f'{{capacity_type="{capacity_type}",instance_type="{instance_type}",zone="{zone}"}}'
    return f"{PRICE_METRIC}{labels} {price}\n{AVAILABLE_METRIC}{labels} {available}\n"


METRICS = "".join(
    [
        f"# TYPE {PRICE_METRIC} gauge\ngo_goroutines 7\n{PRICE_METRIC}_total 3\n",
        offering("m5.large", "on-demand", 0.5),
        offering("m5.large", "spot", 0.25, available=0),
        offering("m5.large", "reserved", 0, available=0),
        offering("m5.xlarge", "reserved", 1.9e-08),
        *(offering(f"c5.{n}", "spot", price) for n, price in enumerate([0, -1, "NaN", "+Inf"])),
    ]
)


STANDBY = 'go_goroutines 7\nleader_election_master_status{name="karpenter-leader-election"} 0\n'


def leases(renewed="2026-01-01T00:00:00.000000Z", namespaces=("infra",), host="karpenter-1"):
    meta = {"name": "karpenter-leader-election", "resourceVersion": "1"}
    spec = {"holderIdentity": f"{host}_1234", "renewTime": renewed}
    items = [{"metadata": meta | {"namespace": name}, "spec": spec} for name in namespaces]
    return respond(200, {"kind": "LeaseList", "metadata": {"resourceVersion": "1"}, "items": items})


def leader_pod(*ports, address=""):
    meta = {"namespace": "infra", "resourceVersion": "1", "uid": "1"}
    spec = {"containers": [{"ports": ports}]}
    return respond(200, pod_manifest("karpenter-1", meta, status={"podIP": address}, **spec))


def pod_list(*pods):
    """Each pod is given as its name, node, address and phase."""
    items = [
        {
            "metadata": {"name": name, "namespace": "infra", "resourceVersion": "1", "uid": name},
            "spec": {"containers": [{}], "nodeName": node, "hostNetwork": True},
            "status": {"podIP": address, "phase": phase},
        }
        for name, node, address, phase in pods
    ]
    return respond(200, {"kind": "PodList", "metadata": {"resourceVersion": "1"}, "items": items})


def pod_on_loopback(port):
    return leader_pod({"name": "http-metrics", "containerPort": port}, address="127.0.0.1")


@pytest.fixture
def closed_port():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield bound.getsockname()[1]


@pytest.fixture
def in_cluster(monkeypatch):
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")


def test_only_real_prices_are_listed():
    assert karpenter.parse_metrics(METRICS).listed == {
        ("m5.large", "us-east-1a", "on-demand"): 0.5,
        ("m5.large", "us-east-1a", "spot"): 0.25,
        ("m5.xlarge", "us-east-1a", "reserved"): 1.9e-08,
    }


@pytest.mark.parametrize(("equal", "is_known"), [(20, False), (19, False), (10, True)])
def test_spot_prices_that_nearly_all_equal_on_demand_ones_are_unknown(equal, is_known):
    book = karpenter.parse_metrics(
        "".join(
            offering(it.name, "on-demand", 1) + offering(it.name, "spot", 1 if n < equal else 0.4)
            for n, it in enumerate(ec2_types()[:20])
        )
    )

    catalog, notes = PriceSource(karpenter_book=book).build_catalog([], is_managed=False)

    offered = [o for it in catalog.types for o in it.offerings if o.is_available]
    priced = {(o.capacity_type, o.price_usd_per_h is not None) for o in offered}
    assert priced == {("on-demand", True), ("spot", is_known)}
    assert (karpenter.PLACEHOLDER_SPOT_PRICES in notes) is not is_known


@pytest.mark.parametrize("host", ["i-2.ec2.internal", "I-2", "ip-127-0-0-2.ec2.internal"])
async def test_a_leader_on_the_hosts_network_is_found_by_its_node(host):
    pods = pod_list(
        ("standby", "i-1.ec2.internal", "127.0.0.1", "Running"),
        ("evicted", "i-2.ec2.internal", "127.0.0.2", "Failed"),
        ("leader", "i-2.ec2.internal", "127.0.0.2", "Running"),
    )
    lookup = leases(host=host), respond_status(404, "NotFound"), pods
    async with FakeServer(*lookup, respond(200, METRICS.encode())) as server, server.api() as api:
        await karpenter.read_leader_prices(api, ManualClock())

    assert server.requests[2].query == {"labelSelector": "app.kubernetes.io/name=karpenter"}
    assert server.requests[3].path == "/api/v1/namespaces/infra/pods/leader:8080/proxy/metrics"


def test_only_offerings_that_karpenter_can_launch_are_available():
    types = karpenter.parse_metrics(METRICS).apply(ec2_types())

    available = [
        (kind.name, o.zone, o.capacity_type, o.price_usd_per_h)
        for kind in types
        for o in kind.offerings
        if o.is_available
    ]
    assert available == [("m5.large", "us-east-1a", "on-demand", 0.5)]


@pytest.mark.parametrize(
    ("ports", "port"), [([], 8080), ([{"name": "http-metrics", "containerPort": 8000}], 8000)]
)
async def test_the_leaders_pod_is_read_through_the_api_server(ports, port):
    handlers = leases(), leader_pod(*ports), respond(200, METRICS.encode())
    async with FakeServer(*handlers) as server, server.api() as api:
        book = await karpenter.read_leader_prices(api, ManualClock())

    assert book == karpenter.parse_metrics(METRICS)
    assert [request.path for request in server.requests] == [
        "/apis/coordination.k8s.io/v1/leases",
        "/api/v1/namespaces/infra/pods/karpenter-1",
        f"/api/v1/namespaces/infra/pods/karpenter-1:{port}/proxy/metrics",
    ]
    assert server.requests[0].query == {"fieldSelector": "metadata.name=karpenter-leader-election"}


@pytest.mark.usefixtures("in_cluster")
async def test_inside_the_cluster_the_leaders_pod_is_read_directly_and_gets_no_credentials():
    async with (
        FakeServer(respond(200, METRICS.encode())) as leader,
        FakeServer(leases(), pod_on_loopback(leader.port)) as server,
        server.api(auth=TokenAuth(Secret("the-token"))) as api,
    ):
        book = await karpenter.read_leader_prices(api, ManualClock())

    assert book == karpenter.parse_metrics(METRICS)
    assert ["Authorization" in request.headers for request in server.requests] == [True, True]
    [request] = leader.requests
    assert (request.path, "Authorization" in request.headers) == ("/metrics", False)


@pytest.mark.usefixtures("in_cluster")
async def test_a_leader_is_read_at_its_ipv6_address():
    async def answer(_):
        return web.Response(text=METRICS)

    async with listen([web.get("/metrics", answer)], "::1", 0, "") as port:
        leader = leader_pod({"name": "http-metrics", "containerPort": port}, address="::1")
        async with FakeServer(leases(), leader) as server, server.api() as api:
            direct = await karpenter.read_leader_prices(api, ManualClock(), may_proxy=False)
        by_url = await karpenter.read_url_prices(f"http://[::1]:{port}/metrics")

    assert direct == by_url == karpenter.parse_metrics(METRICS)


async def test_a_pod_that_is_connected_to_another_cluster_uses_the_proxy(monkeypatch, closed_port):
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.2")
    handlers = leases(), pod_on_loopback(closed_port), respond(200, METRICS.encode())
    async with FakeServer(*handlers) as server, server.api() as api:
        assert await karpenter.read_leader_prices(api, ManualClock(), may_proxy=False)


@pytest.mark.usefixtures("in_cluster")
async def test_a_blocked_pod_is_read_through_the_proxy_only_if_that_was_chosen(closed_port):
    lookup = leases(), pod_on_loopback(closed_port)
    handlers = *lookup, *lookup, respond(200, METRICS.encode())
    async with FakeServer(*handlers) as server, server.api() as api:
        with pytest.raises(Failure, match=f"karpenter-1: .*{closed_port}.*security group"):
            await karpenter.read_leader_prices(api, ManualClock(), may_proxy=False)
        assert await karpenter.read_leader_prices(api, ManualClock(), may_proxy=True)


async def test_dropped_packets_are_told_from_a_slow_response():
    # Linux drops the packets of further connections while the backlog is full.
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full:
        address, port = full.getsockname()
        with (
            socket.create_connection((address, port)),
            pytest.raises(Failure, match=r"no connection within .*security group"),
        ):
            await karpenter.read_url_prices(
                f"http://{address}:{port}/metrics", timeouts=Timeouts(connect_s=0.1)
            )
    async with FakeServer(hang()) as server:
        with pytest.raises(Failure, match="no complete response within"):
            await karpenter.read_url_prices(f"{server.url}/metrics", timeouts=Timeouts(total_s=0.1))


async def test_an_enormous_response_through_the_proxy_does_not_blame_the_network():
    handlers = leases(), leader_pod(), respond(200, b"#" * (karpenter.MAX_METRICS_BYTES + 1))
    async with FakeServer(*handlers) as server, server.api() as api:
        with pytest.raises(Failure, match=r"response is longer than .*: check Karpenter"):
            await karpenter.read_leader_prices(api, ManualClock())


@pytest.mark.parametrize(
    ("handlers", "message"),
    [
        ([leases("2025-01-01T00:00:00Z")], "was last renewed at 2025-01-01"),
        ([leases(), respond_status(404, "NotFound"), pod_list()], "or pass the URL"),
        ([leases(), leader_pod(), respond_status(403, "Forbidden")], "pods/proxy"),
        ([leases(), leader_pod(), respond_status(503, "ServiceUnavailable")], "security group"),
        ([leases(namespaces=("infra", "tenant"))], "is held in infra.*tenant"),
    ],
)
async def test_an_unreachable_leader_is_explained(handlers, message):
    async with FakeServer(*handlers) as server, server.api() as api:
        with pytest.raises(Failure, match=message):
            await karpenter.read_leader_prices(api, ManualClock())


def count_spot_requests(code):
    labels = f'action="DescribeSpotPriceHistory",code="{code}",service="EC2"'
    return f"aws_sdk_go_request_total{{{labels}}} 1"


@pytest.mark.parametrize(("codes", "is_real"), [([403], False), ([403, 200], True), ([], True)])
def test_spot_prices_are_unknown_until_a_request_for_them_has_succeeded(codes, is_real):
    prices = [offering("a", "on-demand", 0.11), offering("a", "spot", 0.1)]

    book = karpenter.parse_metrics("\n".join([*prices, *map(count_spot_requests, codes)]))

    assert any(key[2] == "spot" for key in book.listed) == is_real
    assert book.warnings == (() if is_real else (karpenter.PLACEHOLDER_SPOT_PRICES,))


@pytest.mark.parametrize(
    ("handler", "message"),
    [
        (respond(200, b"go_goroutines 7\n"), "there are no prices"),
        (respond(200, b""), "the response is empty"),
        (respond(200, STANDBY.encode()), "standby answered"),
        (respond(200, count_spot_requests(200).encode()), "not published any prices yet"),
        (respond(200, b"\xff\x00<html>"), "there are no prices"),
        (respond(200, b"#" * 1001), "response is longer than"),
        (respond(200, offering("a", "spot", "cheap").encode()), "cannot read the line"),
        (respond(200, f'{PRICE_METRIC}{{zone="a"}} 1'.encode()), "cannot read the line"),
        (respond(200, f'{PRICE_METRIC}{{zone="a'.encode()), "cannot read the line"),
        (respond(302, headers={"Location": "/other"}), "HTTP 302"),
        (reset_connection(), "the request failed"),
    ],
)
async def test_a_bad_response_is_explained_without_the_urls_secrets(handler, message):
    async with FakeServer(handler, handler) as server:
        url = f"http://me:secret@127.0.0.1:{server.port}/metrics?token=secret"
        with pytest.raises(Failure, match=message) as raised:
            await karpenter.read_url_prices(url, max_bytes=1000)

    assert f"{server.url}/metrics: " in raised.value.message
    assert "secret" not in raised.value.message


@pytest.mark.parametrize("url", ["metrics.txt", "http://", "http://[", "http://127.0.0.1:x"])
async def test_a_malformed_url_is_rejected(url):
    with pytest.raises(Failure, match="not an HTTP URL"):
        await karpenter.read_url_prices(url)


async def test_plan_uses_the_prices_and_names_their_source():
    metrics = offering("m5.2xlarge", "on-demand", 0.5, zone="eu-west-1a")
    dump = encode_list(pool(), *node_with_claim("a"))
    async with FakeServer(respond(200, metrics.encode())) as server:
        arguments = ["plan", "--from=-", f"--karpenter-metrics={server.url}", "-o", "json"]
        result = await asyncio.to_thread(CliRunner().invoke, main, arguments, input=dump)
        conflict = CliRunner().invoke(main, [*arguments, "--prices=+1%"], input=dump)

    plan = json.loads(result.stdout)
    assert plan["prices"] == "Karpenter's metrics"
    assert plan["before"]["pricePerHour"] == 0.5
    assert "substitutePriceRegion" not in plan
    assert conflict.exit_code == 2


@pytest.mark.slow
async def test_apply_validates_with_the_prices_of_the_plan(tmp_path):
    """The replacement is cheaper than the node only at Karpenter's prices."""
    prices = {"m5.2xlarge": 0.5, "m5.4xlarge": 0.1}
    metrics = "".join(offering(t, "on-demand", p, zone="eu-west-1a") for t, p in prices.items())
    api = ApiServer(lambda: SystemClock().now().wall, features=ServerFeatures(karpenter_api="v1"))
    config = tmp_path / "kubeconfig"
    node_class = {"group": "example.org", "kind": "OtherNodeClass", "name": "class"}
    spec = {"nodeClassRef": node_class, "requirements": [], "expireAfter": "Never"}
    node, claim = node_with_claim("a", **spec)
    claim["metadata"]["annotations"] = {names.MANAGED_BY: "shop"}
    for body in (obj("Namespace", "shop"), pool(spec), node, claim, pod("p", "a")):
        meta = body["metadata"]
        api.restore(Ref(body["kind"], meta["name"], namespace=meta.get("namespace", "")), body)

    async def unmoor(*arguments, stdin=b""):
        call = (UNMOOR, *arguments, f"--kubeconfig={config}", "--output=json")
        process = await asyncio.create_subprocess_exec(*call, stdin=PIPE, stdout=PIPE)
        return (await process.communicate(stdin))[0]

    async with HttpApiServer(api) as cluster, FakeServer() as server:
        config.write_text(json.dumps(cluster.kubeconfig()))
        server.default_handler = respond(200, metrics.encode())
        flag = f"--karpenter-metrics={server.url}"
        plan = await unmoor("plan", flag, "--steps=1")
        dry_run = ("apply", "-", "--dry-run", "--mode=controller")
        outputs = [await unmoor(*dry_run, *flags, stdin=plan) for flags in ([flag], [])]

    assert [json.loads(text)["commands"][0]["state"] for text in outputs] == ["ready", "refused"]


@pytest.mark.slow
async def test_run_reports_the_source_of_its_prices(tmp_path):
    async with (
        FakeServer(respond(200, METRICS.encode())) as server,
        serve_cluster(tmp_path) as cluster,
        run_controller(cluster, f"--karpenter-metrics={server.url}") as controller,
    ):
        line = await controller.wait_for_log("starting")

    assert line["prices"] == "Karpenter's metrics"
