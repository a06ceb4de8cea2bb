"""Planted bugs in provisioning."""

from __future__ import annotations

from typing import Any

from tests.sim import sabotage
from unmoor.lifecycle.step import Step
from unmoor.model.kinds import Resource
from unmoor.model.moment import Moment
from unmoor.model.observation import Observation, QueryKind
from unmoor.model.snapshot import View


class ExistingCapacityIgnored(sabotage.ReconcilerBug):
    """Launches a Machine for a displaced pod even if other nodes have room."""

    reconciler_names: tuple[str, ...] = ("provisioning",)

    def step(
        self, step: sabotage.StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        def without_live_nodes(resource: Resource[Any]) -> Any:
            actual = view.all(resource)
            if resource.kind != "Node":
                return actual
            return {key: node for key, node in actual.items() if node.is_deleting}

        patched: Any = sabotage.PatchedView(view, all=without_live_nodes)
        return step(patched, key, memory, moment)


class NominationsForgotten(sabotage.ReconcilerBug):
    """Forgets nominations, so each pass assigns in-flight Machines anew."""

    reconciler_names: tuple[str, ...] = ("provisioning",)

    def step(
        self, step: sabotage.StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        def observation(kind: QueryKind, subject: str) -> Observation[Any] | None:
            if kind is QueryKind.NOMINATION:
                return Observation(moment, ())
            return view.observation(kind, subject)

        patched: Any = sabotage.PatchedView(view, observation=observation)
        return step(patched, key, memory, moment)
