"""The Provisioner as ``karpenter.sh/v1alpha5`` serves it. The view holds it as a NodePool."""

from datetime import datetime

from msgspec import field

from unmoor.model.core.meta import Object, Struct, TimedCondition
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.machine import TemplateRef
from unmoor.model.requirement import NodeSelectorRequirement


class Limits(Struct):
    """The total capacity that a Provisioner's nodes may have, as unparsed quantities."""

    resources: dict[str, str | int | float] = field(default_factory=dict)


class Consolidation(Struct):
    """Whether a Provisioner's nodes may be consolidated. Unset means no."""

    enabled: bool | None = None


class ProvisionerSpec(Struct):
    """The spec as written, without defaults."""

    annotations: dict[str, str] = field(default_factory=dict)
    labels: dict[str, str] = field(default_factory=dict)
    taints: tuple[Taint, ...] = ()
    startup_taints: tuple[Taint, ...] = ()
    requirements: tuple[NodeSelectorRequirement, ...] = ()
    kubelet_configuration: KubeletConfiguration | None = None
    provider: dict[str, object] | None = None
    provider_ref: TemplateRef | None = None
    ttl_seconds_after_empty: int | None = None
    ttl_seconds_until_expired: int | None = None
    limits: Limits | None = None
    weight: int | None = None
    consolidation: Consolidation | None = None


class ProvisionerStatus(Struct):
    """Total capacity, the creation time of the newest Machine, and conditions."""

    resources: dict[str, str | int | float] = field(default_factory=dict)
    last_scale_time: datetime | None = None
    conditions: tuple[TimedCondition, ...] = ()


class Provisioner(Object):
    """``karpenter.sh/v1alpha5`` Provisioner, cluster-scoped."""

    spec: ProvisionerSpec = ProvisionerSpec()
    status: ProvisionerStatus = ProvisionerStatus()
