"""Whose out-of-service taint is it, and may the controller set one? (R75)

Our taint has the documented value, so that tolerations match it. What makes it ours is an
annotation, written in the same patch, that names our cluster and repeats its ``timeAdded``. A taint
that a person sets in its place has another time, or none.

Must not: take a taint for ours when in doubt.
"""

from __future__ import annotations

from datetime import datetime
from typing import Literal

import msgspec

from unmoor.model import names
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.settings import METHODS
from unmoor.model.snapshot import View
from unmoor.model.taint import NO_EXECUTE, Taint
from unmoor.policy import observing, ownership, pause

TAINT = Taint(key=names.OUT_OF_SERVICE, value="nodeshutdown", effect=NO_EXECUTE)


class Record(msgspec.Struct, frozen=True):
    """Who set the taint, when, and on which proof.

    ``workloads``: (kind, namespace, name) of the ReplicaSets and StatefulSets that had pods there.
    ``cluster``: the controller's cluster name, which tells installations apart.
    """

    by: Literal["controller", "rescue"]
    at: datetime
    proof: str
    workloads: tuple[tuple[str, str, str], ...] = ()
    cluster: str = ""


def taints_of(node: Node) -> tuple[Taint, ...]:
    """Return the node's out-of-service taints, whatever their value and effect (R25)."""
    return tuple(one for one in node.spec.taints if one.key == names.OUT_OF_SERVICE)


def record_of(node: Node) -> Record | None:
    """Return the node's record; None when it has none, or it cannot be read."""
    text = node.metadata.annotations.get(names.OUT_OF_SERVICE_RECORD)
    try:
        return msgspec.json.decode(text, type=Record) if text else None
    except (msgspec.DecodeError, RecursionError):
        return None


def ours(view: View, node: Node) -> Taint | None:
    """Return the taint that this installation's controller has set."""
    record, cluster = record_of(node), view.identity.cluster
    return automatic(node) if record and cluster and record.cluster == cluster else None


def automatic(node: Node) -> Taint | None:
    """Return the taint that any controller has set. That of ``unmoor rescue`` is a person's."""
    record = record_of(node)
    if record is None or record.by != "controller":
        return None
    written = msgspec.structs.replace(TAINT, time_added=record.at)
    return written if written in node.spec.taints else None


def is_managed(view: View, node: Node) -> bool:
    """True for our nodes, and for annotated ones without a Machine, in whatever cloud."""
    if view.machines_of(node.provider_id):
        return ownership.is_ours(view, node)
    return ownership.bears_our_name(node.metadata.annotations, view.identity)


def why_held(view: View, node: Node, moment: Moment) -> str:
    """Say which choice of a person keeps the controller from tainting the node, "" for none."""
    provisioner = view.provisioner(node.provisioner_name)
    if view.identity.is_observing:
        return "unmoor runs with --observe"
    if view.settings.observe == METHODS:
        return "the setting unmoor.observe names all methods"
    if provisioner is not None and observing.is_marked(provisioner):
        return f'provisioner {provisioner.name} carries the annotation "{names.OBSERVE}"'
    if record_of(node) is not None and not taints_of(node):
        return (
            f'somebody removed the taint; remove the annotation "{names.OUT_OF_SERVICE_RECORD}" '
            "to have it set again"
        )
    return pause.why(view, node, provisioner, moment)
