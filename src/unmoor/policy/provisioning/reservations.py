"""Capacity that running disruption commands reserve for the pods that they move.

Other scheduling simulations must leave that capacity to those pods, and launch nothing for them.

Reservations are derived from the Disruptions in each pass, and kube-scheduler does not know them.
If the pods of one command take the capacity of another, that one adds a replacement if its nodes
must go. Otherwise it fails validation, and keeps the nodes whose pods no longer fit.
"""

from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from math import inf

import msgspec
from msgspec.structs import replace

from unmoor.drain.pods import has_ephemeral_volume
from unmoor.drain.recovery import displaced_pods
from unmoor.engine.cluster_state import (
    ClusterState,
    NodeClaimTemplate,
    StateNode,
    to_node_claim_name,
)
from unmoor.engine.limits import RemainingLimits, get_usage
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.engine.solver import Solver
from unmoor.model import names, resources
from unmoor.model.core.meta import Key, parse_key, with_meta
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase, ReplacementSpec
from unmoor.model.kinds import DISRUPTIONS, NODES, PODS
from unmoor.model.moment import Moment
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings, pool_rules
from unmoor.policy.provisioning.pending_pods import PendingPods, build_skipped_verdict
from unmoor.steps.verdict import Verdict

NODE_CLAIM_PREFIX = "machine/"
"""Marks a claim among the destinations in a Disruption, in every API version."""
MAX_DELAY_S = 120.0
""":meth:`Reservations.defer` skips a pod for at most this long after other pods last blocked it."""
MAX_TERMINATION_DELAY_S = 300.0
"""The same limit while the pod waits for an instance to terminate, which takes minutes."""
CLAIM_WAIT_S = 5.0
"""Time for an ephemeral volume's PVC to be created and the scheduler to retry its pod."""
INTER_POD_CONSTRAINTS = frozenset(
    {Constraint.POD_AFFINITY, Constraint.POD_ANTI_AFFINITY, Constraint.SPREAD}
)


class Reservations(msgspec.Struct, frozen=True, kw_only=True):
    """The capacity that running commands reserve. :meth:`apply` adds it to any ClusterState built
    from ``view``.
    """

    view: View
    moment: Moment
    pods: Mapping[Key, str]
    """Maps each pod that has yet to leave its node to the replacement NodeClaim planned for it,
    sorted by pod key.
    """
    sources: frozenset[str]
    """The nodes that those pods leave. No pod is planned onto them, not even one that tolerates the
    cordon, since a nomination would block the node's removal.
    """
    uncreated: tuple[ReplacementSpec, ...]
    """Replacements without a NodeClaim. They already count against limits, because provisioning and
    commands create NodeClaims concurrently from separate views.
    """
    recallable: frozenset[str]
    """Nodes that a command has cordoned but not yet validated. They count as schedulable: if a
    pending pod fits on one, it is nominated there, and the command continues without that node.
    """
    owners: frozenset[str]
    """The UIDs of the moved pods' controllers."""
    draining: Disruption | None
    """The oldest command whose evicted pods may not be running elsewhere yet."""

    @classmethod
    def from_view(cls, view: View, moment: Moment) -> Reservations:
        commands = view.sorted(DISRUPTIONS)
        running = [command for command in commands if command.is_running]
        pods = dict(move for command in running for move in _list_moves(view, command))
        return cls(
            view=view,
            moment=moment,
            pods=dict(sorted(pods.items())),
            sources=frozenset(view.all(PODS)[key].node_name for key in pods),
            uncreated=tuple(spec for command in running for spec in _list_uncreated(view, command)),
            recallable=frozenset(
                node.name
                for command in running
                if command.phase is DisruptionPhase.PENDING
                for node in view.nodes_in(command.name)
                if node.has_managed_cordon and not node.is_deleting
            ),
            owners=frozenset(owner.uid for command in running for owner in command.moved),
            draining=min(
                (command for command in commands if _is_draining(view, command, moment)),
                key=lambda command: command.created_at,
                default=None,
            ),
        )

    def apply(self, state: ClusterState) -> ClusterState:
        """Return the state with each pod moved from its node to a nomination for its replacement.

        A pod whose replacement does not exist yet stays on its node.
        """
        if not (self.sources or self.uncreated or self.recallable):
            return state
        targets = self._find_targets(state)

        def adjust(node: StateNode) -> StateNode:
            if node.name in self.recallable:
                taints = tuple(taint for taint in node.taints if taint.key != names.UNSCHEDULABLE)
                node = replace(node, is_cordoned=False, taints=taints)
            if node.name in self.sources:
                pods = tuple(pod for pod in node.pods if pod.key not in targets)
                node = replace(node, allocatable={}, pods=pods)
            return node

        def charge(template: NodeClaimTemplate) -> NodeClaimTemplate:
            used = _get_max_capacity(self.view, template, self.uncreated)
            return replace(template, remaining=resources.subtract(template.remaining, used))

        return replace(
            state,
            nodes=tuple(map(adjust, state.nodes)),
            templates=tuple(map(charge, state.templates)),
            nominations={**state.nominations, **targets},
        )

    def _find_targets(self, state: ClusterState) -> dict[Key, str]:
        """Map each pod to its replacement's name in the state, if the NodeClaim exists yet."""
        targets = {key: NODE_CLAIM_PREFIX + node_claim for key, node_claim in self.pods.items()}
        return _resolve_targets(self.view, state, targets) if targets else {}

    def solve(
        self, solver: Solver, state: ClusterState, pods: Sequence[Pod]
    ) -> tuple[ClusterState, SchedulingResult]:
        """Plan ``pods`` around the reservations. Return the state that was solved, and the plan."""
        reserved, plan = self._solve_with_moves(solver, state, pods)
        if evicted := self._place_evicted(solver, reserved, plan):
            state = replace(state, nominations={**evicted, **state.nominations})
            retried, other = self._solve_with_moves(solver, state, pods)
            is_smaller = len(other.node_claims) < len(plan.node_claims)
            if is_smaller and other.unschedulable.keys() <= plan.unschedulable.keys():
                return retried, other
        return reserved, plan

    def _solve_with_moves(
        self, solver: Solver, state: ClusterState, pods: Sequence[Pod]
    ) -> tuple[ClusterState, SchedulingResult]:
        """Plan ``pods`` together with the pods that commands move to replacements.

        A moved pod that does not land on its planned replacement is left on its current node, and
        the plan is computed again. If it has a hard topology spread constraint, the other pods of
        its workload stay too. Otherwise the skew would be neither the current nor the final one.
        """
        targets, by_key = self._find_targets(state), self.view.all(PODS)
        while True:
            reserved = replace(self, pods={key: self.pods[key] for key in targets}).apply(state)
            plan = solver.solve(reserved, (*pods, *(by_key[key] for key in targets)))
            kept = {key: to for key, to in targets.items() if plan.placements.get(key) == to}
            if len(kept) == len(targets):
                return reserved, plan
            left = (by_key[key] for key in targets if key not in kept)
            owners = {pod.metadata.controller for pod in left if _has_hard_spread(pod)} - {None}
            targets = {
                k: to for k, to in kept.items() if by_key[k].metadata.controller not in owners
            }

    def _place_evicted(
        self, solver: Solver, state: ClusterState, plan: SchedulingResult
    ) -> dict[Key, str]:
        """Place evicted pods first, and return those that then need no new NodeClaim.

        The command found placements for them, which a greedy solve in another order may miss.
        """
        planned = (
            self.view.all(PODS)[key] for node_claim in plan.node_claims for key in node_claim.pods
        )
        pods = [pod for pod in planned if not pod.node_name and self._has_moved_owner(pod)]
        if not pods or len(pods) == len(plan.placements):
            return {}
        alone = solver.solve(state, pods)
        new_node_claims = {node_claim.name for node_claim in alone.node_claims}
        return {key: to for key, to in alone.placements.items() if to not in new_node_claims}

    def defer(self, pending: PendingPods, blocked_at: Mapping[str, float]) -> PendingPods:
        """Skip pending pods that affinity or spread rules blocked before a drain began.

        While the drain's pods are between nodes, such pods only appear schedulable. The same holds
        while a terminating node is the last of a spread domain, since kube-scheduler counts that
        domain until the Node is removed. ``blocked_at`` maps pod UIDs to the monotonic time when
        other pods last blocked them.
        """
        command, deferred = self.draining, dict[str, Verdict]()
        last_nodes = _find_last_nodes_of_domains(self.view) if blocked_at else {}
        if command is None and not last_nodes:
            return pending
        for pod in pending.unschedulable:
            delay_s = self.moment.mono - blocked_at.get(pod.uid, -inf)
            keys = (s.topology_key for s in pod.spec.topology_spread_constraints if s.is_hard)
            node = next((last_nodes[key] for key in keys if key in last_nodes), None)
            if command and delay_s < MAX_DELAY_S and pod.created_at < command.created_at:
                event = f"{command.name} has moved its pods"
            elif node and delay_s < MAX_TERMINATION_DELAY_S:
                event = f"node {node}, the last of its topology domain, has terminated"
            else:
                continue
            reason = f"it is unschedulable, and is retried after {event}"
            deferred[pod.uid] = build_skipped_verdict(pod, reason)
        others = tuple(pod for pod in pending.unschedulable if pod.uid not in deferred)
        return PendingPods(others, pending.displaced, (*pending.verdicts, *deferred.values()))

    def drop_premature(self, plan: SchedulingResult, queued: Container[Key]) -> SchedulingResult:
        """Drop NodeClaims that only serve pods for which a command has just found capacity.

        Those pods are ``queued`` for eviction, or Unschedulable only until their new PVC exists. If
        the command was wrong, they get their NodeClaim in a later pass.
        """

        def is_waiting(pod: Pod) -> bool:
            is_new = self.moment.is_recent(pod.metadata.creation_timestamp, CLAIM_WAIT_S)
            is_recreated = is_new and not pod.node_name and self._has_moved_owner(pod)
            return pod.key in queued or (is_recreated and has_ephemeral_volume(pod))

        pods = self.view.all(PODS)
        needed = (m for m in plan.node_claims if not all(is_waiting(pods[key]) for key in m.pods))
        return replace(plan, node_claims=tuple(needed))

    def _has_moved_owner(self, pod: Pod) -> bool:
        return (owner := pod.metadata.controller) is not None and owner.uid in self.owners


class PendingMoves(msgspec.Struct, frozen=True):
    """What a disruption simulation must leave to the running commands.

    ``pods`` still need capacity, and ``targets`` holds their planned ``node/NAME`` or
    ``machine/NAME``. ``sources`` are the nodes that they leave. ``replacements`` are nodes that
    accept no other pods, above all since they may yet be deleted with a cancelled command. They
    include partly drained nodes, whose room may never become free.
    """

    pods: tuple[Pod, ...] = ()
    targets: Mapping[Key, str] = {}
    sources: frozenset[str] = frozenset()
    replacements: frozenset[str] = frozenset()

    def get_nominations(self, state: ClusterState) -> dict[Key, str]:
        return _resolve_targets(state.view, state, self.targets)


def _has_hard_spread(pod: Pod) -> bool:
    return any(spread.is_hard for spread in pod.spec.topology_spread_constraints)


def _find_last_nodes_of_domains(view: View) -> dict[str, str]:
    """Return, by label key, a terminating node whose value no remaining node has.

    Hostnames are left out, since provisioning always assumes that there is an empty host.
    """
    domains = {
        label: node.name
        for claim in view.gone_node_claims()
        for node in view.nodes_by_provider_id(claim.provider_id)
        for label in node.metadata.labels.items()
    }
    remaining = view.present_nodes() if domains else []
    return {
        key: name
        for (key, value), name in domains.items()
        if key != names.HOSTNAME and all(n.metadata.labels.get(key) != value for n in remaining)
    }


def _resolve_targets(view: View, state: ClusterState, targets: Mapping[Key, str]) -> dict[Key, str]:
    """Return each pod's target by its name in ``state``, if it exists."""
    nodes = {node.name for node in state.nodes if node.is_node}
    starting = [node_claim.name for node_claim in state.in_flight]
    starting += [node.name for node in state.nodes if not node.is_node]
    by_node_claim = {to_node_claim_name(name): name for name in starting}
    resolved: dict[Key, str] = {}
    for key, target in targets.items():
        name = target.partition("/")[2]
        if target.startswith(NODE_CLAIM_PREFIX):
            if found := _get_node_name(view, name, nodes) or by_node_claim.get(name):
                resolved[key] = found
        elif name in nodes:
            resolved[key] = name
    return resolved


def find_pending_moves(view: View, commands: Sequence[Disruption]) -> PendingMoves:
    pods = {pod.key: pod for command in commands for pod in _list_unplaced_pods(view, command)}
    return PendingMoves(
        pods=tuple(pods[key] for key in sorted(pods)),
        targets={
            key: target
            for command in commands
            for target, moved in command.moves.items()
            for key in map(parse_key, moved)
            if key in pods
        },
        sources=frozenset(node.name for c in commands for node in view.nodes_in(c.name)),
        replacements=frozenset(
            name
            for command in commands
            if command.phase is DisruptionPhase.LAUNCHING
            for name in list_replacement_nodes(view, command)
        ).union(drain.node.name for command in commands for drain in command.partial_drains),
    )


def _list_unplaced_pods(view: View, command: Disruption) -> Iterator[Pod]:
    """Yield the pods that a command has yet to evict, and the evicted ones that have no node yet.

    A terminating pod stands in for its successor until its owner has created that. A pod that
    is planned for a NodeClaim that does not exist yet is left out, since it would take another
    command's capacity instead. Its own command is validated again before it evicts the pod.
    """
    sources = {node.name for node in view.nodes_in(command.name)}
    staying = {
        parse_key(name)
        for spec in _list_uncreated(view, command)
        for name in command.moves.get(f"{NODE_CLAIM_PREFIX}{spec.name}", ())
    }
    pods = (pod for name in sorted(sources) for pod in view.pods_on(name) if pod.key not in staying)
    # A released pod has a successor already, so its room would be reserved twice.
    for pod in (pod for pod in pods if not pod.is_released):
        if not (pod.is_daemon_or_static or pod.is_terminal or pod.is_deleting or pod.is_unmanaged):
            yield pod
    if sources:
        displaced = displaced_pods.list_to_evict(view, command.partial_drains)
        yield from (pod for pod in displaced if pod.key not in staying)
        sources.update(drain.node.name for drain in command.partial_drains)
    for owner in command.moved:
        owned = [pod for pod in view.pods_owned_by(owner.uid) if not pod.is_terminal]
        live = [pod for pod in owned if not pod.is_deleting]
        yield from (pod for pod in live if not (pod.node_name or pod.is_gated))
        evicted = [pod for pod in owned if pod.is_deleting and pod.node_name in sources]
        for pod in evicted[: max(owner.ready - len(live), 0)]:
            yield with_meta(pod, deletion_timestamp=None)


def _list_uncreated(view: View, command: Disruption) -> Iterator[ReplacementSpec]:
    for spec in command.replacements:
        if spec.name not in command.status.launched and view.node_claim(spec.name) is None:
            yield spec


def list_replacement_nodes(view: View, command: Disruption) -> list[str]:
    node_claims = filter(None, (view.node_claim(spec.name) for spec in command.replacements))
    return [node.name for m in node_claims for node in view.nodes_by_provider_id(m.provider_id)]


def _list_moves(view: View, command: Disruption) -> Iterator[tuple[Key, str]]:
    """Yield pods with their replacements. Pods on a deleted node count as displaced instead."""
    if command.phase not in {DisruptionPhase.LAUNCHING, DisruptionPhase.DELETING}:
        return
    sources = {
        ref.name
        for ref in (*command.nodes, *(drain.node for drain in command.partial_drains))
        if (node := view.node(ref.name)) and node.uid == ref.uid and not node.is_deleting
    }
    for replacement in command.replacements:
        for name in command.moves.get(f"{NODE_CLAIM_PREFIX}{replacement.name}", ()):
            pod = view.all(PODS).get(parse_key(name))
            if pod is None or pod.is_deleting or pod.is_terminal or pod.is_released:
                continue
            if pod.node_name in sources:
                yield pod.key, replacement.name


def _is_draining(view: View, command: Disruption, moment: Moment) -> bool:
    """Return whether the command is moving pods, or has only just finished.

    The extra time lets kube-scheduler retry pending pods, which the removal of a node may have
    unblocked.
    """
    if command.phase is DisruptionPhase.SUCCEEDED:
        return moment.is_recent(
            command.status.finished_at, view.settings.timing.unschedulable_timeout_s
        )
    return command.is_evicting and not command.stall


def is_blocked_by_pods(failures: Iterable[FilterFailure]) -> bool:
    return any(failure.constraint in INTER_POD_CONSTRAINTS for failure in failures)


def get_recorded_placements(view: View, command: Disruption) -> dict[Key, str]:
    """Return each pod's planned node from a command, where that node exists."""
    nodes, placements = {name for _, name in view.all(NODES)}, dict[Key, str]()
    for target, pods in command.moves.items():
        name = target.partition("/")[2]
        node = _get_node_name(view, name, nodes) if target.startswith(NODE_CLAIM_PREFIX) else name
        if node in nodes:
            placements |= dict.fromkeys(map(parse_key, pods), node)
    return placements


def _get_node_name(view: View, node_claim: str, nodes: Collection[str]) -> str:
    existing = view.node_claim(node_claim)
    node_claim_nodes = (
        view.nodes_by_provider_id(existing.provider_id) if existing is not None else ()
    )
    return next((node.name for node in node_claim_nodes if node.name in nodes), "")


def find_over_limits(
    view: View, node_names: Sequence[str], replacements: Sequence[ReplacementSpec | NewNodeClaim]
) -> dict[str, str]:
    """Return a message, by name, for each replacement that would now exceed a limit."""
    node_pools = (view.node_pool(replacement.node_pool) for replacement in replacements)
    if not any(node_pool is not None and node_pool.spec.limits for node_pool in node_pools):
        return {}
    messages: dict[str, str] = {}
    types = tuple(offerings.get_types_by_name(view).values())
    templates = build_cluster_state(view, types, without=node_names).templates
    leaving = {*node_names, *(node.name for node in view.all(NODES).values() if node.disruption)}
    for template in (pool_rules.apply_to_template(view, t, leaving) for t in templates):
        remaining = RemainingLimits(
            node_pool=template.node_pool,
            amounts=template.remaining,
            limits=template.limits,
            terms=template.terms,
        )
        if failures := remaining.check(_get_max_capacity(view, template, replacements)):
            messages |= {
                replacement.name: str(failures[0])
                for replacement in replacements
                if replacement.node_pool == template.node_pool
            }
    return messages


def _get_max_capacity(
    view: View, template: NodeClaimTemplate, replacements: Iterable[ReplacementSpec | NewNodeClaim]
) -> Resources:
    """Return the most that one NodePool's replacements can use of its limited resources."""
    types = template.resolved or offerings.get_types_by_name(view)
    total = resources.total(
        get_usage(
            resources.max_resources(*(types[n].capacity for n in spec.instance_types if n in types))
        )
        for spec in replacements
        if spec.node_pool == template.node_pool
    )
    return {name: total.get(name, 0) for name in template.remaining}
