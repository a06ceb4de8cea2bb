"""A write decided on stale state must not undo later changes.

The swarm rarely produces this, since it takes three faults within a second. Here two processes run
without a lease, and one's launch attempt write is delayed.
"""

from typing import Any

from tests.invariants.audit import AuditLog
from tests.invariants.ground_truth import GroundTruth, InvariantTolerances
from tests.invariants.liveness import check_liveness
from tests.invariants.safety import InvariantChecker
from tests.support.scenarios import objects
from tests.support.scenarios.settings import SETTINGS
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from tests.support.sim import planted_bugs
from tests.support.sim.planted_bugs import CloudWrapper
from tests.swarm.chaos import Interceptor
from unmoor.model import names
from unmoor.model.cloudprovider.types import CloudInstance, LaunchRequest
from unmoor.model.core.meta import JSON, Ref
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import Api, Cloud, CloudError, DeleteOptions, PatchType
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.virtual_time import VirtualClock, run

WRITE_DELAY_S = 5.0
RESPONSE_DELAY_S = 20.0
RUN_S = 120.0


class DelayedAttemptApi(ApiMiddleware):
    """Delays writes of the launch attempt annotation."""

    def __init__(self, api: Api, clock: VirtualClock) -> None:
        super().__init__(api)
        self.clock = clock
        self.attempt_writes = 0

    async def patch(
        self,
        ref: Ref,
        body: Any,
        *,
        patch_type: PatchType = "merge",
        subresource: str = "",
        dry_run: bool = False,
    ) -> JSON:
        if names.LAUNCH_ATTEMPT in ((body.get("metadata") or {}).get("annotations") or {}):
            self.attempt_writes += 1
            await self.clock.sleep(WRITE_DELAY_S)
        return await super().patch(
            ref, body, patch_type=patch_type, subresource=subresource, dry_run=dry_run
        )


class FailThenSlowCloud(CloudWrapper):
    """Fails the first launch; the second succeeds at once but responds late."""

    def __init__(self, cloud: Cloud, clock: VirtualClock) -> None:
        super().__init__(cloud)
        self.clock = clock
        self.launches = 0

    async def create(self, request: LaunchRequest) -> CloudInstance:
        self.launches += 1
        if self.launches == 1:
            raise CloudError("failed", "injected failure")
        instance = await super().create(request)
        await self.clock.sleep(RESPONSE_DELAY_S)
        return instance


class AnyAttemptOverwritten(Interceptor):
    """Writes the launch attempt without a resourceVersion precondition."""

    def wrap_api(self, api: Api) -> Api:
        class WithoutVersion(ApiMiddleware):
            async def patch(
                self,
                ref: Ref,
                body: Any,
                *,
                patch_type: PatchType = "merge",
                subresource: str = "",
                dry_run: bool = False,
            ) -> JSON:
                meta = dict(body.get("metadata") or {})
                if names.LAUNCH_ATTEMPT in (meta.get("annotations") or {}):
                    meta.pop("resourceVersion", None)
                    body = {**body, "metadata": meta}
                return await super().patch(
                    ref, body, patch_type=patch_type, subresource=subresource, dry_run=dry_run
                )

        return WithoutVersion(api)


async def create_node_claim(env: Environment, **node_pool: Any) -> None:
    """Create one Machine and its prerequisites."""
    for ref, body in (
        objects.namespace(NAMESPACE),
        objects.settings(NAMESPACE, **SETTINGS),
        objects.provisioner("red", **node_pool),
        objects.machine("m1", node_pool="red"),
    ):
        await env.api.create(ref, body)


async def race_launch(interceptor: Interceptor) -> list[str]:
    """Let two processes launch one Machine; return the violated invariants."""
    env = Environment(
        0, cloud=planted_bugs.make_cloud, types=planted_bugs.TYPES_BY_NAME, delays=FAST_DELAYS
    )
    clock = env.clock
    audit_log = AuditLog(lambda: clock.now().mono)
    truth = GroundTruth(env.server, objects.CLUSTER, lambda: clock.now().mono)
    checker = InvariantChecker(truth, audit_log, InvariantTolerances(watch_lag_s=15.0))
    late, prompt = audit_log.audited_api("late", env.api), audit_log.audited_api("prompt", env.api)
    delayed_api = DelayedAttemptApi(interceptor.wrap_api(late), clock)
    slow_cloud = FailThenSlowCloud(planted_bugs.make_cloud(prompt), clock)
    options = OperatorOptions(namespace=NAMESPACE, lease=None)
    processes = (
        ControllerProcess(env, options, api=delayed_api, cloud=planted_bugs.make_cloud(late)),
        ControllerProcess(env, options, api=prompt, cloud=slow_cloud),
    )
    async with env:
        for process in processes:
            await process.start()
        await create_node_claim(env)
        await clock.sleep(RUN_S)
        for process in processes:
            await process.stop()
    assert delayed_api.attempt_writes
    assert slow_cloud.launches >= 2
    return [violation.invariant for violation in checker.violations] + [
        gap[0] for gap in check_liveness(truth)
    ]


class RacingApi(ApiMiddleware):
    """Applies a user's patch to a node just before its deletion reaches the server."""

    def __init__(self, api: Api, user_api: Api, user_patch: JSON) -> None:
        super().__init__(api)
        self.user_api = user_api
        self.user_patch = user_patch
        self.has_written = False

    async def delete(self, ref: Ref, options: DeleteOptions = DeleteOptions()) -> JSON:
        if ref.kind == "Node" and not self.has_written:
            self.has_written = True
            await self.user_api.patch(ref, self.user_patch)
        return await super().delete(ref, options)


async def lose_race(user_patch: JSON) -> tuple[JSON | None, str]:
    """Return the node that a command tried to delete, and the command's final phase."""
    env = Environment(
        0, cloud=planted_bugs.make_cloud, types=planted_bugs.TYPES_BY_NAME, delays=FAST_DELAYS
    )
    racing_api = RacingApi(env.api, env.api, user_patch)
    process = ControllerProcess(
        env, OperatorOptions(namespace=NAMESPACE, lease=None), api=racing_api
    )
    async with env:
        await process.start()
        await create_node_claim(env, ttlSecondsAfterEmpty=3)
        await env.clock.sleep(RUN_S)
        await process.stop()
    assert racing_api.has_written
    tables = env.server.store.tables
    [command] = tables["Disruption"].objects.values()
    nodes = list(tables["Node"].objects.values())
    return nodes[0] if nodes else None, command["status"]["phase"]


def test_last_moment_uncordon_cancels_the_command() -> None:
    node, phase = run(lose_race({"spec": {"unschedulable": False}}))

    assert node is not None
    assert "deletionTimestamp" not in node["metadata"]
    assert phase == "Cancelled"


def test_unrelated_node_write_only_delays_the_deletion() -> None:
    node, phase = run(lose_race({"metadata": {"labels": {"rack": "r1"}}}))

    assert (node, phase) == (None, "Succeeded")


def test_delayed_attempt_write_does_not_launch_twice() -> None:
    assert run(race_launch(Interceptor())) == []


def test_missing_precondition_is_detected_as_a_double_launch() -> None:
    assert "a-machine-is-launched-once" in run(race_launch(AnyAttemptOverwritten()))
