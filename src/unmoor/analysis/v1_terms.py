"""Rewrites reports in Karpenter v1 terms where a Provisioner was converted from a NodePool.

Object names are never changed.
"""

from __future__ import annotations

import re
from typing import Any, TypeVar

import msgspec

from unmoor.model import names
from unmoor.model.formatting import HOURS_PER_MONTH, format_monthly, format_usd_per_h
from unmoor.model.kinds import PROVISIONERS
from unmoor.model.state.snapshot import View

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


def format_cost(per_hour: float | None) -> str:
    """Format a cost per hour and per month: ``0.1 USD/h (73 USD a month)``."""
    if per_hour is None:
        return format_usd_per_h(None)
    return f"{format_usd_per_h(per_hour)} ({format_monthly(per_hour * HOURS_PER_MONTH)})"


def translate_report(view: View, report: T) -> T:
    """Return the report (structs, tuples, dicts, strings) with its text in the input's terms."""
    kinds = {
        provisioner.name: provisioner.converted_from for provisioner in view.sorted(PROVISIONERS)
    }
    translated: T = _translate_value(report, kinds) if any(kinds.values()) else report
    return translated


def _translate_value(value: Any, kinds: dict[str, str]) -> Any:
    if isinstance(value, msgspec.Struct):
        fields = (name for name in value.__struct_fields__ if name not in _IDENTIFIERS)
        changed = {name: _translate_value(getattr(value, name), kinds) for name in fields}
        return msgspec.structs.replace(value, **changed)
    if isinstance(value, tuple):
        return tuple(_translate_value(item, kinds) for item in value)
    if isinstance(value, dict):
        return {key: _translate_value(item, kinds) for key, item in value.items()}
    return _translate_text(value, kinds) if isinstance(value, str) else value


def _translate_text(text: str, kinds: dict[str, str]) -> str:
    """If both kinds exist, as during a migration, translate only text that names a NodePool."""
    only_kind = min(kinds.values()) if len(set(kinds.values())) == 1 else ""

    def replace_kind(match: re.Match[str]) -> str:
        name = match[2].rstrip(".")
        word = kinds.get(name, "").lower() if match[1] == "/" else kinds.get(name, only_kind)
        return word or match[0]

    translated = _KIND.sub(replace_kind, text)
    if only_kind == names.FROM_NODE_POOL or (not only_kind and translated != text):
        for v1alpha5_term, v1_term in _NODE_POOL_FIELDS.items():
            translated = translated.replace(v1alpha5_term, v1_term)
    return translated
