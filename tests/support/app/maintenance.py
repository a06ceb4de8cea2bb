"""A simulated cluster whose nodes ``unmoor drain --exec`` patches, in virtual time."""

import asyncio
import functools
import inspect
from collections import Counter

import pytest

from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from tests.support.virtual_time import until
from unmoor.analysis.maintenance import record
from unmoor.analysis.maintenance.next_step import Run
from unmoor.app.drain.maintenance import MaintenancePorts, MaintenanceRunner
from unmoor.app.drain.runner import DrainPorts, NodeDrainer
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.errors import Failure
from unmoor.model import kinds, names
from unmoor.model.kinds import NODES, PODS
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.ports import Unreachable
from unmoor.runtime.recorder import EventRecorder
from unmoor.sim import fixtures, virtual_time
from unmoor.sim.environment import Environment

ALL = ("a", "b", "c")
APART = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "db"}}}
        ]
    }
}


class Connection(ApiMiddleware):
    """The connection of one process. Once it is cut, the process can change nothing."""

    is_cut = False

    async def _intercept(self, _call, send):
        if self.is_cut:
            raise Unreachable("connection refused")
        return await send()


class PatchedCluster:
    """Three nodes with a DaemonSet, two web pods, and three members that need all three nodes."""

    def __init__(self, env):
        self.env, self.store = env, env.ctx.store
        self.server, self.run_for = env.server, env.clock.sleep
        self.events, self.executed = [], []
        self.fewest_ready, self.most_cordoned = {}, 0
        self.command = self.reboot

    async def start(self):
        for name in ALL:
            self.env.server.create(*fixtures.hollow_node(name))
        self.deploy(kinds.DAEMON_SETS, "agent")
        self.deploy(kinds.DEPLOYMENTS, "web", replicas=2)
        self.deploy(kinds.STATEFUL_SETS, "db", {"affinity": APART}, replicas=3)
        await self.until(lambda: self.count_ready() == {"agent": 3, "web": 2, "db": 3})
        self.fewest_ready = dict(self.count_ready())
        self.store.subscribe(self._observe)

    def deploy(self, kind, app, pod=frozendict(), **spec):
        template = fixtures.pod_template(app, {}, **pod)
        self.env.server.create(*fixtures.workload(kind, app, "default", template, **spec))

    def count_ready(self):
        pods = self.store.sorted(PODS)
        return Counter(p.metadata.labels["app"] for p in pods if p.is_ready and not p.is_deleting)

    def _observe(self, *_):
        ready = self.count_ready()
        self.fewest_ready = {app: min(n, ready[app]) for app, n in self.fewest_ready.items()}
        self.most_cordoned = max(self.most_cordoned, len(self.cordoned))

    async def until(self, condition):
        await until(self.env.server, condition, 900)

    @property
    def cordoned(self):
        return [node.name for node in self.store.sorted(NODES) if node.is_cordoned]

    @property
    def phases(self):
        records = {node.name: record.read(node) for node in self.store.sorted(NODES)}
        return {name: found.phase for name, found in records.items() if found}

    def patch_node(self, name, **body):
        self.env.server.patch(NODES.ref(name), body)

    async def reboot(self, node):
        """Like ``ssh NODE reboot``, which loses its connection."""
        self.env.host(node).reboot()
        await self.env.clock.sleep(1)
        return 255

    def exit_with(self, **codes):
        async def command(node):
            await self.env.clock.sleep(1)
            return codes.get(node, 0)

        self.command = command

    async def _execute(self, api, variables):
        if api.is_cut:  # A killed process starts no command.
            await asyncio.Event().wait()
        node = variables["NODE_NAME"]
        assert node in self.cordoned
        assert all(pod.is_daemon for pod in self.store.pods_on(node))
        self.executed.append(node)
        return await self.command(node)

    async def run(self, nodes=ALL, *, api=None, reboots=True, command="patch", **options):
        api, clock = api or Connection(self.env.api), self.env.clock

        async def drain(node):
            ports = DrainPorts(api, clock, EventRecorder(api, clock))
            drainer = NodeDrainer(ports, node, self.events.append)
            drainer.enable_surges("all", 60)
            return await drainer.run(deadline_s=None, timeout_s=100)

        run = Run(
            nodes=tuple(nodes),
            command=record.digest(command),
            waits_for_reboot=reboots,
            wait_timeout_s=150,
            **options,
        )
        execute = functools.partial(self._execute, api)
        ports = MaintenancePorts(api, clock, drain, execute, self.events.append)
        runner = MaintenanceRunner(ports, run, exec_timeout_s=130)
        await runner.run()
        await clock.sleep(1)
        return runner.current_result()

    async def fail(self, *args, **options):
        """Return the text of the run's error."""
        with pytest.raises(Failure) as raised:
            await self.run(*args, **options)
        await self.env.clock.sleep(1)
        return "\n".join((raised.value.message, *raised.value.details))

    async def kill_when(self, condition, **options):
        """Start a run, and kill it in the very write after which the condition holds."""
        api = Connection(self.env.api)
        task = asyncio.create_task(self.run(api=api, **options))

        def check(*_):
            if not api.is_cut and condition():
                api.is_cut = True
                task.cancel()

        self.env.server.observers.append(check)
        await asyncio.wait({task})
        assert task.cancelled()
        await self.env.clock.sleep(1)

    def get_stored(self, node):
        """Return the node's annotation as the server has it, ahead of any watch."""
        annotations = self.env.server.get(NODES.ref(node))["metadata"].get("annotations") or {}
        return annotations.get(names.MAINTENANCE, "")

    def assert_finished(self, executed=ALL):
        assert self.executed == [*executed]
        assert (self.cordoned, self.phases) == ([], {})
        assert self.count_ready() == {"agent": 3, "web": 2, "db": 3}
        assert (self.fewest_ready["web"], self.fewest_ready["db"], self.most_cordoned) == (2, 2, 1)


def create_environment():
    return Environment(1, cloud=SimulatedCloud, types={}, delays=FAST_DELAYS)


def with_cluster(test):
    """Run the test in virtual time, with a started ``PatchedCluster`` as its first argument."""

    @functools.wraps(test)
    def run(**parameters):
        async def main():
            async with create_environment() as env:
                cluster = PatchedCluster(env)
                await cluster.start()
                await test(cluster, **parameters)

        virtual_time.run(main())

    signature = inspect.signature(test)
    run.__signature__ = signature.replace(parameters=[*signature.parameters.values()][1:])
    return run
