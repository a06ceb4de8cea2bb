"""The event recorder: deduplication, aggregation, rate limits and retries."""

import asyncio
from datetime import timedelta
from typing import Any

import pytest
from aiohttp import web
from structlog.testing import capture_logs

from tests.support.kube.fake_server import (
    START,
    FakeServer,
    ManualClock,
    reset_connection,
    respond,
    respond_status,
    status,
)
from unmoor.kube.client import KubeApi
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import MACHINES, NODES, PODS
from unmoor.runtime.recorder import ERROR_LOG_INTERVAL_S, EventLimits, EventRecorder
from unmoor.steps.effects import Publish

NODE = NODES.ref("a", uid="u-a")
MINUTE = timedelta(minutes=1)


class EventStore:
    """A minimal API server for Events."""

    def __init__(self) -> None:
        self.events: dict[str, dict[str, Any]] = {}

    async def handle(self, request: web.Request) -> web.StreamResponse:
        if request.method == "POST":
            body = await request.json()
            path = f"{request.path}/{body['metadata']['name']}"
            if path in self.events:
                return web.json_response(status(409, "AlreadyExists"), status=409)
            self.events[path] = body
            return web.json_response(body, status=201)
        if request.path not in self.events:
            return web.json_response(status(404, "NotFound"), status=404)
        if request.method == "PATCH":
            self.events[request.path] |= await request.json()
        return web.json_response(self.events[request.path])

    @property
    def only(self) -> dict[str, Any]:
        (event,) = self.events.values()
        return event


class RecorderHarness:
    """A fake server and a manual clock, with a factory for recorders."""

    def __init__(self, server: FakeServer, api: KubeApi, clock: ManualClock) -> None:
        self.server, self.api, self.clock = server, api, clock
        self.store = EventStore()
        server.default_handler = self.store.handle

    def recorder(self, component: str = "unmoor", **limits: Any) -> EventRecorder:
        return EventRecorder(
            self.api, self.clock, component=component, instance="i-0", limits=EventLimits(**limits)
        )


@pytest.fixture
async def env() -> Any:
    clock = ManualClock()
    async with FakeServer() as server, server.api(clock=clock) as api:
        yield RecorderHarness(server, api, clock)


def make_event(
    message: str = "insufficient cpu",
    *,
    on: Ref = NODE,
    is_warning: bool = False,
    reason: str = "Unconsolidatable",
) -> Publish:
    return Publish(
        regarding=on,
        reason=reason,
        message=message,
        is_warning=is_warning,
    )


async def test_an_event_as_kubectl_describe_shows_it(env: RecorderHarness) -> None:
    recorder = env.recorder("karpenter")
    recorder.publish(make_event(is_warning=True), START)
    await recorder.flush()

    ((path, event),) = env.store.events.items()
    name = event["metadata"]["name"]
    assert path == f"/api/v1/namespaces/default/events/{name}"
    assert name.startswith("a.")
    assert event == {
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": name, "namespace": "default"},
        "involvedObject": {"kind": "Node", "apiVersion": "v1", "name": "a", "uid": "u-a"},
        "type": "Warning",
        "reason": "Unconsolidatable",
        "message": "insufficient cpu",
        "count": 1,
        "firstTimestamp": "2026-01-01T00:00:00Z",
        "lastTimestamp": "2026-01-01T00:00:00Z",
        "source": {"component": "karpenter"},
        "reportingComponent": "karpenter",
        "reportingInstance": "i-0",
    }


async def test_control_characters_in_a_message_are_escaped(env: RecorderHarness) -> None:
    recorder = env.recorder()
    recorder.publish(make_event("paused: \x1b[2J\u202e"), START)
    await recorder.flush()
    assert env.store.only["message"] == r"paused: \x1b[2J\u202e"


async def test_event_is_created_in_its_objects_namespace(env: RecorderHarness) -> None:
    recorder = env.recorder()
    recorder.publish(make_event(on=PODS.ref("cart-0", "shop")), START)
    recorder.publish(make_event(on=MACHINES.ref("m-1")), START)
    await recorder.flush()

    pod, node_claim = env.store.events.values()
    assert pod["metadata"]["namespace"] == "shop"
    assert pod["involvedObject"] == {
        "kind": "Pod",
        "apiVersion": "v1",
        "namespace": "shop",
        "name": "cart-0",
    }
    assert node_claim["metadata"]["namespace"] == "default"
    assert node_claim["involvedObject"]["apiVersion"] == "karpenter.sh/v1alpha5"


async def test_repeated_event_increments_count(env: RecorderHarness) -> None:
    """Shown by kubectl as "x3 over 30m"."""
    recorder = env.recorder()
    for round_ in range(3):
        recorder.publish(make_event(), START + 15 * round_ * MINUTE)
        await recorder.flush()

    event = env.store.only
    assert event["count"] == 3
    assert event["firstTimestamp"] == "2026-01-01T00:00:00Z"
    assert event["lastTimestamp"] == "2026-01-01T00:30:00Z"
    assert [seen.method for seen in env.server.requests] == ["POST", "PATCH", "PATCH"]


async def test_different_events_are_stored_separately(env: RecorderHarness) -> None:
    recorder = env.recorder()
    recorder.publish(make_event("one"), START)
    recorder.publish(make_event("two"), START)
    recorder.publish(make_event("one", is_warning=True), START)
    recorder.publish(make_event("one", on=NODES.ref("b", uid="u-b")), START)
    recorder.publish(make_event("one", on=NODES.ref("a", uid="u-reborn")), START)
    await recorder.flush()

    assert len(env.store.events) == 5


@pytest.mark.parametrize("soon_s", [120, 10])  # T376
async def test_repeat_within_dedupe_interval_is_suppressed(
    env: RecorderHarness, soon_s: float
) -> None:
    recorder = env.recorder()
    for second in (0, 1, soon_s - 1, soon_s, soon_s + 9):
        recorder.publish(make_event(), START + timedelta(seconds=second), soon_s)
    await recorder.flush()

    assert env.store.only["count"] == 2
    assert (recorder.sent, recorder.repeated, dict(recorder.dropped)) == (2, 3, {})


async def test_clock_going_back_does_not_suppress_events(env: RecorderHarness) -> None:
    recorder = env.recorder()
    recorder.publish(make_event(), START)
    recorder.publish(make_event(), START - 60 * MINUTE)

    assert recorder.pending == 2


async def test_similar_events_are_combined_without_starving_other_reasons(
    env: RecorderHarness,
) -> None:
    """A drain that reports the remaining pods at each step."""
    recorder = env.recorder()
    for remaining in range(100, 0, -1):
        recorder.publish(
            make_event(f"{remaining} pods still to go"), START + (100 - remaining) * MINUTE / 10
        )
        await recorder.flush()
    recorder.publish(make_event("done", reason="Drained"), START + 10 * MINUTE)
    await recorder.flush()

    counts = {event["message"]: event["count"] for event in env.store.events.values()}
    combined = "(combined from similar events): 11 pods still to go"
    assert counts == {
        **{f"{remaining} pods still to go": 1 for remaining in range(100, 91, -1)},
        combined: 5,
        "done": 1,
    }
    assert dict(recorder.dropped) == {}
    assert recorder.repeated == 100 - 9 - 5


async def test_earlier_message_is_not_combined(env: RecorderHarness) -> None:
    recorder = env.recorder()
    for number in range(12):
        recorder.publish(make_event(f"message {number}", on=NODES.ref("b")), START)
    recorder.publish(make_event("message 0", on=NODES.ref("b")), START + 5 * MINUTE)
    await recorder.flush()

    counts = {event["message"]: event["count"] for event in env.store.events.values()}
    assert counts["message 0"] == 2
    assert sum(message.startswith("(combined") for message in counts) == 1


async def test_aggregation_resets_after_the_window(env: RecorderHarness) -> None:
    recorder = env.recorder()
    for number in range(10):
        recorder.publish(make_event(f"message {number}"), START)
    recorder.publish(make_event("much later"), START + 11 * MINUTE)
    await recorder.flush()

    messages = [event["message"] for event in env.store.events.values()]
    assert messages[-2:] == ["(combined from similar events): message 9", "much later"]


async def test_count_continues_after_restart(env: RecorderHarness) -> None:
    for round_ in range(3):
        recorder = env.recorder()
        recorder.publish(make_event(), START + round_ * MINUTE)
        await recorder.flush()

    assert env.store.only["count"] == 3
    assert env.store.only["firstTimestamp"] == "2026-01-01T00:00:00Z"


async def test_expired_event_is_recreated(env: RecorderHarness) -> None:
    recorder = env.recorder()
    recorder.publish(make_event(), START)
    await recorder.flush()
    env.store.events.clear()

    recorder.publish(make_event(), START + 70 * MINUTE)
    await recorder.flush()

    assert env.store.only["count"] == 1
    assert env.store.only["firstTimestamp"] == "2026-01-01T01:10:00Z"


async def test_components_have_separate_counts(env: RecorderHarness) -> None:
    for component in ("unmoor", "karpenter"):
        recorder = env.recorder(component)
        recorder.publish(make_event(), START)
        await recorder.flush()

    assert [event["count"] for event in env.store.events.values()] == [1, 1]


@pytest.mark.parametrize("name", ["n" * 253, "n" * 236 + ".x", "a.b"])
async def test_event_name_is_valid_for_any_object_name(env: RecorderHarness, name: str) -> None:
    recorder = env.recorder()
    recorder.publish(make_event(on=NODES.ref(name)), START)
    await recorder.flush()

    event_name: str = env.store.only["metadata"]["name"]
    assert len(event_name) <= 253
    assert ".." not in event_name
    assert "-." not in event_name


async def test_long_message_is_truncated(env: RecorderHarness) -> None:
    recorder = env.recorder()
    recorder.publish(make_event("x" * 5000), START)
    await recorder.flush()

    assert env.store.only["message"] == "x" * 1021 + "..."


# Limits


async def test_one_reason_has_a_burst_and_then_one_in_five_minutes(env: RecorderHarness) -> None:
    recorder = env.recorder()
    for number in range(30):
        recorder.publish(make_event(f"message {number}"), START, repeat_after_s=0)
    recorder.publish(make_event(on=NODES.ref("b")), START)

    assert recorder.dropped == {"rate-limited": 5}
    assert recorder.pending == 26

    recorder.publish(make_event("later"), START + 5 * MINUTE, repeat_after_s=0)
    recorder.publish(make_event("at once again"), START + 5 * MINUTE, repeat_after_s=0)
    assert recorder.dropped == {"rate-limited": 6}


async def test_a_frequent_reason_does_not_suppress_another(env: RecorderHarness) -> None:
    recorder = env.recorder(object_burst=2)
    for message in "abc":
        recorder.publish(make_event(message, reason="Unconsolidatable"), START)
    recorder.publish(make_event(reason="DeprovisioningTerminating"), START)
    await recorder.flush()

    reasons = [event["reason"] for event in env.store.events.values()]
    assert reasons == ["Unconsolidatable", "Unconsolidatable", "DeprovisioningTerminating"]


async def test_a_full_queue_drops_and_counts(env: RecorderHarness) -> None:
    recorder = env.recorder(max_queued=2)
    for name in "abcd":
        recorder.publish(make_event(on=NODES.ref(name)), START)

    assert (recorder.pending, recorder.dropped) == (2, {"queue-full": 2})


async def test_dropped_event_is_not_deduplicated(env: RecorderHarness) -> None:
    recorder = env.recorder(max_queued=1)
    recorder.publish(make_event("one"), START)
    recorder.publish(make_event("two"), START)
    await recorder.flush()

    recorder.publish(make_event("two"), START)

    assert recorder.pending == 1


async def test_memory_is_bounded(env: RecorderHarness) -> None:
    recorder = env.recorder(max_queued=10_000, max_events=100, max_objects=50)
    for number in range(1000):
        recorder.publish(make_event(on=NODES.ref(f"n{number}")), START)

    sizes = (len(recorder._series), len(recorder._buckets), len(recorder._aggregates))
    assert sizes == (100, 50, 50)


# Failures


async def test_transient_errors_are_retried_with_backoff(env: RecorderHarness) -> None:
    busy = respond(429, status(429, "TooManyRequests"), headers={"Retry-After": "7"})
    env.server.handlers.extend([busy, respond_status(500, "InternalError")])
    recorder = env.recorder()
    recorder.publish(make_event(), START)
    await recorder.flush()

    assert env.store.only["count"] == 1
    assert env.clock.sleeps == [7, 2]
    assert (recorder.sent, dict(recorder.dropped)) == (1, {})


async def test_event_is_dropped_after_max_attempts(env: RecorderHarness) -> None:
    env.server.handlers.extend([reset_connection()] * 3)
    recorder = env.recorder()
    recorder.publish(make_event("lost"), START)
    recorder.publish(make_event("next"), START)
    await recorder.flush()

    assert env.store.only["message"] == "next"
    assert (recorder.sent, dict(recorder.dropped)) == (1, {"failed": 1})
    recorder.publish(make_event("lost"), START)
    assert recorder.pending == 1


@pytest.mark.parametrize(
    ("code", "reason"), [(403, "Forbidden"), (404, "NotFound"), (422, "Invalid")]
)
async def test_permanent_error_is_not_retried(env: RecorderHarness, code: int, reason: str) -> None:
    env.server.handlers.append(respond_status(code, reason))
    recorder = env.recorder()
    recorder.publish(make_event(), START)
    await recorder.flush()

    assert (recorder.sent, dict(recorder.dropped)) == (0, {"refused": 1})
    assert env.clock.sleeps == []


async def test_send_failure_logs_are_rate_limited(env: RecorderHarness) -> None:
    recorder = env.recorder()
    with capture_logs() as logged:
        for minute in range(2):
            env.server.handlers.extend([respond_status(403, "Forbidden")] * 10)
            for number in range(10):
                recorder.publish(
                    make_event(f"{number}", on=NODES.ref(f"n{number}-{minute}")), START
                )
            await recorder.flush()
            await env.clock.sleep(ERROR_LOG_INTERVAL_S)

    assert [(line["event"], line["others"]) for line in logged] == [
        ("event not sent", 0),
        ("event not sent", 9),
    ]
    assert "403" in logged[0]["error"]
    assert dict(recorder.dropped) == {"refused": 20}


async def test_run_sends_what_is_published_until_it_is_cancelled(env: RecorderHarness) -> None:
    arrived = asyncio.Event()

    async def handle(request: web.Request) -> web.StreamResponse:
        response = await env.store.handle(request)
        arrived.set()
        return response

    env.server.default_handler = handle
    recorder = env.recorder()
    task = asyncio.create_task(recorder.run())
    for message in ("one", "two"):
        recorder.publish(make_event(message), START)
        await arrived.wait()
        arrived.clear()
    task.cancel()

    with pytest.raises(asyncio.CancelledError):
        await task
    assert len(env.store.events) == 2
