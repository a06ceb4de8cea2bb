"""Defaults, names and responses of kinds that the simulator only stores."""

import base64
from typing import Any

import pytest

from tests.support.contract.api_backends import ApiEnv
from tests.support.contract.raw_client import RawClient
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.passive_kinds import PASSIVE_KINDS

RBAC = "rbac.authorization.k8s.io"
ALLOCATED = "allocated"
WEB: JSON = {"selector": {"app": "web"}}
SERVICE_DEFAULTS: JSON = {
    "clusterIP": ALLOCATED,
    "clusterIPs": [ALLOCATED],
    "internalTrafficPolicy": "Cluster",
    "ipFamilies": ["IPv4"],
    "ipFamilyPolicy": "SingleStack",
    "sessionAffinity": "None",
    "type": "ClusterIP",
}
HEADLESS: JSON = {**SERVICE_DEFAULTS, "clusterIP": "None", "clusterIPs": ["None"]}
EXTERNAL_DEFAULTS: JSON = {**SERVICE_DEFAULTS, "externalTrafficPolicy": "Cluster"}
PORT: JSON = {"port": 80, "protocol": "TCP", "targetPort": 80}
EMPTY_LB_STATUS: JSON = {"status": {"loadBalancer": {}}}
ROLE: JSON = {"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]}
SUBJECTS: list[JSON] = [
    {"kind": "ServiceAccount", "name": "a", "namespace": "default"},
    {"kind": "User", "name": "alice"},
]
FULL_SUBJECTS = [SUBJECTS[0], {**SUBJECTS[1], "apiGroup": RBAC}]
BACKEND: JSON = {"service": {"name": "web", "port": {"number": 80}}}
LIMIT: JSON = {"type": "Container", "default": {"cpu": "2"}, "max": {"memory": "1Gi"}}
HARD: JSON = {"spec": {"hard": {"pods": "10"}}}
RULE: JSON = {
    "apiGroups": [""],
    "apiVersions": ["v1"],
    "operations": ["CREATE"],
    "resources": ["pods"],
}
MATCH: JSON = {"resourceRules": [RULE]}
FULL_MATCH: JSON = {
    "matchPolicy": "Equivalent",
    "namespaceSelector": {},
    "objectSelector": {},
    "resourceRules": [{**RULE, "scope": "*"}],
}
POLICY: JSON = {"validations": [{"expression": "true"}]}
BINDING: JSON = {"policyName": "absent", "validationActions": ["Warn"]}

WIDGETS: JSON = {
    "operations": ["CREATE"],
    "apiGroups": ["example.com"],
    "apiVersions": ["v1"],
    "resources": ["widgets"],
}
WEBHOOK: JSON = {
    "name": "widgets.example.com",
    "admissionReviewVersions": ["v1"],
    "sideEffects": "None",
    "clientConfig": {"service": {"namespace": "default", "name": "widgets"}},
    "rules": [WIDGETS],
}
WEBHOOK_DEFAULTS: JSON = {
    "clientConfig": {"service": {"namespace": "default", "name": "widgets", "port": 443}},
    "rules": [WIDGETS | {"scope": "*"}],
    "failurePolicy": "Fail",
    "matchPolicy": "Equivalent",
    "namespaceSelector": {},
    "objectSelector": {},
    "timeoutSeconds": 10,
}
CASES: dict[str, tuple[str, JSON, JSON]] = {
    "service": (
        "Service",
        {"spec": {**WEB, "ports": [{"port": 80, "targetPort": "http"}]}},
        {
            "spec": {**SERVICE_DEFAULTS, **WEB, "ports": [{**PORT, "targetPort": "http"}]},
            **EMPTY_LB_STATUS,
        },
    ),
    "headless service": (
        "Service",
        {"spec": {**WEB, "clusterIP": "None", "ports": [{"port": 80}]}},
        {"spec": {**HEADLESS, **WEB, "ports": [PORT]}, **EMPTY_LB_STATUS},
    ),
    "headless service without selector": (
        "Service",
        {"spec": {"clusterIP": "None", "ports": [{"port": 80}]}},
        {
            "spec": {
                **HEADLESS,
                "ipFamilies": ["IPv4", "IPv6"],
                "ipFamilyPolicy": "RequireDualStack",
                "ports": [PORT],
            },
            **EMPTY_LB_STATUS,
        },
    ),
    "node port": (
        "Service",
        {"spec": {"type": "NodePort", "ports": [{"port": 80}]}},
        {
            "spec": {
                **EXTERNAL_DEFAULTS,
                "type": "NodePort",
                "ports": [{**PORT, "nodePort": ALLOCATED}],
            },
            **EMPTY_LB_STATUS,
        },
    ),
    "load balancer": (
        "Service",
        {"spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}},
        {
            "spec": {
                **EXTERNAL_DEFAULTS,
                "type": "LoadBalancer",
                "allocateLoadBalancerNodePorts": True,
                "ports": [{**PORT, "nodePort": ALLOCATED}],
            },
            **EMPTY_LB_STATUS,
        },
    ),
    "external name": (
        "Service",
        {"spec": {"type": "ExternalName", "externalName": "example.com"}},
        {
            "spec": {
                "type": "ExternalName",
                "externalName": "example.com",
                "sessionAffinity": "None",
            },
            **EMPTY_LB_STATUS,
        },
    ),
    "sticky service": (
        "Service",
        {"spec": {"sessionAffinity": "ClientIP", "ports": [{"port": 80}]}},
        {
            "spec": {
                **SERVICE_DEFAULTS,
                "sessionAffinity": "ClientIP",
                "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 10800}},
                "ports": [PORT],
            },
            **EMPTY_LB_STATUS,
        },
    ),
    "secret": (
        "Secret",
        {"stringData": {"a": "b"}, "data": {"c": "ZA=="}},
        {"data": {"a": "Yg==", "c": "ZA=="}, "type": "Opaque"},
    ),
    "typed secret": (
        "Secret",
        {"type": "a.b/c", "stringData": {"c": "x"}, "data": {"c": "ZA=="}},
        {"type": "a.b/c", "data": {"c": base64.b64encode(b"x").decode()}},
    ),
    "service account": (
        "ServiceAccount",
        {"imagePullSecrets": [{"name": "a"}]},
        {"imagePullSecrets": [{"name": "a"}]},
    ),
    "quota": ("ResourceQuota", HARD, {**HARD, "status": {}}),
    "limits": (
        "LimitRange",
        {"spec": {"limits": [{**LIMIT, "min": {"memory": "1Mi", "cpu": "1"}}, {"type": "Pod"}]}},
        {
            "spec": {
                "limits": [
                    {
                        "type": "Container",
                        "default": {"cpu": "2", "memory": "1Gi"},
                        "defaultRequest": {"cpu": "2", "memory": "1Gi"},
                        "max": {"memory": "1Gi"},
                        "min": {"memory": "1Mi", "cpu": "1"},
                    },
                    {"type": "Pod"},
                ]
            }
        },
    ),
    "role": ("Role", ROLE, ROLE),
    "cluster role": ("ClusterRole", ROLE, ROLE),
    "binding": (
        "RoleBinding",
        {"roleRef": {"kind": "Role", "name": "a", "apiGroup": RBAC}, "subjects": SUBJECTS},
        {"roleRef": {"kind": "Role", "name": "a", "apiGroup": RBAC}, "subjects": FULL_SUBJECTS},
    ),
    "cluster binding": (
        "ClusterRoleBinding",
        {"roleRef": {"kind": "ClusterRole", "name": "a", "apiGroup": ""}, "subjects": SUBJECTS},
        {
            "roleRef": {"kind": "ClusterRole", "name": "a", "apiGroup": RBAC},
            "subjects": FULL_SUBJECTS,
        },
    ),
    "ingress": (
        "Ingress",
        {"spec": {"defaultBackend": BACKEND}},
        {"spec": {"defaultBackend": BACKEND}, **EMPTY_LB_STATUS},
    ),
    "ingress class": (
        "IngressClass",
        {"spec": {"controller": "example.com/a"}},
        {"spec": {"controller": "example.com/a"}},
    ),
    "network policy": (
        "NetworkPolicy",
        {"spec": {"podSelector": {}}},
        {"spec": {"podSelector": {}, "policyTypes": ["Ingress"]}},
    ),
    "egress network policy": (
        "NetworkPolicy",
        {"spec": {"podSelector": {}, "egress": [{"ports": [{"port": 53}]}]}},
        {
            "spec": {
                "podSelector": {},
                "policyTypes": ["Ingress", "Egress"],
                "egress": [{"ports": [{"port": 53, "protocol": "TCP"}]}],
            }
        },
    ),
    "runtime class": (
        "RuntimeClass",
        {"handler": "kata", "overhead": {"podFixed": {"cpu": "100m"}}},
        {"handler": "kata", "overhead": {"podFixed": {"cpu": "100m"}}},
    ),
    "admission policy": (
        "ValidatingAdmissionPolicy",
        {"spec": {**POLICY, "matchConstraints": MATCH}},
        {"spec": {**POLICY, "failurePolicy": "Fail", "matchConstraints": FULL_MATCH}, "status": {}},
    ),
    "admission policy binding": (
        "ValidatingAdmissionPolicyBinding",
        {"spec": {**BINDING, "matchResources": MATCH}},
        {"spec": {**BINDING, "matchResources": FULL_MATCH}},
    ),
    "webhook configuration": (
        "ValidatingWebhookConfiguration",
        {"webhooks": [WEBHOOK]},
        {"webhooks": [WEBHOOK | WEBHOOK_DEFAULTS]},
    ),
}
"""Case name to kind, request body and expected stored body."""
WITH_GENERATION = {
    "Ingress",
    "IngressClass",
    "NetworkPolicy",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionPolicyBinding",
    "ValidatingWebhookConfiguration",
}
RETURNED_ON_DELETE = {"Service", "ServiceAccount", "ResourceQuota"}


@pytest.fixture
def client(env: ApiEnv) -> RawClient:
    return RawClient.from_env(env)


def normalize(obj: JSON) -> JSON:
    """Drop metadata and mask allocated addresses and ports."""
    return {
        name: _mask_allocated(item)
        for name, item in obj.items()
        if name not in {"apiVersion", "kind", "metadata"}
    }


def _mask_allocated(value: Any, name: str = "") -> Any:
    if isinstance(value, dict):
        return {key: _mask_allocated(item, key) for key, item in value.items()}
    if isinstance(value, list):
        return [_mask_allocated(item, name) for item in value]
    return (
        ALLOCATED if name in {"clusterIP", "clusterIPs", "nodePort"} and value != "None" else value
    )


@pytest.mark.parametrize("case", CASES)
async def test_defaults_and_delete_response(case: str, env: ApiEnv, client: RawClient) -> None:
    kind, sent, expected = CASES[case]
    resource = PASSIVE_KINDS[kind]
    ref = env.ref(resource, env.name("one"))
    created = await client.create(
        resource, {"metadata": {"name": ref.name}, **sent}, namespace=ref.namespace
    )
    fetched = await client.get(ref)
    deleted = await client.delete(ref)

    assert created.code == 201, created
    assert normalize(created.body) == expected
    assert normalize(fetched.body) == expected
    assert fetched.body["metadata"].get("generation") == (1 if kind in WITH_GENERATION else None)
    assert deleted.body["kind"] == (kind if kind in RETURNED_ON_DELETE else "Status")
    assert (await client.get(ref)).code == 404


def service(*ports: JSON, **spec: Any) -> JSON:
    return {"metadata": {"name": "web"}, "spec": {"ports": list(ports), **spec}}


async def test_service_keeps_cluster_ip_and_node_ports(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(PASSIVE_KINDS["Service"], "web")
    body = service({"port": 80}, type="NodePort")
    created = (await client.create(PASSIVE_KINDS["Service"], body, namespace=ref.namespace)).body[
        "spec"
    ]
    replaced = (await client.replace(ref, body)).body["spec"]
    as_cluster_ip = (await client.patch(ref, {"spec": {"type": "ClusterIP"}})).body["spec"]
    as_node_port = (await client.patch(ref, {"spec": {"type": "NodePort"}})).body["spec"]

    assert replaced == created
    assert as_cluster_ip["clusterIP"] == created["clusterIP"]
    assert "nodePort" not in as_cluster_ip["ports"][0]
    assert 30_000 <= as_node_port["ports"][0]["nodePort"] < 32_768


async def test_each_service_port_gets_distinct_node_port(env: ApiEnv, client: RawClient) -> None:
    body = service({"name": "a", "port": 80}, {"name": "b", "port": 81}, type="NodePort")
    created = await client.create(PASSIVE_KINDS["Service"], body, namespace=env.namespace)

    assert len({item["nodePort"] for item in created.body["spec"]["ports"]}) == 2


async def test_service_keeps_client_chosen_cluster_ip(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(PASSIVE_KINDS["Service"], "web")
    body = service({"port": 80})
    allocated = (await client.create(PASSIVE_KINDS["Service"], body, namespace=ref.namespace)).body[
        "spec"
    ]
    await client.delete(ref)
    chosen = service({"port": 80}, clusterIP=allocated["clusterIP"])
    await client.create(PASSIVE_KINDS["Service"], chosen, namespace=ref.namespace)
    updated = (await client.replace(ref, body)).body["spec"]

    assert updated["clusterIP"] == allocated["clusterIP"]


async def test_service_ports_merge_by_port_number(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(PASSIVE_KINDS["Service"], "web")
    body = service({"name": "a", "port": 80})
    await client.create(PASSIVE_KINDS["Service"], body, namespace=ref.namespace)
    patch = {"spec": {"ports": [{"name": "b", "port": 81}]}}
    fetched = await client.patch(ref, patch, patch_type="strategic")

    assert sorted(item["port"] for item in fetched.body["spec"]["ports"]) == [80, 81]


@pytest.mark.parametrize(
    ("kind", "name", "is_valid"),
    [
        ("ClusterRole", "system:{}", True),
        ("Role", "Upper:{}", True),
        ("ClusterRole", "half%{}", False),
        ("Secret", "system:{}", False),
        ("NetworkPolicy", "Upper{}", False),
    ],
)
async def test_name_validation(
    kind: str, name: str, is_valid, env: ApiEnv, client: RawClient
) -> None:
    ref = env.ref(PASSIVE_KINDS[kind], name.format(env.suffix))
    body = {"metadata": {"name": ref.name}, **ROLE}
    if kind == "NetworkPolicy":
        body = {"metadata": {"name": ref.name}, "spec": {"podSelector": {}}}
    created = await client.create(PASSIVE_KINDS[kind], body, namespace=ref.namespace, dryRun="All")

    assert created.code == (201 if is_valid else 422), created.message


@pytest.mark.parametrize("kind", PASSIVE_KINDS)
async def test_put_creates_only_create_on_update_kinds(
    kind: str, env: ApiEnv, client: RawClient
) -> None:
    sent = next(body for case_kind, body, _ in CASES.values() if case_kind == kind)
    ref = env.ref(PASSIVE_KINDS[kind], env.name("put"))
    created = await client.replace(ref, {"metadata": {"name": ref.name}, **sent}, dryRun="All")

    creates_on_update = (
        kind in {"Service", "LimitRange", "RuntimeClass"} or PASSIVE_KINDS[kind].group == RBAC
    )
    assert created.code in ({200, 201} if creates_on_update else {404}), created
