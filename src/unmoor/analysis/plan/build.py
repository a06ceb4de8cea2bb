"""Builds a plan: its commands, the totals before and after, the lower bound and blockers."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from math import ceil
from typing import NamedTuple

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from unmoor.analysis.plan import blockers, lost_capacity, running_commands, schema
from unmoor.analysis.plan.commands import MONEY_DIGITS, round_hourly, to_monthly
from unmoor.analysis.plan.larger_budget import find_larger_budget
from unmoor.analysis.plan.lower_bound import compute_lower_bound
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.rollouts import describe_blockers, describe_deadline, list_drifted_nodes
from unmoor.drain.deadlines import rollout_deadline
from unmoor.drain.pods import get_top_owner
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import has_estimated_price
from unmoor.model.core.meta import parse_key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_monthly, format_names, pluralize
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS, NODES, PODS
from unmoor.model.moment import Moment
from unmoor.model.quantity import QuantityError
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy import max_wait
from unmoor.policy.context.bill import BillTotals, has_commitments, read_bill
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import objective
from unmoor.policy.drift import order
from unmoor.policy.forecast.estimate import estimate_drift, list_linked_pools
from unmoor.policy.forecast.node_holds import index_holds, is_held, to_hold
from unmoor.policy.methods.registry import select_methods
from unmoor.policy.provisioning import offerings, pending_pods
from unmoor.policy.schedules import domains, pace, windows
from unmoor.steps.verdict import Method, Reason


class PlanDraft(NamedTuple):
    """A plan's own result. Its ``document`` has no lower bound, blockers or comparisons yet."""

    document: schema.PlanDocument
    initial: Projection
    planner: Planner


def build_plan(
    view: View,
    moment: Moment,
    scope: PlanScope = PlanScope(),
    progress: Callable[[str], None] = lambda _: None,
) -> schema.PlanDocument:
    """Return what unmoor would do from ``moment`` on, reporting each stage to ``progress``.

    The view must contain the instance types, and is not modified.
    """
    draft = draft_plan(view, moment, scope, progress)
    progress("computing the lower bound")
    return replace(
        draft.document,
        bound=build_bound(draft),
        blockers=blockers.rank_blockers(draft.initial, draft.planner, progress),
    )


def draft_plan(
    view: View, moment: Moment, scope: PlanScope, progress: Callable[[str], None]
) -> PlanDraft:
    """Plan the commands, and leave out everything that needs further simulations."""
    initial = Projection(view, moment)
    planner = Planner(Projection(initial, moment), scope)
    consolidates = includes_consolidation(scope)
    repack = _read_repack_settings(planner.new_context()) if consolidates else None
    commands: list[schema.PlanCommand] = []
    before = build_totals(initial)
    progress("searching for the first command")
    for command in planner:
        commands.append(name_workloads(initial, command))
        if len(commands) == len(planner.running):
            before = _undo_running(initial, planner, commands)
        progress(_describe_progress(commands))
    after = build_totals(planner.projection)
    rollouts = tuple(_estimate_rollouts(initial, planner))
    document = schema.PlanDocument(
        at=moment.wall,
        commands=tuple(commands),
        before=before,
        after=after,
        bound=None,
        blockers=(),
        nodes=(
            *running_commands.describe_gone_nodes(planner.running),
            *_build_nodes(initial, planner, commands),
        ),
        is_complete=planner.is_complete,
        end=planner.end_reason + _describe_remaining_rollout(planner, commands, rollouts),
        end_detail=planner.end_detail or UNSET,
        scale_ups=tuple(planner.scale_up.scale_ups),
        mode=get_mode(view.identity).name,
        repack=(repack and repack.describe(commands, after)) or UNSET,
        rollouts=rollouts or UNSET,
        saving_at_estimates_per_hour=_sum_estimated_savings(initial, planner.projection, commands),
        warnings=tuple(_build_warnings(initial, planner.projection, commands)),
    )
    return PlanDraft(document, initial, planner)


def _undo_running(
    initial: Projection, planner: Planner, running: Sequence[schema.PlanCommand]
) -> schema.PlanTotals:
    """Return the totals from before the ``running`` commands, which were just planned."""
    replacements = {new.name for command in running for new in command.replacements}
    prices = [initial.get_price(n) for n in initial.present_nodes() if n.name not in replacements]
    prices += (price for command in planner.running for price in command.gone.values())
    totals = _sum_prices(prices)
    if (bill := read_bill(planner.projection, planner.projection.moment.wall)) is None:
        return totals
    usd_per_h = bill.get_totals().usd_per_h + sum(c.saving_per_hour or 0.0 for c in running)
    return replace(
        totals,
        price_per_hour=round_hourly(usd_per_h),
        price_per_month=to_monthly(usd_per_h),
        commitments=build_totals(initial).commitments,
    )


def _describe_progress(commands: Sequence[schema.PlanCommand]) -> str:
    last, number = commands[-1], len(commands)
    line = f"planned command {number}: {last.method} of {pluralize(len(last.nodes), 'node')}"
    saving = to_monthly(sum(command.saving_per_hour or 0.0 for command in commands)) or 0.0
    return f"{line}; saves {format_monthly(saving)} so far" if saving > 0 else line


def _sum_estimated_savings(
    initial: Projection, final: Projection, commands: list[schema.PlanCommand]
) -> float | UnsetType:
    """Sum the part of each command's saving that is due to nodes with estimated prices."""
    types = offerings.get_types_by_name(initial)
    nodes = (*initial.present_nodes(), *final.launched.values())
    prices = {node.name: initial.get_price(node) or 0.0 for node in nodes}
    estimated = {node.name for node in nodes if has_estimated_price(types, node.metadata.labels)}

    def sum_estimated(node_names: Sequence[str]) -> float:
        return sum(prices[name] for name in node_names if name in estimated)

    def get_share(node_names: Sequence[str]) -> float:
        total = sum(prices.get(name, 0.0) for name in node_names)
        return sum_estimated(node_names) / total if total else 0.0

    savings = []
    for command in commands:
        launched, saving = [new.name for new in command.replacements], command.saving_per_hour
        if share := max(get_share(command.nodes), get_share(launched)):
            # Only a deletion's saving can be told apart by node.
            is_exact = saving is not None and not launched
            savings.append(sum_estimated(command.nodes) if is_exact else share * (saving or 0.0))
    return round(sum(savings), MONEY_DIGITS) if savings else UNSET


def name_workloads(initial: View, command: schema.PlanCommand) -> schema.PlanCommand:
    """Return the command with the workload of each risk's pod filled in."""
    all_pods = initial.all(PODS)
    risks = (
        replace(risk, workload=" ".join(get_top_owner(initial, pod)))
        if (pod := all_pods.get(parse_key(risk.pod)))
        else risk
        for risk in command.risks
    )
    return replace(command, risks=tuple(risks))


def build_totals(projection: Projection) -> schema.PlanTotals:
    prices = [projection.get_price(node) for node in projection.present_nodes()]
    if bill := read_bill(projection, projection.moment.wall):
        totals = bill.get_totals()
        hourly, monthly = round_hourly(totals.usd_per_h), to_monthly(totals.usd_per_h)
        commitments = describe_commitments(totals)
        return schema.PlanTotals(len(prices), prices.count(None), hourly, monthly, commitments)
    return _sum_prices(prices)


def _sum_prices(prices: Sequence[float | None]) -> schema.PlanTotals:
    is_known = any(prices) or None not in prices
    known_price = sum(filter(None, prices), 0.0) if is_known else None
    return schema.PlanTotals(
        len(prices), prices.count(None), round_hourly(known_price), to_monthly(known_price)
    )


def describe_commitments(totals: BillTotals) -> schema.PlanCommitments:
    amounts = (totals.committed_usd_per_h, totals.unused_usd_per_h, totals.list_usd_per_h)
    return schema.PlanCommitments(*(round(amount, MONEY_DIGITS) for amount in amounts))


def includes_consolidation(scope: PlanScope) -> bool:
    return any(method_spec.is_cost_driven for method_spec in select_methods(scope.methods))


def _is_cost_driven(command: schema.PlanCommand) -> bool:
    return any(method_spec.is_cost_driven for method_spec in select_methods({command.method}))


def build_bound(draft: PlanDraft) -> schema.PlanLowerBound | None:
    projection, commands = draft.initial, draft.document.commands
    if not draft.document.before.price_per_hour:
        return None
    if has_commitments(projection, projection.moment.wall):
        return None  # The bound is at list prices, which says nothing about the bill.
    removed = {name for c in commands if not _is_cost_driven(c) for name in c.nodes}
    bound = compute_lower_bound(DisruptionContext(projection, projection.moment), removed=removed)
    if bound is None:
        return None
    return schema.PlanLowerBound(
        round(bound.usd_per_h, MONEY_DIGITS), str(bound.method), bound.fallback_reason
    )


def _estimate_rollouts(initial: Projection, final: Planner) -> Iterator[schema.PlanRollout]:
    """Yield an estimate for each pool if the plan names drift, or else for those with controls.

    A plan may end long before its rollouts do. Like that of ``rollout status``, the estimate
    includes the time that running commands still need.
    """
    scope = final.scope
    if scope.methods and Method.DRIFT not in scope.methods:
        return
    selected = {node.node_pool_name for node in initial.all(NODES).values() if scope.includes(node)}
    pools = [
        pool
        for pool in initial.sorted(NODE_POOLS)
        if pool.name in selected and (scope.methods or _has_rollout_controls(initial, pool))
    ]
    if not pools:
        return
    linked = {name for pool in pools for name in list_linked_pools(initial, pool)} - selected
    ctx = DisruptionContext(initial.with_running_commands().freeze(), initial.moment)
    ctx.candidate_cache.restrict(lambda node: scope.includes(node) or node.node_pool_name in linked)
    due = list_drifted_nodes(ctx, final.verdicts)
    estimates = estimate_drift(ctx, held=index_holds(due))
    for pool in pools:
        if (found := estimates.get(pool.name)) is None:
            continue
        deadline = describe_deadline(ctx, pool, due, found)
        blockers = tuple(describe_blockers(ctx, pool, due, found))
        if found.nodes or deadline or blockers:
            yield schema.PlanRollout(
                pool.display_name,
                found.nodes,
                len(found.blocked),
                found.ends_at and found.ends_at.replace(microsecond=0),
                str(found.control),
                found.describe(initial.moment.wall),
                deadline or UNSET,
                blockers or UNSET,
                find_larger_budget(ctx, pool, found, index_holds(due)) or UNSET,
            )


def _has_rollout_controls(view: Projection, pool: NodePool) -> bool:
    has_windows = view.has_pod_windows or windows.has_windows(pool)
    return (
        has_windows
        or pace.has_pace(pool)
        or bool(domains.get_key(pool) or rollout_deadline.read(pool) or order.read(pool))
    )


def _describe_remaining_rollout(
    planner: Planner, commands: list[schema.PlanCommand], rollouts: Sequence[schema.PlanRollout]
) -> str:
    """Say what a plan that is cut short has left to replace, with a time if no estimate has one."""
    if planner.is_complete or not commands or _is_cost_driven(commands[-1]):
        return ""
    method = commands[-1].method
    remaining = sum(v.method == method and not v.is_blocking for v in planner.verdicts)
    if not remaining:
        return ""
    message = f"{method} would replace {pluralize(remaining, 'more node')}"
    if method == Method.DRIFT and rollouts:
        return f" ({message})"
    own = [command for command in commands if command.method == method]
    per_node_s = sum(c.duration_seconds for c in own) / sum(len(c.nodes) for c in own)
    minutes = ceil(remaining * per_node_s / 60)
    return f" ({message}, roughly {format_duration(minutes * 60)} at this rate)"


def _build_nodes(
    initial: Projection, planner: Planner, commands: list[schema.PlanCommand]
) -> Iterator[schema.PlanNode]:
    removed = {name: index for index, command in enumerate(commands) for name in command.nodes}
    added = {
        new.name: index for index, command in enumerate(commands) for new in command.replacements
    }
    skip_reasons: dict[str, list[schema.PlanSkipReason]] = {}
    ctx = DisruptionContext(planner.projection.freeze(), planner.projection.moment)
    for verdict in lost_capacity.name_faults(ctx, planner.verdicts):
        constraints = str(verdict.evidence.get("constraints", ""))
        skip = schema.PlanSkipReason(
            str(verdict.method), str(verdict.reason), verdict.body, constraints
        )
        if max_wait.LIMITED_BY in verdict.evidence and (until := verdict.evidence.get("until")):
            skip = replace(skip, deadline=datetime.fromisoformat(str(until)))
        if is_held(verdict):
            skip = replace(skip, ends=str(to_hold(ctx, verdict).ends))
        if not verdict.is_blocking:
            message = "it is a candidate, but the plan ends before reaching it"
            skip = replace(skip, reason=str(Reason.AWAITING_NEXT_COMMAND), message=message)
        elif verdict.cause != verdict.body:
            skip = replace(skip, summary=verdict.cause)
        skip_reasons.setdefault(verdict.subject.name, []).append(skip)
    scale_ups = planner.scale_up.scale_ups
    launched_before = {
        new.name: scale_up.before_command for scale_up in scale_ups for new in scale_up.launched
    }
    nominated: dict[str, list[Pod]] = {}
    pending = {"/".join(pod.key): pod for pod in initial.pods_without_node()}
    for binding in (binding for scale_up in scale_ups for binding in scale_up.bound):
        nominated.setdefault(binding.to, []).append(pending[binding.pod])
    for node in (*initial.present_nodes(), *planner.projection.launched.values()):
        node_pods = (*initial.pods_on(node.name), *nominated.get(node.name, ()))
        is_evaluated = node.name in skip_reasons or node.name in removed
        yield replace(
            _build_node(initial, node, node_pods, planner.caches.pod_cache),
            launched_before_command=launched_before.get(node.name),
            added_by=added.get(node.name),
            removed_by=removed.get(node.name),
            skip_reasons=tuple(skip_reasons.get(node.name, ())),
            excluded_by=UNSET if is_evaluated else _find_filter(planner.scope, node),
        )


def _find_filter(scope: PlanScope, node: Node) -> str | UnsetType:
    """Return the option that kept the plan from evaluating the node, if any."""
    if scope.includes(node):
        return "--method" if scope.methods else UNSET
    return "--node" if scope.nodes and node.name not in scope.nodes else "--nodepool"


def _build_node(
    initial: Projection, node: Node, pods: Iterable[Pod], usage_cache: PodUsageCache
) -> schema.PlanNode:
    labels, cpu, memory = node.metadata.labels, resources.CPU, resources.MEMORY
    try:
        allocatable = resources.parse_resources(node.status.allocatable)
    except QuantityError:
        allocatable = {}
    usages = ((pod, usage_cache.for_pod(pod)) for pod in pods if not pod.is_terminal)
    return schema.PlanNode(
        name=node.name,
        node_pool=node.node_pool_name,
        instance_type=labels.get(names.INSTANCE_TYPE, ""),
        zone=labels.get(names.ZONE, ""),
        capacity_type=names.get_capacity_type(labels),
        price_per_hour=initial.get_price(node),
        cpu=allocatable.get(cpu, 0),
        memory=allocatable.get(memory, 0),
        pods=tuple(
            schema.PlanPod(
                "/".join(p.key), used.get(cpu, 0), used.get(memory, 0), p.is_daemon_or_static
            )
            for p, used in usages
        ),
    )


def _build_warnings(
    initial: Projection, final: Projection, commands: list[schema.PlanCommand]
) -> Iterator[str]:
    if deleting := tuple(node.name for node in final.present_nodes() if node.is_deleting):
        yield (
            "these nodes are still being deleted when the plan ends, so they count in the totals "
            f"before and after: {format_names(deleting)}; unmoor explain node/{deleting[0]} shows "
            "what it waits for"
        )
    if pending := pending_pods.get_pending_pods(initial, initial.moment).unschedulable:
        yield (
            f"pending: {pluralize(len(pending), 'pod')}; they get capacity before moved pods, and "
            "new nodes if those can be launched"
        )
    for command in commands:
        exhausted = tuple(budget.name for budget in command.budgets if budget.allowed <= 0)
        is_manual_deletion = not select_methods({command.method})
        if exhausted and is_manual_deletion:
            yield (
                f"the drain of {format_names(command.nodes)} waits until {format_names(exhausted)} "
                "allows an eviction"
            )


class _RepackSettings(NamedTuple):
    """Whether any pool repacks, and what moving a pod must save, in USD per hour.

    They fill the ``repack`` field of a plan's JSON, which released versions wrote. Its only option
    is the plan itself, so it cannot contradict the other figures. No report shows it.
    """

    is_enabled: bool
    min_saving_per_pod: float

    def describe(
        self, commands: Sequence[schema.PlanCommand], after: schema.PlanTotals
    ) -> schema.PlanRepack | None:
        if after.price_per_hour is None:
            return None
        option = schema.PlanRepackOption(
            self.min_saving_per_pod,
            sum(len(command.nodes) for command in commands),
            sum(len(command.moves) for command in commands),
            after.price_per_hour,
        )
        return schema.PlanRepack(self.is_enabled, self.min_saving_per_pod, (option,), None)


def _read_repack_settings(ctx: DisruptionContext) -> _RepackSettings | None:
    """Return the settings for the cluster in ``ctx``, or None if no pool consolidates."""
    pools = [pool for pool in ctx.view.sorted(NODE_POOLS) if pool.is_consolidation_enabled]
    if not pools or ctx.simulation is None:
        return None
    per_pod = ctx.view.settings.repack_min_saving_per_pod
    by_default = min(ctx.get_cached(objective.Objective).usd_per_move.values(), default=0.0)
    return _RepackSettings(
        any(objective.allows_repack(ctx.view, pool) for pool in pools),
        float(f"{by_default:.2g}") if per_pod is None else per_pod,
    )
