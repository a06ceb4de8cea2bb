"""The records of docs/evaluate/performance.json: one for each benchmark, with its figures."""

import re
from collections.abc import Iterator
from typing import Any

from tests.bench.harness import Figure

EARLIER = "earlier"
"""The key of a rollout's older records, which keep the cases that the latest run left out."""
UNRECORDED_KARPENTER = "1.15"
"""The version of Karpenter in all results from before they recorded it."""


def load_figures(record: dict[str, Any]) -> dict[str, Figure]:
    """Return a benchmark's published figures by name."""
    return {entry["name"]: Figure(**entry) for entry in record["figures"]}


def list_records(published: dict[str, Any], name: str) -> list[dict[str, Any]]:
    """Return the records of a benchmark, the latest first."""
    record = published.get(name)
    return [record, *record.get(EARLIER, ())] if record else []


def describe_karpenter(record: dict[str, Any]) -> str:
    return f"Karpenter {record.get('karpenter', UNRECORDED_KARPENTER)}"


def describe_versions(record: dict[str, Any]) -> str:
    return f"unmoor {record['machine']['unmoor']} and {describe_karpenter(record)}"


def keep_other_cases(records: list[dict[str, Any]], cases: set[str]) -> Iterator[dict[str, Any]]:
    """Yield the records of a rollout without these cases, unless they have no others."""
    for record in records:
        own = {name.removesuffix(": seeds") for name in load_figures(record) if ": seeds" in name}
        if kept := own - cases:
            figures = [f for f in record["figures"] if re.split("[,:]", f["name"])[0] in kept]
            series = {case: s for case, s in record.get("series", {}).items() if case in kept}
            rest = {key: value for key, value in record.items() if key != EARLIER}
            yield rest | {"figures": figures, "series": series}
