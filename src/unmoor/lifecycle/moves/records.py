"""Builds the record of a pod's move, and attaches it to the effect that moves the pod."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from unmoor.drain.evictions.move_records import MoveCause, build_record
from unmoor.lifecycle.moves import causes
from unmoor.lifecycle.moves.overrides import Overrides
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.move_record import MoveKind, MoveRecord
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import AnyEffect, Delete, Evict
from unmoor.steps.verdict import Verdict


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
