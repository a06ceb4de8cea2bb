"""Per-kind defaults that the server applies on every write.

``kubectl diff`` needs them to avoid false differences, and ``kubectl rollout status`` needs them to
work. They also affect who owns list items after a server-side apply. Existing values are never
replaced, and wrong types are left to validation. Defaulting is off unless
``ServerFeatures.checks_types`` is set.
"""

import base64
from collections.abc import Callable
from functools import partial
from typing import Any

from unmoor.model.core.meta import JSON
from unmoor.model.names import TEMPLATE_GENERATION
from unmoor.sim.apiserver.passive_kinds import RBAC_GROUP
from unmoor.sim.apiserver.service_allocator import NODE_PORT_SERVICE_TYPES

DEFAULT_TERMINATION_GRACE_S = 30
DEFAULT_FILE_MODE = 0o644
_PROBE_DEFAULTS: JSON = {
    "failureThreshold": 3,
    "periodSeconds": 10,
    "successThreshold": 1,
    "timeoutSeconds": 1,
}
POD_TEMPLATE_DEFAULTS: JSON = {
    "restartPolicy": "Always",
    "terminationGracePeriodSeconds": DEFAULT_TERMINATION_GRACE_S,
    "dnsPolicy": "ClusterFirst",
    "securityContext": {},
    "schedulerName": "default-scheduler",
}
_ROLLING_UPDATE_DEFAULTS: dict[str, JSON] = {
    "Deployment": {"maxSurge": "25%", "maxUnavailable": "25%"},
    "StatefulSet": {"partition": 0},
    "DaemonSet": {"maxSurge": 0, "maxUnavailable": 1},
}
_SPEC_DEFAULTS: dict[str, JSON] = {
    "Pod": {**POD_TEMPLATE_DEFAULTS, "enableServiceLinks": True},
    "Deployment": {"progressDeadlineSeconds": 600, "revisionHistoryLimit": 10, "replicas": 1},
    "ReplicaSet": {"replicas": 1},
    "StatefulSet": {
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
        "podManagementPolicy": "OrderedReady",
        "replicas": 1,
        "revisionHistoryLimit": 10,
    },
    "DaemonSet": {"revisionHistoryLimit": 10},
    "Job": {
        "backoffLimit": 6,
        "completionMode": "NonIndexed",
        "manualSelector": False,
        "podReplacementPolicy": "TerminatingOrFailed",
        "suspend": False,
    },
    "PersistentVolume": {"persistentVolumeReclaimPolicy": "Retain", "volumeMode": "Filesystem"},
    "PersistentVolumeClaim": {"volumeMode": "Filesystem"},
}
_TOP_LEVEL_DEFAULTS: dict[str, JSON] = {
    "StorageClass": {"reclaimPolicy": "Delete", "volumeBindingMode": "Immediate"},
    "PriorityClass": {"preemptionPolicy": "PreemptLowerPriority"},
}
_STRATEGY_FIELDS = {
    "Deployment": "strategy",
    "StatefulSet": "updateStrategy",
    "DaemonSet": "updateStrategy",
}
_CONTAINER_DEFAULTS: JSON = {
    "terminationMessagePath": "/dev/termination-log",
    "terminationMessagePolicy": "File",
    "resources": {},
}


_NODE_STATUS_DEFAULTS: JSON = {
    "daemonEndpoints": {"kubeletEndpoint": {"Port": 0}},
    "nodeInfo": dict.fromkeys(
        (
            "architecture",
            "bootID",
            "containerRuntimeVersion",
            "kernelVersion",
            "kubeProxyVersion",
            "kubeletVersion",
            "machineID",
            "operatingSystem",
            "osImage",
            "systemUUID",
        ),
        "",
    ),
}
"""Fields that are always serialized in a node's status, even when empty."""
_TRANSITION_TIME: JSON = {"lastTransitionTime": None}
_PROBE_TIMES: JSON = {"lastProbeTime": None, **_TRANSITION_TIME}
_CONDITION_TIMES: dict[str, JSON] = {
    **dict.fromkeys(("DaemonSet", "Namespace", "ReplicaSet", "StatefulSet"), _TRANSITION_TIME),
    **dict.fromkeys(("Job", "PersistentVolumeClaim", "Pod"), _PROBE_TIMES),
    "Deployment": {"lastUpdateTime": None, **_TRANSITION_TIME},
    "Node": {"lastHeartbeatTime": None, **_TRANSITION_TIME},
}
"""Condition timestamps that are always serialized, even when null."""
_OMIT_IF_ZERO: dict[str, tuple[str, ...]] = {
    "Deployment": (
        "replicas",
        "updatedReplicas",
        "readyReplicas",
        "availableReplicas",
        "unavailableReplicas",
    ),
    "ReplicaSet": ("fullyLabeledReplicas", "readyReplicas", "availableReplicas"),
    "StatefulSet": ("readyReplicas", "currentReplicas", "updatedReplicas"),
    "DaemonSet": ("updatedNumberScheduled", "numberAvailable", "numberUnavailable"),
    "Job": ("active", "succeeded", "failed"),
}
"""Status counters that are omitted when zero."""


def apply_defaults(kind: str, obj: JSON) -> JSON:
    """Return the object with defaults applied; the same object if none was missing."""
    fallback: JSON | None = {} if kind == "Node" else None
    obj = _map_field(obj, "status", lambda value: _default_status(kind, value), fallback)
    if kind == "DaemonSet":
        obj = _map_field(obj, "metadata", _default_template_generation)
    if kind in _TOP_LEVEL_DEFAULTS:
        defaulted: JSON = _set_defaults(obj, _TOP_LEVEL_DEFAULTS[kind])
        return defaulted
    spec = obj.get("spec")
    if not isinstance(spec, dict) or kind not in _SPEC_DEFAULTS:
        return obj
    new = _set_defaults(spec, _SPEC_DEFAULTS[kind])
    if kind == "Pod":
        new = _default_pod_spec(new)
    if kind in _STRATEGY_FIELDS:
        new = _map_field(new, _STRATEGY_FIELDS[kind], lambda v: _default_strategy(kind, v), {})
    new = _map_field(new, "template", _default_template)
    new = _map_field(new, "volumeClaimTemplates", lambda v: _map_items(v, _default_claim_template))
    return obj if new is spec else {**obj, "spec": new}


def _set_defaults(obj: Any, defaults: JSON) -> Any:
    if not isinstance(obj, dict):
        return obj
    missing = {name: value for name, value in defaults.items() if obj.get(name) is None}
    return {**obj, **missing} if missing else obj


def _map_field[T](
    obj: T, name: str, transform: Callable[[Any], Any], fallback: Any = None
) -> T | JSON:
    """Transform one field; return the same object if the value is unchanged."""
    if not isinstance(obj, dict):
        return obj
    old = obj.get(name)
    if old is None:
        old = fallback
        if old is None:
            return obj
    new = transform(old)
    return obj if new is obj.get(name) else {**obj, name: new}


def _map_items(items: Any, transform: Callable[[Any], Any]) -> Any:
    """Transform each item; return the same list if all are unchanged."""
    if not isinstance(items, list):
        return items
    new = [transform(item) for item in items]
    return items if all(a is b for a, b in zip(new, items, strict=True)) else new


# Workloads


def _default_strategy(kind: str, strategy: Any) -> Any:
    strategy = _set_defaults(strategy, {"type": "RollingUpdate"})
    if not isinstance(strategy, dict) or strategy["type"] != "RollingUpdate":
        return strategy
    return _map_field(
        strategy,
        "rollingUpdate",
        lambda value: _set_defaults(value, _ROLLING_UPDATE_DEFAULTS[kind]),
        {},
    )


def _default_template(template: Any) -> Any:
    return _map_field(
        template,
        "spec",
        lambda spec: _default_pod_spec(_set_defaults(spec, POD_TEMPLATE_DEFAULTS)),
        {},
    )


def _default_claim_template(claim: Any) -> Any:
    claim = _set_defaults(claim, {"apiVersion": "v1", "kind": "PersistentVolumeClaim"})
    claim = _map_field(claim, "spec", lambda s: _set_defaults(s, {"volumeMode": "Filesystem"}))
    return _set_defaults(claim, {"status": {"phase": "Pending"}})


def _default_status(kind: str, obj_status: Any) -> Any:
    if kind in _CONDITION_TIMES:
        obj_status = _map_field(
            obj_status,
            "conditions",
            lambda items: _map_items(items, lambda entry: _default_condition(kind, entry)),
        )
    if kind == "Pod":
        return _map_field(
            obj_status,
            "containerStatuses",
            lambda items: _map_items(items, _default_container_status),
        )
    if kind == "Node":
        for name, value in _NODE_STATUS_DEFAULTS.items():
            obj_status = _map_field(obj_status, name, partial(_set_defaults, defaults=value), {})
    names = _OMIT_IF_ZERO.get(kind, ())
    if not isinstance(obj_status, dict) or not any(obj_status.get(name) == 0 for name in names):
        return obj_status
    return {name: entry for name, entry in obj_status.items() if not (entry == 0 and name in names)}


def _default_condition(kind: str, condition: Any) -> Any:
    if not isinstance(condition, dict) or _CONDITION_TIMES[kind].keys() <= condition.keys():
        return condition
    return {**_CONDITION_TIMES[kind], **condition}


def _default_template_generation(metadata: Any) -> Any:
    return _map_field(
        metadata, "annotations", lambda value: _set_defaults(value, {TEMPLATE_GENERATION: "1"}), {}
    )


# Pods


def _default_container_status(container_status: Any) -> Any:
    return _set_defaults(container_status, {"state": {}, "lastState": {}})


def _default_pod_spec(spec: Any) -> Any:
    for name in ("containers", "initContainers"):
        spec = _map_field(spec, name, lambda items: _map_items(items, _default_container))
    return _map_field(spec, "volumes", lambda items: _map_items(items, _default_volume))


def _default_container(container: Any) -> Any:
    container = _set_defaults(container, _CONTAINER_DEFAULTS)
    if isinstance(container, dict) and container.get("imagePullPolicy") is None:
        container = {**container, "imagePullPolicy": default_pull_policy(container.get("image"))}
    container = _map_field(container, "ports", lambda ports: _map_items(ports, _default_port))
    container = _map_field(container, "env", lambda env: _map_items(env, _default_env_var))
    for name in ("livenessProbe", "readinessProbe", "startupProbe"):
        container = _map_field(container, name, _default_probe)
    return container


def default_pull_policy(image: Any) -> str:
    text = image if isinstance(image, str) else ""
    tag = text.rpartition(":")[2]
    return "Always" if tag in {text, "latest"} or "/" in tag else "IfNotPresent"


def _default_port(port: Any) -> Any:
    return _set_defaults(port, {"protocol": "TCP"})


def _default_env_var(env_var: Any) -> Any:
    return _map_field(env_var, "valueFrom", _default_env_source)


def _default_env_source(source: Any) -> Any:
    return _map_field(source, "fieldRef", lambda value: _set_defaults(value, {"apiVersion": "v1"}))


def _default_probe(probe: Any) -> Any:
    probe = _set_defaults(probe, _PROBE_DEFAULTS)
    return _map_field(probe, "httpGet", lambda v: _set_defaults(v, {"scheme": "HTTP", "path": "/"}))


def _default_volume(volume: Any) -> Any:
    for name in ("configMap", "secret", "projected", "downwardAPI"):
        volume = _map_field(
            volume, name, lambda value: _set_defaults(value, {"defaultMode": DEFAULT_FILE_MODE})
        )
    return _map_field(volume, "hostPath", lambda value: _set_defaults(value, {"type": ""}))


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
    """Default the type, and move the write-only ``stringData`` into ``data``."""
    obj = {"type": "Opaque", **obj}
    string_data = obj.pop("stringData", None) or {}
    if string_data:
        encoded = {k: base64.b64encode((v or "").encode()).decode() for k, v in string_data.items()}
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
    return {**rule, "ports": [{"protocol": "TCP", **(p or {})} for p in ports]} if ports else rule


def _default_admission_policy(obj: JSON) -> JSON:
    spec = {"failurePolicy": "Fail", **(obj.get("spec") or {})}
    return _default_admission_match({"status": {}, **obj, "spec": spec}, "matchConstraints")


def _default_admission_match(obj: JSON, field: str = "matchResources") -> JSON:
    spec = obj.get("spec") or {}
    if spec.get(field) is None:
        return obj
    match = _default_match(spec[field], "resourceRules", "excludeResourceRules")
    return {**obj, "spec": {**spec, field: match}}


def _default_match(match: JSON, *rule_fields: str) -> JSON:
    match = {"matchPolicy": "Equivalent", "namespaceSelector": {}, "objectSelector": {}, **match}
    for name in rule_fields:
        if match.get(name):
            match[name] = [{"scope": "*", **(rule or {})} for rule in match[name]]
    return match


def _default_webhooks(obj: JSON) -> JSON:
    webhooks = [_default_webhook(webhook or {}) for webhook in obj.get("webhooks") or ()]
    return {**obj, "webhooks": webhooks} if webhooks else obj


def _default_webhook(webhook: JSON) -> JSON:
    webhook = {"failurePolicy": "Fail", "timeoutSeconds": 10, **_default_match(webhook, "rules")}
    config = webhook.get("clientConfig") or {}
    if config.get("service"):
        webhook["clientConfig"] = {**config, "service": {"port": 443, **config["service"]}}
    return webhook


PASSIVE_DEFAULTERS: dict[str, Callable[[JSON], JSON]] = {
    "Service": _default_service,
    "Secret": _default_secret,
    "LimitRange": _default_limit_range,
    "RoleBinding": _default_role_binding,
    "ClusterRoleBinding": _default_role_binding,
    "NetworkPolicy": _default_network_policy,
    "ValidatingAdmissionPolicy": _default_admission_policy,
    "ValidatingAdmissionPolicyBinding": _default_admission_match,
    "ValidatingWebhookConfiguration": _default_webhooks,
}
"""Defaulting functions for kinds that are only stored, with no controller acting on them. They run
after type checking, so they must handle nulls but not wrong types.
"""
