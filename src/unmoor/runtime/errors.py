"""Translates API and cloud errors into ``Problem`` values."""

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


def to_problem(err: PortError, ref: Ref | None = None) -> Problem:
    """Convert an error. A 404 becomes NOT_FOUND only if its Status names ``ref`` itself."""
    match err:
        case ApiError() if ref is not None and err.is_not_found(ref):
            return Problem(ProblemKind.NOT_FOUND, err.message, err.code)
        case ApiError():
            kind = _KIND_BY_CODE.get(err.code, ProblemKind.FAILED)
            if err.reason in _UNKNOWN_REASONS:
                kind = ProblemKind.UNKNOWN
            return Problem(kind, err.message, err.code, err.retry_after_s)
        case CloudError():
            kind = _KIND_BY_CLOUD_ERROR.get(err.kind, ProblemKind.FAILED)
            return Problem(kind, err.message, 0, err.retry_after_s, err.sold_out, err.keeps_token)
        case _:
            return Problem(ProblemKind.UNKNOWN, str(err) or type(err).__name__)


def should_read_back(problem: Problem) -> bool:
    """Return whether to read the object again after a failed write.

    After a 429 or a Retry-After it is not read: the server is overloaded and has changed nothing.
    """
    is_busy = problem.kind is ProblemKind.TOO_MANY_REQUESTS
    return not is_busy and problem.retry_after_s is None


def with_retry_after(read_problem: Problem | None, problem: Problem) -> Problem:
    """Return a write's ``problem`` with the Retry-After, if any, of the read that followed it."""
    if read_problem is None or read_problem.retry_after_s is None:
        return problem
    return msgspec.structs.replace(problem, retry_after_s=read_problem.retry_after_s)
