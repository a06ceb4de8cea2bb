"""Simulates scale-up between the commands of a plan.

In-flight NodeClaims become ready, pending pods are bound where they fit, and provisioning creates
NodeClaims for the others. No node is removed and no bound pod is moved.

The new nodes count in the plan's final price, but not in its saving, and ``unmoor apply`` stops
before a command that removes one of them.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from math import inf

from msgspec.structs import replace

from unmoor.analysis.plan import commands
from unmoor.analysis.plan.projection import PlanCaches, Projection
from unmoor.analysis.plan.schema import PlanBinding, PlanReplacement, PlanScaleUp
from unmoor.engine import node_classes
from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.kube_scheduler.cache import Cache
from unmoor.engine.kube_scheduler.schedule_one import (
    MAX_FULLY_SCORED_NODES,
    bind_until_stable,
    select_node,
)
from unmoor.engine.pods.pod_info import build_required_pod_info
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling.nodes import ZONE_AND_CAPACITY_TYPE, filter_instance_types
from unmoor.lifecycle.node_claim import disruption_conditions, registration
from unmoor.lifecycle.provisioning.controller import build_cluster_state, schedule_pods
from unmoor.model import names, resources
from unmoor.model.core.meta import Key, with_meta
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import NODE_CLAIMS
from unmoor.model.moment import Moment
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import RequirementError, Requirements
from unmoor.model.state.ownership import is_managed_node_claim
from unmoor.policy.context import pending_claims
from unmoor.policy.provisioning import offerings, pending_pods
from unmoor.policy.schedules.rounds import LAUNCH_S

STUCK_NODE_CLAIM_S = 300
"""A NodeClaim that is not initialized at this age is assumed to be stuck."""
MAX_LAUNCHES_PER_POD = 3
"""Stops an endless loop of launching and removing NodeClaims for a pod that never binds."""


def get_ready_at(node_claim: NodeClaim, moment: Moment) -> float | None:
    """Return when a NodeClaim should be ready (monotonic), or None if it is ready or stuck."""
    age_s = max(moment.since_s(node_claim.metadata.creation_timestamp), 0)
    is_starting = not node_claim.is_initialized and age_s < STUCK_NODE_CLAIM_S
    return moment.after(LAUNCH_S - age_s) if is_starting else None


class ScaleUpSimulator:
    """Simulates the cloud, the scheduler and provisioning, and records the ``scale_ups``."""

    def __init__(self, projection: Projection, caches: PlanCaches) -> None:
        self.scale_ups: list[PlanScaleUp] = []
        self._projection = projection
        self._memory = caches.provisioning
        self._usage = caches.pod_cache
        self._types = tuple(offerings.get_types_by_name(projection).values())
        self._launches_per_pod = Counter[Key]()
        self._unserved: tuple[Pod, ...] = ()
        """The pods that were pending in the last sync, unless that has bound or launched any."""
        self._ready_at = {
            m.name: at
            for m in projection.sorted(NODE_CLAIMS)
            if (at := get_ready_at(m, projection.moment) or get_ready_at(m, projection.read_at))
            is not None
            and is_managed_node_claim(m, projection.identity)
        }

    @property
    def next_ready_s(self) -> float:
        """Seconds until the next NodeClaim is ready; infinite if none is in flight."""
        return min(self._ready_at.values(), default=inf) - self._projection.moment.mono

    def list_stuck_pods(self) -> tuple[Pod, ...]:
        """Return the pending pods if the last sync could do nothing for exactly these."""
        if self._ready_at or not self._unserved:
            return ()
        pending = pending_pods.get_pending_pods(self._projection, self._projection.moment)
        return self._unserved if pending.unschedulable == self._unserved else ()

    def initialize_ready_nodes(self, before_command: int) -> None:
        """Initialize the nodes that are ready, as the controller does before its first pass."""
        ready = list(registration.ready_to_initialize(self._projection))
        for node_claim, node in ready:
            self._ready_at.pop(node_claim.name, None)
            self._projection.initialize(node_claim, node)
        if ready:
            started = tuple(node.name for _, node in ready)
            self.scale_ups.append(PlanScaleUp(before_command, (), started, ()))
            self._projection.advance_time(0)

    def sync(self, before_command: int) -> bool:
        """Start the NodeClaims that are due, and provision for pending pods. Return whether a node
        or pod changed.
        """
        projection = self._projection
        due = [name for name, at in self._ready_at.items() if at <= projection.moment.mono]
        launched, started = self._start(due)
        bound = tuple(self._provision())
        if not (launched or started or bound):
            return False
        self.scale_ups.append(PlanScaleUp(before_command, tuple(launched), tuple(started), bound))
        projection.advance_time(0)
        return True

    def start_now(self, name: str) -> float:
        """Start a command's replacement, which is no scale-up. Return the seconds that it needs."""
        node_claim, now = self._projection.node_claim(name), self._projection.moment
        if node_claim is None or node_claim.is_initialized:
            return 0.0
        self._start([name])
        return max((get_ready_at(node_claim, now) or now.mono) - now.mono, 0.0)

    def _start(self, node_claims: Iterable[str]) -> tuple[list[PlanReplacement], list[str]]:
        """Make these NodeClaims ready. Return the nodes that are new, and those that existed."""
        projection, launched, started = self._projection, list[PlanReplacement](), list[str]()
        for name in node_claims:
            self._ready_at.pop(name, None)
            if (node_claim := projection.node_claim(name)) is None or node_claim.is_deleting:
                continue
            match projection.nodes_by_provider_id(node_claim.provider_id):
                case []:
                    launched += self._launch(node_claim)
                case [node] if not node.is_deleting:
                    projection.initialize(node_claim, node)
                    started.append(node.name)
                case _:
                    pass
        if launched:  # Only launched NodeClaims can drift.
            projection.backfill_hashes()
            projection.update_conditions(disruption_conditions.CHECKS)
        return launched, started

    def _launch(self, node_claim: NodeClaim) -> Iterator[PlanReplacement]:
        """Launch a NodeClaim, unless no known instance type matches it."""
        projection = self._projection
        try:
            requirements = reported = Requirements.from_api(node_claim.spec.requirements)
            requests = resources.parse_resources(node_claim.spec.resources.requests)
        except RequirementError, QuantityError:
            return
        requests = {k: v for k, v in requests.items() if not projection.device_index.is_outdated(k)}
        if node_claim.is_launched:
            labels = node_claim.metadata.labels
            offering_labels = {
                key: labels.get(key, "") for key in (names.INSTANCE_TYPE, *ZONE_AND_CAPACITY_TYPE)
            }
            requirements, requests = Requirements.from_labels(offering_labels), {}
            reported = Requirements.from_labels(labels | offering_labels)
        else:  # Drift is on by default only for NodeClaims that unmoor launched, so mark it.
            annotations = {names.LAUNCH_ATTEMPT: "1", **node_claim.metadata.annotations}
            node_claim = with_meta(node_claim, annotations=annotations)
        resolved = node_classes.for_node_claim(projection, node_claim).resolve(self._types)
        if types := [it.name for it in filter_instance_types(resolved, requirements, requests)]:
            node = projection.launch_node(node_claim, types, requirements)
            yield commands.describe_replacement(projection, node, (), reported, requests)

    def _provision(self) -> list[PlanBinding]:
        """Bind the pending pods that fit, and create NodeClaims for the others."""
        projection = self._projection
        pending_set = pending_pods.get_pending_pods(projection, projection.moment)
        if not (pending := pending_set.unschedulable):
            return []
        view, plan = projection.freeze(), None
        state = build_cluster_state(view, pending_set, self._types, self._memory, projection.moment)
        ready_nodes = {state_node.name for state_node in state.nodes if state_node.is_up}
        # There are too many nodes to score for every pod.
        if len(ready_nodes) > MAX_FULLY_SCORED_NODES:
            plan = self._plan_provisioning()
            pending = tuple(pod for pod in pending if plan.placements.get(pod.key) in ready_nodes)
        bound = self._bind(pending, state) if pending else []
        ignored = {p.key for p in pending_set.unschedulable if pending_claims.is_ignored(view, p)}
        if bound or ignored or plan is None:
            plan = self._plan_provisioning(ignored)
        self._create_node_claims(plan)
        self._unserved = () if bound or plan.node_claims else pending_set.unschedulable
        return bound

    def _create_node_claims(self, plan: SchedulingResult) -> None:
        projection = self._projection
        waiting = {
            pod.key
            for pod in projection.pods_without_node()
            if self._launches_per_pod[pod.key] < MAX_LAUNCHES_PER_POD
        }
        for planned in plan.node_claims:
            if not waiting.isdisjoint(planned.pods):
                self._launches_per_pod.update(planned.pods)
                self._ready_at[projection.create_node_claim(planned).name] = (
                    projection.moment.after(LAUNCH_S)
                )

    def _plan_provisioning(self, ignored: Collection[Key] = ()) -> SchedulingResult:
        projection = self._projection
        pending = pending_pods.get_pending_pods(projection, projection.moment)
        served = tuple(pod for pod in pending.unschedulable if pod.key not in ignored)
        pending = replace(pending, unschedulable=served)
        if not pending.unschedulable:
            return SchedulingResult()
        view = projection.freeze()
        return schedule_pods(view, pending, self._types, self._memory, projection.moment)[1]

    def _bind(self, pending: Sequence[Pod], state: ClusterState) -> list[PlanBinding]:
        """Bind like kube-scheduler: by priority, retrying while any pod makes progress."""
        nodes = (
            state_node if state_node.is_up else replace(state_node, is_marked_for_deletion=True)
            for state_node in state.nodes
            if state_node.is_node
        )
        ordered = sorted(nodes, key=lambda state_node: state_node.name in self._projection.launched)
        cache = Cache.from_nodes(state.view, ordered, self._usage)
        pod_infos = {pod.key: build_required_pod_info(pod, state.view) for pod in pending}
        bound = []

        def bind(pod: Pod) -> bool:
            if (node := select_node(pod_infos[pod.key], cache)) is None:
                return False
            cache.assume(node, pod_infos[pod.key])
            self._projection.bind(pod, node)
            bound.append(PlanBinding("/".join(pod.key), node))
            return True

        bind_until_stable(sorted(pending, key=lambda pod: -(pod.spec.priority or 0)), bind)
        return bound
