"""Constructors for API errors, like ``k8s.io/apimachinery/pkg/api/errors``.

Each ApiError carries the full Status object, so in-process and HTTP clients see the same error. The
wording was checked against kube-apiserver; clients match on it.
"""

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
        return f"{self.field}: {self.message}" if self.field else self.message

    def to_json(self) -> JSON:
        body = {"reason": self.reason, "message": self.message}
        return {**body, "field": self.field} if self.field else body


def required(field: str, detail: str = "") -> StatusCause:
    text = f"Required value: {detail}" if detail else "Required value"
    return StatusCause("FieldValueRequired", text, field)


def invalid_value(path: str, value: object, detail: str) -> StatusCause:
    return StatusCause("FieldValueInvalid", f"Invalid value: {format_value(value)}: {detail}", path)


def unsupported_value(field: str, value: object, supported: tuple[str, ...]) -> StatusCause:
    listed = ", ".join(f'"{choice}"' for choice in supported)
    text = f"Unsupported value: {format_value(value)}: supported values: {listed}"
    return StatusCause("FieldValueNotSupported", text, field)


def forbidden_field(field: str, detail: str) -> StatusCause:
    return StatusCause("FieldValueForbidden", f"Forbidden: {detail}", field)


def format_value(value: object) -> str:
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
    status: JSON = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"}
    if details is not None:
        status["details"] = details
    if code:
        status["code"] = code
    return status


def build_details(resource: Resource[Any], name: str, kind: str = "") -> JSON:
    details: JSON = {"name": name} if name else {}
    if resource.group:
        details["group"] = resource.group
    details["kind"] = kind or resource.plural
    return details


def deleted(resource: Resource[Any], name: str, uid: str) -> JSON:
    return success(details={**build_details(resource, name), "uid": uid})


def not_found(resource: Resource[Any], name: str) -> ApiError:
    text = f'{qualified_resource(resource)} "{name}" not found'
    return new_error(404, "NotFound", text, build_details(resource, name))


def path_not_found() -> ApiError:
    text = "the server could not find the requested resource"
    return new_error(404, "NotFound", text, {})


def already_exists(resource: Resource[Any], name: str) -> ApiError:
    text = f'{qualified_resource(resource)} "{name}" already exists'
    return new_error(409, "AlreadyExists", text, build_details(resource, name))


def conflict(resource: Resource[Any], name: str, detail: str = OPTIMISTIC_LOCK_MESSAGE) -> ApiError:
    text = f'Operation cannot be fulfilled on {qualified_resource(resource)} "{name}": {detail}'
    return new_error(409, "Conflict", text, build_details(resource, name))


def precondition_failed(resource: Resource[Any], name: str, detail: str) -> ApiError:
    """Return a 409 whose message names the kind (``Pod``), whereas ``conflict`` names the resource
    (``pods``).
    """
    text = f'Operation cannot be fulfilled on {qualified_kind(resource)} "{name}": {detail}'
    return new_error(409, "Conflict", text, build_details(resource, name, resource.kind))


def binding_conflict(name: str, detail: str) -> ApiError:
    text = f'Operation cannot be fulfilled on pods/binding "{name}": {detail}'
    return new_error(409, "Conflict", text, {"name": name, "kind": "pods/binding"})


def invalid(resource: Resource[Any], name: str, *causes: StatusCause) -> ApiError:
    messages = [str(cause) for cause in causes]
    text = messages[0] if len(messages) == 1 else f"[{', '.join(messages)}]"
    details = build_details(resource, name, resource.kind)
    details["causes"] = [cause.to_json() for cause in causes]
    message = f'{qualified_kind(resource)} "{name}" is invalid: {text}'
    return new_error(422, "Invalid", message, details)


def undecodable(kind: str, version: str, expected: str, problem: str = "") -> ApiError:
    """400: an object of ``kind`` cannot be decoded as the ``expected`` kind."""
    text = f'{kind} in version "{version}" cannot be handled as a {expected}'
    return bad_request(f"{text}: {problem}" if problem else text)


def invalid_options(kind: str, causes: list[StatusCause]) -> ApiError:
    """Return a 422 for invalid request options. ``kind`` is their type, such as PatchOptions."""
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
    text = "the server rejected our request due to an error in our request"
    return new_error(422, "Invalid", text, {})


def bad_request(message: str) -> ApiError:
    return new_error(400, "BadRequest", message)


def forbidden(
    resource: Resource[Any], name: str, detail: str, cause: StatusCause | None = None
) -> ApiError:
    details = build_details(resource, name)
    if cause is not None:
        details["causes"] = [cause.to_json()]
    text = f'{qualified_resource(resource)} "{name}" is forbidden: {detail}'
    return new_error(403, "Forbidden", text, details)


def unsupported_patch_type() -> ApiError:
    text = (
        "the body of the request was in an unknown format - accepted media types include: "
        f"{CUSTOM_RESOURCE_PATCH_TYPES}"
    )
    return new_error(415, "UnsupportedMediaType", text)


def method_not_allowed() -> ApiError:
    text = "the server does not allow this method on the requested resource"
    return new_error(405, "MethodNotAllowed", text, {})


def expired(message: str) -> ApiError:
    return new_error(410, "Expired", message)


def too_many_requests(message: str, cause: StatusCause, retry_after_s: int = 0) -> ApiError:
    return new_error(429, "TooManyRequests", message, {"causes": [cause.to_json()]}, retry_after_s)
