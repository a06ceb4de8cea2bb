"""Describes why a node is drained, for the owners of its pods."""

from unmoor.drain.evictions.move_records import MoveCause
from unmoor.drain.facts import voluntary_drain
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, PartialDrain
from unmoor.model.formatting import format_names, format_usd_per_h, parse_usd
from unmoor.model.karpenter.drift_fields import DriftReason
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, NodeClaim
from unmoor.model.requirement import Requirements
from unmoor.model.state.snapshot import View
from unmoor.policy.command_reasons import describe_condition
from unmoor.policy.drift.static import get_node_class
from unmoor.steps.verdict import Method

MANUAL = MoveCause(Method.DRAIN, "a user ran unmoor drain")


def describe_drain(view: View, node: Node) -> MoveCause:
    """Return why the controller drains the node."""
    command = voluntary_drain.get_command(view, node)
    name = command.name if command else ""
    claim = view.node_claim_for_node(node)
    if voluntary_drain.is_interrupted(view, node):
        notice = claim.metadata.annotations.get(names.INTERRUPTED) if claim else None
        text = f"the cloud interrupts the instance ({notice or 'spot warning'})"
        return MoveCause(Method.INTERRUPTION, text, name)
    if command is None or voluntary_drain.get_draining_command(view, node) is None:
        return MoveCause(Method.TERMINATION, "the node was deleted", name)
    spec = command.spec
    drift = _describe_drift(view, claim) if claim and spec.method == Method.DRIFT else ""
    return MoveCause(spec.method, drift or f"{spec.method}: {spec.trigger or spec.reason}", name)


def _describe_drift(view: View, claim: NodeClaim) -> str:
    """Karpenter's condition names only the kind of drift, so the images are looked up."""
    if (condition := claim.condition(CLAIM_DRIFTED)) is None:
        return ""
    cause = describe_condition(condition)
    old = claim.status.image_id
    is_unexplained = cause == DriftReason.IMAGE
    if is_unexplained and old and (new := _find_new_image(view, claim)) not in {"", old}:
        cause += f": image {old} -> {new}"
    return f"the node has drifted, {cause}" if cause else ""


def _find_new_image(view: View, claim: NodeClaim) -> str:
    """Return the first image of the node class that suits the claim's instance type, or ""."""
    pool = view.node_pool(claim.node_pool_name)
    node_class = get_node_class(view, pool) if pool else None
    images = (node_class.status.amis or ()) if node_class else ()
    labels = claim.metadata.labels
    return next((i.id for i in images if Requirements.from_api(i.requirements).allows(labels)), "")


def describe_partial_drain(command: Disruption, drain: PartialDrain) -> MoveCause:
    saving = None if command.has_excluded_nodes else parse_usd(command.spec.saving_per_hour)
    outcome = f", which saves {format_usd_per_h(saving)}" if saving else ""
    others = format_names(drain.room_for) if drain.room_for else "other pods"
    removed = format_names([node.name for node in command.nodes])
    text = f"to make room for {others}, so that {removed} can be removed{outcome}"
    return MoveCause(command.spec.method, text, command.name)
