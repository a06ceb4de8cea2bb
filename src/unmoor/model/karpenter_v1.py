"""The NodeClass of EKS Auto Mode, and the kinds of v1 and v1beta1 that plans read."""

from unmoor.model.core.meta import Condition, Object, Struct
from unmoor.model.kinds import NODE_CLAIMS, NODE_CLASSES, NODE_POOLS, Resource
from unmoor.model.names import AUTO_MODE_GROUP

VERSIONS = ("v1", "v1beta1")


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


AUTO_MODE_CLASSES = Resource(
    "NodeClass", "nodeclasses", AUTO_MODE_GROUP, "v1", False, AutoModeClass
)
RESOURCES = (NODE_POOLS, NODE_CLAIMS, NODE_CLASSES, AUTO_MODE_CLASSES)
