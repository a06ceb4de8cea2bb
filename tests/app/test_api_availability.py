"""An API server outage and its end are each reported once."""

import pytest

from tests.support.runtime.scripted_api import ScriptedApi, WatchCut, api_error
from unmoor.app.api_availability import ApiAvailabilityMonitor
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import NODES
from unmoor.runtime.cache.informer import HEALTHY_WATCH_S
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, ApiError, Unreachable
from unmoor.sim import virtual_time

NODE = Ref("Node", "a")
TIMEOUT_ERROR = Unreachable("GET /a: request timed out")


def make_monitor(scripted: ScriptedApi) -> tuple[Api, ApiAvailabilityMonitor, list[str]]:
    messages: list[str] = []
    scripted.put("Node", "a")
    monitor = ApiAvailabilityMonitor(scripted, SystemClock(), messages.append)
    return monitor, monitor, messages


def test_outage_and_recovery_are_reported_once() -> None:
    async def scenario() -> None:
        scripted = ScriptedApi()
        api, monitor, messages = make_monitor(scripted)
        scripted.inject("get", TIMEOUT_ERROR, TIMEOUT_ERROR, None)
        for _ in range(2):
            with pytest.raises(Unreachable):
                await api.get(NODE)
        assert monitor.problem == "the API server is unreachable: GET /a: request timed out"
        assert monitor.last_error == str(TIMEOUT_ERROR)
        (outage,) = messages
        assert outage == (
            "the API server is unreachable: GET /a: request timed out; retrying. Press Ctrl-C to "
            "stop and leave the node as it is"
        )

        await api.get(NODE)
        await api.get(NODE)

        assert messages[1:] == ["the API server is reachable again"]
        assert monitor.problem == ""

    virtual_time.run(scenario())


def test_api_error_counts_as_reachable() -> None:
    async def scenario() -> None:
        scripted = ScriptedApi()
        api, _, messages = make_monitor(scripted)
        scripted.inject("patch", TIMEOUT_ERROR, api_error(403))
        with pytest.raises(Unreachable):
            await api.patch(NODE, {})
        with pytest.raises(ApiError):
            await api.patch(NODE, {})

        assert messages[1:] == ["the API server is reachable again"]

    virtual_time.run(scenario())


@pytest.mark.parametrize(("after_s", "is_reported"), [(HEALTHY_WATCH_S, False), (1.0, True)])
def test_closed_long_running_watch_is_not_an_outage(after_s: float, is_reported: bool) -> None:  # noqa: FBT001
    async def scenario() -> None:
        scripted = ScriptedApi()
        api, monitor, messages = make_monitor(scripted)
        scripted.inject("watch", WatchCut(error=TIMEOUT_ERROR, after_s=after_s))
        with pytest.raises(Unreachable):
            await anext(aiter(api.watch(NODES.raw(), since=str(scripted.version))))

        assert len(messages) == is_reported
        assert monitor.last_error == str(TIMEOUT_ERROR)

        scripted.put("Node", "b")
        async for _ in api.watch(NODES.raw(), since="100"):
            break
        assert monitor.problem == ""

    virtual_time.run(scenario())
