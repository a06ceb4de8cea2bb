"""A survey, brought up in the embedded cluster at the survey's moment.

    async with Restored(survey) as world:   # under virtual.run, at time 0
        await world.unmoor().start()

Must not: start unmoor, or change the survey.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Self

from msgspec.structs import replace

from unmoor.app.replay.objects import STAND_IN, restorable
from unmoor.app.survey import Survey
from unmoor.app.survey.inventory import uid_for
from unmoor.cloud.simulated import SimulatedCloud
from unmoor.model import kinds
from unmoor.model.base import JSON, Ref
from unmoor.model.node_template import ID_FILTERS
from unmoor.model.selection import Selection, Wish
from unmoor.model.wording import counted
from unmoor.policy.shutdown.controller_manager import ControllerManagerOptions
from unmoor.runtime.controller import Options
from unmoor.runtime.ports import Api, ApiError
from unmoor.runtime.story import Observer
from unmoor.sim.actors import restored
from unmoor.sim.actors.actor import Actor
from unmoor.sim.actors.nodelife import NodeLife
from unmoor.sim.actors.pod_gc import PodGC
from unmoor.sim.actors.scheduler import Scheduler
from unmoor.sim.actors.volumes import Volumes
from unmoor.sim.world import Delays, Process, World

FOREVER_S = 1e9
SYNC_S = 1e-3
"""Virtual time passes only when nobody has anything left to do."""


class _AnyAccount(SimulatedCloud):
    """Selectors by id find something too: the real account is not in a dump."""

    def _selected(self, wish: Wish, settings: dict[str, str]) -> Selection:
        by_tags = {
            field: {"id" if k in ID_FILTERS else k: v for k, v in getattr(wish, field).items()}
            for field in ("images", "subnets", "security_groups")
        }
        return super()._selected(replace(wish, **by_tags), settings)


class Restored(World):
    """A world that holds a survey; ``stage.store`` mirrors it once it is entered.

    ``scheduler`` may be replaced before that. ``successors.origin`` maps pods to the dump's.
    ``notes``: what had to be assumed. ``rejected``: what the API server finds invalid.
    """

    def __init__(
        self,
        survey: Survey,
        *,
        seed: int = 1,
        settings: Mapping[str, str] = {},
        delays: Delays = Delays(),
    ) -> None:
        """``survey``: read with ``keeps_raw``. ``settings`` override keys of its ConfigMap."""
        super().__init__(
            seed,
            cloud=lambda api: _AnyAccount(api, survey.types),
            types={one.name: one for one in survey.types},
            delays=delays,
            epoch=survey.moment.wall,
        )
        self.survey = survey
        self.scheduler: Actor = Scheduler(self.stage)
        self.successors = restored.Successors(self.stage, self.server.get)
        self.notes: list[str] = []
        self.rejected: list[str] = []
        objects = restorable(survey, settings)
        for ref, body in objects:
            self._restore(ref, body)
        if missing := sum(STAND_IN in body["metadata"].get("labels", ()) for _, body in objects):
            self.notes.append(
                f"the dump lacks {counted(missing, 'owner')} of pods: each is taken to want the "
                "pods that it has, and a DaemonSet none on new nodes"
            )
        self.kubelets.mounts.is_enabled = False
        self.stage.options = ControllerManagerOptions(terminated_pod_gc_threshold=0)
        for node in survey.store.sorted(kinds.NODES):
            if node.is_initialized and not node.is_ready:
                self.kubelets.crash(node.name, FOREVER_S)

    def _restore(self, ref: Ref, body: JSON) -> None:
        try:
            if "uid" in body["metadata"]:
                self.server.restore(ref, body)
            elif not self.server.has(ref):
                self.server.create(ref, body)
        except ApiError as error:
            # Left out, a pod or a budget would make its node look easier to remove.
            self.rejected.append(f"{ref}: {error.message}")
            body["metadata"].setdefault("uid", uid_for(ref.kind, *ref.key))
            self.server.store.put(self.server.store.tables[ref.kind], ref.key, body)

    def cast(self) -> Sequence[Actor]:
        """The usual cast, with controllers of pods that need no templates."""
        return (
            self.machines,
            self.kubelets,
            NodeLife(self.stage),
            PodGC(self.stage),
            self.scheduler,
            self.successors,
            restored.RestoredDaemonSets(self.stage),
            restored.RestoredBudgets(self.successors),
            restored.StartingNodes(self.stage),
            restored.NodeAgents(self.stage),
            Volumes(self.stage),
        )

    async def __aenter__(self) -> Self:
        """Let the cast play, and wait until it has seen everything."""
        await super().__aenter__()
        await self.clock.sleep(SYNC_S)
        return self

    def unmoor(
        self, *observers: Observer, options: Options = Options(lease=None), api: Api | None = None
    ) -> Process:
        """Return a controller for this cluster, not yet started."""
        who = self.survey.store.identity
        options = replace(options, namespace=who.namespace, settings_name=who.settings_name)
        return Process(self, options, api=api, observers=observers)
