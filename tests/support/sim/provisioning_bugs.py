"""Planted bugs in provisioning."""

from typing import Any

from tests.support.sim import planted_bugs
from unmoor.model.kinds import Resource
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.step import Step


class ExistingCapacityIgnored(planted_bugs.ReconcilerBug):
    """Launches a Machine for a displaced pod even if other nodes have room."""

    reconciler_names: tuple[str, ...] = ("provisioning",)

    def step(
        self, step: planted_bugs.StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        def without_live_nodes(resource: Resource[Any]) -> Any:
            actual = view.all(resource)
            if resource.kind != "Node":
                return actual
            return {key: node for key, node in actual.items() if node.is_deleting}

        patched: Any = planted_bugs.PatchedView(view, all=without_live_nodes)
        return step(patched, key, memory, moment)


class NominationsForgotten(planted_bugs.ReconcilerBug):
    """Forgets nominations, so each pass assigns in-flight Machines anew."""

    reconciler_names: tuple[str, ...] = ("provisioning",)

    def step(
        self, step: planted_bugs.StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        def observation(kind: QueryKind, subject: str) -> Observation[Any] | None:
            if kind is QueryKind.NOMINATION:
                return Observation(moment, ())
            return view.observation(kind, subject)

        patched: Any = planted_bugs.PatchedView(view, observation=observation)
        return step(patched, key, memory, moment)
