"""Server feature flags and per-request options."""

from collections.abc import Callable
from typing import Literal

import msgspec

type FieldValidation = Literal["Ignore", "Warn", "Strict"]


class ServerFeatures(msgspec.Struct, frozen=True, kw_only=True):
    """Optional server behaviour. All of it is off by default, for simulation speed."""

    tracks_managers: bool = False
    """New objects get managedFields. Otherwise tracking starts with the first apply."""
    tracks_node_managers: bool = False
    """New Nodes get managedFields even if ``tracks_managers`` is off, because unmoor's node agent
    reads them.
    """
    checks_types: bool = False
    """Decode built-in kinds as kube-apiserver does: reject wrong types, drop unknown fields and
    apply defaults. Otherwise bodies are stored as sent, so clients can meet undecodable objects.
    """
    evaluates_cel: bool = False
    """Enforce the CEL validation rules of CRDs."""
    karpenter_api: str = "v1alpha5"
    """The API version of the pools, claims and node classes that are served by default."""
    holds_core_objects: bool = False
    """Store Karpenter's v1 kinds without a schema, so that they keep the fields that only the view
    has. A replay needs those for node groups and Provisioners.
    """
    installs_crds: bool = False
    """unmoor's CRDs exist as objects from the start."""
    requires_crds: bool = False
    """unmoor's custom kinds are served only after their CRDs are created."""
    serves_passive_kinds: bool = False
    """Also serve the kinds that are only stored, with no controller acting on them, such as Service
    and Role.
    """

    def tracks_fields(self, kind: str) -> bool:
        return self.tracks_managers or (self.tracks_node_managers and kind == "Node")


LENIENT = ServerFeatures()
LENIENT_ALL_KINDS = ServerFeatures(serves_passive_kinds=True)
"""Like ``LENIENT``, but also stores kinds that no controller acts on, such as Service and Role, so
that typical manifests can be applied.
"""
CONFORMANT = ServerFeatures(
    tracks_managers=True,
    checks_types=True,
    evaluates_cel=True,
    installs_crds=True,
    serves_passive_kinds=True,
)
CONFORMANT_NO_CRDS = msgspec.structs.replace(CONFORMANT, installs_crds=False, requires_crds=True)
"""Like ``CONFORMANT``, but unmoor's custom kinds are served only after a client creates their
CRDs.
"""


class RequestOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options of a write request (metav1.PatchOptions and similar)."""

    manager: str = ""
    force: bool | None = None
    validation: FieldValidation = "Ignore"
    duplicate_fields: tuple[str, ...] = ()
    """Paths of fields that occurred twice in the request body."""
    warn: Callable[[str], None] | None = None
    """Called for each warning."""


DEFAULT_OPTIONS = RequestOptions()
