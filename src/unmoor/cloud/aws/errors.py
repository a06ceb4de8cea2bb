"""Classifies AWS error codes, and adds the IAM action and a remedy to each message."""

import re
from collections.abc import Mapping
from http import HTTPStatus

from unmoor.runtime.ports import CloudError, CloudErrorKind, Unreachable

INSUFFICIENT_CAPACITY = frozenset(
    {
        "InsufficientInstanceCapacity",
        "UnfulfillableCapacity",
        "Unsupported",
        "InvalidFleetConfiguration",  # A spot fleet's code for a type that the zone lacks.
        "SpotMaxPriceTooLow",
        "ReservationCapacityExceeded",
    }
)
QUOTA = frozenset({"VcpuLimitExceeded", "MaxSpotInstanceCountExceeded", "MaxFleetCountExceeded"})
SUBNET_FULL = "InsufficientFreeAddressesInSubnet"
NO_SPOT_ROLE = "AuthFailure.ServiceLinkedRoleCreationNotPermitted"
NO_CAPACITY = INSUFFICIENT_CAPACITY | QUOTA | {SUBNET_FULL, NO_SPOT_ROLE}
THROTTLED = frozenset(
    {
        "RequestLimitExceeded",
        "Throttling",
        "ThrottlingException",
        "RequestThrottled",
        "TooManyRequestsException",
    }
)
TRANSIENT = THROTTLED | {"InternalError", "ServiceUnavailable", "Unavailable"}
DENIED = frozenset(
    {"UnauthorizedOperation", "AuthFailure", "AccessDenied", "AccessDeniedException"}
)
BAD_CREDENTIALS = frozenset(
    {
        "RequestExpired",
        "ExpiredToken",
        "ExpiredTokenException",
        "InvalidClientTokenId",
        "UnrecognizedClientException",
        "SignatureDoesNotMatch",
    }
)
TEMPLATE_NOT_FOUND = frozenset(
    {"InvalidLaunchTemplateName.NotFoundException", "InvalidLaunchTemplateId.NotFound"}
)
TEMPLATE_EXISTS = "InvalidLaunchTemplateName.AlreadyExistsException"
INSTANCE_NOT_FOUND = "InvalidInstanceID.NotFound"
TOKEN_MISMATCH = "IdempotentParameterMismatch"  # noqa: S105 - an error code

CREDENTIALS_REMEDY = "check the controller's AWS credentials (IRSA or Pod Identity) and its clock"
_NEW_ACCOUNT_REMEDY = "finish the verification of the AWS account"
_KMS_REMEDY = "check that the volumes' KMS key is enabled and that the controller's role may use it"
_REMEDY_BY_CODE: Mapping[str, str] = {
    **dict.fromkeys(QUOTA, "request a higher EC2 quota; other instance types may fail too"),
    **dict.fromkeys(BAD_CREDENTIALS, CREDENTIALS_REMEDY),
    SUBNET_FULL: "free addresses in the subnet, or select more subnets",
    NO_SPOT_ROLE: "run: aws iam create-service-linked-role --aws-service-name spot.amazonaws.com",
    "PendingVerification": _NEW_ACCOUNT_REMEDY,
    "OperationNotPermitted": "disable termination protection on the instance",
    "InvalidAMIID.NotFound": "check the node template's amiSelector",
    "InvalidAMIID.Malformed": "check the node template's amiSelector",
    "InvalidUserData.Malformed": "check the node template's userData",
    "Client.InternalError": _KMS_REMEDY,
    "Client.InvalidKMSKey.InvalidState": _KMS_REMEDY,
    "Client.VolumeLimitExceeded": "delete unused volumes, or request a higher EBS quota",
}
_BY_MESSAGE: Mapping[str, tuple[CloudErrorKind, str]] = {
    "Invalid IAM Instance Profile": ("failed", "create the instance profile, or correct its name"),
    "not eligible for Free Tier": ("failed", _NEW_ACCOUNT_REMEDY),
    "belong to different networks": ("invalid", "select subnets and security groups of one VPC"),
    "permissions boundary": ("failed", "allow the action in the role's permissions boundary"),
    "service control policy": ("failed", "allow the action in the service control policy"),
    "Not authorized for images": ("failed", "share the image with this account"),
}
_OPAQUE_SUFFIX = re.compile(r"\s*Encoded authorization failure message:.*", re.DOTALL)
_DENIED_ACTION = re.compile(r"not authorized to perform:? ([\w-]+:\w+)")


class AwsError(CloudError):
    """AWS refused a call. ``code`` is its error code."""

    def __init__(self, kind: CloudErrorKind, message: str, code: str) -> None:
        super().__init__(kind, message)
        self.code = code


def classify(action: str, code: str, message: str, status: int = 0) -> AwsError | Unreachable:
    """Convert the error of an IAM action, such as ``ec2:CreateFleet``, to a port error."""
    text = f"{action}: {code}: {_OPAQUE_SUFFIX.sub('', message).rstrip('. ')}".removesuffix(": ")
    if code in THROTTLED or status == HTTPStatus.TOO_MANY_REQUESTS:
        return AwsError("rate-limited", text, code)
    if code in NO_CAPACITY:
        return AwsError("insufficient-capacity", _with_remedy(text, code), code)
    if code == "InternalError" or status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        return Unreachable(text)
    for fragment, (kind, remedy) in _BY_MESSAGE.items():
        if fragment in message:
            return AwsError(kind, f"{text}; {remedy}", code)
    if code in DENIED:
        # The message names the caller's ARN and is long enough to push the remedy out of an event.
        denied = match[1] if (match := _DENIED_ACTION.search(message)) else action
        remedy = f"allow {denied} for the controller's role (see `unmoor infra aws`)"
        if code == "AuthFailure":
            remedy += f", or {CREDENTIALS_REMEDY}"
        return AwsError("failed", f"{action}: {code}; {remedy}", code)
    if code == INSTANCE_NOT_FOUND:
        return AwsError("not-found", text, code)
    is_invalid = code.startswith(("Invalid", "Missing")) and code not in BAD_CREDENTIALS
    return AwsError("invalid" if is_invalid else "failed", _with_remedy(text, code), code)


def describe_state_reason(reason: Mapping[str, str]) -> str:
    """Describe an instance's StateReason, whose message usually begins with its code."""
    code, message = reason.get("Code", ""), reason.get("Message", "")
    text = message if message.startswith(code) else f"{code}: {message}"
    return _with_remedy(text.rstrip(".: "), code)


def _with_remedy(text: str, code: str) -> str:
    return f"{text}; {_REMEDY_BY_CODE[code]}" if code in _REMEDY_BY_CODE else text
