"""Restores a cluster snapshot into a simulated cluster, at the time of the snapshot.

Use ``async with Restored(snapshot) as env`` in virtual time at time 0, then start the controller
with ``await env.unmoor().start()``. In any mode but standalone, also start ``env.karpenter()``.

The cluster is simplified in these ways:

- An evicted pod that has a controller is replaced by a copy. If its owner is not in the input, the
  number of its pods stays the same.
- New nodes get copies of the per-node pods, except those of a DaemonSet that is not in the input.
  Their startup taints are removed when they are ready.
- Nodes that are not ready stay that way, and a new node lands in any zone where it is cheapest.
- Custom scheduler names and the finalizers of other controllers are dropped.

As on EKS, a simulated node can start ten image pulls at once and then five a second, and the others
fail until their retry.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Literal, Self

from msgspec.structs import replace

from unmoor.app.operator.beside import BesideOptions, KarpenterCatalog
from unmoor.model import kinds
from unmoor.model.cloudprovider import capacity_reservations
from unmoor.model.cloudprovider.types import InstanceType, LaunchRequest, OfferingName
from unmoor.model.config.settings import MOST_ALLOCATED
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.discovery import Selection, SelectorTerms
from unmoor.model.karpenter.ec2 import ID_FILTERS
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning.unready_nodes import has_failed_to_initialize
from unmoor.policy.shutdown.controller_manager import ControllerManagerOptions
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import Api, ApiError
from unmoor.runtime.trace import Observer
from unmoor.sim.apiserver import ServerFeatures
from unmoor.sim.controller import SimController
from unmoor.sim.controllers import replay
from unmoor.sim.controllers.node_lifecycle import NodeLifecycleController
from unmoor.sim.controllers.pod_gc import PodGCController
from unmoor.sim.controllers.scheduler import SimScheduler
from unmoor.sim.controllers.volume_provisioner import VolumeProvisioner
from unmoor.sim.environment import ControllerProcess, Environment, SimDelays
from unmoor.sim.karpenter.process import SimKarpenter
from unmoor.sim.manifests.export import choose_api
from unmoor.sim.manifests.reader import ManifestList
from unmoor.sim.manifests.recorded_cloud import RecordedCloud
from unmoor.sim.replay import karpenter_objects
from unmoor.sim.replay.objects import PLACEHOLDER_LABEL, get_replay_scoring, prepare_objects
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.types import ClusterSnapshot, make_uid

type ReplayMode = Literal["standalone", "beside", "karpenter"]
"""One of unmoor's modes, or the model of Karpenter alone."""
FOREVER_S = 1e9
SYNC_S = 1e-3
"""Virtual time advances only when all tasks are idle, so any sleep lets the caches sync."""


class _PermissiveCloud(RecordedCloud):
    """A recorded cloud that also accepts selectors by ID, since a dump lacks the real account.

    It launches into a capacity reservation only while the reservation has room.
    """

    def __init__(
        self,
        api: Api,
        types: tuple[InstanceType, ...],
        objects: ManifestList,
        get_view: Callable[[], View],
    ) -> None:
        super().__init__(api, types, objects)
        self._get_view = get_view

    def _resolve(
        self, request: LaunchRequest, settings: dict[str, str]
    ) -> tuple[InstanceType, ...]:
        specs = (instance.spec for instance in self._get_view().all(kinds.INSTANCES).values())
        used = Counter(
            str(OfferingName(spec.instance_type, spec.zone, spec.capacity_type))
            for spec in specs
            if not spec.is_terminating
        )
        sizes = request.node_class.imported.reservations
        return capacity_reservations.limit(super()._resolve(request, settings), sizes, used)

    def _discover_in_account(self, terms: SelectorTerms, settings: dict[str, str]) -> Selection:
        def as_tags(selector: dict[str, str]) -> dict[str, str]:
            return {"id" if key in ID_FILTERS else key: value for key, value in selector.items()}

        # The first selector is enough: the default resources match any tag.
        fields = ("images", "subnets", "security_groups")
        by_tags = {field: as_tags(getattr(terms, field)) for field in fields}
        return super()._discover_in_account(replace(terms, **by_tags), settings)


class _SnapshotCatalog(KarpenterCatalog):
    """Prepares the pools as in production, with the types and prices that the snapshot has read."""

    def __init__(self, env: Restored) -> None:
        super().__init__(env.api, env.clock, BesideOptions(PriceSource()))
        self._types = env.survey.types

    async def instance_types(self) -> tuple[InstanceType, ...]:
        self._store.prepare_pools()
        return self._types


class Restored(Environment):
    """A simulated cluster with a snapshot's objects. Its store is synced inside ``async with``.

    ``scheduler`` may be replaced before that block. ``successors.origin`` maps each pod to the pod
    in the dump that it stands for. ``notes`` lists assumptions, and ``rejected`` the objects that
    failed validation.
    """

    def __init__(
        self,
        survey: ClusterSnapshot,
        *,
        seed: int = 1,
        settings: Mapping[str, str] = {},
        delays: SimDelays = SimDelays(),
        mode: ReplayMode = "standalone",
        policy: str = "",
    ) -> None:
        """``survey`` must be read with ``keeps_raw``. ``settings`` override ConfigMap keys.

        Every NodePool is adopted in the mode "beside", and released in the mode "karpenter".
        ``policy`` replaces the ``consolidationPolicy`` of those that consolidate.
        """
        objects = prepare_objects(survey, settings)
        super().__init__(
            seed,
            cloud=lambda api: _PermissiveCloud(api, survey.types, objects, lambda: self.ctx.store),
            types={instance_type.name: instance_type for instance_type in survey.types},
            delays=delays,
            features=ServerFeatures(karpenter_api=choose_api(survey), holds_core_objects=True),
            epoch=survey.moment.wall,
        )
        self.survey, self.mode = survey, mode
        scoring = get_replay_scoring(survey.store, settings)
        self.scheduler: SimController = SimScheduler(self.ctx, scoring)
        self.successors = replay.PodReplacer(self.ctx, self.server.get)
        self.notes: list[str] = []
        if scoring == MOST_ALLOCATED:
            self.notes.append(f"the simulated scheduler scores nodes by {scoring}")
        self.rejected: list[str] = []
        self._compacted_at_version = 0
        self._load(objects, policy)
        self.kubelets.mounts.is_enabled = False
        self.kubelets.label_aliases = survey.store.label_aliases
        self.ctx.options = ControllerManagerOptions(terminated_pod_gc_threshold=0)
        self._agents = replay.NodeAgentController(self.ctx)
        for node in survey.store.sorted(kinds.NODES):
            is_stuck = bool(node.node_pool_name) and has_failed_to_initialize(
                survey.store, node, survey.moment
            )
            self._agents.stuck |= {node.name} if is_stuck else set()
            if (node.is_initialized or is_stuck) and not node.is_ready:
                self.kubelets.crash(node.name, FOREVER_S)

    def _load(self, objects: ManifestList, policy: str) -> None:
        survey, mode = self.survey, self.mode
        if policy:
            karpenter_objects.set_policy(survey.store, objects, policy)
        if mode != "standalone":
            karpenter_objects.hand_to_karpenter(survey.store, objects)
        if mode == "beside":
            self.notes += karpenter_objects.adopt_pools(
                objects, surge=not survey.chart_forbids_surge
            )
        elif mode == "karpenter":
            objects = karpenter_objects.remove_unmoor(survey, objects)
        for ref, body in objects:
            self._restore(ref, body)
        if missing := sum(
            PLACEHOLDER_LABEL in body["metadata"].get("labels", ()) for _, body in objects
        ):
            self.notes.append(
                f"the dump lacks {pluralize(missing, 'pod owner')}: each is assumed to have as "
                "many replicas as it has pods, and a DaemonSet to add no pods to new nodes"
            )

    def _restore(self, ref: Ref, body: JSON) -> None:
        try:
            if "uid" in body["metadata"]:
                self.server.restore(ref, body)
            elif not self.server.has(ref):
                self.server.create(ref, body)
        except ApiError as error:
            # Store it anyway: without a pod or PDB, a node would look easier to remove.
            self.rejected.append(f"{ref}: {error.message}")
            body["metadata"].setdefault("uid", make_uid(ref.kind, *ref.key))
            self.server.store.put(self.server.store.tables[ref.kind], ref.key, body)

    def cast(self) -> Sequence[SimController]:
        """Return the usual components, with workload controllers that need no pod templates."""
        return (
            self.machines,
            self.kubelets,
            NodeLifecycleController(self.ctx),
            PodGCController(self.ctx),
            self.scheduler,
            self.successors,
            replay.ReplayDaemonSetController(self.ctx),
            replay.PerNodePodController(self.ctx, self.server.get),
            replay.MountPodController(self.ctx, self.server.get),
            replay.ReplayPdbController(self.successors),
            replay.StartingNodeController(self.ctx),
            self._agents,
            VolumeProvisioner(self.ctx),
        )

    async def __aenter__(self) -> Self:
        """Start the components and wait until their caches have synced."""
        await super().__aenter__()
        await self.clock.sleep(SYNC_S)
        return self

    def compact(self) -> None:
        """Delete the Events, and the watch history from before the previous call."""
        storage = self.server.store
        events = storage.tables[kinds.EVENTS.kind]
        for key in events.sorted_keys():
            storage.remove(events, key)
        for table in storage.tables.values():
            table.trim_history(table.position_after(self._compacted_at_version) - table.trimmed)
        self._compacted_at_version = storage.version

    def unmoor(
        self,
        *observers: Observer,
        options: OperatorOptions = OperatorOptions(lease=None),
        api: Api | None = None,
    ) -> ControllerProcess:
        """Return a controller for this cluster, not yet started."""
        options, catalog = self._locate_settings(options), None
        if self.mode != "standalone":
            options = replace(self._with_karpenter_options(options), is_beside=True)
            catalog = _SnapshotCatalog(self)
        return ControllerProcess(self, options, api=api, cloud=catalog, observers=observers)

    def karpenter(self, *observers: Observer, api: Api | None = None) -> SimKarpenter:
        """Return the model of Karpenter for this cluster, not yet started."""
        options = self._with_karpenter_options(self._locate_settings(OperatorOptions()))
        return SimKarpenter(self, options, api=api, observers=observers)

    def _with_karpenter_options(self, options: OperatorOptions) -> OperatorOptions:
        """A dump records them, but not the environment variables that they were read from."""
        known = self.survey.store.settings.karpenter
        return replace(options, settings=replace(options.settings, karpenter=known))

    def _locate_settings(self, options: OperatorOptions) -> OperatorOptions:
        identity = self.survey.store.identity
        return replace(options, namespace=identity.namespace, settings_name=identity.settings_name)
