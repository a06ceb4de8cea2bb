"""The settings with which the nodes of a pool are launched.

They come from the pool's NodeClass, from its kubelet configuration in API versions before v1, and
from what a plan's input says about its nodes.
"""

from functools import lru_cache
from typing import Any

import msgspec

from unmoor.model import names
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.karpenter import v1alpha1
from unmoor.model.karpenter.discovery import Selection, SelectorTerms, get_selectors
from unmoor.model.karpenter.ec2 import (
    CUSTOM_AMI_FAMILY,
    DEFAULT_AMI_FAMILY,
    BlockDeviceMapping,
    MetadataOptions,
)
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.node_class import (
    NodeClass,
    ParsedKubelet,
    find_unsupported_fields,
    parse_kubelet,
)
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.karpenter.node_template import AWSNodeTemplate, AWSNodeTemplateSpec

WINDOWS_BUILDS = {
    "Windows2019": "10.0.17763",
    "Windows2022": "10.0.20348",
    "Windows2025": "10.0.26100",
}


class ImportedNodeClass(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, rename="camel"
):
    """What a plan's input says about a pool's new nodes, beyond its node class.

    It is stored as JSON in an annotation of the in-memory pool, so that the controllers also
    see it when the input is replayed in the simulator.
    """

    problem: str = ""
    """Why the node class cannot launch nodes, or "" if it can."""
    is_trusted: bool = False
    """Whether to skip checking that the node class exists and is valid.

    It is set when another controller launches from the class, or when the class was not read.
    """
    selection: Selection | None = None
    """The subnets and images listed in the input. They are used instead of querying the cloud."""
    disk_bytes: int = 0
    """Ephemeral storage when no block device mapping has a size; 0: the family's default."""
    windows_build: str = ""
    is_auto_mode: bool = False
    has_pod_eni: bool = False
    reserved_enis: int = 0
    """How many network interfaces the pod limits of existing nodes leave out."""
    allocatable: dict[str, dict[str, int]] = {}
    """The allocatable resources that the pool's existing nodes report, by instance type."""
    volume_limits: dict[str, dict[str, int]] = {}
    """The attach limits in the pool's CSINodes, by instance type and driver.

    Nodes launched during a simulated replay report the same limits.
    """
    reservations: dict[str, int] = {}
    """The size of each capacity reservation by offering name, or 0 if the class cannot use it."""
    sizing: str = ""
    """The value of ``LaunchConfig.sizing`` at the time that ``allocatable`` was read from the
    nodes.
    """


class LaunchConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Everything about a new node that does not follow from its instance type.

    ``selectors`` is None for a pool without a node template. ``launch_template`` names a launch
    template that the user manages.
    """

    name: str = ""
    kind: str = "AWSNodeTemplate"
    ami_family: str = DEFAULT_AMI_FAMILY
    selectors: SelectorTerms | None = None
    kubelet: KubeletConfiguration = KubeletConfiguration()
    kubelet_expressions: dict[str, str] = {}
    """CEL expressions by their path below ``kubelet``, such as ``kubeReserved.cpu``."""
    kubelet_extras: dict[str, Any] = {}
    """Further kubelet settings, which are passed on unchanged."""
    block_device_mappings: tuple[BlockDeviceMapping, ...] = ()
    root_device: str = ""
    instance_store_policy: str = ""
    user_data: str = ""
    instance_profile: str = ""
    """If the selectors have a role, this is the profile in the status, which may be outdated."""
    associate_public_ip_address: bool | None = None
    ip_prefix_count: int | None = None
    tags: dict[str, str] = {}
    metadata_options: MetadataOptions = MetadataOptions()
    detailed_monitoring: bool = False
    context: str = ""
    launch_template: str = ""
    is_windows: bool = False
    unsupported_fields: tuple[str, ...] = ()
    """The paths of the node class's fields that a launch would ignore."""
    imported: ImportedNodeClass = ImportedNodeClass()

    def __repr__(self) -> str:
        """Show the name only: user data often holds credentials."""
        return f"LaunchConfig({self.name!r})"

    @property
    def subject(self) -> str:
        """The node class as messages name it."""
        return f"{self.kind.lower()}/{self.name}"

    @property
    def sizing(self) -> str:
        """The settings that decide a node's allocatable resources, as comparable text."""
        kubelet = self.kubelet
        settings = (
            (self.ami_family, self.instance_store_policy, self.block_device_mappings),
            (kubelet.max_pods, kubelet.pods_per_core),
            (kubelet.kube_reserved, kubelet.system_reserved),
            (kubelet.eviction_hard, kubelet.eviction_soft),
            *self.kubelet_expressions.items(),
        )
        return msgspec.json.encode(settings, order="sorted").decode()


def from_node_class(
    node_class: NodeClass, kubelet: KubeletConfiguration | None = None
) -> LaunchConfig:
    """``kubelet`` is the pool's configuration from before v1. Its fields override the class's."""
    spec = node_class.spec
    if kubelet is not None:
        spec = msgspec.structs.replace(spec, kubelet=spec.kubelet | msgspec.to_builtins(kubelet))
    is_template = node_class.template_spec is not None
    parsed = ParsedKubelet(kubelet) if is_template and kubelet else parse_kubelet(spec)
    roots = (mapping.device_name for mapping in spec.block_device_mappings if mapping.root_volume)
    return LaunchConfig(
        name=node_class.name,
        kind=node_class.kind,
        ami_family=node_class.ami_family,
        selectors=get_selectors(node_class),
        kubelet=parsed.config,
        kubelet_expressions=parsed.expressions,
        kubelet_extras=parsed.extras,
        block_device_mappings=spec.block_device_mappings,
        root_device=next(roots, "") or "",
        instance_store_policy=spec.instance_store_policy,
        user_data=spec.user_data or "",
        instance_profile=spec.instance_profile or node_class.status.instance_profile,
        associate_public_ip_address=spec.associate_public_ip_address,
        ip_prefix_count=spec.ip_prefix_count,
        tags=spec.tags,
        metadata_options=node_class.metadata_options or MetadataOptions(),
        detailed_monitoring=bool(spec.detailed_monitoring),
        context=spec.context or "",
        launch_template=node_class.launch_template or "",
        is_windows=node_class.ami_family in WINDOWS_BUILDS,
        unsupported_fields=tuple(find_unsupported_fields(node_class)),
    )


def from_node_pool(node_pool: NodePool, node_class: NodeClass | None) -> LaunchConfig:
    """Return the launch settings of a pool and its referenced or inline node class.

    If the AMI family does not imply an operating system, it is taken from the NodePool's labels
    and requirements.
    """
    if node_class is None:
        config = LaunchConfig(kubelet=node_pool.kubelet or KubeletConfiguration())
    else:
        config = from_node_class(node_class, node_pool.kubelet)
    imported = _decode_imported(node_pool.metadata.annotations.get(names.NODE_CLASS, "{}"))
    is_os_unknown = node_class is None or bool(config.launch_template)
    is_os_unknown = is_os_unknown or config.ami_family == CUSTOM_AMI_FAMILY
    return msgspec.structs.replace(
        config,
        is_windows=_requires_windows(node_pool) if is_os_unknown else config.is_windows,
        imported=imported,
    )


def inline_node_class(node_pool: NodePool) -> NodeClass | None:
    """Return ``spec.provider`` as a class named after the pool, or None if absent or malformed."""
    if node_pool.inline_provider is None:
        return None
    try:
        spec = msgspec.convert(node_pool.inline_provider, AWSNodeTemplateSpec)
    except msgspec.ValidationError:
        return None
    meta = ObjectMeta(name=node_pool.name)
    return v1alpha1.read_node_class(AWSNodeTemplate(metadata=meta, spec=spec))


def _requires_windows(node_pool: NodePool) -> bool:
    return node_pool.template_labels.get(names.OS) == names.WINDOWS or any(
        (names.normalize_label(req.key), req.operator, req.values)
        == (names.OS, "In", (names.WINDOWS,))
        for req in node_pool.spec.template.spec.requirements
    )


@lru_cache(1_024)
def _decode_imported(text: str) -> ImportedNodeClass:
    try:
        return msgspec.json.decode(text, type=ImportedNodeClass)
    except msgspec.MsgspecError, RecursionError:
        return ImportedNodeClass(problem=f"the annotation {names.NODE_CLASS} is malformed")
