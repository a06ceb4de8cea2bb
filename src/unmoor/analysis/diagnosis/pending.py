"""Finds why a pod has no node, with the simulation that provisions nodes for pending pods."""

from functools import cached_property

from unmoor.analysis.diagnosis import launches
from unmoor.analysis.diagnosis.causes import LATE_S, NOT_FOUND, quote_warning
from unmoor.analysis.diagnosis.fixes import describe_fix
from unmoor.engine.pods.volumes import get_claim_names
from unmoor.engine.reasons import Constraint, FilterFailures, group_by_destination
from unmoor.engine.results import SchedulingResult
from unmoor.lifecycle.provisioning.controller import Memory, schedule_pods
from unmoor.model.core.meta import find_condition
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names, join_limited
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import PVCS
from unmoor.model.message import Message, join_clauses
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.provisioning import offerings, pending_pods
lazy from unmoor.engine.binpacking.scheduler import LazyFailures

DEFAULT_SCHEDULER = "default-scheduler"


def simulate_provisioning(view: View, moment: Moment) -> SchedulingResult:
    types = tuple(offerings.get_types_by_name(view).values())
    demand = pending_pods.get_pending_pods(view, moment)
    return schedule_pods(view, demand, types, Memory(), moment)[1]


class PendingCauses:
    """Explains the pods without a node. No cause names its pod, so that a report can group them.

    ``stopped`` is set if the controller that launches nodes is not running.
    """

    def __init__(self, view: View, moment: Moment, stopped: Message | None = None) -> None:
        self._view, self._moment, self._stopped = view, moment, stopped
        self._failures: dict[str, Message | None] = {}
        self._conflicts: dict[str, Message | None] = {}

    @cached_property
    def plan(self) -> SchedulingResult:
        return simulate_provisioning(self._view, self._moment)

    def find(self, pod: Pod) -> Message | None:
        """Return None while the pod waits for a node as in any scale-up."""
        if obstacle := pending_pods.check_provisionable(self._view, pod):
            return self._explain_unprovisioned(pod, obstacle) if self._is_late(pod) else None
        if cause := self.find_launch_failure(pod):
            return cause
        if pod.key not in self.plan.placements:
            return self._explain_misfit(pod)
        return self._explain_unscheduled(pod) if self._is_late(pod) else None

    def find_launch_failure(self, pod: Pod) -> Message | None:
        """Return why the new node that the pod needs does not arrive."""
        view = self._view
        if (target := self.plan.placements.get(pod.key)) is None:
            return self._check_closest_pool(pod)
        planned = next((c for c in self.plan.node_claims if c.name == target), None)
        node = None if planned else view.node(target)
        claim = view.node_claim_for_node(node) if node else view.node_claim(target)
        if node and (node.is_initialized or claim is None):
            return None
        pool = view.node_pool(claim.node_pool_name) if claim else None
        if planned:
            pool = view.node_pool(planned.node_pool)
        own = launches.check_claim(view, self._moment, claim) if claim else None
        is_starting = claim is not None and bool(claim.provider_id) and own is None
        failure = self._check_pool(pool) if pool and not is_starting else None
        if cause := self._stopped or failure or own:
            return cause
        return self._explain_wait(pool, claim) if self._is_late(pod) else None

    def _is_late(self, pod: Pod) -> bool:
        return self._moment.since_s(pod.metadata.creation_timestamp) >= LATE_S

    def _check_pool(self, pool: NodePool) -> Message | None:
        if pool.name not in self._failures:
            failure = launches.find_launch_failure(self._view, self._moment, pool)
            shortage = launches.find_shortage(self._view, self._moment, pool)
            self._failures[pool.name] = failure or shortage
        return self._failures[pool.name]

    def _explain_wait(self, pool: NodePool | None, claim: NodeClaim | None) -> Message:
        if claim and (cause := launches.describe_start(self._view, claim)):
            return cause
        return Message(
            f"{pool.display_name if pool else 'its pool'} has launched no node that would fit, "
            "probably for lack of capacity",
            "see `kubectl get events -A --field-selector type=Warning`, and the log of the "
            "controller that launches nodes",
        )

    def _find_closest(self, pod: Pod) -> FilterFailures:
        """A new node is the usual way out, so the closest pool matters more than any node."""
        destinations = group_by_destination(self.plan.unschedulable.get(pod.key, ()))
        return min(destinations, key=lambda f: not self._is_pool_or_pod(f), default=())

    def _check_closest_pool(self, pod: Pod) -> Message | None:
        closest = self._find_closest(pod)
        if not closest or (pool := self._view.node_pool(closest[0].destination)) is None:
            return None
        constraints = {failure.constraint for failure in closest}
        if constraints == {Constraint.LIMITS}:
            cause = f"the limit on {closest[0].subject} is reached: {closest[0].message}"
            return Message(cause, f"raise {pool.terms.limits} of {pool.display_ref}")
        is_unusable = constraints <= {Constraint.NODE_POOL, Constraint.ON_HOLD}
        return self._check_pool(pool) if is_unusable else None

    def _explain_misfit(self, pod: Pod) -> Message:
        if not (closest := self._find_closest(pod)):  # The limit on diagnosis work is reached.
            return Message(f"no node fits{_quote_scheduler(pod)}", _refer_to_explain(pod))
        pool = self._view.node_pool(closest[0].destination)
        # No setting of an inferred node group could be changed.
        if pool and pool.origin is Origin.NODE_GROUP and (cordons := self._check_cordons(pod)):
            return cordons
        is_unusable = closest[0].constraint is Constraint.NODE_POOL
        if pool and is_unusable and (conflict := self._check_requirements(pool)):
            return conflict
        fix = describe_fix(self._view, [closest])
        cause = f"no existing or new node fits: {join_limited(map(str, closest))}"
        return Message(cause, join_clauses(fix, _refer_to_explain(pod)))

    def _check_cordons(self, pod: Pod) -> Message | None:
        unplaced = self.plan.unschedulable
        has_cordon = any(node.spec.unschedulable for node in self._view.present_nodes())
        if not (has_cordon and isinstance(unplaced, LazyFailures)):
            return None
        nodes = [
            failures[0].destination
            for failures in unplaced.destinations(pod.key)[0]
            if {failure.constraint for failure in failures} == {Constraint.UNSCHEDULABLE}
        ]
        if not nodes:
            return None
        cause = f"only cordoned nodes have room ({format_names(sorted(nodes))})"
        return Message(cause, "add a node, or run `kubectl uncordon` for one of them")

    def _check_requirements(self, pool: NodePool) -> Message | None:
        if pool.name not in self._conflicts:
            self._conflicts[pool.name] = launches.check_requirements(self._view, self._moment, pool)
        return self._conflicts[pool.name]

    def _is_pool_or_pod(self, failures: FilterFailures) -> bool:
        destination = failures[0].destination
        return not destination or self._view.node_pool(destination) is not None

    def _explain_unprovisioned(self, pod: Pod, obstacle: str) -> Message:
        if pod.is_unschedulable and not pod.nominated_to:
            return Message(f"no node fits{_quote_scheduler(pod)}", _refer_to_explain(pod), obstacle)
        if pod.is_gated or pod.nominated_to:
            return Message(obstacle, _refer_to_explain(pod))
        scheduler = pod.spec.scheduler_name or DEFAULT_SCHEDULER
        return self._check_volumes(pod) or Message(
            f"the scheduler {scheduler} has made no decision{_quote_scheduler(pod)}",
            "check spec.schedulerName, and that this scheduler is running",
        )

    def _explain_unscheduled(self, pod: Pod) -> Message:
        if cause := self._check_volumes(pod):
            return cause
        note = f"in the simulation, there is room on node {self.plan.placements[pod.key]}"
        if quoted := _quote_scheduler(pod):
            return Message(f"the scheduler finds no node{quoted}", _refer_to_explain(pod), note)
        return Message(NOT_FOUND, _refer_to_explain(pod), note)

    def _check_volumes(self, pod: Pod) -> Message | None:
        """The scheduler binds a pod only once the volumes for its chosen node are provisioned."""
        for name in get_claim_names(pod):
            claim = self._view.get(PVCS, name, pod.namespace)
            if claim and not claim.spec.volume_name:
                message = f"PersistentVolumeClaim {pod.namespace}/{name} is not bound"
                remedy = f"see `kubectl describe -n {pod.namespace} pvc/{name}`"
                return Message(message + quote_warning(self._view, claim), remedy)
        return None


def _quote_scheduler(pod: Pod) -> str:
    scheduled = find_condition(pod.status.conditions, "PodScheduled")
    return f": {truncate_text(scheduled.message)}" if scheduled and scheduled.message else ""


def _refer_to_explain(pod: Pod) -> str:
    return f"see unmoor explain pod/{'/'.join(pod.key)}"
