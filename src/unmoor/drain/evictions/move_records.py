"""Builds the record that a moved pod leaves, which says what moved it and why."""

from typing import NamedTuple

from unmoor.drain.surges import second_surge
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds, names
from unmoor.model.core.meta import OwnerReference
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.move_record import MoveKind, MoveRecord
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.steps.verdict import Method


class MoveCause(NamedTuple):
    """The fields of a ``MoveRecord`` that all pods of a drain share."""

    method: str
    text: str
    command: str = ""


FLOOR = "availability floor"

MAX_CAUSE_CHARS = 400


def build_record(
    view: View, pod: Pod, cause: MoveCause, kind: MoveKind = MoveKind.EVICTED
) -> MoveRecord:
    owner = find_workload(view, pod)
    is_surged = kind is MoveKind.EVICTED and pod.is_released
    return MoveRecord(
        namespace=pod.namespace,
        pod=pod.name,
        uid=pod.uid,
        workload=f"{owner.kind}/{owner.name}" if owner else "",
        workload_uid=owner.uid if owner else "",
        node=pod.node_name,
        action=str(MoveKind.SURGED if is_surged else kind),
        method=str(cause.method),
        cause=truncate_text(cause.text, MAX_CAUSE_CHARS),
        command=cause.command,
    )


def find_workload(view: View, pod: Pod) -> OwnerReference | None:
    """Return the object that users describe: the parent of a ReplicaSet, or else the controller."""
    if pod.has_surge_marks:
        for reference in pod.metadata.owner_references:
            if reference.qualified_kind == kinds.DEPLOYMENTS.kind:
                return reference
    owner = get_owner(view, pod)
    parent = owner.metadata.controller if isinstance(owner, ReplicaSet) else None
    return parent or pod.metadata.controller


def build_for_undo(view: View, pod: Pod, cause: str) -> MoveRecord:
    """Describe the eviction of a released pod that no drain of its node moves."""
    node = view.node(pod.node_name)
    text = f"its surge was not undone, because {cause}"
    if pod.has_surge_target:
        text = second_surge.describe_cause(pod)
    elif names.SURGE_FOR_AUTOSCALER in pod.metadata.annotations:
        text = "cluster-autoscaler has tried to remove the node"
    command = view.disruption(node.disruption) if node else None
    if command is None:
        is_manual = pod.metadata.labels.get(names.SURGING) == Method.DRAIN
        return build_record(
            view, pod, MoveCause(Method.DRAIN if is_manual else Method.LIFECYCLE, text)
        )
    return build_record(view, pod, MoveCause(command.spec.method, text, command.name))
