"""The fields of NodePool, NodeClaim and EC2NodeClass (v1 and v1beta1) that plans read."""

from __future__ import annotations

from datetime import datetime

from msgspec import field

from unmoor.model.core.meta import Condition, Object, Struct
from unmoor.model.core.taint import Taint
from unmoor.model.core.workload import TemplateMeta
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.machine import MachineResources, MachineStatus, TemplateRef
from unmoor.model.karpenter.node_template import (
    AWSNodeTemplateSpec,
    AWSNodeTemplateStatus,
    BlockDeviceMapping,
)
from unmoor.model.kinds import Resource
from unmoor.model.names import AUTO_MODE_GROUP, AWS_GROUP, KARPENTER_GROUP
from unmoor.model.requirement import NodeSelectorRequirement

VERSIONS = ("v1", "v1beta1")


class FlexibleRequirement(NodeSelectorRequirement):
    """A requirement with ``minValues``."""

    min_values: int | None = None


class NodeClaimSpec(Struct):
    """The spec of a NodeClaim or of a NodePool's template. Only v1beta1 has ``kubelet``."""

    taints: tuple[Taint, ...] = ()
    startup_taints: tuple[Taint, ...] = ()
    requirements: tuple[FlexibleRequirement, ...] = ()
    resources: MachineResources = MachineResources()
    kubelet: KubeletConfiguration | None = None
    node_class_ref: TemplateRef = TemplateRef()
    expire_after: str = ""
    termination_grace_period: str = ""


class NodeClaimStatus(MachineStatus):
    """A NodeClaim's status. Its condition types lack the "Machine" prefix of a Machine's."""

    last_pod_event_time: datetime | None = None


class NodeClaim(Object):
    """The successor of Machine."""

    spec: NodeClaimSpec = NodeClaimSpec()
    status: NodeClaimStatus = NodeClaimStatus()


class NodeClaimTemplate(Struct):
    """The template of a NodePool's NodeClaims."""

    metadata: TemplateMeta = TemplateMeta()
    spec: NodeClaimSpec = NodeClaimSpec()


class NodePoolBudget(Struct):
    """Limits how many nodes may be disrupted at once. Validated when it is evaluated."""

    nodes: str | int | None = None
    schedule: str | None = None
    duration: str | None = None
    reasons: tuple[str, ...] | None = None


class NodePoolDisruption(Struct):
    """A NodePool's disruption settings.

    Only v1beta1 has ``expire_after`` here. In v1 it is part of the template.
    """

    consolidation_policy: str = "WhenEmptyOrUnderutilized"
    consolidate_after: str = "0s"
    expire_after: str = "720h"
    budgets: tuple[NodePoolBudget, ...] = (NodePoolBudget("10%"),)


class NodePoolSpec(Struct):
    """The spec of a NodePool; ``replicas`` makes it a static pool."""

    template: NodeClaimTemplate = NodeClaimTemplate()
    disruption: NodePoolDisruption = NodePoolDisruption()
    limits: dict[str, str | int | float] = {}
    weight: int | None = None
    replicas: int | None = None


class NodePool(Object):
    """The successor of Provisioner."""

    spec: NodePoolSpec = NodePoolSpec()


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


NODE_POOLS = Resource("NodePool", "nodepools", KARPENTER_GROUP, "v1", False, NodePool)
NODE_CLAIMS = Resource("NodeClaim", "nodeclaims", KARPENTER_GROUP, "v1", False, NodeClaim)
NODE_CLASSES = Resource("EC2NodeClass", "ec2nodeclasses", AWS_GROUP, "v1", False, EC2NodeClass)
AUTO_MODE_CLASSES = Resource(
    "NodeClass", "nodeclasses", AUTO_MODE_GROUP, "v1", False, AutoModeClass
)
RESOURCES = (NODE_POOLS, NODE_CLAIMS, NODE_CLASSES, AUTO_MODE_CLASSES)
