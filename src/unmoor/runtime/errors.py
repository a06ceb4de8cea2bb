"""Translates port errors into ``Problem`` values."""

from __future__ import annotations

import msgspec

from unmoor.model.core.meta import Ref
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.runtime.ports import ApiError, CloudError, PortError

_KIND_BY_CODE = {
    400: ProblemKind.INVALID,
    401: ProblemKind.FORBIDDEN,
    403: ProblemKind.FORBIDDEN,
    408: ProblemKind.UNKNOWN,
    409: ProblemKind.CONFLICT,
    422: ProblemKind.INVALID,
    429: ProblemKind.TOO_MANY_REQUESTS,
    502: ProblemKind.UNKNOWN,
    503: ProblemKind.UNKNOWN,
    504: ProblemKind.UNKNOWN,
}
_UNKNOWN_REASONS = frozenset({"Timeout", "ServerTimeout"})
"""StatusReasons for which the server itself does not know the outcome (500 or 504)."""
_KIND_BY_CLOUD_ERROR = {
    "not-found": ProblemKind.NOT_FOUND,
    "insufficient-capacity": ProblemKind.INSUFFICIENT_CAPACITY,
    "rate-limited": ProblemKind.TOO_MANY_REQUESTS,
    "invalid": ProblemKind.INVALID,
    "failed": ProblemKind.FAILED,
}


def to_problem(error: PortError, ref: Ref | None = None) -> Problem:
    """Translate a port error.

    A 404 becomes NOT_FOUND only if its Status names ``ref`` itself.
    """
    match error:
        case ApiError() if ref is not None and error.is_not_found(ref):
            return Problem(ProblemKind.NOT_FOUND, error.message, error.code)
        case ApiError():
            kind = _KIND_BY_CODE.get(error.code, ProblemKind.FAILED)
            if error.reason in _UNKNOWN_REASONS:
                kind = ProblemKind.UNKNOWN
            return Problem(kind, error.message, error.code, error.retry_after_s)
        case CloudError():
            kind = _KIND_BY_CLOUD_ERROR.get(error.kind, ProblemKind.FAILED)
            return Problem(
                kind, error.message, 0, error.retry_after_s, error.sold_out, error.keeps_token
            )
        case _:
            return Problem(ProblemKind.UNKNOWN, str(error) or type(error).__name__)


def should_read_back(problem: Problem) -> bool:
    """False after throttling or Retry-After: the server needs a rest and has changed nothing."""
    is_busy = problem.kind is ProblemKind.TOO_MANY_REQUESTS
    return not is_busy and problem.retry_after_s is None


def with_retry_after(read_problem: Problem | None, problem: Problem) -> Problem:
    """Copy the Retry-After of a failed read-back into the original problem."""
    if read_problem is None or read_problem.retry_after_s is None:
        return problem
    return msgspec.structs.replace(problem, retry_after_s=read_problem.retry_after_s)
