"""The entry point of drain prediction. The modules that simulate a drain are private to it."""

from collections.abc import Collection
from functools import cached_property

from msgspec.structs import replace

from unmoor.drain.pdbs.pdb_deadlock import PdbLookup
from unmoor.drain.workloads import pod_groups
from unmoor.engine.kube_scheduler.schedule_one import MAX_FULLY_SCORED_NODES
from unmoor.engine.results import SchedulingResult
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import EvictionPriority
from unmoor.model.kinds import NODES, PODS
from unmoor.model.state.snapshot import View
from unmoor.policy import unready_pods
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import is_reschedulable
from unmoor.policy.context.work import FILTER_COST, MAX_STEP_SHARE, PREDICTION_BUDGET, SCORE_COST
from unmoor.policy.cost import buffer_room
from unmoor.policy.provisioning.buffers import list_buffer_names
from unmoor.policy.repair import node_health
from unmoor.policy.rescheduling import (
    deadlock_check,
    drain_simulation,
    extra_node_claims,
    unschedulable_check,
)
from unmoor.policy.rescheduling.device_contention import explain_contention
from unmoor.policy.rescheduling.drain_simulation import (
    Drain,
    DrainSimulation,
    SimulationResult,
    build_expected_node,
    get_expected_name,
    list_bound_nodes,
)
from unmoor.policy.rescheduling.eviction_order import order_workloads
from unmoor.policy.rescheduling.making_room import predict_partial_drains
from unmoor.policy.selection.causes import list_stranded_pods
from unmoor.policy.types import RemovalRejection
from unmoor.steps.verdict import Reason

__all__ = [
    "HELD_NODE",
    "Drain",
    "DrainPrediction",
    "build_expected_node",
    "get_expected_name",
    "may_deadlock",
    "predict_drain",
]

HELD_NODE = "heldNode"
"""The evidence key for the node that a deadlock would keep."""


def predict_drain(ctx: DisruptionContext, request: Drain) -> DrainPrediction:
    if (request.is_repack or _is_ordered_batch(ctx, request)) and ctx.simulation is not None:
        order = order_workloads(ctx.simulation, request.node_names, by_size=request.is_repack)
        request = replace(request, evict_first=order)
    return DrainPrediction(ctx, request)


def _is_ordered_batch(ctx: DisruptionContext, request: Drain) -> bool:
    """A gang starts only as a whole, so none of its pods may wait for another's replacement."""
    if request.is_cost_driven or not (request.has_command and len(request.node_names) > 1):
        return False
    pods = (pod for name in request.node_names for pod in ctx.view.pods_on(name))
    return not any(pod_groups.get_gang(ctx.view, pod) for pod in pods if not pod.is_terminal)


def may_deadlock(view: View, node_name: str) -> bool:
    """Return whether the node's pods and their PDBs alone leave a topology deadlock possible."""
    return bool(deadlock_check.select_pods_at_risk(view, [node_name]))


class DrainPrediction:
    """The predicted results of a drain.

    Each property is computed when it is first read, since a disruption pass may only run a limited
    amount of simulation.
    """

    def __init__(self, ctx: DisruptionContext, request: Drain) -> None:
        self._plan, self._moved_first = request.plan, SchedulingResult()
        if request.partial_drains and ctx.simulation is not None:
            ctx, request, self._moved_first = predict_partial_drains(ctx, request)
        self._ctx, self._request = ctx, request

    @property
    def evict_first(self) -> tuple[EvictionPriority, ...]:
        is_fixed = self._max_attempts == 1 or self._ctx.simulation is None
        return self._request.evict_first if is_fixed else self._order.evict_first

    @cached_property
    def with_extra_node_claims(self) -> SchedulingResult | None:
        """The plan with NodeClaims for pods that would stay Pending, if any are needed and help."""
        return extra_node_claims.add_for_pending_pods(self._ctx, self._request)

    @property
    def is_simulated(self) -> bool:
        return self._result_on_all_types is not None

    @property
    def has_enough_nodes(self) -> bool:
        """Whether the simulation binds all pods once the NodeClaims are ready."""
        result = self._result_on_all_types
        return result is not None and not result.unschedulable

    @cached_property
    def _result_on_all_types(self) -> SimulationResult | None:
        return drain_simulation.simulate_best_order(self._ctx, self._request, check_all_types=True)

    @property
    def unschedulable(self) -> frozenset[Key]:
        """The pods that may stay Pending in the best order, even if only after an unlucky tie."""
        keys = frozenset(pod.key for pod in self._order.unschedulable)
        return keys.union(list_stranded_pods(self._moved_first))

    @property
    def delays(self) -> dict[Key, str]:
        """Why pods stay Pending until the drained nodes are deleted, by pod."""
        if self._request.variants or not self._request.plan.node_claims:
            result: SimulationResult | None = self._order.result
        else:
            result = drain_simulation.simulate_best_order(self._ctx, self._request)
        if result is None:
            return {}
        return {
            pod: "it stays Pending until the drained nodes are deleted, because its topology "
            f"spread on {key} still counts them; set nodeTaintsPolicy: Honor in that constraint"
            for pod, key in result.binder.awaiting_removal.items()
        }

    @cached_property
    def rejection(self) -> RemovalRejection | None:
        """Why the drain must not begin: it would not finish, or a pod would stay Pending.

        A workload's floor stops a drain just as its PDB does.
        """
        for key in list_stranded_pods(self._moved_first):
            message = f"pod {'/'.join(key)} would stay Pending if it were evicted to make room"
            return RemovalRejection(Reason.PODS_UNSCHEDULABLE, message)
        if self._over_budget:
            message = "too many pods would move at once to simulate their drain"
            return RemovalRejection(Reason.PODS_UNSCHEDULABLE, message)
        if self._held is not None:
            return self._held
        if risk := self._pending_risk:
            return RemovalRejection.from_message(Reason.PODS_UNSCHEDULABLE, risk.message)
        if contention := explain_contention(self._ctx.view, self._plan):
            return RemovalRejection.from_message(Reason.PODS_UNSCHEDULABLE, contention)
        return self._lost_room

    @property
    def _lost_room(self) -> RemovalRejection | None:
        """Why a saving is refused: kube-scheduler would split up the room of a CapacityBuffer."""
        simulation, request = self._ctx.simulation, self._request
        if not (request.is_cost_driven and simulation and simulation.virtual_pods):
            return None
        if (result := drain_simulation.simulate_best_order(self._ctx, request)) is None:
            return None
        nodes = list_bound_nodes(simulation, request, result.binder)
        lost = simulation.find_lost_room(n for n in nodes if n.name not in request.node_names)
        return buffer_room.reject(list_buffer_names(lost)) if lost else None

    @cached_property
    def _pending_risk(self) -> unschedulable_check.PendingRisk | None:
        return unschedulable_check.find_pending_risk(self._ctx, self._request)

    @cached_property
    def deadlock(self) -> RemovalRejection | None:
        """Why a PDB and a topology constraint would keep the drain from finishing."""
        found = deadlock_check.find_deadlock(self._ctx, self._request, self._pods_at_risk)
        if found is None:
            return None
        evidence = {
            "pod": "/".join(found.pod.key),
            "budget": "/".join(found.deadlock.pdb.key),
            HELD_NODE: found.deadlock.held[0].node_name,
        }
        if not found.deadlock.pdb.name:
            del evidence["budget"]  # A surge holds the pod.
        if found.failure is not None:
            evidence |= {
                "constraint": str(found.failure.constraint),
                "topologyKey": found.failure.subject,
            }
        return RemovalRejection.from_message(Reason.PODS_UNSCHEDULABLE, found.message, evidence)

    @cached_property
    def outage(self) -> RemovalRejection | None:
        """Why a topology constraint would take more replicas down than a workload allows."""
        ctx, request = self._ctx, self._request
        found = deadlock_check.find_deadlock(ctx, request, self._waiting_pods, self._replica_waits)
        # Only a real PDB has a namespace.
        if found is None or found.failure is None or found.deadlock.pdb.namespace:
            return None
        if not found.deadlock.pdb.name:
            return None  # ``deadlock`` reports a surge without room.
        cause = f"{found.deadlock.pdb.name} would have too few ready pods: {found.cause}"
        evidence = {"pod": "/".join(found.pod.key), HELD_NODE: found.deadlock.held[0].node_name}
        return RemovalRejection(
            Reason.PODS_UNSCHEDULABLE, cause, evidence, remedy="relax the constraint"
        )

    @property
    def _held(self) -> RemovalRejection | None:
        if self._request.is_forced:
            return None
        return self.deadlock or self.outage

    @cached_property
    def _replica_waits(self) -> PdbLookup | None:
        return deadlock_check.build_replica_waits(
            self._ctx.view, self._request.node_names, self._ctx.moment
        )

    @cached_property
    def _waiting_pods(self) -> list[Pod]:
        view, node_names, waits = self._ctx.view, self._request.node_names, self._replica_waits
        return deadlock_check.select_pods_at_risk(view, node_names, waits) if waits else []

    @cached_property
    def without_deadlock(self) -> SchedulingResult | None:
        """The plan with the NodeClaims that prevent a deadlock, if any are needed and help."""
        return extra_node_claims.add_for_deadlock(self._ctx, self._request, self._pods_at_risk)

    @cached_property
    def without_outage(self) -> SchedulingResult | None:
        """The plan with the NodeClaims that prevent an outage, if any are needed and help."""
        if self.outage is None:
            return None
        return extra_node_claims.add_for_deadlock(
            self._ctx, self._request, self._waiting_pods, self._replica_waits
        )

    @cached_property
    def _pods_at_risk(self) -> list[Pod]:
        view, node_names = self._ctx.view, self._request.node_names
        at_risk = deadlock_check.select_pods_at_risk(view, node_names)
        # No PDB can keep the pods that a repair deletes.
        nodes = filter(None, map(view.node, node_names if at_risk else ()))
        unhealthy = (node for node in nodes if node_health.is_unhealthy(view, node))
        deleted = {uid for n in unhealthy for uid in unready_pods.find_deletable(view, n)}
        return [pod for pod in at_risk if pod.uid not in deleted]

    @property
    def nodes_to_omit(self) -> Collection[str]:
        """The nodes without which a rejected drain may be accepted.

        It is empty if none are known.
        """
        view = self._ctx.view
        if self._over_budget:
            return self._over_budget
        if self._held is not None:
            return (self._held.evidence[HELD_NODE],)
        # In a small cluster, retries could use up the scores that the final set's check needs.
        if len(view.all(NODES)) <= MAX_FULLY_SCORED_NODES or self._pending_risk is None:
            return ()
        sources = {view.all(PODS)[key].node_name for key in self._pending_risk.pods}
        return sources.intersection(self._request.node_names)

    @cached_property
    def _over_budget(self) -> Collection[str]:
        """The nodes to leave to later commands, because simulating them too is too much work.

        A single node is always simulated, and so is any drain in a small cluster.
        """
        ctx, node_names = self._ctx, self._request.node_names
        size = len(ctx.view.all(NODES))
        if len(node_names) == 1 or size <= MAX_FULLY_SCORED_NODES or not ctx.simulation:
            return ()
        at_risk = (self._waiting_pods if self._request.is_cost_driven else []) or self._pods_at_risk
        pods = at_risk if FILTER_COST * len(at_risk) * size > PREDICTION_BUDGET else []
        if SCORE_COST * len(self._moved) * size > MAX_STEP_SHARE * PREDICTION_BUDGET:
            pods = [*pods, *unschedulable_check.list_pods_to_simulate(ctx, self._request)]
        costly, half = {pod.node_name for pod in pods}, len(node_names) // 2
        # At most about half of the nodes are given up, so that a smaller set can still be tried.
        return costly if len(costly) <= half else node_names[half:]

    @cached_property
    def placed(self) -> SchedulingResult | None:
        """The plan with every pod on its predicted node, or None if no tried eviction order places
        them all.

        Each move is also valid without the drained nodes, so it can be verified on its own.
        """
        result = self._order.result
        if not result.binder.is_valid_after_drain:
            result = self._simulation.run(result.waves, is_strict=True)
        pending_counts = []
        for _ in range(1, self._max_attempts):
            pending_counts.append(len(result.unschedulable))
            if not result.unschedulable or drain_simulation.has_stalled(pending_counts):
                break
            keys = {pod.key for pod in result.unschedulable}
            others = ([pod for pod in wave if pod.key not in keys] for wave in result.waves)
            result = self._simulation.run([result.unschedulable, *others], is_strict=True)
        first, binder = self._moved_first, result.binder
        if result.unschedulable or not first.fits_existing_nodes:
            return None
        placements = first.placements | binder.placements
        return replace(self._plan, placements=placements, relaxed=first.relaxed | binder.relaxed)

    @cached_property
    def _moved(self) -> list[Key]:
        pods = (pod for name in self._request.node_names for pod in self._ctx.view.pods_on(name))
        return [*self._request.plan.placements] or [p.key for p in pods if is_reschedulable(p)]

    @property
    def _max_attempts(self) -> int:
        return drain_simulation.get_max_attempts(self._ctx.view, len(self._moved))

    @cached_property
    def _simulation(self) -> DrainSimulation:
        return DrainSimulation(self._ctx, self._request)

    @cached_property
    def _order(self) -> drain_simulation.EvictionOrder:
        return drain_simulation.find_best_order(self._simulation, self._moved, check_ties=True)
