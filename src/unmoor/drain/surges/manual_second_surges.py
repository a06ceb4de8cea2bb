"""Runs the second surges that follow ``unmoor drain``, which may have no controller."""

from collections.abc import Iterable

from msgspec.structs import replace

from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.surges import second_surge, surge, surge_rejections, surge_timeout, undo_steps
from unmoor.model import kinds, names
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import MovedOwner
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.step import Step, join
from unmoor.steps.verdict import Method, Reason


def list_pods(view: View, moved: Iterable[MovedOwner]) -> list[Pod]:
    """Return the pods of these owners that are marked for a second surge, or are in one."""
    found: dict[str, Pod] = {}
    for owner in moved:
        if replica_set := view.get(kinds.REPLICA_SETS, owner.name, owner.namespace):
            pods = (*view.pods_owned_by(owner.uid), *surge.list_released_from(view, replica_set))
            found |= {pod.uid: pod for pod in pods if pod.has_surge_target}
    return [*found.values()]


def extend(
    view: View, step: Step[Memory], moved: Iterable[MovedOwner], moment: Moment
) -> Step[Memory]:
    """Add the second surges to a step of the drain, which ends only after them."""
    pods = list_pods(view, moved)
    step = join(step, undo_steps.start_second_surges(view, pods, Method.DRAIN, moment))
    for pod in pods:
        node = view.node(pod.node_name)
        is_own = pod.metadata.labels.get(names.SURGING) == Method.DRAIN
        if node and is_own and not second_surge.awaits_successor(view, pod, moment):
            step = join(step, undo_steps.undo(view, node, pod, moment))
    if not any(_is_awaited(view, pod, moment) for pod in pods):
        return step
    verdicts = tuple(verdict for verdict in step.verdicts if verdict.reason is not Reason.DRAINED)
    poll_at = moment.after(view.settings.timing.drain_poll_interval_s)
    return join(replace(step, verdicts=verdicts), Step(wake_at=poll_at))


def _is_awaited(view: View, pod: Pod, moment: Moment) -> bool:
    if pod.has_surge_marks:
        return not surge_timeout.has_timed_out(view, pod, moment)
    return surge_rejections.find_rejection(view, pod, moment) is None
