"""The rules that differ between running alone and running beside Karpenter.

Decision code asks the :class:`Mode` and never tests which one it is. The writes that differ, which
launch, mark and delete nodes, are in ``lifecycle/disruption/drivers.py``.
"""

from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.node_claim import CLAIM_INITIALIZED, NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import Moment
from unmoor.model.state import managed_by
from unmoor.model.state.snapshot import OperatorIdentity, View


class Mode:
    """The rules of standalone mode, which the other modes override.

    unmoor provisions and terminates the nodes that are annotated for this cluster.
    """

    name = "standalone"
    """The value of ``--mode`` that selects these rules."""
    needs_karpenter = False
    """Whether unmoor acts only on adopted pools, and only while Karpenter runs."""
    launches_instances = True
    """Whether unmoor reads node classes, launches instances and enforces a pool's limits itself."""
    drains_deleted_nodes = True
    """Whether unmoor, and not Karpenter, drains a node whose NodeClaim is deleted."""
    writes_conditions = True
    """Whether the Empty, Expired and Drifted conditions of a NodeClaim are unmoor's own."""
    karpenter_marks_drift = False
    """Whether the Drifted conditions are Karpenter's, which do not say what has changed."""
    karpenter_launches = False
    """Whether Karpenter launches replacements, so that it may choose a type unknown to unmoor."""
    provisioner_avoids_soft_taints = False
    """Whether nodes are launched by Karpenter, which takes a soft taint for a hard one."""
    limits_count_old_nodes = False
    """Whether a replacement must fit its pool's limits while the nodes that it replaces exist."""
    has_own_deadlines = True
    """Whether ``unmoor.drainDeadline`` and a node's deadline annotation limit its drain."""
    expires_before_karpenter = False
    """Whether Karpenter deletes a node at ``expireAfter``, so that unmoor must be earlier."""
    karpenter_reads_status_checks = False
    """Whether Karpenter may delete a node that fails a status check, before any repair is due."""
    provisions_claims = True
    """Whether a pending pod with a resource claim gets a node. Karpenter ignores it by default."""
    drain_taints: tuple[Taint, ...] = (taint.CORDON,)
    """The taints that a node has while a command drains it."""

    def manages_claim(self, claim: NodeClaim, identity: OperatorIdentity) -> bool:
        return managed_by.is_own_claim(claim, identity)

    def manages_node(self, view: View, node: Node) -> bool:
        return managed_by.is_own_node(view, node)

    def explain_unmanaged_node(self, view: View, node: Node) -> str:
        return managed_by.explain_foreign_node(view, node)

    def is_marked(self, node: Node) -> bool:
        """Return whether the node has what a command sets to keep new pods away."""
        return node.spec.unschedulable

    def is_being_removed(self, view: View, node: Node) -> bool:
        """Return whether the node's removal has begun and cannot be cancelled."""
        return node.is_deleting

    def is_disrupted_by_another(self, view: View, node: Node) -> bool:
        """Return whether another controller has chosen the node for removal, or is draining it."""
        return False

    def may_be_nominated(self, view: View, claim: NodeClaim, moment: Moment) -> bool:
        """Return whether pending pods may be nominated to the node where unmoor cannot see it."""
        return False

    def get_template_read_at(self, view: View, pool: NodePool) -> float | None:
        """Return the monotonic time by which the pool's hash covers its last edit, if that lags."""
        return None


class BesideMode(Mode):
    """Karpenter provisions and terminates nodes, and unmoor disrupts those of adopted pools.

    Every claim of a NodePool is managed, except those of a standalone unmoor.
    """

    name = "beside"
    needs_karpenter = True
    launches_instances = False
    drains_deleted_nodes = False
    writes_conditions = False
    karpenter_marks_drift = True
    karpenter_launches = True
    provisioner_avoids_soft_taints = True
    limits_count_old_nodes = True
    has_own_deadlines = False
    expires_before_karpenter = True
    provisions_claims = False
    karpenter_reads_status_checks = True
    drain_taints: tuple[Taint, ...] = (taint.DISRUPTED, taint.DRAIN_SIGNAL)

    def manages_claim(self, claim: NodeClaim, identity: OperatorIdentity) -> bool:
        return bool(claim.node_pool_name) and not claim.managed_by

    def manages_node(self, view: View, node: Node) -> bool:
        claims = view.node_claims_by_provider_id(node.provider_id)
        return bool(claims) and all(self.manages_claim(claim, view.identity) for claim in claims)

    def explain_unmanaged_node(self, view: View, node: Node) -> str:
        return f"node {node.name} has no NodeClaim that belongs to a NodePool of Karpenter's"

    def is_marked(self, node: Node) -> bool:
        was_uncordoned = node.has_switchover_claim and not node.spec.unschedulable
        return node.has_disrupted_taint and not was_uncordoned

    def is_being_removed(self, view: View, node: Node) -> bool:
        claims = view.node_claims_by_provider_id(node.provider_id)
        return node.is_deleting or any(claim.is_deleting for claim in claims)

    def is_disrupted_by_another(self, view: View, node: Node) -> bool:
        return node.has_taint(names.KARPENTER_DISRUPTED) or self.is_being_removed(view, node)

    def may_be_nominated(self, view: View, claim: NodeClaim, moment: Moment) -> bool:
        ttl_s = view.settings.timing.karpenter_nomination_ttl_s
        return moment.is_recent(claim.since(CLAIM_INITIALIZED), ttl_s)

    def get_template_read_at(self, view: View, pool: NodePool) -> float | None:
        delay_s = view.settings.timing.node_pool_hash_delay_s
        return None if pool.written is None else pool.written.seen_at + delay_s


class BesideReportMode(Mode):
    """A report on a cluster that Karpenter manages, before or after an adoption.

    It covers every pool, as if unmoor ran alone, but its commands would run beside Karpenter.
    """

    name = BesideMode.name
    karpenter_marks_drift = BesideMode.karpenter_marks_drift
    karpenter_launches = BesideMode.karpenter_launches
    provisioner_avoids_soft_taints = BesideMode.provisioner_avoids_soft_taints
    limits_count_old_nodes = BesideMode.limits_count_old_nodes
    has_own_deadlines = BesideMode.has_own_deadlines
    expires_before_karpenter = BesideMode.expires_before_karpenter
    provisions_claims = BesideMode.provisions_claims
    karpenter_reads_status_checks = BesideMode.karpenter_reads_status_checks
    drain_taints: tuple[Taint, ...] = BesideMode.drain_taints

    def is_marked(self, node: Node) -> bool:
        return node.is_cordoned


STANDALONE = Mode()
BESIDE = BesideMode()
BESIDE_REPORT = BesideReportMode()


def get_mode(identity: OperatorIdentity) -> Mode:
    if identity.is_beside:
        return BESIDE
    return BESIDE_REPORT if identity.reports_beside else STANDALONE
