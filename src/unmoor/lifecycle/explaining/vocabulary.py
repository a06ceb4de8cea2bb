"""Reports in the user's terms: NodePool and its fields where a Provisioner stands for one.

Must not: change the name of an object.
"""

from __future__ import annotations

import re
from typing import Any, TypeVar

import msgspec

from unmoor.model import names
from unmoor.model.kinds import PROVISIONERS
from unmoor.model.money import HOURS_PER_MONTH, monthly, usd_per_h
from unmoor.model.snapshot import View

T = TypeVar("T")

_KIND = re.compile(r'(?<![\w./-])[Pp]rovisioner(?![\w-])(?=([ /]?)"?([\w.-]*))')
_NODE_POOL_FIELDS = {
    "does not set ttlSecondsAfterEmpty, or consolidates": (
        "does not set consolidationPolicy WhenEmpty with a consolidateAfter other than Never"
    ),
    "does not set consolidation.enabled": (
        "does not set consolidationPolicy WhenEmptyOrUnderutilized with a consolidateAfter other "
        "than Never"
    ),
    "does not set ttlSecondsUntilExpired": "has no expireAfter other than Never",
    "ttlSecondsUntilExpired": "expireAfter",
    "ttlSecondsAfterEmpty": "consolidateAfter",
    "spec.limits.resources": "spec.limits",
    "spec.requirements": "spec.template.spec.requirements",
    f"metadata.annotations[{names.BUDGETS}]": "spec.disruption.budgets",
    names.BUDGETS: "spec.disruption.budgets",
    names.DRAIN_DEADLINE: "terminationGracePeriod",
    names.PROVISIONER_NAME: names.NODE_POOL,
    "it has a machine to manage": "it belongs to a NodePool",
}
_IDENTIFIERS = frozenset({"result", "severity", "constraint", "evidence", "nodes"})


def money(per_hour: float | None) -> str:
    """Say USD per hour, and per month: ``0.1 USD/h (73 USD a month)``."""
    if per_hour is None:
        return usd_per_h(None)
    return f"{usd_per_h(per_hour)} ({monthly(per_hour * HOURS_PER_MONTH)})"


def translated(view: View, report: T) -> T:
    """Return a report (structs, tuples, dicts, strings) with its sentences in the user's terms."""
    kinds = {one.name: one.converted_from for one in view.sorted(PROVISIONERS)}
    found: T = _walk(report, kinds) if any(kinds.values()) else report
    return found


def _walk(value: Any, kinds: dict[str, str]) -> Any:
    if isinstance(value, msgspec.Struct):
        fields = (name for name in value.__struct_fields__ if name not in _IDENTIFIERS)
        changed = {name: _walk(getattr(value, name), kinds) for name in fields}
        return msgspec.structs.replace(value, **changed)
    if isinstance(value, tuple):
        return tuple(_walk(one, kinds) for one in value)
    if isinstance(value, dict):
        return {key: _walk(one, kinds) for key, one in value.items()}
    return _sentence(value, kinds) if isinstance(value, str) else value


def _sentence(text: str, kinds: dict[str, str]) -> str:
    """During a migration both kinds exist: then only what names a NodePool is translated."""
    only = min(kinds.values()) if len(set(kinds.values())) == 1 else ""

    def kind(found: re.Match[str]) -> str:
        name = found[2].rstrip(".")
        word = kinds.get(name, "").lower() if found[1] == "/" else kinds.get(name, only)
        return word or found[0]

    said = _KIND.sub(kind, text)
    if only == names.FROM_NODE_POOL or (not only and said != text):
        for ours, theirs in _NODE_POOL_FIELDS.items():
            said = said.replace(ours, theirs)
    return said
