"""Finds changes to a pool's template that the ``Drifted`` conditions do not show yet.

After an edit, a controller first updates the status and the hash of the pool or its node class, and
only then marks the NodeClaims. Until then, a pool without drifted nodes may still have old ones.
"""

import re
from collections.abc import Iterator

from unmoor.model import names
from unmoor.model.core.meta import Object, find_condition
from unmoor.model.karpenter.node_claim import READY, NodeClaim
from unmoor.model.karpenter.node_class import NodeClass
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.drift.detection import compare_requirements, detect_drift
from unmoor.policy.drift.static import get_node_class, is_drift_enabled

MIN_CONFIRMATION_S = 10.0
_VERSION = re.compile(r"v?([0-9]{1,4})\.([0-9]{1,4})\b")


def is_marked_by_karpenter(view: View) -> bool:
    return get_mode(view.identity).karpenter_marks_drift


def find_unread_changes(view: View, pool: NodePool) -> Iterator[str]:
    """Yield the reasons why the pool's nodes cannot be compared with its template yet.

    A node class that is not ready counts, since a selector that matches nothing drifts no node.
    """
    reader = "Karpenter" if is_marked_by_karpenter(view) else "the controller"
    sources: list[tuple[str, NodePool | NodeClass]] = [(pool.display_ref, pool)]
    if node_class := get_node_class(view, pool):
        sources.append((node_class.subject, node_class))
    for subject, source in sources:
        if (ready := find_condition(source.status.conditions, READY)) is None:
            continue
        generation = source.metadata.generation
        if 0 < ready.observed_generation < generation:
            yield (
                f"{reader} has not read the latest edit of {subject}: its generation is "
                f"{generation}, and its status is for generation {ready.observed_generation}"
            )
        elif not ready.is_true:
            yield f"{subject} is not Ready: {truncate_text(ready.message or ready.reason)}"


def check_image(view: View, pool: NodePool, image: str) -> str:
    """Return why new nodes of the pool would not get this image, or ""."""
    if (node_class := get_node_class(view, pool)) is None:
        return f"{pool.display_ref} has no node class that lists its images"
    selected = sorted({found.id for found in node_class.status.amis or ()})
    if image in selected:
        return ""
    return (
        f"{node_class.subject} does not select the image {truncate_text(image)} yet, but "
        f"{', '.join(selected) or 'none'}"
    )


def check_version(view: View, pool: NodePool, server_version: str) -> str:
    """Return why an upgrade of the control plane has yet to drift the pool's nodes, or "".

    An alias selects the image for the cluster's version, which is read only every few minutes.
    """
    node_class, server = get_node_class(view, pool), _parse_minor(server_version)
    if node_class is None or not node_class.spec.alias or server is None:
        return ""
    behind = sorted(
        (version, node.name)
        for claim in view.node_claims_launched_by(pool.name)
        if not claim.is_deleting
        for node in view.nodes_by_provider_id(claim.provider_id)
        if (version := _parse_minor(node.status.node_info.kubelet_version)) and version < server
    )
    if not behind:
        return ""
    (major, minor), name = behind[0]
    return (
        f"node {name} runs Kubernetes {major}.{minor} and the API server {server[0]}.{server[1]}, "
        f"so the alias {truncate_text(node_class.spec.alias)} of {node_class.subject} is about to "
        "select another image; if this lasts, check that the alias exists for the new version"
    )


def _parse_minor(version: str) -> tuple[int, int] | None:
    match = _VERSION.match(version)
    return (int(match[1]), int(match[2])) if match else None


def describe_changing_selector(view: View, pool: NodePool) -> str:
    """Return a warning if the pool's image can change without an edit or an upgrade, or ""."""
    if (node_class := get_node_class(view, pool)) is None:
        return ""
    for term in node_class.spec.ami_selector_terms:
        if term.alias.endswith("@latest"):
            selector, delay = f"the alias {truncate_text(term.alias)}", "up to a day"
        elif term.ssm_parameter:
            selector, delay = "an SSM parameter", "several minutes"
        elif not term.id and (term.tags or "*" in term.name or "?" in term.name):
            selector, delay = "tags or a name pattern", "several minutes"
        else:
            continue
        return (
            f"{node_class.subject} selects its image by {selector}, so a new image can take "
            f"{delay} to show as drift: pass --image to wait for a particular one"
        )
    return ""


def describe_unmarked_drift(view: View, claim: NodeClaim, pool: NodePool) -> str:
    """Return a difference for which the NodeClaim is about to be marked as drifted, or ""."""
    return next(_find_differences(view, claim, pool), "")


def _find_differences(view: View, claim: NodeClaim, pool: NodePool) -> Iterator[str]:
    is_karpenters = is_marked_by_karpenter(view)
    if not (is_karpenters or is_drift_enabled(view.settings, claim)):
        return
    node_class = get_node_class(view, pool)
    if has_other_hash(claim, pool, names.KARPENTER_POOL_HASH):
        yield f"it was launched from an earlier template of {pool.display_ref}"
    if node_class and has_other_hash(claim, node_class, names.KARPENTER_CLASS_HASH):
        yield f"it was launched from an earlier spec of {node_class.subject}"
    if not claim.is_launched:  # It lacks the labels that the requirements name.
        return
    images = {image.id for image in (node_class.status.amis if node_class else None) or ()}
    # In the anonymized dumps of earlier releases, a claim's image has a pseudonym of another form.
    if images and claim.status.image_id.startswith("ami-") and claim.status.image_id not in images:
        yield f"its image {claim.status.image_id} is no longer selected"
    differences = (
        compare_requirements(claim, None, pool.as_written)
        if is_karpenters
        else detect_drift(view, claim, pool.as_written).differences
    )
    yield from (difference.description for difference in differences)


def has_other_hash(claim: NodeClaim, source: Object, key: str) -> bool:
    """Karpenter compares two hashes only if both exist and have the same version."""
    (old, old_version), (new, new_version) = (
        (obj.metadata.annotations.get(key), obj.metadata.annotations.get(f"{key}-version"))
        for obj in (claim, source)
    )
    return bool(old and new and old_version) and old_version == new_version and old != new


def get_confirmation_s(view: View, pool: NodePool) -> float:
    """Return how long a template must stay the same before its drift is certain to be visible.

    No object shows that Karpenter's hash is out of date, or which subnet and security groups an
    instance has. A standalone unmoor compares those only after two fresh results of the selectors.
    """
    timing = view.settings.timing
    if is_marked_by_karpenter(view) or get_node_class(view, pool) is None:
        return max(MIN_CONFIRMATION_S, timing.node_pool_hash_delay_s)
    refreshes_s = 2 * timing.node_template_refresh_interval_s
    return timing.discovery_ttl_s + refreshes_s + timing.pending_pod_retry_interval_s
