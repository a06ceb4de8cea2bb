"""Names what keeps a rollout from meeting its deadline, and the values that would do.

It repeats the forecast with other values of the pool's controls. It first lifts them all, then
restores each one that is not in the way, and changes the others as little as possible. If the
rollout is too slow without any control, only a later deadline helps.
"""

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from copy import copy
from math import ceil
from typing import Any, NamedTuple

from msgspec.structs import replace

from unmoor.analysis.plan.schema import DeadlineObstacle
from unmoor.drain.deadlines import rollout_deadline
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import with_meta
from unmoor.model.duration import format_duration
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import Budget, NodePool, with_disruption
from unmoor.model.message import join_clauses
from unmoor.model.moment import HOUR, MINUTE, add_seconds, rfc3339
from unmoor.policy.budgets import budgets
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import order
from unmoor.policy.forecast import deadlines
from unmoor.policy.forecast.estimate import (
    Control,
    RolloutEstimate,
    estimate_drift,
    find_lasting_stall,
)
from unmoor.policy.forecast.node_holds import may_last
from unmoor.policy.schedules import domains, pace, rounds, windows
from unmoor.steps.verdict import Hold, Reason, Scope

MARGIN = 1.2
"""A value must leave this much room, so that it still suffices once the user has applied it."""
ROUNDING_S = 5 * MINUTE
_INTERVALS_S = (
    *(hours * HOUR for hours in (24, 12, 8, 6, 4, 3, 2, 1)),
    *(minutes * MINUTE for minutes in (45, 30, 20, 15, 10, 5, 3, 2, 1)),
)
_NODE_LIMITS = {
    "unmoor.maxDisruptedNodes": "max_disrupted_nodes",
    "unmoor.maxDisruptedNodesPerProvisioner": "max_disrupted_nodes_per_provisioner",
}


class _Option(NamedTuple):
    """A control with its other ``values``, the closest first. None removes an annotation.

    ``field`` is what the user edits. ``attribute`` is set for a setting.
    """

    control: Control
    field: str
    cause: str
    values: Sequence[Any]
    reasons: tuple[Reason, ...]
    attribute: str = ""


_Values = Mapping[str, Any]
"""The edited values, by field."""


def find_obstacles(
    ctx: DisruptionContext, pool: NodePool, held: Mapping[str, Sequence[Hold]], late: Sequence[str]
) -> Iterator[DeadlineObstacle]:
    """``held`` has the holds of each drifted node, and ``late`` those that miss the deadline."""
    options = [option for option in _list_options(ctx, pool) if option.values]
    adjustable = {reason for option in options for reason in option.reasons}
    lasting = {
        (hold.reason, hold.cause): hold
        for name in late
        for hold in held.get(name, ())
        if hold.reason not in adjustable and _outlasts(ctx, name, hold)
    }
    yield from map(_describe_hold, lasting.values())
    for node in filter(None, map(ctx.view.node, late)):
        remedy = f"see unmoor explain node/{node.name}"
        if stall := find_lasting_stall(ctx.view, node):
            yield DeadlineObstacle(Control.BLOCKED, f"a drain is stalled: {stall.message}", remedy)
        elif not (node.name in held or node.disruption or node.is_deleting):
            yield DeadlineObstacle(Control.BLOCKED, f"drift skips node {node.name}", remedy)
    remaining = {
        name: [hold for hold in holds if (hold.reason, hold.cause) not in lasting]
        for name, holds in held.items()
    }
    yield from _Alternatives(ctx, pool, remaining, options).find_obstacles()


def _outlasts(ctx: DisruptionContext, name: str, hold: Hold) -> bool:
    """Return whether the hold keeps the node past its deadline, whatever the pool's controls."""
    node = ctx.view.node(name)
    deadline = rollout_deadline.get_deadline(ctx.view, node) if node else None
    if hold.until and deadline and hold.scope is Scope.NODE:
        return hold.until > deadline
    return may_last(hold)


def _describe_hold(hold: Hold) -> DeadlineObstacle:
    control = Control.HALT if hold.reason is Reason.ROLLOUT_HALTED else Control.BLOCKED
    if exception := hold.outlasts_deadline:
        cause = join_clauses(hold.cause, exception.cause)
        return DeadlineObstacle(control, cause, exception.remedy or hold.remedy)
    return DeadlineObstacle(control, hold.cause, hold.remedy)


def _list_options(ctx: DisruptionContext, pool: NodePool) -> Iterator[_Option]:
    """Yield the pool's controls, starting with those that a user is least willing to change."""
    view, settings = ctx.view, ctx.view.settings
    size = len(view.present_node_claims(pool.name))
    if earlier := order.read(pool):
        cause = f"it rolls after {', '.join(earlier)}"
        yield _Option(Control.ORDER, names.ROLLOUT_AFTER, cause, [None], (Reason.ROLLOUT_ORDER,))
    if key := domains.get_key(pool):
        cause = f"it drains one {key} at a time"
        yield _Option(
            Control.TOPOLOGY_KEY, names.ROLLOUT_TOPOLOGY_KEY, cause, [None], (Reason.OTHER_DOMAIN,)
        )
    if windows.has_windows(pool):
        cause = "its maintenance windows leave too little time"
        yield _Option(
            Control.WINDOWS, names.MAINTENANCE_WINDOWS, cause, [None], (Reason.OUTSIDE_WINDOW,)
        )
    bake_s, field = settings.drift_bake_time_s, "unmoor.driftBakeTime"
    shorter = [s for s in _INTERVALS_S if Settings().drift_bake_time_s <= s < bake_s]
    cause = f"its canary bakes for {format_duration(bake_s)}"
    yield _Option(
        Control.CANARY, field, cause, shorter, (Reason.ROLLOUT_WAITING,), "drift_bake_time_s"
    )
    for field, attribute in _NODE_LIMITS.items():
        if (limit := getattr(settings, attribute)) is not None:
            cause, reasons = f"{field} is {limit}", (Reason.CONCURRENCY_LIMIT,)
            yield _Option(Control.CONCURRENCY, field, cause, range(1, size + 1), reasons, attribute)
    if not rounds.allows_concurrency(view, pool):
        field, cause = "unmoor.maxConcurrentCommands", "it replaces one node at a time"
        yield _Option(Control.CONCURRENCY, field, cause, [size], (), "max_concurrent_commands")
    if interval_s := pace.get_interval_s(pool, budgets.DRIFTED):
        paces = [*(format_duration(s) for s in _INTERVALS_S if s < interval_s), None]
        cause = f"its pace is {format_duration(interval_s)}"
        yield _Option(Control.PACE, names.PACE, cause, paces, (Reason.PACE,))
    own = rounds.read_limits(view, pool, max(size, 1), budgets.DRIFTED).pool_budgets
    cause = budgets.get_allowed(pool, budgets.DRIFTED, size, ctx.moment.wall).parts.cause
    if any(budget.schedule for budget in own):
        cause = "its scheduled budgets leave too little time"
    cause = cause or "it has no budget, so it replaces one node at a time"
    reasons = (Reason.BUDGET_EXHAUSTED,)
    yield _Option(Control.BUDGET, pool.terms.budgets, cause, range(1, size + 1), reasons)


class _Alternatives(NamedTuple):
    ctx: DisruptionContext
    pool: NodePool
    held: Mapping[str, Sequence[Hold]]
    options: Sequence[_Option]

    def find_obstacles(self) -> Iterator[DeadlineObstacle]:
        present = self._estimate({})
        if self._is_in_time(present, 1.0):
            return
        values = {option.field: option.values[-1] for option in self.options}
        if self._is_enough(values):
            # The control that takes longest is restored last, so it is the one that is named.
            for option in sorted(
                self.options, key=lambda option: option.control is present.control
            ):
                others = {field: value for field, value in values.items() if field != option.field}
                values = others if self._is_enough(others) else values
            for option in (option for option in self.options if option.field in values):
                values[option.field] = self._find_smallest_change(option, values)
                yield _describe_option(option, values[option.field])
        else:
            yield self._describe_later_deadline(present)

    def _find_smallest_change(self, option: _Option, values: _Values) -> Any:
        def is_enough(value: Any) -> bool:
            return self._is_enough({**values, option.field: value})

        return option.values[
            bisect_left(option.values, True, hi=len(option.values) - 1, key=is_enough)
        ]

    def _is_enough(self, values: _Values) -> bool:
        return self._is_in_time(self._estimate(values), MARGIN)

    def _is_in_time(self, estimate: RolloutEstimate, margin: float) -> bool:
        found = deadlines.forecast(self.ctx, estimate._replace(blocked=()), margin)
        return found is None or not found.late

    def _estimate(self, values: _Values) -> RolloutEstimate:
        ctx, pool = self.ctx, self.pool
        edited = [option for option in self.options if option.field in values]
        for option in edited:
            value = values[option.field]
            if option.attribute:
                ctx = copy(ctx)
                ctx.view = ctx.view.freeze()
                ctx.view.settings = replace(ctx.view.settings, **{option.attribute: value})
            elif option.control is Control.BUDGET:
                pool = with_disruption(pool, budgets=(Budget(nodes=str(value)),))
            else:
                annotations = {**pool.metadata.annotations, option.field: value}
                pool = with_meta(pool, annotations={k: v for k, v in annotations.items() if v})
        lifted = {reason for option in edited for reason in option.reasons}
        held = {n: [h for h in holds if h.reason not in lifted] for n, holds in self.held.items()}
        return estimate_drift(ctx, held=held, edited=pool)[pool.name]

    def _describe_later_deadline(self, present: RolloutEstimate) -> DeadlineObstacle:
        """Return the deadline that the present controls would meet."""
        view, now = self.ctx.view, self.ctx.moment.wall
        if None in present.turns.values():
            cause = f"the rollout does not end, because of {present.cause}"
            return DeadlineObstacle(present.control, cause, "change that, and extend the deadline")
        needed_s = max(turn.end_s for turn in present.turns.values() if turn)
        if (deadline := rollout_deadline.read(self.pool)) and deadline.at:
            end_s = ceil((now.timestamp() + MARGIN * needed_s) / ROUNDING_S) * ROUNDING_S
            value = rfc3339(add_seconds(now, end_s - now.timestamp()).replace(microsecond=0))
        else:
            drifts = (
                claim.since(CLAIM_DRIFTED) for claim in view.present_node_claims(self.pool.name)
            )
            passed_s = (now - min(filter(None, drifts), default=now)).total_seconds()
            value = format_duration(ceil((passed_s + MARGIN * needed_s) / ROUNDING_S) * ROUNDING_S)
        fastest = self._estimate({option.field: option.values[-1] for option in self.options})
        if fastest.control is Control.WORKLOAD:
            cause = f"the time is too short for {fastest.cause}"
            other = ", or raise the maxUnavailable of that workload or of its PDB"
        else:
            cause, other = "the time is too short, whatever the pool's budget", ""
        remedy = f"set {names.ROLLOUT_DEADLINE} to {value}{other}"
        return DeadlineObstacle(Control.DEADLINE, cause, remedy, names.ROLLOUT_DEADLINE, value)


def _describe_option(option: _Option, value: Any) -> DeadlineObstacle:
    if value is None:
        remedy = f"remove {option.field} until the rollout has ended"
        return DeadlineObstacle(option.control, option.cause, remedy, option.field)
    text = format_duration(value) if option.control is Control.CANARY else str(value)
    remedy = f"set {option.field} to {text}"
    if option.control is Control.BUDGET:
        remedy = f"let {option.field} allow {pluralize(value, 'drifted node')} at all times"
    return DeadlineObstacle(option.control, option.cause, remedy, option.field, text)
