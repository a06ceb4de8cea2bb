"""The Redfish plug-in against a service on loopback, alone and in the controller."""

import asyncio
from collections import Counter
from uuid import UUID

import pytest
from aiohttp import web

from tests.support import certificates
from tests.support.app.redfish import (
    LOGIN,
    PASSWORD,
    add_node,
    build_reply,
    get_uuid,
    list_tainted,
    run_rescue_mode,
    serve_redfish,
)
from tests.support.real_time import wait_until
from tests.support.virtual_time import in_virtual_time
from unmoor.app.redfish.config import RedfishConfig
from unmoor.app.redfish.fencing import CONFIRMATION_DELAY_S, LOGIN_RETRY_S, RedfishFencing
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds
from unmoor.model.fencing import FencingTarget, PowerState
from unmoor.model.moment import Moment
from unmoor.runtime.ports import Unreachable
from unmoor.sim import fixtures
from unmoor.sim.environment import Environment
from unmoor.sim.virtual_time import EPOCH

TARGET = FencingTarget("a", "1", "", get_uuid("a"))
POLL_S = 0.05


class SkippingClock:
    mono = 0.0

    def now(self):
        return Moment(wall=EPOCH, mono=self.mono)

    async def sleep(self, seconds):
        self.mono += seconds


@pytest.fixture
async def bmc(tmp_path):
    async with serve_redfish(tmp_path) as server:
        server.write_config(a={})
        yield server


def load(bmc, clock=None, **options):
    return RedfishFencing(RedfishConfig(bmc.config), clock or SkippingClock(), **options)


def reply(*args, **fields):
    return lambda node: build_reply(node, *args, **fields)


def respond(**options):
    return lambda _: web.Response(**options)


def redirect(location):
    return respond(status=308, headers={"Location": location})


async def test_off_is_read_twice_with_a_pause_and_never_remembered(bmc):
    clock = SkippingClock()
    plugin = load(bmc, clock)

    assert await plugin.power_state(TARGET) is PowerState.OFF
    assert [(r.method, r.headers["Cache-Control"]) for r in bmc.requests] == [
        ("GET", "no-cache")
    ] * 2
    assert clock.mono == CONFIRMATION_DELAY_S
    bmc.replies["a"] = reply("On")
    assert await plugin.power_state(TARGET) is PowerState.ON


async def test_bmc_may_close_the_connection_during_the_pause(bmc):
    class ClosingClock(SkippingClock):
        async def sleep(self, _seconds):
            bmc.requests[0].transport.close()

    assert await load(bmc, ClosingClock()).power_state(TARGET) is PowerState.OFF


@pytest.mark.parametrize("second", ["PoweringOn", "On", "Paused"])
async def test_machine_in_a_power_cycle_is_on(bmc, second):
    states = iter(("Off", second))
    bmc.replies["a"] = lambda node: build_reply(node, next(states))

    assert await load(bmc).power_state(TARGET) is PowerState.ON


@pytest.mark.parametrize(
    ("answer", "fields"),
    [
        (reply(UUID=str(UUID(bytes=UUID(get_uuid("a")).bytes_le))), {}),
        (reply(UUID=None), {"verifyUUID": False}),
        (reply(Status={"State": "StandbyOffline"}), {}),
        (reply(), {"caFile": "server.crt", "tlsServerName": "localhost"}),
        (redirect("/redfish/v1/Systems/a/"), {}),
    ],
)
async def test_differences_between_bmcs_are_accepted(bmc, answer, fields):
    bmc.replies = {"a": answer, "a/": lambda _: build_reply("a")}
    bmc.write_config(a=fields)

    assert await load(bmc).power_state(TARGET) is PowerState.OFF


@pytest.mark.parametrize(
    ("answer", "fields", "cause"),
    [
        (reply(None), {}, "PowerState is missing"),
        (reply(PASSWORD), {}, "not a standard value"),
        (reply(Status={"State": "Updating"}), {}, "Status.State is Updating"),
        (reply(UUID=str(UUID(int=0))), {}, "the BMC reports no system UUID"),
        (reply(**{"@odata.type": "#Chassis.v1_0_0.Chassis"}), {}, "not a ComputerSystem"),
        (respond(text=f"<html>{LOGIN}"), {}, "not a ComputerSystem"),
        (respond(text='{"Oem":' + "[" * 100_000), {}, "not a ComputerSystem"),
        (respond(headers={"Age": "30"}), {}, "comes from a cache"),
        (respond(status=404), {}, "no such system"),
        (respond(status=503, reason=PASSWORD), {}, "HTTP 503"),
        (redirect("/redfish/v1/Systems/a"), {}, "more than 3 times"),
        (reply(), {"system": "/redfish/v1/Systems/b"}, f"has the UUID {get_uuid('b')}"),
        (reply(), {"tlsServerName": "other"}, "Hostname mismatch"),
        (reply(), {"caFile": ""}, "certificate is not trusted"),
        (reply(), {"caFile": "/dev/null"}, "no valid PEM certificate"),
        (reply(), {"caFile": "missing.crt"}, "cannot read"),
    ],
)
async def test_doubtful_reply_is_unknown(bmc, answer, fields, cause):
    bmc.replies["a"] = answer
    bmc.write_config(a=fields)

    with pytest.raises(Unreachable, match=cause) as raised:
        await load(bmc).power_state(TARGET)
    assert PASSWORD not in str(raised.value)
    assert LOGIN not in str(raised.value)


async def test_expired_certificate_is_trusted_only_once_it_is_pinned(tmp_path):
    certificates.write(tmp_path)
    certificates.expire_server(tmp_path)
    async with serve_redfish(tmp_path) as bmc:
        bmc.write_config(a={})
        plugin = load(bmc)
        with pytest.raises(Unreachable, match=r"has expired.*renew it, or pin it .* fingerprint"):
            await plugin.power_state(TARGET)
        assert not bmc.requests

        pin = certificates.read_fingerprint(tmp_path / "server.crt")
        bmc.write_config(a={"fingerprint": pin, "caFile": "missing.crt", "tlsServerName": "other"})
        assert await plugin.power_state(TARGET) is PowerState.OFF
        assert len({request.protocol for request in bmc.requests}) == 1


async def test_valid_certificate_with_another_fingerprint_gets_no_credentials(bmc, tmp_path):
    bmc.write_config(a={"fingerprint": certificates.read_fingerprint(tmp_path / "ca.crt")})

    with pytest.raises(Unreachable, match="does not have the pinned fingerprint"):
        await load(bmc).power_state(TARGET)
    assert not bmc.requests


async def test_open_connection_is_not_reused_under_another_fingerprint(bmc, tmp_path):
    class RepinningClock(SkippingClock):
        async def sleep(self, _seconds):
            bmc.write_config(a={"fingerprint": "ab" * 32})

    bmc.write_config(a={"fingerprint": certificates.read_fingerprint(tmp_path / "server.crt")})

    with pytest.raises(Unreachable, match="does not have the pinned fingerprint"):
        await load(bmc, RepinningClock()).power_state(TARGET)
    assert len(bmc.requests) == 1


async def test_rejected_login_is_repeated_only_after_a_pause_or_a_correction(bmc):
    clock = SkippingClock()
    plugin = load(bmc, clock)
    bmc.write_config(a={"password": "wrong"})
    for clock.mono, requests in ((0, 1), (LOGIN_RETRY_S - 1, 1), (LOGIN_RETRY_S, 2)):
        with pytest.raises(Unreachable, match="login was rejected"):
            await plugin.power_state(TARGET)
        assert len(bmc.requests) == requests

    bmc.write_config(a={})
    assert await plugin.power_state(TARGET) is PowerState.OFF


@pytest.mark.slow
async def test_each_failure_gives_one_event_and_no_taint(bmc, tmp_path):
    cases = {
        "password": ({"password": f"not-{PASSWORD}"}, "login was rejected"),
        "untrusted": ({"caFile": "other/ca.crt"}, "certificate is not trusted"),
        "redirected": ({}, "redirects to another host"),
        "slow": ({}, "no answer within 5 s"),
        "stopping": ({}, "PoweringOff"),
        "mistyped": ({}, 'unmoor.dev/managed-by is "shpo"'),
        "large": ({}, "longer than 256 KiB"),
        "first": ({}, "2 nodes (first, second) have the same"),
        "second": ({"system": "/redfish/v1/Systems/first"}, "2 nodes (first, second)"),
    }
    (tmp_path / "other").mkdir()
    certificates.write(tmp_path / "other")
    bmc.write_config(dead={}, **{node: fields for node, (fields, _) in cases.items()})
    bmc.delays_s["slow"] = 600
    bmc.replies = {"stopping": reply("PoweringOff"), "large": reply(Oem="x" * 2**23)}
    env, steps = Environment(0, cloud=SimulatedCloud, types={}), []
    for node in ("dead", *cases):
        await add_node(env, node)
    typo = {"metadata": {"annotations": {"unmoor.dev/managed-by": "shpo"}}}
    await env.api.patch(kinds.NODES.ref("mistyped"), typo)

    async with serve_redfish(tmp_path) as elsewhere:
        bmc.replies["redirected"] = redirect(f"{elsewhere.address}/redfish/v1/Systems/redirected")
        async with run_rescue_mode(env, load(bmc, timeout_s=5), "1s", observers=(steps.append,)):
            while Counter(r.path for r in bmc.requests)["/redfish/v1/Systems/slow"] < 3:
                await env.clock.sleep(POLL_S)

    events = env.server.list(kinds.EVENTS).items
    assert await list_tainted(env) == {"dead"}
    assert elsewhere.requests == []
    for node, (_, cause) in cases.items():
        [event] = (event for event in events if event["involvedObject"]["name"] == node)
        assert (event["reason"], event["count"]) == ("NotProvenOff", 1)
        assert cause in event["message"]
    assert PASSWORD not in f"{events}{steps}"
    assert LOGIN not in f"{events}{steps}"


@pytest.mark.slow
async def test_taint_is_withdrawn_if_the_machine_starts_before_its_pod_is_gone(bmc):
    env = Environment(0, cloud=SimulatedCloud, types={})
    await add_node(env, "a")
    await env.api.create(*fixtures.bare_pod("db", "default", fixtures.pod_spec(nodeName="a")))

    async with run_rescue_mode(env, load(bmc), "1s"):
        await wait_until("the taint", lambda: list_tainted(env))
        bmc.replies["a"] = reply("PoweringOn")
        while await list_tainted(env):
            await env.clock.sleep(POLL_S)


@in_virtual_time
async def test_a_rack_of_silent_bmcs_delays_no_other_node():
    class SilentRack:
        max_concurrent_calls = RedfishFencing.max_concurrent_calls

        async def power_state(self, target):
            if target.name != "z":
                await asyncio.Event().wait()
            return PowerState.OFF

    env = Environment(0, cloud=SimulatedCloud, types={})
    for node in (*(f"rack-{number}" for number in range(120)), "z"):
        await add_node(env, node)

    async with run_rescue_mode(env, SilentRack()):
        await env.clock.sleep(1)

    assert await list_tainted(env) == {"z"}
