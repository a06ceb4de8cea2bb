"""The agent beside a hollow kubelet, with slow requests and concurrent pod changes."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from tests.support.runtime.api_node import SETTLED_S, booted, marks_on, populated
from tests.support.sim.cluster import Cluster
from tests.support.virtual_time import in_virtual_time
from unmoor.model import names
from unmoor.model.kinds import PODS
from unmoor.runtime.middleware import ApiCall, ApiMiddleware
from unmoor.runtime.ports import ApiError, Unreachable
from unmoor.sim.node.kubelet import STOP_SECONDS

DENIED = ApiError(403, "Forbidden", "admission webhook denied the request")


class SlowApi(ApiMiddleware):
    """Delays requests by ``delay_s``; with ``outlives_caller``, cancelled ones still arrive."""

    def __init__(self, cluster: Cluster, *, outlives_caller: bool = False) -> None:
        super().__init__(cluster.api)
        self._clock, self._outlives_caller = cluster.clock, outlives_caller
        self.delay_s: Callable[[ApiCall], float] = lambda _: 0

    async def _intercept[T](self, call: ApiCall, send: Callable[[], Awaitable[T]]) -> T:
        async def arrive() -> T:
            await self._clock.sleep(self.delay_s(call))
            return await send()

        return await (asyncio.shield(arrive()) if self._outlives_caller else arrive())


@pytest.mark.parametrize("slow", ["a/", "web/status"])
@in_virtual_time
async def test_a_write_that_arrives_after_the_cancel_is_undone(slow: str) -> None:
    async with populated() as cluster:
        api = SlowApi(cluster, outlives_caller=True)
        async with booted(api, cluster.clock) as agent:
            before = cluster.status(PODS, "web")
            agent.inject_error = lambda call: DENIED if call.verb == "delete" else None
            api.delay_s = lambda call: (
                8 * call.is_write * (f"{call.ref.name}/{call.subresource}" == slow)
            )
            agent.logind.request_shutdown()
            await cluster.wait(1)
            api.delay_s = lambda _: 0
            agent.logind.cancel()
            await cluster.wait(SETTLED_S)

            assert (marks_on(cluster.node("a")), cluster.status(PODS, "web")) == (set(), before)


@in_virtual_time
async def test_a_pod_that_survives_the_reboot_loses_the_reason() -> None:
    async with populated() as cluster:
        async with booted(cluster.api, cluster.clock) as agent:
            before = cluster.status(PODS, "web")
            agent.inject_error = lambda call: DENIED if call.verb == "delete" else None
            await agent.shut_down()
            assert cluster.status(PODS, "web") != before
        async with booted(cluster.api, cluster.clock):
            assert cluster.status(PODS, "web") == before


@in_virtual_time
async def test_a_slow_withdrawal_leaves_the_reason_of_the_next_shutdown() -> None:
    async with populated() as cluster, booted(api := SlowApi(cluster), cluster.clock) as agent:
        agent.inject_error = lambda call: Unreachable("down") if call.verb == "delete" else None
        agent.logind.request_shutdown()
        await cluster.wait(1)
        api.delay_s = lambda call: 2 * (call.verb == "get")
        agent.logind.cancel()
        await cluster.wait(1)
        agent.logind.request_shutdown()
        await cluster.wait(5)

        assert cluster.status(PODS, "web").get("reason") == "Terminated"


@in_virtual_time
async def test_a_deletion_outlasts_the_timeout_of_a_webhook_that_is_down() -> None:
    async with populated() as cluster, booted(api := SlowApi(cluster), cluster.clock) as agent:
        api.delay_s = lambda call: 10 * (call.verb == "delete" and call.ref.name == "web")
        await agent.shut_down()

        assert [name for name, _ in agent.deleted] == ["web", "dns"]


@in_virtual_time
async def test_a_pod_that_finishes_before_its_phase_is_left_alone() -> None:
    async with populated() as cluster:
        volumes, critical = [{"name": "data", "emptyDir": {}}], names.SYSTEM_NODE_CRITICAL
        await cluster.add_pod("job", "a", priorityClassName=critical, volumes=volumes)
        async with booted(cluster.api, cluster.clock) as agent:
            agent.logind.request_shutdown()
            await cluster.wait(1)
            await cluster.patch(
                PODS.ref("job", "default"), {"status": {"phase": "Failed"}}, "status"
            )

            assert await agent.shut_down() == 7
            assert agent.deleted == [("web", 20), ("dns", 10)]
            assert "reason" not in cluster.status(PODS, "job")


@pytest.mark.parametrize(("grace_s", "remaining_s"), [(600, 20), (70, 10)])
@in_virtual_time
async def test_a_terminating_pod_gets_its_phase_or_the_rest_of_its_grace(
    grace_s: int, remaining_s: int
) -> None:
    async with populated() as cluster:
        await cluster.add_pod("db", "a", annotations={STOP_SECONDS: "999"})
        async with booted(cluster.api, cluster.clock) as agent:
            await cluster.delete(PODS.ref("db", "default"), grace_s)
            await cluster.wait(60)
            due = cluster.clock.now().plus(remaining_s)
            agent.logind.request_shutdown()
            await cluster.wait(5)

            assert [pod.metadata.deletion_timestamp for pod in cluster.pods("db")] == [due]
