"""The controllers of a cluster that was restored from a dump.

A dump may lack owners and templates, and no operator runs here. So a pod that goes is replaced by
a copy of itself, whatever controls it, and nothing changes until somebody removes a pod.

Left out: rollouts, the end of Jobs, the status of owners, attaching volumes.

Must not: change a restored pod, or a restored node that is up.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any, ClassVar

import msgspec

from unmoor.lifecycle.planning.arrivals import due_at
from unmoor.model import kinds, names
from unmoor.model.base import JSON, Ref
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.workload import DaemonSet
from unmoor.sim.actors.actor import Actor, Key, Stage
from unmoor.sim.actors.budgets import Budgets
from unmoor.sim.actors.daemonsets import DaemonSets
from unmoor.sim.actors.hollow import ready_condition

PREFIX_CHARS = 200
_COPIED = ("namespace", "labels", "annotations", "ownerReferences")
_NOT_COPIED = ("nodeName", "schedulerName", "ephemeralContainers")


def workload_of(pod: Pod) -> str:
    """Return the uid of the controller that would replace the pod elsewhere, "" for none."""
    owner = pod.metadata.controller
    return "" if owner is None or pod.is_of_its_node else owner.uid


def _keeps_name(pod: Pod) -> bool:
    owner = pod.metadata.controller
    return owner is not None and owner.kind == kinds.STATEFUL_SETS.kind


class Successors(Actor):
    """Replaces a pod when its deletion begins; one of a StatefulSet when it is gone."""

    kinds: ClassVar[tuple[str, ...]] = ("Pod",)

    def __init__(self, stage: Stage, read: Callable[[Ref], JSON]) -> None:
        """``read`` returns a whole object without waiting."""
        super().__init__(stage)
        self._read = read
        self._bodies: dict[Key, JSON] = {}
        self._due: dict[str, Pod] = {}
        self._dismissed: set[str] = set()
        self._made = 0
        self.origin: dict[Key, Key] = {}
        """For each pod by (namespace, name), the first pod in its line of successors."""
        self.replicas: Counter[str] = Counter()
        """How many pods each controller, by uid, is to have."""

    def enter(self) -> None:
        """Take the pods that there are for the pods that are wanted."""
        for pod in self.store.sorted(kinds.PODS):
            is_replaced = pod.is_deleting and not _keeps_name(pod)
            if workload_of(pod) and not pod.is_terminal and not is_replaced:
                self._bodies[pod.key] = self._read(kinds.ref_of(pod))
                self.origin[pod.key] = pod.key
                self.replicas[workload_of(pod)] += 1
        super().enter()

    def look(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Mark each pod that goes, once."""
        del kind
        if old is None or old.key not in self._bodies or old.uid in self._dismissed:
            return
        if new is None or (new.is_deleting and not _keeps_name(old)):
            self._dismissed.add(old.uid)
            self._due[old.uid] = old
            self.mark((old.uid,))

    async def play(self, key: Key, moment: Moment) -> float | None:
        """Create one successor."""
        del moment
        pod = self._due[key[0]]
        await self._copy(pod, self.origin[pod.key])
        del self._due[key[0]]
        return None

    async def scale_up(self, like: Pod) -> None:
        """Give a restored pod's controller one more pod like it."""
        self.replicas[workload_of(like)] += 1
        await self._copy(like, None)

    async def scale_down(self, pod: Pod) -> None:
        """Delete a pod for good."""
        self.replicas[workload_of(pod)] -= 1
        self._dismissed.add(pod.uid)
        await self.stage.delete(pod)

    async def _copy(self, pod: Pod, origin: Key | None) -> None:
        body = self._bodies[pod.key]
        self._made += 1
        name = body["metadata"]["name"]
        name = name if _keeps_name(pod) else f"{name[:PREFIX_CHARS]}-r{self._made}"
        ref = kinds.PODS.ref(name, pod.namespace)
        self._bodies[ref.key], self.origin[ref.key] = body, origin or ref.key
        meta = {key: one for key, one in body["metadata"].items() if key in _COPIED}
        spec = {key: one for key, one in body.get("spec", {}).items() if key not in _NOT_COPIED}
        await self.stage.create(ref, {"metadata": meta | {"name": name}, "spec": spec})


class RestoredBudgets(Budgets):
    """Also expects the pods of operators, as their scale subresource would report them."""

    def __init__(self, successors: Successors) -> None:
        """Ask ``successors`` for the sizes that no object tells."""
        super().__init__(successors.stage)
        self._replicas = successors.replicas

    def _expected(self, pods: list[Pod]) -> int:
        custom = {workload_of(pod) for pod in pods if self._scaled_owner(pod) is None}
        return super()._expected(pods) + sum(self._replicas[uid] for uid in custom)


class RestoredDaemonSets(DaemonSets):
    """Serves new nodes only."""

    _restored: frozenset[str] = frozenset()

    def enter(self) -> None:
        """Note the nodes that have their pods already."""
        self._restored = frozenset(node.uid for node in self.store.sorted(kinds.NODES))
        super().enter()

    async def _keep(
        self, owner: DaemonSet, node: Node, there: list[Pod], template: JSON | None
    ) -> None:
        if node.uid not in self._restored:
            await super()._keep(owner, node, there, template)


class StartingNodes(Actor):
    """Makes the nodes ready that were starting in the dump, when a plan expects them to be."""

    kinds: ClassVar[tuple[str, ...]] = ("Node", "Machine")

    def enter(self) -> None:
        """Set the time for each."""
        super().enter()
        for machine in self.store.sorted(kinds.MACHINES):
            if machine.node_name and (at := due_at(machine, self.stage.clock.now())) is not None:
                self.mark_at((machine.node_name,), at)

    def look(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Later nodes are their kubelets' to start."""

    async def play(self, key: Key, moment: Moment) -> float | None:
        """Do the rest of what its kubelet and the cloud controller had to do."""
        if node := self.store.node(key[0]):
            kept = [one for one in node.spec.taints if one.identity not in names.EPHEMERAL_TAINTS]
            await self.stage.patch(node, {"spec": {"taints": msgspec.to_builtins(kept)}})
            body = {"status": {"conditions": [ready_condition(moment.wall, is_ready=True)]}}
            await self.stage.patch(node, body, how="strategic", subresource="status")
        return None


class NodeAgents(Actor):
    """What CNI and CSI drivers do: lift the startup taints of new nodes, and detach volumes."""

    kinds: ClassVar[tuple[str, ...]] = ("Node", "Pod", "Machine", "VolumeAttachment")

    def look(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Mark a node that is starting, or that has lost a pod with volumes."""
        if kind == "Node" and new is not None and not new.is_initialized:
            self.mark((new.name,))
        elif kind == "Pod" and new is None and old is not None and old.spec.volumes:
            self.mark((old.node_name,))

    async def play(self, key: Key, moment: Moment) -> float | None:
        """Serve one node."""
        del moment
        await self._detach(key[0])
        node = self.store.node(key[0])
        if node and node.is_ready and (machine := self.store.machine_of(node)):
            startup = {one.identity for one in machine.spec.startup_taints}
            kept = [one for one in node.spec.taints if one.identity not in startup]
            if len(kept) < len(node.spec.taints):
                body = {"spec": {"taints": msgspec.to_builtins(kept)}}
                await self.stage.patch(node, body, seen="this version")
        return None

    async def _detach(self, node: str) -> None:
        used = {
            (pod.namespace, claim.claim_name if claim else f"{pod.name}-{volume.name}")
            for pod in self.store.pods_on(node)
            for volume in pod.spec.volumes
            if (claim := volume.persistent_volume_claim) or volume.ephemeral
        }
        for one in self.store.attachments_on(node):
            claims = self.store.claims_of(one.spec.source.persistent_volume_name or "")
            if used.isdisjoint(claim.key for claim in claims):
                await self.stage.delete(one)
