"""The EC2 types and checks that an EC2NodeClass and an AWSNodeTemplate share."""

from msgspec import field

from unmoor.model import names, quantity
from unmoor.model.core.meta import Struct
from unmoor.model.requirement import NodeSelectorRequirement
from unmoor.model.validation import ErrorList

DEFAULT_AMI_FAMILY = "AL2"
CUSTOM_AMI_FAMILY = "Custom"

HTTP_ENDPOINT_STATES = ("enabled", "disabled")
HTTP_TOKENS_STATES = ("required", "optional")
MIN_HOP_LIMIT = 1
MAX_HOP_LIMIT = 64
VOLUME_TYPES = ("standard", "io1", "io2", "gp2", "gp3", "sc1", "st1")
MIN_VOLUME_SIZE = "1G"
MAX_VOLUME_SIZE = "64T"

ID_FILTERS = ("aws-ids", "aws::ids")
"""Selector keys whose value is a comma-separated list of ids instead of a tag's value."""


class MetadataOptions(Struct):
    """Access to the instance metadata service."""

    http_endpoint: str | None = None
    http_protocol_ipv6: str | None = field(default=None, name="httpProtocolIPv6")
    http_put_response_hop_limit: int | None = None
    http_tokens: str | None = None


class BlockDevice(Struct):
    """An EBS volume. Its size is not parsed."""

    delete_on_termination: bool | None = None
    encrypted: bool | None = None
    iops: int | None = None
    kms_key_id: str | None = field(default=None, name="kmsKeyID")
    snapshot_id: str | None = field(default=None, name="snapshotID")
    throughput: int | None = None
    volume_size: str | int | float | None = None
    volume_type: str | None = None


class BlockDeviceMapping(Struct):
    """A volume and the device it appears as."""

    device_name: str | None = None
    ebs: BlockDevice | None = None


class Subnet(Struct):
    """A subnet that the selector resolved to."""

    id: str = ""
    zone: str = ""
    zone_id: str = field(default="", name="zoneID")


class SecurityGroup(Struct):
    """A security group that the selector resolved to."""

    id: str = ""
    name: str = ""


class AMI(Struct):
    """An image that the selector or the family resolved to, and the instances it suits."""

    id: str = ""
    name: str = ""
    requirements: tuple[NodeSelectorRequirement, ...] = ()


def check_tags(errs: ErrorList, path: str, tags: dict[str, str], reserved: frozenset[str]) -> None:
    for key, value in tags.items():
        field_path = f"{path}[{key}]"
        if not key:
            errs.add(field_path, value, "the key is empty", "specify a key")
        elif key in reserved or key.startswith(names.RESTRICTED_TAG_PREFIX):
            problem = "this tag is reserved for identifying instances"
            errs.add(field_path, value, problem, "remove it")


def check_metadata_options(errs: ErrorList, path: str, options: MetadataOptions) -> None:
    errs.check_enum(f"{path}.httpEndpoint", options.http_endpoint, HTTP_ENDPOINT_STATES)
    errs.check_enum(f"{path}.httpProtocolIPv6", options.http_protocol_ipv6, HTTP_ENDPOINT_STATES)
    errs.check_enum(f"{path}.httpTokens", options.http_tokens, HTTP_TOKENS_STATES)
    hops = options.http_put_response_hop_limit
    errs.check_range(f"{path}.httpPutResponseHopLimit", hops, MIN_HOP_LIMIT, MAX_HOP_LIMIT)


def check_mapping(errs: ErrorList, path: str, mapping: BlockDeviceMapping) -> None:
    if not mapping.device_name:
        errs.add(f"{path}.deviceName", "", "required", "set it, e.g. to /dev/xvda")
    if mapping.ebs is None:
        errs.add(f"{path}.ebs", "", "required", "describe the volume")
        return
    errs.check_enum(f"{path}.ebs.volumeType", mapping.ebs.volume_type, VOLUME_TYPES)
    size = mapping.ebs.volume_size
    if size is None:
        if not mapping.ebs.snapshot_id:
            problem = "volumeSize or snapshotID is required"
            errs.add(f"{path}.ebs.volumeSize", "", problem, "set one of them")
        return
    try:
        nano = quantity.parse(size)
    except quantity.QuantityError as error:
        errs.add(f"{path}.ebs.volumeSize", size, "invalid quantity", error.hint)
        return
    if not quantity.parse(MIN_VOLUME_SIZE) <= nano <= quantity.parse(MAX_VOLUME_SIZE):
        remedy = f"use {MIN_VOLUME_SIZE} to {MAX_VOLUME_SIZE}"
        errs.add(f"{path}.ebs.volumeSize", size, "outside the EBS size range", remedy)
