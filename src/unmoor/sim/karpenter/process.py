"""The simulated Karpenter as a process: its controllers, its settings and its Lease."""

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from unmoor.model import kinds
from unmoor.model.config import settings as config_settings
from unmoor.model.config.settings import DEFAULTS, Settings
from unmoor.policy.consolidation.karpenter_rules import (
    with_karpenters_planning,
    without_own_settings,
)
from unmoor.policy.modes.karpenter_lease import LEASE_NAME, SIMULATED_POD
from unmoor.runtime.leader_election import LeaseTimes
from unmoor.runtime.operator import WATCHED_KINDS, Operator, OperatorOptions
from unmoor.runtime.ports import Api, Cloud
from unmoor.runtime.reconcile import registry
from unmoor.runtime.reconcile.reconciler import ExecutionMode, Reconciler, WatchSpec
from unmoor.runtime.trace import Observer
from unmoor.sim import fixtures
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.karpenter import (
    disruption,
    interruption,
    node_claims,
    pod_events,
    provisioning,
    termination,
)
from unmoor.sim.karpenter.translation import translate_object, translate_writes

MIN_DRAIN_S = 5.0
DRIFT_CHECK_INTERVAL_S = 300.0
"""A change of a pool or a node class is seen at once. This is for drift in the cloud."""
_UNWATCHED_KINDS = (kinds.CONFIG_MAPS, kinds.DISRUPTIONS)
_OWN = {reconciler.name: reconciler for reconciler in registry.RECONCILERS}
_REUSED = (
    *("machine", "static-pools", "garbage", "leases"),
    *("interruption-queue", "provisioner", "node-template"),
)
_CLAIM_WATCH = WatchSpec("NodeClaim", registry.map_node_claim)
RECONCILERS = (
    replace(_OWN["termination"], step=termination.reconcile),
    *(_OWN[name] for name in _REUSED),
    replace(_OWN["interruption"], step=interruption.reconcile),
    replace(_OWN["pod-events"], step=pod_events.reconcile),
    replace(_OWN["provisioning"], step=provisioning.reconcile),
    Reconciler(
        name="nodepool-hash",
        step=node_claims.write_pool_hash,
        watches=(WatchSpec("NodePool", registry.map_node_pool),),
    ),
    Reconciler(
        name="drifted-claims",
        step=node_claims.mark_drift,
        watches=tuple(w for w in _OWN["disruption-conditions"].watches if w.kind != "Pod"),
    ),
    Reconciler(name="expired-claims", step=node_claims.expire, watches=(_CLAIM_WATCH,)),
    Reconciler(
        name="disruption", step=disruption.reconcile, is_singleton=True, mode=ExecutionMode.WORKER
    ),
)


class SimKarpenter(ControllerProcess):
    """A model of Karpenter, for an environment that serves karpenter.sh/v1."""

    def __init__(
        self,
        env: Environment,
        options: OperatorOptions = OperatorOptions(),
        *,
        api: Api | None = None,
        cloud: Cloud | None = None,
        observers: Sequence[Observer] = (),
    ) -> None:
        """``options`` locate unmoor's settings. The Lease is in the same namespace."""
        watched = tuple(kind for kind in WATCHED_KINDS if kind not in _UNWATCHED_KINDS)
        super().__init__(
            env,
            replace(options, watched=watched, lease=LeaseTimes(retry_s=4.0), lease_name=LEASE_NAME),
            api=api,
            cloud=cloud,
            observers=observers,
            reconcilers=tuple(map(translate_writes, RECONCILERS)),
        )
        self._starts = 0

    async def start(self) -> None:
        """Start a new process. After ``kill``, it waits for the previous one's Lease to expire."""
        namespace, body = fixtures.manifest(kinds.NAMESPACES, self._options.namespace)
        if not self._env.server.has(namespace):
            self._env.server.create(namespace, body)
        self._starts += 1
        settings = self._read_settings()
        self._options = replace(
            self._options,
            identity=f"{SIMULATED_POD}_{self._starts}",
            settings=settings,
            cluster=self._options.cluster or settings.aws.cluster_name or "simulated",
        )
        await super().start()

    def _read_settings(self) -> Settings:
        """Of unmoor's settings, take only those that describe the cloud or Karpenter itself."""
        ref = kinds.CONFIG_MAPS.ref(self._options.settings_name, self._options.namespace)
        data = self._env.server.get(ref).get("data", {}) if self._env.server.has(ref) else {}
        given, _ = config_settings.read(data)
        aws = given.aws
        if self.interruptions is not None and not aws.interruption_queue_name:
            aws = replace(aws, interruption_queue_name=interruption.QUEUE)
        settings = Settings(
            aws=aws,
            spot_to_spot=given.spot_to_spot,
            preference_policy=given.preference_policy,
            karpenter=self._options.settings.karpenter,
            timing=replace(
                DEFAULTS.timing,
                cordon_propagation_delay_s=MIN_DRAIN_S,
                drift_check_interval_s=DRIFT_CHECK_INTERVAL_S,
            ),
        )
        return without_own_settings(settings)

    def _prepare(self, controller: Operator) -> None:
        def prepare(obj: Any) -> Any:
            return translate_object(obj, self._options.cluster)

        controller.store.prepare_object = prepare
        identity = with_karpenters_planning(controller.store.identity)
        controller.store.identity = replace(identity, skips_tolerating_pods=True)
