"""The controller and the agent on hosts with IPv4, IPv6 or both."""

import socket

import pytest
from aiohttp import web

from tests.support.app.address_families import IPV4, IPV6, find_listeners
from unmoor.app.operator.probes import LOOPBACK, ListenError, listen
from unmoor.app.operator.prometheus import PrometheusClient, is_valid_url

BOTH = (*IPV4, *IPV6)
HOSTS = pytest.mark.parametrize("addresses", [BOTH, IPV4, IPV6], ids=["both", "IPv4", "IPv6"])
RUN = ("run", "--cloud=simulated", "--cluster-name=shop")


@pytest.mark.slow
@HOSTS
def test_probes_answer_on_every_address_and_the_page_only_on_loopback(tmp_path, addresses):
    assert find_listeners(tmp_path, addresses, *RUN, "--ui-port=8080") == {
        "health_port": list(addresses),
        "metrics_port": list(addresses),
        "ui_port": [address for address in addresses if address in LOOPBACK],
    }


@pytest.mark.slow
@HOSTS
def test_the_agent_answers_on_one_port_of_each_loopback_address(tmp_path, addresses):
    args = ("agent", "--node-name=a", "--metrics-port=0", f"--host-root={tmp_path}")

    found = find_listeners(tmp_path, addresses, *args)

    assert found["health_port"] == [address for address in addresses if address in LOOPBACK]


@pytest.mark.slow
@pytest.mark.parametrize(("address", "expected"), [("0.0.0.0", IPV4), ("::", IPV6)])  # noqa: S104
def test_an_explicit_address_listens_only_in_its_family(tmp_path, address, expected):
    found = find_listeners(tmp_path, BOTH, *RUN, f"--address={address}")

    assert found["health_port"] == list(expected)


async def test_a_port_that_is_taken_in_one_family_is_an_error():
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(ListenError, match=rf"\[::1\]:{port}: Address already in use"):
            async with listen([], LOOPBACK, port, "--metrics-port"):
                pass


async def test_prometheus_is_reached_at_an_ipv6_address():
    async def answer(_):
        data = {"resultType": "vector", "result": [{"metric": {"alertname": "Down"}}]}
        return web.json_response({"status": "success", "data": data})

    async with listen([web.route("*", "/api/v1/query", answer)], "::1", 0, "") as port:
        url = f"http://[::1]:{port}"
        [series] = await PrometheusClient(url).query("ALERTS")

    assert is_valid_url(url)
    assert "Down" in series
