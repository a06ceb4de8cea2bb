"""Does the report of a replay meet what ``--expect FILE`` says?

Must not: accept an expectation that cannot fail.
"""

from __future__ import annotations

from collections.abc import Iterator
from fnmatch import filter as matching
from math import inf, isfinite
from pathlib import Path

import msgspec

from unmoor.app.cli.command import Failure
from unmoor.app.replay.run import Figures, Report
from unmoor.app.replay.wishes import Wish
from unmoor.model import kinds
from unmoor.model.snapshot import View
from unmoor.model.wording import named

NAMES = (*Figures.__struct_encode_fields__, *Wish)


class Expectations(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """Limits by figure or wish, and shell patterns for nodes and pods (``namespace/name``)."""

    at_most: dict[str, float] = {}
    at_least: dict[str, float] = {}
    nodes_removed: tuple[str, ...] = ()
    nodes_kept: tuple[str, ...] = ()
    pods_kept: tuple[str, ...] = ()


def read(path: str) -> Expectations:
    """Read YAML or JSON. Raises Failure."""
    try:
        found = msgspec.yaml.decode(Path(path).read_bytes(), type=Expectations)
    except OSError as error:
        raise Failure(f"{path} cannot be read: {error.strerror}") from None
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise Failure(f"{path}: {error}; see docs/replay.md") from None
    if found == Expectations():
        raise Failure(f"{path} expects nothing; write for example `atMost: {{evictions: 20}}`")
    for name, limit in (*found.at_most.items(), *found.at_least.items()):
        if name not in NAMES:
            raise Failure(f"{path}: {name!r} is not reported; use one of {', '.join(NAMES)}")
        if not isfinite(limit):
            raise Failure(f"{path}: the limit of {name} is {limit}; use a finite number")
    return found


def unmet(expected: Expectations, report: Report, dump: View) -> Iterator[str]:
    """Yield a sentence for each expectation that fails."""
    values = msgspec.to_builtins(report.figures) | report.wishes
    for name in expected.at_most | expected.at_least:
        if (value := values[name]) is None:
            yield f"{name} is unknown: give --prices"
        elif value > (most := expected.at_most.get(name, inf)):
            yield f"{name} is {value:g}, expected at most {most:g}"
        elif value < (least := expected.at_least.get(name, -inf)):
            yield f"{name} is {value:g}, expected at least {least:g}"
    nodes = {name for _, name in dump.all(kinds.NODES)}
    pods = set(map("/".join, dump.all(kinds.PODS)))
    for field, patterns, known, wrong, verb in (
        ("nodesRemoved", expected.nodes_removed, nodes, nodes - {*report.removed_nodes}, "kept"),
        ("nodesKept", expected.nodes_kept, nodes, report.removed_nodes, "removed"),
        ("podsKept", expected.pods_kept, pods, report.evicted_pods, "evicted"),
    ):
        for pattern in patterns:
            if not matching(known, pattern):
                yield f"{field}: {pattern!r} matches nothing in the dump"
            elif those := tuple(sorted(matching(wrong, pattern))):
                yield f"{field}: unmoor {verb} {named(those)}"
