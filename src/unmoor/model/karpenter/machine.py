"""The Machine as ``karpenter.sh/v1alpha5`` serves it. The view holds it as a NodeClaim."""

from msgspec import field

from unmoor.model.core.meta import Object, Struct, TimedCondition
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.node_claim import NodeClaimResources
from unmoor.model.requirement import NodeSelectorRequirement


class TemplateRef(Struct):
    """A reference to the provider's node template."""

    name: str = ""
    api_version: str = ""
    kind: str = ""


class MachineSpec(Struct):
    """The requested properties of a Machine."""

    taints: tuple[Taint, ...] = ()
    startup_taints: tuple[Taint, ...] = ()
    requirements: tuple[NodeSelectorRequirement, ...] = ()
    resources: NodeClaimResources = NodeClaimResources()
    kubelet: KubeletConfiguration | None = None
    machine_template_ref: TemplateRef | None = None


class MachineStatus(Struct):
    """The observed state of a Machine. Quantities are not parsed."""

    node_name: str = ""
    provider_id: str = field(default="", name="providerID")
    capacity: dict[str, str | int | float] = field(default_factory=dict)
    allocatable: dict[str, str | int | float] = field(default_factory=dict)
    conditions: tuple[TimedCondition, ...] = ()


class Machine(Object):
    """``karpenter.sh/v1alpha5`` Machine, cluster-scoped."""

    spec: MachineSpec = MachineSpec()
    status: MachineStatus = MachineStatus()
