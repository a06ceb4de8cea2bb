"""Passive kinds: those that the server only stores, and that no simulated controller acts on.

They have discovery, schemas, defaults and all verbs, so that users' manifests apply unchanged. A
Service has no endpoints, a Role grants nothing, and admission policies are not enforced. Of a
ResourceQuota, ``pod_admission`` enforces the number of pods.
"""

from typing import Any

from unmoor.model.core.meta import JSON
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.kinds import OPTIONAL_KINDS, Resource, for_api

RBAC_GROUP = "rbac.authorization.k8s.io"
_NETWORKING_GROUP = "networking.k8s.io"
_ADMISSION_GROUP = "admissionregistration.k8s.io"
_KINDS = (
    ("Service", "services", "", True),
    ("Secret", "secrets", "", True),
    ("ServiceAccount", "serviceaccounts", "", True),
    ("ResourceQuota", "resourcequotas", "", True),
    ("LimitRange", "limitranges", "", True),
    ("Role", "roles", RBAC_GROUP, True),
    ("RoleBinding", "rolebindings", RBAC_GROUP, True),
    ("ClusterRole", "clusterroles", RBAC_GROUP, False),
    ("ClusterRoleBinding", "clusterrolebindings", RBAC_GROUP, False),
    ("Ingress", "ingresses", _NETWORKING_GROUP, True),
    ("IngressClass", "ingressclasses", _NETWORKING_GROUP, False),
    ("NetworkPolicy", "networkpolicies", _NETWORKING_GROUP, True),
    ("RuntimeClass", "runtimeclasses", "node.k8s.io", False),
    ("ValidatingAdmissionPolicy", "validatingadmissionpolicies", _ADMISSION_GROUP, False),
    (
        "ValidatingAdmissionPolicyBinding",
        "validatingadmissionpolicybindings",
        _ADMISSION_GROUP,
        False,
    ),
    ("ValidatingWebhookConfiguration", "validatingwebhookconfigurations", _ADMISSION_GROUP, False),
)

PASSIVE_KINDS: dict[str, Resource[JSON]] = {
    kind: Resource(kind, plural, group, "v1", is_namespaced, dict[str, Any])
    for kind, plural, group, is_namespaced in _KINDS
}
"""The kinds that are only stored, by kind name. No two API groups here use the same name."""

SERVED_KINDS: dict[str, Resource[Any]] = {
    kind: resource
    for kind, resource in (for_api(KarpenterApi.V1ALPHA5) | PASSIVE_KINDS).items()
    if kind not in OPTIONAL_KINDS
}
"""All kinds served at startup, except CustomResourceDefinition."""
