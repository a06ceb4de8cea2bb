"""How each Provisioner and AWSNodeTemplate field causes drift.

Static: NodeClaims drift when the field changes, never because a node or instance was edited.
Dynamic: the field allows several values, and a NodeClaim drifts when its own is no longer one.
Behavioural: the field configures the controller and never causes drift.
"""

from enum import StrEnum

import msgspec

from unmoor.model.karpenter.api import KarpenterApi

PROVISIONER = "Provisioner"
NODE_TEMPLATE = "AWSNodeTemplate"


class DriftClass(StrEnum):
    """How a field drifts."""

    STATIC = "static"
    DYNAMIC = "dynamic"
    BEHAVIOURAL = "behavioural"


class DriftField(msgspec.Struct, frozen=True):
    """A field below ``spec``."""

    kind: str
    name: str
    drift_class: DriftClass


class DriftReason(StrEnum):
    """Why a NodeClaim has drifted, using Karpenter's reasons, in order of precedence."""

    NODE_POOL = "ProvisionerDrifted"
    REQUIREMENTS = "RequirementsDrifted"
    IMAGE = "AMIDrift"
    SECURITY_GROUPS = "SecurityGroupDrift"
    SUBNET = "SubnetDrift"
    NODE_CLASS = "NodeTemplateDrift"

    def for_api(self, api: KarpenterApi) -> str:
        return _V1_REASONS.get(self, self) if api is KarpenterApi.V1 else self

    @classmethod
    def normalize(cls, reason: str) -> str:
        """Return a reason of either API version as this class spells it."""
        return next((old for old, new in _V1_REASONS.items() if new == reason), reason)


_V1_REASONS: dict[str, str] = {
    DriftReason.NODE_POOL: "NodePoolDrifted",
    DriftReason.NODE_CLASS: "NodeClassDrift",
}


_S, _D, _B = DriftClass.STATIC, DriftClass.DYNAMIC, DriftClass.BEHAVIOURAL

FIELDS: tuple[DriftField, ...] = (
    DriftField(PROVISIONER, "annotations", _S),
    DriftField(PROVISIONER, "labels", _S),
    DriftField(PROVISIONER, "taints", _S),
    DriftField(PROVISIONER, "startupTaints", _S),
    DriftField(PROVISIONER, "kubeletConfiguration", _S),
    DriftField(PROVISIONER, "requirements", _D),
    DriftField(PROVISIONER, "weight", _B),
    DriftField(PROVISIONER, "limits", _B),
    DriftField(PROVISIONER, "consolidation", _B),
    DriftField(PROVISIONER, "ttlSecondsUntilExpired", _B),
    DriftField(PROVISIONER, "ttlSecondsAfterEmpty", _B),
    DriftField(PROVISIONER, "provider", _B),
    DriftField(PROVISIONER, "providerRef", _B),
    DriftField(NODE_TEMPLATE, "subnetSelector", _D),
    DriftField(NODE_TEMPLATE, "securityGroupSelector", _D),
    DriftField(NODE_TEMPLATE, "amiSelector", _D),
    DriftField(NODE_TEMPLATE, "amiFamily", _S),
    DriftField(NODE_TEMPLATE, "instanceProfile", _S),
    DriftField(NODE_TEMPLATE, "userData", _S),
    DriftField(NODE_TEMPLATE, "context", _S),
    DriftField(NODE_TEMPLATE, "tags", _S),
    DriftField(NODE_TEMPLATE, "metadataOptions", _S),
    DriftField(NODE_TEMPLATE, "blockDeviceMappings", _S),
    DriftField(NODE_TEMPLATE, "detailedMonitoring", _S),
    DriftField(NODE_TEMPLATE, "launchTemplate", _B),
)
"""Every field of the two objects."""
