"""How the nodes of a pool are built, independent of the API version that described it.

An AWSNodeTemplate with the pool's kubelet configuration converts to a NodeClass. An EC2NodeClass
first becomes an AWSNodeTemplate plus an ``ImportedNodeClass`` with the remaining fields.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any

import msgspec

from unmoor.model import names
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.karpenter import ec2_node_class, v1alpha1
from unmoor.model.karpenter.discovery import Selection, SelectorTerms, get_selectors
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.karpenter.node_template import (
    CUSTOM_AMI_FAMILY,
    DEFAULT_AMI_FAMILY,
    AWSNodeTemplate,
    AWSNodeTemplateSpec,
    BlockDeviceMapping,
    MetadataOptions,
)

WINDOWS_BUILDS = {
    "Windows2019": "10.0.17763",
    "Windows2022": "10.0.20348",
    "Windows2025": "10.0.26100",
}


class ImportedNodeClass(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, rename="camel"
):
    """What a plan's input says about a pool's new nodes, beyond what a node template can hold.

    It is stored as JSON in an annotation of the in-memory Provisioner, so that the controllers also
    see it when the input is replayed in the simulator.
    """

    problem: str = ""
    """Why the node class cannot launch nodes, or "" if it can."""
    is_trusted: bool = False
    """Whether to skip checking that the node template exists and is valid.

    It is set when the template was converted from another kind, or was not read.
    """
    selection: Selection | None = None
    """The subnets and images listed in the input. They are used instead of querying the cloud."""
    instance_store_policy: str = ""
    root_device: str = ""
    disk_bytes: int = 0
    """Ephemeral storage when no block device mapping has a size; 0: the family's default."""
    windows_build: str = ""
    is_auto_mode: bool = False
    has_pod_eni: bool = False
    allocatable: dict[str, dict[str, int]] = {}
    """The allocatable resources that the pool's existing nodes report, by instance type."""
    volume_limits: dict[str, dict[str, int]] = {}
    """The attach limits in the pool's CSINodes, by instance type and driver.

    Nodes launched during a simulated replay report the same limits.
    """
    sizing: str = ""
    """The value of ``NodeClass.sizing`` at the time that ``allocatable`` was read from the
    nodes.
    """


class NodeClass(msgspec.Struct, frozen=True, kw_only=True):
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
    imported: ImportedNodeClass = ImportedNodeClass()

    def __repr__(self) -> str:
        """Show the name only: user data often holds credentials."""
        return f"NodeClass({self.name!r})"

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


def from_template(
    template: AWSNodeTemplate | None, kubelet: KubeletConfiguration | None
) -> NodeClass:
    if template is None:
        return NodeClass(kubelet=kubelet or KubeletConfiguration())
    return from_node_class(v1alpha1.read_node_class(template), kubelet)


def from_node_class(
    node_class: ec2_node_class.NodeClass, kubelet: KubeletConfiguration | None = None
) -> NodeClass:
    """``kubelet`` is the pool's configuration, which API versions before v1 have."""
    spec = node_class.spec
    parsed = (
        ec2_node_class.parse_kubelet(spec)
        if kubelet is None
        else ec2_node_class.ParsedKubelet(kubelet)
    )
    roots = (mapping.device_name for mapping in spec.block_device_mappings if mapping.root_volume)
    return NodeClass(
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
    )


def from_provisioner(provisioner: NodePool, template: AWSNodeTemplate | None) -> NodeClass:
    """Return the NodeClass of a Provisioner and its referenced or inline node template.

    If the AMI family does not imply an operating system, it is taken from the Provisioner's labels
    and requirements.
    """
    node_class = from_template(template, provisioner.kubelet)
    imported = _decode_imported(provisioner.metadata.annotations.get(names.NODE_CLASS, "{}"))
    is_os_unknown = template is None or bool(node_class.launch_template)
    is_os_unknown = is_os_unknown or node_class.ami_family == CUSTOM_AMI_FAMILY
    return msgspec.structs.replace(
        node_class,
        instance_store_policy=imported.instance_store_policy,
        is_windows=_requires_windows(provisioner) if is_os_unknown else node_class.is_windows,
        imported=imported,
    )


def inline_template(provisioner: NodePool) -> AWSNodeTemplate | None:
    """Return ``spec.provider`` as a template named after the pool; None if absent or malformed."""
    if provisioner.inline_provider is None:
        return None
    try:
        spec = msgspec.convert(provisioner.inline_provider, AWSNodeTemplateSpec)
    except msgspec.ValidationError:
        return None
    return AWSNodeTemplate(metadata=ObjectMeta(name=provisioner.name), spec=spec)


def _requires_windows(provisioner: NodePool) -> bool:
    return provisioner.template_labels.get(names.OS) == names.WINDOWS or any(
        (names.normalize_label(req.key), req.operator, req.values)
        == (names.OS, "In", (names.WINDOWS,))
        for req in provisioner.spec.template.spec.requirements
    )


@lru_cache(1_024)
def _decode_imported(text: str) -> ImportedNodeClass:
    try:
        return msgspec.json.decode(text, type=ImportedNodeClass)
    except (msgspec.MsgspecError, RecursionError):
        return ImportedNodeClass(problem=f"the annotation {names.NODE_CLASS} is malformed")
