"""A raw API client for what the ``Api`` port hides: managers, options and warnings.

The in-process backend is called as the HTTP handlers would call it; others are called over HTTP.
"""

import json
from typing import Any, NamedTuple, Self

from tests.support.contract.api_backends import TIMEOUT_S, ApiEnv
from unmoor.kube.client import KubeApi
from unmoor.kube.request import PATCH_TYPES, ApiRequest
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import DEPLOYMENTS, Resource
from unmoor.runtime.ports import Api, ApiError, DeleteOptions, PatchType
from unmoor.sim.apiserver import ApiServer, RequestOptions
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.apiserver.managed_fields import type_errors
from unmoor.sim.apiserver.passive_kinds import SERVED_KINDS

CRDS: Resource[JSON] = Resource(
    "CustomResourceDefinition",
    "customresourcedefinitions",
    "apiextensions.k8s.io",
    "v1",
    False,
    dict[str, Any],
)


class RawResponse(NamedTuple):
    """A response of any status."""

    code: int
    body: JSON
    warnings: tuple[str, ...] = ()

    @property
    def message(self) -> str:
        return str(self.body.get("message", ""))

    @property
    def reason(self) -> str:
        return str(self.body.get("reason", ""))

    @property
    def causes(self) -> list[tuple[str, str, str]]:
        entries = (self.body.get("details") or {}).get("causes") or []
        return sorted(
            (cause["reason"], cause["message"], cause.get("field", "")) for cause in entries
        )

    @property
    def managed_fields(self) -> dict[tuple[str, ...], JSON]:
        """Each manager's fields, keyed by manager, operation and subresource if any."""
        entries = self.body.get("metadata", {}).get("managedFields", [])
        return {
            tuple(
                filter(None, (entry["manager"], entry["operation"], entry.get("subresource")))
            ): entry["fieldsV1"]
            for entry in entries
        }


class RawRequest(NamedTuple):
    """One request. ``body`` may be a string, for JSON that an encoder would not produce."""

    ref: Ref
    resource: Resource[Any]
    body: Any
    subresource: str = ""
    patch_type: PatchType | None = None
    options: tuple[tuple[str, str], ...] = ()

    @property
    def text(self) -> str:
        return self.body if isinstance(self.body, str) else json.dumps(self.body)


class RawClient:
    """All verbs, with options named as their query parameters."""

    def __init__(self, api: Api) -> None:
        self._api = api

    @classmethod
    def from_env(cls, env: ApiEnv) -> Self:
        return cls(env.api)

    async def create(
        self, resource: Resource[Any], body: Any, *, namespace: str = "", **options: str
    ) -> RawResponse:
        ref = resource.ref("", namespace)
        return await self._send("POST", RawRequest(ref, resource, body, options=_sorted(options)))

    async def replace(
        self, ref: Ref, body: Any, *, subresource: str = "", **options: str
    ) -> RawResponse:
        raw_request = RawRequest(
            ref, resolve_resource(ref), body, subresource, options=_sorted(options)
        )
        return await self._send("PUT", raw_request)

    async def patch(
        self,
        ref: Ref,
        body: Any,
        *,
        patch_type: PatchType = "merge",
        subresource: str = "",
        **options: str,
    ) -> RawResponse:
        raw_request = RawRequest(
            ref, resolve_resource(ref), body, subresource, patch_type, _sorted(options)
        )
        return await self._send("PATCH", raw_request)

    async def apply(
        self, ref: Ref, body: Any, *, subresource: str = "", **options: str
    ) -> RawResponse:
        """Server-side apply, filling in name, kind and apiVersion if they are missing."""
        if isinstance(body, dict):
            resource = resolve_resource(ref)
            meta = {"name": ref.name, **body.get("metadata", {})}
            type_meta = {"apiVersion": resource.api_version, "kind": resource.kind}
            body = {**type_meta, **body, "metadata": meta}
        return await self.patch(ref, body, patch_type="apply", subresource=subresource, **options)

    async def get(self, ref: Ref, subresource: str = "") -> RawResponse:
        return await self._send("GET", RawRequest(ref, resolve_resource(ref), None, subresource))

    async def delete(self, ref: Ref) -> RawResponse:
        return await self._send("DELETE", RawRequest(ref, resolve_resource(ref), None))

    async def is_served(self, resource: Resource[Any]) -> bool:
        """Check whether the server serves this kind."""
        if isinstance(self._api, DirectApi):
            return resource.kind in self._api._server.store.tables
        return (await self._send("GET", RawRequest(resource.ref(""), resource, None))).code == 200

    async def _send(self, method: str, raw_request: RawRequest) -> RawResponse:
        if isinstance(self._api, DirectApi):
            return _send_direct(self._api._server, method, raw_request)
        assert isinstance(self._api, KubeApi)
        return await _send_http(self._api, method, raw_request)


def resolve_resource(ref: Ref) -> Resource[Any]:
    if ref.kind == CRDS.kind:
        return CRDS
    return DYNAMIC_KINDS.get(ref.kind) or SERVED_KINDS[ref.kind]


DYNAMIC_KINDS: dict[str, Resource[Any]] = {}
"""Kinds that tests define with CRDs."""


def _sorted(options: dict[str, str]) -> tuple[tuple[str, str], ...]:
    return tuple(sorted(options.items()))


async def _send_http(api: KubeApi, method: str, raw_request: RawRequest) -> RawResponse:
    request = ApiRequest(
        method=method,
        path=raw_request.resource.path(
            raw_request.ref.namespace, raw_request.ref.name, raw_request.subresource
        ),
        query=dict(raw_request.options),
        body=None if raw_request.body is None else raw_request.text.encode(),
        content_type=PATCH_TYPES[raw_request.patch_type]
        if raw_request.patch_type
        else "application/json",
    )
    response, _ = await api._send(request, await api._get_credentials(request), TIMEOUT_S)
    async with response:
        warnings = tuple(
            json.loads(header.removeprefix("299 - "))
            for header in response.headers.getall("Warning", ())
        )
        is_text = response.content_type != "application/json"
        return RawResponse(response.status, {} if is_text else await response.json(), warnings)


def _send_direct(server: ApiServer, method: str, raw_request: RawRequest) -> RawResponse:
    warnings: list[str] = []
    options = dict(raw_request.options)
    ref, subresource = raw_request.ref, raw_request.subresource
    body: Any = None
    duplicates: tuple[str, ...] = ()
    if raw_request.body is not None:
        body, duplicates = type_errors.parse_with_duplicates(raw_request.text)
    force = options.get("force")
    request_options = RequestOptions(
        manager=options.get("fieldManager", ""),
        force=None if force is None else force == "true",
        validation=options.get("fieldValidation", "Warn"),  # type: ignore[arg-type]
        duplicate_fields=duplicates,
        warn=warnings.append,
    )
    dry_run = "dryRun" in options
    try:
        match method:
            case "GET":
                return RawResponse(200, server.get(ref, subresource))
            case "DELETE":
                return RawResponse(200, server.delete(ref, DeleteOptions()))
            case "POST":
                obj = server.create(
                    ref, body, subresource=subresource, dry_run=dry_run, options=request_options
                )
                return RawResponse(201, obj, tuple(warnings))
            case "PUT":
                obj = server.replace(
                    ref, body, subresource=subresource, dry_run=dry_run, options=request_options
                )
                return RawResponse(200, obj, tuple(warnings))
            case _:
                is_new = not server.has(ref)
                obj = server.patch(
                    ref,
                    body,
                    patch_type=raw_request.patch_type or "merge",
                    subresource=subresource,
                    dry_run=dry_run,
                    options=request_options,
                )
                return RawResponse(201 if is_new else 200, obj, tuple(warnings))
    except ApiError as error:
        return RawResponse(error.code, error.status, tuple(warnings))


# Shared helpers


async def apply_as(
    client: RawClient, ref: Ref, manager: str, body: JSON, **options: str
) -> RawResponse:
    return await client.apply(ref, body, fieldManager=manager, **options)


def data(**values: str) -> JSON:
    return {"data": values}


def fields(*names: str) -> JSON:
    return {f"f:{name}": {} for name in names}


CONTAINERS: list[JSON] = [
    {
        "name": "main",
        "image": "img:1",
        "ports": [{"containerPort": 80}],
        "env": [{"name": "E", "value": "1"}],
        "resources": {"requests": {"cpu": "1"}},
    }
]


async def apply_deployment(env: ApiEnv, client: RawClient, manager: str, **spec: object) -> Ref:
    ref = env.ref(DEPLOYMENTS, "web")
    template = {"metadata": {"labels": {"app": "w"}}, "spec": {"containers": CONTAINERS}}
    body = {"spec": {"selector": {"matchLabels": {"app": "w"}}, "template": template, **spec}}
    response = await apply_as(client, ref, manager, body)
    assert response.code == 201, response.message
    return ref
