"""Decides when a successor that skews a topology spread surges in turn.

An eviction would keep the spread even, but cost the floor a pod. A second surge keeps both:

1. The successor is marked with the old pod's domain as its *target*. Only then is the old pod
   evicted, so that a restart loses nothing.
2. Once kube-scheduler no longer counts the old pod, the successor is released. The spread now sends
   the next pod to the target, and the Deployment stays within ``maxSurge``.
3. The successor is evicted once it is replaced. If that fails, it is restored, and the spread is as
   uneven as a rolling update could have left it.

There is no third surge, since no drain runs on the successor's node.
"""

from enum import Enum, auto

from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import (
    surge,
    surge_default,
    surge_eligibility,
    surge_refusals,
    surge_rejections,
    surge_spread,
    surge_timeout,
    surge_undo,
)
from unmoor.drain.surges.surge_spread import Misplaced
from unmoor.drain.workloads import deployments
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment
from unmoor.model.memo import memoize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View


class Start(Enum):
    """What happens next to a successor that is marked, but not yet released."""

    WAIT = auto()
    RELEASE = auto()
    UNMARK = auto()


def find_unmarked(view: View, released: Pod, moment: Moment) -> Misplaced | None:
    """Return the successor that must be marked before this pod is evicted."""
    if not released.is_released or not surge.is_replaced(view, released):
        return None
    misplaced = surge_spread.find_misplaced(view, released)
    if misplaced is None or not _may_surge(view, misplaced.pod, moment):
        return None
    is_failing = surge_rejections.find_rejection(view, misplaced.pod, moment) is not None
    return None if is_failing and surge_timeout.is_late(view, released, moment) else misplaced


def decide_start(view: View, pod: Pod, moment: Moment) -> Start:
    if view.identity.awaits_surge_kinds:
        return Start.WAIT
    if (deployment := deployments.get_deployment(view, pod)) is None:
        return Start.UNMARK
    owned = view.pods_owned_by(deployment.uid)
    released = [other for other in owned if other.is_released and not other.is_deleting]
    target = surge_spread.get_target(pod)
    # The mark stays for as long as the old pod does, whose drain would only set it again.
    if any(surge_spread.is_in_target(view, old, target) for old in released):
        return Start.WAIT
    due = list_due(view, deployment, moment)
    if pod.name not in due:
        return Start.UNMARK
    ahead = len(released) + due.index(pod.name)
    return Start.RELEASE if ahead < deployment.spec.max_surge else Start.WAIT


@memoize(key=lambda deployment, moment: (deployment.uid, moment))
def list_due(view: View, deployment: Deployment, moment: Moment) -> list[str]:
    """Name the Deployment's marked pods that will surge, in the order of their release."""
    return sorted(
        pod.name
        for pod in surge.list_unreleased(view, view.replica_sets_owned_by(deployment.uid))
        if pod.has_surge_target and not pod.has_surge_marks and _may_surge(view, pod, moment)
        if surge_spread.is_still_misplaced(view, pod) and _passes_pdbs(view, pod)
    )


def _may_surge(view: View, pod: Pod, moment: Moment) -> bool:
    """A drain of the pod's own node moves it anyway, and by its own rules."""
    node = view.node(pod.node_name)
    if node is None or node.is_cordoned_or_tainted or surge_undo.must_stay(view, pod, moment):
        return False
    if annotation := surge_eligibility.get_annotation(view, pod):
        is_turned_off = annotation.value == names.FALSE
    else:
        is_turned_off = not surge_default.get_unless_turned_off(view, node.name).is_on
    rejection = surge_rejections.find_rejection(view, pod, moment)
    return not (
        is_turned_off
        or (rejection and rejection.is_denial)
        or surge_refusals.find_refusal(view, pod)
        or deployments.is_rolling_out(view, pod)
    )


def _passes_pdbs(view: View, pod: Pod) -> bool:
    """The Eviction API refuses every pod that has several PDBs."""
    has_several = len(pdb_checks.get_pdbs(view, pod)) > 1
    return not (has_several or surge_eligibility.find_strict_pdb(view, pod))


def awaits_successor(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a second surge goes on. If not, ``surge_undo`` evicts or restores the pod."""
    if not (pod.has_surge_target and pod.is_released) or surge.has_failing_new_pod(view, pod):
        return False
    return surge_undo.can_go_on(view, pod, moment)


def describe_cause(pod: Pod) -> str:
    target = surge_spread.get_target(pod)
    return f"it replaced a pod in {target}, and its topology spread needs a pod there"
