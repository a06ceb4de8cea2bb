"""Reads a cluster snapshot from files or an API server (docs/input.md).

The sources fill an ``Inventory``. The loader builds a ``ClusterSnapshot`` from it, converting the
objects of other autoscalers. Nothing here writes to a cluster, and the HTTP client is imported only
for a live cluster.
"""

from unmoor.app.survey.assembly import SnapshotOptions, assemble, from_files
from unmoor.app.survey.result import ClusterSnapshot, MissingKind, NodeAutoscaler, SkippedInput

__all__ = [
    "ClusterSnapshot",
    "MissingKind",
    "NodeAutoscaler",
    "SkippedInput",
    "SnapshotOptions",
    "assemble",
    "from_files",
]
