"""Interruptions from notice to terminated node, in virtual time with the default cadences."""

import asyncio
import io
import json
from contextlib import asynccontextmanager
from itertools import count

import msgspec
import pytest
import structlog

from tests.aws import events
from tests.scenarios import objects
from tests.scenarios.stage import Stage
from tests.scenarios.virtual import NAMESPACE, QUICK
from tests.sim.actors.cluster import TYPES_BY_NAME, in_virtual_time
from unmoor.app import logs
from unmoor.app.metrics import Metrics
from unmoor.cloud.aws.interruptions import parse_message
from unmoor.cloud.simulated import SimulatedCloud
from unmoor.lifecycle.effects import Create, Evict, Launch
from unmoor.model import kinds, names
from unmoor.model.cluster import MAINTENANCE, SPOT_WARNING
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.instance import LaunchRequest
from unmoor.model.interruption import instance_id
from unmoor.runtime.around import ApiAround
from unmoor.runtime.controller import Options
from unmoor.runtime.interpreter import CONCURRENT_REQUESTS_MAX
from unmoor.runtime.ports import ApiError, CloudError
from unmoor.runtime.reconcilers import OBSERVING, RECONCILERS
from unmoor.sim.world import Process, World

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


class InterceptedApi(ApiAround):
    """Calls ``before`` with each request."""

    before = None

    async def _through(self, call, ask):
        if self.before is not None:
            await self.before(call)
        return await ask()


class Cluster(Stage):
    def __init__(self, world):
        self.world = world
        self.queue = Queue(world.clock)
        self.line = InterceptedApi(world.api)
        self.metrics = Metrics(world.clock)
        self.records = []
        self._log = io.StringIO()
        logs.configure(level="warning", form="json", stream=self._log)
        super().__init__(world.api, world.clock, world.cloud, self.process(), None)

    def process(self, options=Options(lease=None), reconcilers=RECONCILERS):
        observers = (self.records.append, self.metrics, logs.LogObserver(self.world.clock))
        process = Process(
            self.world, options, api=self.line, observers=observers, reconcilers=reconcilers
        )
        process.interruptions = self.queue
        return process

    @property
    def now(self):
        return self.clock.now().wall

    @property
    def log(self):
        return [json.loads(line) for line in self._log.getvalue().splitlines()]

    async def elapse(self, seconds):
        await self.clock.sleep(seconds)

    async def configure(self, data):
        await self.api.patch(SETTINGS, {"data": data})

    async def web(self, replicas=1, grace_s=30, **pod):
        """Run pods on a node that provisioning launches, and return its name."""
        deployment = objects.deployment(
            "web", namespace="shop", replicas=replicas, terminationGracePeriodSeconds=grace_s, **pod
        )
        await self.apply(deployment)

        async def node():
            pods = await self.pods("shop")
            return len(pods) == replicas and all(pod.is_ready for pod in pods) and pods[0].node_name

        return await self.eventually("web is ready", node, 400)

    async def remaining(self):
        machines = await self.listed(kinds.MACHINES)
        return [machine.name for machine in machines if not machine.is_deleting]

    def times(self, effect_type, since_s):
        """Return when effects of a type succeeded, in seconds after ``since_s``."""
        return [
            record.moment.mono - since_s
            for record in self.records
            for outcome in record.outcomes
            if isinstance(outcome.effect, effect_type)
            and outcome.problem is None
            and record.moment.mono >= since_s
        ]

    def metric(self, series):
        lines = self.metrics.render().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(series))


@pytest.fixture(autouse=True)
def _default_logging():
    yield
    structlog.reset_defaults()


@asynccontextmanager
async def cluster(*, boot_s=1.0, queue="interruptions", simulated=False, **provisioner):
    kubelet = msgspec.structs.replace(QUICK.kubelet, boot_s=(boot_s, boot_s))
    delays = msgspec.structs.replace(QUICK, kubelet=kubelet)
    async with World(
        0, cloud=lambda api: SimulatedCloud(api, TYPES), types=TYPES_BY_NAME, delays=delays
    ) as world:
        built = Cluster(world)
        if simulated:
            built.unmoor.interruptions = world.cloud.interruptions(world.clock)
        settings = objects.settings(NAMESPACE, aws__interruptionQueueName=queue)
        await built.apply(objects.namespace(NAMESPACE), settings)
        await built.field("shop", labels={objects.FIELD: "shop"}, **provisioner)
        await built.unmoor.start()
        yield built
        await built.unmoor.stop()
    assert not [record.crash for record in built.records if record.crash]


# Notices.


@pytest.mark.parametrize(
    ("body", "event", "message_type"),
    [
        (events.spot_warning, "SpotInterrupted", "SpotInterruptionKind"),
        (events.health_event, "Unhealthy", "ScheduledChangeKind"),  # T385
    ],
)
@in_virtual_time
async def test_t384_t385_a_notice_terminates_the_machine(body, event, message_type):
    async with cluster() as c:
        node, _ = await c.nodes_up("shop", "a", "b")
        c.queue.send(body(node, time=c.now))
        await c.elapse(10)

        assert [machine.name for machine in await c.listed(kinds.MACHINES)] == ["b"]
        assert await c.node(node) is None
        assert await c.has_no_instance("a")
        assert not c.queue.messages
        for reason in (event, "TerminatingOnInterruption"):
            assert len(await c.events(reason, "a")) == len(await c.events(reason, node)) == 1
        for series in (
            f'interruption_received_messages{{message_type="{message_type}"}}',
            "interruption_deleted_messages",
            "interruption_message_latency_time_seconds_count",
            'interruption_actions_performed{action_type="CordonAndDrain"}',
            'machines_terminated{provisioner="shop",reason="interruption"}',
        ):
            assert c.metric(f"karpenter_{series}") == 1, series


@in_virtual_time
async def test_t386_t389_only_stopping_and_terminating_states_delete_machines():
    states = ("stopping", "stopped", "shutting-down", "terminated", "creating", "running")  # T389
    async with cluster() as c:
        nodes = await c.nodes_up("shop", *states)
        for node in nodes[:2]:
            await c.world.machines.power_off(node)
        c.queue.send(*map(events.state_change, nodes, states))
        await c.elapse(10)

        assert await c.remaining() == ["creating", "running"]
        assert not c.queue.messages
        assert await c.events("Stopping", "stopped")
        assert await c.events("Terminating", "shutting-down")


@in_virtual_time
async def test_t387_a_hundred_warnings_delete_a_hundred_machines():
    async with cluster(boot_s=600) as c:
        await c.apply(*(objects.machine(f"m{n}", provisioner="shop") for n in range(100)))
        await c.elapse(3)
        launched = [instance_id(m.provider_id) for m in await c.listed(kinds.MACHINES)]
        c.queue.send(*(events.spot_warning(name, c.now) for name in launched))
        await c.elapse(2)

        assert (await c.remaining(), c.queue.messages) == ([], {})
        assert c.metric("karpenter_interruption_actions_performed") == 100


@pytest.mark.parametrize(("latency_s", "earliest_s", "latest_s"), [(2, 4, 6), (100, 20, 22)])
@in_virtual_time
async def test_other_work_waits_for_a_flood_but_not_for_long(latency_s, earliest_s, latest_s):
    async with cluster(boot_s=600) as c:

        async def delay(call):
            if call.is_write and call.ref.kind == "Machine" and call.ref.name.startswith("m"):
                await c.elapse(latency_s)

        await c.apply(*(objects.machine(f"m{n}", provisioner="shop") for n in range(30)))
        await c.elapse(3)
        c.line.before, flooded_s = delay, c.clock.now().mono
        launched = [instance_id(m.provider_id) for m in await c.listed(kinds.MACHINES)]
        c.queue.send(*(events.spot_warning(name, c.now) for name in launched))
        await c.elapse(1)
        await c.apply(objects.machine("other", provisioner="shop"))
        await c.elapse(30)

        (launched_s,) = c.times(Launch, flooded_s)
        assert earliest_s <= launched_s <= latest_s


@in_virtual_time
async def test_a_warning_overtakes_requests_that_are_waiting():
    async with cluster() as c:

        async def delay(call):
            if call.subresource == "eviction":
                await c.elapse(10)

        drained, warned = await c.nodes_up("shop", "drained", "warned")
        for n in range(3 * CONCURRENT_REQUESTS_MAX + 50):
            await c.apply(objects.pod(f"p{n}", namespace="shop", nodeName=drained))
        c.line.before = delay
        await c.begin_drain(drained)
        c.queue.send(events.health_event(warned))
        await c.elapse(12)

        assert await c.remaining() == []


@in_virtual_time
async def test_a_rebalance_recommendation_only_publishes_an_event():
    async with cluster() as c:
        (node,) = await c.nodes_up("shop", "a")
        c.queue.send(events.rebalance(node, c.now))
        await c.elapse(10)

        assert (await c.remaining(), c.queue.messages) == (["a"], {})
        assert not (await c.node(node)).is_cordoned
        assert await c.events("SpotRebalanceRecommendation", node)
        assert c.metric('karpenter_interruption_actions_performed{action_type="NoAction"}') == 1


@in_virtual_time
async def test_t388_t393_foreign_and_unknown_messages_are_deleted_quietly():
    async with cluster() as c:
        (node,) = await c.nodes_up("shop", "theirs")
        handed_over = {"metadata": {"annotations": {names.MANAGED_BY: "another-cluster"}}}
        await c.api.patch(kinds.MACHINES.ref("theirs"), handed_over)
        c.queue.send(
            '{"field1": "a", "field2": "b"}',
            " ",
            events.spot_warning("i-unknown"),  # T393
            events.spot_warning(""),
            events.spot_warning(node),
            events.health_event(),
        )
        await c.elapse(2)

        assert (await c.remaining(), c.queue.messages, c.log) == (["theirs"], {}, [])
        assert (await c.machine("theirs")).reclaim_at is None


@in_virtual_time
async def test_i01_malformed_messages_are_logged_once_and_hold_up_nothing():
    async with cluster() as c:
        (node,) = await c.nodes_up("shop", "a")
        c.queue.send(*["abcd", "[]", "x" * 300_000] * 10, events.spot_warning(node, c.now))
        await c.elapse(2)

        assert (await c.remaining(), c.queue.messages) == ([], {})
        (line,) = c.log
        assert "queue interruptions holds malformed messages" in line["because"]
        assert c.metric("karpenter_interruption_received_messages") == 1
        assert c.metric("karpenter_interruption_deleted_messages") == 31


@in_virtual_time
async def test_i03_a_message_stays_until_its_own_machine_is_deleted():
    async def refuse(call):
        if (call.verb, call.ref.name) == ("delete", "b"):
            raise ApiError(403, "Forbidden", "denied by a webhook")

    async with cluster() as c:
        nodes = await c.nodes_up("shop", "a", "b")
        c.line.before = refuse
        c.queue.send(*(events.spot_warning(node, c.now) for node in nodes))
        await c.elapse(30)
        assert (await c.remaining(), list(c.queue.messages)) == (["b"], ["1"])

        await c.unmoor.kill()
        c.line.before = None
        await c.unmoor.start()
        await c.elapse(21)
        assert (await c.remaining(), c.queue.messages) == ([], {})


@in_virtual_time
async def test_i05_a_machine_that_vanishes_before_the_delete_counts_as_handled():
    async with cluster() as c:

        async def remove_first(call):
            if (call.verb, call.ref.name) == ("delete", "a"):
                await c.api.patch(kinds.MACHINES.ref("a"), {"metadata": {"finalizers": None}})
                await c.delete(kinds.MACHINES.ref("a"))

        (node,) = await c.nodes_up("shop", "a")
        c.line.before = remove_first
        c.queue.send(events.health_event(node))
        await c.elapse(2)

        assert (await c.remaining(), c.queue.messages, c.log) == ([], {}, [])


@in_virtual_time
async def test_duplicates_and_our_own_terminations_cause_no_noise():
    async with cluster() as c:
        node = await c.web()
        await c.apply(objects.budget("web", namespace="shop", app="web", minAvailable=1))
        await c.counted("shop", "web")
        (name,) = await c.remaining()
        c.queue.send(events.spot_warning(node, c.now))
        await c.elapse(5)
        deadline = (await c.machine(name)).reclaim_at

        c.queue.send(events.spot_warning(node, c.now), events.state_change(node, "shutting-down"))
        await c.elapse(5)

        assert not c.queue.messages
        assert (await c.machine(name)).reclaim_at == deadline
        assert not await c.events("Terminating", name)
        assert c.metric("karpenter_interruption_actions_performed") == 1


@in_virtual_time
async def test_a_warning_waits_for_the_provider_id_of_a_launching_machine():
    async def refuse(call):
        if call.ref.name == "a" and "providerID" in str(call.body):
            raise ApiError(500, "InternalError", "try later")

    async with cluster(boot_s=600) as c:
        c.line.before = refuse
        await c.apply(objects.machine("a", provisioner="shop"))
        await c.elapse(3)
        (provider_id,) = await c.instances("a")
        c.queue.send(events.spot_warning(instance_id(provider_id), c.now))
        await c.elapse(30)
        assert c.queue.messages

        c.line.before = None
        await c.elapse(15)
        assert (await c.remaining(), c.queue.messages) == ([], {})


@in_virtual_time
async def test_a_launch_that_hangs_keeps_foreign_messages_for_two_minutes_only():
    async def refuse(call):
        if call.is_write and call.ref.name == "a":
            raise ApiError(500, "InternalError", "try later")

    async with cluster() as c:
        c.line.before = refuse
        await c.apply(objects.machine("a", provisioner="shop"))
        c.queue.send(events.spot_warning("i-unknown"))
        await c.elapse(125)

        assert (await c.remaining(), c.queue.messages) == (["a"], {})


@pytest.mark.parametrize(("stops_after_s", "remaining"), [(None, ["a"]), (20, [])])
@in_virtual_time
async def test_a_stop_counts_only_if_the_cloud_confirms_it(stops_after_s, remaining):
    async with cluster() as c:
        (node,) = await c.nodes_up("shop", "a")
        c.queue.send(events.state_change(node, "stopped", c.now))
        if stops_after_s:
            await c.elapse(stops_after_s)
            await c.world.machines.power_off(node)
        await c.elapse(70)

        assert (await c.remaining(), c.queue.messages) == (remaining, {})


# The queue.


@pytest.mark.parametrize("call", ["receive", "acknowledge", "scheduled"])
@in_virtual_time
async def test_t391_t392_a_failing_call_is_logged_once_and_retried_slowly(call):
    async with cluster() as c:
        c.queue.errors[call] = "AccessDenied; allow the action"
        (node,) = await c.nodes_up("shop", "a")
        await c.elapse(20)
        c.queue.send(events.rebalance(node), events.rebalance("i-2"), events.rebalance("i-3"))
        await c.elapse(300)

        assert [line["error"] for line in c.log] == ["AccessDenied; allow the action"]
        assert c.queue.receives < 100
        unavailable = await c.events("InterruptionQueueUnavailable", SETTINGS.name)
        assert len(unavailable) == (call == "receive")

        c.queue.errors.clear()
        await c.elapse(35)
        assert not c.queue.messages


@in_virtual_time
async def test_the_setting_switches_the_queue_on_and_off_without_a_restart():
    async with cluster(queue="") as c:
        first, second = await c.nodes_up("shop", "a", "b")
        c.queue.send(events.health_event(first))
        await c.elapse(30)
        assert c.queue.receives == 0

        await c.configure({"aws.interruptionQueueName": "q"})
        await c.elapse(2)
        assert await c.remaining() == ["b"]

        await c.configure({"aws.interruptionQueueName": ""})
        await c.elapse(21)
        c.queue.send(events.health_event(second))
        await c.elapse(30)
        assert await c.remaining() == ["b"]


@in_virtual_time
async def test_neither_a_standby_nor_an_observer_takes_messages():
    async with cluster() as c:
        await c.unmoor.stop()
        leader = c.process(Options(identity="leader"))
        leader.interruptions = None
        others = (
            c.process(Options(identity="standby")),
            c.process(Options(identity="observer", is_observing=True), OBSERVING),
        )
        c.queue.receives = 0
        for process in (leader, *others):
            await process.start()
            await c.elapse(20)
        assert c.queue.receives == 0

        await leader.stop()
        await c.elapse(20)
        assert c.queue.receives > 0
        await asyncio.gather(*(process.stop() for process in others))


@in_virtual_time
async def test_i08_polled_maintenance_is_an_ordinary_drain_without_a_deadline():
    async with cluster(queue="", simulated=True) as c:
        node = await c.web()
        await c.apply(objects.budget("web", namespace="shop", app="web", minAvailable=1))
        await c.counted("shop", "web")
        (pod,) = await c.pods("shop")
        await c.world.machines.announce(node, MAINTENANCE)
        await c.elapse(400)

        assert await c.is_draining(node)
        assert await c.is_running("shop", pod.uid)
        assert c.metric("karpenter_interruption_actions_performed") == 1
        assert c.metric("karpenter_interruption_received_messages") == 0


# The two minutes.


@pytest.mark.parametrize(
    ("boot_s", "grace_s", "earliest_s", "latest_s"),
    [(50, 30, 50, 56), (300, 30, 75, 85), (50, 110, 0, 2)],
    ids=["replacement in time", "replacement late", "grace needs all the time"],
)
@in_virtual_time
async def test_i09_pods_run_until_the_replacement_is_ready_or_time_is_up(
    boot_s, grace_s, earliest_s, latest_s
):
    async with cluster(boot_s=boot_s, simulated=True, requirements=SPOT) as c:
        node = await c.web(grace_s=grace_s)
        await c.configure({"batchIdleDuration": "10s", "batchMaxDuration": "30s"})
        warned_s = c.clock.now().mono
        await c.world.machines.announce(node, SPOT_WARNING)
        await c.elapse(110)

        (evicted_s,) = c.times(Evict, warned_s)
        assert earliest_s <= evicted_s <= latest_s
        (created_s,) = c.times(Create, warned_s)
        assert created_s < 1
        assert await c.node(node) is None


@in_virtual_time
async def test_pods_that_fit_elsewhere_are_evicted_within_seconds():
    async with cluster(simulated=True) as c:
        await c.nodes_up("shop", "a", "b")
        node = await c.web()
        warned_s = c.clock.now().mono
        await c.world.machines.announce(node, SPOT_WARNING)
        await c.elapse(20)

        (evicted_s,) = c.times(Evict, warned_s)
        assert evicted_s < 5
        assert not c.times(Create, warned_s)


@in_virtual_time
async def test_a_ready_node_without_a_machine_is_a_destination_too():
    async with cluster(simulated=True) as c:
        node = await c.web()
        labels = {objects.FIELD: "shop"}
        await c.cloud.create(LaunchRequest(token="t", cluster="other", machine="", labels=labels))
        await c.elapse(10)
        warned_s = c.clock.now().mono
        await c.world.machines.announce(node, SPOT_WARNING)
        await c.elapse(20)

        (evicted_s,) = c.times(Evict, warned_s)
        assert evicted_s < 5
        assert not c.times(Create, warned_s)


@in_virtual_time
async def test_pods_wait_for_a_machine_that_was_already_launching():
    async with cluster(boot_s=50, simulated=True) as c:
        node = await c.web()
        await c.apply(objects.machine("coming", provisioner="shop", field="shop"))
        await c.elapse(10)
        warned_s = c.clock.now().mono
        await c.world.machines.announce(node, SPOT_WARNING)
        await c.elapse(60)

        (evicted_s,) = c.times(Evict, warned_s)
        assert 40 <= evicted_s <= 45
        assert not c.times(Create, warned_s)


@in_virtual_time
async def test_a_restart_during_the_two_minutes_changes_nothing():
    async with cluster(boot_s=50, simulated=True) as c:
        node = await c.web()
        warned_s = c.clock.now().mono
        await c.world.machines.announce(node, SPOT_WARNING)
        await c.elapse(20)
        await c.unmoor.kill()
        await c.unmoor.start()
        await c.elapse(50)

        (evicted_s,) = c.times(Evict, warned_s)
        assert 50 <= evicted_s <= 56
        assert len(c.times(Create, warned_s)) == 1


@in_virtual_time
async def test_the_load_balancer_wait_ends_in_time_for_the_grace_period():
    async with cluster(simulated=True) as c:
        node = await c.web()
        await c.configure({"unmoor.loadBalancerWait": "5m"})
        warned_s = c.clock.now().mono
        await c.world.machines.announce(node, SPOT_WARNING)
        await c.elapse(100)

        (evicted_s,) = c.times(Evict, warned_s)
        assert 75 <= evicted_s <= 85


@in_virtual_time
async def test_t390_the_replacement_avoids_the_interrupted_offering():
    async with cluster(simulated=True, requirements=SPOT) as c:
        node = await c.web()
        (old,) = await c.listed(kinds.MACHINES)
        await c.world.machines.announce(node, SPOT_WARNING)
        await c.elapse(30)

        (new,) = await c.listed(kinds.MACHINES)
        assert (new.instance_type, new.capacity_type) == (old.instance_type, names.SPOT)
        assert new.zone != old.zone


@pytest.mark.parametrize("how", ["spot", "stop", "terminate", "maintenance"])
@in_virtual_time
async def test_t447_the_node_goes_and_its_pod_is_healthy_elsewhere(how):
    async with cluster(boot_s=40, simulated=True) as c:
        node = await c.web(grace_s=0)
        machines = c.world.machines
        await {
            "spot": lambda: machines.announce(node, SPOT_WARNING),
            "maintenance": lambda: machines.announce(node, MAINTENANCE),
            "stop": lambda: machines.power_off(node),
            "terminate": lambda: machines.kill(node),
        }[how]()

        await c.gone(kinds.NODES.ref(node), within_s=110 if how == "spot" else 60)
        await c.elapse(120)
        (pod,) = await c.ready("shop", "web", 1)
        assert pod.node_name != node


@in_virtual_time
async def test_r17_pauses_budgets_and_do_not_evict_do_not_hold_an_interruption():
    held = {names.PAUSED: "true", names.BUDGETS: '[{"nodes": "0"}]'}
    async with cluster(simulated=True, annotations=held) as c:
        node = await c.web(annotations={names.DO_NOT_EVICT: "true"})
        await c.configure({"unmoor.paused": "true", "unmoor.quietAfterStart": "1h"})
        await c.world.machines.announce(node, SPOT_WARNING)
        await c.elapse(30)

        assert await c.node(node) is None
        assert len(c.times(Evict, 0)) == 1


@in_virtual_time
async def test_r17_a_pdb_holds_until_the_cloud_takes_the_instance():
    async with cluster(simulated=True) as c:
        node = await c.web(replicas=2)
        await c.apply(objects.budget("web", namespace="shop", app="web", minAvailable=2))
        await c.counted("shop", "web")
        await c.world.machines.announce(node, SPOT_WARNING)
        await c.elapse(118)

        assert await c.is_draining(node)
        assert [pod.node_name for pod in await c.ready("shop", "web", 2)] == [node, node]
        await c.gone(kinds.NODES.ref(node), within_s=30)


# Running commands.


async def _launching_command(c):
    """Let the node of ``web`` expire, and return it with the Machine that replaces it."""
    node = await c.web()
    await c.api.patch(kinds.PROVISIONERS.ref("shop"), {"spec": {"ttlSecondsUntilExpired": 1}})

    async def replacement():
        machines = await c.listed(kinds.MACHINES)
        return next((m for m in machines if m.replacement_for and m.provider_id), None)

    machine = await c.eventually("a replacement is launched", replacement, 300)
    await c.api.patch(kinds.PROVISIONERS.ref("shop"), {"spec": {"ttlSecondsUntilExpired": 100}})
    return node, machine


@in_virtual_time
async def test_r18_an_interrupted_replacement_cancels_its_command():
    async with cluster(boot_s=110, simulated=True) as c:
        node, replacement = await _launching_command(c)
        await c.world.machines.announce(instance_id(replacement.provider_id), SPOT_WARNING)
        await c.elapse(5)

        (command,) = await c.listed(kinds.DISRUPTIONS)
        assert command.phase is DisruptionPhase.CANCELLED
        assert not (await c.node(node)).is_cordoned
        assert not c.times(Evict, 0)


@in_virtual_time
async def test_r18_an_interrupted_candidate_uses_the_replacement_of_its_command():
    async with cluster(boot_s=110, simulated=True) as c:
        node, replacement = await _launching_command(c)
        await c.elapse(60)
        await c.world.machines.announce(node, SPOT_WARNING)
        await c.elapse(40)
        assert not c.times(Evict, 0), "the pod runs until the replacement is ready"
        assert await c.remaining() == [replacement.name]
        await c.elapse(30)

        assert await c.node(node) is None
        command = await c.find(kinds.DISRUPTIONS.ref(replacement.replacement_for))
        assert command["status"]["phase"] == DisruptionPhase.SUCCEEDED
