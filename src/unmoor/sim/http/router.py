"""Routes authenticated requests to discovery, OpenAPI, reviews or the REST handlers."""

from collections.abc import Awaitable, Callable

import msgspec
from aiohttp import web

from unmoor.runtime.ports import ApiError
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.server import ApiServer
from unmoor.sim.http import bodies, openapi, responses, reviews
from unmoor.sim.http.catalog import ResourceCatalog
from unmoor.sim.http.discovery import DiscoveryHandler
from unmoor.sim.http.handlers import ResourceHandler
from unmoor.sim.http.openapi import OpenApiDocuments
from unmoor.sim.http.request_info import (
    RequestInfo,
    RequestTarget,
    build_request_info,
    resolve_target,
)
from unmoor.sim.http.reviews import ReviewResource, UserInfo

RequestHook = Callable[[RequestInfo], Awaitable[None]]
WriteHook = Callable[[RequestInfo, ApiError | None], None]
_OPENAPI = ["openapi", "v3"]
_SUBRESOURCE_MESSAGES = {
    "log": "logs are not supported: containers do not run in a simulated cluster",
    "exec": "exec is not supported: containers do not run in a simulated cluster",
    "attach": "attach is not supported: containers do not run in a simulated cluster",
    "portforward": "port-forward is not supported: containers do not run in a simulated cluster",
    "proxy": "proxy is not supported: nodes and pods have no network in a simulated cluster",
    "token": "ServiceAccount tokens are not supported in a simulated cluster",
    "ephemeralcontainers": (
        "ephemeral containers are not supported: containers do not run in a simulated cluster"
    ),
    "resize": "in-place pod resize is not supported in a simulated cluster",
}
_UNSUPPORTED_RESOURCES = (
    "certificatesigningrequests",
    "cronjobs",
    "endpoints",
    "endpointslices",
    "podtemplates",
    "replicationcontrollers",
)
"""Standard resources that are not simulated, but that some kubectl commands request without
checking discovery.
"""
_GROUP_MESSAGES = {
    "metrics.k8s.io": "the metrics API is not supported in a simulated cluster",
    "autoscaling": (
        "horizontal pod autoscalers are not supported in a simulated cluster; use kubectl scale"
    ),
}


async def allow_all(_: RequestInfo) -> None: ...


def ignore_write(_: RequestInfo, _error: ApiError | None) -> None: ...


class RequestRouter:
    """Routes all paths of one server.

    ``before_request`` runs before each resource request. ``after_write`` runs after each write,
    with the error if it failed.
    """

    def __init__(
        self,
        server: ApiServer,
        before_request: RequestHook,
        after_write: WriteHook,
        *,
        pace: float = 1.0,
    ) -> None:
        """``pace`` is how many seconds pass on the event loop per second of the client's time.
        Watch timeouts are multiplied by it.
        """
        self._server, self._before_request, self._after_write = server, before_request, after_write
        self._catalog = ResourceCatalog(server)
        self._discovery = DiscoveryHandler(self._catalog)
        self._openapi = OpenApiDocuments(self._catalog)
        self._handler = ResourceHandler(server, pace=pace)

    async def handle(
        self, request: web.Request, parts: list[str], user: UserInfo
    ) -> web.StreamResponse:
        if parts == [""]:
            return self._serve_document(request, {"paths": self._list_paths()})
        if parts == ["openapi", "v2"]:
            return self._serve_openapi_v2(request)
        if parts[:2] == _OPENAPI:
            return self._serve_openapi_v3(request, parts[2:])
        discovered = self._discovery.handle(parts, request.headers.get("Accept", ""))
        if discovered is not None:
            document, media = discovered
            return self._serve_document(request, document, media)
        review = reviews.find_review(parts)
        if review is not None:
            return await self._serve_review(request, review, user)
        target = self._resolve_target(parts)
        unsupported_error = _explain_unsupported_subresource(target)
        if unsupported_error is not None:
            raise unsupported_error
        if target.subresource and target.served.crd_spec is not None:
            _check_custom_subresource(target)
        info = build_request_info(target, request)
        await self._before_request(info)
        try:
            response, name = await self._handler.handle(request, target, user)
        except ApiError as error:
            self._notify_write(info, error)
            raise
        self._notify_write(msgspec.structs.replace(info, name=name or info.name))
        return response

    def _notify_write(self, info: RequestInfo, error: ApiError | None = None) -> None:
        if info.is_write:
            self._after_write(info, error)

    def _resolve_target(self, parts: list[str]) -> RequestTarget:
        if parts[0] not in {"api", "apis"}:
            raise errors.path_not_found()
        try:
            return resolve_target(self._catalog, parts)
        except ApiError:
            explained = _explain_missing_resource(parts)
            if explained is not None:
                raise explained from None
            raise

    def _list_paths(self) -> list[str]:
        paths = ["/api", "/apis", "/healthz", "/livez", "/openapi/v3", "/readyz", "/version"]
        for group, versions in self._discovery.group_versions().items():
            paths += [f"/apis/{group}"] if group else []
            paths += [f"/apis/{group}/{v}" if group else f"/api/{v}" for v in versions]
        return sorted(paths)

    def _serve_document(
        self, request: web.Request, document: object, media: str = responses.JSON_TYPE
    ) -> web.Response:
        if request.method != "GET":
            raise errors.method_not_allowed()
        return web.Response(body=responses.encode_json(document), headers={"Content-Type": media})

    def _serve_openapi_v3(self, request: web.Request, subpath: list[str]) -> web.Response:
        if not subpath:
            return self._serve_document(request, self._openapi.index())
        if request.method != "GET":
            raise errors.method_not_allowed()
        body = self._openapi.document("/".join(subpath))
        return web.Response(body=body, headers={"Content-Type": responses.JSON_TYPE})

    def _serve_openapi_v2(self, request: web.Request) -> web.Response:
        """Serve an empty v2 document, so that clients leave validation to the server."""
        if request.method != "GET":
            raise errors.method_not_allowed()
        accept = request.headers.get("Accept", "")
        is_protobuf = any(media_type in accept for media_type in openapi.V2_PROTOBUF_ACCEPTED)
        body, media = (
            (openapi.EMPTY_V2_PROTOBUF, openapi.V2_PROTOBUF)
            if is_protobuf
            else (responses.encode_json(openapi.EMPTY_V2), responses.JSON_TYPE)
        )
        return web.Response(body=body, headers={"Content-Type": media})

    async def _serve_review(
        self, request: web.Request, review: ReviewResource, user: UserInfo
    ) -> web.Response:
        if request.method != "POST":
            raise errors.method_not_allowed()
        raw = await bodies.read(request)
        body = bodies.decode_object(raw, bodies.media_type(request), review.kind)
        result = reviews.evaluate(review, body, user, self._server.store.now())
        return responses.build_response(result, code=201)


def _check_custom_subresource(target: RequestTarget) -> None:
    """Raise 404, naming the object, for a subresource that the CRD does not define."""
    served = target.served
    if target.subresource not in {name for name, _, _, _ in served.subresources()}:
        raise errors.not_found(served.resource, target.name)


def _explain_unsupported_subresource(target: RequestTarget) -> ApiError | None:
    text = _SUBRESOURCE_MESSAGES.get(target.subresource)
    if text is None or target.served.kind not in {"Pod", "Node", "Service", "ServiceAccount"}:
        return None
    return errors.new_error(405, "MethodNotAllowed", text, {"kind": target.served.plural})


def _explain_missing_resource(parts: list[str]) -> ApiError | None:
    """Return an explanatory 404 for a well-known group or resource, or None."""
    text = _GROUP_MESSAGES.get(parts[1]) if parts[0] == "apis" and len(parts) > 1 else None
    remaining = parts[2:] if parts[0] == "api" else parts[3:]
    if remaining[:1] == ["namespaces"]:
        remaining = remaining[2:]
    plural = remaining[0] if remaining else ""
    if text is None and plural in _UNSUPPORTED_RESOURCES:
        text = f"{plural} are not supported in a simulated cluster"
    return None if text is None else errors.new_error(404, "NotFound", text, {})
