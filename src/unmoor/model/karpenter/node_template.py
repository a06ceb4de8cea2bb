"""The AWSNodeTemplate type and its validation."""

import re

from msgspec import field

from unmoor.model import names
from unmoor.model.core.meta import Object, Struct
from unmoor.model.karpenter.ec2 import (
    AMI,
    CUSTOM_AMI_FAMILY,
    DEFAULT_AMI_FAMILY,
    ID_FILTERS,
    BlockDeviceMapping,
    MetadataOptions,
    SecurityGroup,
    Subnet,
    check_mapping,
    check_metadata_options,
    check_tags,
)
from unmoor.model.validation import ErrorList, FieldError

AMI_FAMILIES = ("AL2", "AL2023", "Bottlerocket", "Ubuntu", "Windows2019", "Windows2022", "Custom")
"""Karpenter's v1alpha1 families, plus AL2023."""
ID_FORMATS = {
    "subnetSelector": re.compile(r"subnet-[0-9a-z]+"),
    "securityGroupSelector": re.compile(r"sg-[0-9a-z]+"),
    "amiSelector": re.compile(r"ami-[0-9a-z]+"),
}
MAX_BLOCK_DEVICES = 100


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
