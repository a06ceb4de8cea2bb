"""Reads ``unmoor.dev/rollout-after``, and says how far the earlier pools of a pool have come.

The value lists pools, separated by commas. The order is transitive, so a pool without drifted nodes
in the middle of a chain does not break it. ``policy/holds/rollout_order.py`` has the hold.
"""

from collections.abc import Iterator
from datetime import datetime
from typing import NamedTuple

from unmoor.model import names
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_INITIALIZED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.message import Message
from unmoor.model.moment import Moment, add_seconds
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.drift import rollout, unmarked_drift
from unmoor.policy.drift.rollout_health import Undecided
from unmoor.policy.modes import preconditions
from unmoor.steps.verdict import Method

FIELD = f"metadata.annotations[{names.ROLLOUT_AFTER}]"
MARKING_S = 30.0
"""A pool waits this long after the last of its nodes was marked as drifted.

The same change may reach an earlier pool a little later, and no object shows a change of subnets or
security groups before Karpenter has marked it.
"""


class Wait(NamedTuple):
    """Why an earlier pool is not done. ``until`` is set if the time alone ends that."""

    cause: str
    until: datetime | None = None


def read(pool: NodePool) -> list[str]:
    """Return the names in the pool's own annotation."""
    text = pool.metadata.annotations.get(names.ROLLOUT_AFTER, "")
    return [name for part in text.split(",") if (name := part.strip())]


def list_earlier(view: View, pool: NodePool) -> list[NodePool]:
    """Return all pools that come before this one, the nearest first. A cycle includes the pool."""
    found: dict[str, NodePool] = {}
    queue = read(pool)
    for name in queue:
        if name not in found and (earlier := view.node_pool(name)):
            found[name] = earlier
            queue.extend(read(earlier))
    return [*found.values()]


def get_rank(view: View, pool: NodePool) -> int:
    """Return a number that is higher than that of any earlier pool, unless there is a cycle."""
    return len(list_earlier(view, pool))


def check_annotation(view: View, pool: NodePool) -> Message | None:
    """Return the mistake if the pool's own annotation names an unknown pool or closes a cycle."""
    value = truncate_text(pool.metadata.annotations.get(names.ROLLOUT_AFTER, ""))
    subject = f"{FIELD} of {pool.display_ref} is {value!r}"
    if unknown := [name for name in read(pool) if view.node_pool(name) is None]:
        cause = f"{subject}, but there is no {pool.terms.noun} {truncate_text(unknown[0])!r}"
        return Message(cause, "list the names of existing pools, or remove the annotation")
    cycle = [
        earlier.name
        for earlier in list_earlier(view, pool)
        if any(other.name == pool.name for other in list_earlier(view, earlier))
    ]
    if cycle:
        cause = f"{subject}, which makes a cycle: {', '.join([pool.name, *cycle])}"
        return Message(cause, "remove the annotation from the pool that should roll first")
    return None


def find_mistake(view: View, pool: NodePool) -> Message | None:
    """Return the first mistake in the annotations of the pool and of the pools before it."""
    pools = (pool, *list_earlier(view, pool))
    return next(filter(None, (check_annotation(view, each) for each in pools)), None)


def get_marking_end(view: View, pool: NodePool, moment: Moment) -> datetime | None:
    """Return until when the change that has drifted this pool may still reach earlier ones."""
    marks = filter(None, (c.since(CLAIM_DRIFTED) for c in view.present_node_claims(pool.name)))
    last = max(marks, default=None)
    return add_seconds(last, MARKING_S) if last and moment.is_recent(last, MARKING_S) else None


def list_waits(view: View, pool: NodePool, moment: Moment) -> Iterator[Wait]:
    """Yield why an earlier pool is not done, even if all of its drifted nodes are blocked."""
    claims = view.present_node_claims(pool.name)
    yield from map(Wait, unmarked_drift.find_unread_changes(view, pool))
    read_at = get_mode(view.identity).get_template_read_at(view, pool)
    if read_at is not None and read_at > moment.mono:
        yield Wait("Karpenter has yet to read its template", moment.plus(read_at - moment.mono))
    for claim in (claim for claim in claims if not (claim.has(CLAIM_DRIFTED) or claim.is_deleting)):
        if unmarked_drift.describe_unmarked_drift(view, claim, pool):
            yield Wait("its nodes are about to be marked as drifted")
    is_own = not preconditions.check_disruption(view, pool)
    is_judged = is_own and rollout.has_canary(view, pool)
    is_proven = is_judged and rollout.build_judge(view, pool, moment).is_proven
    if any(claim.has(CLAIM_DRIFTED) for claim in claims):
        if not is_own:
            yield Wait("Karpenter has yet to replace its drifted nodes")
        elif is_judged and not is_proven:
            yield Wait("its canary has not passed")
    yield from _list_open_commands(view, pool, moment, is_proven=is_proven)
    if not is_judged:
        yield from _list_new_nodes(view, pool, moment)


def _list_open_commands(
    view: View, pool: NodePool, moment: Moment, *, is_proven: bool
) -> Iterator[Wait]:
    """A stalled drain is a blocked node, and consolidation may go on for ever beside one."""
    for command in view.sorted(DISRUPTIONS):
        is_drift = command.spec.method == Method.DRIFT and pool.name in command.spec.node_pools
        if is_drift and command.is_running and not command.stall:
            yield Wait("its nodes are being replaced")
    judge = rollout.build_judge(view, pool, moment)
    for command in (c for c in judge.commands if pool.name not in c.status.health):
        if not is_proven or (command.spec.method == Method.DRIFT and not command.stall):
            result = judge.judge(command)
            until = result.until if isinstance(result, Undecided) else None
            yield Wait("its last new nodes have not passed the bake time", until)


def _list_new_nodes(view: View, pool: NodePool, moment: Moment) -> Iterator[Wait]:
    """Without a canary, the oldest node of the template counts, since the pool may keep growing."""
    current = (c for c in view.present_node_claims(pool.name) if not c.has(CLAIM_DRIFTED))
    oldest = min(filter(None, (claim.since(CLAIM_INITIALIZED) for claim in current)), default=None)
    bake_s = view.settings.drift_bake_time_s
    if oldest and moment.is_recent(oldest, bake_s):
        yield Wait("its new nodes have not passed the bake time", add_seconds(oldest, bake_s))
