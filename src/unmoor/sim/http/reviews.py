"""Answers the SelfSubject reviews behind ``kubectl auth can-i`` and ``kubectl auth whoami``.

Every authenticated user is allowed to do everything.
"""

from typing import Any

import msgspec

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.errors import StatusCause

ADMIN_GROUPS = ("system:masters", "system:authenticated")
AUTHORIZATION_GROUP = "authorization.k8s.io"
AUTHENTICATION_GROUP = "authentication.k8s.io"


class UserInfo(msgspec.Struct, frozen=True):
    """The authenticated or impersonated user."""

    name: str
    groups: tuple[str, ...] = ADMIN_GROUPS


class ReviewResource(msgspec.Struct, frozen=True):
    """A review resource. Reviews are never stored."""

    group: str
    kind: str
    plural: str
    version: str = "v1"

    @property
    def singular(self) -> str:
        return self.kind.lower()


REVIEWS = (
    ReviewResource(AUTHENTICATION_GROUP, "SelfSubjectReview", "selfsubjectreviews"),
    ReviewResource(AUTHORIZATION_GROUP, "SelfSubjectAccessReview", "selfsubjectaccessreviews"),
    ReviewResource(AUTHORIZATION_GROUP, "SelfSubjectRulesReview", "selfsubjectrulesreviews"),
)
GROUP_VERSIONS = tuple(dict.fromkeys((review.group, review.version) for review in REVIEWS))

_ALLOW_ALL_RULES: JSON = {
    "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}],
    "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
    "incomplete": False,
}


def list_reviews(group: str, version: str) -> list[ReviewResource]:
    return [review for review in REVIEWS if (review.group, review.version) == (group, version)]


def find_review(parts: list[str]) -> ReviewResource | None:
    for review in REVIEWS:
        if parts == ["apis", review.group, review.version, review.plural]:
            return review
    return None


def evaluate(review: ReviewResource, body: JSON, user: UserInfo, now: str) -> JSON:
    """Return the review with its status set. Raises 400 or 422 if it is invalid."""
    kind = body.get("kind") or review.kind
    if kind != review.kind:
        raise errors.undecodable(kind, review.version, review.kind)
    spec = body.get("spec") or {}
    if not isinstance(spec, dict):
        text = f"json: cannot unmarshal into Go struct field {review.kind}.spec"
        raise errors.bad_request(text)
    response: JSON = {
        "kind": review.kind,
        "apiVersion": f"{review.group}/{review.version}",
        "metadata": {"creationTimestamp": None},
    }
    match review.kind:
        case "SelfSubjectReview":
            response["metadata"] = {"creationTimestamp": now}
            user_info = {"username": user.name, "groups": list(user.groups)}
            return {**response, "status": {"userInfo": user_info}}
        case "SelfSubjectAccessReview":
            _validate_attributes(spec)
            reason = "the simulated cluster allows all authenticated requests"
            return {**response, "spec": spec, "status": {"allowed": True, "reason": reason}}
        case _:
            return {**response, "spec": spec, "status": _ALLOW_ALL_RULES}


def _validate_attributes(spec: JSON) -> None:
    attributes: list[Any] = [
        spec[name] for name in ("resourceAttributes", "nonResourceAttributes") if spec.get(name)
    ]
    if len(attributes) == 1 and isinstance(attributes[0], dict):
        return
    field_path = "spec.resourceAttributes"
    text = "exactly one of nonResourceAttributes or resourceAttributes must be specified"
    cause = StatusCause("FieldValueInvalid", f"Invalid value: null: {text}", field_path)
    details = {"group": AUTHORIZATION_GROUP, "causes": [cause.to_json()]}
    message = f'.{AUTHORIZATION_GROUP} "" is invalid: {cause}'
    raise errors.new_error(422, "Invalid", message, details)
