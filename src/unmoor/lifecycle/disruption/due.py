"""Skips the parts of a reconcile that are waiting, and whose inputs have not changed.

A drain reconciles the controller every second, and other commands and the upkeep would otherwise
run as often. A skipped part keeps its verdicts and has no effects. So every write, and the check
before it, is still decided on the present view.
"""

from collections.abc import Callable, Mapping
from math import inf
from typing import Any, NamedTuple

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.disruption import Disruption
from unmoor.model.kinds import DISRUPTIONS, NODE_CLAIMS, NODE_POOLS, NODES
from unmoor.model.memo import memoize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Publish
from unmoor.steps.step import Step

MAX_COMMAND_SKIP_S = 5.0
EARLY_S = 0.5
"""A part that is due this soon runs now, so that several commands poll in one reconcile."""


class LastRun(NamedTuple):
    """A step without its events and metrics. It stands until the monotonic time ``until``."""

    inputs: object
    until: float
    step: Step[Any]


class DueParts:
    """Runs the parts of one reconcile. ``runs`` is the memory for the next one."""

    def __init__(self, view: View, previous: Mapping[str, LastRun], moment: Moment) -> None:
        self._view, self._previous, self._moment = view, previous, moment
        self._shared_inputs = _list_shared_inputs(view)
        self.runs: dict[str, LastRun] = {}

    def run_upkeep(self, run: Callable[[], Step[Any]]) -> Step[Any]:
        """Run the upkeep with each pass, and whenever a node is marked or released."""
        view = self._view
        until_pass_s = self._moment.until_tick_s(view.settings.timing.disruption_interval_s)
        return self._run("upkeep", _list_marks(view), until_pass_s, run)

    def run_command(self, command: Disruption, run: Callable[[], Step[Any]]) -> Step[Any]:
        """Run a command at its wake time, or when its nodes, replacements or workloads change."""
        view = self._view
        claims = [view.node_claim(replacement.name) for replacement in command.replacements]
        nodes = [view.node(node.name) for node in command.spec.nodes]
        nodes += view.nodes_partly_drained_by(command.name)
        nodes += (n for c in claims if c for n in view.nodes_by_provider_id(c.provider_id))
        replicas = [view.count_pods_owned_by(owner.uid) for owner in command.moved]
        return self._run(command.uid, (claims, nodes, replicas), MAX_COMMAND_SKIP_S, run)

    def _run(self, key: str, own: object, max_s: float, run: Callable[[], Step[Any]]) -> Step[Any]:
        last, inputs = self._previous.get(key), (self._shared_inputs, own)
        if last and self._moment.after(EARLY_S) < last.until and last.inputs == inputs:
            self.runs[key] = last
            return last.step
        step = run()
        if all(isinstance(effect, Publish) for effect in step.effects):
            until = min(self._moment.after(max_s), inf if step.wake_at is None else step.wake_at)
            skipped = replace(step, effects=(), metrics=(), wake_at=until)
            self.runs[key] = LastRun(inputs, until, skipped)
        return step


def _list_shared_inputs(view: View) -> object:
    """Return what every part reacts to at once, including pauses, interruptions and failures."""
    pools = [(pool.definition, pool.metadata.annotations) for pool in view.sorted(NODE_POOLS)]
    unhealthy = [
        (pod.uid, pod.is_ready, pod.restarted_containers, pod.unpulled_images)
        for pod in view.unhealthy_pods()
        if not pod.is_deleting
    ]
    unavailable = _list_unavailable(view)
    return view.settings, view.identity, pools, view.sorted(DISRUPTIONS), unavailable, unhealthy


@memoize(NODES, NODE_CLAIMS)
def _list_unavailable(view: View) -> list[object]:
    """An interruption shows as the deletion of a node or its NodeClaim."""
    nodes = (
        node
        for node in view.sorted(NODES)
        if node.is_deleting or not node.is_ready or names.PAUSED in node.metadata.annotations
    )
    return [*nodes, *(claim for claim in view.sorted(NODE_CLAIMS) if claim.is_deleting)]


@memoize(NODES, NODE_CLAIMS)
def _list_marks(view: View) -> list[tuple[str, str]]:
    marks = [
        (n.uid, n.disruption) for n in view.sorted(NODES) if n.disruption or n.has_command_marks
    ]
    return marks + [
        (c.uid, c.replacement_for) for c in view.sorted(NODE_CLAIMS) if c.replacement_for
    ]
