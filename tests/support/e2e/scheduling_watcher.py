"""Observes kube-scheduler's decisions through the API server."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from tests.support.e2e import hollow_cluster
from tests.support.e2e.scheduler_extender import NominationExtender
from unmoor.model.core.meta import JSON

DECISION_TIMEOUT_S: Final = 30.0
"""A decision normally takes milliseconds, but the host may be busy."""
SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
UNSCHEDULABLE_REASONS: Final = {"Unschedulable", "SchedulingGated"}
"""SchedulerError is not included, since kube-scheduler retries it."""
PVC_NOT_SYNCED: Final = "waiting for ephemeral volume controller"
"""A transient failure: kube-scheduler has not yet seen a new PVC."""


class SchedulingDecision(NamedTuple):
    """A pod's node, or the reason why it is unschedulable."""

    node: str | None
    message: str = ""


@dataclass
class SchedulingWatcher:
    """Watched pods (by UID), PVCs and volume bindings."""

    extender: NominationExtender
    pods: dict[str, JSON] = field(default_factory=dict)
    claims: dict[str, JSON] = field(default_factory=dict)
    bound_volumes: dict[str, str] = field(default_factory=dict)
    """The volume that kube-scheduler has bound to each PVC."""
    changed: asyncio.Condition = field(default_factory=asyncio.Condition)

    async def follow(self, events: AsyncIterator[JSON]) -> None:
        """Apply the events of a watch."""
        async for event in events:
            body = event["object"]
            match body["kind"]:
                case "Pod":
                    self.pods[body["metadata"]["uid"]] = body
                case "PersistentVolumeClaim":
                    self.claims[hollow_cluster.key(body)] = body
                case "PersistentVolume":
                    if claim := body["spec"].get("claimRef"):
                        claim_key = f"{claim.get('namespace')}/{claim.get('name')}"
                        self.bound_volumes[claim_key] = body["metadata"]["name"]
                case _:
                    raise RuntimeError(f"a watch ended: {body}")
            async with self.changed:
                self.changed.notify_all()

    async def wait_for_decision(self, uid: str) -> SchedulingDecision:
        """Wait until kube-scheduler has decided on a pod."""
        try:
            async with asyncio.timeout(DECISION_TIMEOUT_S), self.changed:
                while (decision := self._decision(uid)) is None:
                    await self.changed.wait()
                return decision
        except TimeoutError:
            raise TimeoutError(
                f"no scheduling result within {DECISION_TIMEOUT_S} s: {self.pods.get(uid)}"
            ) from None

    def _decision(self, uid: str) -> SchedulingDecision | None:
        pod = self.pods.get(uid)
        if pod is None:
            return None
        if node := pod["spec"].get("nodeName") or self._selected_node(uid, pod):
            return SchedulingDecision(node)
        for condition in pod["status"].get("conditions", ()):
            message: str = condition.get("message", "")
            reason: str = condition.get("reason", "")
            if reason in UNSCHEDULABLE_REASONS and PVC_NOT_SYNCED not in message:
                return SchedulingDecision(None, f"{reason}: {message}")
        return None

    def _selected_node(self, uid: str, pod: JSON) -> str | None:
        """Return the selected node of a pod that only waits for its volumes.

        Two pods may wait for the same volume, so the PVC alone is not conclusive for the second.
        """
        feasible = self.extender.allowed.get(uid, ())
        for name in _claims(pod):
            claim = self.claims.get(name, {}).get("metadata", {})
            node = claim.get("annotations", {}).get(SELECTED_NODE)
            if node in feasible:
                return str(node)
            if feasible and name in self.bound_volumes:
                return " or ".join(feasible)
        return None


def _claims(pod: JSON) -> Iterator[str]:
    namespace = pod["metadata"]["namespace"]
    for name, _ in hollow_cluster.ephemeral_claims(pod):
        yield f"{namespace}/{name}"
    for volume in pod["spec"].get("volumes", ()):
        if claim := volume.get("persistentVolumeClaim"):
            yield f"{namespace}/{claim['claimName']}"
