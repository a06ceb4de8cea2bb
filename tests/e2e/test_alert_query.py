"""The alert query against a real Prometheus on loopback, which evaluates alerting rules."""

import asyncio
from contextlib import suppress

import pytest

from tests.support.app import loopback_cluster
from tests.support.app.run import run_controller
from tests.support.docs.maintenance import HEARTBEAT, QUERY
from tests.support.e2e.prometheus import run_prometheus
from tests.support.real_time import wait_until
from tests.support.scenarios import objects
from unmoor.app.operator.prometheus import PrometheusClient
from unmoor.model import names
from unmoor.runtime.ports import Unreachable

pytestmark = pytest.mark.e2e

TOKEN = "s3cr3t-t0ken"
SEVERITIES = {"CheckoutDown": "critical", "Watchdog": "none"}
FIRING = 'ALERTS{alertname="CheckoutDown",alertstate="firing",severity="critical"}'


async def wait_for_alerts(url):
    client = PrometheusClient(url)

    async def are_firing():
        with suppress(Unreachable):
            return await client.query(QUERY) and await client.query(HEARTBEAT)

    await wait_until("the alerts", are_firing, timeout_s=120, poll_s=0.25)


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    rules = [
        {"alert": name, "expr": "vector(1)", "labels": {"severity": severity}}
        for name, severity in SEVERITIES.items()
    ]
    with run_prometheus(tmp_path_factory.mktemp("prometheus"), rules) as address:
        asyncio.run(wait_for_alerts(address))
        yield address


async def test_the_guides_query_returns_only_the_critical_alert(url):
    client = PrometheusClient(url, headers={"X-Scope-OrgID": "shop"})

    assert len(await client.query(HEARTBEAT)) == 1
    assert await client.query(QUERY) == (FIRING,)
    assert await client.query(QUERY.replace("critical", "a+b&c")) == ()


@pytest.mark.parametrize(
    ("path", "query", "expected"),
    [
        ("", "ALERTS{", "HTTP 400 .*parse error"),
        ("", "1", "a single value"),
        ("", "vector(1)[5d:1s]", "longer than 1 MiB"),
        ("/graph", QUERY, "HTTP 404 is not a query result .404 page not found"),
    ],
)
async def test_a_bad_query_or_url_is_an_error(url, path, query, expected):
    with pytest.raises(Unreachable, match=expected):
        await PrometheusClient(url + path).query(query)


async def test_the_controller_records_the_alert_and_never_the_token(url, tmp_path):
    (token_file := tmp_path / "token").write_text(TOKEN)
    flags = (f"--prometheus-url={url}", f"--prometheus-token-file={token_file}")
    flags += (f"--prometheus-header=X-Key: {TOKEN}",)
    ref, body = objects.settings("karpenter", unmoor__alertQuery=QUERY)
    written = []
    async with loopback_cluster.serve_cluster(tmp_path) as cluster:
        cluster.server.observers.append(lambda _, write: written.append(str(write.obj)))
        await cluster.api.create(*objects.namespace("karpenter"))
        await cluster.api.create(ref, body)
        async with run_controller(cluster, *flags) as unmoor:

            def has_event():
                return any("DeprovisioningHeld" in w and "CheckoutDown" in w for w in written)

            await wait_until("the event", has_event)
            _, metrics = await unmoor.get("metrics_port", "/metrics")
            await unmoor.stop()
        status = cluster.server.get(ref)["metadata"]["annotations"][names.ALERT_STATUS]

    assert "CheckoutDown" in status
    assert 'deprovisioning_braked{brake="alert-query"} 1.0' in metrics
    assert TOKEN not in f"{written} {unmoor.log} {metrics}"
