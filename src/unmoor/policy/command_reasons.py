"""Builds ``spec.reason`` of the commands that replace nodes, and compares their triggers."""

import re
from collections.abc import Iterable

from unmoor.model.core.meta import ConditionState
from unmoor.model.disruption import DisruptionSpec


def format_reason(trigger: str, work: str) -> str:
    """Join the parts of ``spec.reason``."""
    return f"{trigger}; {work}"


def has_trigger(spec: DisruptionSpec, trigger: str) -> bool:
    """Return whether the command's nodes were due for ``trigger``, which has no names in it."""
    own_names = [name for node in spec.nodes for name in (node.name, node.node_claim)]
    return strip_names(spec.trigger, own_names) == trigger


def strip_names(text: str, object_names: Iterable[str]) -> str:
    """Replace the names with a placeholder, so that messages about two nodes can be compared."""
    for name in sorted(filter(None, object_names), key=len, reverse=True):
        text = re.sub(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])", "it", text)
    return text


def describe_condition(condition: ConditionState) -> str:
    """Return the reason and the message. Karpenter's message only repeats its reason."""
    return ": ".join(filter(None, dict.fromkeys((condition.reason, condition.message))))
