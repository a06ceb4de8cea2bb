"""Builds the paths, query parameters and bodies of API requests."""

from typing import Any
from urllib.parse import quote

import msgspec

from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import ADDRESSABLE_KINDS, Resource
from unmoor.model.validation import truncate_text
from unmoor.runtime.ports import ApiError, DeleteOptions, PatchType, Query

FIELD_MANAGER = "unmoor"
"""The manager name in ``managedFields``."""

MAX_NAME_CHARS = 253

PATCH_TYPES: dict[PatchType, str] = {
    "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json",
    "json": "application/json-patch+json",
    "apply": "application/apply-patch+yaml",
}


class ApiRequest(msgspec.Struct, frozen=True, kw_only=True):
    """One HTTP request. Errors identify it by its string form."""

    method: str
    path: str
    query: dict[str, str] = {}
    body: bytes | None = None
    content_type: str = "application/json"

    def __str__(self) -> str:
        return f"{self.method} {self.path}"


def object_path(ref: Ref, subresource: str = "") -> str:
    """Return the path of an object or its subresource. Raises ApiError."""
    resource = ADDRESSABLE_KINDS[ref.kind]
    # The 404 for an invalid name has the same details as the 404 for a missing object.
    status: JSON = {"details": {"kind": resource.plural, "name": ref.name}}
    if not ref.name:  # An empty name would address the whole collection.
        text = f"{ref.kind.lower()} name must not be empty"
        raise ApiError(404, "NotFound", text, status=status)
    namespace, name = (_escape_segment(ref.namespace, status), _escape_segment(ref.name, status))
    return resource.path(namespace, name, subresource)


def collection_path(resource: Resource[Any], namespace: str) -> str:
    """Return the collection path in one namespace or in all. Raises ApiError."""
    return resource.path(_escape_segment(namespace))


def _escape_segment(name: str, not_found_status: JSON | None = None) -> str:
    """Escape a name as exactly one path segment.

    Names come from annotations, provider IDs and command lines. No object can have a name that is
    not a valid path segment, so such a name raises 404 before any request is sent.
    """
    is_valid = name.isprintable() and len(name) <= MAX_NAME_CHARS
    if not is_valid or name in {".", ".."} or "/" in name or "%" in name:
        text = f"{truncate_text(repr(name))} is not a valid object name"
        raise ApiError(404, "NotFound", text, status=not_found_status)
    return quote(name, safe="")


def selector_params(query: Query) -> dict[str, str]:
    parameters = {}
    if query.labels:
        parameters["labelSelector"] = query.labels
    if query.fields:
        parameters["fieldSelector"] = query.fields
    return parameters


def write_params(*, dry_run: bool = False) -> dict[str, str]:
    return {"fieldManager": FIELD_MANAGER} | ({"dryRun": "All"} if dry_run else {})


def build_delete_body(options: DeleteOptions) -> JSON:
    body: JSON = {"apiVersion": "v1", "kind": "DeleteOptions"}
    preconditions = {"uid": options.uid, "resourceVersion": options.resource_version}
    if non_empty := {field: value for field, value in preconditions.items() if value}:
        body["preconditions"] = non_empty
    if options.grace_s is not None:
        body["gracePeriodSeconds"] = options.grace_s
    if options.propagation:
        body["propagationPolicy"] = options.propagation
    if options.dry_run:
        body["dryRun"] = ["All"]
    return body
