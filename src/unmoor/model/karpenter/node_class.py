"""The NodeClass type, which is shaped like an EC2NodeClass, and its validation."""

import re
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any

import msgspec
from msgspec import field

from unmoor.model import names, quantity
from unmoor.model.core.meta import Condition, Object, Struct, find_condition
from unmoor.model.karpenter import ec2, kubelet, kubelet_expressions, node_template
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.ec2 import (
    CUSTOM_AMI_FAMILY,
    DEFAULT_AMI_FAMILY,
    BlockDevice,
    BlockDeviceMapping,
    MetadataOptions,
)
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.node_template import AWSNodeTemplateSpec, AWSNodeTemplateStatus
from unmoor.model.memo import memoize_object
from unmoor.model.validation import ErrorList, FieldError

EC2_NODE_CLASS = "EC2NodeClass"
RAID0 = "RAID0"
"""The instance store policy that gives pods the local NVMe disks."""
MAX_TERMS = 30
MAX_TERM_TAGS = 20
MAX_BLOCK_DEVICES = 50
ALIAS_FAMILIES = {
    "al2": "AL2",
    "al2023": "AL2023",
    "bottlerocket": "Bottlerocket",
    "windows2019": "Windows2019",
    "windows2022": "Windows2022",
    "windows2025": "Windows2025",
}
"""The AMI families by the part of an alias before the "@"."""
ALIAS_PATTERN = r"^((al2|al2023|bottlerocket)@[^@]+|windows(2019|2022|2025)@latest)$"
METADATA_DEFAULTS = {
    "httpEndpoint": "enabled",
    "httpProtocolIPv6": "disabled",
    "httpPutResponseHopLimit": 1,
    "httpTokens": "required",
}
_KUBELET_FIELDS = frozenset(KubeletConfiguration.__struct_encode_fields__)


class SelectorTerm(Struct):
    """One of a selector's alternative terms. ``alias`` names an image as ``family@version``."""

    tags: dict[str, str] = field(default_factory=dict)
    id: str = ""
    name: str = ""
    owner: str = ""
    alias: str = ""
    ssm_parameter: str = ""


class Volume(BlockDevice):
    """An EBS volume, with the rate in MiB/s at which its snapshot is loaded."""

    volume_initialization_rate: int | None = None


class VolumeMapping(BlockDeviceMapping):
    """A block device mapping. ``root_volume`` marks the volume with the kubelet's directory."""

    ebs: Volume | None = None
    root_volume: bool | None = None


class NodeClassSpec(Struct):
    """How instances are launched. ``parse_kubelet`` reads ``kubelet``, which may have any key."""

    subnet_selector_terms: tuple[SelectorTerm, ...] = ()
    security_group_selector_terms: tuple[SelectorTerm, ...] = ()
    ami_selector_terms: tuple[SelectorTerm, ...] = ()
    ami_family: str | None = None
    role: str | None = None
    instance_profile: str | None = None
    user_data: str | None = None
    context: str | None = None
    tags: dict[str, str] = field(default_factory=dict)
    kubelet: dict[str, Any] = field(default_factory=dict)
    metadata_options: MetadataOptions | None = None
    block_device_mappings: tuple[VolumeMapping, ...] = ()
    instance_store_policy: str = ""
    detailed_monitoring: bool | None = None
    associate_public_ip_address: bool | None = field(default=None, name="associatePublicIPAddress")
    ip_prefix_count: int | None = None
    capacity_reservation_selector_terms: tuple[dict[str, Any], ...] = ()
    network_interfaces: tuple[dict[str, Any], ...] = ()
    placement_group_selector: dict[str, Any] | None = None
    connection_tracking: dict[str, Any] | None = None
    cpu_options: dict[str, Any] | None = None

    @property
    def alias(self) -> str:
        """The ``family@version`` of its image, or "" if other terms select it."""
        return next((term.alias for term in self.ami_selector_terms if term.alias), "")

    @property
    def alias_family(self) -> str:
        return ALIAS_FAMILIES.get(self.alias.partition("@")[0], "")


class CapacityReservation(Struct):
    """A reservation that the class selects. The status does not say how many instances it holds."""

    id: str = ""
    instance_type: str = ""
    availability_zone: str = ""
    state: str = ""
    reservation_type: str = ""
    end_time: datetime | None = None

    @property
    def is_active(self) -> bool:
        """Karpenter launches nothing into a reservation that is about to end."""
        return self.state != "expiring"


class NodeClassStatus(AWSNodeTemplateStatus):
    """What the selectors matched, and whether the class can launch instances."""

    instance_profile: str = ""
    capacity_reservations: tuple[CapacityReservation, ...] | None = None
    conditions: tuple[Condition, ...] = ()


class NodeClass(Object):
    """An EC2NodeClass, or an AWSNodeTemplate that was converted to its shape."""

    spec: NodeClassSpec = NodeClassSpec()
    status: NodeClassStatus = NodeClassStatus()
    api: KarpenterApi = KarpenterApi.V1
    template_spec: AWSNodeTemplateSpec | None = None
    """The spec of the AWSNodeTemplate, which is kept so that errors can name its fields."""
    unknown_fields: tuple[str, ...] = ()

    @property
    def kind(self) -> str:
        return EC2_NODE_CLASS if self.template_spec is None else "AWSNodeTemplate"

    @property
    def subject(self) -> str:
        """The object as messages name it."""
        return f"{self.kind.lower()}/{self.name}"

    @property
    def is_status_stale(self) -> bool:
        """Whether the images, subnets and security groups are those of an earlier spec."""
        ready = find_condition(self.status.conditions, "Ready")
        return ready is not None and 0 < ready.observed_generation < self.metadata.generation

    @property
    def ami_family(self) -> str:
        """The family that decides the format of the user data."""
        return self.spec.ami_family or self.spec.alias_family or DEFAULT_AMI_FAMILY

    @property
    def metadata_options(self) -> MetadataOptions | None:
        """An EC2NodeClass gets the defaults of its CRD, in case it was not read from a server."""
        options = self.spec.metadata_options
        if self.template_spec is not None:
            return options
        fields = METADATA_DEFAULTS | msgspec.to_builtins(options or {})
        return msgspec.convert(fields, MetadataOptions)

    @property
    def launch_template(self) -> str | None:
        """The name of a launch template that the user manages."""
        return None if self.template_spec is None else self.template_spec.launch_template


class ParsedKubelet(msgspec.Struct, frozen=True):
    """The parts of ``spec.kubelet``. ``error`` is set if a field has the wrong type."""

    config: KubeletConfiguration = KubeletConfiguration()
    expressions: dict[str, str] = {}
    """CEL expressions by path, such as ``kubeReserved.cpu``."""
    extras: dict[str, Any] = {}
    """The keys that ``KubeletConfiguration`` lacks."""
    error: str = ""


def parse_kubelet(spec: NodeClassSpec) -> ParsedKubelet:
    if not spec.kubelet:
        return ParsedKubelet()
    known = {key: value for key, value in spec.kubelet.items() if key in _KUBELET_FIELDS}
    extras = {key: value for key, value in spec.kubelet.items() if key not in known}
    expressions = {}
    if isinstance(known.get(kubelet_expressions.MAX_PODS), str):
        expressions[kubelet_expressions.MAX_PODS] = known.pop(kubelet_expressions.MAX_PODS)
    for section in ("kubeReserved", "systemReserved"):
        if isinstance(amounts := known.get(section), dict):
            known[section] = dict(amounts)
            for name, value in sorted(amounts.items()):
                if isinstance(value, str) and not quantity.is_quantity(value):
                    expressions[f"{section}.{name}"] = known[section].pop(name)
    try:
        return ParsedKubelet(msgspec.convert(known, KubeletConfiguration), expressions, extras)
    except msgspec.ValidationError as error:
        return ParsedKubelet(error=str(error))


def find_unsupported_fields(node_class: NodeClass) -> Iterator[str]:
    """Yield the paths of valid fields that change a launch and that unmoor cannot apply."""
    spec, parsed = node_class.spec, parse_kubelet(node_class.spec)
    for name, value in (
        ("capacityReservationSelectorTerms", spec.capacity_reservation_selector_terms),
        ("networkInterfaces", spec.network_interfaces),
        ("placementGroupSelector", spec.placement_group_selector),
        ("connectionTracking", spec.connection_tracking),
        ("cpuOptions", spec.cpu_options),
    ):
        if value:
            yield f"spec.{name}"
    paths = [path for path in parsed.expressions if not kubelet_expressions.is_supported(path)]
    if node_class.ami_family != "AL2023":
        paths += sorted(parsed.extras)
    yield from (f"spec.kubelet.{path}" for path in paths)


@memoize_object
def validate(node_class: NodeClass) -> tuple[FieldError, ...]:
    """Return all validation errors, () if the node class is valid."""
    errs, spec = ErrorList(node_class.subject), node_class.spec
    if node_class.template_spec is not None:
        node_template.check(errs, "spec", node_class.template_spec)
        return errs.errors
    _check_terms(errs, "spec.subnetSelectorTerms", spec.subnet_selector_terms)
    _check_terms(errs, "spec.securityGroupSelectorTerms", spec.security_group_selector_terms)
    if spec.ami_selector_terms or spec.ami_family in {None, CUSTOM_AMI_FAMILY}:
        # In v1beta1, a family without terms selects its latest images.
        _check_terms(errs, "spec.amiSelectorTerms", spec.ami_selector_terms)
    _check_family(errs, spec)
    if bool(spec.role) == bool(spec.instance_profile):
        problem = "expected exactly one of role and instanceProfile"
        errs.add("spec.role", spec.role or "", problem, "set one of them")
    errs.check_enum("spec.instanceStorePolicy", spec.instance_store_policy or None, (RAID0,))
    if spec.metadata_options is not None:
        ec2.check_metadata_options(errs, "spec.metadataOptions", spec.metadata_options)
    for index, mapping in enumerate(spec.block_device_mappings):
        ec2.check_mapping(errs, f"spec.blockDeviceMappings[{index}]", mapping)
    ec2.check_tags(errs, "spec.tags", spec.tags, names.V1_RESTRICTED_TAGS)
    check_kubelet(errs, spec)
    return errs.errors


def check_kubelet(errs: ErrorList, spec: NodeClassSpec) -> None:
    parsed = parse_kubelet(spec)
    if parsed.error:
        errs.add("spec.kubelet", "", parsed.error, "correct that field")
    kubelet.check(errs, "spec.kubelet", parsed.config)
    for path, text in parsed.expressions.items():
        try:
            kubelet_expressions.compile_expression(text)
        except kubelet_expressions.ExpressionError as error:
            remedy = (
                f"use an amount, or an expression of {', '.join(kubelet_expressions.VARIABLES)}"
            )
            errs.add(f"spec.kubelet.{path}", text, str(error), remedy)


def _check_terms(errs: ErrorList, path: str, terms: Sequence[SelectorTerm]) -> None:
    if not terms:
        errs.add(path, "", "required", "add a term")
    errs.check_max_items(path, len(terms), MAX_TERMS)
    for index, term in enumerate(terms):
        if not (term.tags or term.id or term.name or term.alias or term.ssm_parameter):
            errs.add(f"{path}[{index}]", "", "the term is empty", "select by tags or id")
        elif not all((*term.tags, *term.tags.values())):
            remedy = "specify both; '*' selects any value of a tag"
            errs.add(f"{path}[{index}].tags", "", "a key or a value is empty", remedy)


def _check_family(errs: ErrorList, spec: NodeClassSpec) -> None:
    path = "spec.amiSelectorTerms"
    if not spec.alias:
        errs.check_enum(
            "spec.amiFamily", spec.ami_family or "", (*ALIAS_FAMILIES.values(), CUSTOM_AMI_FAMILY)
        )
    elif not re.fullmatch(ALIAS_PATTERN, spec.alias):
        errs.add(path, spec.alias, "invalid alias", "use family@version, e.g. al2023@latest")
    elif spec.ami_selector_terms != (SelectorTerm(alias=spec.alias),):
        problem = "an alias cannot be combined with other terms or fields"
        errs.add(path, spec.alias, problem, "remove the alias, or the others")
    else:
        errs.check_enum("spec.amiFamily", spec.ami_family, (spec.alias_family, CUSTOM_AMI_FAMILY))
