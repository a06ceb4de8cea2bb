"""REST handlers: decode the request, call the API server and encode the response."""

from typing import Any

from aiohttp import web

from unmoor.model.core.label_selector import SelectorError
from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import PatchType
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.options import RequestOptions
from unmoor.sim.apiserver.server import ApiServer, ListResult
from unmoor.sim.http import bodies, events, parameters, responses, watch
from unmoor.sim.http.negotiation import ResponseFormat, negotiate
from unmoor.sim.http.request_info import RequestTarget, parse_user_agent
from unmoor.sim.http.responses import ResponseTransformer
from unmoor.sim.http.reviews import UserInfo

_OPTIONS_KINDS = {"POST": "CreateOptions", "PUT": "UpdateOptions", "PATCH": "PatchOptions"}
_POST_ONLY_SUBRESOURCES = ("eviction", "binding")


class ResourceHandler:
    """Handles all HTTP methods on objects and collections."""

    def __init__(self, server: ApiServer, *, pace: float = 1.0) -> None:
        """``pace`` is how many seconds pass on the event loop per second of the client's time.
        Watch timeouts are multiplied by it.
        """
        self._server, self._wall, self._pace = server, server.store.wall, pace

    async def handle(
        self, request: web.Request, target: RequestTarget, user: UserInfo
    ) -> tuple[web.StreamResponse, str]:
        """Return the response and the object's name. Raises ApiError."""
        output = negotiate(request.headers.get("Accept", ""), request.query)
        match request.method:
            case "GET":
                return await self._read(request, target, output), target.name
            case "POST" | "PUT" | "PATCH":
                return await self._write(request, target, output, user)
            case "DELETE":
                return await self._delete(request, target, output), target.name
            case _:
                raise errors.method_not_allowed()

    def _new_transformer(
        self, target: RequestTarget, output: ResponseFormat
    ) -> ResponseTransformer:
        return ResponseTransformer(target.served, output, self._wall())

    # Reads

    async def _read(
        self, request: web.Request, target: RequestTarget, output: ResponseFormat
    ) -> web.StreamResponse:
        if target.name and not parameters.parse_bool(request.query, "watch"):
            if target.subresource in _POST_ONLY_SUBRESOURCES:
                raise errors.method_not_allowed()
            obj = self._server.get(target.ref, target.subresource)
            return responses.build_response(
                self._new_transformer(target, output).transform_object(obj), output=output
            )
        options = self._parse_list_options(request, target)
        if options.is_watch:
            return await self._watch(request, target, options, output)
        parameters.check_resource_version(options, self._server.version)
        result: ListResult = self._server.list(
            target.served.resource,
            options.query,
            limit=options.limit,
            continue_token=options.continue_token,
        )
        return responses.build_response(
            self._new_transformer(target, output).transform_list(result), output=output
        )

    def _parse_list_options(
        self, request: web.Request, target: RequestTarget
    ) -> parameters.ListOptions:
        query = dict(request.query)
        if target.served.is_alias:
            try:
                query["fieldSelector"] = events.convert_field_selector(
                    query.get("fieldSelector", "")
                )
            except SelectorError as error:
                raise errors.bad_request(f"invalid field selector: {error}") from None
        return parameters.parse_list_options(query, target.namespace, target.name)

    async def _watch(
        self,
        request: web.Request,
        target: RequestTarget,
        options: parameters.ListOptions,
        output: ResponseFormat,
    ) -> web.StreamResponse:
        stream = watch.WatchStream(self._server, target, options)
        response = web.StreamResponse(headers={"Content-Type": responses.JSON_TYPE})
        response.enable_chunked_encoding()
        try:
            await response.prepare(request)
            await stream.send(
                response, self._new_transformer(target, output), self._wall, pace=self._pace
            )
        except ConnectionError:
            pass  # The client disconnected.
        finally:
            stream.close()
        return response

    # Writes

    async def _write(
        self, request: web.Request, target: RequestTarget, output: ResponseFormat, user: UserInfo
    ) -> tuple[web.Response, str]:
        self._check_method(request.method, target)
        params = parameters.parse_write_options(request.query, _OPTIONS_KINDS[request.method])
        patch_type = bodies.patch_type(request) if request.method == "PATCH" else None
        raw = await bodies.read(request)
        media = bodies.media_type(request)
        body = (
            _decode_object(target, raw, media)
            if patch_type is None
            else bodies.decode_patch(raw, media)
        )
        if target.served.is_alias and isinstance(body, dict):
            body = events.to_storage(body)
        warnings: list[str] = []
        is_apply = patch_type == "apply"
        validates_fields = params.validation != "Ignore"
        opts = RequestOptions(
            manager=params.manager or ("" if is_apply else _default_field_manager(request)),
            force=params.force,
            validation=params.validation,
            duplicate_fields=bodies.find_duplicate_fields(raw, media) if validates_fields else (),
            warn=warnings.append,
        )
        caller = {"username": user.name, "groups": user.groups}
        await self._server.webhooks.admit(
            target.ref, target.subresource, body, user=caller, dry_run=params.dry_run
        )
        is_new = target.ref.key not in self._server.store.tables[target.served.kind].objects
        obj = self._dispatch_write(target, body, patch_type or request.method, params.dry_run, opts)
        response = responses.build_response(
            self._new_transformer(target, output).transform_object(obj),
            code=201 if is_new or request.method == "POST" else 200,
            output=output,
            warnings=tuple(warnings),
        )
        return response, target.name or obj["metadata"]["name"]

    def _dispatch_write(
        self,
        target: RequestTarget,
        body: Any,
        operation: PatchType | str,
        dry_run: bool,  # noqa: FBT001
        options: RequestOptions,
    ) -> JSON:
        server, ref, sub = self._server, target.ref, target.subresource
        match operation:
            case "POST":
                return server.create(ref, body, subresource=sub, dry_run=dry_run, options=options)
            case "PUT":
                return server.replace(ref, body, subresource=sub, dry_run=dry_run, options=options)
            case "json" | "merge" | "strategic" | "apply":
                return server.patch(
                    ref,
                    body,
                    patch_type=operation,
                    subresource=sub,
                    dry_run=dry_run,
                    options=options,
                )
            case _:
                raise errors.method_not_allowed()

    def _check_method(self, method: str, target: RequestTarget) -> None:
        expects_post = not target.name or target.subresource in _POST_ONLY_SUBRESOURCES
        lacks_namespace = target.served.resource.is_namespaced and not target.namespace
        if (method == "POST") != expects_post or lacks_namespace:
            raise errors.method_not_allowed()

    async def _delete(
        self, request: web.Request, target: RequestTarget, output: ResponseFormat
    ) -> web.Response:
        if target.subresource or (target.served.resource.is_namespaced and not target.namespace):
            raise errors.method_not_allowed()
        raw = await bodies.read(request)
        body = bodies.decode(raw, bodies.media_type(request)) if raw.strip() else None
        options = parameters.parse_delete_options(request.query, body)
        transformer = self._new_transformer(target, output)
        if target.name:
            obj = self._server.delete(target.ref, options)
            return responses.build_response(transformer.transform_object(obj), output=output)
        if "deletecollection" not in target.served.verbs:
            raise errors.method_not_allowed()
        list_options = self._parse_list_options(request, target)
        items = self._server.delete_collection(target.served.resource, list_options.query, options)
        return responses.build_response(
            transformer.transform_list(ListResult(items, self._server.version)), output=output
        )


def _decode_object(target: RequestTarget, raw: bytes, media: str) -> JSON:
    """Decode the body of a POST or PUT. Only built-in kinds may omit ``kind``."""
    kind = target.served.kind
    body = bodies.decode_object(raw, media, kind)
    if target.served.strategy.is_custom and not body.get("kind"):
        excerpt = raw[:256].decode(errors="replace")
        text = f"the object provided is unrecognized (must be of type {kind}): Object 'Kind'"
        raise errors.bad_request(f"{text} is missing in '{excerpt}'")
    return body


def _default_field_manager(request: web.Request) -> str:
    return parse_user_agent(request)[: parameters.MAX_MANAGER_CHARS]
