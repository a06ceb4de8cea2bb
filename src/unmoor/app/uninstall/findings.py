"""Decides, object by object, what an uninstall removes and what it leaves to the user.

No decision deletes anything, or lets a deletion that has begun go on. Objects are plain JSON, so
that a field which unmoor cannot decode does not strand its object.
"""

from collections import defaultdict
from collections.abc import Iterable
from datetime import datetime
from typing import Any, NamedTuple

import msgspec

from unmoor.lifecycle.shutdown.node_patches import is_cordoned_by_another
from unmoor.model import handover, keys, names
from unmoor.model.core.meta import JSON, without_nulls
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.formatting import format_names
from unmoor.model.kinds import MACHINES, NODE_CLAIMS
from unmoor.model.moment import rfc3339
from unmoor.steps.effects import uncordon

OWN_TAINTS = (
    names.LESS_PREFERRED,
    names.SOFT_TAINT,
    names.WAITING,
    names.DISRUPTED,
    names.MAKING_ROOM,
)
REPLACEMENT_RECORDS = (names.REPLACEMENT, names.REPLACED_TYPES)
_NODE_RECORDS = tuple(
    spec.key
    for spec in keys.STATE_KEYS
    if (spec.kinds, spec.form) == (keys.NODE, keys.KeyForm.ANNOTATION)
    # These belong to a cordon, to the agent or to a taint that stays, or may be Karpenter's.
    if spec.key not in {names.CORDONED, names.SHUTDOWN_CONFIG, names.OUT_OF_SERVICE_RECORD}
    if spec.key != names.VOLUNTARY_DISRUPTION
)
FINISH_DELETION = (
    "is being deleted, so it is not changed: run the controller until it is gone, or drain the "
    "node, terminate its instance and remove the finalizer yourself"
)


class Finding(NamedTuple):
    """What the merge ``patch`` changes on one object, and what stays for the user to handle."""

    patch: JSON | None = None
    changes: tuple[str, ...] = ()
    stays: tuple[str, ...] = ()


class Leftovers:
    """The objects of a cluster that an uninstall looks at.

    The termination finalizer is Karpenter's too. It counts as unmoor's only on objects annotated
    ``unmoor.dev/managed-by``, and is never removed with ``keeps_finalizers``.
    """

    def __init__(self, objects: dict[str, list[JSON]], *, keeps_finalizers: bool) -> None:
        """``objects`` are lists by kind. An object that is read again is updated in place."""
        self.objects = objects
        self.used_nodes: set[str] = set()
        """The nodes of replacements that run pods other than DaemonSet and static pods."""
        self._keeps_finalizers = keeps_finalizers
        self.claims = [*objects[MACHINES.kind], *objects[NODE_CLAIMS.kind]]
        self._claims_by_id = _index(self.claims, "status")
        self._nodes_by_id = _index(objects["Node"], "spec")
        self._commands = {body["metadata"]["name"]: body for body in objects["Disruption"]}
        self._nodes = {body["metadata"]["name"]: body for body in objects["Node"]}

    def examine(self, kind: str, body: JSON, now: datetime) -> Finding:
        """Return what to do with one object."""
        match kind:
            case "Node":
                return self._examine_node(body)
            case "Disruption":
                return self._examine_command(body, now)
            case "NodePool" | "Provisioner":
                return _examine_pool(body)
            case "EC2NodeClass":
                return self._examine_node_class(body)
            case _:
                return self._examine_claim(body)

    def get_nodes(self, claim: JSON) -> list[JSON]:
        return self._nodes_by_id.get(_get_provider_id(claim, "status"), [])

    def _get_claims(self, node: JSON) -> list[JSON]:
        return self._claims_by_id.get(_get_provider_id(node, "spec"), [])

    def _is_being_removed(self, node: JSON) -> bool:
        return any(map(_is_deleting, (node, *self._get_claims(node))))

    def _examine_node(self, body: JSON) -> Finding:
        is_managed = all(map(_is_managed, self._get_claims(body) or [body]))
        if self._is_being_removed(body):
            return Finding(stays=(FINISH_DELETION,) if is_managed else ())
        if (node := _decode(body, Node)) is None:
            return Finding(stays=("cannot be decoded, so it is not changed: see `unmoor check`",))
        patch, changes = self._undo_command(body, node)
        meta, taints = patch["metadata"], body["spec"].get("taints") or []
        if own := [taint for taint in taints if _is_own_taint(taint)]:
            patch["spec"]["taints"] = [taint for taint in taints if taint not in own]
            changes += [f"remove taint {taint['key']}" for taint in own]
        label = names.EXCLUDE_FROM_LOAD_BALANCERS
        is_excluded = node.metadata.labels.get(label) == names.EXCLUDE_FROM_LOAD_BALANCERS_VALUE
        if node.has_drain_label or (is_excluded and node.disruption):
            meta["labels"] = {label: None}
            changes.append(f"remove label {label}")
        # Karpenter copies all of a claim's annotations to its node.
        changes += _remove_annotations(body, meta, (*REPLACEMENT_RECORDS, names.REPLACEMENT_FOR))
        changes += _remove_annotations(body, meta, _NODE_RECORDS)
        if is_managed and not self._keeps_finalizers:
            changes += _remove_finalizer(body, meta)
            # Without the finalizer, deleting the owner or its CRD would delete the node undrained.
            owners = body["metadata"].get("ownerReferences") or []
            kept = [owner for owner in owners if not _is_karpenter_object(owner)]
            if kept != owners:
                meta["ownerReferences"] = kept
                changes += [
                    f"remove owner {o['kind']} {o['name']}" for o in owners if o not in kept
                ]
        is_cordoned = node.spec.unschedulable and "unschedulable" not in patch["spec"]
        stays = tuple(_list_kept_marks(node, is_cordoned=is_cordoned))
        return Finding(patch if changes else None, tuple(changes), stays)

    def _undo_command(self, body: JSON, node: Node) -> tuple[JSON, list[str]]:
        """Undo the cordon and annotations of the node's command, but keep a user's cordon."""
        patch: JSON = {"metadata": {}, "spec": {}}
        if not node.disruption:
            return patch, []
        stored = self._commands.get(node.disruption)
        command = stored and _decode(stored, Disruption)
        was_uncordoned = is_cordoned_by_another(body["metadata"].get("managedFields") or ()) or (
            isinstance(command, Disruption) and node.uid in command.uncordoned_uids
        )
        undo = uncordon(node, was_uncordoned=was_uncordoned).body
        annotations = patch["metadata"]["annotations"] = undo["metadata"]["annotations"]
        if node.spec.unschedulable and "unschedulable" in undo.get("spec", {}):
            patch["spec"]["unschedulable"] = None
        changes = ["uncordon"] if patch["spec"] else []
        changes += [f"remove annotation {key}" for key, new in annotations.items() if new is None]
        return patch, changes

    def _examine_claim(self, body: JSON) -> Finding:
        nodes = self.get_nodes(body)
        if _is_deleting(body) or any(map(self._is_being_removed, nodes)):
            is_reported = _is_managed(body) and _is_deleting(body)
            return Finding(stays=(FINISH_DELETION,) if is_reported else ())
        meta: JSON = {}
        changes, stays = [], []
        is_readable = all(_decode(node, Node) for node in nodes)
        if _is_managed(body) and is_readable and not self._keeps_finalizers:
            changes += _remove_finalizer(body, meta)
        changes += _remove_annotations(body, meta, REPLACEMENT_RECORDS)
        command = handover.get_annotations(body).get(names.REPLACEMENT_FOR)
        if command and any(node["metadata"]["name"] in self.used_nodes for node in nodes):
            changes += _remove_annotations(body, meta, (names.REPLACEMENT_FOR,))
        elif command and not (_is_managed(body) or _get_provider_id(body, "status")):
            stays.append(
                f"is a replacement for {command} that is not launched, which stops Karpenter from "
                "launching nodes for pending pods: delete this NodeClaim"
            )
        elif command:
            instance = _get_provider_id(body, "status") or "any instance launched for it"
            remedy = "terminate it yourself" if _is_managed(body) else "delete this NodeClaim"
            stays.append(f"is an unused replacement for {command}; {instance} is billed: {remedy}")
        return Finding({"metadata": meta} if changes else None, tuple(changes), tuple(stays))

    def _examine_node_class(self, body: JSON) -> Finding:
        """Only a standalone unmoor writes its hash annotation, after adding the finalizer."""
        if self._keeps_finalizers or names.NODE_CLASS_HASH not in handover.get_annotations(body):
            return Finding()
        if _is_deleting(body):
            finalizer = names.NODE_CLASS_FINALIZER
            return Finding(stays=(f"is being deleted: remove the finalizer {finalizer} yourself",))
        meta: JSON = {}
        changes = _remove_finalizer(body, meta, names.NODE_CLASS_FINALIZER)
        return Finding({"metadata": meta} if changes else None, tuple(changes))

    def _examine_command(self, body: JSON, now: datetime) -> Finding:
        command = _decode(body, Disruption)
        if command is None or not command.is_running:
            return Finding()
        nodes = (self._nodes.get(node.name) for node in command.spec.nodes)
        deleted = [n["metadata"]["name"] for n in nodes if n and self._is_being_removed(n)]
        if deleted:
            # A controller that is started to finish the deletions needs the command.
            return Finding(stays=(f"is not cancelled, as it is deleting {format_names(deleted)}",))
        status = {
            "phase": DisruptionPhase.CANCELLED.value,
            "message": "cancelled by unmoor uninstall",
            "finishedAt": rfc3339(now),
        }
        return Finding({"status": status}, (f"cancel in phase {command.phase}",))


def _examine_pool(body: JSON) -> Finding:
    release = _examine_handover(body)
    patch: JSON = release.patch or {"metadata": {}}
    removed = _remove_annotations(body, patch["metadata"], (names.STUCK_INSTANCES,))
    return Finding(patch, (*release.changes, *removed), release.stays) if removed else release


def _examine_handover(body: JSON) -> Finding:
    if handover.lacks_annotation(body):
        cause, remedy = handover.describe_missing_annotation(f"nodepool/{body['metadata']['name']}")
        return Finding(stays=(f"is not released, because {cause}: {remedy}",))
    patch, risk = handover.release_patch(body), handover.describe_release_risk(body)
    changes = ("hand disruption back to Karpenter",) if patch else ()
    return Finding(patch, changes, (f"may not stay released: {risk}",) if risk else ())


def _list_kept_marks(node: Node, *, is_cordoned: bool) -> Iterable[str]:
    annotations = node.metadata.annotations
    if node.has_shutdown_claim or node.has_shutdown_taint or names.SHUTDOWN_CONFIG in annotations:
        yield "has marks of the shutdown agent: run `unmoor agent --uninstall` on the node"
    elif is_cordoned and names.MAINTENANCE in annotations:
        yield f"may be partly patched: check it, and run `kubectl uncordon {node.name}`"
    elif is_cordoned and (node.disruption or names.CORDONED in annotations):
        yield f"has a cordon that may be a user's: `kubectl uncordon {node.name}` removes it"
    if names.OUT_OF_SERVICE_RECORD in annotations:
        yield f"is out of service: `unmoor rescue node/{node.name} --remove-taint` ends that"


def _remove_annotations(body: JSON, meta_patch: JSON, removed: Iterable[str]) -> list[str]:
    left = handover.get_annotations(body).keys() - meta_patch.get("annotations", {}).keys()
    found = [key for key in removed if key in left]
    for key in found:
        meta_patch.setdefault("annotations", {})[key] = None
    return [f"remove annotation {key}" for key in found]


def _remove_finalizer(
    body: JSON, meta_patch: JSON, finalizer: str = names.TERMINATION_FINALIZER
) -> list[str]:
    finalizers = body["metadata"].get("finalizers") or []
    if finalizer not in finalizers:
        return []
    meta_patch["finalizers"] = [name for name in finalizers if name != finalizer]
    return [f"remove finalizer {finalizer}"]


def _index(objects: Iterable[JSON], section: str) -> dict[str, list[JSON]]:
    by_id = defaultdict(list)
    for body in objects:
        if provider_id := _get_provider_id(body, section):
            by_id[provider_id].append(body)
    return by_id


def _get_provider_id(body: JSON, section: str) -> str:
    return str((body.get(section) or {}).get("providerID") or "")


def _is_karpenter_object(owner: JSON) -> bool:
    return str(owner.get("apiVersion", "")).startswith(f"{names.KARPENTER_GROUP}/")


def _is_own_taint(taint: JSON) -> bool:
    is_signal = (taint["key"], taint.get("value")) == (
        names.TO_BE_DELETED,
        names.DRAIN_SIGNAL_VALUE,
    )
    return is_signal or taint["key"] in OWN_TAINTS


def _is_managed(body: JSON) -> bool:
    return bool(handover.get_annotations(body).get(names.MANAGED_BY))


def _is_deleting(body: JSON) -> bool:
    return bool(body["metadata"].get("deletionTimestamp"))


def _decode[T](body: Any, struct_type: type[T]) -> T | None:
    try:
        return msgspec.convert(without_nulls(body), struct_type, strict=False)
    except msgspec.ValidationError:
        return None
