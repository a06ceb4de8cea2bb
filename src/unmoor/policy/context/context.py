"""The context of one disruption pass: a frozen view, a moment and a scheduling simulation.

A pass is one evaluation of the whole cluster by the disruption methods. The simulation is built on
first use. It is None until the instance types are known.
"""

from collections.abc import Callable, Collection
from copy import copy
from functools import cached_property
from typing import cast

from msgspec.structs import replace

from unmoor.drain.workloads import workload_health
from unmoor.engine.cluster_state import Exclusions, NodePoolHold
from unmoor.engine.kube_scheduler.cache import SchedulerPodCache
from unmoor.engine.results import SchedulingResult
from unmoor.model import names
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS, NODE_POOLS, NODES
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import max_wait
from unmoor.policy.context import concurrency, unschedulable_pods
from unmoor.policy.context.bill import Bill, predict_bill
from unmoor.policy.context.candidate_cache import CandidateCache
from unmoor.policy.context.simulation import (
    SchedulingSimulation,
    SimulationCache,
    diagnose,
)
from unmoor.policy.context.work import WorkBudget
from unmoor.policy.drift import rollout
from unmoor.policy.expiration.ending_blocks import EndingBlocks
from unmoor.policy.health import pool_breaker, zone_outage
from unmoor.policy.provisioning import offerings, pending_pods, reservations
from unmoor.policy.provisioning.buffers import Buffers, read_buffers
from unmoor.policy.types import RemovalRejection, build_failure
from unmoor.steps.verdict import Scope


class DisruptionContext:
    """The state that all disruption methods share during one pass."""

    def __init__(
        self,
        view: View,
        moment: Moment,
        simulator: SimulationCache | None = None,
        exclusions: Exclusions = Exclusions(),
        *,
        observed_removals: Collection[str] | None = None,
        follows_karpenter: bool = False,
    ) -> None:
        """``simulator`` holds caches from earlier passes. No pod is placed on ``exclusions``.

        If ``observed_removals`` is given, the pass covers only observed nodes. It names the nodes
        that observed commands would have removed.

        With ``follows_karpenter``, removals are judged as Karpenter judges them: any saving at list
        prices is enough, no zone counts as down, and no window, pace or topology key applies.
        """
        self.view = view
        self.moment = moment
        self._simulator = simulator or SimulationCache()
        self.exclusions = exclusions
        self.is_observing = observed_removals is not None
        self.assumed_removed = frozenset(observed_removals or ())
        self.follows_karpenter = follows_karpenter
        self.replaces_mixed_capacity = follows_karpenter
        """Whether spot nodes may be replaced together with others, as Karpenter allows."""
        self.is_simulated = False
        """Whether a method has used the simulation."""
        self.work = WorkBudget(len(view.all(NODES)))
        self.turns = self._simulator.turns
        self.trial_history = self._simulator.trial_history
        self.cached: dict[object, object] = {}
        """The results of ``get_cached``, by the function that built them."""
        self.simulated_drains: dict[object, tuple[object, object]] = {}
        """The drains that this pass has simulated: by eviction order, the nodes and the result."""
        self._command: Disruption | None = None
        self._with_closed: dict[frozenset[str], SchedulingSimulation] = {}

    def for_command(self, command: Disruption) -> DisruptionContext:
        """Make this unused context validate a running command, which does not compete with
        itself.
        """
        self._command = command
        return self

    def with_simulation(self, simulation: SchedulingSimulation) -> DisruptionContext:
        """Return a context for the same pass that plans with another simulation."""
        other = copy(self)
        vars(other).update(simulation=simulation, cached={}, _with_closed={})
        return other

    def get_cached[T](self, build: Callable[[DisruptionContext], T]) -> T:
        """Return the result of ``build``, which is called once in this pass."""
        if build not in self.cached:
            self.cached[build] = build(self)
        return cast("T", self.cached[build])

    @cached_property
    def other_commands(self) -> list[Disruption]:
        """The running commands whose claims and reservations this pass must respect."""
        return concurrency.list_running(self.view, before=self._command)

    @cached_property
    def bill(self) -> Bill | None:
        """The bill once the other commands have finished, or None without commitments."""
        if self.follows_karpenter or not self.view.settings.commitments:
            return None
        observed = [
            command
            for command in self.view.sorted(DISRUPTIONS)
            if command.is_active_observation
            and any(node.name in self.assumed_removed for node in command.nodes)
        ]
        commands = [*self.other_commands, *observed]
        return predict_bill(self.view, self.moment.wall, commands, self._command)

    def is_prepaid(self, node: Node) -> bool:
        is_covered = self.bill is not None and not self.bill.get_saving([node])
        return is_covered or names.is_reserved(node.metadata.labels)

    @cached_property
    def locks(self) -> concurrency.CommandLocks:
        return concurrency.CommandLocks(self.view, self.other_commands, self.moment)

    @cached_property
    def rollouts(self) -> dict[str, rollout.Rollout]:
        """The rollouts in progress, by pool."""
        pools = self.view.sorted(NODE_POOLS)
        found = {pool.name: self._get_rollout(pool) for pool in pools}
        return {name: state for name, state in found.items() if state}

    def _get_rollout(self, pool: NodePool) -> rollout.Rollout | None:
        try:
            return rollout.get_rollout(self.view, pool, self.moment)
        except Exception as error:  # noqa: BLE001 - the simulation of every pool reads this
            hold = build_failure("rollout", Scope.POOL, error)
            return rollout.Rollout(
                rollout.Stage.WAITING, RemovalRejection.from_message(hold.reason, hold.parts)
            )

    @cached_property
    def pool_backoffs(self) -> dict[str, pool_breaker.PoolBackoff]:
        """The backoffs and open circuit breakers, by pool."""
        return pool_breaker.find_backoffs(self.view, self.moment)

    @cached_property
    def outages(self) -> dict[str, zone_outage.Outage]:
        """The zones that are down, by name. The simulation moves no pod to them."""
        return {} if self.follows_karpenter else zone_outage.find_outages(self.view, self.moment)

    def without_outages(self) -> DisruptionContext:
        """Return a new context in which no zone counts as down."""
        ctx = DisruptionContext(
            self.view,
            self.moment,
            exclusions=self.exclusions,
            observed_removals=self.assumed_removed if self.is_observing else None,
            follows_karpenter=self.follows_karpenter,
        )
        ctx._command, ctx.candidate_cache, ctx.outages = self._command, self.candidate_cache, {}
        return ctx

    @cached_property
    def stuck_nodes(self) -> dict[str, str]:
        """The nodes on which new pods cannot start, each with the evidence."""
        is_checked = self.view.settings.checks_workload_health
        return workload_health.StuckNodes(self.view, self.moment).find_all() if is_checked else {}

    @cached_property
    def overdue_nodes(self) -> frozenset[str]:
        """The nodes whose wait is over."""
        view, now = self.view, self.moment.wall
        return frozenset(n.name for n in view.all(NODES).values() if max_wait.is_over(view, n, now))

    def _exclude_failing_pools(self) -> Exclusions:
        """Plan replacements in pools that work, so that a broken one does not stop the others.

        If there is no other pool, the backoff rejects the plan, which gives a clearer verdict.
        """
        # A backoff only delays new commands, so a running one is validated with its own pools.
        own = self._command.replacement_pools if self._command else set()
        waiting = (b for b in self.pool_backoffs.values() if b.is_waiting)
        causes = {
            b.pool.name: b.message for b in waiting if b.is_breaker_open or b.pool.name not in own
        }
        for name, state in self.rollouts.items():
            if state.stage is rollout.Stage.HALTED and state.rejection:
                causes[name] = state.rejection.message
        if len(causes) in {0, len(self.view.all(NODE_POOLS))}:
            return self.exclusions
        holds = {name: NodePoolHold(cause) for name, cause in causes.items()}
        return replace(self.exclusions, holds={**self.exclusions.holds, **holds})

    def explain_unschedulable(self, outcome: SchedulingResult) -> Message:
        """Return why the outcome's pods are unschedulable.

        A diagnosis is much slower than the simulation. In a large cluster, only the first few calls
        of a pass get one, and later calls only name a pod.
        """
        if not self.work.can_explain:
            first, *others = outcome.unschedulable
            more = f" and {pluralize(len(others), 'other')}" if others else ""
            note = "details are reported only for the first nodes of a pass"
            return Message(f"pod {'/'.join(first)}{more}", detail=note)
        self.work.charge_diagnosis()
        return diagnose(outcome)

    @cached_property
    def usage(self) -> SchedulerPodCache:
        return self._simulator.get_pod_cache(self.view)

    @cached_property
    def candidate_cache(self) -> CandidateCache:
        return self._simulator.get_candidate_cache(self.view, self.moment)

    @cached_property
    def unplaced_pods(self) -> list[Pod]:
        """The pending pods for which the simulation has no capacity reserved on a node."""
        pending = pending_pods.get_pending_pods(self.view, self.moment).unschedulable
        nodes = self.simulation.state.nodes if pending and self.simulation else ()
        placed = {pod.key for node in nodes for pod in node.pods}
        return [pod for pod in pending if pod.key not in placed]

    @cached_property
    def buffers(self) -> Buffers:
        return read_buffers(self.view)

    @cached_property
    def zones(self) -> frozenset[str]:
        """The zones that have a node."""
        labels = (node.metadata.labels for node in self.view.all(NODES).values())
        return frozenset(filter(None, (node.get(names.ZONE) for node in labels)))

    @cached_property
    def unready_zones(self) -> frozenset[str]:
        """The zones that have nodes or have lost them, and in which none is Ready. They may be too
        small to tell an outage from a broken node.
        """
        ready = (node for node in self.view.all(NODES).values() if node.is_ready)
        started = (node for node in self.view.present_nodes() if node.is_initialized)
        lost = zone_outage.read_record(self.view, self.moment)
        known = frozenset(map(zone_outage.get_zone, started)).union(lost)
        return known - set(map(zone_outage.get_zone, ready))

    @cached_property
    def simulation(self) -> SchedulingSimulation | None:
        """The scheduling simulation, or None until the instance types are known."""
        return self.build_simulation()

    def build_simulation(self, kept: Collection[Key] = ()) -> SchedulingSimulation | None:
        """Leave out the pods of overdue nodes that fit nowhere, except for the ``kept`` ones."""
        if (simulation := self._full_simulation) is None:
            return None
        found = {n: self.find_unschedulable(n).difference(kept) for n in self.overdue_nodes}
        left_out = {name: keys for name, keys in found.items() if keys}
        return unschedulable_pods.leave_out(simulation, left_out) if left_out else simulation

    def find_unschedulable(self, node_name: str) -> set[Key]:
        """Return the pods that the end of the node's wait evicts although they fit nowhere."""
        node, simulation = self.view.node(node_name), self._full_simulation
        if not (
            simulation and node and max_wait.goes_without_room(self.view, node, self.moment.wall)
        ):
            return set()
        found = unschedulable_pods.find_pods(simulation, node_name)
        if found and (other := self._simulation_without_capacity_errors):
            found &= unschedulable_pods.find_pods(other, node_name)
        return found

    @cached_property
    def _simulation_without_capacity_errors(self) -> SchedulingSimulation | None:
        """None without such errors or an outage. Both pass, so they never justify an eviction."""
        types = offerings.get_observed_types(self.view)
        has_errors = self.outages or offerings.get_unavailable_offerings(self.view, self.moment)
        if not (types and types.result and has_errors):
            return None
        return SimulationCache().get_simulation(self.view, types.result, overdue=self.overdue_nodes)

    @cached_property
    def _full_simulation(self) -> SchedulingSimulation | None:
        self.is_simulated = True
        observed_types = offerings.get_observed_types(self.view)
        if observed_types is None or observed_types.result is None:
            return None
        blocks = EndingBlocks(self.view, self.moment.wall)
        unavailable = offerings.get_unavailable_offerings(self.view, self.moment)
        unavailable |= blocks.get_offerings()
        types = offerings.mark_unavailable(observed_types.result, unavailable)
        closed = [*self.stuck_nodes, *blocks.list_nodes()]
        pending = pending_pods.get_pending_pods(self.view, self.moment)
        moves = reservations.find_pending_moves(self.view, self.other_commands)
        moves = replace(moves, replacements=moves.replacements.union(closed))
        excluded = replace(self._exclude_failing_pools(), down_zones=frozenset(self.outages))
        simulation = self._simulator.get_simulation(
            self.view, types, pending, excluded, moves, self.overdue_nodes
        )
        if self.outages:
            nodes = simulation.state.nodes
            down = {node.name for node in nodes if node.labels.get(names.ZONE) in self.outages}
            simulation = simulation.with_cordoned(down)
        return simulation.with_removed(self.assumed_removed) if self.assumed_removed else simulation

    @property
    def required_simulation(self) -> SchedulingSimulation:
        """The simulation, for code that runs only once the instance types are known."""
        assert self.simulation is not None, "the instance types are not known yet"
        return self.simulation

    def get_simulation(self, closed: frozenset[str]) -> SchedulingSimulation:
        """Return the simulation in which no pod moves to the ``closed`` nodes."""
        if closed not in self._with_closed:
            self._with_closed[closed] = self.required_simulation.with_cordoned(closed)
        return self._with_closed[closed]
