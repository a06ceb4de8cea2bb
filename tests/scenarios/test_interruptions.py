"""Interruptions from notice to terminated node, in virtual time with default intervals."""

import asyncio
import io
import json
from contextlib import asynccontextmanager
from itertools import count

import msgspec
import pytest
import structlog

from tests.support.aws import events
from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from tests.support.sim.cluster import TYPES_BY_NAME
from tests.support.virtual_time import in_virtual_time
from unmoor.app.observability.logging import LogObserver, configure_logging
from unmoor.app.observability.metrics import Metrics
from unmoor.cloud.aws.interruptions import parse_message
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.interruption import instance_id
from unmoor.model.cloudprovider.types import InstanceState, LaunchRequest
from unmoor.model.cluster import MAINTENANCE, SPOT_WARNING
from unmoor.model.disruption import DisruptionPhase
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import ApiError, CloudError
from unmoor.runtime.reconcile.interpreter import MAX_CONCURRENT_REQUESTS
from unmoor.runtime.reconcile.registry import OBSERVE_MODE_RECONCILERS, RECONCILERS
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.steps.effects import Create, Evict, Launch, Publish

TYPES = (TYPES_BY_NAME["m5.large"],)
POLL_S = 0.25
SETTINGS = kinds.CONFIG_MAPS.ref("karpenter-global-settings", NAMESPACE)
SPOT = [{"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.SPOT]}]


class Queue:
    """An in-memory queue of EventBridge bodies."""

    def __init__(self, clock):
        self.clock = clock
        self.messages = {}
        self.receives = 0
        self.errors = {}
        self._ids = count()

    def send(self, *bodies):
        for body in bodies:
            self.messages[str(next(self._ids))] = [body, 0.0]

    async def receive(self, queue, *, wait_s, visibility_s):
        self.receives += 1
        self._raise("receive")
        for _ in range(int(wait_s / POLL_S)):
            now = self.clock.now().mono
            if visible := [key for key, (_, at) in self.messages.items() if at <= now][:10]:
                return tuple(self._deliver(queue, key, now + visibility_s) for key in visible)
            await self.clock.sleep(POLL_S)
        return ()

    def _deliver(self, queue, key, visible_at):
        self.messages[key][1] = visible_at
        notice = parse_message(key, self.messages[key][0])
        return msgspec.structs.replace(notice, queue=queue, receipt=key)

    async def acknowledge(self, notice):
        self._raise("acknowledge")
        self.messages.pop(notice.receipt, None)

    async def scheduled(self):
        self._raise("scheduled")
        return ()

    def _raise(self, call):
        if call in self.errors:
            raise CloudError("failed", self.errors[call])


class InterceptedApi(ApiMiddleware):
    """Calls ``before`` with each request."""

    before = None

    async def _intercept(self, call, send):
        if self.before is not None:
            await self.before(call)
        return await send()


class InterruptionCluster(ScenarioCluster):
    def __init__(self, env):
        self.env = env
        self.queue = Queue(env.clock)
        self.intercepted = InterceptedApi(env.api)
        self.metrics = Metrics(env.clock)
        self.records = []
        self._log = io.StringIO()
        configure_logging(level="warning", log_format="json", stream=self._log)
        super().__init__(env.api, env.clock, env.cloud, self.process(), None)

    def process(self, options=OperatorOptions(lease=None), reconcilers=RECONCILERS):
        observers = (self.records.append, self.metrics, LogObserver(self.env.clock))
        process = ControllerProcess(
            self.env, options, api=self.intercepted, observers=observers, reconcilers=reconcilers
        )
        process.interruptions = self.queue
        return process

    @property
    def now(self):
        return self.clock.now().wall

    @property
    def log(self):
        """The warnings, apart from that of each interruption itself."""
        lines = map(json.loads, self._log.getvalue().splitlines())
        return [line for line in lines if line.get("reason") != "interrupted"]

    async def elapse(self, seconds):
        await self.clock.sleep(seconds)

    async def configure(self, data):
        await self.api.patch(SETTINGS, {"data": data})

    async def deploy_web(self, replicas=1, grace_s=30, **pod):
        """Run pods on a node that provisioning launches, and return its name."""
        deployment = objects.deployment(
            "web", namespace="shop", replicas=replicas, terminationGracePeriodSeconds=grace_s, **pod
        )
        await self.apply(deployment)

        async def node():
            pods = await self.pods("shop")
            return len(pods) == replicas and all(pod.is_ready for pod in pods) and pods[0].node_name

        return await self.eventually("web is ready", node, 400)

    async def remaining_node_claims(self):
        node_claims = await self.list_objects(kinds.MACHINES)
        return [node_claim.name for node_claim in node_claims if not node_claim.is_deleting]

    def effect_times(self, effect_type, since_s):
        """Return when effects of a type succeeded, in seconds after ``since_s``."""
        return [
            record.moment.mono - since_s
            for record in self.records
            for outcome in record.outcomes
            if isinstance(outcome.effect, effect_type)
            and outcome.problem is None
            and record.moment.mono >= since_s
        ]

    def published(self, reason):
        effects = (outcome.effect for record in self.records for outcome in record.outcomes)
        return [e for e in effects if isinstance(e, Publish) and e.reason == reason]

    def metric(self, series):
        lines = self.metrics.render().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(series))


@pytest.fixture(autouse=True)
def _default_logging():
    yield
    structlog.reset_defaults()


@asynccontextmanager
async def interruption_cluster(
    *, boot_s=1.0, queue="interruptions", simulated=False, cloud=SimulatedCloud, **node_pool
):
    kubelet = msgspec.structs.replace(FAST_DELAYS.kubelet, boot_s=(boot_s, boot_s))
    delays = msgspec.structs.replace(FAST_DELAYS, kubelet=kubelet)
    async with Environment(
        0, cloud=lambda api: cloud(api, TYPES), types=TYPES_BY_NAME, delays=delays
    ) as env:
        cluster = InterruptionCluster(env)
        if simulated:
            cluster.unmoor.interruptions = env.cloud.interruptions(env.clock)
        settings = objects.settings(NAMESPACE, aws__interruptionQueueName=queue)
        await cluster.apply(objects.namespace(NAMESPACE), settings)
        await cluster.create_pool("shop", labels={objects.POOL_LABEL: "shop"}, **node_pool)
        await cluster.unmoor.start()
        yield cluster
        await cluster.unmoor.stop()
    assert not [record.crash for record in cluster.records if record.crash]


# Notices.


@pytest.mark.parametrize(
    ("body", "event", "message_type"),
    [
        (events.spot_warning, "SpotInterrupted", "SpotInterruptionKind"),
        (events.health_event, "Unhealthy", "ScheduledChangeKind"),  # T385
    ],
)
@in_virtual_time
async def test_a_notice_terminates_the_node_claim(body, event, message_type):
    """Covers T384, T385."""
    async with interruption_cluster() as cluster:
        node, _ = await cluster.create_nodes("shop", "a", "b")
        cluster.queue.send(body(node, time=cluster.now))
        await cluster.elapse(10)

        assert [node_claim.name for node_claim in await cluster.list_objects(kinds.MACHINES)] == [
            "b"
        ]
        assert await cluster.node(node) is None
        assert await cluster.has_no_instance("a")
        assert not cluster.queue.messages
        for reason in (event, "TerminatingOnInterruption"):
            assert (
                len(await cluster.events(reason, "a"))
                == len(await cluster.events(reason, node))
                == 1
            )
        for series in (
            f'interruption_received_messages{{message_type="{message_type}"}}',
            "interruption_deleted_messages",
            "interruption_message_latency_time_seconds_count",
            'interruption_actions_performed{action_type="CordonAndDrain"}',
            'machines_terminated{provisioner="shop",reason="interruption"}',
        ):
            assert cluster.metric(f"karpenter_{series}") == 1, series


@in_virtual_time
async def test_only_stopping_and_terminating_states_delete_node_claims():
    """Covers T386, T389."""
    states = ("stopping", "stopped", "shutting-down", "terminated", "creating", "running")  # T389
    async with interruption_cluster() as cluster:
        nodes = await cluster.create_nodes("shop", *states)
        for node in nodes[:2]:
            await cluster.env.machines.power_off(node)
        cluster.queue.send(*map(events.state_change, nodes, states, strict=False))
        await cluster.elapse(10)

        assert await cluster.remaining_node_claims() == ["creating", "running"]
        assert not cluster.queue.messages
        assert await cluster.events("Stopping", "stopped")
        assert await cluster.events("Terminating", "shutting-down")


@in_virtual_time
async def test_a_hundred_warnings_delete_a_hundred_node_claims():
    """Covers T387."""
    async with interruption_cluster(boot_s=600) as cluster:
        await cluster.apply(
            *(objects.machine(f"m{index}", node_pool="shop") for index in range(100))
        )
        await cluster.elapse(3)
        launched = [
            instance_id(candidate.provider_id)
            for candidate in await cluster.list_objects(kinds.MACHINES)
        ]
        cluster.queue.send(*(events.spot_warning(name, cluster.now) for name in launched))
        await cluster.elapse(2)

        assert (await cluster.remaining_node_claims(), cluster.queue.messages) == ([], {})
        assert cluster.metric("karpenter_interruption_actions_performed") == 100


@pytest.mark.parametrize(("latency_s", "earliest_s", "latest_s"), [(2, 4, 6), (100, 20, 22)])
@in_virtual_time
async def test_other_work_is_delayed_only_briefly_by_a_notice_flood(
    latency_s, earliest_s, latest_s
):
    async with interruption_cluster(boot_s=600) as cluster:

        async def delay(call):
            if call.is_write and call.ref.kind == "Machine" and call.ref.name.startswith("m"):
                await cluster.elapse(latency_s)

        await cluster.apply(
            *(objects.machine(f"m{index}", node_pool="shop") for index in range(30))
        )
        await cluster.elapse(3)
        cluster.intercepted.before, flooded_s = delay, cluster.clock.now().mono
        launched = [
            instance_id(candidate.provider_id)
            for candidate in await cluster.list_objects(kinds.MACHINES)
        ]
        cluster.queue.send(*(events.spot_warning(name, cluster.now) for name in launched))
        await cluster.elapse(1)
        await cluster.apply(objects.machine("other", node_pool="shop"))
        await cluster.elapse(30)

        (launched_s,) = cluster.effect_times(Launch, flooded_s)
        assert earliest_s <= launched_s <= latest_s


@in_virtual_time
async def test_interruption_has_priority_over_queued_requests():
    async with interruption_cluster() as cluster:

        async def delay(call):
            if call.subresource == "eviction":
                await cluster.elapse(10)

        drained, warned = await cluster.create_nodes("shop", "drained", "warned")
        for index in range(3 * MAX_CONCURRENT_REQUESTS + 50):
            await cluster.apply(objects.pod(f"p{index}", namespace="shop", nodeName=drained))
        cluster.intercepted.before = delay
        await cluster.begin_drain(drained)
        cluster.queue.send(events.health_event(warned))
        await cluster.elapse(12)

        assert await cluster.remaining_node_claims() == []


@in_virtual_time
async def test_a_rebalance_recommendation_only_publishes_an_event():
    async with interruption_cluster() as cluster:
        (node,) = await cluster.create_nodes("shop", "a")
        cluster.queue.send(events.rebalance(node, cluster.now))
        await cluster.elapse(10)

        assert (await cluster.remaining_node_claims(), cluster.queue.messages) == (["a"], {})
        assert not (await cluster.node(node)).is_cordoned
        assert await cluster.events("SpotRebalanceRecommendation", node)
        assert (
            cluster.metric('karpenter_interruption_actions_performed{action_type="NoAction"}') == 1
        )


@in_virtual_time
async def test_foreign_and_unknown_messages_are_deleted_quietly():
    """Covers T388, T393."""
    async with interruption_cluster() as cluster:
        (node,) = await cluster.create_nodes("shop", "theirs")
        handed_over = {"metadata": {"annotations": {names.MANAGED_BY: "another-cluster"}}}
        await cluster.api.patch(kinds.MACHINES.ref("theirs"), handed_over)
        cluster.queue.send(
            '{"field1": "a", "field2": "b"}',
            " ",
            events.spot_warning("i-unknown"),  # T393
            events.spot_warning(""),
            events.spot_warning(node),
            events.health_event(),
        )
        await cluster.elapse(2)

        assert (await cluster.remaining_node_claims(), cluster.queue.messages, cluster.log) == (
            ["theirs"],
            {},
            [],
        )
        assert (await cluster.node_claim("theirs")).reclaim_at is None
        assert cluster.metric("unmoor_interruption_unmatched_messages") == 3


@pytest.mark.parametrize("kind", ["Node", "Machine"])
@in_virtual_time
async def test_a_rejected_write_that_holds_up_the_drain_is_an_event(kind):
    async def refuse(call):
        if call.is_write and call.ref.kind == kind and not call.subresource:
            raise ApiError(403, "Forbidden", "denied by the policy freeze")

    async with interruption_cluster() as cluster:
        (node,) = await cluster.create_nodes("shop", "a")
        if kind == "Node":
            await cluster.api.delete(kinds.NODES.ref(node))
        cluster.intercepted.before = refuse
        cluster.queue.send(events.spot_warning(node, cluster.now))
        await cluster.elapse(30)

        assert "denied by the policy freeze" in cluster.published("FailedDraining")[0].message
        cluster.intercepted.before = None
        await cluster.elapse(90)
        assert (await cluster.remaining_node_claims(), cluster.queue.messages) == ([], {})
        assert cluster.metric("unmoor_interruption_unmatched_messages") == 0


class FailingCloud(SimulatedCloud):
    """Terminates each new instance of the ``failing`` zones, as EC2 does without a volume's key."""

    def __init__(self, api, types):
        super().__init__(api, types)
        self.failing, self.queue, self._ended = ("",), None, {}

    async def create(self, request):
        instance = await super().create(request)
        if instance.zone.startswith(self.failing):
            await self.terminate(instance.provider_id)
            self._ended[instance.provider_id] = msgspec.structs.replace(
                instance, state=InstanceState.TERMINATED, state_reason="no key"
            )
            if self.queue is not None:
                self.queue.send(
                    events.state_change(instance_id(instance.provider_id), "terminated")
                )
        return instance

    async def get(self, provider_id):
        return self._ended.get(provider_id) or await super().get(provider_id)


@pytest.mark.slow
@pytest.mark.parametrize("has_queue", [True, False])
@in_virtual_time
async def test_instances_that_die_at_launch_are_reported_and_relaunched_with_backoff(has_queue):
    async with interruption_cluster(boot_s=30, cloud=FailingCloud) as cluster:
        cluster.env.cloud.queue = cluster.queue if has_queue else None
        await cluster.apply(objects.deployment("web", namespace="shop", replicas=1))
        await cluster.elapse(1800)

        times = cluster.effect_times(Launch, 0)
        assert 5 <= len(times) <= 12
        assert times[-1] - times[-2] >= 300
        failures = cluster.published("LaunchFailed")
        assert {event.regarding.kind for event in failures} == {"Machine", "Provisioner"}
        assert all(event.is_warning and event.message.endswith(": no key") for event in failures)

        cluster.env.cloud.failing = ()
        await cluster.elapse(480)
        assert [pod.is_ready for pod in await cluster.pods("shop")] == [True]

        since_s = cluster.clock.now().mono
        big = [{"name": "main", "image": "app", "resources": {"requests": {"cpu": "1500m"}}}]
        await cluster.apply(objects.deployment("big", namespace="shop", replicas=3, containers=big))
        await cluster.elapse(5)
        assert len(cluster.effect_times(Launch, since_s)) >= 2, "no longer one at a time"


@in_virtual_time
async def test_a_termination_notice_counts_even_if_the_cloud_never_gives_a_reason():
    async with interruption_cluster(boot_s=600) as cluster:
        await cluster.apply(objects.machine("a", node_pool="shop"))
        await cluster.elapse(3)
        (provider_id,) = await cluster.instances("a")
        cluster.queue.send(events.state_change(instance_id(provider_id), "terminated", cluster.now))
        await cluster.elapse(70)

        assert (await cluster.remaining_node_claims(), cluster.queue.messages) == ([], {})
        assert "the cloud gave no reason" in cluster.published("LaunchFailed")[0].message


@in_virtual_time
async def test_an_offering_whose_instances_die_at_launch_gives_way_to_another():
    async with interruption_cluster(boot_s=30, cloud=FailingCloud) as cluster:
        cluster.env.cloud.queue, cluster.env.cloud.failing = cluster.queue, ("us-east-1a",)

        await cluster.deploy_web()

        assert len(cluster.effect_times(Launch, 0)) == 3


@in_virtual_time
async def test_malformed_messages_are_logged_once_and_block_nothing():
    """Covers I01."""
    async with interruption_cluster() as cluster:
        (node,) = await cluster.create_nodes("shop", "a")
        cluster.queue.send(
            *["abcd", "[]", "x" * 300_000] * 10, events.spot_warning(node, cluster.now)
        )
        await cluster.elapse(2)

        assert (await cluster.remaining_node_claims(), cluster.queue.messages) == ([], {})
        (line,) = cluster.log
        assert "queue interruptions holds malformed messages" in line["because"]
        assert cluster.metric("karpenter_interruption_received_messages") == 1
        assert cluster.metric("karpenter_interruption_deleted_messages") == 31


@in_virtual_time
async def test_a_message_stays_until_its_own_node_claim_is_deleted():
    """Covers I03."""

    async def refuse(call):
        if (call.verb, call.ref.name) == ("delete", "b"):
            raise ApiError(403, "Forbidden", "denied by a webhook")

    async with interruption_cluster() as cluster:
        nodes = await cluster.create_nodes("shop", "a", "b")
        cluster.intercepted.before = refuse
        cluster.queue.send(*(events.spot_warning(node, cluster.now) for node in nodes))
        await cluster.elapse(30)
        assert (await cluster.remaining_node_claims(), list(cluster.queue.messages)) == (
            ["b"],
            ["1"],
        )

        await cluster.unmoor.kill()
        cluster.intercepted.before = None
        await cluster.unmoor.start()
        await cluster.elapse(21)
        assert (await cluster.remaining_node_claims(), cluster.queue.messages) == ([], {})


@in_virtual_time
async def test_a_node_claim_that_vanishes_before_the_delete_counts_as_handled():
    """Covers I05."""
    async with interruption_cluster() as cluster:

        async def remove_first(call):
            if (call.verb, call.ref.name) == ("delete", "a"):
                await cluster.api.patch(kinds.MACHINES.ref("a"), {"metadata": {"finalizers": None}})
                await cluster.delete(kinds.MACHINES.ref("a"))

        (node,) = await cluster.create_nodes("shop", "a")
        cluster.intercepted.before = remove_first
        cluster.queue.send(events.health_event(node))
        await cluster.elapse(2)

        assert (await cluster.remaining_node_claims(), cluster.queue.messages, cluster.log) == (
            [],
            {},
            [],
        )


@in_virtual_time
async def test_duplicate_notices_and_own_terminations_are_ignored():
    async with interruption_cluster() as cluster:
        node = await cluster.deploy_web()
        await cluster.apply(objects.pdb("web", namespace="shop", app="web", minAvailable=1))
        await cluster.wait_for_pdb("shop", "web")
        (name,) = await cluster.remaining_node_claims()
        cluster.queue.send(events.spot_warning(node, cluster.now))
        await cluster.elapse(5)
        deadline = (await cluster.node_claim(name)).reclaim_at

        cluster.queue.send(
            events.spot_warning(node, cluster.now), events.state_change(node, "shutting-down")
        )
        await cluster.elapse(5)

        assert not cluster.queue.messages
        assert (await cluster.node_claim(name)).reclaim_at == deadline
        assert not await cluster.events("Terminating", name)
        assert cluster.metric("karpenter_interruption_actions_performed") == 1


@in_virtual_time
async def test_a_warning_waits_for_the_provider_id_of_a_launching_node_claim():
    async def refuse(call):
        if call.ref.name == "a" and "providerID" in str(call.body):
            raise ApiError(500, "InternalError", "try later")

    async with interruption_cluster(boot_s=600) as cluster:
        cluster.intercepted.before = refuse
        await cluster.apply(objects.machine("a", node_pool="shop"))
        await cluster.elapse(3)
        (provider_id,) = await cluster.instances("a")
        cluster.queue.send(events.spot_warning(instance_id(provider_id), cluster.now))
        await cluster.elapse(30)
        assert cluster.queue.messages

        cluster.intercepted.before = None
        await cluster.elapse(15)
        assert (await cluster.remaining_node_claims(), cluster.queue.messages) == ([], {})


@in_virtual_time
async def test_a_launch_that_hangs_keeps_foreign_messages_for_two_minutes_only():
    async def refuse(call):
        if call.is_write and call.ref.name == "a":
            raise ApiError(500, "InternalError", "try later")

    async with interruption_cluster() as cluster:
        cluster.intercepted.before = refuse
        await cluster.apply(objects.machine("a", node_pool="shop"))
        cluster.queue.send(events.spot_warning("i-unknown"))
        await cluster.elapse(125)

        assert (await cluster.remaining_node_claims(), cluster.queue.messages) == (["a"], {})


@pytest.mark.parametrize(("stops_after_s", "remaining"), [(None, ["a"]), (20, [])])
@in_virtual_time
async def test_a_stop_counts_only_if_the_cloud_confirms_it(stops_after_s, remaining):
    async with interruption_cluster() as cluster:
        (node,) = await cluster.create_nodes("shop", "a")
        cluster.queue.send(events.state_change(node, "stopped", cluster.now))
        if stops_after_s:
            await cluster.elapse(stops_after_s)
            await cluster.env.machines.power_off(node)
        await cluster.elapse(70)

        assert (await cluster.remaining_node_claims(), cluster.queue.messages) == (remaining, {})


# The queue.


@pytest.mark.parametrize("call", ["receive", "acknowledge", "scheduled"])
@in_virtual_time
async def test_a_failing_call_is_logged_once_and_retried_slowly(call):
    """Covers T391, T392."""
    async with interruption_cluster() as cluster:
        cluster.queue.errors[call] = "AccessDenied; allow the action"
        (node,) = await cluster.create_nodes("shop", "a")
        await cluster.elapse(20)
        cluster.queue.send(events.rebalance(node), events.rebalance("i-2"), events.rebalance("i-3"))
        await cluster.elapse(300)

        assert [line["error"] for line in cluster.log] == ["AccessDenied; allow the action"]
        assert cluster.queue.receives < 100
        unavailable = await cluster.events("InterruptionQueueUnavailable", SETTINGS.name)
        assert len(unavailable) == (call == "receive")

        cluster.queue.errors.clear()
        await cluster.elapse(35)
        assert not cluster.queue.messages


@in_virtual_time
async def test_the_setting_switches_the_queue_on_and_off_without_a_restart():
    async with interruption_cluster(queue="") as cluster:
        first, second = await cluster.create_nodes("shop", "a", "b")
        cluster.queue.send(events.health_event(first))
        await cluster.elapse(30)
        assert cluster.queue.receives == 0

        await cluster.configure({"aws.interruptionQueueName": "q"})
        await cluster.elapse(2)
        assert await cluster.remaining_node_claims() == ["b"]

        await cluster.configure({"aws.interruptionQueueName": ""})
        await cluster.elapse(21)
        cluster.queue.send(events.health_event(second))
        await cluster.elapse(30)
        assert await cluster.remaining_node_claims() == ["b"]


@in_virtual_time
async def test_standby_and_observer_do_not_receive_messages():
    async with interruption_cluster() as cluster:
        await cluster.unmoor.stop()
        leader = cluster.process(OperatorOptions(identity="leader"))
        leader.interruptions = None
        others = (
            cluster.process(OperatorOptions(identity="standby")),
            cluster.process(
                OperatorOptions(identity="observer", is_observing=True), OBSERVE_MODE_RECONCILERS
            ),
        )
        cluster.queue.receives = 0
        for process in (leader, *others):
            await process.start()
            await cluster.elapse(20)
        assert cluster.queue.receives == 0

        await leader.stop()
        await cluster.elapse(20)
        assert cluster.queue.receives > 0
        await asyncio.gather(*(process.stop() for process in others))


@in_virtual_time
async def test_polled_maintenance_is_an_ordinary_drain_without_a_deadline():
    """Covers I08."""
    async with interruption_cluster(queue="", simulated=True) as cluster:
        node = await cluster.deploy_web()
        await cluster.apply(objects.pdb("web", namespace="shop", app="web", minAvailable=1))
        await cluster.wait_for_pdb("shop", "web")
        (pod,) = await cluster.pods("shop")
        await cluster.env.machines.send_notice(node, MAINTENANCE)
        await cluster.elapse(400)

        assert await cluster.is_draining(node)
        assert await cluster.is_running("shop", pod.uid)
        assert cluster.metric("karpenter_interruption_actions_performed") == 1
        assert cluster.metric("karpenter_interruption_received_messages") == 0


# The two-minute spot warning.


@pytest.mark.parametrize(
    ("boot_s", "grace_s", "earliest_s", "latest_s"),
    [(50, 30, 50, 56), (300, 30, 75, 85), (50, 110, 0, 2)],
    ids=["replacement in time", "replacement late", "grace period fills the notice"],
)
@in_virtual_time
async def test_pods_run_until_the_replacement_is_ready_or_time_is_up(
    boot_s, grace_s, earliest_s, latest_s
):
    """Covers I09."""
    async with interruption_cluster(boot_s=boot_s, simulated=True, requirements=SPOT) as cluster:
        node = await cluster.deploy_web(grace_s=grace_s)
        await cluster.configure({"batchIdleDuration": "10s", "batchMaxDuration": "30s"})
        warned_s = cluster.clock.now().mono
        await cluster.env.machines.send_notice(node, SPOT_WARNING)
        await cluster.elapse(110)

        (evicted_s,) = cluster.effect_times(Evict, warned_s)
        assert earliest_s <= evicted_s <= latest_s
        (created_s,) = cluster.effect_times(Create, warned_s)
        assert created_s < 1
        assert await cluster.node(node) is None


@in_virtual_time
async def test_pods_that_fit_elsewhere_are_evicted_within_seconds():
    async with interruption_cluster(simulated=True) as cluster:
        await cluster.create_nodes("shop", "a", "b")
        node = await cluster.deploy_web()
        warned_s = cluster.clock.now().mono
        await cluster.env.machines.send_notice(node, SPOT_WARNING)
        await cluster.elapse(20)

        (evicted_s,) = cluster.effect_times(Evict, warned_s)
        assert evicted_s < 5
        assert not cluster.effect_times(Create, warned_s)


@in_virtual_time
async def test_a_ready_node_without_a_node_claim_is_a_destination_too():
    async with interruption_cluster(simulated=True) as cluster:
        node = await cluster.deploy_web()
        labels = {objects.POOL_LABEL: "shop"}
        await cluster.cloud.create(
            LaunchRequest(token="t", cluster="other", node_claim="", labels=labels)
        )
        await cluster.elapse(10)
        warned_s = cluster.clock.now().mono
        await cluster.env.machines.send_notice(node, SPOT_WARNING)
        await cluster.elapse(20)

        (evicted_s,) = cluster.effect_times(Evict, warned_s)
        assert evicted_s < 5
        assert not cluster.effect_times(Create, warned_s)


@in_virtual_time
async def test_pods_wait_for_a_node_claim_that_was_already_launching():
    async with interruption_cluster(boot_s=50, simulated=True) as cluster:
        node = await cluster.deploy_web()
        await cluster.apply(objects.machine("coming", node_pool="shop", pool="shop"))
        await cluster.elapse(10)
        warned_s = cluster.clock.now().mono
        await cluster.env.machines.send_notice(node, SPOT_WARNING)
        await cluster.elapse(60)

        (evicted_s,) = cluster.effect_times(Evict, warned_s)
        assert 40 <= evicted_s <= 45
        assert not cluster.effect_times(Create, warned_s)


@in_virtual_time
async def test_a_restart_during_the_two_minutes_changes_nothing():
    async with interruption_cluster(boot_s=50, simulated=True) as cluster:
        node = await cluster.deploy_web()
        warned_s = cluster.clock.now().mono
        await cluster.env.machines.send_notice(node, SPOT_WARNING)
        await cluster.elapse(20)
        await cluster.unmoor.kill()
        await cluster.unmoor.start()
        await cluster.elapse(50)

        (evicted_s,) = cluster.effect_times(Evict, warned_s)
        assert 50 <= evicted_s <= 56
        assert len(cluster.effect_times(Create, warned_s)) == 1


@in_virtual_time
async def test_the_load_balancer_wait_ends_in_time_for_the_grace_period():
    async with interruption_cluster(simulated=True) as cluster:
        node = await cluster.deploy_web()
        await cluster.configure({"unmoor.loadBalancerWait": "5m"})
        warned_s = cluster.clock.now().mono
        await cluster.env.machines.send_notice(node, SPOT_WARNING)
        await cluster.elapse(100)

        (evicted_s,) = cluster.effect_times(Evict, warned_s)
        assert 75 <= evicted_s <= 85


@in_virtual_time
async def test_the_replacement_avoids_the_interrupted_offering():
    """Covers T390."""
    async with interruption_cluster(simulated=True, requirements=SPOT) as cluster:
        node = await cluster.deploy_web()
        (old,) = await cluster.list_objects(kinds.MACHINES)
        await cluster.env.machines.send_notice(node, SPOT_WARNING)
        await cluster.elapse(30)

        (new,) = await cluster.list_objects(kinds.MACHINES)
        assert (new.instance_type, new.capacity_type) == (old.instance_type, names.SPOT)
        assert new.zone != old.zone


@pytest.mark.parametrize("how", ["spot", "stop", "terminate", "maintenance"])
@in_virtual_time
async def test_node_is_deleted_and_its_pod_runs_elsewhere(how):
    """Covers T447."""
    async with interruption_cluster(boot_s=40, simulated=True) as cluster:
        node = await cluster.deploy_web(grace_s=0)
        node_claims = cluster.env.machines
        await {
            "spot": lambda: node_claims.send_notice(node, SPOT_WARNING),
            "maintenance": lambda: node_claims.send_notice(node, MAINTENANCE),
            "stop": lambda: node_claims.power_off(node),
            "terminate": lambda: node_claims.kill(node),
        }[how]()

        await cluster.wait_until_gone(kinds.NODES.ref(node), within_s=110 if how == "spot" else 60)
        await cluster.elapse(120)
        (pod,) = await cluster.wait_for_pods("shop", "web", 1)
        assert pod.node_name != node


@in_virtual_time
async def test_pauses_budgets_and_do_not_evict_do_not_block_an_interruption():
    """Covers R17."""
    blockers = {names.PAUSED: "true", names.BUDGETS: '[{"nodes": "0"}]'}
    async with interruption_cluster(simulated=True, annotations=blockers) as cluster:
        node = await cluster.deploy_web(annotations={names.DO_NOT_EVICT: "true"})
        await cluster.configure({"unmoor.paused": "true", "unmoor.startupDelay": "1h"})
        await cluster.env.machines.send_notice(node, SPOT_WARNING)
        await cluster.elapse(30)

        assert await cluster.node(node) is None
        assert len(cluster.effect_times(Evict, 0)) == 1


@in_virtual_time
async def test_pdb_blocks_until_the_cloud_reclaims_the_instance():
    """Covers R17."""
    async with interruption_cluster(simulated=True) as cluster:
        node = await cluster.deploy_web(replicas=2)
        await cluster.apply(objects.pdb("web", namespace="shop", app="web", minAvailable=2))
        await cluster.wait_for_pdb("shop", "web")
        await cluster.env.machines.send_notice(node, SPOT_WARNING)
        await cluster.elapse(118)

        assert await cluster.is_draining(node)
        assert [pod.node_name for pod in await cluster.wait_for_pods("shop", "web", 2)] == [
            node,
            node,
        ]
        await cluster.wait_until_gone(kinds.NODES.ref(node), within_s=30)


# Running commands.


async def _launching_command(cluster):
    """Let the node of ``web`` expire, and return it with the Machine that replaces it."""
    node = await cluster.deploy_web()
    await cluster.api.patch(kinds.PROVISIONERS.ref("shop"), {"spec": {"ttlSecondsUntilExpired": 1}})

    async def replacement():
        node_claims = await cluster.list_objects(kinds.MACHINES)
        return next(
            (
                candidate
                for candidate in node_claims
                if candidate.replacement_for and candidate.provider_id
            ),
            None,
        )

    node_claim = await cluster.eventually("a replacement is launched", replacement, 300)
    await cluster.api.patch(
        kinds.PROVISIONERS.ref("shop"), {"spec": {"ttlSecondsUntilExpired": 100}}
    )
    return node, node_claim


@in_virtual_time
async def test_an_interrupted_replacement_cancels_its_command():
    """Covers R18."""
    async with interruption_cluster(boot_s=110, simulated=True) as cluster:
        node, replacement = await _launching_command(cluster)
        await cluster.env.machines.send_notice(instance_id(replacement.provider_id), SPOT_WARNING)
        await cluster.elapse(5)

        (command,) = await cluster.list_objects(kinds.DISRUPTIONS)
        assert command.phase is DisruptionPhase.CANCELLED
        assert not (await cluster.node(node)).is_cordoned
        assert not cluster.effect_times(Evict, 0)


@in_virtual_time
async def test_an_interrupted_candidate_uses_the_replacement_of_its_command():
    """Covers R18."""
    async with interruption_cluster(boot_s=110, simulated=True) as cluster:
        node, replacement = await _launching_command(cluster)
        await cluster.elapse(60)
        await cluster.env.machines.send_notice(node, SPOT_WARNING)
        await cluster.elapse(40)
        assert not cluster.effect_times(Evict, 0), "the pod runs until the replacement is ready"
        assert await cluster.remaining_node_claims() == [replacement.name]
        await cluster.elapse(30)

        assert await cluster.node(node) is None
        command = await cluster.find(kinds.DISRUPTIONS.ref(replacement.replacement_for))
        assert command["status"]["phase"] == DisruptionPhase.SUCCEEDED
