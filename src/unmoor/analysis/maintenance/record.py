"""The annotation in which ``unmoor drain --exec`` stores the progress of one node."""

import hashlib
from datetime import datetime
from enum import StrEnum

import msgspec

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.core.node import Node
from unmoor.model.disruption import MovedOwner

DIGEST_CHARS = 16


class Phase(StrEnum):
    """The phases of a node, in their order."""

    STARTING = "Starting"
    """The node has claimed the turn. It keeps it only if no other run has claimed one too."""
    DRAINING = "Draining"
    RUNNING = "Running"
    """The command may have started, and its outcome is not known."""
    FAILED = "Failed"
    RETURNING = "Returning"
    """The command has succeeded, and the node is still cordoned."""
    RECOVERING = "Recovering"
    DONE = "Done"
    CLEANING = "Cleaning"
    """All nodes are done. This record is removed last, so that a repeated run starts no node."""


class NodePod(msgspec.Struct, frozen=True, rename="camel"):
    """A DaemonSet or static pod that was ready before the command.

    ``owner_uid`` is "" for a static pod. ``status`` differs once the pod has been restarted.
    """

    namespace: str
    name: str
    owner_kind: str
    owner_uid: str
    status: str


class MaintenanceRecord(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """The progress of one node."""

    phase: Phase
    command: str
    """A digest, since the command may contain a secret."""
    since: datetime
    """When the phase began."""
    was_cordoned: bool = False
    moved: tuple[MovedOwner, ...] = ()
    node_pods: tuple[NodePod, ...] = ()
    waits_for_reboot: bool = False
    boot_id: str = msgspec.field(default="", name="bootID")
    """The boot ID before the command."""
    exit_code: int | None = None
    """It is negative if a signal ended the command."""
    heartbeat: str = ""
    """The renewal time of the node's Lease when the command ended."""

    @property
    def is_unfinished(self) -> bool:
        return self.phase not in {Phase.DONE, Phase.CLEANING}


def digest(command: str) -> str:
    return hashlib.sha256(command.encode(errors="surrogateescape")).hexdigest()[:DIGEST_CHARS]


def read(node: Node) -> MaintenanceRecord | None:
    """Raises ``msgspec.DecodeError`` if the annotation is invalid."""
    if (text := node.metadata.annotations.get(names.MAINTENANCE)) is None:
        return None
    return msgspec.json.decode(text, type=MaintenanceRecord)


def build_patch(record: MaintenanceRecord | None) -> JSON:
    """Return the merge patch that stores the record, or with None removes it."""
    text = None if record is None else msgspec.json.encode(record).decode()
    return {"metadata": {"annotations": {names.MAINTENANCE: text}}}
