"""Runs one shutdown seed and checks its liveness properties.

Recovery has three parts. First, stopped machines stay off, and unmoor must taint their nodes so
that their stateful pods can move. Then all machines are powered on: stateful pods must run,
inhibitor locks must be held, and no shutdown taint or condition may remain. Finally one machine
loses power for good, so that failover is tested even if no machine was off in the first part.
"""

from collections import Counter
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from functools import cached_property

from tests.invariants.ground_truth import (
    controller_ref,
    get_annotations,
    has_condition,
    is_deleting,
    is_unschedulable,
    name_of,
)
from tests.invariants.safety import InvariantViolation
from tests.swarm.chaos import Interceptor
from tests.swarm.runner import CHECK_INTERVAL_S, SeedResult, SwarmRun
from tests.swarm.scenario import APPS_NAMESPACE
from tests.swarm.shutdown import scenario as shutdown_scenario
from tests.swarm.shutdown.invariants import ShutdownInvariantChecker, get_phase, get_taints
from tests.swarm.shutdown.outages import OutageInjector
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import NODES, PODS
from unmoor.runtime.ports import Api, Cloud
from unmoor.sim import virtual_time
from unmoor.sim.apiserver import ServerFeatures

HALTED_S = 90.0
"""Any shutdown in progress has finished after this long."""
MAX_UNLOCKED_S = 90.0
"""How long a running node may lack its inhibitor lock. This is enough for a restart of the shutdown
manager, a loss of the system bus, and the backoff after both.
"""
FAILOVER_LIMIT_S = 900.0
"""How long stateful pods may take to leave a stopped machine. This is enough for a hung watch to
time out, a 5 minute toleration, and the backoffs.
"""


def run_shutdown_seed(
    seed: int, hours: float, *, cloud: Callable[[Api], Cloud], types: Mapping[str, InstanceType]
) -> SeedResult:
    """Run one seed: ``hours`` of outages and faults, then recovery."""
    scenario = shutdown_scenario.generate_scenario(seed, sorted(types))

    async def main() -> SeedResult:
        return await _ShutdownRun(scenario, hours * 3600.0, cloud, types, Interceptor()).run()

    return virtual_time.run(main())


class _ShutdownRun(SwarmRun):
    _may_interrupt = False
    _may_stall = False
    _server_features = ServerFeatures(tracks_node_managers=True)

    @cached_property
    def _shutdown_checker(self) -> ShutdownInvariantChecker:
        return ShutdownInvariantChecker(
            self._truth, self._audit_log, self._tolerances, self._scenario.settings
        )

    @cached_property
    def _outages(self) -> OutageInjector:
        return OutageInjector(self._chaos, self._shutdown_checker)

    def _new_checker(self) -> ShutdownInvariantChecker:
        return self._shutdown_checker

    async def _set_up(self) -> None:
        if shutdown_scenario.has_fencing(self._scenario.seed):
            for replica in self._chaos.replicas:
                replica.process.fencing = self._outages.fencing
                replica.cloud.fails_for_stopped = shutdown_scenario.needs_fencing(
                    self._scenario.seed
                )
        await self._user.apply(*shutdown_scenario.class_manifests())
        await super()._set_up()

    def _background_tasks(self, end_s: float) -> dict[str, Coroutine[None, None, None]]:
        return {
            **super()._background_tasks(end_s),
            "outages": self._outages.run(),
            "locks": self._watch_locks(),
        }

    async def _watch_locks(self) -> None:
        """Report running nodes that lack their inhibitor lock for too long.

        This is checked throughout the run, because a later reboot would hide a lock that was never
        retaken.
        """
        since: dict[str, float] = {}
        while True:
            await self._env.clock.sleep(CHECK_INTERVAL_S)
            for name, manager in self._outages.managers.items():
                logind, now_s = manager.host.logind, self._time_s()
                is_up = manager.host.is_up and self._env.kubelets.is_running(name)
                self._truth.tally.count("the-lock-is-held-again", is_up)
                if logind.locks or logind.is_preparing or not is_up:
                    since.pop(name, None)
                elif now_s - since.setdefault(name, now_s) > MAX_UNLOCKED_S:
                    message = f"node {name} has had no inhibitor lock for {MAX_UNLOCKED_S:g} s"
                    self._checker.report("the-lock-is-held-again", message, NODES.ref(name))

    async def _recover(self) -> None:
        await super()._recover()
        self._outages.disable_faults()
        await self._env.clock.sleep(HALTED_S)
        if self._is_automated:
            await self._await_failover()
        await self._outages.repair()

    async def _converge(self) -> None:
        await super()._converge()
        nodes = self._managed_nodes()
        if nodes and self._is_automated and not self._checker.violations:
            name = max(nodes, key=lambda node: len(self._stateful_pods(node)))
            # The users' taints are all gone, so unmoor is responsible for every node again.
            self._outages.overridden.clear()
            await self._outages.power_off(name)
            await self._until(lambda: self._is_stopped(name), HALTED_S)
            await self._await_failover()
            if get_taints(self._truth.get("Node", name)):
                self._shutdown_checker.count("tainted after the last power cut")

    @property
    def _is_automated(self) -> bool:
        return self._scenario.settings[shutdown_scenario.OUT_OF_SERVICE_SETTING] == "true"

    def _managed_nodes(self) -> list[str]:
        return [name_of(n) for n in self._truth.all("Node") if self._truth.is_managed_node(n)]

    def _is_stopped(self, name: str) -> bool:
        return get_phase(self._truth.get("Instance", name)) == "Stopped"

    def _stateful_pods(self, name: str) -> list[str]:
        return [
            name_of(pod)
            for pod in self._truth.pods_on(name)
            if controller_ref(pod).get("kind") == "StatefulSet"
        ]

    async def _await_failover(self) -> None:
        await self._until(lambda: not any(self._failover_gaps()), FAILOVER_LIMIT_S)
        for name in filter(self._is_stopped, self._managed_nodes()):
            for invariant in ("dead-nodes-are-tainted", "stateful-pods-leave-dead-nodes"):
                self._truth.tally.count(invariant, excused=name in self._outages.overridden)
        for invariant, message, ref in self._failover_gaps():
            self._checker.report(invariant, message, ref)

    def _failover_gaps(self) -> Iterator[tuple[str, str, Ref]]:
        """Yield each stopped machine's missing taint and remaining stateful pods.

        A node is skipped if a user has added or removed its out-of-service taint.
        """
        for name in filter(self._is_stopped, self._managed_nodes()):
            if name in self._outages.overridden:
                continue
            ref = NODES.ref(name)
            if not get_taints(self._truth.get("Node", name)):
                yield "dead-nodes-are-tainted", f"node {name} is powered off and not tainted", ref
            for pod in self._stateful_pods(name):
                message = f"pod {pod} is still bound to {name}, which is powered off"
                yield "stateful-pods-leave-dead-nodes", message, ref

    def _liveness_gaps(self) -> list[tuple[str, str, Ref]]:
        return [*self._node_gaps(), *super()._liveness_gaps(), *self._stateful_pod_gaps()]

    def _list_liveness_invariants(self) -> list[str]:
        own = ("nodes-are-ready-again", "no-mark-on-a-healthy-node", "stateful-pods-run-again")
        return [*super()._list_liveness_invariants(), *own]

    def _node_gaps(self) -> Iterator[tuple[str, str, Ref]]:
        for node in self._truth.all("Node"):
            name, ref = name_of(node), NODES.ref(name_of(node))
            leftovers = {
                "the out-of-service taint": bool(get_taints(node)),
                "the taint's record": names.OUT_OF_SERVICE_RECORD in get_annotations(node),
                "the agent's taint": bool(get_taints(node, names.SHUTTING_DOWN)),
                "the agent's condition": has_condition(node, "ShuttingDown"),
            }
            if not has_condition(node, "Ready"):
                yield "nodes-are-ready-again", f"node {name} is not Ready", ref
            elif remaining := ", ".join(label for label, is_set in leftovers.items() if is_set):
                yield "no-mark-on-a-healthy-node", f"node {name} still has {remaining}", ref
            manager = self._outages.managers.get(name)
            if manager is not None and (locks := len(manager.host.logind.locks)) != 1:
                yield "the-lock-is-held-again", f"node {name} has {locks} inhibitor locks", ref

    def _stateful_pod_gaps(self) -> Iterator[tuple[str, str, Ref]]:
        """Yield the StatefulSet pods that are not Ready.

        Unschedulable ones are left to the ``pods-find-a-place`` check, which accounts for
        NodePool limits.
        """
        for owner in self._truth.all("StatefulSet"):
            for ordinal in range(owner["spec"]["replicas"]):
                name = f"{name_of(owner)}-{ordinal}"
                pod = self._truth.get("Pod", name, APPS_NAMESPACE)
                is_up = pod is not None and has_condition(pod, "Ready") and not is_deleting(pod)
                if not is_up and not (pod and is_unschedulable(pod)):
                    yield (
                        "stateful-pods-run-again",
                        f"pod {name} is not Ready",
                        PODS.ref(name, APPS_NAMESPACE),
                    )

    def _fault_counts(self) -> Mapping[str, int]:
        outages = Counter(
            event for _, _, event in self._outages.log if event in shutdown_scenario.OUTAGES
        )
        return {**super()._fault_counts(), **outages}

    def _trace_header(self, violation: InvariantViolation) -> Iterable[str]:
        yield from super()._trace_header(violation)
        keys = self._trace_keys(violation.refs)
        for at_s, node, event in self._outages.log:
            if node in keys or not keys:
                yield f"  t={at_s:.1f}s {node}: {event}"
        for node, manager in self._outages.managers.items():
            if node in keys:
                for line in manager.host.records.lines:
                    yield f"  {node} logged: {line.message} {line.detail}"
