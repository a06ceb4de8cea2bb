"""Who launches, marks and deletes the nodes of a command: unmoor alone, or unmoor and Karpenter.

The orchestrator runs every command through a :class:`NodeDriver`. The rules that differ between the
modes are in ``model/state/modes.py``.
"""

from collections.abc import Sequence
from typing import Any, Protocol

from unmoor.engine import node_classes
from unmoor.lifecycle import live_reads
from unmoor.lifecycle.disruption import capacity, claims, events, launch_checks, record
from unmoor.lifecycle.provisioning import node_claim_template
from unmoor.lifecycle.provisioning.node_claim_template import NodeClaimPurpose
from unmoor.lifecycle.termination import announcement
from unmoor.model import names
from unmoor.model.core.meta import Object
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, ReplacementSpec
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import Moment
from unmoor.model.state import modes
from unmoor.model.state.observations import Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.holds import held_drains
from unmoor.policy.provisioning import limits, reservations
from unmoor.steps.effects import (
    AnyEffect,
    MetricSample,
    Patch,
    cordon,
    delete_node,
    patch_metadata,
    taint_disrupted,
)
from unmoor.steps.step import Step, join


class NodeDriver(Protocol):
    """Each ``check_`` method returns the reason why the command cannot go on, if there is one."""

    def drains_before_deleting(
        self, view: View, command: Disruption, node: Node, moment: Moment
    ) -> bool:
        """Return whether pods are evicted before the deletion, so the drain can be cancelled."""

    def mark(self, node: Node, command: Disruption, cause: str) -> Patch:
        """Keep new pods off the node, and set the disruption annotation in the same patch."""

    def find_over_limits(
        self, view: View, command: Disruption, pending: Sequence[ReplacementSpec]
    ) -> dict[str, str]:
        """Return a message, by name, for each replacement that exceeds its pool's limits."""

    def check_creatable(
        self, view: View, command: Disruption, spec: ReplacementSpec, pool: NodePool
    ) -> str: ...

    def launch(
        self,
        view: View,
        command: Disruption,
        pending: Sequence[ReplacementSpec],
        purpose: NodeClaimPurpose,
        moment: Moment,
    ) -> Step[Any]:
        """Create the NodeClaims of these replacements."""

    def check_launch(
        self, view: View, command: Disruption, claim: NodeClaim, moment: Moment
    ) -> str: ...

    def find_capacity_error(self, view: View, uid: str, claim: NodeClaim | None) -> Problem | None:
        """Return the capacity error of a failed replacement, given its last known state.

        The error lists the offerings that have yet to be marked as unavailable.
        """

    def blocks_provisioning(self, claim: NodeClaim) -> bool:
        """Return whether no node is launched for pending pods while the claim exists."""

    def delete(
        self, view: View, command: Disruption, node: Node, moment: Moment
    ) -> tuple[AnyEffect, ...]:
        """Return the effects that start the node's removal in the phase Deleting."""

    def get_deleted_object(self, view: View, node: Node) -> Object | None:
        """Return the object whose deletion removes the node."""


class StandaloneDriver(NodeDriver):
    """Cordons a node and then deletes it. The termination controller drains it.

    A deletion cannot be undone, so it waits for the surges and the last replicas on the node.
    """

    def drains_before_deleting(
        self, view: View, command: Disruption, node: Node, moment: Moment
    ) -> bool:
        return held_drains.delays_deletion(view, command, node, moment)

    def mark(self, node: Node, command: Disruption, cause: str) -> Patch:
        return cordon(node, disruption=command.name, cause=cause)

    def find_over_limits(
        self, view: View, command: Disruption, pending: Sequence[ReplacementSpec]
    ) -> dict[str, str]:
        return reservations.find_over_limits(view, [node.name for node in command.nodes], pending)

    def check_creatable(
        self, view: View, command: Disruption, spec: ReplacementSpec, pool: NodePool
    ) -> str:
        return ""

    def launch(
        self,
        view: View,
        command: Disruption,
        pending: Sequence[ReplacementSpec],
        purpose: NodeClaimPurpose,
        moment: Moment,
    ) -> Step[Any]:
        effects: list[AnyEffect] = []
        for spec in pending:
            pool, planned = view.node_pool(spec.node_pool), record.to_new_node_claim(command, spec)
            assert pool is not None, spec.node_pool
            types = node_classes.resolve_for_pool(view, spec.node_pool)
            effects.append(
                node_claim_template.create(view, pool, planned, spec.name, types, purpose)
            )
        return Step(effects=tuple(effects))

    def check_launch(
        self, view: View, command: Disruption, claim: NodeClaim, moment: Moment
    ) -> str:
        return ""

    def find_capacity_error(self, view: View, uid: str, claim: NodeClaim | None) -> Problem | None:
        for token, launch in view.observations(QueryKind.LAUNCH):
            problem = launch.problem if token.rpartition("-")[0] == uid else None
            if problem is not None and problem.kind is ProblemKind.INSUFFICIENT_CAPACITY:
                return Problem(problem.kind, problem.message)  # The launch marked its offerings.
        return None

    def blocks_provisioning(self, claim: NodeClaim) -> bool:
        return False

    def delete(
        self, view: View, command: Disruption, node: Node, moment: Moment
    ) -> tuple[AnyEffect, ...]:
        if held_drains.delays_deletion(view, command, node, moment):
            return announcement.begin_drain(view, command, node)
        needs_floors = held_drains.needs_floors_after_deletion(view, command, node, moment)
        if needs_floors and node.metadata.annotations.get(names.DELETED_BY) != command.name:
            cause = f"{command.name}: keeping the floors of its workloads after its deletion"
            return (
                patch_metadata(node, annotations={names.DELETED_BY: command.name}, cause=cause),
            )
        labels = {"reason": command.action, "provisioner": node.node_pool_name}
        count = (MetricSample("machines_terminated", labels),)
        cause = f"{command.name}: {command.spec.reason}"
        recorded = next(recorded for recorded in command.spec.nodes if recorded.name == node.name)
        return (
            delete_node(node, view.identity.cluster, cause=cause, metrics=count),
            *events.terminating_events(view, node, recorded, command),
        )

    def get_deleted_object(self, view: View, node: Node) -> Object | None:
        return node


class BesideDriver(NodeDriver):
    """Taints a node, and has Karpenter launch its replacements and terminate it.

    ``beside/drain.py`` drains each node and then deletes its NodeClaim.
    """

    def drains_before_deleting(
        self, view: View, command: Disruption, node: Node, moment: Moment
    ) -> bool:
        return True

    def mark(self, node: Node, command: Disruption, cause: str) -> Patch:
        return taint_disrupted(node, command.name, cause=cause)

    def find_over_limits(
        self, view: View, command: Disruption, pending: Sequence[ReplacementSpec]
    ) -> dict[str, str]:
        return limits.find_over_limits(view, pending)

    def check_creatable(
        self, view: View, command: Disruption, spec: ReplacementSpec, pool: NodePool
    ) -> str:
        return claims.check_creatable(view, command, spec, pool)

    def launch(
        self,
        view: View,
        command: Disruption,
        pending: Sequence[ReplacementSpec],
        purpose: NodeClaimPurpose,
        moment: Moment,
    ) -> Step[Any]:
        # After a restart, nothing else has asked for the instance types yet.
        queries = Step[Any](effects=live_reads.cloud_queries_due(view, moment))
        return join(queries, claims.create(view, command, pending, purpose, moment))

    def check_launch(
        self, view: View, command: Disruption, claim: NodeClaim, moment: Moment
    ) -> str:
        return launch_checks.check(view, command, claim, moment)

    def find_capacity_error(self, view: View, uid: str, claim: NodeClaim | None) -> Problem | None:
        return capacity.find_error(view, claim) if claim else None

    def blocks_provisioning(self, claim: NodeClaim) -> bool:
        return not claim.provider_id

    def delete(
        self, view: View, command: Disruption, node: Node, moment: Moment
    ) -> tuple[AnyEffect, ...]:
        return ()

    def get_deleted_object(self, view: View, node: Node) -> Object | None:
        return view.node_claim_for_node(node)


def get_driver(view: View) -> NodeDriver:
    return BesideDriver() if modes.get_mode(view.identity) is modes.BESIDE else StandaloneDriver()
