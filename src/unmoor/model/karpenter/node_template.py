"""The AWSNodeTemplate type and its validation."""

from __future__ import annotations

import re

from msgspec import field

from unmoor.model import names, quantity
from unmoor.model.core.meta import Object, Struct
from unmoor.model.requirement import NodeSelectorRequirement
from unmoor.model.validation import ErrorList, FieldError

AMI_FAMILIES = ("AL2", "AL2023", "Bottlerocket", "Ubuntu", "Windows2019", "Windows2022", "Custom")
"""Karpenter's v1alpha1 families, plus AL2023."""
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
ID_FORMATS = {
    "subnetSelector": re.compile(r"subnet-[0-9a-z]+"),
    "securityGroupSelector": re.compile(r"sg-[0-9a-z]+"),
    "amiSelector": re.compile(r"ami-[0-9a-z]+"),
}
MAX_BLOCK_DEVICES = 100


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


class AWSNodeTemplateSpec(Struct):
    """The spec of an AWSNodeTemplate, also used for a Provisioner's inline ``provider``."""

    ami_family: str | None = None
    user_data: str | None = None
    context: str | None = None
    instance_profile: str | None = None
    tags: dict[str, str] = field(default_factory=dict)
    metadata_options: MetadataOptions | None = None
    block_device_mappings: tuple[BlockDeviceMapping, ...] = ()
    detailed_monitoring: bool | None = None
    subnet_selector: dict[str, str] = field(default_factory=dict)
    security_group_selector: dict[str, str] = field(default_factory=dict)
    ami_selector: dict[str, str] = field(default_factory=dict)
    launch_template: str | None = None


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


class AWSNodeTemplateStatus(Struct):
    """What the selectors matched. None means not resolved yet, and () that nothing matched."""

    subnets: tuple[Subnet, ...] | None = None
    security_groups: tuple[SecurityGroup, ...] | None = None
    amis: tuple[AMI, ...] | None = None


class AWSNodeTemplate(Object):
    """``karpenter.k8s.aws/v1alpha1`` AWSNodeTemplate, cluster-scoped."""

    spec: AWSNodeTemplateSpec = AWSNodeTemplateSpec()
    status: AWSNodeTemplateStatus = AWSNodeTemplateStatus()

    @property
    def ami_family(self) -> str:
        return self.spec.ami_family or DEFAULT_AMI_FAMILY


def validate(template: AWSNodeTemplate) -> tuple[FieldError, ...]:
    """Return all validation errors, () if the template is valid."""
    errs = ErrorList(f"awsnodetemplate/{template.name}")
    check(errs, "spec", template.spec)
    return errs.errors


def check(errs: ErrorList, path: str, spec: AWSNodeTemplateSpec) -> None:
    _check_selectors(errs, path, spec)
    if spec.launch_template is not None:
        _check_launch_template(errs, path, spec)
    errs.check_enum(f"{path}.amiFamily", spec.ami_family, AMI_FAMILIES)
    if spec.ami_family == CUSTOM_AMI_FAMILY and not spec.ami_selector:
        problem = "amiFamily Custom has no default image"
        errs.add(f"{path}.amiSelector", "", problem, "set amiSelector")
    if spec.metadata_options is not None:
        check_metadata_options(errs, f"{path}.metadataOptions", spec.metadata_options)
    mappings = spec.block_device_mappings
    errs.check_max_items(f"{path}.blockDeviceMappings", len(mappings), MAX_BLOCK_DEVICES)
    for index, mapping in enumerate(mappings):
        check_mapping(errs, f"{path}.blockDeviceMappings[{index}]", mapping)
    check_tags(errs, f"{path}.tags", spec.tags, names.RESTRICTED_TAGS)


def check_tags(errs: ErrorList, path: str, tags: dict[str, str], reserved: frozenset[str]) -> None:
    for key, value in tags.items():
        field_path = f"{path}[{key}]"
        if not key:
            errs.add(field_path, value, "the key is empty", "specify a key")
        elif key in reserved or key.startswith(names.RESTRICTED_TAG_PREFIX):
            problem = "this tag is reserved for identifying instances"
            errs.add(field_path, value, problem, "remove it")


def _check_selectors(errs: ErrorList, path: str, spec: AWSNodeTemplateSpec) -> None:
    if not spec.subnet_selector:
        errs.add(f"{path}.subnetSelector", "", "required", "select subnets by tag or ID")
    if not spec.security_group_selector and spec.launch_template is None:
        remedy = "select security groups by tag or ID, or set launchTemplate"
        errs.add(f"{path}.securityGroupSelector", "", "required", remedy)
    _check_selector(errs, path, "subnetSelector", spec.subnet_selector)
    _check_selector(errs, path, "securityGroupSelector", spec.security_group_selector)
    _check_selector(errs, path, "amiSelector", spec.ami_selector)


def _check_selector(errs: ErrorList, path: str, name: str, selector: dict[str, str]) -> None:
    for key, value in selector.items():
        where = f"{path}.{name}[{key}]"
        if not key or not value:
            remedy = "specify both; '*' selects any value of a tag"
            errs.add(where, value, "a key or a value is empty", remedy)
        if key not in ID_FILTERS:
            continue
        if len(selector) > 1:
            rest = ", ".join(sorted(set(selector) - {key}))
            errs.add(
                where, value, f"IDs cannot be combined with {rest}", "use either IDs or other keys"
            )
        for item in value.split(","):
            if value and not ID_FORMATS[name].fullmatch(item.strip()):
                expected = ID_FORMATS[name].pattern.partition("[")[0]
                errs.add(where, item, "invalid ID", f"IDs begin with {expected}")


def _check_launch_template(errs: ErrorList, path: str, spec: AWSNodeTemplateSpec) -> None:
    excluded = {
        "securityGroupSelector": bool(spec.security_group_selector),
        "metadataOptions": spec.metadata_options is not None,
        "amiFamily": spec.ami_family is not None,
        "instanceProfile": spec.instance_profile is not None,
        "blockDeviceMappings": bool(spec.block_device_mappings),
        "userData": spec.user_data is not None,
        "amiSelector": bool(spec.ami_selector),
    }
    for name, is_set in excluded.items():
        if is_set:
            problem = "cannot be combined with launchTemplate"
            errs.add(f"{path}.{name}", "", problem, f"remove {name}, or launchTemplate")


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
