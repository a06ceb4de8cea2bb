"""Static drift: compares a NodeClaim's recorded hashes with its NodePool and NodeClass.

Static fields are those whose every change counts as drift. At creation, a NodeClaim is annotated
with their hashes, and with their values so that a change can be named. Annotations that are missing
or have an older hash version are filled in from the current values, which is not drift.
Changes to nodes or instances are irrelevant here.

A NodeClaim that had drifted before its hashes were filled in stays drifted. An observer writes
nothing, so it compares with the spec that it first saw after its start.
"""

import msgspec

from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.karpenter.drift_fields import DriftReason
from unmoor.model.karpenter.hash import (
    VERSION,
    StaticFields,
    hash_fields,
    is_current,
    node_class_fields,
    node_pool_fields,
    serialize_fields,
)
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, NodeClaim
from unmoor.model.karpenter.node_class import NodeClass
from unmoor.model.karpenter.node_pool import AWS_CLASS_KINDS, NodePool
from unmoor.model.kinds import NODE_CLASSES
from unmoor.model.state.snapshot import View

UNSET_VALUE = "unset"


class StaticFieldRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """The static fields of the NodePool and the NodeClass as text, or None if unknown."""

    node_pool: dict[str, str] | None = msgspec.field(default=None, name="provisioner")
    template: dict[str, str] | None = None


def is_drift_enabled(settings: Settings, node_claim: NodeClaim) -> bool:
    """Return whether drift detection applies to the NodeClaim.

    The feature gate decides. If it is unset, drift covers the NodeClaims that unmoor launched and
    those of NodePools.
    """
    if settings.drift_enabled is not None:
        return settings.drift_enabled
    if node_claim.origin.defaults.always_detects_drift:
        return True  # v1 has no gate.
    return names.LAUNCH_ATTEMPT in node_claim.metadata.annotations and not node_claim.linked_to


def get_template_name(node_pool: NodePool) -> str:
    """Return the name of the NodePool's NodeClass, or ""."""
    ref = node_pool.node_class_ref
    return "" if ref is None or ref.kind not in AWS_CLASS_KINDS else ref.name


def get_node_class(view: View, node_pool: NodePool) -> NodeClass | None:
    """Return the NodePool's NodeClass, or None if it is not in the view."""
    name = get_template_name(node_pool)
    return view.get(NODE_CLASSES, name) if name else None


def build_hash_annotations(view: View, node_pool: NodePool) -> dict[str, str]:
    pool_fields = node_pool_fields(node_pool)
    template = get_node_class(view, node_pool)
    annotations = {node_pool.terms.pool_hash: hash_fields(pool_fields)}
    record = StaticFieldRecord(node_pool=serialize_fields(pool_fields))
    if template is not None:
        fields = node_class_fields(template)
        annotations[node_pool.terms.class_hash] = hash_fields(fields)
        record = msgspec.structs.replace(record, template=serialize_fields(fields))
    annotations[names.STATIC_FIELDS] = msgspec.json.encode(record, order="sorted").decode()
    return annotations


def get_missing_annotations(
    view: View, node_claim: NodeClaim, node_pool: NodePool
) -> dict[str, str]:
    """Return the hash annotations to add or update, or {} if the claim's are current.

    A NodeClaim that was already marked as drifted because of an older-version hash stays drifted.
    """
    existing, terms = node_claim.metadata.annotations, node_pool.terms
    reasons = {
        terms.pool_hash: DriftReason.NODE_POOL,
        terms.class_hash: DriftReason.NODE_CLASS,
    }
    missing = [key for key in reasons if not is_current(existing.get(key, ""))]
    if not missing:
        return {}  # The common case, which needs no hashing.
    desired = build_hash_annotations(view, node_pool)
    missing = [key for key in missing if key in desired]
    drifted = node_claim.condition(CLAIM_DRIFTED)
    reason = DriftReason.normalize(drifted.reason) if drifted and drifted.is_true else ""
    kept = {k: existing[k] for k in missing if existing.get(k) and reasons[k] == reason}
    if not missing:
        return {}
    backfilled = {key: desired[key] for key in missing if key not in kept}
    older = {key: f"{VERSION}was-{hash_}" for key, hash_ in kept.items()}
    record = _read_record(node_claim)
    current = msgspec.json.decode(desired[names.STATIC_FIELDS], type=StaticFieldRecord)
    if terms.pool_hash in backfilled:
        record = msgspec.structs.replace(record, node_pool=current.node_pool)
    if terms.class_hash in backfilled:
        record = msgspec.structs.replace(record, template=current.template)
    encoded = msgspec.json.encode(record, order="sorted").decode()
    inherited = find_inherited_drift(view, node_claim, node_pool)
    older |= {names.INHERITED_DRIFT: inherited} if inherited else {}
    return {**backfilled, **older, names.STATIC_FIELDS: encoded}


def find_inherited_drift(view: View, claim: NodeClaim, pool: NodePool) -> str:
    """Return the reason for which a NodeClaim had drifted before unmoor stamped it, or "".

    unmoor cannot reproduce Karpenter's hashes, so it can never clear such a drift.
    """
    annotations = claim.metadata.annotations
    if not pool.is_v1 or pool.terms.pool_hash in annotations:
        return annotations.get(names.INHERITED_DRIFT, "")
    if (drifted := claim.condition(CLAIM_DRIFTED)) is not None and drifted.is_true:
        return drifted.reason or CLAIM_DRIFTED
    for key, source, reason in (
        (names.KARPENTER_POOL_HASH, pool, DriftReason.NODE_POOL),
        (names.KARPENTER_CLASS_HASH, get_node_class(view, pool), DriftReason.NODE_CLASS),
    ):
        current, version = source.metadata.annotations if source else {}, f"{key}-version"
        is_comparable = key in annotations and key in current and version in current
        is_comparable = is_comparable and annotations.get(version) == current[version]
        if is_comparable and annotations[key] != current[key]:
            return reason.for_api(claim.api)
    return ""


def diff_node_pool(node_claim: NodeClaim, node_pool: NodePool) -> tuple[str, ...]:
    """Describe the NodePool's static fields that changed since the NodeClaim was created.

    Return () if either side has no hash of the current version.
    """
    if not is_current(node_pool.metadata.annotations.get(node_pool.terms.pool_hash, "")):
        return ()
    return _diff_fields(
        node_claim,
        node_pool.terms.pool_hash,
        _read_record(node_claim).node_pool,
        node_pool_fields(node_pool),
    )


def diff_template(node_claim: NodeClaim, template: NodeClass) -> tuple[str, ...]:
    return _diff_fields(
        node_claim,
        node_claim.terms.class_hash,
        _read_record(node_claim).template,
        node_class_fields(template),
    )


def _diff_fields(
    node_claim: NodeClaim, annotation: str, before: dict[str, str] | None, current: StaticFields
) -> tuple[str, ...]:
    recorded = node_claim.metadata.annotations.get(annotation, "")
    if not is_current(recorded) or recorded == hash_fields(current):
        return ()
    hash_change = (f"{annotation}: {recorded} -> {hash_fields(current)}",)
    if before is None:
        return hash_change
    after = serialize_fields(current)
    fields = sorted({*before, *after})
    changes = tuple(
        f"{name}: {before.get(name, UNSET_VALUE)} -> {after.get(name, UNSET_VALUE)}"
        for name in fields
        if before.get(name) != after.get(name)
    )
    return changes or hash_change


def _read_record(node_claim: NodeClaim) -> StaticFieldRecord:
    """Return the static field values in the NodeClaim's annotation.

    Users can edit it, so an invalid value gives an empty result rather than an error.
    """
    try:
        return msgspec.json.decode(
            node_claim.metadata.annotations.get(names.STATIC_FIELDS, "{}"), type=StaticFieldRecord
        )
    except msgspec.MsgspecError, RecursionError:
        return StaticFieldRecord()
