"""The closed set of side effects that a controller may request.

A step returns effects; only the interpreter in ``runtime`` executes them. The effects of one step
are unordered and independent, and any subset may fail. Each is safe to repeat, through a UID
precondition, a resourceVersion, a deterministic name or a launch token.

Objects are only written with JSON merge patches or through a subresource.
"""

from collections.abc import Iterable, Mapping
from datetime import datetime
from itertools import islice
from typing import Any

import msgspec

from unmoor.model import names
from unmoor.model.cloudprovider.interruption import Interruption
from unmoor.model.cloudprovider.types import LaunchRequest
from unmoor.model.core import taint
from unmoor.model.core.meta import Condition, Key, Object, OwnerReference, Ref
from unmoor.model.core.node import Node
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.kinds import KINDS, object_ref
from unmoor.model.move_record import MoveRecord
from unmoor.model.state.observations import QueryKind
from unmoor.steps.verdict import Verdict, name_row


class MetricSample(msgspec.Struct, frozen=True):
    """A metric sample. On an effect, it is recorded when the effect succeeds.

    ``name`` omits the ``karpenter_`` prefix. A ``value`` of None deletes the gauge series that have
    all of these labels.
    """

    name: str
    labels: dict[str, str] = {}
    value: float | None = 1.0


# Logs name an effect by its msgspec tag, which defaults to the class name.
class Effect(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Base class. ``cause`` is a short clause for logs; ``metrics`` are recorded on success."""

    cause: str = msgspec.field(default="", name="why")
    metrics: tuple[MetricSample, ...] = msgspec.field(default=(), name="facts")


class Patch(Effect, frozen=True, kw_only=True):
    """Merge ``body`` into an object, with the UID in ``ref`` as a precondition.

    ``resource_version`` is set where the patch could overwrite another writer. After ``expires_at``
    (monotonic) the patch is not sent, and is cancelled if in flight. With ``dry_run``, nothing is
    written, and the view stores the result under that kind and the object's UID.
    """

    ref: Ref
    body: dict[str, Any]
    resource_version: str = ""
    subresource: str = ""
    expires_at: float | None = None
    dry_run: QueryKind | None = None

    @property
    def excludes_from_load_balancers(self) -> bool:
        labels = self.body.get("metadata", {}).get("labels") or {}
        return bool(labels.get(names.EXCLUDE_FROM_LOAD_BALANCERS))

    @property
    def releases_pod(self) -> bool:
        labels = self.body.get("metadata", {}).get("labels") or {}
        return self.dry_run is None and bool(labels.get(names.SURGING))


class Create(Effect, frozen=True, kw_only=True):
    """Create an object under a deterministic name; AlreadyExists counts as success.

    If the create is rejected, the view stores the error under ``owner``.
    """

    ref: Ref
    body: dict[str, Any]
    owner: Ref | None = None


class Delete(Effect, frozen=True, kw_only=True):
    """Delete an object. A ``grace_s`` of None keeps the pod's own grace period.

    ``resource_version`` is set where a concurrent update should prevent the deletion. Patches of
    the objects that it ``precedes`` wait while it is in flight, so that they cannot overtake it.
    ``moves`` are recorded if it succeeds.
    """

    ref: Ref
    resource_version: str = ""
    grace_s: int | None = None
    precedes: tuple[Ref, ...] = ()
    moves: tuple[MoveRecord, ...] = ()


class Evict(Effect, frozen=True, kw_only=True):
    """Evict a pod through the Eviction API, which enforces PDBs. The UID is a precondition.

    With ``bypasses_pdbs``, the pod is deleted instead. A ``grace_s`` of None keeps its own.
    """

    ref: Ref
    moves: tuple[MoveRecord, ...] = ()
    """The pod's record, which is kept if the eviction succeeds."""
    grace_s: int | None = None
    bypasses_pdbs: bool = False


class Launch(Effect, frozen=True, kw_only=True):
    """Launch an instance with a launch token that is already stored on ``node_claim``.

    If capacity is insufficient, the view stores that result under ``owner``.
    """

    node_claim: Ref = msgspec.field(name="machine")
    request: LaunchRequest
    owner: Ref | None = None


class Terminate(Effect, frozen=True, kw_only=True):
    """Terminate an instance. Not-found is recorded as a result, not as a failure."""

    provider_id: str
    node_claim: Ref | None = msgspec.field(default=None, name="machine")


class Observe(Effect, frozen=True, kw_only=True):
    """Query the cloud or the API server; the result appears in a later view."""

    kind: QueryKind = msgspec.field(name="asked")
    subject: str
    ref: Ref | None = None
    """The object to read for an OBJECT query, or the node for a POWER query."""


class Publish(Effect, frozen=True, kw_only=True):
    """Publish a Kubernetes event. Never blocks; may be dropped under load.

    Identical events on an object are deduplicated within ``timing.eventDedupeTTL``.
    """

    regarding: Ref
    reason: str
    message: str
    is_warning: bool = False
    annotations: frozendict[str, str] = frozendict()


class Nominate(Effect, frozen=True, kw_only=True):
    """Record pod nominations in the view, so that their capacity stays reserved.

    This is kept in memory only.

    ``nominations`` maps the string form of a Node or NodeClaim Ref to pod keys. ``destinations``
    maps the UID of each pod that a spot warning displaces to its new Node or NodeClaim.
    """

    nominations: dict[str, tuple[Key, ...]] = msgspec.field(name="places")
    destinations: dict[str, Ref] = {}


class MarkUnavailable(Effect, frozen=True, kw_only=True, tag="Avoid"):
    """Mark an offering as unavailable in the view. This is kept in memory only.

    ``kind`` distinguishes a NodePool's failed launches or registrations from insufficient capacity.
    ``subject`` is the key of that observation, ``count`` the number of consecutive failures.
    """

    subject: str
    count: int = msgspec.field(name="times")
    kind: QueryKind = msgspec.field(default=QueryKind.REGISTRATION_FAILURES, name="asked")


class Acknowledge(Effect, frozen=True, kw_only=True):
    """Delete an interruption notice from its queue and from the view.

    If the deletion fails, the queue delivers the notice again.
    """

    notice: Interruption


class AssumeConditions(Effect, frozen=True, kw_only=True, tag="Suppose"):
    """Record in the view, without writing them, the conditions that a NodeClaim would have."""

    node_claim: Ref = msgspec.field(name="machine")
    conditions: tuple[Condition, ...]


class RecordRanks(Effect, frozen=True, kw_only=True):
    """Record in the view, by node name, how many soft taints the nodes should have."""

    ranks: dict[str, taint.Rank]


type AnyEffect = (
    Patch
    | Create
    | Delete
    | Evict
    | Launch
    | Terminate
    | Observe
    | Publish
    | Nominate
    | MarkUnavailable
    | AssumeConditions
    | RecordRanks
    | Acknowledge
)


def cordon(
    node: Node,
    *,
    disruption: str = "",
    claim: str = "",
    labels: dict[str, str] | None = None,
    cause: str = "",
) -> Patch:
    """Mark a node unschedulable, and set the disruption annotation and labels in one patch.

    An annotation names the owner of a new cordon: the command ``disruption``, or else ``claim``. An
    existing cordon keeps its owner. With neither argument, the cordon counts as a user's,
    even if the shutdown agent owned it before.
    """
    annotations: dict[str, str | None] = {}
    if disruption:
        annotations[names.DISRUPTION] = disruption
    if not node.is_cordoned and (disruption or claim):
        annotations[names.CORDONED] = disruption or claim
    elif node.has_shutdown_claim and not (disruption or claim):
        annotations[names.CORDONED] = None
    metadata: dict[str, Any] = {}
    if annotations:
        metadata["annotations"] = annotations
    if labels:
        metadata["labels"] = labels
    body: dict[str, Any] = {"spec": {"unschedulable": True}}
    if metadata:
        body["metadata"] = metadata
    return patch_if_unchanged(node, body, cause=cause)


def taint_disrupted(node: Node, disruption: str, *, cause: str = "") -> Patch:
    """Set the disruption annotation, and the taint that replaces the cordon beside Karpenter."""
    taints = msgspec.to_builtins(taint.merge(node.spec.taints, (taint.DISRUPTED,)))
    body = {"metadata": {"annotations": {names.DISRUPTION: disruption}}, "spec": {"taints": taints}}
    return patch_if_unchanged(node, body, cause=cause)


def announce_drain(node: Node, *, cause: str = "") -> Patch | None:
    """Exclude the node from load balancers and set the drain signal, unless it has both."""
    body: dict[str, Any] = {}
    if names.EXCLUDE_FROM_LOAD_BALANCERS not in node.metadata.labels:
        body["metadata"] = {"labels": {names.EXCLUDE_FROM_LOAD_BALANCERS: names.DRAIN_SIGNAL_VALUE}}
    if not taint.has(node.spec.taints, taint.DRAIN_SIGNAL):
        body["spec"] = {"taints": msgspec.to_builtins((*node.spec.taints, taint.DRAIN_SIGNAL))}
    return patch_if_unchanged(node, body, cause=cause) if body else None


def uncordon(node: Node, *, was_uncordoned: bool = False, cause: str = "") -> Patch:
    """Undo a command's :func:`cordon`, or its taints and label, but keep a user's cordon.

    The cordon is ours if its owner annotation names the node's command. ``was_uncordoned`` means
    that a user removed our cordon, so any current one is theirs. If a switchover's cordon has lost
    its taint, that is what the user removed.
    """
    annotations: dict[str, None] = {names.DISRUPTION: None}
    body: dict[str, Any] = {"metadata": {"annotations": annotations}}
    if node.metadata.annotations.get(names.CORDONED) in {node.disruption, names.SWITCHOVER_CLAIM}:
        annotations[names.CORDONED] = None
    if node.has_switchover_claim and not node.has_disrupted_taint:
        was_uncordoned = False
    if node.has_managed_cordon and not was_uncordoned:
        body = build_uncordon_body(node)
        body["metadata"]["annotations"][names.DISRUPTION] = None
    kept = [
        t for t in node.spec.taints if not (t.key == names.DISRUPTED or taint.is_drain_signal(t))
    ]
    if len(kept) < len(node.spec.taints):
        body.setdefault("spec", {})["taints"] = msgspec.to_builtins(kept) or None
    for key in (names.DRAINING, names.DELETED_BY, names.SWITCHOVER_SINCE):
        if key in node.metadata.annotations:
            body["metadata"]["annotations"][key] = None
    if node.has_drain_label:
        body["metadata"]["labels"] = {names.EXCLUDE_FROM_LOAD_BALANCERS: None}
    return patch_if_unchanged(node, body, cause=cause)


def build_uncordon_body(node: Node) -> dict[str, Any]:
    """Return the merge patch that removes our cordon.

    If the node is shutting down, the cordon stays and the shutdown agent becomes its owner.
    """
    if node.is_cordoned and node.has_shutdown_taint:
        return {"metadata": {"annotations": {names.CORDONED: names.SHUTDOWN_CLAIM}}}
    return {"metadata": {"annotations": {names.CORDONED: None}}, "spec": {"unschedulable": None}}


def adopt(node: Node, cluster: str, *, cause: str = "") -> Patch:
    existing = node.metadata.finalizers
    missing = () if names.TERMINATION_FINALIZER in existing else (names.TERMINATION_FINALIZER,)
    metadata = {"annotations": {names.MANAGED_BY: cluster}, "finalizers": [*existing, *missing]}
    return patch_if_unchanged(node, {"metadata": metadata}, cause=cause)


def delete_node(
    node: Node, cluster: str, *, cause: str = "", metrics: tuple[MetricSample, ...] = ()
) -> AnyEffect:
    """Delete a node unless it has changed, for example by being uncordoned.

    The termination finalizer is added first, since without it the node would not be drained.
    """
    if names.TERMINATION_FINALIZER not in node.metadata.finalizers:
        return adopt(node, cluster, cause=cause)
    return delete_if_unchanged(node, cause=cause, metrics=metrics)


def patch_if_unchanged(
    obj: Object,
    body: dict[str, Any],
    *,
    subresource: str = "",
    cause: str = "",
    metrics: tuple[MetricSample, ...] = (),
) -> Patch:
    return Patch(
        ref=object_ref(obj),
        body=body,
        resource_version=obj.metadata.resource_version,
        subresource=subresource,
        cause=cause,
        metrics=metrics,
    )


def delete_if_unchanged(
    obj: Object, *, cause: str = "", metrics: tuple[MetricSample, ...] = ()
) -> Delete:
    version = obj.metadata.resource_version
    return Delete(ref=object_ref(obj), resource_version=version, cause=cause, metrics=metrics)


def set_labels(obj: Object, labels: dict[str, str], *, cause: str = "") -> Patch:
    """Set labels that only unmoor writes, without a resourceVersion precondition."""
    return Patch(ref=object_ref(obj), body={"metadata": {"labels": labels}}, cause=cause)


def patch_metadata(
    obj: Object,
    *,
    labels: Mapping[str, str | None] | None = None,
    annotations: Mapping[str, str | None] | None = None,
    cause: str = "",
) -> Patch:
    """Set labels and annotations, with a resourceVersion precondition. None removes a key."""
    fields = {"labels": labels, "annotations": annotations}
    metadata = {field: values for field, values in fields.items() if values}
    return patch_if_unchanged(obj, {"metadata": metadata}, cause=cause)


def add_finalizer(obj: Object, finalizer: str, *, cause: str = "") -> Patch:
    return _set_finalizers(obj, (*obj.metadata.finalizers, finalizer), cause)


def remove_finalizer(obj: Object, finalizer: str, *, cause: str = "") -> Patch:
    return _set_finalizers(obj, tuple(f for f in obj.metadata.finalizers if f != finalizer), cause)


def _set_finalizers(obj: Object, finalizers: tuple[str, ...], cause: str) -> Patch:
    return patch_if_unchanged(obj, {"metadata": {"finalizers": list(finalizers)}}, cause=cause)


def owner_reference(obj: Object, *, controller: bool = False) -> OwnerReference:
    """Return an owner reference with ``blockOwnerDeletion`` set."""
    ref = object_ref(obj)
    return OwnerReference(
        kind=ref.kind,
        name=ref.name,
        uid=ref.uid,
        api_version=KINDS[ref.kind].api_version,
        controller=controller or None,
        block_owner_deletion=True,
    )


def set_owners(obj: Object, owners: tuple[OwnerReference, ...], *, cause: str = "") -> Patch:
    body = {"metadata": {"ownerReferences": [msgspec.to_builtins(o) for o in owners]}}
    return patch_if_unchanged(obj, body, cause=cause)


def set_conditions(
    obj: Object,
    conditions: tuple[Condition, ...],
    status: dict[str, Any] | None = None,
    *,
    cause: str,
) -> Patch:
    new_status = {**(status or {}), "conditions": encode_conditions(obj, conditions)}
    return patch_if_unchanged(obj, {"status": new_status}, subresource="status", cause=cause)


def encode_conditions(obj: Object, conditions: Iterable[Condition]) -> list[dict[str, Any]]:
    """The schemas of v1 require a status and a message, even if they have their default values."""
    is_v1 = getattr(obj, "api", None) is KarpenterApi.V1
    required = {"status": "Unknown", "message": ""} if is_v1 else {}
    return [required | msgspec.to_builtins(condition) for condition in conditions]


def with_condition(
    conditions: tuple[Condition, ...], new: Condition, now: datetime
) -> tuple[Condition, ...]:
    """Replace one condition. Its transition time changes only with its status."""
    old = next((c for c in conditions if c.type == new.type), None)
    has_transitioned = old is None or old.status != new.status or old.last_transition_time is None
    since = now if has_transitioned or old is None else old.last_transition_time
    stamped = msgspec.structs.replace(new, last_transition_time=since)
    if old is None:
        return (*conditions, stamped)
    return tuple(stamped if c.type == new.type else c for c in conditions)


def publish(verdict: Verdict) -> tuple[Publish, ...]:
    if not verdict.event:
        return ()
    return tuple(
        Publish(
            regarding=ref,
            reason=verdict.event,
            message=name_row(verdict.message, verdict.row),
            is_warning=verdict.needs_attention,
        )
        for ref in (verdict.subject, *verdict.also_publish_on)
    )


def publish_all(verdicts: Iterable[Verdict], limit: int | None = None) -> tuple[Publish, ...]:
    """Return the events of the first ``limit`` verdicts that have an event reason."""
    with_event = islice((verdict for verdict in verdicts if verdict.event), limit)
    return tuple(event for verdict in with_event for event in publish(verdict))
