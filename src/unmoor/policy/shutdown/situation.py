"""Where does a lost node stand: which pods and volumes are held on it, and what happens next?

It describes what kube-controller-manager does with its default flags (004:206-262, R25, R26).
The controller, ``unmoor rescue`` and ``unmoor explain`` all go by this one description.

Must not: judge whether the machine is powered off (``power``).
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from enum import StrEnum

import msgspec

from unmoor.engine.volumes import claims_of
from unmoor.model.cluster import SIMULATED_SCHEME
from unmoor.model.kinds import VOLUMES
from unmoor.model.moment import FIRST, Moment, later, rfc3339
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.model.storage import VolumeAttachment
from unmoor.model.taint import NO_EXECUTE, Taint, tolerates
from unmoor.model.wording import counted
from unmoor.policy.ownership import scheme_of
from unmoor.policy.shutdown.attach_detach import attachable, from_unique_name
from unmoor.policy.shutdown.taint_record import TAINT, taints_of

NAMED_MAX = 3
"""So many pods or volumes are named in one sentence."""


class PodState(StrEnum):
    """What holds a pod on the node."""

    TERMINATING = "terminating"
    """Deleted, and no kubelet has confirmed it."""
    BOUND = "bound"
    """Not deleted yet; an out-of-service taint with effect NoExecute deletes it."""
    TOLERATING = "tolerating"
    """It tolerates that taint without a time limit."""


class HeldPod(msgspec.Struct, frozen=True):
    """``name``: namespace/name. ``deleted_at``: when the present taints delete it, None: never."""

    name: str
    state: PodState
    deleted_at: datetime | None = None


class HeldVolume(msgspec.Struct, frozen=True, kw_only=True):
    """An attached volume. ``pods``: those on the node that use it; ``stays``: one of them stays."""

    name: str
    attachment: str
    pods: tuple[str, ...]
    stays: bool
    is_mounted: bool
    is_detaching: bool


class Situation(msgspec.Struct, frozen=True, kw_only=True):
    """One node. ``effects``: of its out-of-service taints. No finished or static pod is listed."""

    node: str
    rescue_command: str
    is_ready: bool
    effects: tuple[str, ...]
    pods: tuple[HeldPod, ...]
    volumes: tuple[HeldVolume, ...]

    @property
    def pods_left(self) -> tuple[str, ...]:
        """The pods that have yet to leave."""
        return tuple(one.name for one in self.pods if not _stays(one, self.effects))

    @property
    def volumes_left(self) -> tuple[str, ...]:
        """The volumes that have yet to be detached."""
        return tuple(one.name for one in self.volumes if not one.stays)

    @property
    def is_clean(self) -> bool:
        """Nothing is left that the taint would remove."""
        return not self.pods_left and not self.volumes_left


def situation_of(view: View, node: Node, moment: Moment) -> Situation:
    """Read a node's situation off its pods, VolumeAttachments, claims and volumes."""
    effects = tuple(one.effect for one in taints_of(node))
    pods = [
        (pod, _held_pod(node, pod, moment))
        for pod in sorted(view.pods_on(node.name), key=lambda pod: pod.key)
        if not pod.is_terminal and not pod.is_static
    ]
    unreadable = (
        HeldPod("/".join(key), PodState.BOUND) for key, _ in view.unreadable_pods_on(node.name)
    )
    volumes = (
        _held_volume(view, node, one, pods, effects) for one in view.attachments_on(node.name)
    )
    return Situation(
        node=node.name,
        rescue_command=rescue_command(node),
        is_ready=node.is_ready,
        effects=effects,
        pods=(*(held for _, held in pods), *unreadable),
        volumes=tuple(sorted(volumes, key=lambda one: one.name)),
    )


def outlook(found: Situation) -> tuple[str, ...]:
    """Say what happens next and when, a sentence each; nothing for a Ready, untainted node."""
    if found.is_ready and not found.effects:
        return ()
    return (*_about_pods(found), *_about_volumes(found))


def rescue_command(node: Node) -> str:
    """Return the command that taints this node, with a source of proof that suits it."""
    is_simulated = scheme_of(node.provider_id) == SIMULATED_SCHEME
    source = "--cloud simulated" if is_simulated else "--fencing exec:PROGRAM"
    return f"unmoor rescue node/{node.name} {source}"


def is_mounted(view: View, node: Node, volume: str, attachment: str) -> bool:
    """True when the node last reported this PersistentVolume in ``status.volumesInUse``.

    One that is deleted, or migrated from an in-tree plugin, is told by its VolumeAttachment's name.
    """
    found, in_use = attachable(view.get(VOLUMES, volume)), node.status.volumes_in_use
    if found is not None:
        return found.unique_name in in_use
    if not attachment.startswith("csi-"):
        return bool(in_use)  # it may be any of them
    listed = map(from_unique_name, in_use)
    return any(one is None or one.attachment_name(node.name) == attachment for one in listed)


def named(items: Sequence[str], noun: str) -> str:
    """Return ``4 pods (a, b, c, ...)``."""
    shown = [*items[:NAMED_MAX], *(["..."] if len(items) > NAMED_MAX else [])]
    return f"{counted(len(items), noun)} ({', '.join(shown)})"


def _stays(pod: HeldPod, effects: tuple[str, ...]) -> bool:
    if pod.state is PodState.TERMINATING or pod.deleted_at is not None:
        return False
    return pod.state is PodState.TOLERATING or (bool(effects) and NO_EXECUTE not in effects)


def _held_pod(node: Node, pod: Pod, moment: Moment) -> HeldPod:
    name = "/".join(pod.key)
    if pod.is_deleting:
        return HeldPod(name, PodState.TERMINATING)
    evicting = [one for one in node.spec.taints if one.effect == NO_EXECUTE]
    times = [
        later(max(one.time_added or moment.wall, pod.metadata.creation_timestamp or FIRST), for_s)
        for one in evicting
        if (for_s := _tolerated_s(pod, one)) is not None
    ]
    taint = next((one for one in evicting if one.key == TAINT.key), TAINT)
    state = PodState.TOLERATING if _tolerated_s(pod, taint) is None else PodState.BOUND
    return HeldPod(name, state, min(times, default=None))


def _tolerated_s(pod: Pod, taint: Taint) -> int | None:
    """The first matching toleration counts. None: without a limit."""
    for one in pod.spec.tolerations:
        if tolerates(one, taint):
            return None if one.toleration_seconds is None else max(one.toleration_seconds, 0)
    return 0


def _held_volume(
    view: View,
    node: Node,
    attachment: VolumeAttachment,
    pods: list[tuple[Pod, HeldPod]],
    effects: tuple[str, ...],
) -> HeldVolume:
    volume = attachment.spec.source.persistent_volume_name or ""
    claims = {claim.key for claim in view.claims_of(volume)}
    users = [
        held for pod, held in pods if any((pod.namespace, one) in claims for one in claims_of(pod))
    ]
    return HeldVolume(
        name=volume or attachment.name,
        attachment=attachment.name,
        pods=tuple(one.name for one in users),
        stays=any(_stays(one, effects) for one in users),
        is_mounted=is_mounted(view, node, volume, attachment.name),
        is_detaching=attachment.is_deleting,
    )


def _about_pods(found: Situation) -> list[str]:
    by_state = {state: [p.name for p in found.pods if p.state is state] for state in PodState}
    said = []
    if terminating := by_state[PodState.TERMINATING]:
        if found.is_ready:
            then = "left to the kubelet, as the node is Ready"
        elif found.effects:
            then = "force deleted at the pod garbage collector's next pass (every 20 s)"
        else:
            then = "stuck until the node returns or is tainted out-of-service"
        said.append(f"{named(terminating, 'terminating pod')}: {then}")
    for at in sorted({one.deleted_at for one in found.pods if one.deleted_at is not None}):
        due = [one.name for one in found.pods if one.deleted_at == at]
        said.append(f"{named(due, 'pod')}: due for deletion by a NoExecute taint at {rfc3339(at)}")
    if (bound := by_state[PodState.BOUND]) and found.effects and NO_EXECUTE not in found.effects:
        said.append(
            f"{named(bound, 'pod')}: not deleted by effect {found.effects[0]}, which only frees "
            "pods that are terminating already; use NoExecute, or delete the pods"
        )
    if tolerating := by_state[PodState.TOLERATING]:
        said.append(
            f"{named(tolerating, 'pod')}: tolerating the out-of-service taint, so not deleted by it"
        )
    return said


def _about_volumes(found: Situation) -> list[str]:
    by_fate: dict[str, list[str]] = {}
    for one in found.volumes:
        by_fate.setdefault(_fate(found, one), []).append(one.name)
    return [f"{named(volumes, 'volume')}: {fate}" for fate, volumes in by_fate.items()]


def _fate(found: Situation, volume: HeldVolume) -> str:
    if volume.is_detaching:
        return "being detached by the CSI attacher"
    if volume.stays:
        return "attached for a pod that stays"
    if found.effects or not volume.is_mounted:
        return "detached as soon as the pod is gone"
    return (
        "detached by force 6 minutes after the pod is gone, which can corrupt data if the machine "
        "still runs; with disable-force-detach-on-timeout, only by the out-of-service taint "
        f"(`{found.rescue_command}`)"
    )
