"""What does a cluster look like, read once from files or an API server? (docs/input.md)

``files`` and ``live`` fill an ``Inventory``; ``assembly`` makes a ``Survey`` of it, converting what
other controllers manage (``karpenter``, ``node_groups``); ``export`` turns that back into JSON.

Must not: write to a cluster, or import an HTTP client unless a live cluster is read.
"""

from unmoor.app.survey.assembly import Options, assemble, from_files
from unmoor.app.survey.result import Controller, LeftOut, Survey, Unread

__all__ = ["Controller", "LeftOut", "Options", "Survey", "Unread", "assemble", "from_files"]
