"""The fields of the node classes of v1 and v1beta1 that plans read."""

from __future__ import annotations

from msgspec import field

from unmoor.model.core.meta import Condition, Object, Struct
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.node_template import (
    AWSNodeTemplateSpec,
    AWSNodeTemplateStatus,
    BlockDeviceMapping,
)
from unmoor.model.kinds import NODE_CLAIMS, NODE_POOLS, Resource
from unmoor.model.names import AUTO_MODE_GROUP, AWS_GROUP

VERSIONS = ("v1", "v1beta1")


class SelectorTerm(Struct):
    """One of a selector's alternative terms. ``alias`` names an image as ``family@version``."""

    tags: dict[str, str] = field(default_factory=dict)
    id: str = ""
    name: str = ""
    alias: str = ""


class RootedMapping(BlockDeviceMapping):
    """A block device mapping. ``root_volume`` marks the volume with the kubelet's directory."""

    root_volume: bool | None = None


class NodeClassStatus(AWSNodeTemplateStatus):
    """An AWSNodeTemplate's status, with conditions."""

    conditions: tuple[Condition, ...] = ()


class EC2NodeClassSpec(AWSNodeTemplateSpec):
    """An AWSNodeTemplate's fields, with lists of selector terms in place of selector maps."""

    subnet_selector_terms: tuple[SelectorTerm, ...] = ()
    security_group_selector_terms: tuple[SelectorTerm, ...] = ()
    ami_selector_terms: tuple[SelectorTerm, ...] = ()
    kubelet: KubeletConfiguration | None = None
    block_device_mappings: tuple[RootedMapping, ...] = ()
    instance_store_policy: str = ""

    @property
    def alias(self) -> str:
        """The ``family@version`` of its image, "" when other terms select it."""
        return next((term.alias for term in self.ami_selector_terms if term.alias), "")

    @property
    def family(self) -> str:
        return (self.ami_family or self.alias.partition("@")[0]).lower()


class EC2NodeClass(Object):
    """The successor of AWSNodeTemplate."""

    spec: EC2NodeClassSpec = EC2NodeClassSpec()
    status: NodeClassStatus = NodeClassStatus()


class EphemeralStorage(Struct):
    """The data volume of an EKS Auto Mode node."""

    size: str | int | float | None = None


class AutoModeClassSpec(Struct):
    """The fields that change a node's resources."""

    ephemeral_storage: EphemeralStorage = EphemeralStorage()


class AutoModeClassStatus(Struct):
    """The conditions of an EKS Auto Mode NodeClass."""

    conditions: tuple[Condition, ...] = ()


class AutoModeClass(Object):
    """The NodeClass of EKS Auto Mode."""

    spec: AutoModeClassSpec = AutoModeClassSpec()
    status: AutoModeClassStatus = AutoModeClassStatus()


NODE_CLASSES = Resource("EC2NodeClass", "ec2nodeclasses", AWS_GROUP, "v1", False, EC2NodeClass)
AUTO_MODE_CLASSES = Resource(
    "NodeClass", "nodeclasses", AUTO_MODE_GROUP, "v1", False, AutoModeClass
)
RESOURCES = (NODE_POOLS, NODE_CLAIMS, NODE_CLASSES, AUTO_MODE_CLASSES)
