"""Lets unmoor's own controllers act as Karpenter's, by translating what they read and write.

The model must not react to the marks of an unmoor that runs beside it, and that unmoor must not
find marks that real Karpenter would never set. So the controllers see every NodeClaim as theirs,
keep their state under annotations of the simulator, and take Karpenter's taint for their cordon.
"""

from typing import Any

from msgspec.structs import replace

from unmoor.model import kinds, names
from unmoor.model.core import taint
from unmoor.model.core.meta import JSON, with_annotations, with_meta
from unmoor.model.core.node import Node
from unmoor.model.karpenter import unknown_values
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.runtime.reconcile.reconciler import Reconciler
from unmoor.sim.karpenter import interruption
from unmoor.steps.effects import AnyEffect, Create, Patch, Publish
from unmoor.steps.step import Step

_PREFIX = "unmoor.dev/"
_FOREIGN = "set-by-unmoor"
_SOFT = {"value": names.TRUE, "effect": taint.PREFER_NO_SCHEDULE}
STORED_KEYS = {
    key: f"{names.SIM_GROUP}/karpenter-{key.removeprefix(_PREFIX)}"
    for key in (
        names.DEVICES,
        names.INHERITED_DRIFT,
        names.INTERRUPTED,
        names.LAUNCH_ATTEMPT,
        names.NODE_CLASS_HASH,
        names.NODE_POOL_HASH,
        names.STATIC_FIELDS,
        names.CREATED_FOR,
    )
}
"""The annotations that hold the controllers' state, and the key under which each is stored."""
_EVENTS = frozenset(("InsufficientCapacityError", interruption.EVENT))
"""Karpenter's events that are the only trace of a launch without capacity, or of a spot warning."""
_UNWRITTEN_KEYS = frozenset((names.MANAGED_BY, names.CORDONED, names.PRICE, names.PRICE_BOOK))
_REPLACEMENT_KEYS = frozenset((names.REPLACEMENT, names.REPLACEMENT_FOR, names.REPLACED_TYPES))


def translate_object(obj: Any, cluster: str) -> Any:
    """Return an object as the model's controllers see it."""
    if obj.metadata.annotations:
        obj = _translate_annotations(obj)
    if names.SURGING in (labels := obj.metadata.labels):
        obj = with_meta(obj, labels={k: v for k, v in labels.items() if k != names.SURGING})
    if isinstance(obj, NodeClaim):
        return with_annotations(obj, {names.MANAGED_BY: cluster})
    if isinstance(obj, NodePool):
        return unknown_values.without_holds(obj)
    return _translate_node(obj, cluster) if isinstance(obj, Node) else obj


def _translate_annotations(obj: Any) -> Any:
    stored = obj.metadata.annotations
    if isinstance(obj, NodeClaim):  # Its other annotations must be copied to its node.
        visible = {k: v for k, v in stored.items() if k not in _REPLACEMENT_KEYS}
    else:
        visible = {k: v for k, v in stored.items() if k in STORED_KEYS or not k.startswith(_PREFIX)}
    visible |= {key: visible.pop(name) for key, name in STORED_KEYS.items() if name in stored}
    return obj if visible == stored else with_meta(obj, annotations=visible)


def _translate_node(node: Node, cluster: str) -> Node:
    if node.has_soft_taint:
        # Karpenter takes them for hard taints. The value marks them, so that a write restores them.
        taints = (
            replace(t, value=_FOREIGN, effect=taint.NO_SCHEDULE) if taint.is_soft_taint(t) else t
            for t in node.spec.taints
        )
        node = replace(node, spec=replace(node.spec, taints=tuple(taints)))
    if node.is_deleting:  # Karpenter also finalizes a node whose NodeClaim is gone.
        node = with_annotations(node, {names.MANAGED_BY: cluster})
    if not node.has_taint(names.KARPENTER_DISRUPTED):
        return node
    spec = replace(node.spec, unschedulable=True)
    if not node.is_deleting:  # The NodeClaim controller would remove the taint as a stale one.
        spec = replace(spec, taints=taint.without(spec.taints, (taint.KARPENTER_DISRUPTED,)))
    return with_annotations(replace(node, spec=spec), {names.DISRUPTION: "by-karpenter"})


def translate_writes(reconciler: Reconciler) -> Reconciler:
    """Return the reconciler with Karpenter's writes, and without unmoor's events and verdicts."""

    def reconcile(view: View, key: Any, memory: Any, moment: Moment) -> Step[Any]:
        step = reconciler.step(view, key, memory, moment)
        effects = (_translate_effect(view, e) for e in step.effects if _is_karpenters(e))
        return Step(effects=tuple(effects), memory=step.memory, wake_at=step.wake_at)

    return replace(reconciler, step=reconcile)


def _is_karpenters(effect: AnyEffect) -> bool:
    return not isinstance(effect, Publish) or effect.reason in _EVENTS


def _translate_effect(view: View, effect: AnyEffect) -> AnyEffect:
    if not isinstance(effect, Patch | Create):
        return effect
    body, metadata = dict(effect.body), effect.body.get("metadata", {})
    if "annotations" in metadata:
        written = metadata["annotations"].items()
        annotations = {STORED_KEYS.get(k, k): v for k, v in written if k not in _UNWRITTEN_KEYS}
        if isinstance(effect, Create):
            annotations |= _get_pool_hashes(view, metadata)
        body["metadata"] = metadata | {"annotations": annotations}
    if effect.ref.kind == kinds.NODES.kind and "spec" in body:
        body["spec"] = {k: v for k, v in body["spec"].items() if k != "unschedulable"}
        if taints := body["spec"].get("taints"):
            body["spec"]["taints"] = [
                t | _SOFT if t.get("value") == _FOREIGN else t for t in taints
            ]
    return replace(effect, body=body)


def _get_pool_hashes(view: View, claim_metadata: JSON) -> dict[str, str]:
    pool = view.node_pool(names.get_pool_name(claim_metadata["labels"]))
    annotations = pool.metadata.annotations if pool else {}
    return {key: annotations[key] for key in names.KARPENTER_POOL_HASHES if key in annotations}
