"""Hollow kubelets: one controller that acts as the kubelet of every simulated node.

It handles nodes whose Instance is Running and nodes labelled ``sim.unmoor.dev/hollow=true``. It
registers the node after boot, reports it Ready, renews its lease, starts bound pods and stops
deleted ones within their grace period. If the instance dies or the kubelet crashes, the lease
simply stops being renewed. As with a real kubelet, a deleted Node is not registered again.

Pod annotations under ``sim.unmoor.dev/``: ``stop-seconds`` (time to exit after SIGTERM; also read
from the pod's owners), ``run-seconds`` (time until the containers exit), ``exit-code``, and
``ready`` ("false" means never ready; as a node label, it applies to all pods there). Slow and
failing starts are in ``pod_start`` and ``image_pulls``, and graceful node shutdown is in ``host``.
"""

import asyncio
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any, ClassVar

import msgspec

from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import CSI_NODES, INSTANCES, LEASES, NODES, PODS, object_ref
from unmoor.model.label_aliases import LabelAliases, add_aliases
from unmoor.model.moment import HOUR, Moment, add_seconds, earliest
from unmoor.runtime.ports import ApiError, PortError
from unmoor.sim.controller import NOT_FOUND, ControllerContext, Key, Seconds, SimController
from unmoor.sim.node import kubelet_status, pod_start, pod_volumes
from unmoor.sim.node.host import HostRegistry
from unmoor.sim.node.image_pulls import THROTTLED_MESSAGE, THROTTLED_REASON, ImagePuller
from unmoor.sim.node.volume_manager import VolumeManager

HOLLOW_LABEL = f"{names.SIM_GROUP}/hollow"
"""Marks a node without an Instance that should get a hollow kubelet."""
STOP_SECONDS = f"{names.SIM_GROUP}/stop-seconds"
RUN_SECONDS = f"{names.SIM_GROUP}/run-seconds"
EXIT_CODE = f"{names.SIM_GROUP}/exit-code"
READY = f"{names.SIM_GROUP}/ready"

LEASES_KEY: Key = ("leases",)


class KubeletDelays(msgspec.Struct, frozen=True, kw_only=True):
    """Kubelet latencies. If ``mean_h_between_crashes`` is None, kubelets never crash."""

    boot_s: Seconds = (15.0, 45.0)
    ready_s: Seconds = (5.0, 15.0)
    start_s: Seconds = (1.0, 5.0)
    pull_retry_s: Seconds = (10.0, 20.0)
    stop_s: Seconds = (0.5, 5.0)
    unmount_s: Seconds = (0.2, 1.0)
    lease_every_s: float = 10.0
    status_every_s: float = 300.0
    mean_h_between_crashes: float | None = None
    crash_s: Seconds = (10.0, 300.0)


class HollowKubelets(SimController):
    """The kubelets of all simulated nodes. ``types`` gives each instance type's capacity."""

    kinds: ClassVar[tuple[str, ...]] = (
        INSTANCES.kind,
        NODES.kind,
        *pod_volumes.KINDS,
        *pod_start.OWNER_KINDS,
    )

    def __init__(
        self,
        ctx: ControllerContext,
        types: Mapping[str, InstanceType],
        delays: KubeletDelays = KubeletDelays(),
    ) -> None:
        super().__init__(ctx)
        self.types = types
        self.delays = delays
        self.label_aliases: LabelAliases | None = None
        """If set, nodes also get the labels that CSI drivers add: the fixed aliases and these."""
        self.max_lease_age_s: float | None = None
        """If set, which saves a long run much work, renewals go to ``ctx.renewals``. The Lease of
        a Ready node is then written just often enough to stay younger than this, and with its last
        renewal when its kubelet stops.
        """
        self._written: dict[str, datetime] = {}
        self.mounts = VolumeManager(ctx, self.enqueue, delays.unmount_s)
        self.images = ImagePuller(ctx, delays.pull_retry_s)
        self.hosts = HostRegistry(self, delays.boot_s)
        self._registered: set[str] = set()
        self._restarts: dict[str, int] = {}
        self._leased: set[str] = set()
        self._heartbeat_at: dict[str, float] = {}
        self._down_until: dict[str, float] = {}
        self._down_zones: frozenset[str] = frozenset()
        self._crash_at: dict[str, float] = {}
        self._pulled_at: dict[str, float] = {}
        self._stop_at: dict[str, float] = {}
        self._has_been_ready: set[str] = set()

    def is_running(self, node_name: str) -> bool:
        down_until = self._down_until.get(node_name)
        if down_until is not None and self.ctx.clock.now().mono < down_until:
            return False
        if self._down_zones and self._get_zone(node_name) in self._down_zones:
            return False
        host = self.hosts.get(node_name)
        return (host is None or host.is_up) and self.has_power(node_name)

    def has_power(self, node_name: str) -> bool:
        instance = self.store.get(INSTANCES, node_name)
        if instance is not None:
            return instance.status.phase == "Running"
        node = self.store.node(node_name)
        return node is not None and node.metadata.labels.get(HOLLOW_LABEL) == names.TRUE

    def crash(self, node_name: str, for_s: float) -> None:
        """Stop one kubelet for a while; its containers keep running."""
        self._down_until[node_name] = self.ctx.clock.now().mono + for_s
        self.enqueue(("node", node_name))

    def set_down_zones(self, zones: Iterable[str]) -> None:
        """Stop the kubelets of these zones, also of new instances, and restart those of others."""
        before, self._down_zones = self._down_zones, frozenset(zones)
        for machine in (*self.store.sorted(INSTANCES), *self.store.sorted(NODES)):
            is_back = self._get_zone(machine.name) in before - self._down_zones
            if is_back and machine.name not in self._down_until:
                self.crash(machine.name, 0.0)

    def _get_zone(self, node_name: str) -> str:
        if instance := self.store.get(INSTANCES, node_name):
            return instance.spec.zone
        node = self.store.node(node_name)
        return node.metadata.labels.get(names.ZONE, "") if node else ""

    async def run(self) -> None:
        """Run until cancelled; the shutdown managers stop with it."""
        self.hosts.tasks = asyncio.TaskGroup()
        async with self.hosts.tasks:
            await super().run()

    def start(self) -> None:
        super().start()
        self.enqueue(LEASES_KEY)

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        if kind in pod_volumes.KINDS:
            self.mounts.on_event(kind, old, new)
            if kind == PODS.kind:
                self._on_pod_event(old, new)
        elif kind in pod_start.OWNER_KINDS:
            for pod in pod_start.list_affected_pods(self.store, old, new):
                self.enqueue(("pod", *pod.key))
        elif new is not None:
            self.enqueue(("node", new.name))
            if kind == INSTANCES.kind or old is None or _affects_pods(old, new):
                for pod in self.store.pods_on(new.name):
                    self.enqueue(("pod", *pod.key))
        elif kind == NODES.kind and old is not None:
            self._leased.discard(old.name)
            self.ctx.renewals.pop(old.name, None)
            self._written.pop(old.name, None)
            self._heartbeat_at.pop(old.uid, None)
            self.hosts.forget(old.name)
            self.mounts.forget(old.name)
            self.images.forget_node(old.name)
        elif old is not None:
            self._registered.discard(old.name)
            self.hosts.forget(old.name)

    def _on_pod_event(self, old: Pod | None, new: Pod | None) -> None:
        if old is not None:
            for waiting in pod_start.list_sharing_lock(self.store, old):
                self.enqueue(("pod", *waiting.key))
        if new is None:
            if old is not None:
                self._pulled_at.pop(old.uid, None)
                self.images.forget_pod(old)
                self._stop_at.pop(old.uid, None)
                self._has_been_ready.discard(old.uid)
                if host := self.hosts.get(old.node_name):
                    host.pods.forget(old)
        elif new.node_name:
            if new.is_ready:
                self._has_been_ready.add(new.uid)
            self.enqueue(("pod", *new.key))

    async def sync(self, key: Key, moment: Moment) -> float | None:
        match key:
            case ("leases",):
                return await self._renew_leases(moment)
            case ("node", name):
                host_at = await self.hosts.sync(name, moment)
                return earliest(host_at, await self._sync_node(name, moment))
            case ("volumes", name):
                return await self.mounts.sync(name, moment) if self.is_running(name) else None
            case (_, namespace, name):
                return await self._sync_pod(namespace, name, moment)
            case _:
                raise AssertionError(f"unknown queue key: {key}")

    # Leases.

    async def _renew_leases(self, moment: Moment) -> float:
        """Renew all leases in one wake-up; a failed one is retried in the next."""
        due = [(n, at) for n in self.store.sorted(NODES) if (at := self._renew(n, moment))]
        for first in range(0, len(due), self.ctx.workers):
            batch = due[first : first + self.ctx.workers]
            if len(batch) == 1:
                await self._write_lease(*batch[0], moment)
            else:
                await asyncio.gather(*(self._write_lease(*item, moment) for item in batch))
        return moment.after(self.delays.lease_every_s)

    def _renew(self, node: Node, moment: Moment) -> datetime | None:
        """Return the renewal time to write to the node's Lease, or None if no write is due."""
        name = node.name
        is_running = self.is_running(name)
        if self.max_lease_age_s is None:
            return moment.wall if is_running else None
        written = self._written.get(name)
        if not is_running:
            return None if (last := self.ctx.renewals.get(name)) == written else last
        self.ctx.renewals[name] = moment.wall
        is_fresh = moment.is_recent(written, self.max_lease_age_s - 2 * self.delays.lease_every_s)
        # The controller follows each heartbeat of a node that is not Ready, to rule out a shutdown.
        return None if is_fresh and node.is_ready else moment.wall

    async def _write_lease(self, node: Node, renewed_at: datetime, moment: Moment) -> None:
        ref = LEASES.ref(node.name, names.NODE_LEASES)
        key: Key = ("lease", node.name)
        try:
            if node.name not in self._leased:
                await self._create_lease(node, moment)
                self._leased.add(node.name)
            await self.api.patch(ref, kubelet_status.lease_renewal_patch(renewed_at))
        except PortError as error:
            self.errors[key] = str(error)
            if isinstance(error, ApiError) and error.code == NOT_FOUND:
                self._leased.discard(node.name)
        else:
            self._written[node.name] = renewed_at
            self.errors.pop(key, None)

    async def _create_lease(self, node: Node, moment: Moment) -> None:
        ref = LEASES.ref(node.name, names.NODE_LEASES)
        try:
            await self.api.create(ref, kubelet_status.lease_body(node, moment.wall))
        except ApiError as error:
            if error.reason != "AlreadyExists":
                raise
            # Left over from a node with the same name; take it over.
            body = kubelet_status.lease_body(node, moment.wall)
            await self.api.patch(ref, {"metadata": body["metadata"], "spec": body["spec"]})

    # Nodes.

    async def _sync_node(self, name: str, moment: Moment) -> float | None:
        down_until = self._down_until.get(name, 0.0)
        if moment.mono < down_until:
            return down_until
        if self._down_until.pop(name, None) is not None:
            self.enqueue(LEASES_KEY)
            for pod in self.store.pods_on(name):
                self.enqueue(("pod", *pod.key))
        node = self.store.node(name)
        if node is None:
            return await self._register(name, moment)
        if not self.is_running(name):
            return None
        self._registered.add(name)
        self.mounts.on_node_event(node)
        await self._post_restart(node)
        crash_at = self._next_crash_at(node, moment)
        if crash_at is not None and crash_at <= moment.mono:
            self._crash_at.pop(node.uid)
            self.crash(
                name, self.ctx.random_delay_s("crash", f"{name}/{crash_at}", self.delays.crash_s)
            )
            return None
        return earliest(crash_at, await self._post_status(node, moment))

    async def _post_restart(self, node: Node) -> None:
        instance = self.store.get(INSTANCES, node.name)
        if instance is not None and instance.status.restarts > self._restarts.get(instance.uid, 0):
            await self.ctx.patch(node, kubelet_status.boot_id_patch(instance), subresource="status")
            self._restarts[instance.uid] = instance.status.restarts

    async def _register(self, name: str, moment: Moment) -> float | None:
        instance = self.store.get(INSTANCES, name)
        if instance is None or name in self._registered or not self.is_running(name):
            return None
        running_s = moment.since_s(instance.status.running_at)
        boot_s = self.ctx.random_delay_s("boot", instance.uid, self.delays.boot_s)
        if running_s < boot_s:
            return moment.after(boot_s - running_s)
        overrides = instance.spec.node
        if overrides.volume_limits:
            await self.ctx.create(CSI_NODES.ref(name), kubelet_status.csi_node_body(instance))
        body = kubelet_status.node_body(
            instance, overrides.apply(self.types.get(instance.spec.instance_type))
        )
        if self.label_aliases is not None:
            body["metadata"]["labels"] = add_aliases(body["metadata"]["labels"], self.label_aliases)
        await self.ctx.create(NODES.ref(name), body)
        return None

    async def _post_status(self, node: Node, moment: Moment) -> float | None:
        ready = find_condition(node.status.conditions, "Ready")
        if ready is None:
            instance_type = self.types.get(node.metadata.labels.get(names.INSTANCE_TYPE, ""))
            if (instance := self.store.get(INSTANCES, node.name)) is not None:
                instance_type = instance.spec.node.apply(instance_type)
            body = kubelet_status.initial_node_status(node.name, instance_type, moment.wall)
            await self.ctx.patch(node, body, how="strategic", subresource="status")
            self._enqueue_first_lease(node)
            return None
        if not ready.is_true:
            if (host := self.hosts.get(node.name)) and host.blocks_ready:
                return None
            is_starting = (
                ready.status == "False" and ready.message == kubelet_status.STARTING_MESSAGE
            )
            if ready.status == "False" and not is_starting:
                return None  # Another writer, such as a shutdown agent, has set it.
            ready_s = self.ctx.random_delay_s("ready", node.uid, self.delays.ready_s)
            waited_s = moment.since_s(ready.last_transition_time)
            if is_starting and waited_s < ready_s:
                return moment.after(ready_s - waited_s)
            body = {
                "status": {
                    "conditions": [kubelet_status.ready_condition(moment.wall, is_ready=True)]
                }
            }
            await self.ctx.patch(node, body, how="strategic", subresource="status")
        heartbeat_at = self._heartbeat_at.get(node.uid)
        if heartbeat_at is not None and moment.mono >= heartbeat_at:
            body = kubelet_status.heartbeat_patch(moment.wall)
            await self.ctx.patch(node, body, how="strategic", subresource="status")
            heartbeat_at = None
        if heartbeat_at is None:
            heartbeat_at = moment.after(self.delays.status_every_s)
            self._heartbeat_at[node.uid] = heartbeat_at
        return heartbeat_at

    def _enqueue_first_lease(self, node: Node) -> None:
        """Create a new node's lease without waiting for the next renewal."""
        if node.name not in self._leased:
            self.enqueue(LEASES_KEY)

    def _next_crash_at(self, node: Node, moment: Moment) -> float | None:
        if self.delays.mean_h_between_crashes is None:
            return None
        crash_at = self._crash_at.get(node.uid)
        if crash_at is None:
            mean_s = self.delays.mean_h_between_crashes * HOUR
            subject = f"{node.name}/{moment.mono}"
            crash_at = moment.after(self.ctx.random_lifetime_s("crash", subject, mean_s))
            self._crash_at[node.uid] = crash_at
        return crash_at

    # Pods.

    async def _sync_pod(self, namespace: str, name: str, moment: Moment) -> float | None:
        pod = self.store.get(PODS, name, namespace)
        if pod is None or not pod.node_name or not self.is_running(pod.node_name):
            return None
        if (host := self.hosts.get(pod.node_name)) and host.handles(pod):
            return await host.pods.sync(pod, moment)
        if pod.is_deleting:
            return await self._stop_pod(pod, moment)
        if pod.is_terminal:
            return None
        if pod.status.phase != "Running":
            return await self._start_pod(pod, moment)
        return await self._sync_running_pod(pod, moment)

    async def _start_pod(self, pod: Pod, moment: Moment) -> float | None:
        node = self.store.node(pod.node_name)
        if node is None or not node.is_ready or self.mounts.is_waiting_for_mount(pod, node):
            return None
        reason = pod_start.get_stuck_reason(self.store, pod)
        can_run = reason in {"", pod_start.UNREADY}
        if can_run and (retry_at := await self._pull_image(pod, moment)) is not None:
            return retry_at
        pulled_at = self._pulled_at.setdefault(pod.uid, moment.mono)
        due = pulled_at + self.ctx.random_delay_s("start", pod.uid, self.delays.start_s)
        if moment.mono < due:
            return due
        start_s = self._get_start_s(pod, moment)
        started_at = pod.status.start_time
        if started_at is None or _numeric_annotation(pod, RUN_SECONDS) is not None:
            # The usual delay is part of an annotated start time, and not of the time to run.
            started_at = add_seconds(moment.wall, pulled_at - moment.mono if start_s else 0.0)
        if can_run:
            is_ready = self._can_be_ready(pod) and moment.since_s(started_at) >= (start_s or 0.0)
            body = kubelet_status.running_pod_status(
                pod, started_at, moment.wall, is_ready=is_ready
            )
        elif reason == pod_start.CRASH_LOOP or not pod.status.container_statuses:
            if pod.status.init_container_statuses:
                return None  # It comes from a dump, and its init container is what crashes.
            body = kubelet_status.stuck_pod_status(pod, reason, started_at)
        else:
            return None
        await self.ctx.patch(pod, body, how="strategic", subresource="status")
        return None

    async def _pull_image(self, pod: Pod, moment: Moment) -> float | None:
        """Return when to try again if the pull is throttled, and report that in the status."""
        retry_at = None if pod.uid in self._pulled_at else self.images.pull(pod, moment.mono)
        if retry_at is not None and not pod.status.container_statuses:
            body = kubelet_status.stuck_pod_status(
                pod, THROTTLED_REASON, pod.status.start_time or moment.wall, THROTTLED_MESSAGE
            )
            await self.ctx.patch(pod, body, how="strategic", subresource="status")
        return retry_at

    def _get_start_s(self, pod: Pod, moment: Moment) -> float | None:
        """Return a slow pod's time from ``startTime`` to ready, with any wait for its image."""
        start_s = pod_start.get_start_s(self.store, pod)
        if start_s and pod.status.start_time and self.images.has_failed(pod):
            started_at = moment.mono - moment.since_s(pod.status.start_time)
            waited_s = self._pulled_at.get(pod.uid, moment.mono) - started_at
            return start_s + max(round(waited_s), 0)
        return start_s

    def _can_be_ready(self, pod: Pod) -> bool:
        node = self.store.node(pod.node_name)
        on_node = node.metadata.labels.get(READY) if node else None
        if "false" in {pod.metadata.annotations.get(READY), on_node}:
            return False
        return pod.uid in self._has_been_ready or not pod_start.get_stuck_reason(self.store, pod)

    async def _make_ready(self, pod: Pod, moment: Moment) -> float | None:
        """Report a running pod as ready once its start time has passed."""
        start_s = self._get_start_s(pod, moment)
        if start_s and pod.status.start_time and pod.uid not in self._has_been_ready:
            left_s = start_s - moment.since_s(pod.status.start_time)
            if left_s > 0:
                return moment.after(left_s)
        current = await self.api.get(object_ref(pod))
        body = kubelet_status.pod_ready_patch(current.get("status", {}), moment.wall)
        await self.ctx.patch(pod, body, how="strategic", subresource="status")
        return None

    async def _sync_running_pod(self, pod: Pod, moment: Moment) -> float | None:
        run_s = _numeric_annotation(pod, RUN_SECONDS)
        if run_s is not None:
            ran_s = moment.since_s(pod.status.start_time)
            if ran_s < run_s:
                is_starting = not (pod.is_ready or pod.uid in self._has_been_ready)
                can_start = is_starting and self._can_be_ready(pod)
                ready_at = await self._make_ready(pod, moment) if can_start else None
                return earliest(ready_at, moment.after(run_s - ran_s))
            body = kubelet_status.terminated_pod_status(
                pod, int(_numeric_annotation(pod, EXIT_CODE) or 0), moment.wall
            )
            await self.ctx.patch(pod, body, how="strategic", subresource="status")
        elif not pod.is_ready and self._can_be_ready(pod):
            return await self._make_ready(pod, moment)
        return None

    def stops_at(self, pod: Pod, moment: Moment) -> float:
        """Return when the pod's containers exit; the first call counts as SIGTERM."""
        stop_at = self._stop_at.get(pod.uid)
        if stop_at is None:
            annotated_s = pod_start.parse_number(pod_start.inherit(self.store, pod, STOP_SECONDS))
            random_s = self.ctx.random_delay_s("stop", pod.uid, self.delays.stop_s)
            stop_s = random_s if annotated_s is None else annotated_s
            stop_at = moment.after(stop_s if pod.status.phase == "Running" else 0.0)
            self._stop_at[pod.uid] = stop_at
        return stop_at

    async def _stop_pod(self, pod: Pod, moment: Moment) -> float | None:
        """Wait for the containers to exit, at most until the grace period ends."""
        killed_at = moment.at(pod.gone_by or moment.wall)
        stop_at = self.stops_at(pod, moment)
        due = min(stop_at, killed_at)
        if moment.mono < due and not pod.is_terminal:
            return due
        if not pod.is_terminal:
            is_killed = killed_at < stop_at
            code = (
                kubelet_status.SIGKILL_EXIT_CODE
                if is_killed
                else kubelet_status.graceful_exit_code(_numeric_annotation(pod, RUN_SECONDS))
            )
            body = kubelet_status.terminated_pod_status(pod, code, moment.wall)
            await self.ctx.patch(pod, body, how="strategic", subresource="status")
        await self.ctx.delete(pod, grace_s=0)
        return None


def _affects_pods(old: Node, new: Node) -> bool:
    was_failing, is_failing = (node.metadata.labels.get(READY) == "false" for node in (old, new))
    if old.metadata.labels.get(pod_start.STUCK) != new.metadata.labels.get(pod_start.STUCK):
        return True
    return (was_failing and not is_failing) or old.is_ready != new.is_ready


def _numeric_annotation(pod: Pod, annotation: str) -> float | None:
    return pod_start.parse_number(pod.metadata.annotations.get(annotation, ""))
