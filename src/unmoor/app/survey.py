"""Exports names of the documented Python API (docs/reference/compatibility.md)."""

from unmoor.snapshot.loader import SnapshotOptions as Options
from unmoor.snapshot.loader import assemble, from_files
from unmoor.snapshot.types import ClusterSnapshot as Survey
from unmoor.snapshot.types import MissingKind as Unread
from unmoor.snapshot.types import NodeAutoscaler as Controller
from unmoor.snapshot.types import SkippedInput as LeftOut

__all__ = ["Controller", "LeftOut", "Options", "Survey", "Unread", "assemble", "from_files"]
