"""Planted bugs in the handling of replacements."""

from typing import Any

import msgspec

from tests.support.sim.planted_bugs import DISRUPTION_RECONCILERS, ReconcilerBug, StepFunction
from unmoor.lifecycle.disruption import replacements
from unmoor.model import names
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import AnyEffect, Delete, Patch
from unmoor.steps.step import Step


class EffectsBug(ReconcilerBug):
    """Rewrites or drops the disruption controller's effects."""

    reconciler_names: tuple[str, ...] = DISRUPTION_RECONCILERS

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        result = step(view, key, memory, moment)
        rewritten = (self.rewrite(view, effect) for effect in result.effects)
        return msgspec.structs.replace(
            result, effects=tuple(effect for effect in rewritten if effect is not None)
        )

    def rewrite(self, view: View, effect: AnyEffect) -> AnyEffect | None:
        raise NotImplementedError


class ReplacementNotAwaited(EffectsBug):
    """Deletes the nodes as soon as the replacement is created, before it is ready."""

    def rewrite(self, view: View, effect: AnyEffect) -> AnyEffect | None:
        del view
        is_launch_recorded = isinstance(effect, Patch) and "launched" in effect.body.get(
            "status", {}
        )
        if (
            isinstance(effect, Patch)
            and is_launch_recorded
            and patched_phase(effect) == "Launching"
        ):
            status = effect.body["status"] | {"phase": "Deleting"}
            return msgspec.structs.replace(effect, body={"status": status})
        return effect


class ReplacementNotReleased(EffectsBug):
    """Neither releases nor deletes a replacement when its command ends."""

    def rewrite(self, view: View, effect: AnyEffect) -> AnyEffect | None:
        del view
        is_release = isinstance(effect, Patch) and names.REPLACEMENT_FOR in str(effect.body)
        is_deletion = isinstance(effect, Delete) and effect.ref.kind == "Machine"
        return None if is_release or is_deletion else effect


class ReplacementRecreated(ReconcilerBug):
    """Recreates a replacement that has been deleted, instead of cancelling its command."""

    reconciler_names: tuple[str, ...] = DISRUPTION_RECONCILERS

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        result = step(view, key, memory, moment)
        effects = tuple(self._rewrite(view, effect, moment) for effect in result.effects)
        return msgspec.structs.replace(result, effects=effects)

    def _rewrite(self, view: View, effect: AnyEffect, moment: Moment) -> AnyEffect:
        command = view.disruption(effect.ref.name) if isinstance(effect, Patch) else None
        if command is None or not command.status.launched or patched_phase(effect) != "Cancelled":
            return effect
        missing = tuple(
            replacement
            for replacement in command.spec.replacements
            if view.node_claim(replacement.name) is None and view.node_pool(replacement.node_pool)
        )
        return next(iter(replacements.create(view, command, missing, moment).effects), effect)


def patched_phase(effect: AnyEffect) -> str:
    assert isinstance(effect, Patch)
    return str((effect.body.get("status") or {}).get("phase", ""))
