"""The DaemonSet controller: one pre-bound pod on every eligible node.

Capacity and cordons are ignored, and a deleted pod is recreated while its node exists, which is why
a drain skips these pods. After a template change, pods are deleted as ``maxUnavailable`` allows;
there is no surge. Of several pods on a node, only the oldest is kept.
"""

from typing import Any, ClassVar

import msgspec
from msgspec.structs import replace

from unmoor.engine.pods.affinity_terms import content_key
from unmoor.engine.scheduling import filters
from unmoor.model.core.meta import JSON, Object
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import scale_int_or_percent
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import NO_EXECUTE
from unmoor.model.core.workload import DAEMON_TOLERATIONS, DaemonSet
from unmoor.model.kinds import DAEMON_SETS, NODES, PODS, REVISIONS
from unmoor.model.moment import Moment
from unmoor.runtime.reconcile.reconciler import new_or_old
from unmoor.sim.controller import ControllerContext, Key
from unmoor.sim.controllers.controller_revision import (
    REVISION_HASH_LABEL,
    RevisionHistory,
    RevisionStatus,
)
from unmoor.sim.controllers.pod_control import AdoptingController, build_pod, with_labels


class DaemonSetController(AdoptingController):
    """Manages the pods of each DaemonSet."""

    owner = DAEMON_SETS
    kinds: ClassVar[tuple[str, ...]] = (DAEMON_SETS.kind, NODES.kind, PODS.kind, REVISIONS.kind)

    def __init__(self, ctx: ControllerContext) -> None:
        super().__init__(ctx)
        self._revisions = RevisionHistory(ctx, DAEMON_SETS)
        self._should_run_cache: dict[str, dict[bytes, bool]] = {}
        """Whether a pod should run, by node and pod spec; invalidated when the node changes."""
        self._adopted: set[str] = set()
        """The UIDs of adopted pods, which come from no revision and so are outdated."""

    async def adopt(self, owner: Object, pod: Pod) -> None:
        await super().adopt(owner, pod)
        self._adopted.add(pod.uid)

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        if kind != NODES.kind:
            super().on_event(kind, old, new)
            return
        self._should_run_cache.pop(new_or_old(old, new).name, None)
        if old is None or new is None or _has_node_changed(old, new):
            for key in sorted(self.store.all(DAEMON_SETS)):
                self.enqueue(key)

    async def sync(self, key: Key, moment: Moment) -> float | None:
        del moment
        owner = self.store.get(DAEMON_SETS, key[1], key[0])
        if owner is None or owner.is_deleting:
            return None
        await self.adopt_pods(owner)
        spec = await self.get_spec(owner)
        revision = await self._revisions.sync_revision(owner, spec["template"])
        template = with_labels(
            _with_daemon_tolerations(spec["template"]),
            {REVISION_HASH_LABEL: revision.update_revision},
        )
        probe = msgspec.convert(
            build_pod(DAEMON_SETS, owner, "probe", template, None), Pod, strict=False
        )
        pods_by_node: dict[str, list[Pod]] = {}
        for pod in self.store.pods_owned_by(owner.uid):
            pods_by_node.setdefault(pod.node_name, []).append(pod)
        desired, content = 0, content_key(probe.spec)
        for node in self.store.sorted(NODES):
            should_run = self._should_run(probe, content, node)
            desired += should_run
            pods = pods_by_node.get(node.name, [])
            if should_run and len(pods) == 1 and not pods[0].is_terminal:
                continue
            should_keep = should_run or (bool(pods) and _should_continue_running(probe, node))
            await self._sync_node(owner, node, pods, template if should_keep else None)
        await self._rolling_update(owner, spec, desired, revision)
        await self._update_status(owner, desired, revision)
        return None

    def _should_run(self, probe: Pod, content: bytes, node: Node) -> bool:
        is_current = self.store.node(node.name) is node  # It may have changed during a write.
        cached = self._should_run_cache.setdefault(node.name, {}) if is_current else {}
        if content not in cached:
            cached[content] = not filters.filter_daemon_pod(probe, node)
        return cached[content]

    async def _rolling_update(
        self, owner: DaemonSet, spec: JSON, desired: int, revision: RevisionStatus
    ) -> None:
        """Delete outdated pods; unready ones do not count against maxUnavailable."""
        strategy = spec.get("updateStrategy") or {}
        rolling = strategy.get("rollingUpdate") or {}
        if strategy.get("type") == "OnDelete":
            return
        pods = self.active_pods(owner)
        max_unavailable = max(scale_int_or_percent(rolling.get("maxUnavailable", 1), desired), 1)
        unavailable = desired - sum(p.is_ready for p in pods)
        outdated = sorted(
            (p for p in pods if revision.is_outdated(p) or p.uid in self._adopted),
            key=lambda p: (p.is_ready, p.name),
        )
        for p in outdated:
            if not p.is_ready or unavailable < max_unavailable:
                unavailable += p.is_ready
                await self.ctx.delete(p)

    async def _sync_node(
        self, owner: DaemonSet, node: Node, pods: list[Pod], template: JSON | None
    ) -> None:
        if template is not None and not pods:
            overrides = {"nodeName": node.name}
            await self.create_pod(owner, f"{owner.name}-{node.name}", template, overrides)
        active = (pod for pod in pods if not pod.is_deleting and not pod.is_terminal)
        oldest = min(
            active, key=lambda p: (str(p.metadata.creation_timestamp), p.name), default=None
        )
        for pod in pods:
            if not pod.is_deleting and (template is None or pod is not oldest):
                await self.ctx.delete(pod)

    async def _update_status(
        self, owner: DaemonSet, desired: int, revision: RevisionStatus
    ) -> None:
        pods = self.active_pods(owner)
        ready = sum(pod.is_ready for pod in pods)
        status = {
            "desiredNumberScheduled": desired,
            "currentNumberScheduled": len(pods),
            "updatedNumberScheduled": sum(not revision.is_outdated(pod) for pod in pods),
            "numberMisscheduled": 0,
            "numberReady": ready,
            "numberAvailable": ready,
            "observedGeneration": owner.metadata.generation,
        }
        await self.update_status(owner, status)


def _should_continue_running(probe: Pod, node: Node) -> bool:
    """Return whether an existing pod may stay on the node.

    Only NoExecute taints count, so the NoSchedule taint of a node that is shutting down removes no
    pod.
    """
    taints = tuple(taint for taint in node.spec.taints if taint.effect == NO_EXECUTE)
    return not filters.filter_daemon_pod(
        probe, replace(node, spec=replace(node.spec, taints=taints))
    )


def _has_node_changed(old: Node, new: Node) -> bool:
    return old.spec != new.spec or old.metadata.labels != new.metadata.labels


def _with_daemon_tolerations(template: JSON) -> JSON:
    spec = template.get("spec", {})
    defaults = msgspec.to_builtins(DAEMON_TOLERATIONS)
    return {
        **template,
        "spec": {**spec, "tolerations": [*(spec.get("tolerations") or []), *defaults]},
    }
