"""Defaults for passive kinds."""

from __future__ import annotations

import base64
from collections.abc import Callable
from typing import Any

from unmoor.model.base import JSON
from unmoor.sim.apiserver.services import NODE_PORT_SERVICE_TYPES
from unmoor.sim.stored import RBAC_GROUP

_CLIENT_IP_AFFINITY_S = 10_800


def _default_service(obj: JSON) -> JSON:
    spec: JSON = {"type": "ClusterIP", "sessionAffinity": "None", **(obj.get("spec") or {})}
    if spec["sessionAffinity"] == "ClientIP":
        spec.setdefault(
            "sessionAffinityConfig", {"clientIP": {"timeoutSeconds": _CLIENT_IP_AFFINITY_S}}
        )
    if spec.get("ports"):
        spec["ports"] = [_default_service_port(port or {}) for port in spec["ports"]]
    if spec["type"] in NODE_PORT_SERVICE_TYPES or spec.get("externalIPs"):
        spec.setdefault("externalTrafficPolicy", "Cluster")
    if spec["type"] == "LoadBalancer":
        spec.setdefault("allocateLoadBalancerNodePorts", True)
    if spec["type"] != "ExternalName":
        spec.setdefault("internalTrafficPolicy", "Cluster")
    return {**obj, "spec": spec}


def _default_service_port(port: JSON) -> JSON:
    defaulted = {"protocol": "TCP", **port}
    if not defaulted.get("targetPort"):
        defaulted["targetPort"] = port.get("port", 0)
    return defaulted


def _default_secret(obj: JSON) -> JSON:
    """Merge ``stringData`` into ``data``; it is write-only."""
    obj = {"type": "Opaque", **obj}
    string_data = obj.pop("stringData", None) or {}
    if string_data:
        encoded = {
            name: base64.b64encode((text or "").encode()).decode()
            for name, text in string_data.items()
        }
        obj["data"] = {**(obj.get("data") or {}), **encoded}
    return obj


def _default_limit_range(obj: JSON) -> JSON:
    spec = obj.get("spec") or {}
    limits = [_default_limit(limit or {}) for limit in spec.get("limits") or ()]
    return {**obj, "spec": {**spec, "limits": limits}}


def _default_limit(limit: JSON) -> JSON:
    """Derive a Container limit's ``default`` and ``defaultRequest`` from max and min."""
    if limit.get("type") != "Container":
        return limit
    default = {**(limit.get("max") or {}), **(limit.get("default") or {})}
    request = {**(limit.get("min") or {}), **default, **(limit.get("defaultRequest") or {})}
    defaults = {"default": default, "defaultRequest": request}
    return {**limit, **{name: amounts for name, amounts in defaults.items() if amounts}}


def _default_role_binding(obj: JSON) -> JSON:
    obj = dict(obj)
    if obj.get("roleRef"):
        obj["roleRef"] = _default_rbac_group(obj["roleRef"])
    if obj.get("subjects"):
        obj["subjects"] = [
            _default_rbac_group(subject)
            if subject and subject.get("kind") in {"User", "Group"}
            else subject
            for subject in obj["subjects"]
        ]
    return obj


def _default_rbac_group(reference: JSON) -> JSON:
    return reference if reference.get("apiGroup") else {**reference, "apiGroup": RBAC_GROUP}


def _default_network_policy(obj: JSON) -> JSON:
    spec = dict(obj.get("spec") or {})
    if not spec.get("policyTypes"):
        spec["policyTypes"] = ["Ingress", *(["Egress"] if spec.get("egress") else [])]
    for name in ("ingress", "egress"):
        if spec.get(name):
            spec[name] = [_default_policy_rule(rule or {}) for rule in spec[name]]
    return {**obj, "spec": spec}


def _default_policy_rule(rule: JSON) -> JSON:
    ports: list[Any] = rule.get("ports") or []
    return (
        {**rule, "ports": [{"protocol": "TCP", **(port or {})} for port in ports]}
        if ports
        else rule
    )


PASSIVE_DEFAULTERS: dict[str, Callable[[JSON], JSON]] = {
    "Service": _default_service,
    "Secret": _default_secret,
    "LimitRange": _default_limit_range,
    "RoleBinding": _default_role_binding,
    "ClusterRoleBinding": _default_role_binding,
    "NetworkPolicy": _default_network_policy,
}
"""Defaulters for passive kinds. They run after type checking, so only nulls need care."""
