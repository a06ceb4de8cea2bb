"""Builds the record of a pod's move, and attaches it to the effect that moves the pod."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from unmoor.engine.pods.replacement import get_owner
from unmoor.lifecycle.effects import AnyEffect, Delete, Evict
from unmoor.lifecycle.moves import causes
from unmoor.lifecycle.moves.causes import MoveCause
from unmoor.lifecycle.moves.overrides import Overrides
from unmoor.model import kinds, names
from unmoor.model.core.meta import OwnerReference
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.disruption import Disruption
from unmoor.model.move_record import MoveKind, MoveRecord
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.pod_moves import second_surge
from unmoor.policy.verdict import Method, Verdict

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


class DrainRecords:
    """Describes the moves of one step of a drain, whose ``verdicts`` it reads."""

    def __init__(
        self, view: View, cause: MoveCause, overrides: Overrides, verdicts: Sequence[Verdict]
    ) -> None:
        self._view, self._cause, self._overrides, self._verdicts = view, cause, overrides, verdicts

    def build(self, pod: Pod, kind: MoveKind, grace_s: int | None = None) -> MoveRecord:
        record = build_record(self._view, pod, self._cause, kind)
        is_deleted = kind is not MoveKind.EVICTED
        overrides = self._overrides
        protections = tuple(
            overrides.list_protections(pod, self._verdicts, grace_s, is_deleted=is_deleted)
        )
        limit = overrides.name_limit(pod, protections) if protections else ""
        return replace(record, overridden=protections, overridden_by=limit)

    def attach(self, effects: Iterable[AnyEffect]) -> tuple[AnyEffect, ...]:
        """Give each eviction and deletion its record. A terminating pod has already been moved."""
        return tuple(map(self._attach, effects))

    def _attach(self, effect: AnyEffect) -> AnyEffect:
        if not isinstance(effect, Evict | Delete):
            return effect
        pod = self._view.get_by_ref(effect.ref)
        if not isinstance(pod, Pod) or pod.is_deleting:
            return effect
        is_deleted = isinstance(effect, Delete) or effect.bypasses_pdbs
        kind = MoveKind.DELETED if is_deleted else MoveKind.EVICTED
        return replace(effect, moves=(self.build(pod, kind, effect.grace_s),))


def build_for_partial_drain(view: View, command: Disruption, pod: Pod) -> MoveRecord:
    drain = next(d for d in command.spec.partial_drains if pod.uid in d.pods.values())
    return build_record(view, pod, causes.describe_partial_drain(command, drain))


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
