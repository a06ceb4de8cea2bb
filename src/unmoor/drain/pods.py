"""Classifies pods for emptiness checks and drains.

| pod | counts | evicted |
|---|---|---|
| per-node: static (mirror), a mount pod, or of a DaemonSet or a similar controller | no | no |
| Succeeded or Failed | no | no |
| terminating | yes | no |
| stuck terminating | no | no |
| any other, including bare and do-not-evict | yes | yes |

A pod that tolerates the unschedulable taint is an ordinary pod.

A skewed wall clock misreads the server's deletion timestamp. Callers that act on a stuck pod
therefore also record when they first saw it terminating, and its full grace period must have passed
on the monotonic clock too.
"""

from collections.abc import Iterable, Mapping

import msgspec

from unmoor.model.core import taint
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import KINDS, PODS, STATEFUL_SETS
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View


class PodDrainClass(msgspec.Struct, frozen=True):
    """How a pod affects the disruption of its node: one row of the table above."""

    counts: bool
    """The pod makes its node non-empty, a command must reschedule it, and a drain waits for it."""
    is_evicted: bool
    """A drain evicts it, so its PDB or annotation may block voluntary disruption."""
    description: str


STATIC = PodDrainClass(False, False, "static")
DAEMON = PodDrainClass(False, False, "owned by a DaemonSet")
TERMINAL = PodDrainClass(False, False, "finished")
STUCK = PodDrainClass(False, False, "stuck terminating")
TERMINATING = PodDrainClass(True, False, "terminating")
ORDINARY = PodDrainClass(True, True, "an ordinary pod")


def explain_unreadable(key: Key, problem: str) -> Message:
    return Message(
        f"pod {'/'.join(key)} cannot be decoded: {problem}",
        "it blocks its node until you correct the field (see `kubectl explain pod --recursive`) or "
        "delete the pod",
    )


def describe_unreadable(key: Key, problem: str) -> str:
    return str(explain_unreadable(key, problem))


class StuckPodTimeouts(msgspec.Struct, frozen=True):
    """When a terminating pod counts as stuck: ``after_s`` past its grace period, by both the wall
    clock and the monotonic clock.

    ``first_seen`` maps pod UIDs to the monotonic time at which they were first seen terminating; a
    pod that is not listed counts as first seen now. If it is None, only the wall clock is used,
    which suffices for callers that delete nothing.
    """

    after_s: float
    first_seen: Mapping[str, float] | None = None

    def is_stuck(self, pod: Pod, moment: Moment) -> bool:
        if not pod.is_stuck(moment.wall, self.after_s):
            return False
        if self.first_seen is None:
            return True
        seen_at = self.first_seen.get(pod.uid, moment.mono)
        return moment.mono > seen_at + pod.longest_grace_s + self.after_s


def get_stuck_timeouts(
    view: View, first_seen: Mapping[str, float] | None = None
) -> StuckPodTimeouts:
    return StuckPodTimeouts(view.settings.timing.stuck_terminating_timeout_s, first_seen)


def get_top_owner(view: View, pod: Pod) -> tuple[str, str]:
    """Return the kind and ``namespace/name`` of the pod's top-level owner, for messages."""
    owner = pod.metadata.controller
    if owner is None:
        return PODS.kind, "/".join(pod.key)
    if owner.qualified_kind in KINDS and (
        parent := view.get(KINDS[owner.qualified_kind], owner.name, pod.namespace)
    ):
        owner = parent.metadata.controller or owner
    return owner.qualified_kind, f"{pod.namespace}/{owner.name}"


def classify_pod(pod: Pod, moment: Moment, timeouts: StuckPodTimeouts) -> PodDrainClass:
    if pod.is_static:
        return STATIC
    if pod.is_daemon:
        return DAEMON
    if pod.is_terminal:
        return TERMINAL
    if not pod.is_deleting:
        return ORDINARY
    return STUCK if timeouts.is_stuck(pod, moment) else TERMINATING


def filter_counted(
    pods: Iterable[Pod], moment: Moment, timeouts: StuckPodTimeouts
) -> tuple[Pod, ...]:
    """Return the pods that make a node non-empty, and that its drain waits for."""
    return tuple(pod for pod in pods if classify_pod(pod, moment, timeouts).counts)


def filter_evictable(
    pods: Iterable[Pod], moment: Moment, timeouts: StuckPodTimeouts
) -> tuple[Pod, ...]:
    return tuple(pod for pod in pods if classify_pod(pod, moment, timeouts).is_evicted)


def filter_stuck(
    pods: Iterable[Pod], moment: Moment, timeouts: StuckPodTimeouts
) -> tuple[Pod, ...]:
    return tuple(pod for pod in pods if classify_pod(pod, moment, timeouts) is STUCK)


def has_ephemeral_volume(pod: Pod) -> bool:
    """Return whether each replacement pod needs a new PVC before it can be bound."""
    return any(volume.ephemeral for volume in pod.spec.volumes)


def is_stateful(pod: Pod) -> bool:
    """Return whether a StatefulSet owns the pod, and so recreates it only after the old one is
    gone.
    """
    owner = pod.metadata.controller
    return owner is not None and owner.qualified_kind == STATEFUL_SETS.kind


def tolerates_cordon(pod: Pod) -> bool:
    """Return whether the pod's replacement may be scheduled onto a cordoned node."""
    return not pod.is_unmanaged and any(
        taint.tolerates(toleration, taint.CORDON) or taint.tolerates(toleration, taint.DISRUPTED)
        for toleration in pod.spec.tolerations
    )
