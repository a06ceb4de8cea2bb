"""Cleans up after commands: stale disruption annotations and old Disruptions.

If a node's Disruption is finished or missing, its annotation and our cordon are removed. A user's
cordon stays, even one set after ours was removed. A Disruption counts as missing only after a
live read, since its informer may lag behind that of nodes. Nodes of a running command are never
touched.
"""

from collections.abc import Iterable
from typing import Any

from unmoor.lifecycle import live_reads
from unmoor.lifecycle.disruption import replacement_cleanup
from unmoor.lifecycle.disruption.replacement_cleanup import describe_outcome
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption
from unmoor.model.kinds import DISRUPTIONS, NODES, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import backoffs
from unmoor.steps.effects import AnyEffect, Delete, publish_all, uncordon
from unmoor.steps.step import Step, join
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_DELETIONS_PER_STEP = 100
MAX_EVENTS_PER_STEP = 20
MAX_NODE_EFFECTS_PER_STEP = 1_000


def clean_up(view: View, moment: Moment) -> Step[Any]:
    prunable = find_prunable(view, moment)
    if view.identity.is_observing:
        return Step(effects=tuple(_delete_all(c for c in prunable if c.spec.is_observed)))
    effects: list[AnyEffect] = []
    verdicts: list[Verdict] = []
    for node in _marked_nodes(view):
        step = _clean_up_node(view, node, moment)
        if len(effects) + len(step.effects) > MAX_NODE_EFFECTS_PER_STEP:
            break  # Each effect patches a node or reads an object, which requeues this key.
        effects += step.effects
        verdicts += step.verdicts
    effects += _delete_all(prunable)
    effects += publish_all(verdicts, MAX_EVENTS_PER_STEP)
    node_step = Step[Any](effects=tuple(effects), verdicts=tuple(verdicts))
    return join(node_step, replacement_cleanup.clean_up(view, moment))


def _delete_all(commands: Iterable[Disruption]) -> list[Delete]:
    return [Delete(ref=object_ref(command), cause="history limit exceeded") for command in commands]


def _marked_nodes(view: View) -> list[Node]:
    marked = (node for node in view.sorted(NODES) if node.disruption or node.has_command_marks)
    return [node for node in marked if not node.is_deleting]


def _clean_up_node(view: View, node: Node, moment: Moment) -> Step[Any]:
    if not node.disruption:
        return _roll_back(node, "it has unmoor's taint or label, but no disruption annotation")
    command = view.disruption(node.disruption)
    if command is not None:
        if command.is_running:
            return Step()
        was_uncordoned = node.uid in command.uncordoned_uids
        return _roll_back(node, describe_outcome(command), was_uncordoned=was_uncordoned)
    read_step = live_reads.confirm_command_gone(view, node, node.disruption, moment)
    return _roll_back(node, f"{node.disruption} does not exist") if read_step is None else read_step


def _roll_back(node: Node, cause: str, *, was_uncordoned: bool = False) -> Step[Any]:
    verdict = Verdict(
        subject=object_ref(node),
        method=Method.LIFECYCLE,
        reason=Reason.ROLLED_BACK,
        message=f"releasing node {node.name} from its disruption: {cause}",
        evidence={"disruption": node.disruption},
        event="DeprovisioningCancelled",
        is_blocking=False,
    )
    patch = uncordon(node, was_uncordoned=was_uncordoned, cause=cause)
    return Step(effects=(patch,), verdicts=(verdict,))


def group_finished(view: View) -> list[list[Disruption]]:
    """Return the finished commands, the observed ones and the manual drains, each oldest first."""
    finished = (c for c in view.all(DISRUPTIONS).values() if c.is_finished and not c.is_deleting)
    groups: dict[tuple[bool, bool], list[Disruption]] = {}
    for command in sorted(finished, key=lambda command: command.sort_key):
        groups.setdefault((command.spec.is_observed, command.is_manual_drain), []).append(command)
    return [groups[key] for key in sorted(groups)]


def find_prunable(view: View, moment: Moment) -> list[Disruption]:
    """Return a batch of finished commands beyond the history limit, oldest first.

    Each group has the limit to itself. Those that the table of backoffs keeps stay.
    """
    if view.settings.errors:
        return []  # The faulty setting may be the user's limit, and the default may be lower.
    prunable: dict[str, Disruption] = {}
    for group in group_finished(view):
        excess = max(len(group) - view.settings.disruption_history_limit, 0)
        prunable |= {command.name: command for command in group[:excess]}
    if not prunable:
        return []
    for row in backoffs.list_rows(view):
        for command in row.list_kept(moment):
            prunable.pop(command.name, None)
        if not prunable:
            break
    return [*prunable.values()][:MAX_DELETIONS_PER_STEP]
