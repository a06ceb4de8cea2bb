"""The AdmissionReview of an eviction, as the API server sends it to a webhook, and its response."""

from typing import Annotated, Literal, NamedTuple

import msgspec

from unmoor.model.core.meta import JSON, Struct

_TOO_MANY_REQUESTS = 429

REQUESTED_BY, UNMOOR = "requested-by", "unmoor"
"""The annotation with which unmoor marks its evictions, and its value."""


class InvalidReview(ValueError):
    """The body is not an AdmissionReview."""


class _Preconditions(Struct):
    uid: str | None = None


class _DeleteOptions(Struct):
    dry_run: tuple[str, ...] | None = None
    preconditions: _Preconditions | None = None


class _Metadata(Struct):
    annotations: dict[str, str] | None = None


class _Eviction(Struct):
    metadata: _Metadata | None = None
    delete_options: _DeleteOptions | None = None


class _UserInfo(Struct):
    username: str = ""


class _Request(Struct):
    uid: Annotated[str, msgspec.Meta(min_length=1)]
    name: str = ""
    namespace: str = ""
    sub_resource: str = ""
    dry_run: bool | None = None
    user_info: _UserInfo = _UserInfo()
    object: _Eviction | None = None


class _Review(Struct):
    api_version: Literal["admission.k8s.io/v1"]
    kind: Literal["AdmissionReview"]
    request: _Request


class EvictionRequest(NamedTuple):
    """``uid`` identifies the request. ``name`` is "" if it is not an eviction."""

    uid: str
    name: str
    namespace: str
    pod_uid: str
    username: str
    annotations: dict[str, str]
    is_dry_run: bool

    @property
    def is_from_unmoor(self) -> bool:
        """Whether a process of unmoor has sent it, which records the move itself."""
        return self.annotations.get(REQUESTED_BY) == UNMOOR


def decode_request(body: bytes) -> EvictionRequest:
    """Raises InvalidReview."""
    try:
        request = msgspec.json.decode(body, type=_Review).request
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidReview(
            f"expected an AdmissionReview of admission.k8s.io/v1: {error}"
        ) from None
    eviction = request.object or _Eviction()
    options = eviction.delete_options or _DeleteOptions()
    return EvictionRequest(
        uid=request.uid,
        name=request.name if request.sub_resource == "eviction" else "",
        namespace=request.namespace,  # The Eviction itself may have none.
        pod_uid=(options.preconditions or _Preconditions()).uid or "",
        username=request.user_info.username,
        annotations=(eviction.metadata or _Metadata()).annotations or {},
        # kubectl drain --dry-run=server sets only the latter.
        is_dry_run=bool(request.dry_run or options.dry_run),
    )


def encode_response(request: EvictionRequest, refusal: str = "") -> bytes:
    """Admit the eviction, or refuse it as an exhausted PDB does.

    There is no ``retryAfterSeconds``, on which client-go would silently retry ten times.
    """
    response: JSON = {"uid": request.uid, "allowed": not refusal}
    if refusal:
        status = {"code": _TOO_MANY_REQUESTS, "reason": "TooManyRequests", "message": refusal}
        response["status"] = {"status": "Failure", **status}
    review = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}
    return msgspec.json.encode(review)
