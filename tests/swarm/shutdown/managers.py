"""Installs a shutdown manager on a node and checks that it kills pods in priority order.

A bucket is the pods of one ``shutdownGracePeriodByPodPriority`` entry. A pod may be killed only if
every pod in a lower bucket has stopped, or is being killed and has used up its bucket's grace
period, counted from the shutdown signal. For unmoor's agent, the kill begins with its first write
to the pod.
"""

import math
from random import Random

from tests.invariants.ground_truth import name_of, uid_of
from tests.swarm.chaos import ChaosRunner
from tests.swarm.shutdown.invariants import (
    AGENT_PREFIX,
    ShutdownInvariantChecker,
    has_running_containers,
)
from tests.swarm.shutdown.scenario import CRITICAL, PRIORITY_TABLES
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import NODES
from unmoor.policy.shutdown.config import Bucket, Config
from unmoor.runtime.middleware import ApiCall
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.faults.injectors import WATCH_CATCH_UP_S, FaultyApi
from unmoor.sim.node.host import unmoor_agent

MAX_DOWNTIME_S = 20.0
"""The longest time for which a shutdown manager or its system bus is taken down."""


class MonitoredShutdownManager:
    """One node's shutdown manager: in its kubelet, or an agent subject to API faults."""

    def __init__(self, chaos: ChaosRunner, checker: ShutdownInvariantChecker, name: str) -> None:
        """Start the manager, randomly in the kubelet or as an agent, with random grace periods."""
        env, rng = chaos.env, Random(f"manager/{chaos.scenario.seed}/{name}")
        self.host = env.host(name)
        self.mode = rng.choice(("a kubelet", "an agent"))
        self.table = table = rng.choice(PRIORITY_TABLES)
        self._network = ApiGate(chaos.audit_log.audited_api(AGENT_PREFIX + name, env.api))
        self.api = FaultyApi(self._network, rng, env.clock, chaos.scenario.api)
        self._checker = checker
        self._truth = checker.truth
        self._killed: set[str] = set()
        self._signal_at = self._known_until = self._same_run_until = -math.inf
        self._cut_at = self._healed_at = -math.inf
        config = Config(by_priority=tuple(Bucket(*entry) for entry in reversed(table.items())))
        if table is PRIORITY_TABLES[0]:
            config = Config(period_s=sum(table.values()), critical_period_s=table[CRITICAL])
        agent = unmoor_agent(ApiGate(self.api, before=self._on_request), name)
        self.host.pods.on_kill = self._on_kill
        self.host.configure(config, agent if self.mode == "an agent" else None)

    def partition(self, *, is_cut: bool) -> None:
        """Cut the agent off from the API server, or connect it again."""
        now_s = self._truth.time_s()
        if is_cut and now_s > self._healed_at + WATCH_CATCH_UP_S:
            self._cut_at = now_s
        self._network.is_closed = is_cut
        self._healed_at = math.inf if is_cut else now_s

    def record_signal(self) -> None:
        """Record the time of the shutdown signal. Call this just before requesting a shutdown.

        A manager that missed a cancellation continues the earlier shutdown, so a shutdown that
        closely follows another is timed from the earlier signal.
        """
        now_s = self._truth.time_s()
        if now_s > self._same_run_until:
            self._signal_at = now_s
            self._killed.clear()
            cut_at = self._cut_at if now_s < self._healed_at + WATCH_CATCH_UP_S else now_s
            synced_at = min(cut_at, self.api.stale_since or now_s)
            self._known_until = synced_at - self._checker.tolerances.watch_lag_s
        self._same_run_until = now_s + sum(self.table.values()) + MAX_DOWNTIME_S

    def _on_request(self, call: ApiCall) -> None:
        if call.is_write and call.ref.kind == "Pod":
            self._on_kill(call.ref.namespace, call.ref.name)

    def _on_kill(self, namespace: str, name: str) -> None:
        pod, node = self._truth.get("Pod", name, namespace), self.host.name
        if pod is None or pod["spec"].get("nodeName") != node or uid_of(pod) in self._killed:
            return
        self._killed.add(uid_of(pod))
        elapsed_s = self._truth.time_s() - self._signal_at
        for other in self._truth.pods_on(node):
            uid, bucket = uid_of(other), self._bucket(other)
            if bucket >= self._bucket(pod) or self._truth.bound_at[uid] > self._known_until:
                continue
            self._checker.count(f"later phase in {self.mode}")
            self._truth.tally.count("lower-priorities-stop-first")
            is_period_over = uid in self._killed and round(elapsed_s, 3) >= self.table[bucket]
            if has_running_containers(other) and not is_period_over:
                message = (
                    f"{self.mode} kills pod {name} on {node} {elapsed_s:.1f} s after the signal, "
                    f"while {name_of(other)} of bucket {bucket} in {self.table} still "
                    "runs"
                )
                self._checker.report("lower-priorities-stop-first", message, NODES.ref(node))

    def _bucket(self, pod: JSON) -> int:
        priority = pod["spec"].get("priority", 0)
        return max((low for low in self.table if low <= priority), default=min(self.table))
