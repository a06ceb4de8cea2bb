"""Builds the status from a view and a moment, and chooses its answer."""

from collections import Counter
from collections.abc import Iterator, Sequence
from math import inf

from msgspec import UNSET

from unmoor.analysis.diagnosis.disruption import describe_state, describe_without_controller
from unmoor.analysis.diagnosis.focus import FocusedContext
from unmoor.analysis.partial_drains import list_recorded
from unmoor.analysis.status import drains, symptoms
from unmoor.analysis.status.budget_remedy import find_rollout_failures
from unmoor.analysis.status.groups import HoldSummary, describe_cause, summarize_holds
from unmoor.analysis.status.nodes import find_broken_nodes
from unmoor.analysis.status.schema import (
    Activity,
    CommandStatus,
    ControllerState,
    HoldGroup,
    PoolStatus,
    ProblemKind,
    SetupProblem,
    StatusReport,
)
from unmoor.analysis.status.setup import (
    IGNORED,
    INPUT,
    KARPENTER,
    NO_OWNER,
    UNMOOR,
    Setup,
    list_problems,
)
from unmoor.analysis.status.webhook import assume_webhook_mode, check_webhook, describe_activity
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import Moment
from unmoor.model.state import ownership, pause
from unmoor.model.state.snapshot import View
from unmoor.policy.forecast.node_holds import NodeHolds
from unmoor.policy.holds import expiry_forecast
from unmoor.policy.methods.registry import METHODS
from unmoor.steps.verdict import Ends, Reason, Scope

_NOT_ACTING = {Reason.NOT_MANAGED, Reason.OBSERVED}
_COST_DRIVEN = frozenset(spec.method for spec in METHODS if spec.is_cost_driven)
_KINDS = tuple(ProblemKind)
_SIDE_ISSUES = {ProblemKind.WORKLOAD, ProblemKind.PENDING, ProblemKind.POOL, ProblemKind.SETTING}
"""These do not explain what unmoor does, so the answer goes on to say that if there is room."""
HEADLINE_CHARS = 220
"""About this much fits in the first three lines of a terminal."""
ANSWER_CHARS = 340
"""About this much fits in the five lines after which the answer is cut off."""


def build_status(view: View, moment: Moment, setup: Setup) -> StatusReport:
    """Evaluate unmoor's pools. If it has none, evaluate all pools as if it had."""
    setup = assume_webhook_mode(view, setup)
    pools = setup.list_pools(view)
    owned = [pool for pool in pools if setup.get_owner(pool.name) == UNMOOR]
    evaluated = {pool.name: pool for pool in owned or pools}
    ctx = FocusedContext(
        view, moment, (n for n in view.present_nodes() if n.node_pool_name in evaluated)
    )
    is_webhook_only = setup.controller.mode == "webhook" and not owned
    if is_webhook_only or not setup.may_disrupt(view):
        evaluated = {}  # No hold applies to the drains of others.
    since = setup.controller.leader_since
    started_at = moment.mono - moment.since_s(since) if since else -inf
    failures = dict(find_rollout_failures(ctx, owned))
    broken = find_broken_nodes(ctx)
    summary = summarize_holds(ctx, [*evaluated.values()], started_at, failures, broken)
    due = [found for found in summary.free if _is_due(found)]
    commands = tuple(_list_commands(view, setup.controller.state))
    problems = list_problems(view, moment, setup)
    problems += symptoms.list_problems(ctx, setup, summary.nodes, due, failures)
    problems += _list_missed_expiries(view, moment, owned)
    webhook, webhook_problems = check_webhook(view, moment, setup)
    has_held_drains = bool(webhook and webhook.drains)
    problems += drains.list_problems(view, moment, has_webhook=has_held_drains)
    problems = sorted((*problems, *webhook_problems), key=_rank)
    statuses = sorted(
        _list_pools(view, setup, summary, set(evaluated)),
        key=lambda pool: (pool.owner != NO_OWNER, pool.owner != UNMOOR, -pool.nodes),
    )
    if found := _answer_problems(problems, statuses):
        state, answer = found
    elif commands and setup.controller.state is not ControllerState.STOPPED:
        # Karpenter ignores the holds that were found in its pools.
        groups = summary.groups if owned else ()
        state, answer = Activity.DISRUPTING, _answer_running(commands, groups)
    elif not owned:
        state, answer = Activity.INACTIVE, _answer_inactive(setup, statuses)
    else:
        state, answer = _answer_waiting(summary, owned)
    if is_webhook_only and not found:
        answer = describe_activity(webhook)
    elif has_held_drains and not found:
        answer = f"{describe_activity(webhook)} {answer}"
    return StatusReport(
        state=state,
        answer=_add_problems(answer, problems, is_blocked=bool(found or has_held_drains)),
        controller=setup.controller,
        problems=tuple(problems),
        pools=tuple(statuses),
        commands=commands,
        # Without a pool of its own, the answer already says that unmoor does not act.
        holds=tuple(g for g in summary.groups if owned or g.reason not in _NOT_ACTING),
        webhook=webhook or UNSET,
    )


def _list_missed_expiries(
    view: View, moment: Moment, owned: Sequence[NodePool]
) -> Iterator[SetupProblem]:
    for missed in expiry_forecast.find_missed(view, moment):
        if any(pool.name == missed.pool.name for pool in owned):
            yield SetupProblem("expiry", missed.cause, missed.remedy)


def _list_commands(view: View, controller: ControllerState) -> Iterator[CommandStatus]:
    running = (command for command in view.sorted(DISRUPTIONS) if command.is_running)
    for command in sorted(running, key=lambda c: (not c.stall, c.sort_key)):
        state = describe_state(command)
        if controller is ControllerState.STOPPED:
            state = describe_without_controller(command)
        yield CommandStatus(
            name=command.name,
            action=command.action,
            phase=str(command.phase),
            nodes=tuple(node.name for node in command.nodes),
            started_at=command.metadata.creation_timestamp,
            is_stalled=bool(command.stall),
            message=f"it {state}",
            partial_drains=list_recorded(command) or UNSET,
        )


def _is_due(found: NodeHolds) -> bool:
    """A replacement is empty only until the pods of its command arrive."""
    is_needed = found.candidate.pods or found.candidate.node_claim.replacement_for
    return found.is_triggered and not (found.method in _COST_DRIVEN and is_needed)


def _list_pools(
    view: View, setup: Setup, summary: HoldSummary, evaluated: set[str]
) -> Iterator[PoolStatus]:
    nodes = [*view.present_nodes()]
    due = {found.candidate.node.name for found in summary.nodes if _is_due(found)}
    # A drifted node that waits for its window is held, even if consolidation may look at it.
    results = [f for f in summary.nodes if _is_due(f) or f.candidate.node.name not in due]
    held = {found.candidate.node.name for found in results}
    held -= {found.candidate.node.name for found in results if not found.holds}
    leaving = {n.name for n in nodes if n.disruption or ownership.is_being_removed(view, n)}
    sizes = Counter(node.node_pool_name for node in nodes)
    due_counts, held_counts, leaving_counts = (
        Counter(node.node_pool_name for node in nodes if node.name in names)
        for names in (due, held, leaving)
    )
    for pool in setup.list_pools(view):
        owner = setup.get_owner(pool.name)
        yield PoolStatus(
            name=pool.name,
            object=pool.display_ref,
            owner=owner,
            is_observed=pause.has_observe_annotation(pool)
            or (setup.controller.has_observer and owner != UNMOOR),
            nodes=sizes[pool.name],
            leaving=leaving_counts[pool.name],
            due=due_counts[pool.name] if pool.name in evaluated else None,
            held=held_counts[pool.name] if pool.name in evaluated else None,
        )


def _answer_problems(
    problems: Sequence[SetupProblem], statuses: Sequence[PoolStatus]
) -> tuple[Activity, str] | None:
    for problem in problems:
        if problem.pools:
            pools = f"pool{'s' if problem.pools[1:] else ''} {format_names(problem.pools)}"
            answer = f"Nothing disrupts {pools}, because {problem.summary}."
            if due := sum(pool.due or 0 for pool in statuses if pool.name in problem.pools):
                answer += f" {pluralize(due, 'node')} {'is' if due == 1 else 'are'} due."
            return Activity.UNSERVED, answer
        if problem.kind == INPUT:
            return Activity.UNKNOWN, f"The status may be wrong, because {problem.cause}."
        if problem.kind == "crd":
            return Activity.INACTIVE, f"unmoor cannot run here, because {problem.cause}."
    return None


def _is_for_headline(problem: SetupProblem) -> bool:
    return problem.kind in _KINDS and not (problem.pools or problem.is_long_standing)


def _rank(problem: SetupProblem) -> tuple[int, int]:
    """A problem that stops unmoor or makes the status wrong precedes those of the headline."""
    if _is_for_headline(problem):
        return 1, _KINDS.index(ProblemKind(problem.kind))
    if problem.pools or problem.kind in {INPUT, "crd"}:
        return 0, 0
    return 3 if problem.kind == IGNORED else 2, problem.is_long_standing


def _add_problems(answer: str, problems: Sequence[SetupProblem], *, is_blocked: bool) -> str:
    """Lead with the first problem, and with as many more as fit in the headline.

    With ``is_blocked``, the answer names a problem of the installation or a held drain. That stays
    first, since nothing else may recover, or be true, until it is solved.
    """
    if not (leading := [problem for problem in problems if _is_for_headline(problem)]):
        return answer
    summaries = (problem.summary.rstrip(".") for problem in leading)
    first, *others = (f"{text[0].upper()}{text[1:]}." for text in summaries)
    headline = f"{answer} {first}" if is_blocked else first
    while others and len(headline) + len(others[0]) < HEADLINE_CHARS:
        headline += f" {others.pop(0)}"
    if others:
        headline += f" See below for {pluralize(len(others), 'more problem')}."
    is_explained = is_blocked or any(problem.kind not in _SIDE_ISSUES for problem in leading)
    whole = f"{headline} {answer}"
    return headline if is_explained or len(whole) > ANSWER_CHARS else whole


def _answer_running(commands: Sequence[CommandStatus], groups: Sequence[HoldGroup]) -> str:
    nodes = pluralize(sum(len(command.nodes) for command in commands), "node")
    answer = f"unmoor is running {pluralize(len(commands), 'command')} on {nodes}."
    wide = (g for g in groups if g.nodes and g.scope != Scope.NODE and g.ends != Ends.SOON)
    group = next(wide, None)
    return f"{answer} Other nodes are held: {describe_cause(group)}." if group else answer


def _answer_inactive(setup: Setup, pools: Sequence[PoolStatus]) -> str:
    if setup.autoscaler != KARPENTER or not pools:
        return (
            "unmoor disrupts no node, because the cluster has no NodePools. `unmoor impact` shows "
            "what the drains of others do to its workloads."
        )
    if not setup.karpenter_pools:
        return "unmoor disrupts no node, because Karpenter manages the Provisioners."
    answer = "unmoor disrupts no node, because no pool is adopted."
    is_observing = setup.controller.has_observer or (
        setup.controller.state is ControllerState.RUNNING and any(p.is_observed for p in pools)
    )
    if is_observing:
        return f"{answer} It only observes, and `unmoor history` shows what it would have done."
    return f"{answer} To take one over from Karpenter, run `unmoor adopt nodepool/NAME`."


def _answer_waiting(summary: HoldSummary, pools: Sequence[NodePool]) -> tuple[Activity, str]:
    free, lead = summary.free, "No command is running"
    group = summary.find_main_cause()
    if due := [found for found in free if _is_due(found)]:
        name, method = due[0].candidate.node.name, due[0].method
        count = pluralize(sum(found.method is method for found in due), "node")
        if group and not group.nodes:
            return Activity.HELD, f"{lead}: {describe_cause(group)}."
        return Activity.IDLE, (
            f"{lead}, but nothing holds {count} due for {method}. If none starts, "
            f"`unmoor explain node/{name}` shows why."
        )
    if group and (not free or not group.nodes):
        return Activity.HELD, f"{lead}: {describe_cause(group)}."
    if group:
        held = pluralize(len(group.nodes), "node")
        return Activity.HELD, f"{lead}, and a hold keeps {held}: {describe_cause(group)}."
    answer = f"{lead}, and no node is due for repair, expiration or drift."
    if free:
        return Activity.IDLE, (
            f"{answer} Consolidation may take {pluralize(len(free), 'node')} if that saves enough, "
            "which `unmoor plan` shows."
        )
    if off := [pool.name for pool in pools if not pool.is_consolidation_enabled]:
        answer += f" Underutilized nodes are not consolidated in {format_names(off)}."
    return Activity.IDLE, answer
