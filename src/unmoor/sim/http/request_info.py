"""Resolves a request path to its resource, namespace, name and subresource."""

from urllib.parse import unquote

import msgspec
from aiohttp import web

from unmoor.model.core.meta import Ref
from unmoor.sim.apiserver import errors
from unmoor.sim.http.catalog import ResourceCatalog, ServedResource
from unmoor.sim.http.parameters import parse_bool

_NAMESPACE_SUBRESOURCES = ("status", "finalize")
_READ_VERBS = ("get", "list", "watch")
_VERBS = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}


class RequestTarget(msgspec.Struct, frozen=True):
    """The object or collection that a request addresses."""

    served: ServedResource
    namespace: str = ""
    name: str = ""
    subresource: str = ""

    @property
    def ref(self) -> Ref:
        """A reference to the object, or to the collection if the name is empty."""
        return Ref(self.served.kind, self.name, namespace=self.namespace)


class RequestInfo(msgspec.Struct, frozen=True):
    """The authorization attributes of a request, and its client program."""

    verb: str
    group: str
    resource: str
    namespace: str = ""
    name: str = ""
    kind: str = ""
    user_agent: str = ""
    """The product name from the User-Agent, such as ``kubectl``."""
    is_dry_run: bool = False

    @property
    def is_write(self) -> bool:
        """True for a mutating request that is not a dry run."""
        return self.verb not in _READ_VERBS and not self.is_dry_run


def split_path(raw_path: str) -> list[str]:
    """Split a path into decoded segments. Raises 404 if it is malformed."""
    parts = raw_path.split("?", 1)[0].strip("/").split("/")
    try:
        segments = [unquote(part, errors="strict") for part in parts]
    except UnicodeDecodeError:
        raise errors.path_not_found() from None
    if "" in segments[1:]:
        raise errors.path_not_found()
    return segments


def resolve_target(catalog: ResourceCatalog, parts: list[str]) -> RequestTarget:
    """Resolve a path under ``/api`` or ``/apis``. Raises 404 if it is not served."""
    if parts[0] == "api":
        group, version, remaining = "", parts[1] if len(parts) > 1 else "", parts[2:]
    else:
        group, version, remaining = parts[1], parts[2] if len(parts) > 2 else "", parts[3:]  # noqa: PLR2004
    namespace = ""
    if (
        remaining[:1] == ["namespaces"]
        and len(remaining) > 2  # noqa: PLR2004
        and remaining[2] not in _NAMESPACE_SUBRESOURCES
    ):
        namespace, remaining = remaining[1], remaining[2:]
    if not 1 <= len(remaining) <= 3:  # noqa: PLR2004
        raise errors.path_not_found()
    plural, name, subresource = [*remaining, "", ""][:3]
    served = catalog.find_resource(group, version, plural)
    if served is None:
        raise errors.path_not_found()
    is_namespaced = served.resource.is_namespaced
    if (namespace and not is_namespaced) or (name and is_namespaced and not namespace):
        raise errors.path_not_found()
    return RequestTarget(served, namespace, name, subresource)


def build_request_info(target: RequestTarget, request: web.Request) -> RequestInfo:
    served, query = target.served, request.query
    verb = _VERBS.get(request.method, "")
    if not verb:
        verb = "watch" if parse_bool(query, "watch") else "get" if target.name else "list"
    elif verb == "delete" and not target.name:
        verb = "deletecollection"
    subresource = target.subresource
    # A list or watch that selects on metadata.name is authorized for that name.
    field, _, selected_name = query.get("fieldSelector", "").partition("=")
    return RequestInfo(
        verb=verb,
        group=served.group,
        resource=f"{served.plural}/{subresource}" if subresource else served.plural,
        namespace=target.namespace,
        name=target.name or (selected_name if field == "metadata.name" else ""),
        kind=served.kind,
        user_agent=parse_user_agent(request),
        is_dry_run="dryRun" in query,
    )


def parse_user_agent(request: web.Request) -> str:
    agent = request.headers.get("User-Agent", "").partition("/")[0]
    return agent if agent.isprintable() else ""
