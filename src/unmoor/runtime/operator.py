"""Assembles one unmoor process: store, informers, leader election, loop and recorder.

The same reconcilers run against a real cluster and in the simulator. The caller supplies the ports:
the API client, cloud provider, clock and other I/O.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from itertools import takewhile
from typing import Any

import msgspec

from unmoor import __version__
from unmoor.drain.workloads import pod_groups
from unmoor.lifecycle.usage import controller as usage_controller
from unmoor.lifecycle.usage import evictions
from unmoor.model import kinds, names
from unmoor.model.cluster import AWS_SCHEME
from unmoor.model.config import scopes
from unmoor.model.config import settings as config_settings
from unmoor.model.config.settings import Settings
from unmoor.model.installation import SelfReport
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.kinds import Resource
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.policy.modes import karpenter_lease
from unmoor.runtime import owner_counts
from unmoor.runtime.cache.informer import ErrorHandler, Informer, InvalidObjectMessage, ignore_error
from unmoor.runtime.cache.store import Store
from unmoor.runtime.karpenter_options import KarpenterOptionsReader
from unmoor.runtime.leader_election import (
    LEASE_NAME,
    OBSERVER_LEASE_NAME,
    LeaderElector,
    LeaseTimes,
)
from unmoor.runtime.owner_kinds import OwnerKindsWatcher
from unmoor.runtime.ports import (
    Api,
    Clock,
    Cloud,
    Executor,
    Fencing,
    Interruptions,
    Prometheus,
    Query,
    Recorder,
    StatusChecks,
)
from unmoor.runtime.reconcile.interpreter import Interpreter
from unmoor.runtime.reconcile.loop import ReconcileLoop
from unmoor.runtime.reconcile.reconciler import ExecutionMode, Reconciler
from unmoor.runtime.surge_kinds import SurgeKindsWatcher
from unmoor.runtime.trace import Observer, Trace
from unmoor.runtime.webhook import EvictionWebhook

SETTINGS_DELETED_MESSAGE = (
    "deleted; the last settings stay in effect. To reset keys to their defaults, re-create it "
    "without them"
)
"""This is logged because a user may delete the ConfigMap and expect that to end a pause."""

WATCHED_KINDS: tuple[Resource[Any], ...] = (
    kinds.NODES,
    kinds.PODS,
    kinds.MACHINES,
    kinds.PROVISIONERS,
    kinds.NODE_TEMPLATES,
    kinds.PDBS,
    kinds.DISRUPTIONS,
    kinds.CONFIG_MAPS,
    kinds.REPLICA_SETS,
    kinds.STATEFUL_SETS,
    kinds.DAEMON_SETS,
    kinds.JOBS,
    kinds.ATTACHMENTS,
    kinds.PVCS,
    kinds.VOLUMES,
    kinds.STORAGE_CLASSES,
    kinds.CSI_NODES,
    kinds.NAMESPACES,
    kinds.LEASES,
)
"""The kinds that the operator watches. Anything else is read on demand.

On v1, it watches the successor of each v1alpha5 kind instead.
"""
RESCUE_MODE_KINDS: tuple[Resource[Any], ...] = (
    kinds.NODES,
    kinds.PODS,
    kinds.CONFIG_MAPS,
    kinds.ATTACHMENTS,
    kinds.PVCS,
    kinds.VOLUMES,
    kinds.LEASES,
)
"""The kinds that rescue mode watches. None of them needs a CRD."""
WEBHOOK_MODE_KINDS: tuple[Resource[Any], ...] = (
    kinds.NODES,
    kinds.PODS,
    kinds.PDBS,
    kinds.CONFIG_MAPS,
    kinds.REPLICA_SETS,
    kinds.STATEFUL_SETS,
    kinds.DAEMON_SETS,
    kinds.PVCS,
    kinds.VOLUMES,
    kinds.NAMESPACES,
    kinds.NODE_CLAIMS,
    kinds.EVENTS,
)
"""The kinds that webhook mode watches. NodeClaims are optional there, and the only events are
the warnings about nodes, which include Karpenter's interruption notices.
"""


OnLeadership = Callable[[bool], None]
"""Called with the leadership state after the initial sync, and on every change."""


class OperatorPorts(msgspec.Struct, frozen=True, kw_only=True):
    """The I/O interfaces of one process.

    ``jitter`` returns random numbers from 0 to 1, and is seeded in simulations.
    """

    api: Api
    clock: Clock
    executor: Executor
    recorder: Recorder
    cloud: Cloud | None = None
    fencing: Fencing | None = None
    interruptions: Interruptions | None = None
    status_checks: StatusChecks | None = None
    prometheus: Prometheus | None = None
    urgent_executor: Executor | None = None
    """The executor for provisioning. If it is None, provisioning shares ``executor``."""
    search_executor: Executor | None = None
    """The same for the search for disruption commands."""
    jitter: Callable[[], float]


class OperatorOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Per-process options. ``cluster`` overrides the cluster name in the settings.

    With ``is_observing``, the process only reports decisions, changes no nodes and uses a separate
    Lease.
    """

    identity: str = "unmoor"
    namespace: str = config_settings.NAMESPACE
    settings_name: str = config_settings.CONFIG_MAP_NAME
    cluster: str = ""
    lease: LeaseTimes | None = LeaseTimes()
    """None disables leader election, for one-shot commands and single-process simulations."""
    lease_name: str = LEASE_NAME
    watched: tuple[Resource[Any], ...] = WATCHED_KINDS
    settings: Settings = Settings()
    is_observing: bool = False
    api: KarpenterApi = KarpenterApi.V1ALPHA5
    is_beside: bool = False
    """Whether Karpenter provisions. Its Lease is then watched instead of those of the nodes."""
    is_rescue_only: bool = False
    has_webhook: bool = False
    is_webhook_only: bool = False

    @property
    def moves_pods(self) -> bool:
        return self.has_webhook or not self.is_rescue_only

    @property
    def watched_kinds(self) -> tuple[Resource[Any], ...]:
        """The kinds in ``watched``, as the API version serves them, and on v1 the optional ones."""
        watched = (*self.watched, *(WEBHOOK_MODE_KINDS if self.has_webhook else ()))
        served = tuple(dict.fromkeys(kinds.served_as(r.kind, self.api) for r in watched))
        return (*served, *kinds.OPTIONAL_RESOURCES) if kinds.NODE_POOLS in served else served


class Operator:
    """One controller process, which can be run once."""

    def __init__(
        self,
        ports: OperatorPorts,
        options: OperatorOptions,
        *,
        observers: Sequence[Observer] = (),
        report: ErrorHandler | None = None,
        on_leadership: OnLeadership | None = None,
        on_lease_problem: Callable[[str], None] | None = None,
    ) -> None:
        """Assemble the components without doing any I/O.

        ``report`` receives informer errors and rejected settings; ``on_lease_problem`` receives
        leader election errors.
        """
        self.ports = ports
        self.options = options
        self.store = Store(options.settings, _build_identity(ports, options))
        self.trace = Trace()
        self.leader: LeaderElector | None = None
        if options.lease is not None:
            self.leader = LeaderElector(
                ports.api,
                ports.clock,
                identity=options.identity,
                namespace=options.namespace,
                name=OBSERVER_LEASE_NAME if options.is_observing else options.lease_name,
                times=options.lease,
            )
            self.leader.get_annotations = self.get_lease_annotations
        self._kept_settings: tuple[str, ...] = ()
        self._pod_group_named = asyncio.Event()
        self._report = report or ignore_error
        self._on_leadership = on_leadership or _noop
        self._on_lease_problem = on_lease_problem or _noop
        self.informer = self._build_informer(self._report_watch_problem)
        self.loop = ReconcileLoop(
            self.store,
            _build_interpreter(ports, self.store),
            ports.clock,
            executor=ports.executor,
            observers=(self.trace, *observers),
            may_act=self.leader.may_act if self.leader is not None else lambda: True,
        )
        self.loop.executors[ExecutionMode.URGENT_WORKER] = ports.urgent_executor or ports.executor
        self.loop.executors[ExecutionMode.SEARCH_WORKER] = ports.search_executor or ports.executor
        self._owner_kinds = OwnerKindsWatcher(self._build_informer, self._report)
        self._surge_kinds = SurgeKindsWatcher(
            self.store, self._build_informer, self._report, self.loop.enqueue_all
        )
        self.webhook: EvictionWebhook | None = None
        if options.has_webhook:
            self.webhook = EvictionWebhook(ports.api, self.loop, self.leader)
        if options.is_webhook_only or options.is_rescue_only:
            self.informer.optional_kinds |= {kinds.NODE_CLAIMS.kind}

    @property
    def is_ready(self) -> bool:
        """True once every kind has been listed, whether or not this process leads."""
        return self.informer.is_synced

    @property
    def missing_permissions(self) -> str:
        """The required kinds that may not be read, or ""."""
        forbidden = ", ".join(sorted(self.informer.forbidden))
        return forbidden and f"forbidden to list or watch {forbidden}"

    def get_lease_annotations(self, missing_writes: str = "") -> dict[str, str | None]:
        report = SelfReport(
            holder=self.options.identity,
            version=__version__,
            kept_settings=self._kept_settings,
            missing_permissions=self.missing_permissions or missing_writes,
        )
        return {names.SELF_REPORT: msgspec.json.encode(report).decode()}

    async def run(self, reconcilers: Sequence[Reconciler]) -> None:
        """Run until cancelled; a clean stop releases the Lease."""
        self.store.subscribe(self._reload_settings)
        self.store.subscribe(self._record_renewal)
        if any(reconciler.name == usage_controller.NAME for reconciler in reconcilers):
            self.store.subscribe(self._record_eviction)
        owner_counts.watch(self.store, self.ports.clock)
        if self.options.moves_pods:
            self.store.subscribe(self._surge_kinds.notice)
            self.store.subscribe(self._notice_pod_group)
            self.store.subscribe(self._owner_kinds.notice)
            self._surge_kinds.notice(kinds.CONFIG_MAPS.kind, None, None)
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(
                    self.informer.run(self.options.watched_kinds, self._watch_queries())
                )
                if self.options.moves_pods:
                    tasks.create_task(self._surge_kinds.run())
                tasks.create_task(self._watch_pod_groups())
                tasks.create_task(self._owner_kinds.run())
                await self.informer.wait_synced()
                if self.options.moves_pods:
                    await self._surge_kinds.wait_until_listed()
                    await self._owner_kinds.wait_until_listed()
                if self.options.is_beside:
                    reader = KarpenterOptionsReader(
                        self.ports.api, self.store, self._report, self.loop.enqueue_all
                    )
                    await reader.read()
                    tasks.create_task(reader.run())
                # Join the election only now: a replica that cannot list must not hold the Lease.
                self._on_leadership(self.leader is None)
                if self.leader is not None:
                    tasks.create_task(
                        self.leader.run(self._on_leader_change, self._report_lease_problem)
                    )
                await self.loop.run(reconcilers)
        finally:
            if self.leader is not None:
                await self.leader.release()

    def _build_informer(self, report: ErrorHandler) -> Informer:
        ports, store = self.ports, self.store
        return Informer(
            ports.api,
            store,
            ports.clock,
            jitter=ports.jitter,
            report=report,
            timing=lambda: store.settings.timing,
        )

    def _notice_pod_group(self, kind: str, _old: Any | None, new: Any | None) -> None:
        if kind == kinds.PODS.kind and new is not None and pod_groups.names_pod_group(new):
            self._pod_group_named.set()

    async def _watch_pod_groups(self) -> None:
        """Watch PodGroups only where pods name them. Until then, their groups count as gangs."""
        await self._pod_group_named.wait()
        await self._build_informer(self._report).run(kinds.POD_GROUP_RESOURCES)

    def _watch_queries(self) -> Mapping[str, Query]:
        return {
            "ConfigMap": Query(
                namespace=self.options.namespace,
                fields=f"metadata.name={self.options.settings_name}",
            ),
            # Nodes have no namespace, so their events are in the default one.
            # A field selector cannot list several reasons.
            "Event": Query(namespace="default", fields="involvedObject.kind=Node,type=Warning"),
            "Lease": Query(fields=f"metadata.name={karpenter_lease.LEASE_NAME}")
            if self.options.is_beside
            else Query(namespace=names.NODE_LEASES),
        }

    def _on_leader_change(self, is_leading: bool) -> None:  # noqa: FBT001 - a state, not an option
        self._on_leadership(is_leading)
        if is_leading:
            self.loop.start_leading()

    def _report_watch_problem(self, resource: Resource[Any], problem: str) -> None:
        if resource.kind == kinds.LEASES.kind:
            self.store.lease_request_failed_at = self.ports.clock.now().mono
        self._report(resource, problem)

    def _report_lease_problem(self, problem: str) -> None:
        """While etcd is down, watches stay open, so only the election notices the outage."""
        self.store.lease_request_failed_at = self.ports.clock.now().mono
        self._on_lease_problem(problem)

    def _record_renewal(self, kind: str, old: Any | None, new: Any | None) -> None:
        if kind == kinds.LEASES.kind:
            self.store.record_renewal(old, new, self.ports.clock.now().mono)

    def _record_eviction(self, kind: str, old: Any | None, new: Any | None) -> None:
        if kind != kinds.PODS.kind or not (eviction := evictions.recognize(self.store, old, new)):
            return
        now = self.ports.clock.now()
        stored = self.store.observations(QueryKind.EVICTED_PODS)
        for uid, _ in list(takewhile(lambda e: e[1].at.after(evictions.TTL_S) < now.mono, stored)):
            self.store.forget_observation(QueryKind.EVICTED_PODS, uid)
        self.store.record(QueryKind.EVICTED_PODS, eviction.pod.uid, Observation(now, eviction))

    def _reload_settings(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Apply changed settings; an invalid value keeps the last valid one.

        Deleting the ConfigMap changes nothing, so the settings stay in effect while it is
        re-created.
        """
        key = (self.options.namespace, self.options.settings_name)
        config_map = new if new is not None else old
        if kind != "ConfigMap" or config_map is None or config_map.key != key:
            return
        self._kept_settings = () if new else config_settings.list_changed(self.store.settings)
        if new is None:
            message = f"configmap/{key[1]}: {SETTINGS_DELETED_MESSAGE}"
            self._report(kinds.CONFIG_MAPS, InvalidObjectMessage(message))
            return
        parsed, errors = config_settings.read(new.data, self.store.settings, name=new.name)
        for error in errors:
            self._report(kinds.CONFIG_MAPS, InvalidObjectMessage(error))
        if parsed == self.store.settings:
            return
        if not self.options.cluster and parsed.aws.cluster_name:
            identity = self.store.identity
            self.store.identity = msgspec.structs.replace(identity, cluster=parsed.aws.cluster_name)
        self.store.configure(parsed)
        self.loop.enqueue_all()


def _build_identity(ports: OperatorPorts, options: OperatorOptions) -> OperatorIdentity:
    is_aws = ports.cloud is not None and ports.cloud.scheme == AWS_SCHEME
    return OperatorIdentity(
        cluster=options.cluster or options.settings.aws.cluster_name,
        scheme=ports.cloud.scheme if ports.cloud is not None else "",
        is_observing=options.is_observing,
        namespace=options.namespace,
        settings_name=options.settings_name,
        has_fencing=ports.fencing is not None,
        has_status_checks=ports.status_checks is not None,
        has_interruptions=ports.interruptions is not None,
        has_prometheus=ports.prometheus is not None,
        api=options.api,
        is_beside=options.is_beside,
        assumes_adoption=options.is_beside and options.is_observing,
        is_rescue_only=options.is_rescue_only,
        has_webhook=options.has_webhook,
        is_webhook_only=options.is_webhook_only,
        modes=(scopes.BESIDE if options.is_beside else scopes.STANDALONE,),
        class_kind=kinds.NODE_CLASSES.kind if is_aws and options.api is KarpenterApi.V1 else "",
    )


def _build_interpreter(ports: OperatorPorts, store: Store) -> Interpreter:
    interpreter = Interpreter(
        ports.api,
        store,
        ports.clock,
        cloud=ports.cloud,
        recorder=ports.recorder,
        fencing=ports.fencing,
    )
    interpreter.use_interruptions(ports.interruptions)
    interpreter.status_checks = ports.status_checks
    interpreter.prometheus = ports.prometheus
    return interpreter


def _noop(_value: bool | str) -> None:  # noqa: FBT001 - as above
    ...
