"""Constructors for API errors, like ``k8s.io/apimachinery/pkg/api/errors``.

Each ApiError carries the full Status object, so in-process and HTTP clients see the same error. The
wording was checked against kube-apiserver; clients match on it.
"""

from __future__ import annotations

from typing import Any

import msgspec

from unmoor.model.core.meta import JSON
from unmoor.model.kinds import Resource
from unmoor.runtime.ports import ApiError

OPTIMISTIC_LOCK_MESSAGE = (
    "the object has been modified; please apply your changes to the latest version and try again"
)
CUSTOM_RESOURCE_PATCH_TYPES = (
    "application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml"
)


class StatusCause(msgspec.Struct, frozen=True):
    """One field error of a request (metav1.StatusCause)."""

    reason: str
    message: str
    field: str = ""

    def __str__(self) -> str:
        """Format the cause for a Status message."""
        return f"{self.field}: {self.message}" if self.field else self.message

    def to_json(self) -> JSON:
        """Return the cause as an entry of ``details.causes``."""
        body = {"reason": self.reason, "message": self.message}
        return {**body, "field": self.field} if self.field else body


def required(field: str, detail: str = "") -> StatusCause:
    """Return a FieldValueRequired cause."""
    text = f"Required value: {detail}" if detail else "Required value"
    return StatusCause("FieldValueRequired", text, field)


def invalid_value(field: str, value: object, detail: str) -> StatusCause:
    """Return a FieldValueInvalid cause."""
    return StatusCause(
        "FieldValueInvalid", f"Invalid value: {format_value(value)}: {detail}", field
    )


def unsupported_value(field: str, value: object, supported: tuple[str, ...]) -> StatusCause:
    """Return a FieldValueNotSupported cause."""
    listed = ", ".join(f'"{choice}"' for choice in supported)
    text = f"Unsupported value: {format_value(value)}: supported values: {listed}"
    return StatusCause("FieldValueNotSupported", text, field)


def forbidden_field(field: str, detail: str) -> StatusCause:
    """Return a FieldValueForbidden cause."""
    return StatusCause("FieldValueForbidden", f"Forbidden: {detail}", field)


def format_value(value: object) -> str:
    """Quote a value for an error message."""
    if isinstance(value, str):
        escaped = value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
        return f'"{escaped}"'
    return msgspec.json.encode(value).decode()


def qualified_resource(resource: Resource[Any]) -> str:
    """Return the group-qualified resource: ``nodes`` or ``machines.karpenter.sh``."""
    return f"{resource.plural}.{resource.group}" if resource.group else resource.plural


def qualified_kind(resource: Resource[Any]) -> str:
    """Return the group-qualified kind: ``Node`` or ``Machine.karpenter.sh``."""
    return f"{resource.kind}.{resource.group}" if resource.group else resource.kind


def new_error(
    code: int, reason: str, message: str, details: JSON | None = None, retry_after_s: int = 0
) -> ApiError:
    """Build an ApiError with a failure Status."""
    status: JSON = {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": message,
    }
    if reason:
        status["reason"] = reason
    if retry_after_s:
        details = {**(details or {}), "retryAfterSeconds": retry_after_s}
    if details is not None:
        status["details"] = details
    status["code"] = code
    wait_s = float(retry_after_s) if retry_after_s else None
    return ApiError(code, reason, message, retry_after_s=wait_s, status=status)


def success(code: int = 0, details: JSON | None = None) -> JSON:
    """Build a success Status, for a response without an object."""
    status: JSON = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"}
    if details is not None:
        status["details"] = details
    if code:
        status["code"] = code
    return status


def build_details(resource: Resource[Any], name: str, kind: str = "") -> JSON:
    """Build the ``details`` that identify an object in a Status."""
    details: JSON = {"name": name} if name else {}
    if resource.group:
        details["group"] = resource.group
    details["kind"] = kind or resource.plural
    return details


def deleted(resource: Resource[Any], name: str, uid: str) -> JSON:
    """Build the Status of a completed deletion."""
    return success(details={**build_details(resource, name), "uid": uid})


def not_found(resource: Resource[Any], name: str) -> ApiError:
    """404: the object does not exist."""
    text = f'{qualified_resource(resource)} "{name}" not found'
    return new_error(404, "NotFound", text, build_details(resource, name))


def path_not_found() -> ApiError:
    """404: the path is not served."""
    text = "the server could not find the requested resource"
    return new_error(404, "NotFound", text, {})


def already_exists(resource: Resource[Any], name: str) -> ApiError:
    """409: the name is taken."""
    text = f'{qualified_resource(resource)} "{name}" already exists'
    return new_error(409, "AlreadyExists", text, build_details(resource, name))


def conflict(resource: Resource[Any], name: str, detail: str = OPTIMISTIC_LOCK_MESSAGE) -> ApiError:
    """409: the write was based on a stale object."""
    text = f'Operation cannot be fulfilled on {qualified_resource(resource)} "{name}": {detail}'
    return new_error(409, "Conflict", text, build_details(resource, name))


def precondition_failed(resource: Resource[Any], name: str, detail: str) -> ApiError:
    """409: a delete precondition failed. The message names the kind, not the resource."""
    text = f'Operation cannot be fulfilled on {qualified_kind(resource)} "{name}": {detail}'
    return new_error(409, "Conflict", text, build_details(resource, name, resource.kind))


def binding_conflict(name: str, detail: str) -> ApiError:
    """409: the pod cannot be bound."""
    text = f'Operation cannot be fulfilled on pods/binding "{name}": {detail}'
    return new_error(409, "Conflict", text, {"name": name, "kind": "pods/binding"})


def invalid(resource: Resource[Any], name: str, *causes: StatusCause) -> ApiError:
    """422: the object failed validation."""
    messages = [str(cause) for cause in causes]
    text = messages[0] if len(messages) == 1 else f"[{', '.join(messages)}]"
    details = build_details(resource, name, resource.kind)
    details["causes"] = [cause.to_json() for cause in causes]
    message = f'{qualified_kind(resource)} "{name}" is invalid: {text}'
    return new_error(422, "Invalid", message, details)


def invalid_options(kind: str, causes: list[StatusCause]) -> ApiError:
    """422: the request options failed validation. ``kind`` is the options' kind."""
    messages = [str(cause) for cause in causes]
    text = messages[0] if len(messages) == 1 else f"[{', '.join(messages)}]"
    details = {
        "group": "meta.k8s.io",
        "kind": kind,
        "causes": [cause.to_json() for cause in causes],
    }
    return new_error(422, "Invalid", f'{kind}.meta.k8s.io "" is invalid: {text}', details)


def invalid_patch_result(detail: str) -> ApiError:
    """422: the patch applied, but the result cannot be decoded as this kind."""
    cause = StatusCause("FieldValueInvalid", f"Invalid value: {detail}", "patch")
    return new_error(422, "Invalid", f' "" is invalid: {cause}', {"causes": [cause.to_json()]})


def json_patch_failed() -> ApiError:
    """422: an operation of a JSON patch failed."""
    text = "the server rejected our request due to an error in our request"
    return new_error(422, "Invalid", text, {})


def bad_request(message: str) -> ApiError:
    """400: the request is malformed."""
    return new_error(400, "BadRequest", message)


def forbidden(
    resource: Resource[Any], name: str, detail: str, cause: StatusCause | None = None
) -> ApiError:
    """403: admission rejected the request."""
    details = build_details(resource, name)
    if cause is not None:
        details["causes"] = [cause.to_json()]
    text = f'{qualified_resource(resource)} "{name}" is forbidden: {detail}'
    return new_error(403, "Forbidden", text, details)


def unsupported_patch_type() -> ApiError:
    """415: the resource does not support this patch type."""
    text = (
        "the body of the request was in an unknown format - accepted media types include: "
        f"{CUSTOM_RESOURCE_PATCH_TYPES}"
    )
    return new_error(415, "UnsupportedMediaType", text)


def method_not_allowed() -> ApiError:
    """405: the path exists but does not support the method."""
    text = "the server does not allow this method on the requested resource"
    return new_error(405, "MethodNotAllowed", text, {})


def expired(message: str) -> ApiError:
    """410: the resourceVersion has been compacted."""
    return new_error(410, "Expired", message)


def too_many_requests(message: str, cause: StatusCause, retry_after_s: int = 0) -> ApiError:
    """429: retry later."""
    return new_error(429, "TooManyRequests", message, {"causes": [cause.to_json()]}, retry_after_s)
