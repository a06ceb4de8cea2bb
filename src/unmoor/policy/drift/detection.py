"""Detects whether a NodeClaim has drifted, and how.

The NodePool's static (hashed) fields are compared first, then its requirements, then the
instance's image, security groups and subnet, then the static fields of the NodeClass. All
differences are reported, and the first sets the reason. Sometimes a check cannot be made: the cloud
does not respond, a selector matches nothing, or the NodeClass is missing. The result is then
unknown rather than drift, and an existing Drifted condition with that reason is kept.

Cloud list calls are eventually consistent. A difference in image, security groups or subnet
therefore counts only if two consecutive lookups of the template's selectors show it, and the second
is newer than the launch. After a restart or an edit, the template's status serves as the first
lookup.
"""

from collections.abc import Iterator, Mapping

import msgspec

from unmoor.model import names
from unmoor.model.cloudprovider.types import CloudInstance
from unmoor.model.core.node import Node
from unmoor.model.karpenter.discovery import (
    Selection,
    SelectorTerms,
    get_selectors,
    selection_from_status,
)
from unmoor.model.karpenter.drift_fields import DriftReason
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED, NodeClaim
from unmoor.model.karpenter.node_class import NodeClass, validate
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.requirement import Requirements
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.static import (
    diff_node_pool,
    diff_template,
    get_node_class,
    get_template_name,
)

CLOUD_REASONS = (DriftReason.IMAGE, DriftReason.SECURITY_GROUPS, DriftReason.SUBNET)
TEMPLATE_REASONS = (*CLOUD_REASONS, DriftReason.NODE_CLASS)
"""Drift reasons that depend on the node template, including those that need the cloud."""
UNCONFIRMED = "the next refresh of the selectors must confirm the difference"


class DriftDifference(msgspec.Struct, frozen=True):
    """One drifted property. ``description`` gives the old and the new value."""

    reason: DriftReason
    description: str


class DriftResult(msgspec.Struct, frozen=True):
    """The differences found, in the order of the checks. ``unknown`` says why other checks could
    not be made.
    """

    differences: tuple[DriftDifference, ...] = ()
    unknown: Mapping[DriftReason, str] = {}

    @property
    def message(self) -> str:
        return "; ".join(difference.description for difference in self.differences)

    @property
    def awaits_confirmation(self) -> bool:
        """Whether a difference was seen that a second cloud lookup must still confirm."""
        return UNCONFIRMED in self.unknown.values()

    def is_undetermined(self, reason: str) -> bool:
        """Return whether an earlier drift with this reason can be neither confirmed nor cleared."""
        return reason in self.unknown or (bool(self.unknown) and reason not in set(DriftReason))


def detect_drift(view: View, node_claim: NodeClaim, node_pool: NodePool) -> DriftResult:
    """Compare a NodeClaim with what its NodePool would launch now."""
    diffs = [
        DriftDifference(DriftReason.NODE_POOL, change)
        for change in diff_node_pool(node_claim, node_pool)
    ]
    nodes = view.nodes_by_provider_id(node_claim.provider_id)
    diffs += compare_requirements(node_claim, nodes[0] if len(nodes) == 1 else None, node_pool)
    name, template = (get_template_name(node_pool), get_node_class(view, node_pool))
    if template is None:
        message = f"{node_pool.terms.class_noun} {name} does not exist"
        return DriftResult(tuple(diffs), dict.fromkeys(TEMPLATE_REASONS, message) if name else {})
    if validate(template):
        message = f"{node_pool.terms.class_noun} {template.name} is invalid"
        return DriftResult(tuple(diffs), dict.fromkeys(TEMPLATE_REASONS, message))
    dynamic, unknown = _detect_cloud_drift(view, node_claim, template)
    diffs += dynamic
    static = diff_template(node_claim, template)
    diffs += [DriftDifference(DriftReason.NODE_CLASS, change) for change in static]
    return DriftResult(tuple(diffs), unknown)


def needs_instance_lookup(view: View, node_claim: NodeClaim, node_pool: NodePool) -> bool:
    return bool(node_claim.provider_id) and get_node_class(view, node_pool) is not None


def is_selection_pending(view: View, node_pool: NodePool) -> bool:
    template = get_node_class(view, node_pool)
    if template is None:
        return False
    return view.observation(QueryKind.SELECTION, get_selectors(template).subject) is None


def compare_requirements(
    node_claim: NodeClaim, node: Node | None, node_pool: NodePool
) -> Iterator[DriftDifference]:
    """Yield the NodePool's requirements that the NodeClaim's or Node's labels violate.

    Only explicit requirements are checked, so implicit defaults never cause drift.
    """
    sources = [(f"{node_claim.display_name}", node_claim.metadata.labels)]
    if node is not None and node.is_initialized:
        sources.append((f"node {node.name}", node.metadata.labels))
    for req in Requirements.from_api(node_pool.spec.template.spec.requirements):
        for subject, labels in sources:
            value = _get_label(labels, req.key)
            if req.allows(value):
                continue
            actual = "does not have it" if value is None else f"has {value}"
            yield DriftDifference(DriftReason.REQUIREMENTS, f"{req}, and {subject} {actual}")
            break


def _get_label(labels: dict[str, str], key: str) -> str | None:
    """Look up a label by its name or a deprecated alias."""
    if key in labels:
        return labels[key]
    aliased = (
        value for name, value in sorted(labels.items()) if names.normalize_label(name) == key
    )
    return next(aliased, None)


# Drift that only the cloud can reveal.


def _detect_cloud_drift(
    view: View, node_claim: NodeClaim, template: NodeClass
) -> tuple[list[DriftDifference], dict[DriftReason, str]]:
    selectors = get_selectors(template)
    resolved = view.observation(QueryKind.SELECTION, selectors.subject)
    observation = view.instance(node_claim.provider_id)
    instance = None if observation is None else observation.result
    if instance is None:
        return [], dict.fromkeys(CLOUD_REASONS, "the instance has not been described yet")
    if resolved is None or resolved.result is None:
        noun = node_claim.terms.class_noun
        message = f"the selectors of {noun} {template.name} have not been resolved yet"
        return [], dict.fromkeys(CLOUD_REASONS, message)
    results = _compare(node_claim, instance, selectors, resolved.result)
    differing = [
        reason for reason, result in results.items() if isinstance(result, DriftDifference)
    ]
    # One wrong answer from the cloud would otherwise drift every node of the class. A difference
    # counts only if the previous result shows it too, and the current one is not older than the
    # node.
    if differing:
        before = _compare(
            node_claim,
            instance,
            selectors,
            resolved.previous or selection_from_status(template) or resolved.result,
        )
        launched = node_claim.condition(CLAIM_LAUNCHED)
        launched_at = None if launched is None else launched.last_transition_time
        predates_launch = launched_at is not None and resolved.at.wall < launched_at
        for reason in differing:
            if predates_launch or not isinstance(before[reason], DriftDifference):
                results[reason] = UNCONFIRMED
    differences = [result for result in results.values() if isinstance(result, DriftDifference)]
    return differences, {
        reason: message for reason, message in results.items() if isinstance(message, str)
    }


def _compare(
    node_claim: NodeClaim, instance: CloudInstance, selectors: SelectorTerms, selection: Selection
) -> dict[DriftReason, DriftDifference | str | None]:
    """Return, by reason, the difference, or why it is unknown, or None for a match."""
    if selectors.is_launch_template:
        return {DriftReason.SUBNET: _compare_subnet(instance, selection)}
    return {
        DriftReason.IMAGE: _compare_image(node_claim, instance, selection),
        DriftReason.SECURITY_GROUPS: _compare_security_groups(instance, selection),
        DriftReason.SUBNET: _compare_subnet(instance, selection),
    }


def _compare_image(
    node_claim: NodeClaim, instance: CloudInstance, selection: Selection
) -> DriftDifference | str | None:
    """Compare with the image that a launch would use: the first whose requirements match.

    A launch sees the instance type's labels, which differ slightly from the NodeClaim's. If that
    could change the choice, the current image is accepted, since a replacement would get it again.
    """
    labels = node_claim.metadata.labels | instance.labels
    newest: dict[str, tuple[str, Requirements]] = {}
    for image in selection.images:
        requirements = Requirements.from_api(image.requirements)
        newest.setdefault(str(requirements), (image.id, requirements))
    for image_id, requirements in newest.values():
        unmet = [term.key for term in requirements if not term.allows(labels.get(term.key))]
        if image_id == instance.image and unmet and not labels.keys() & unmet:
            return f"the node lacks the label {unmet[0]}, which its image requires"
    ids = []
    for image_id, requirements in newest.values():
        if requirements.allows(labels):
            ids.append(image_id)
            if all(_is_type_label(term.key) for term in requirements):
                break
    if not ids:
        return "no compatible image was found"
    if not instance.image or instance.image in ids:
        return None
    return DriftDifference(DriftReason.IMAGE, f"image {instance.image} -> {' or '.join(ids)}")


def _is_type_label(key: str) -> bool:
    return key in {names.ARCH, names.INSTANCE_TYPE} or key.startswith(names.INSTANCE_LABEL_PREFIX)


def _compare_security_groups(
    instance: CloudInstance, selection: Selection
) -> DriftDifference | str | None:
    ids = sorted(group.id for group in selection.security_groups)
    if not ids:
        return "no security group was found"
    actual = sorted(instance.security_groups)
    if not actual or actual == ids:
        return None
    return DriftDifference(
        DriftReason.SECURITY_GROUPS, f"security groups {', '.join(actual)} -> {', '.join(ids)}"
    )


def _compare_subnet(instance: CloudInstance, selection: Selection) -> DriftDifference | str | None:
    ids = sorted(subnet.id for subnet in selection.subnets)
    if not ids:
        return "no subnet was found"
    if not instance.subnet or instance.subnet in ids:
        return None
    return DriftDifference(
        DriftReason.SUBNET, f"subnet {instance.subnet} -> one of {', '.join(ids)}"
    )
