"""Finds what blocks further savings, such as a PDB or a setting, and estimates what removing each
blocker would save.

Blockers are removed one at a time, each from a copy of the cluster as the plan leaves it, and the
methods search the nodes that it blocked. The workload cooldown is ignored there, since after a
large plan it would hide every saving; the estimate therefore assumes a long wait. In a large
cluster that takes too long, so the saving is approximated as the price of the blocked nodes less
the cost of their pods elsewhere. With ``PlanScope.price_all_blockers``, the blocker is instead
removed before the first command and everything is planned again.

Only a cause that appears in a method's verdict is a blocker.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import partial
from itertools import filterfalse
from typing import Any, NamedTuple

from msgspec.structs import replace

from unmoor.analysis import surge_advice
from unmoor.analysis.plan.commands import round_hourly, to_monthly
from unmoor.analysis.plan.planner import Planner, count_affordable_passes
from unmoor.analysis.plan.projection import TIME_BASED_CONDITIONS, Projection
from unmoor.analysis.plan.schema import PlanBlocker, PlanDocument
from unmoor.drain import pods
from unmoor.drain.pdbs import pdb_checks, pdb_deadlock
from unmoor.drain.surges import surge_eligibility, surge_failure
from unmoor.model import kinds, names
from unmoor.model.config.settings import EVICT, SETTINGS
from unmoor.model.core.meta import Key, Object
from unmoor.model.core.pdb import ignores_pdbs
from unmoor.model.karpenter import node_pool
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state import pause
from unmoor.policy import do_not_disrupt
from unmoor.policy.backoffs import get_workload_cooldown_s
from unmoor.policy.budgets import budgets
from unmoor.policy.consolidation.verdicts import STRANDED_POD_REASONS
from unmoor.policy.context import unsimulated
from unmoor.policy.context.bill import read_bill
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import cooldown, objective, removal
from unmoor.policy.cost.pool_limits import ALL_LIMITS
from unmoor.policy.cost.savings import sum_usd
from unmoor.policy.holds import budget_accounting
from unmoor.policy.jobs import running_work
from unmoor.policy.modes import observe_mode
from unmoor.policy.schedules import drain_timing, pace, pod_windows, windows
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Method, Reason, Verdict

WORK_BUDGET = 50_000
"""Limits the simulations for all blockers together, unless ``price_all_blockers`` is set."""
MAX_FULLY_ESTIMATED_NODES = 50
"""If a plan ends with more nodes, the savings of blockers are approximated, not simulated."""
BLOCKING_SETTINGS: Mapping[str, tuple[Any, str]] = {
    removal.SPOT_TO_SPOT_SETTING: (True, "set it to true, and accept more interruptions"),
    removal.MIN_SAVINGS_SETTING: (0.0, "lower it, and accept replacements that save less"),
    objective.SETTING: (0.0, "lower it, and accept more evictions"),
    cooldown.WORKLOAD_SETTING: (
        0.0,
        "wait until the cooldown expires, or raise --wait to plan past it",
    ),
    cooldown.INSTANCE_TYPE_SETTING: (0.0, "wait until the cooldown expires"),
    budget_accounting.NODE_POOL_LIMIT_KEY: (None, "raise it"),
    budget_accounting.CLUSTER_LIMIT_KEY: (None, "raise it"),
    unsimulated.SETTING: (
        (unsimulated.ANY_SCHEDULER,),
        "add the pods' spec.schedulerName, if it accepts the same nodes as kube-scheduler",
    ),
    running_work.SETTING: (
        EVICT,
        "wait for the pods to finish, or set it to evict and accept that their work is lost",
    ),
    pause.SETTING: ("", "remove it"),
    observe_mode.SETTING: ((), "remove it"),
}
"""Settings that can block a node: the value that unblocks it, and the remedy."""
SETTING_KIND = "Setting"
POOL_LIMIT_NAMES = {
    ALL_LIMITS: "limits",
    names.MIN_VALUES: "minValues",
    names.MAX_NODES: "limits.nodes",
    names.MIN_NODES: "minimum",
}
"""The display name of each pool limit, by its name in a verdict's evidence."""


class _Cause(NamedTuple):
    kind: str
    name: str
    reason: Reason
    remedy: str


_Edit = Callable[[Projection], None]


def can_simulate(planner: Planner) -> bool:
    """Return whether the budget of work allows simulating any blocker of a finished plan."""
    passes = count_affordable_passes(planner.projection, WORK_BUDGET)
    return passes > 1 or planner.scope.price_all_blockers


def list_disabled_pools(planner: Planner) -> list[str]:
    """Return the pools that are blockers because their consolidation is off."""
    view = planner.projection
    kept = {v.subject.name for v in planner.verdicts if v.reason is Reason.NOT_CONFIGURED}
    in_use = {node.node_pool_name for node in filter(None, map(view.node, kept))}
    return [p.name for p in view.sorted(kinds.NODE_POOLS) if p.name in in_use and _is_disabled(p)]


def _is_disabled(pool: NodePool) -> bool:
    return not (pool.is_consolidation_enabled or pool.is_static)


def rank_blockers(
    initial: Projection,
    planner: Planner,
    progress: Callable[[str], None],
    *,
    may_simulate: bool = True,
) -> tuple[PlanBlocker, ...]:
    """Return the blockers of a plan that began at ``initial``.

    Those with only an upper bound come after the others, and larger savings come first.
    """
    projection = planner.projection
    blocked, edits = _collect_causes(projection, planner.verdicts)
    unblocked = _find_unblocked_nodes(blocked)
    prices = {node.name: projection.get_price(node) for node in projection.present_nodes()}
    upper = {cause: sum_usd(prices[name] for name in nodes) for cause, nodes in unblocked.items()}
    if bill := read_bill(projection, projection.moment.wall):
        for cause in (cause for cause in unblocked if upper[cause]):
            upper[cause] = bill.get_saving(filter(None, map(projection.node, unblocked[cause])))
    passes = count_affordable_passes(projection, WORK_BUDGET) if may_simulate else 0
    prices_all, blockers = may_simulate and planner.scope.price_all_blockers, list[PlanBlocker]()
    is_large = len(prices) > MAX_FULLY_ESTIMATED_NODES and not prices_all
    excess = _estimate_excess_costs(planner, unblocked.values(), prices) if is_large else {}
    # Settings block many nodes and need many passes, so they are evaluated last.
    for cause in sorted(blocked, key=lambda c: (c.kind == SETTING_KIND, -(upper[c] or 0), c)):
        saving, is_simulated = upper[cause], not unblocked[cause]
        progress(
            f"estimating the saving of blocker {len(blockers) + 1} of {len(blocked)}: {cause.kind} "
            f"{cause.name}"
        )
        can_replan = prices_all and planner.is_complete and saving is not None
        exact = _get_replanned_saving(initial, planner, edits[cause]) if can_replan else None
        obstacle, is_approximate = "", bool(saving and excess)
        if is_approximate:
            saving = min(sum(excess[name] for name in unblocked[cause]), saving or 0.0)
        # Prices do not show whether the rules for spot allow any replacement, but one pass does.
        can_skip = is_approximate and cause.name != removal.SPOT_TO_SPOT_SETTING
        if saving and not (exact or can_skip) and (passes > 1 or prices_all):
            steps = len(unblocked[cause]) + 1 if prices_all else passes
            continuation = _continue_without(
                planner, cause, unblocked[cause], edits[cause], 1 if is_approximate else steps
            )
            savings, is_complete = _collect_savings(continuation)
            passes -= continuation.passes
            if is_complete:
                saving, is_simulated, is_approximate = sum_usd(savings), True, False
            if continuation.is_final and not savings and unblocked[cause] == [*blocked[cause]]:
                obstacle = _describe_next_obstacle(continuation.verdicts, unblocked[cause][0])
        if exact is not None:
            saving, is_simulated = exact, True
        amounts = round_hourly(saving), to_monthly(saving)
        flags = is_simulated, exact is not None, is_approximate
        blockers.append(PlanBlocker(*cause, tuple(blocked[cause]), *amounts, *flags, obstacle))
    return tuple(sorted(blockers, key=_sort_key))


def _continue_without(
    planner: Planner, cause: _Cause, nodes: list[str], edits: list[_Edit], steps: int
) -> Planner:
    """Return a planner that goes on from the end of the plan, without this blocker."""
    projection, scope = planner.projection, replace(planner.scope, deleted=(), steps=steps)
    # The workload cooldown ends by itself, so wait for that and search all nodes. Anything else
    # would find different commands than the controller does.
    if is_cooling := planner.is_complete and cause.name == cooldown.WORKLOAD_SETTING:
        wait_s = scope.wait_s + get_workload_cooldown_s(projection.settings)
        scope, edits = replace(scope, wait_s=wait_s), []
    else:
        scope = replace(scope, nodes=frozenset(nodes))
        edits = [_override_setting(cooldown.WORKLOAD_SETTING, 0.0), *edits]
    return Planner(_apply_edits(projection, edits), scope, planner.caches, is_scored=is_cooling)


def apply_consolidation_saving(plan: PlanDocument, usd_per_h: float) -> tuple[PlanBlocker, ...]:
    """Return the blockers, corrected by the replanned saving of turning consolidation on.

    That saving is exact for a single pool. With several pools, it caps the estimate for each.
    """
    disabled = [blocker for blocker in plan.blockers if blocker.reason == Reason.NOT_CONFIGURED]
    blockers = [blocker for blocker in plan.blockers if blocker.reason != Reason.NOT_CONFIGURED]
    hourly, monthly = round_hourly(usd_per_h), to_monthly(usd_per_h)
    for blocker in disabled:
        corrected = replace(blocker, saving_per_hour=hourly, saving_per_month=monthly)
        if len(disabled) == 1:
            blockers.append(
                replace(corrected, is_simulated=True, is_replanned=True, is_approximate=False)
            )
        else:
            is_too_high = (blocker.saving_per_hour or 0.0) > usd_per_h and not blocker.is_replanned
            blockers.append(corrected if is_too_high else blocker)
    return tuple(sorted(blockers, key=_sort_key))


def _estimate_excess_costs(
    planner: Planner, groups: Iterable[list[str]], prices: Mapping[str, float | None]
) -> dict[str, float]:
    """Return each node's price less what its pods would cost on well-filled nodes, in USD per hour.

    It is 0 for a node whose pods can run nowhere else. The result is empty without instance types.
    """
    node_names = sorted({name for group in groups for name in group})
    if not node_names or (simulation := (ctx := planner.new_context()).simulation) is None:
        return {}
    excess = {n: max((prices[n] or 0.0) - simulation.estimate_pod_cost(n), 0.0) for n in node_names}
    return excess | dict.fromkeys(simulation.find_unremovable(node_names, ctx.work), 0.0)


def _collect_savings(continuation: Planner) -> tuple[list[float | None], bool]:
    """Return the saving of each command, and whether no further command follows."""
    savings, left = [], set(continuation.scope.nodes)
    for command in continuation:
        if command.method != Method.TERMINATION and not command.disruption:  # Those ran anyway.
            savings.append(command.saving_per_hour)
        left.difference_update(command.nodes)
        if continuation.scope.nodes and not left:
            return savings, True
    return savings, continuation.is_complete


def _describe_next_obstacle(verdicts: tuple[Verdict, ...], node: str) -> str:
    """Return why a node would stay even without the blocker."""
    messages = (
        f"; {verdict.body}"
        for verdict in verdicts
        if verdict.subject.name == node and verdict.reason in STRANDED_POD_REASONS
    )
    return f"node {node} would stay anyway{next(messages, '')}"


def _find_unblocked_nodes(blocked: Mapping[_Cause, Collection[str]]) -> dict[_Cause, list[str]]:
    """Return, for each cause, the nodes that nothing else blocks.

    A disabled method does not count as another blocker, since the other methods can still run.
    """
    is_blocking = {cause: cause.reason is not Reason.NOT_CONFIGURED for cause in blocked}
    counts = Counter(name for cause in blocked if is_blocking[cause] for name in blocked[cause])
    return {
        cause: [name for name in nodes if counts[name] == int(is_blocking[cause])]
        for cause, nodes in blocked.items()
    }


def is_cooldown(blocker: PlanBlocker) -> bool:
    return blocker.kind == SETTING_KIND and blocker.name in {
        cooldown.WORKLOAD_SETTING,
        cooldown.INSTANCE_TYPE_SETTING,
    }


def _sort_key(blocker: PlanBlocker) -> tuple[object, ...]:
    saving = blocker.saving_per_hour or 0.0
    group = (
        saving <= 0,
        is_cooldown(blocker),
        not (blocker.is_simulated or blocker.is_approximate),
    )
    return (*group, -saving, -len(blocker.nodes), blocker.kind, blocker.name)


def _apply_edits(original: Projection, edits: list[_Edit]) -> Projection:
    projection = Projection(original, original.moment)
    for edit in edits:
        edit(projection)
    return projection


def _get_replanned_saving(
    initial: Projection, planner: Planner, edits: list[_Edit]
) -> float | None:
    """Return the extra USD/h that a full replan saves, or None if it is cut short."""
    replanner = Planner(_apply_edits(initial, edits), planner.scope)
    replanner.projection.update_conditions(TIME_BASED_CONDITIONS)
    list(replanner)
    old, new = map(_get_total_price, (planner.projection, replanner.projection))
    return old - new if replanner.is_complete else None


def _get_total_price(projection: Projection) -> float:
    if bill := read_bill(projection, projection.moment.wall):
        return bill.get_totals().usd_per_h
    return sum(projection.get_price(node) or 0.0 for node in projection.present_nodes())


def _collect_causes(
    projection: Projection, verdicts: tuple[Verdict, ...]
) -> tuple[dict[_Cause, dict[str, None]], dict[_Cause, list[_Edit]]]:
    """Return, per cause, the nodes that it blocks and the edits that remove it."""
    by_node: dict[str, list[Verdict]] = {}
    for verdict in verdicts:
        by_node.setdefault(verdict.subject.name, []).append(verdict)
    blocked: dict[_Cause, dict[str, None]] = {}
    edits: dict[_Cause, list[_Edit]] = {}
    pdb_remedies: dict[Key, str] = {}
    timeouts = pods.get_stuck_timeouts(projection)
    pools = projection.sorted(kinds.NODE_POOLS)
    budget_remedies = {pool.name: _describe_budget_remedy(projection, pool) for pool in pools}
    for node in projection.present_nodes():
        node_claim = projection.node_claim_for_node(node)
        node_pool = projection.node_pool(node.node_pool_name)
        if node_claim is None or node_pool is None or node.name not in by_node:
            continue
        blocking = pods.filter_evictable(projection.pods_on(node.name), projection.moment, timeouts)
        candidate = Candidate(node, node_claim, node_pool, blocking)
        reasons = {verdict.reason for verdict in by_node[node.name]}
        for cause, edit in (
            *_pod_causes(projection, candidate, pdb_remedies),
            *_surge_causes(projection, candidate),
            *_window_causes(projection, candidate, by_node[node.name]),
            *_annotation_causes(projection, candidate, budget_remedies[node_pool.name]),
            *_pool_limit_causes(projection, by_node[node.name]),
            *_setting_causes(node_pool, by_node[node.name]),
        ):
            if cause.reason in reasons:
                blocked.setdefault(cause, {})[node.name] = None
                edits.setdefault(cause, []).append(edit)
    return blocked, edits


def _surge_causes(view: Projection, candidate: Candidate) -> Iterator[tuple[_Cause, _Edit]]:
    for pod in candidate.pods:
        if (decision := surge_eligibility.decide(view, pod)) and decision.keeps_node:
            remedy = surge_failure.describe_obstacle_remedy(view, pod, decision)
            cause = _Cause(*pods.get_top_owner(view, pod), Reason.SURGE_BLOCKED, remedy)
            yield cause, _annotate(pod, {names.SURGE: names.FALSE})


def _window_causes(
    view: Projection, candidate: Candidate, verdicts: Iterable[Verdict]
) -> Iterator[tuple[_Cause, _Edit]]:
    owners = {verdict.evidence.get(drain_timing.WINDOWS_OF) for verdict in verdicts}
    sources = [*filter(None, (pod_windows.get_source(view, pod) for pod in candidate.pods))]
    texts = {source.text for source in sources if str(source.ref) in owners}
    for source in (source for source in sources if source.text in texts):
        remedy = f"wait for its next window, or edit {names.MAINTENANCE_WINDOWS}"
        if errors := source.errors:
            remedy = f"correct {errors[0].field} ({errors[0].remedy})"
        is_own = source.ref.kind == kinds.PODS.kind
        kind, name = (
            pods.get_top_owner(view, source.pod) if is_own else (source.ref.kind, source.ref.name)
        )
        edit = _annotate(source.pod, {names.MAINTENANCE_WINDOWS: "[]"})
        yield _Cause(kind, name, Reason.POD_WINDOW, remedy), edit


def _pod_causes(
    view: Projection, candidate: Candidate, remedies: dict[Key, str]
) -> Iterator[tuple[_Cause, _Edit]]:
    """``remedies`` keeps the first remedy for each PDB, so that all its nodes share one cause."""
    get_pdbs = partial(pdb_checks.get_pdbs, view)
    deadlocked = pdb_deadlock.find_deadlocked_pdbs(candidate.pods, get_pdbs)
    too_strict = pdb_deadlock.find_too_strict_pdbs(
        filter(pods.tolerates_cordon, candidate.pods), get_pdbs
    )
    for pod in filterfalse(ignores_pdbs, candidate.pods):
        for index, pdb in enumerate(pdb_checks.get_pdbs(view, pod)):
            if index:
                details = (Reason.MULTIPLE_PDBS, "make sure that only one PDB selects these pods")
            elif pdb_checks.is_pdb_exhausted(pdb, pod) and pdb_checks.get_sync_error(pdb, [pod]):
                details = (Reason.PDB_BLOCKED, pdb_checks.SYNC_ERROR_REMEDY)
            elif pdb_checks.is_pdb_exhausted(pdb, pod):
                if surge_eligibility.passes_pdb(view, pod, pdb):
                    continue
                remedy = remedies.setdefault(
                    pdb.key, surge_advice.describe_pdb_remedy(view, pod, pdb)
                )
                details = (Reason.PDB_BLOCKED, remedy)
            elif pdb in deadlocked:
                details = (Reason.PDB_BLOCKED, "let the PDB allow more evictions at a time")
            elif pdb.key in too_strict:
                details = (
                    Reason.PDB_BLOCKED,
                    "relax the PDB, or stop its pods from tolerating the cordon",
                )
            else:
                continue
            yield _Cause(kinds.PDBS.kind, "/".join(pdb.key), *details), _delete_object(pdb)
    for protected in do_not_disrupt.find_protected_pods(
        view, candidate, candidate.pods, view.moment
    ):
        remedy = f"remove the pod annotation {protected.annotation}"
        cause = _Cause(*pods.get_top_owner(view, protected.pod), Reason.DO_NOT_EVICT, remedy)
        yield cause, _remove_annotations(protected.pod, *do_not_disrupt.POD_ANNOTATIONS)


def _annotation_causes(
    view: Projection, candidate: Candidate, budget_remedy: str
) -> Iterator[tuple[_Cause, _Edit]]:
    node, pool, moment = candidate.node, candidate.node_pool, view.moment
    for obj, reason, key, is_set in (
        (
            node,
            Reason.DO_NOT_DISRUPT,
            do_not_disrupt.get_node_protection(node, candidate.node_claim),
            True,
        ),
        (node, Reason.DO_NOT_CONSOLIDATE, names.DO_NOT_CONSOLIDATE, True),
        (node, Reason.PAUSED, names.PAUSED, pause.get_annotated_pause(node, moment)),
        (pool, Reason.PAUSED, names.PAUSED, pause.get_annotated_pause(pool, moment)),
        (pool, Reason.OBSERVED, names.OBSERVE, pause.has_observe_annotation(pool)),
    ):
        if is_set:
            kind = kinds.NODES.kind if obj is node else pool.terms.kind
            yield (
                _Cause(kind, obj.name, reason, f"remove its annotation {key}"),
                _remove_annotations(obj, key),
            )
    if windows.has_windows(pool):
        errors = windows.parse_windows(pool)[1]
        remedy = f"wait for its next maintenance window, or edit {names.MAINTENANCE_WINDOWS}"
        remedy = f"correct {errors[0].field} ({errors[0].remedy})" if errors else remedy
        cause = _Cause(pool.terms.kind, pool.name, Reason.OUTSIDE_WINDOW, remedy)
        yield cause, _remove_annotations(pool, names.MAINTENANCE_WINDOWS)
    if pace.has_pace(pool):
        errors = pace.parse_paces(pool)[1]
        remedy = f"wait, or shorten {names.PACE}"
        remedy = f"correct {errors[0].field} ({errors[0].remedy})" if errors else remedy
        cause = _Cause(pool.terms.kind, pool.name, Reason.PACE, remedy)
        yield cause, _remove_annotations(pool, names.PACE)
    if budgets.has_budgets(pool):
        cause = _Cause(pool.terms.kind, pool.name, Reason.BUDGET_EXHAUSTED, budget_remedy)
        yield cause, _edit_pool(pool, node_pool.without_budgets)
    if pool.origin is Origin.NODE_POOL and pool.consolidate_after_s:
        remedy = "shorten consolidateAfter, or wait"
        cause = _Cause(pool.terms.kind, pool.name, Reason.TTL_NOT_EXPIRED, remedy)
        yield cause, _edit_pool(pool, partial(node_pool.with_disruption, consolidate_after="0s"))


def _describe_budget_remedy(view: Projection, pool: NodePool) -> str:
    parsed, errors = budgets.parse_budgets(pool)
    if errors:
        return f"correct {errors[0].field} ({errors[0].remedy})"
    closed = [
        budget
        for budget in parsed
        if budgets.is_active(budget, view.moment.wall) and not budgets.get_node_limit(budget, 1)
    ]
    can_wait = closed and budgets.find_gap(closed, view.moment.wall)
    ctx = DisruptionContext(view, view.moment)
    if not closed and (not_ready := budget_accounting.list_not_ready(ctx, pool.name)):
        return f"{budget_accounting.describe_not_ready(view, not_ready)}; or raise its budgets"
    return "raise its budgets" + (", or wait for their schedule" if can_wait else "")


def _pool_limit_causes(view: Projection, verdicts: list[Verdict]) -> Iterator[tuple[_Cause, _Edit]]:
    """Yield each pool limit that the verdicts name, with an edit that removes it.

    The pool may be the replacement's rather than the node's.
    """
    for evidence in (v.evidence for v in verdicts if v.reason is Reason.NODE_POOL_CONSTRAINT):
        key = str(evidence["bound"])
        if key in POOL_LIMIT_NAMES and (pool := view.node_pool(str(evidence["pool"]))):
            cause = _Cause(
                pool.terms.kind,
                pool.name,
                Reason.NODE_POOL_CONSTRAINT,
                f"relax its {POOL_LIMIT_NAMES[key]}",
            )
            yield cause, _edit_pool(pool, partial(_without_limit, key))


def _setting_causes(pool: NodePool, verdicts: list[Verdict]) -> Iterator[tuple[_Cause, _Edit]]:
    if _is_disabled(pool):
        remedy = _describe_consolidation_remedy(pool)
        cause = _Cause(pool.terms.kind, pool.name, Reason.NOT_CONFIGURED, remedy)
        yield cause, _edit_pool(pool, node_pool.with_consolidation)
    for verdict in verdicts:
        if (key := str(verdict.evidence.get("setting"))) in BLOCKING_SETTINGS:
            value, remedy = BLOCKING_SETTINGS[key]
            yield _Cause(SETTING_KIND, key, verdict.reason, remedy), _override_setting(key, value)


def _describe_consolidation_remedy(node_pool: NodePool) -> str:
    if node_pool.origin is not Origin.PROVISIONER:
        return (
            "set consolidationPolicy to WhenEmptyOrUnderutilized and consolidateAfter to a duration"
        )
    also = "" if node_pool.ttl_after_empty_s is None else ", and remove spec.ttlSecondsAfterEmpty"
    return f"set spec.consolidation.enabled to true{also}"


def _without_limit(bound: str, pool: NodePool) -> NodePool:
    if bound == names.MIN_NODES:
        return replace(pool, min_nodes=None)
    if bound == ALL_LIMITS:
        return replace(pool, spec=replace(pool.spec, limits={}))
    if bound == names.MAX_NODES:
        return replace(pool, spec=replace(pool.spec, limits=pool.limits))
    requirements = (replace(req, min_values=None) for req in pool.spec.template.spec.requirements)
    return node_pool.with_claim_spec(pool, requirements=tuple(requirements))


def _edit_pool(pool: NodePool, change: Callable[[NodePool], NodePool]) -> _Edit:
    return lambda projection: projection.put(change(projection.node_pool(pool.name) or pool))


def _delete_object(obj: Object) -> _Edit:
    return lambda projection: projection.drop(obj)


def _remove_annotations(obj: Object, *annotations: str) -> _Edit:
    return _annotate(obj, dict.fromkeys(annotations))


def _annotate(obj: Object, annotations: dict[str, str | None]) -> _Edit:
    def edit(projection: Projection) -> None:
        # Before the first command, the object may differ or not exist yet.
        if current := projection.all(kinds.KINDS[kinds.KIND_BY_TYPE[type(obj)]]).get(obj.key):
            projection.annotate(current, annotations)

    return edit


def _override_setting(key: str, value: object) -> _Edit:
    def edit(projection: Projection) -> None:
        changed = {setting.attribute: value for setting in SETTINGS if setting.key == key}
        projection.settings = replace(projection.settings, **changed)

    return edit
