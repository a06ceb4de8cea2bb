"""Decides who set a node's out-of-service taint, and whether the controller may set it.

The taint has the value that Kubernetes documents, so that tolerations match it. To recognize its
own taint, unmoor writes an annotation in the same patch that names the cluster and repeats the
taint's ``timeAdded``. A manually set taint has another time or none. When in doubt, unmoor treats a
taint as someone else's.
"""

from datetime import datetime
from typing import Literal

import msgspec

from unmoor.model import names
from unmoor.model.config.settings import observes_everything
from unmoor.model.core.node import Node
from unmoor.model.core.taint import NO_EXECUTE, Taint
from unmoor.model.moment import Moment
from unmoor.model.state import managed_by, ownership, pause
from unmoor.model.state.snapshot import View
from unmoor.policy.modes import observe_mode

TAINT = Taint(key=names.OUT_OF_SERVICE, value="nodeshutdown", effect=NO_EXECUTE)


class TaintRecord(msgspec.Struct, frozen=True):
    """The annotation that records who set the taint and when. ``proof`` says how the machine was
    known to be off.

    ``workloads`` holds (kind, namespace, name) of the ReplicaSets and StatefulSets with pods on the
    node. ``cluster`` distinguishes installations.
    """

    by: Literal["controller", "rescue"]
    at: datetime
    proof: str
    workloads: tuple[tuple[str, str, str], ...] = ()
    cluster: str = ""


def get_out_of_service_taints(node: Node) -> tuple[Taint, ...]:
    """Return the node's out-of-service taints, whatever their value and effect."""
    return tuple(taint for taint in node.spec.taints if taint.key == names.OUT_OF_SERVICE)


def read_taint_record(node: Node) -> TaintRecord | None:
    """Return the annotation that records who set the taint, or None if it is missing or
    unreadable.
    """
    text = node.metadata.annotations.get(names.OUT_OF_SERVICE_RECORD)
    try:
        return msgspec.json.decode(text, type=TaintRecord) if text else None
    except msgspec.DecodeError, RecursionError:
        return None


def get_managed_taint(view: View, node: Node) -> Taint | None:
    """Return the taint that this installation's controller has set."""
    record, cluster = read_taint_record(node), view.identity.cluster
    return get_controller_taint(node) if record and cluster and record.cluster == cluster else None


def get_controller_taint(node: Node) -> Taint | None:
    """Return the taint set by any controller. One from ``unmoor rescue`` counts as manual."""
    record = read_taint_record(node)
    if record is None or record.by != "controller":
        return None
    recorded = msgspec.structs.replace(TAINT, time_added=record.at)
    return recorded if recorded in node.spec.taints else None


def is_taint_managed(view: View, node: Node) -> bool:
    """Return whether this controller is responsible for the node's out-of-service taint.

    It is if the node is managed. A node without a NodeClaim needs only the managed-by annotation,
    whatever its cloud.
    """
    if view.node_claims_by_provider_id(node.provider_id):
        return ownership.is_managed_node(view, node)
    return managed_by.has_managed_by_annotation(node.metadata.annotations, view.identity)


def check_taint_blocked(view: View, node: Node, moment: Moment) -> str:
    """Return the user action or setting that blocks tainting the node, or ""."""
    node_pool = view.node_pool(node.node_pool_name)
    if view.identity.is_observing:
        return "unmoor runs with --observe"
    if observes_everything(view.settings.observe):
        return f"the setting {observe_mode.SETTING} includes all methods"
    if node_pool is not None and pause.has_observe_annotation(node_pool):
        return f'{node_pool.display_name} has the annotation "{names.OBSERVE}"'
    if read_taint_record(node) is not None and not get_out_of_service_taints(node):
        return (
            "the taint was removed manually; remove the annotation "
            f'"{names.OUT_OF_SERVICE_RECORD}" to have it set again'
        )
    return pause.explain_pause(view, node, node_pool, moment)
