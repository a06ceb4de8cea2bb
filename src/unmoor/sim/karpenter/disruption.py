"""Karpenter's disruption loop, and its queue of commands.

A pass tries the methods in order. A consolidation waits 15 seconds, during which nothing else is
searched, and is then validated. If it no longer holds, the pass goes on with the next method. A
command taints its nodes, launches their replacements, and deletes the NodeClaims once those are
initialized. Commands exist only in memory, so a restart removes their taints.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from unmoor.engine.cluster_state import Exclusions
from unmoor.lifecycle import conditions, live_reads
from unmoor.lifecycle.provisioning import node_claim_template
from unmoor.lifecycle.provisioning.exclusions import find_exclusions
from unmoor.model import kinds
from unmoor.model.core import taint
from unmoor.model.core.meta import Ref
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.context.simulation import SimulationCache
from unmoor.policy.cost.removal import Removal
from unmoor.policy.methods import timers
from unmoor.policy.methods.last_search import EARLY_S, MIN_UNCHANGED_S
from unmoor.sim.karpenter.methods import METHODS, NOMINATION_S, KarpenterPass, validate
from unmoor.sim.karpenter.provisioning import SYNC_RETRY_S, is_synced
from unmoor.sim.karpenter.rest import Rest, update_rest
from unmoor.steps.effects import AnyEffect, Delete, Patch, patch_if_unchanged
from unmoor.steps.step import Step, join

POLL_S = 10.0
QUEUE_POLL_S = 1.0
VALIDATION_DELAY_S = 15.0
SEARCH_S = 4.0
"""The time from one command to the next proposal. On a cluster of 100 nodes, real Karpenter ran
60 commands in 20 minutes.
"""
COMMAND_TIMEOUT_S = 10 * MINUTE
DISRUPTION_REASON = "DisruptionReason"
"""Only this condition of a NodeClaim tells a voluntary drain from one after a spot warning."""


class QueuedCommand(NamedTuple):
    """NodeClaims that are deleted once the ``replacements`` are initialized."""

    reason: str
    claims: tuple[Ref, ...]
    replacements: tuple[str, ...]
    ends_at: float


class ProposedRemoval(NamedTuple):
    """A removal that awaits its validation, with the position of its method in ``METHODS``."""

    method_index: int
    removal: Removal


class EmptySearch(NamedTuple):
    """The last search, which found nothing, and what it read. Times are monotonic.

    It lets the model skip searches while the cluster stands still, which is most of a quiet replay.
    A change of an object or a budget is seen at the next poll, and so is the end of a
    do-not-disrupt duration. No search is skipped while an offering is unavailable, since that ends
    with time alone. A method that rested has not seen this input, so skipping ends with its rest.
    """

    view: View
    allowed: object
    unchanged_since: float
    until: float

    def is_current(self, view: View, moment: Moment) -> bool:
        """Return whether the search need not be repeated yet."""
        return moment.mono < self.until and self.has_same_input(view, moment)

    def has_same_input(self, view: View, moment: Moment) -> bool:
        return view.is_same_as(self.view) and self.allowed == _list_allowed(view, moment)


def record_search(
    view: View, previous: EmptySearch | None, rest: Rest, moment: Moment
) -> EmptySearch:
    since, skipped_s = moment.mono, 0.0
    if previous and previous.has_same_input(view, moment):
        since = previous.unchanged_since
    if moment.mono - since >= MIN_UNCHANGED_S and find_exclusions(view, {}, moment) == Exclusions():
        rest_s = rest.ends_at - moment.mono
        skipped_s = min(rest_s, timers.get_next_unprotected_s(view, moment)) - EARLY_S
    return EmptySearch(view.freeze(), _list_allowed(view, moment), since, moment.after(skipped_s))


def _list_allowed(view: View, moment: Moment) -> object:
    nodes = len(view.all(kinds.NODES))
    return [
        budgets.get_allowed(pool, reason, nodes, moment.wall)
        for pool in view.sorted(kinds.NODE_POOLS)
        for reason in budgets.REASONS
    ]


class Memory(msgspec.Struct, frozen=True):
    """The state of the loop. Times are monotonic."""

    simulator: SimulationCache = msgspec.field(default_factory=SimulationCache)
    search_at: float = 0.0
    proposed: ProposedRemoval | None = None
    """The removal that is validated at ``search_at``."""
    queue: tuple[QueuedCommand, ...] = ()
    nominated_until: Mapping[str, float] = {}
    last_search: EmptySearch | None = None
    rest: Rest | None = None


def reconcile(view: View, _key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    memory = memory or Memory()
    queue = tuple(command for command in memory.queue if _is_running(view, command, moment))
    nominated = {name: end for name, end in memory.nominated_until.items() if moment.mono < end}
    memory = replace(memory, queue=queue, nominated_until=nominated)
    effects = (*_run_queue(view, queue, moment), *live_reads.types_due(view, moment))
    step = Step(effects, memory, wake_at=moment.after(QUEUE_POLL_S) if queue else None)
    if moment.mono < memory.search_at:
        return join(step, Step(wake_at=memory.search_at))
    if effects or not is_synced(view):
        return join(step, Step(wake_at=moment.after(SYNC_RETRY_S)))
    if memory.last_search and memory.last_search.is_current(view, moment):
        search_at = moment.after(POLL_S)
        return join(step, Step(memory=replace(memory, search_at=search_at), wake_at=search_at))
    return join(step, _search(view, memory, moment))


def _is_running(view: View, command: QueuedCommand, moment: Moment) -> bool:
    replacements = map(view.node_claim, command.replacements)
    if moment.mono >= command.ends_at or any(c is None or c.is_deleting for c in replacements):
        return False
    return any(claim and not claim.is_deleting for claim in map(view.get_by_ref, command.claims))


def _run_queue(view: View, queue: tuple[QueuedCommand, ...], moment: Moment) -> Iterator[AnyEffect]:
    """Keep the taint on exactly the nodes of the commands, and delete those that are replaced."""
    commands = {ref.uid: command for command in queue for ref in command.claims}
    for node in view.sorted(kinds.NODES):
        claim = view.node_claim_for_node(node) if commands or node.disruption else None
        if claim is None or claim.is_deleting or node.is_deleting:
            continue
        command = commands.get(claim.uid)
        if bool(command) != bool(node.disruption):
            yield _patch_taint(node, is_tainted=bool(command))
            yield from _patch_reason(claim, command.reason if command else "", moment)
        elif command and all(
            new and new.is_initialized for new in map(view.node_claim, command.replacements)
        ):
            yield Delete(ref=kinds.object_ref(claim), cause=command.reason)


def _patch_taint(node: Node, *, is_tainted: bool) -> Patch:
    """The node's taints in the model's view lack Karpenter's own; see ``translation``."""
    taints = (*node.spec.taints, taint.KARPENTER_DISRUPTED) if is_tainted else node.spec.taints
    return patch_if_unchanged(node, {"spec": {"taints": msgspec.to_builtins(taints)}})


def _patch_reason(claim: NodeClaim, reason: str, moment: Moment) -> tuple[Patch, ...]:
    if not reason:
        return conditions.update(claim, removed=(DISRUPTION_REASON,), moment=moment)
    return conditions.update(claim, conditions.true(DISRUPTION_REASON, reason), moment=moment)


def _search(view: View, memory: Memory, moment: Moment) -> Step[Memory]:
    memory.simulator.drop_stale_views(view)
    passes = {
        reason: KarpenterPass(view, moment, memory.simulator, reason, memory.nominated_until)
        for reason, *_ in METHODS
    }
    proposed, previous = memory.proposed, memory.last_search
    rest = update_rest(view, memory.rest, moment)
    memory = replace(memory, proposed=None, last_search=None, rest=rest)
    first_method = 0
    if proposed:
        ctx = passes[METHODS[proposed.method_index].reason]
        if valid := validate(ctx, proposed.removal):
            return _start(ctx, valid, memory)
        # The removal no longer holds, so the pass that proposed it goes on with the next method.
        first_method = proposed.method_index + 1
    for index, method in enumerate(METHODS[first_method:], start=first_method):
        ctx = passes[method.reason]
        if index in rest.methods or not ctx.candidates:
            continue
        if removal := method.find(ctx, ctx.candidates):
            if method.reason == budgets.DRIFTED:
                return _start(ctx, removal, memory)
            memory = replace(memory, proposed=ProposedRemoval(index, removal))
            break
        if method.may_rest(ctx):
            rest = rest._replace(methods=rest.methods | {index})
            memory = replace(memory, rest=rest)
    if not (proposed or memory.proposed):  # After a validation, some methods were not tried.
        memory = replace(memory, last_search=record_search(view, previous, rest, moment))
    search_at = moment.after(VALIDATION_DELAY_S if memory.proposed else POLL_S)
    return Step(memory=replace(memory, search_at=search_at), wake_at=search_at)


def _start(ctx: KarpenterPass, removal: Removal, memory: Memory) -> Step[Memory]:
    view, moment = ctx.view, ctx.moment
    creates: dict[str, AnyEffect] = {}
    for planned in removal.plan.node_claims:
        if (pool := view.node_pool(planned.node_pool)) is None:
            return Step(memory=memory, wake_at=moment.after(POLL_S))
        seed = f"{removal.nodes[0].node.uid}/{moment.wall}"
        name = node_claim_template.generate_name(view, pool.name, seed, creates)
        types = ctx.required_simulation.get_instance_types(pool.name)
        creates[name] = node_claim_template.create(view, pool, planned, name, types)
    claims = tuple(kinds.object_ref(candidate.node_claim) for candidate in removal.nodes)
    command = QueuedCommand(ctx.reason, claims, tuple(creates), moment.after(COMMAND_TIMEOUT_S))
    nominated = dict.fromkeys(removal.plan.placements.values(), moment.after(NOMINATION_S))
    return Step(
        effects=(
            *(_patch_taint(c.node, is_tainted=True) for c in removal.nodes),
            *(p for c in removal.nodes for p in _patch_reason(c.node_claim, ctx.reason, moment)),
            *creates.values(),
        ),
        memory=replace(
            memory,
            search_at=moment.after(SEARCH_S),
            queue=(*memory.queue, command),
            nominated_until={**memory.nominated_until, **nominated},
        ),
        wake_at=moment.after(QUEUE_POLL_S),
    )
