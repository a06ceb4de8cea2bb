"""Describes the pods and volumes stuck on a lost node, and what happens to them next.

This models kube-controller-manager with default flags. The controller, ``unmoor rescue``
and ``unmoor explain`` all use it. It does not decide whether the machine is powered off.
"""

from collections.abc import Sequence
from datetime import datetime
from enum import StrEnum

import msgspec

from unmoor.engine.pods.volumes import get_claim_names
from unmoor.model import names
from unmoor.model.cluster import AWS_SCHEME, SIMULATED_SCHEME, UNKNOWN_SCHEME
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import VolumeAttachment
from unmoor.model.core.taint import NO_EXECUTE, Taint, tolerates
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import VOLUMES
from unmoor.model.moment import MIN_TIME, Moment, add_seconds, rfc3339
from unmoor.model.state.managed_by import get_scheme
from unmoor.model.state.snapshot import View
from unmoor.policy.shutdown.out_of_service_taint import TAINT, get_out_of_service_taints
from unmoor.policy.shutdown.volumes import from_unique_name, to_attachable

MAX_LISTED_ITEMS = 3
"""Number of pods or volumes named in one message."""


class StuckPodState(StrEnum):
    """Why a pod is still on the node."""

    TERMINATING = "terminating"
    """The pod was deleted, but no kubelet has confirmed that it stopped."""
    BOUND = "bound"
    """The pod is not deleted yet. An out-of-service taint with effect NoExecute deletes it."""
    TOLERATING = "tolerating"
    """The pod tolerates the out-of-service taint without a time limit."""


class StuckPod(msgspec.Struct, frozen=True):
    """A pod by ``namespace/name``. ``deleted_at`` is when the current taints delete it."""

    name: str
    state: StuckPodState
    deleted_at: datetime | None = None


class StuckVolume(msgspec.Struct, frozen=True, kw_only=True):
    """An attached volume and the pods that use it. ``is_still_needed`` means that one of them will
    stay on the node.
    """

    name: str
    attachment: str
    pods: tuple[str, ...]
    is_still_needed: bool
    is_mounted: bool
    is_detaching: bool


class LostNodeStatus(msgspec.Struct, frozen=True, kw_only=True):
    """What is left on a lost node: its volumes, and its pods other than finished and static ones.

    ``taint_effects`` holds the effects of its out-of-service taints.
    """

    rescue_command: str
    is_ready: bool
    taint_effects: tuple[str, ...]
    pods: tuple[StuckPod, ...]
    volumes: tuple[StuckVolume, ...]

    @property
    def pods_left(self) -> tuple[str, ...]:
        return tuple(pod.name for pod in self.pods if not _remains_on_node(pod, self.taint_effects))

    @property
    def volumes_left(self) -> tuple[str, ...]:
        return tuple(volume.name for volume in self.volumes if not volume.is_still_needed)

    @property
    def is_clean(self) -> bool:
        """Whether no pod or volume is left that the out-of-service taint would remove."""
        return not self.pods_left and not self.volumes_left


def get_lost_node_status(view: View, node: Node, moment: Moment) -> LostNodeStatus:
    effects = tuple(taint.effect for taint in get_out_of_service_taints(node))
    pods = [
        (pod, _build_stuck_pod(node, pod, moment))
        for pod in sorted(view.pods_on(node.name), key=lambda pod: pod.key)
        if not pod.is_terminal and not pod.is_static
    ]
    unreadable = (
        StuckPod("/".join(key), StuckPodState.BOUND)
        for key, _ in view.unreadable_pods_on(node.name)
    )
    volumes = (
        _build_stuck_volume(view, node, attachment, pods, effects)
        for attachment in view.attachments_on(node.name)
    )
    return LostNodeStatus(
        rescue_command=format_rescue_command(node),
        is_ready=node.is_ready,
        taint_effects=effects,
        pods=(*(stuck_pod for _, stuck_pod in pods), *unreadable),
        volumes=tuple(sorted(volumes, key=lambda volume: volume.name)),
    )


def describe_next_steps(status: LostNodeStatus) -> tuple[str, ...]:
    """Describe what happens next and when. Return () for a Ready, untainted node."""
    if status.is_ready and not status.taint_effects:
        return ()
    return (*_describe_pods(status), *_describe_volumes(status))


def needs_rescue(node: Node) -> bool:
    return node.is_unreachable and not get_out_of_service_taints(node)


def describe_lost_remedy(node: Node) -> str:
    """Deleting the node first could start a second copy of a pod that is still running.

    The termination finalizer would prevent that, but a snapshot adds it to every node that it
    adopts. Terminating the instance is safe whether or not the real node has it.
    """
    has_finalizer = names.TERMINATION_FINALIZER in node.metadata.finalizers
    if has_finalizer and get_scheme(node.provider_id) == AWS_SCHEME:
        return "bring the machine back, or terminate its instance, which also removes the node"
    return (
        f"bring the machine back, or power it off and run `{format_rescue_command(node)}` before "
        "you delete the node"
    )


def format_rescue_command(node: Node) -> str:
    """Return the ``unmoor rescue`` command for this node, with a suitable flag for confirming that
    it is powered off.
    """
    source = {
        SIMULATED_SCHEME: "--cloud simulated",
        UNKNOWN_SCHEME: "--fencing redfish --redfish-config FILE",
    }.get(get_scheme(node.provider_id) or UNKNOWN_SCHEME, "--fencing exec:PROGRAM")
    return f"unmoor rescue node/{node.name} {source}"


def is_mounted(view: View, node: Node, volume: str, attachment: str) -> bool:
    """Return whether the node last reported this PersistentVolume in ``volumesInUse``.

    A deleted or in-tree migrated volume is identified by the name of its VolumeAttachment.
    """
    csi_volume, in_use = to_attachable(view.get(VOLUMES, volume)), node.status.volumes_in_use
    if csi_volume is not None:
        return csi_volume.unique_name in in_use
    if not attachment.startswith("csi-"):
        return bool(in_use)  # It may be any of them.
    listed = map(from_unique_name, in_use)
    return any(v is None or v.get_attachment_name(node.name) == attachment for v in listed)


def format_items(items: Sequence[str], noun: str) -> str:
    """Return ``4 pods (a, b, c, ...)``."""
    shown = [*items[:MAX_LISTED_ITEMS], *(["..."] if len(items) > MAX_LISTED_ITEMS else [])]
    return f"{pluralize(len(items), noun)} ({', '.join(shown)})"


def _remains_on_node(pod: StuckPod, effects: tuple[str, ...]) -> bool:
    if pod.state is StuckPodState.TERMINATING or pod.deleted_at is not None:
        return False
    return pod.state is StuckPodState.TOLERATING or (bool(effects) and NO_EXECUTE not in effects)


def _build_stuck_pod(node: Node, pod: Pod, moment: Moment) -> StuckPod:
    name = "/".join(pod.key)
    if pod.is_deleting:
        return StuckPod(name, StuckPodState.TERMINATING)
    evicting = [t for t in node.spec.taints if t.effect == NO_EXECUTE]
    times = [
        add_seconds(
            max(t.time_added or moment.wall, pod.metadata.creation_timestamp or MIN_TIME), delay_s
        )
        for t in evicting
        if (delay_s := _get_toleration_s(pod, t)) is not None
    ]
    taint = next((t for t in evicting if t.key == TAINT.key), TAINT)
    state = (
        StuckPodState.TOLERATING if _get_toleration_s(pod, taint) is None else StuckPodState.BOUND
    )
    return StuckPod(name, state, min(times, default=None))


def _get_toleration_s(pod: Pod, taint: Taint) -> int | None:
    """Return the seconds of the first matching toleration, or None if it has no time limit."""
    for rule in pod.spec.tolerations:
        if tolerates(rule, taint):
            return None if rule.toleration_seconds is None else max(rule.toleration_seconds, 0)
    return 0


def _build_stuck_volume(
    view: View,
    node: Node,
    attachment: VolumeAttachment,
    pods: list[tuple[Pod, StuckPod]],
    effects: tuple[str, ...],
) -> StuckVolume:
    volume = attachment.spec.source.persistent_volume_name or ""
    claims = {claim.key for claim in view.pvcs_by_volume(volume)}
    users = [
        stuck_pod
        for pod, stuck_pod in pods
        if any((pod.namespace, name) in claims for name in get_claim_names(pod))
    ]
    return StuckVolume(
        name=volume or attachment.name,
        attachment=attachment.name,
        pods=tuple(user.name for user in users),
        is_still_needed=any(_remains_on_node(user, effects) for user in users),
        is_mounted=is_mounted(view, node, volume, attachment.name),
        is_detaching=attachment.is_deleting,
    )


def _describe_pods(status: LostNodeStatus) -> list[str]:
    by_state = {state: [p.name for p in status.pods if p.state is state] for state in StuckPodState}
    messages = []
    if terminating := by_state[StuckPodState.TERMINATING]:
        if status.is_ready:
            next_step = "handled by the kubelet, since the node is Ready"
        elif status.taint_effects:
            next_step = "force deleted at the pod garbage collector's next pass (every 20 s)"
        else:
            next_step = "stuck until the node returns or is tainted out-of-service"
        messages.append(f"{format_items(terminating, 'terminating pod')}: {next_step}")
    for at in sorted({pod.deleted_at for pod in status.pods if pod.deleted_at is not None}):
        due = [pod.name for pod in status.pods if pod.deleted_at == at]
        messages.append(
            f"{format_items(due, 'pod')}: due for deletion by a NoExecute taint at {rfc3339(at)}"
        )
    if (
        (bound := by_state[StuckPodState.BOUND])
        and status.taint_effects
        and NO_EXECUTE not in status.taint_effects
    ):
        messages.append(
            f"{format_items(bound, 'pod')}: not deleted by effect {status.taint_effects[0]}, which "
            "only releases pods that are already terminating; use NoExecute, or delete the pods"
        )
    if tolerating := by_state[StuckPodState.TOLERATING]:
        messages.append(
            f"{format_items(tolerating, 'pod')}: not deleted, since the out-of-service taint is "
            "tolerated"
        )
    return messages


def _describe_volumes(status: LostNodeStatus) -> list[str]:
    by_outcome: dict[str, list[str]] = {}
    for volume in status.volumes:
        by_outcome.setdefault(_describe_detach(status, volume), []).append(volume.name)
    return [f"{format_items(group, 'volume')}: {outcome}" for outcome, group in by_outcome.items()]


def _describe_detach(status: LostNodeStatus, volume: StuckVolume) -> str:
    if volume.is_detaching:
        return "being detached by the CSI attacher"
    if volume.is_still_needed:
        return "attached for a pod that is not deleted"
    if status.taint_effects or not volume.is_mounted:
        return "detached as soon as the pod is gone"
    return (
        "force detached 6 minutes after the pod is gone, which can corrupt data if the machine is "
        "still running; with disable-force-detach-on-timeout, detached only by the out-of-service "
        f"taint (`{status.rescue_command}`)"
    )
