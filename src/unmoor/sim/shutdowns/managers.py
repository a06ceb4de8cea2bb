"""Which shutdown manager does a node have, and does it kill pods in the order of their priority?

When the kill of a pod starts, every pod of a lower bucket has stopped, or its kill has started and
its bucket's period has passed since the signal. An agent's kill starts with its first request.

Must not: use anything of policy but the configuration's fields.
"""

from __future__ import annotations

import math
from random import Random

from unmoor.model.base import JSON
from unmoor.model.kinds import NODES
from unmoor.policy.shutdown.config import Bucket, Config
from unmoor.runtime.around import Call
from unmoor.sim import truth as true
from unmoor.sim.actors.hosts import unmoor_agent
from unmoor.sim.faults import CATCHING_UP_S, FaultyApi
from unmoor.sim.gate import Gate
from unmoor.sim.mischief import Crew
from unmoor.sim.shutdowns.checkers import AGENT, ShutdownCheckers
from unmoor.sim.shutdowns.draws import CRITICAL, TABLES
from unmoor.sim.shutdowns.truth import has_containers

UNHEARD_S = 20.0
"""The longest that a manager or its bus is down."""


class Manager:
    """One node's manager: in its kubelet, or an agent behind the world's API faults."""

    def __init__(self, crew: Crew, checkers: ShutdownCheckers, name: str) -> None:
        """Draw its mode and its table, and start it."""
        world, dice = crew.world, Random(f"manager/{crew.draw.seed}/{name}")
        self.host = world.host(name)
        self.mode = dice.choice(("a kubelet", "an agent"))
        self.table = table = dice.choice(TABLES)
        self._network = Gate(crew.witness.door(AGENT + name, world.api))
        self.api = FaultyApi(self._network, dice, world.clock, crew.draw.api)
        self._checkers = checkers
        self._truth = checkers.truth
        self._killed: set[str] = set()
        self._signal_at = self._known_until = self._same_run_until = -math.inf
        self._cut_at = self._healed_at = -math.inf
        config = Config(by_priority=tuple(Bucket(*row) for row in reversed(table.items())))
        if table is TABLES[0]:
            config = Config(period_s=sum(table.values()), critical_period_s=table[CRITICAL])
        agent = unmoor_agent(Gate(self.api, before=self._on_request), name)
        self.host.pods.on_kill = self._on_kill
        self.host.configure(config, agent if self.mode == "an agent" else None)

    def partition(self, *, is_cut: bool) -> None:
        """Cut the agent off from the API server, or connect it again."""
        now_s = self._truth.time_s()
        if is_cut and now_s > self._healed_at + CATCHING_UP_S:
            self._cut_at = now_s
        self._network.is_shut = is_cut
        self._healed_at = math.inf if is_cut else now_s

    def note_signal(self) -> None:
        """Call before a shutdown is requested.

        A manager that has missed a cancel goes on with the earlier shutdown, so one that follows
        closely is measured from the earlier signal.
        """
        now_s = self._truth.time_s()
        if now_s > self._same_run_until:
            self._signal_at = now_s
            self._killed.clear()
            cut_at = self._cut_at if now_s < self._healed_at + CATCHING_UP_S else now_s
            heard_at = min(cut_at, self.api.blind_since or now_s)
            self._known_until = heard_at - self._checkers.allowances.unseen_s
        self._same_run_until = now_s + sum(self.table.values()) + UNHEARD_S

    def _on_request(self, call: Call) -> None:
        if call.is_write and call.ref.kind == "Pod":
            self._on_kill(call.ref.namespace, call.ref.name)

    def _on_kill(self, namespace: str, name: str) -> None:
        pod, node = self._truth.get("Pod", name, namespace), self.host.name
        if pod is None or pod["spec"].get("nodeName") != node or true.uid(pod) in self._killed:
            return
        self._killed.add(true.uid(pod))
        elapsed_s = self._truth.time_s() - self._signal_at
        for other in self._truth.pods_on(node):
            uid, bucket = true.uid(other), self._bucket(other)
            if bucket >= self._bucket(pod) or self._truth.bound_at[uid] > self._known_until:
                continue
            self._checkers.count(f"later phase in {self.mode}")
            has_had_its_turn = uid in self._killed and round(elapsed_s, 3) >= self.table[bucket]
            if has_containers(other) and not has_had_its_turn:
                message = (
                    f"{self.mode} kills pod {name} on {node} {elapsed_s:.1f} s after the signal, "
                    f"while {true.name(other)} of bucket {bucket} in {self.table} still runs"
                )
                self._checkers.breach("lower-priorities-stop-first", message, NODES.ref(node))

    def _bucket(self, pod: JSON) -> int:
        priority = pod["spec"].get("priority", 0)
        return max((one for one in self.table if one <= priority), default=min(self.table))
