"""Describes partial drains in the same words in every report."""

from __future__ import annotations

from collections.abc import Iterable

from unmoor.model.formatting import format_names


def describe_partial_drain(node: str, pods: Iterable[str], room_for: Iterable[str]) -> str:
    purpose = format_names([*room_for]) or "other pods"
    return f"evicts {format_names([*pods])} from {node}, which stays, to make room for {purpose}"
