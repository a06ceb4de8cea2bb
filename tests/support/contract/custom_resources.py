"""CRDs and custom resources for the contract tests."""

import itertools
from typing import Any

from tests.support.contract.api_backends import ApiEnv
from tests.support.contract.raw_client import CRDS, DYNAMIC_KINDS, RawClient, RawResponse
from tests.support.real_time import wait_until
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import Resource

GROUP = "contract.example.com"
SPEC: JSON = {
    "type": "object",
    "properties": {
        "size": {"type": "integer", "default": 3, "minimum": 1, "maximum": 9},
        "color": {"type": "string", "enum": ["red", "blue"], "default": "red"},
        "word": {"type": "string", "pattern": "^[a-z]+$", "minLength": 2, "maxLength": 5},
        "tags": {
            "type": "array",
            "minItems": 1,
            "maxItems": 2,
            "items": {"type": "string"},
            "x-kubernetes-list-type": "set",
        },
        "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
        "replicas": {"type": "integer"},
        "when": {"type": "string", "format": "date-time"},
        "half": {"type": "number", "minimum": 0, "exclusiveMinimum": True, "multipleOf": 0.5},
        "maybe": {"type": "string", "nullable": True},
        "counts": {
            "type": "object",
            "maxProperties": 1,
            "additionalProperties": {"type": "integer"},
        },
        "either": {
            "type": "object",
            "properties": {"a": {"type": "string"}, "b": {"type": "string"}},
            "oneOf": [{"required": ["a"]}, {"required": ["b"]}],
        },
        "nest": {
            "type": "object",
            "default": {},
            "properties": {"deep": {"type": "string", "default": "x"}},
        },
        "parts": {
            "type": "array",
            "x-kubernetes-list-type": "map",
            "x-kubernetes-list-map-keys": ["name"],
            "items": {
                "type": "object",
                "required": ["name"],
                "properties": {"name": {"type": "string"}, "value": {"type": "string"}},
            },
        },
    },
}
STATUS: JSON = {
    "type": "object",
    "properties": {"replicas": {"type": "integer"}, "selector": {"type": "string"}},
}
SUBRESOURCES: JSON = {
    "status": {},
    "scale": {
        "specReplicasPath": ".spec.replicas",
        "statusReplicasPath": ".status.replicas",
        "labelSelectorPath": ".status.selector",
    },
}
DEFAULTED_SPEC = {"color": "red", "nest": {"deep": "x"}, "size": 3}


def build_crd(kind: str, plural: str, **version: Any) -> JSON:
    schema = {"type": "object", "properties": {"spec": SPEC, "status": STATUS}}
    version_spec: JSON = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": schema},
        "subresources": SUBRESOURCES,
        **version,
    }
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{GROUP}"},
        "spec": {
            "group": GROUP,
            "scope": "Namespaced",
            "names": {"plural": plural, "kind": kind},
            "versions": [version_spec],
        },
    }


class CustomKind:
    """One custom kind, used in the test's namespace."""

    def __init__(self, env: ApiEnv, kind: str, plural: str) -> None:
        self.client = RawClient.from_env(env)
        self.namespace = env.namespace
        self.resource: Resource[Any] = Resource(kind, plural, GROUP, "v1", True, dict[str, Any])
        self.crd_ref = CRDS.ref(f"{plural}.{GROUP}")
        DYNAMIC_KINDS[kind] = self.resource

    def crd(self, **version: Any) -> JSON:
        return build_crd(self.resource.kind, self.resource.plural, **version)

    async def install(self, **version: Any) -> RawResponse:
        response = await self.client.create(CRDS, self.crd(**version))
        assert response.code in {201, 409}, response.message
        await wait_until("the kind is served", lambda: self.client.is_served(self.resource))
        return response

    async def wait_until_rejected(self, spec: JSON) -> None:
        """Wait until a CRD change takes effect and this spec is rejected."""

        numbers = itertools.count()

        async def is_rejected() -> bool:
            return (await self.create(f"probe-{next(numbers)}", spec)).code == 422

        await wait_until("a rejection", is_rejected)

    def ref(self, name: str) -> Ref:
        return self.resource.ref(name, self.namespace)

    async def create(self, name: str, spec: JSON | None = None, **parts: Any) -> RawResponse:
        type_meta = {"apiVersion": self.resource.api_version, "kind": self.resource.kind}
        body = {**type_meta, "metadata": {"name": name, **parts.pop("metadata", {})}, **parts}
        if spec is not None:
            body["spec"] = spec
        return await self.client.create(self.resource, body, namespace=self.namespace)


def unique_kind(env: ApiEnv, stem: str) -> CustomKind:
    """Return a kind that no other test uses."""
    plural = f"{stem}{env.suffix}s"
    return CustomKind(env, plural[:-1].capitalize(), plural)
