"""The CapacityBuffer type, which asks for spare room in the shape of some pods."""

from unmoor.model.core import workload
from unmoor.model.core.meta import Condition, Object, Struct

ACTIVE_CAPACITY = "buffer.x-k8s.io/active-capacity"
"""The strategy that keeps room on running nodes. Karpenter supports no other."""
READY_FOR_PROVISIONING = "ReadyForProvisioning"


class PodTemplate(Object):
    """API reference: v1.PodTemplate."""

    template: workload.PodTemplate = workload.PodTemplate()


class PodTemplateRef(Struct):
    """A PodTemplate in the buffer's namespace."""

    name: str = ""


class ScalableRef(Struct):
    """A workload in the buffer's namespace."""

    api_group: str = ""
    kind: str = ""
    name: str = ""


class CapacityBufferSpec(Struct):
    """``percentage`` is of the workload's replicas, and ``limits`` caps the total requests."""

    provisioning_strategy: str = ""
    pod_template_ref: PodTemplateRef | None = None
    scalable_ref: ScalableRef | None = None
    replicas: int | None = None
    percentage: int | None = None
    limits: dict[str, str | int | float] = {}


class CapacityBufferStatus(Struct):
    """``replicas`` is the number of pods that the autoscaler computed from the spec."""

    replicas: int | None = None
    conditions: tuple[Condition, ...] = ()


class CapacityBuffer(Object):
    """A CapacityBuffer of ``autoscaling.x-k8s.io``. Its versions have the same fields."""

    spec: CapacityBufferSpec = CapacityBufferSpec()
    status: CapacityBufferStatus = CapacityBufferStatus()
