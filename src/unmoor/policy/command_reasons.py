"""Builds and compares the texts in ``spec.reason`` of the commands that replace nodes."""

from __future__ import annotations

import re
from collections.abc import Iterable

from unmoor.model.core.meta import ConditionState


def format_reason(cause: str, work: str) -> str:
    """Join the parts of ``spec.reason``. Stored Disruptions have this format: do not change it."""
    return f"{cause}; {work}"


def has_cause(reason: str, cause: str) -> bool:
    """Check whether ``format_reason`` built ``reason`` from ``cause``."""
    return reason.startswith(format_reason(cause, ""))


def strip_names(text: str, object_names: Iterable[str]) -> str:
    """Replace the names with a placeholder, so that messages about two nodes can be compared."""
    for name in sorted(filter(None, object_names), key=len, reverse=True):
        text = re.sub(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])", "it", text)
    return text


def describe_condition(condition: ConditionState) -> str:
    """Return the reason and the message. Karpenter's message only repeats its reason."""
    return ": ".join(filter(None, dict.fromkeys((condition.reason, condition.message))))
