"""Whose pods must have a node before the others of a command are evicted? (ADR 0026)

kube-scheduler binds one pod at a time and does not know who comes next, so a pod that could run
anywhere may take the only place of another. The drain is rehearsed by the scheduler's default
scores; the owners of the pods that stay Pending get precedence, and it is rehearsed again.

Must not: know any method, or decide whether a command runs (``stranding``).
"""

from __future__ import annotations

from collections.abc import Collection, Container, Sequence
from enum import Enum, auto
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine.plan import Plan
from unmoor.model import kinds
from unmoor.model.base import Key
from unmoor.model.disruption import Precedence
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy import binding, drain
from unmoor.policy.binding import waves_of
from unmoor.policy.look import Look
from unmoor.policy.pods import may_return
from unmoor.policy.rehearsal import Played, Rehearsal, replacements
from unmoor.policy.simulation import is_moved

NODES_MAX = 500
"""Scoring each pod on more nodes would take longer than the rest of a look."""
SCORES_MAX = 300_000
"""Orders times pods times nodes, a few seconds; up to 100 nodes each order is played twice."""
SETUP_PODS = 10
"""To set a rehearsal up takes as long as to bind so many pods."""
ATTEMPTS = 4
"""So many orders are rehearsed at most, the usual one included."""


class Search(Enum):
    """When other orders than the usual one are tried."""

    NEVER = auto()
    """The drain belongs to no command, as after ``kubectl delete node``."""
    IF_STRANDED = auto()
    IF_AT_RISK = auto()
    """Also when a pod is stranded only by bad luck."""


class Order(NamedTuple):
    """Who goes ``first``, how that plays out, and who may stay Pending all the same."""

    first: tuple[Precedence, ...]
    played: Played
    stranded: tuple[Pod, ...]


def of_command(look: Look, going: Sequence[str], *, is_by_size: bool) -> tuple[Precedence, ...]:
    """Return who goes first when these nodes are drained now, with all replacements up."""
    view = look.view
    moved = [pod.key for name in going for pod in view.pods_on(name) if is_moved(pod)]
    if attempts_for(view, len(moved)) == 1 or look.simulation is None:
        return ()
    tainted = {node.name for node in view.sorted(kinds.NODES) if node.is_going_soon}
    rehearsal = Rehearsal(look, going, tainted, look.usage, is_by_size=is_by_size)
    return best_order(rehearsal, moved).first


def of_plan(
    look: Look,
    going: Sequence[str],
    plan: Plan,
    tainted: Container[str] = (),
    *,
    is_by_size: bool = False,
    is_of_each_type: bool = False,
) -> Played | None:
    """Play a command's drain in the best order that is found.

    None when it is off, above ``binding.NODES_MAX`` nodes, when the look has rehearsed enough or
    takes nodes for gone. ``is_of_each_type``: a replacement takes only what all its types take.
    """
    nodes = len(look.view.all(kinds.NODES))
    cost = nodes * (len(plan.placements) + SETUP_PODS)
    is_wanted = look.view.settings.rehearsal and plan.placements and not look.gone
    if not is_wanted or nodes > binding.NODES_MAX or cost > look.scores_left or not look.simulation:
        return None
    coming = replacements(look.simulation, plan, is_of_each_type=is_of_each_type)
    rehearsal = Rehearsal(look, going, tainted, look.usage, coming, is_by_size=is_by_size)
    played = best_order(rehearsal, plan.placements, Search.IF_STRANDED).played
    look.scores_left -= cost * rehearsal.plays
    return played


def best_order(
    rehearsal: Rehearsal,
    moved: Collection[Key],
    search: Search = Search.IF_AT_RISK,
) -> Order:
    """Return the order that strands the fewest pods; of equals, the one that was tried first."""
    view, is_by_size = rehearsal.view, rehearsal.is_by_size
    is_fixed = search is Search.NEVER or rehearsal.is_hurried
    attempts = 1 if is_fixed else attempts_for(view, len(moved))
    # Chance decides between equal nodes, and between pods that are evicted together.
    is_small = attempts > 1 and len(view.all(kinds.NODES)) <= binding.NODES_MAX
    first: tuple[Precedence, ...] = ()
    tried: list[Order] = []
    while len(tried) < attempts:
        waves = partial(waves_of, view, rehearsal.going, moved, is_by_size=is_by_size, first=first)
        played = rehearsal.play(waves())
        if search is Search.IF_STRANDED and not played.left:
            return Order(first, played, ())
        left = {pod.key: pod for pod in played.left}
        if is_small:
            other = rehearsal.play(waves(is_reversed=True), is_reversed=True)
            left |= {pod.key: pod for pod in other.left}
        tried.append(Order(first, played, tuple(left.values())))
        first = _promoted(first, tried[-1].stranded)
        if any(first == one.first for one in tried):
            break
    return min(tried, key=lambda one: (len(one.played.left), len(one.stranded)))


def attempts_for(view: View, pods: int) -> int:
    """Return how many orders may be rehearsed for so many moved pods; at least the usual one."""
    nodes = len(view.all(kinds.NODES))
    if pods <= 1 or nodes > NODES_MAX or not view.settings.rehearsal:
        return 1
    return min(max(SCORES_MAX // (nodes * pods), 1), ATTEMPTS)


def _promoted(first: tuple[Precedence, ...], stranded: Sequence[Pod]) -> tuple[Precedence, ...]:
    """Critical pods go last whatever happens (R19), and one that returns would never be done."""
    ahead = {
        owner.uid: Precedence(
            kind=owner.kind, namespace=pod.namespace, name=owner.name, uid=owner.uid
        )
        for pod in stranded
        if (owner := pod.metadata.controller) and not (drain.tier_of(pod) or may_return(pod))
    }
    others = [one for one in first if one.uid not in ahead]
    if not ahead:
        return first
    turns = sorted({one.turn for one in others})
    later = (replace(one, turn=turns.index(one.turn) + 1) for one in others)
    return (*(ahead[uid] for uid in sorted(ahead)), *later)
