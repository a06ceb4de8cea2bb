"""Checks a replay report against ``--expect FILE``. Rejects expectations that cannot fail."""

from collections.abc import Iterator
from fnmatch import filter as matching
from math import inf

import msgspec

from unmoor.errors import Failure
from unmoor.inputs.documents import load_document
from unmoor.inputs.files import InputError, read_text
from unmoor.model import kinds
from unmoor.model.formatting import format_names
from unmoor.model.state.snapshot import View
from unmoor.sim.replay.report import ReplayReport, ReplayStats
from unmoor.sim.replay.violations import ViolationKind

STAT_NAMES = (*ReplayStats.__struct_encode_fields__, *ViolationKind)


class ReplayExpectations(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """The contents of an ``--expect`` file.

    ``at_most`` and ``at_least`` map a statistic or a kind of violation to a limit. The other fields
    are glob patterns for node names or ``namespace/pod``.
    """

    at_most: dict[str, float] = {}
    at_least: dict[str, float] = {}
    nodes_removed: tuple[str, ...] = ()
    nodes_kept: tuple[str, ...] = ()
    pods_kept: tuple[str, ...] = ()


def read_expectations(path: str) -> ReplayExpectations:
    """Read YAML or JSON. Raises Failure."""
    try:
        expected = msgspec.convert(load_document(read_text(path)), ReplayExpectations)
    except InputError as error:
        raise Failure(f"cannot read {path}: {error}") from None
    except msgspec.ValidationError as error:
        raise Failure(f"{path}: {error}; see docs/evaluate/compare.md") from None
    if expected == ReplayExpectations():
        raise Failure(
            f"{path} contains no expectations; add one, such as `atMost: {{evictions: 20}}`"
        )
    for name in (*expected.at_most, *expected.at_least):
        if name not in STAT_NAMES:
            raise Failure(f"{path}: {name!r} is not reported; use one of {', '.join(STAT_NAMES)}")
    return expected


def find_unmet(expected: ReplayExpectations, report: ReplayReport, dump: View) -> Iterator[str]:
    """Yield a message for each expectation that fails."""
    values = msgspec.to_builtins(report.stats) | report.violation_counts
    for name in expected.at_most | expected.at_least:
        if (value := values[name]) is None:
            where = " in known zones" if name == "singleZoneWorkloadShare" else ""
            cause = f"no workload has several ready pods{where}" if name.endswith("Share") else ""
            yield f"{name} is unknown: {cause or 'use --prices'}"
        elif value > (upper := expected.at_most.get(name, inf)):
            yield f"{name} is {value:g}, expected at most {upper:g}"
        elif value < (lower := expected.at_least.get(name, -inf)):
            yield f"{name} is {value:g}, expected at least {lower:g}"
    nodes = {name for _, name in dump.all(kinds.NODES)}
    pods = set(map("/".join, dump.all(kinds.PODS)))
    for field, patterns, existing, offending, verb in (
        ("nodesRemoved", expected.nodes_removed, nodes, nodes - {*report.removed_nodes}, "kept"),
        ("nodesKept", expected.nodes_kept, nodes, report.removed_nodes, "removed"),
        ("podsKept", expected.pods_kept, pods, report.evicted_pods, "evicted"),
    ):
        for pattern in patterns:
            if not matching(existing, pattern):
                yield f"{field}: {pattern!r} matches nothing in the dump"
            elif matched := tuple(sorted(matching(offending, pattern))):
                yield f"{field}: unmoor {verb} {format_names(matched)}"
