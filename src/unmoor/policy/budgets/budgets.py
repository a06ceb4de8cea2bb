"""Parses and evaluates a pool's disruption budgets.

A budget is a node count or percentage, optionally limited to some reasons and to scheduled windows
in UTC. The most restrictive active budget applies. An invalid budget allows no disruptions. A
Provisioner has its budgets in the annotation ``unmoor.dev/budgets``.

A NodePool's budgets cannot list the reason Expired, and since Karpenter 1.16 its CRD fills in the
three default reasons. So a budget with all three covers expiration. As in Karpenter, it does not
cover repair.

Forced disruptions (interruptions, ``kubectl delete node``) ignore budgets but consume them.

A node stops counting once the cloud has accepted its termination. Its NodeClaim then has the
condition ``InstanceTerminating``, and reports leave out its price.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from math import ceil, inf

import msgspec
from cronsim import CronSim, CronSimError
from msgspec.structs import replace

from unmoor.model import duration, names
from unmoor.model.formatting import pluralize
from unmoor.model.handover import DEFAULT_REASONS, user_budgets
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import Budget, NodePool
from unmoor.model.karpenter.unknown_values import BUDGET_REASONS, resolve_reason
from unmoor.model.message import Message
from unmoor.model.moment import add_seconds
from unmoor.model.validation import FieldError, truncate_text
from unmoor.policy.repair import node_health

EMPTY = "Empty"
DRIFTED = "Drifted"
UNDERUTILIZED = "Underutilized"
EXPIRED = "Expired"
REASONS = (UNDERUTILIZED, EMPTY, DRIFTED, EXPIRED)
"""The reasons for removing a healthy node. Expired is unmoor's: in Karpenter, expiration ignores
budgets.
"""
UNHEALTHY = "Unhealthy"
"""The reason of a repair."""
DEFAULT_EXPIRATION_BUDGET = Budget(nodes="10%", reasons=(EXPIRED,))
"""It applies to a NodePool that has budgets, none of which covers expiration."""
MAX_BUDGETS = 50
MAX_WINDOWS = 1_000
MAX_PERCENT = 100
CRON_FIELDS = 5
"""Minute, hour, day of the month, month and day of the week."""
MACROS: Mapping[str, str] = frozendict(
    {
        "@yearly": "0 0 1 1 *",
        "@annually": "0 0 1 1 *",
        "@monthly": "0 0 1 * *",
        "@weekly": "0 0 * * 0",
        "@daily": "0 0 * * *",
        "@midnight": "0 0 * * *",
        "@hourly": "0 * * * *",
    }
)
_COUNT = re.compile(r"[0-9]{1,9}")
_PERCENT = re.compile(r"([0-9]{1,3})%")
_WHOLE_MINUTES = re.compile(r"(?=[0-9])(?:[0-9]{1,9}h)?(?:[0-9]{1,9}m)?(?:0s)?")


class AllowedDisruptions(msgspec.Struct, frozen=True):
    """How many nodes may be disrupted at once. ``max_nodes`` is None if unlimited."""

    max_nodes: int | None = None
    parts: Message = Message("")

    @property
    def message(self) -> str:
        return str(self.parts)


def parse_budgets(node_pool: NodePool) -> tuple[tuple[Budget, ...], tuple[FieldError, ...]]:
    """Return the budgets that apply to unmoor, without that of a handover, and their errors."""
    parsed = node_pool.spec.disruption.budgets
    if error := node_pool.budgets_error:
        text = node_pool.metadata.annotations.get(names.BUDGETS, "")
        remedy = 'use a list in JSON or YAML, such as [{"nodes": "10%"}]'
        problem = f"it cannot be parsed, because {error}"
        return (), (_build_error(node_pool, "", text, problem, remedy),)
    if len(parsed) > MAX_BUDGETS:
        remedy = f"use at most {MAX_BUDGETS} budgets"
        return (), (_build_error(node_pool, "", str(len(parsed)), "there are too many", remedy),)
    errors = [
        _build_error(node_pool, f"[{index}].{field}", str(value), problem, remedy)
        for index, budget in enumerate(parsed)
        for field, value, problem, remedy in _validate_budget(budget, node_pool.origin)
    ]
    own = user_budgets(node_pool.metadata.annotations, parsed)
    if own and node_pool.origin is Origin.NODE_POOL:
        own = _cover_expiration(own)
    return own, tuple(errors)


def _cover_expiration(budgets: Iterable[Budget]) -> tuple[Budget, ...]:
    """Add Expired to each budget with all default reasons, or else add the default budget."""
    extended = tuple(
        replace(budget, reasons=(*budget.reasons, EXPIRED))
        if budget.reasons and set(budget.reasons).issuperset(DEFAULT_REASONS)
        else budget
        for budget in budgets
    )
    if any(applies_to(budget, EXPIRED) for budget in extended):
        return extended
    return (*extended, DEFAULT_EXPIRATION_BUDGET)


def list_reasons(node_pool: NodePool) -> tuple[str, ...]:
    """Return the reasons for which unmoor disrupts the pool's nodes by itself."""
    return (*REASONS, UNHEALTHY) if node_health.is_enabled(node_pool) else REASONS


def has_budgets(node_pool: NodePool) -> bool:
    own = user_budgets(node_pool.metadata.annotations, node_pool.spec.disruption.budgets)
    return bool(own or node_pool.budgets_error)


def get_allowed(node_pool: NodePool, reason: str, nodes: int, now: datetime) -> AllowedDisruptions:
    """Return how many of the NodePool's ``nodes`` may be disrupted for this reason."""
    parsed, errors = parse_budgets(node_pool)
    if errors:
        message = errors[0].explain("disruption is blocked by an invalid budget")
        return AllowedDisruptions(0, message)
    return get_most_restrictive(parsed, reason, nodes, now)


def get_most_restrictive(
    budgets: Iterable[Budget], reason: str, nodes: int, now: datetime
) -> AllowedDisruptions:
    """Return what the most restrictive active budget allows. All must be valid."""
    active = [budget for budget in budgets if applies_to(budget, reason) and is_active(budget, now)]
    if not active:
        return AllowedDisruptions()
    tightest = min(active, key=lambda budget: get_node_limit(budget, nodes))
    window = f" during the window {tightest.schedule}" if tightest.schedule else ""
    limit = get_node_limit(tightest, nodes)
    allowed = f"{limit} of {pluralize(nodes, 'node')} at once" if limit else "no disruptions"
    kind = "default expiration" if tightest is DEFAULT_EXPIRATION_BUDGET else "disruption"
    cause = f"{kind} budget {tightest.nodes} allows {allowed}{window}"
    return AllowedDisruptions(limit, Message(cause))


def find_gap(budgets: Sequence[Budget], now: datetime) -> datetime | None:
    """Return the first time from ``now`` at which none of these valid budgets is active."""
    at = now
    for _ in range(MAX_WINDOWS):
        active = next((budget for budget in budgets if is_active(budget, at)), None)
        if active is None:
            return at
        if active.schedule is None or active.duration is None:
            break
        hits = CronSim(to_cron(active.schedule), add_seconds(at.astimezone(UTC), 1), reverse=True)
        at = add_seconds(next(hits, at), duration.parse(active.duration))
    return None


def applies_to(budget: Budget, reason: str) -> bool:
    return budget.reasons is None or any(reason in resolve_reason(r) for r in budget.reasons)


def is_active(budget: Budget, now: datetime) -> bool:
    """Return whether the budget has no schedule, or an open window. A window excludes its end."""
    if budget.schedule is None or budget.duration is None:
        return True
    earliest_start = add_seconds(now.astimezone(UTC), -duration.parse(budget.duration))
    for hit in CronSim(to_cron(budget.schedule), add_seconds(earliest_start, -1)):
        if hit > earliest_start:
            return hit <= now
    return False


def get_node_limit(budget: Budget, nodes: int) -> int:
    """Return the number of nodes that the budget allows, rounding a percentage up."""
    text = str(budget.nodes)
    match = _PERCENT.fullmatch(text)
    return int(text) if match is None else ceil(int(match[1]) * nodes / MAX_PERCENT)


def scale_setting(limit: int | str | None, nodes: int) -> float:
    """Return how many of these nodes a setting such as ``unmoor.maxDisruptedNodes`` allows.

    A percentage is rounded up as in a budget, and allows one node even if none is initialized.
    """
    return inf if limit is None else get_node_limit(Budget(nodes=str(limit)), max(nodes, 1))


def to_cron(schedule: str) -> str:
    """Expand a macro, and replace ``?``, which means the same as ``*`` in every field."""
    return MACROS.get(schedule, schedule).replace("?", "*")


def _validate_budget(budget: Budget, origin: Origin) -> Iterable[tuple[str, object, str, str]]:
    """Yield the field, value, problem and remedy of each error."""
    text = str(budget.nodes)
    percent = _PERCENT.fullmatch(text)
    is_percent = percent is not None and int(percent[1]) <= MAX_PERCENT
    if not is_percent and not _COUNT.fullmatch(text):
        yield (
            "nodes",
            text,
            "it is not a node count or percentage",
            'use 0 or more, or a percentage such as "10%"',
        )
    if (budget.schedule is None) != (budget.duration is None):
        missing = "duration" if budget.duration is None else "schedule"
        yield missing, "", "schedule and duration must be set together", "set both or neither"
    if budget.schedule is not None and (problem := _check_schedule(budget.schedule)):
        remedy = (
            'use five cron fields such as "0 9 * * mon-fri", or @daily; for a range that wraps '
            'around a day, week or year, use a list such as "0 0 * * sat,sun"'
        )
        yield "schedule", truncate_text(budget.schedule), problem, remedy
    if budget.duration is not None and (problem := _check_duration(budget.duration)):
        yield (
            "duration",
            truncate_text(budget.duration),
            problem,
            'use hours or minutes, such as "8h"',
        )
    elif budget.duration is not None and not duration.parse(budget.duration):
        remedy = 'set the length of the window; for all day, use "24h" with "@daily"'
        yield "duration", budget.duration, "the window is never open", remedy
    for reason in budget.reasons or ():
        # In a NodePool, an unknown reason may be that of a newer Karpenter.
        if reason not in BUDGET_REASONS and origin is not Origin.NODE_POOL:
            remedy = f"use {', '.join(BUDGET_REASONS)}"
            yield "reasons", truncate_text(reason), "unknown reason", remedy


def _check_duration(text: str) -> str:
    if not _WHOLE_MINUTES.fullmatch(text):
        return "it is not a valid duration"
    try:
        duration.parse(text)
    except duration.DurationError:
        return "it is too long"
    return ""


def _check_schedule(schedule: str) -> str:
    fields = to_cron(schedule)
    if len(fields.split()) != CRON_FIELDS:
        return "it is not a valid schedule"
    try:
        CronSim(fields, datetime(2000, 1, 1))  # noqa: DTZ001 - any day will do
    except CronSimError as error:
        return f"it is not a valid schedule ({error})"
    return ""


def _build_error(pool: NodePool, path: str, value: str, problem: str, remedy: str) -> FieldError:
    field = pool.terms.budgets + path
    return FieldError(pool.display_ref, field, truncate_text(value), problem, remedy)
