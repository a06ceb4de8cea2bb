"""The base struct and metadata of all API objects.

Structs hold only the fields that unmoor reads, so they must never be written back whole: a PUT
would erase the other fields. ``gc=False`` keeps 150,000 pods out of the cyclic collector, which is
safe because API objects contain no cycles.

Fields with initialisms (``providerID``, ``podIP``) need an explicit wire name, or they silently
decode to their default. A test compares every field name with the API.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, dataclass_transform

import msgspec
from msgspec.structs import replace

from unmoor.model.moment import MIN_TIME
from unmoor.model.names import SURGING

type JSON = dict[str, Any]
"""An API object as plain JSON. Used only by adapters and the simulator."""


def without_nulls(value: Any) -> Any:
    """Recursively drop null members, which servers send for absent values."""
    match value:
        case dict():
            return {k: without_nulls(v) for k, v in value.items() if v is not None}
        case list():
            return [without_nulls(v) for v in value if v is not None]
        case _:
            return value


@dataclass_transform(frozen_default=True, field_specifiers=(msgspec.field,))
class Struct(
    msgspec.Struct, frozen=True, gc=False, kw_only=True, rename="camel", omit_defaults=True
):
    """A part of an API object: immutable, camelCase on the wire, defaults left out."""


_BUILT_IN_OWNER_GROUPS: dict[str, tuple[str, ...]] = {
    **dict.fromkeys(
        ("DaemonSet", "Deployment", "ReplicaSet", "StatefulSet"), ("apps", "extensions")
    ),
    **dict.fromkeys(("CronJob", "Job"), ("batch",)),
    **dict.fromkeys(("Node", "Pod", "ReplicationController"), ("",)),
}


class OwnerReference(Struct):
    """API reference: metav1.OwnerReference."""

    kind: str
    name: str
    uid: str
    api_version: str = ""
    controller: bool | None = None
    block_owner_deletion: bool | None = None

    @property
    def qualified_kind(self) -> str:
        """The kind, with its API group if it only shares its name with a built-in kind.

        Compare this instead of ``kind``: OpenKruise's ``StatefulSet.apps.kruise.io`` is not a
        ``StatefulSet``. A reference without a group is taken to be built in.
        """
        if self.api_version == "apps/v1":  # This is the common case on a hot path.
            return self.kind
        group = self.api_version.rpartition("/")[0]
        groups = _BUILT_IN_OWNER_GROUPS.get(self.kind)
        return f"{self.kind}.{group}" if group and groups and group not in groups else self.kind


class ObjectMeta(Struct):
    """The metadata that unmoor reads (API reference: metav1.ObjectMeta)."""

    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    generation: int = 0
    creation_timestamp: datetime | None = None
    deletion_timestamp: datetime | None = None
    deletion_grace_period_seconds: int | None = None
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    finalizers: tuple[str, ...] = ()
    owner_references: tuple[OwnerReference, ...] = ()

    @property
    def is_deleting(self) -> bool:
        return self.deletion_timestamp is not None

    @property
    def controller(self) -> OwnerReference | None:
        """The controller that counts the object among its own, and would replace it.

        A pod that a surge has released has none. Its Deployment is only its declared controller,
        and neither counts nor replaces it.
        """
        for owner in self.owner_references:  # A plain loop, since this is on a hot path.
            if owner.controller:
                return None if owner.kind == "Deployment" and SURGING in self.labels else owner
        return None

    @property
    def declared_controller(self) -> OwnerReference | None:
        """The controller as kubectl, a PDB and a ReplicaSet that looks for orphans see it."""
        return next((owner for owner in self.owner_references if owner.controller), None)

    def is_owned_by(self, uid: str) -> bool:
        return any(owner.uid == uid for owner in self.owner_references)


class ConditionState(Struct):
    """A condition without its timestamp, so that objects in the same state can share it."""

    type: str
    status: str = "Unknown"
    reason: str = ""
    message: str = ""

    @property
    def is_true(self) -> bool:
        return self.status == "True"


class TimedCondition(ConditionState):
    """A condition of a Node, Pod, workload or v1alpha5 kind, without ``observedGeneration``."""

    last_transition_time: datetime | None = None


class Condition(TimedCondition):
    """API reference: metav1.Condition. An object has at most one per type."""

    observed_generation: int = 0


def find_condition[C: ConditionState](conditions: tuple[C, ...], kind: str) -> C | None:
    for condition in conditions:
        if condition.type == kind:
            return condition
    return None


class Object(Struct):
    """The base of all API objects. Subclasses add spec and status."""

    metadata: ObjectMeta = ObjectMeta()

    @property
    def name(self) -> str:
        return self.metadata.name

    @property
    def namespace(self) -> str:
        return self.metadata.namespace

    @property
    def uid(self) -> str:
        return self.metadata.uid

    @property
    def key(self) -> Key:
        return (self.metadata.namespace, self.metadata.name)

    @property
    def created_at(self) -> datetime:
        return self.metadata.creation_timestamp or MIN_TIME

    @property
    def is_deleting(self) -> bool:
        return self.metadata.deletion_timestamp is not None


def with_meta[T: Object](obj: T, **fields: Any) -> T:
    return replace(obj, metadata=replace(obj.metadata, **fields))


def with_annotations[T: Object](obj: T, annotations: Mapping[str, str]) -> T:
    return with_meta(obj, annotations={**obj.metadata.annotations, **annotations})


type Key = tuple[str, str]
"""An object's (namespace, name)."""


def parse_key(text: str) -> Key:
    namespace, _, name = text.partition("/")
    return namespace, name


class Ref(msgspec.Struct, frozen=True, order=True, gc=False):
    """A reference to an object. ``uid`` distinguishes it from a re-created one of the same name.

    ``kind`` is a key of ``KINDS``. An empty ``uid`` matches any object of that name, so effects on
    existing objects must always set it.
    """

    kind: str
    name: str
    namespace: str = ""
    uid: str = ""

    @property
    def key(self) -> Key:
        return (self.namespace, self.name)

    def __str__(self) -> str:
        parts = (self.kind.lower(), self.namespace, self.name)
        return "/".join(part for part in parts if part)
