"""Client errors: conversion of HTTP error responses, and configuration errors.

kube-apiserver responds with a Status; proxies and load balancers send HTML, plain text or nothing.
Codes that describe an object's state (404, 409, 410, 422) can make the controller forget the
object, so they are trusted only from the API server. From any other source they become Unreachable,
as does a success response about a different object.
"""

import re
from collections.abc import Mapping
from datetime import datetime
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import Any

from unmoor.kube.codec import MalformedResponseError, decode_object
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.validation import truncate_text
from unmoor.runtime.ports import ApiError, PortError, Unreachable

MAX_EXCERPT_CHARS = 200
"""Length limit for a non-Status body quoted in an error."""
MAX_STATUS_MESSAGE_CHARS = 2_000
MAX_RETRY_AFTER_S = 3600.0

_OBJECT_STATE_CODES = {404, 409, 410, 422}
_REASONS = {
    400: "BadRequest",
    401: "Unauthorized",
    403: "Forbidden",
    404: "NotFound",
    405: "MethodNotAllowed",
    406: "NotAcceptable",
    409: "Conflict",
    410: "Expired",
    413: "RequestEntityTooLarge",
    415: "UnsupportedMediaType",
    422: "Invalid",
    429: "TooManyRequests",
    500: "InternalError",
    503: "ServiceUnavailable",
    504: "Timeout",
}


def error_from_response(
    code: int, headers: Mapping[str, str], body: bytes, now: datetime
) -> PortError:
    try:
        status = decode_object(body)
    except MalformedResponseError:
        status = {}
    wait_s = _parse_retry_after_s(headers.get("Retry-After", ""), now)
    if status.get("kind") == "Status":
        return error_from_status(status, code=code, retry_after_s=wait_s)
    body_excerpt = excerpt(body.decode(errors="replace")) or "(empty body)"
    # Every kube-apiserver response has an Audit-Id, even its plain "404 page not found".
    is_redirect = 300 <= code < 400  # noqa: PLR2004  # redirects are never followed
    if is_redirect or (code in _OBJECT_STATE_CODES and "Audit-Id" not in headers):
        return Unreachable(f"response came from a proxy, not the API server: {code} {body_excerpt}")
    return ApiError(code, _reason_for_code(code), body_excerpt, retry_after_s=wait_s)


def error_from_status(
    status: JSON, *, code: int = 500, retry_after_s: float | None = None
) -> ApiError:
    """Convert a Status object to an ApiError. ``code`` is used if the Status has no code."""
    status_code = status.get("code")
    code = status_code if isinstance(status_code, int) and status_code else code
    details = status.get("details")
    retry_after = details.get("retryAfterSeconds") if isinstance(details, dict) else None
    if retry_after_s is None and isinstance(retry_after, (int, float)) and retry_after > 0:
        retry_after_s = min(float(retry_after), MAX_RETRY_AFTER_S)
    return ApiError(
        code,
        _str_or_empty(status.get("reason")) or _reason_for_code(code),
        _truncate(_str_or_empty(status.get("message")), MAX_STATUS_MESSAGE_CHARS)
        or "no message from the server",
        retry_after_s=retry_after_s,
        status=status,
    )


def _reason_for_code(code: int) -> str:
    if code in _REASONS:
        return _REASONS[code]
    try:
        return HTTPStatus(code).phrase.replace(" ", "")
    except ValueError:
        return "Unknown"


def _str_or_empty(value: Any) -> str:
    return value if isinstance(value, str) else ""


def check_response_matches(
    response: JSON, ref: Ref, subresource: str, *, may_be_status: bool
) -> str:
    """Return why a response does not match the requested object, or "" if it does.

    A proxy may respond in place of the server, or mix up responses.
    """
    kind, meta = response.get("kind", ""), response.get("metadata")
    if kind == "Status" and may_be_status:
        return (
            ""
            if response.get("status") != "Failure"
            else "success response contains a failure Status"
        )
    if not isinstance(meta, dict):
        return "response is not an API object: metadata is missing"
    kind_matches = kind in {"", ref.kind} or subresource not in {"", "status"}
    if kind == ref.kind and may_be_status and not meta:
        return ""  # kube-apiserver can return empty metadata for a deleted object.
    key = (meta.get("namespace", ""), meta.get("name", ""))
    if kind_matches and key == (ref.namespace, ref.name or key[1]):
        return ""
    label = "/".join(str(part) for part in key if part)
    return f"response is for a different object: {excerpt(f'{kind} {label}')}"


def excerpt(text: str) -> str:
    """Reduce untrusted text to one short, printable line."""
    text = " ".join(text[: 4 * MAX_EXCERPT_CHARS].split())
    return _truncate("".join(char for char in text if char.isprintable()), MAX_EXCERPT_CHARS)


def _truncate(text: str, max_chars: int) -> str:
    return text if len(text) <= max_chars else text[:max_chars] + "..."


def _parse_retry_after_s(value: str, now: datetime) -> float | None:
    """Parse a Retry-After header (seconds or an HTTP date), or return None if it is invalid."""
    value = value.strip()
    if value.isascii() and value.isdigit():
        return min(float(value[:12]), MAX_RETRY_AFTER_S)
    try:
        retry_at = parsedate_to_datetime(value)
    except ValueError:
        return None
    if retry_at.tzinfo is None:
        return None
    return min(max((retry_at - now).total_seconds(), 0.0), MAX_RETRY_AFTER_S)


MAX_LOCATION_CHARS, MAX_DETAIL_CHARS = 600, 400


class ConfigError(Exception):
    """An unusable client configuration, with location, field, problem and remedy."""

    def __init__(self, location: str, field: str, problem: str, remedy: str) -> None:
        """Build the message. ``problem`` must never contain a secret."""
        location = _sanitize(location, MAX_LOCATION_CHARS)
        problem, remedy = _sanitize(problem, MAX_DETAIL_CHARS), _sanitize(remedy, MAX_DETAIL_CHARS)
        place = f"{location}: {field}" if field else location
        super().__init__(f"{place}: {problem}; {remedy}")
        self.location = location
        self.field = field
        self.problem = problem
        self.remedy = remedy


def _sanitize(text: str, max_chars: int) -> str:
    """Truncate the text and mask URL userinfo, which may contain a password."""
    return truncate_text(re.sub(r":/+[^/\s]*@", "://***@", text), max_chars)
