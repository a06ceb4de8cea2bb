"""A cache of each pod's attachable volumes.

A pod keeps its resolved volumes even if its claim is deleted.
"""

from typing import Any

from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS, PVCS, VOLUMES
from unmoor.model.state.snapshot import View
from unmoor.policy.shutdown.volumes import AttachableVolume, get_pod_volumes

KINDS = (PODS.kind, PVCS.kind, VOLUMES.kind)


def has_claims(pod: Pod) -> bool:
    return any(volume.persistent_volume_claim or volume.ephemeral for volume in pod.spec.volumes)


class PodVolumeCache:
    """One controller's cache. The controller must pass it every event for ``KINDS``."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._resolved: dict[str, tuple[AttachableVolume, ...]] = {}
        self._nodes_by_unbound_claim: dict[Key, set[str]] = {}

    def get(self, pod: Pod) -> tuple[AttachableVolume, ...]:
        """Return the volumes of the pod's bound claims."""
        if pod.uid in self._resolved or not has_claims(pod):
            return self._resolved.get(pod.uid, ())
        attachable, unbound = get_pod_volumes(pod, self._view)
        for claim in unbound:
            self._nodes_by_unbound_claim.setdefault(claim, set()).add(pod.node_name)
        if not unbound:
            self._resolved[pod.uid] = attachable
        return attachable

    def is_complete(self, pod: Pod) -> bool:
        """Return whether ``get`` has resolved all claims of a pod that has any."""
        return pod.uid in self._resolved

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> list[str]:
        """Handle a change; return the names of the affected nodes."""
        if kind == PODS.kind:
            if old is not None and (new is None or new.uid != old.uid):
                self._resolved.pop(old.uid, None)
            return [p.node_name for p in (old, new) if p and p.node_name and has_claims(p)]
        if new is None:
            return []
        claims = (new,) if kind == PVCS.kind else self._view.pvcs_by_volume(new.name)
        return sorted(
            node for claim in claims for node in self._nodes_by_unbound_claim.pop(claim.key, ())
        )
