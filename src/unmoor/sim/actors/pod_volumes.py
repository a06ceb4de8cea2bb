"""The attachable volumes of pods, looked up once, and which nodes a change concerns.

A pod keeps the volumes that it was found to have, even if somebody deletes its claim.

Must not: send anything.
"""

from __future__ import annotations

from typing import Any

from unmoor.model.base import Key
from unmoor.model.kinds import CLAIMS, PODS, VOLUMES
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy.shutdown.attach_detach import Attachable, volumes_of

KINDS = (PODS.kind, CLAIMS.kind, VOLUMES.kind)


def has_claims(pod: Pod) -> bool:
    """True if one of the pod's volumes comes from a PersistentVolumeClaim."""
    return any(one.persistent_volume_claim or one.ephemeral for one in pod.spec.volumes)


class PodVolumes:
    """A cache for one actor, which passes on every change of ``KINDS``."""

    def __init__(self, view: View) -> None:
        """Look things up in the live ``view``."""
        self._view = view
        self._known: dict[str, tuple[Attachable, ...]] = {}
        self._waiting: dict[Key, set[str]] = {}

    def of(self, pod: Pod) -> tuple[Attachable, ...]:
        """Return the volumes of those of the pod's claims that are bound."""
        if pod.uid in self._known or not has_claims(pod):
            return self._known.get(pod.uid, ())
        found, unbound = volumes_of(pod, self._view)
        for claim in unbound:
            self._waiting.setdefault(claim, set()).add(pod.node_name)
        if not unbound:
            self._known[pod.uid] = found
        return found

    def is_complete(self, pod: Pod) -> bool:
        """True once ``of`` has found a volume for every claim of a pod that has some."""
        return pod.uid in self._known

    def changed(self, kind: str, old: Any | None, new: Any | None) -> list[str]:
        """Take note of a change; return the names of the nodes that it concerns."""
        if kind == PODS.kind:
            if old is not None and (new is None or new.uid != old.uid):
                self._known.pop(old.uid, None)
            return [
                one.node_name for one in (old, new) if one and one.node_name and has_claims(one)
            ]
        if new is None:
            return []
        claims = (new,) if kind == CLAIMS.kind else self._view.claims_of(new.name)
        return sorted(node for claim in claims for node in self._waiting.pop(claim.key, ()))
