"""Taints and tolerations.

A taint is identified by key and effect, since the API server rejects two taints that share both,
whatever their values. Decoding accepts any strings. A toleration with an unknown operator tolerates
nothing.
"""

import re
from collections.abc import Iterable
from datetime import datetime
from enum import IntEnum

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.core.meta import Struct

NO_SCHEDULE = "NoSchedule"
PREFER_NO_SCHEDULE = "PreferNoSchedule"
NO_EXECUTE = "NoExecute"
EFFECTS = (NO_SCHEDULE, PREFER_NO_SCHEDULE, NO_EXECUTE)

HARD_EFFECTS = (NO_SCHEDULE, NO_EXECUTE)
"""The effects that a pod must tolerate to be scheduled."""

EXISTS = "Exists"
GREATER = "Gt"
LESS = "Lt"

INT64_MAX = 2**63 - 1
_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,18}")


class Taint(Struct):
    """API reference: core/v1 Taint."""

    key: str = ""
    value: str = ""
    effect: str = ""
    time_added: datetime | None = None

    @property
    def identity(self) -> tuple[str, str]:
        return (self.key, self.effect)

    def __str__(self) -> str:
        return f"{self.key}={self.value}:{self.effect}" if self.value else self.identity_text

    @property
    def identity_text(self) -> str:
        return f"{self.key}:{self.effect}"


class Toleration(Struct):
    """API reference: core/v1 Toleration. An empty ``operator`` means Equal."""

    key: str = ""
    operator: str = ""
    value: str = ""
    effect: str = ""
    toleration_seconds: int | None = None


CORDON = Taint(key=names.UNSCHEDULABLE, effect=NO_SCHEDULE)
"""A pod that tolerates this may be bound to a cordoned node."""
DISRUPTED = Taint(key=names.DISRUPTED, effect=NO_SCHEDULE)
DRAIN_SIGNAL = Taint(key=names.TO_BE_DELETED, value=names.DRAIN_SIGNAL_VALUE, effect=NO_SCHEDULE)
"""Beside Karpenter, this announces a drain to the controllers that watch the node."""
UNREGISTERED = Taint(key=names.UNREGISTERED, effect=NO_EXECUTE)
"""On v1, a node joins with this taint, which keeps pods away until it has its labels and taints."""
KARPENTER_DISRUPTED = Taint(key=names.KARPENTER_DISRUPTED, effect=NO_SCHEDULE)
"""On v1, this marks a node that is being terminated, for agents such as the EBS CSI driver."""
WAITING = Taint(key=names.WAITING, effect=NO_SCHEDULE)
"""This keeps new pods off a node that is due to go. Its ``timeAdded`` starts the deadline.

Its effect is PreferNoSchedule while the pod of a DaemonSet returns, so look for it by its key.
"""
SOFT_TAINT = Taint(key=names.SOFT_TAINT, value=names.TRUE, effect=PREFER_NO_SCHEDULE)
"""unmoor's taint on the nodes that it is likely to disrupt next.

A taint with the same key but another value belongs to a user.
"""
LESS_PREFERRED = Taint(key=names.LESS_PREFERRED, value=names.TRUE, effect=PREFER_NO_SCHEDULE)


class Rank(IntEnum):
    """How many soft taints unmoor gives a node. kube-scheduler prefers the nodes with fewer."""

    PREFERRED = 0
    LESS_PREFERRED = 1
    GOING_SOON = 2


def is_soft_taint(taint: Taint) -> bool:
    is_own_key = taint.key in {names.LESS_PREFERRED, names.SOFT_TAINT}
    return is_own_key and (taint.value, taint.effect) == (names.TRUE, PREFER_NO_SCHEDULE)


def get_rank(taints: Iterable[Taint]) -> Rank:
    return Rank(len({taint.key for taint in taints if is_soft_taint(taint)}))


def with_rank(taints: Iterable[Taint], rank: Rank) -> tuple[Taint, ...]:
    return merge((t for t in taints if not is_soft_taint(t)), (LESS_PREFERRED, SOFT_TAINT)[:rank])


def select_hard(taints: Iterable[Taint]) -> frozenset[Taint]:
    return frozenset(t for t in taints if t.effect in HARD_EFFECTS)


def is_drain_signal(taint: Taint) -> bool:
    return taint.identity == DRAIN_SIGNAL.identity and taint.value == DRAIN_SIGNAL.value


def tolerates(toleration: Toleration, taint: Taint) -> bool:
    """Return whether the toleration matches the taint, ignoring ``toleration_seconds``.

    An empty key or effect matches all. Gt and Lt compare the taint's value with the toleration's as
    64-bit integers; a non-integer is not tolerated. These operators need the feature gate
    TaintTolerationComparisonOperators (Kubernetes 1.35). The API server rejects such pods if it is
    off, so this code need not check it.
    """
    if toleration.effect and toleration.effect != taint.effect:
        return False
    if toleration.key and toleration.key != taint.key:
        return False
    match toleration.operator:
        case "" | "Equal":
            return toleration.value == taint.value
        case "Exists":
            return True
        case "Gt" | "Lt":
            return _compare(toleration.operator, toleration.value, taint.value)
        case _:
            return False


def first_untolerated(
    tolerations: Iterable[Toleration],
    taints: Iterable[Taint],
    *,
    effects: tuple[str, ...] = HARD_EFFECTS,
) -> Taint | None:
    all_tolerations = tuple(tolerations)
    for taint in taints:
        if taint.effect in effects and not any(tolerates(t, taint) for t in all_tolerations):
            return taint
    return None


def tolerates_all(
    tolerations: Iterable[Toleration],
    taints: Iterable[Taint],
    *,
    effects: tuple[str, ...] = HARD_EFFECTS,
) -> bool:
    return first_untolerated(tolerations, taints, effects=effects) is None


def is_same(taint: Taint, other: Taint) -> bool:
    return taint.identity == other.identity


def has(taints: Iterable[Taint], target: Taint) -> bool:
    return any(is_same(taint, target) for taint in taints)


def merge(existing: Iterable[Taint], added: Iterable[Taint]) -> tuple[Taint, ...]:
    """Append the taints of ``added`` that are new; an existing one keeps its value and time."""
    merged: dict[tuple[str, str], Taint] = {}
    for taint in (*existing, *added):
        merged.setdefault(taint.identity, taint)
    return tuple(merged.values())


def without(taints: Iterable[Taint], removed: Iterable[Taint]) -> tuple[Taint, ...]:
    identities = {taint.identity for taint in removed}
    return tuple(taint for taint in taints if taint.identity not in identities)


def with_waiting_effect(taints: Iterable[Taint], effect: str) -> tuple[Taint, ...]:
    return merge((), (replace(t, effect=effect) if t.key == WAITING.key else t for t in taints))


def _compare(operator: str, tolerated: str, tainted: str) -> bool:
    threshold, value = _parse_int64(tolerated), _parse_int64(tainted)
    if threshold is None or value is None:
        return False
    return value > threshold if operator == GREATER else value < threshold


def _parse_int64(text: str) -> int | None:
    if not _INTEGER.fullmatch(text):
        return None
    number = int(text)
    return number if -INT64_MAX - 1 <= number <= INT64_MAX else None
