"""API discovery, in both the legacy and the aggregated format."""

from collections.abc import Iterable
from typing import Any

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver import errors
from unmoor.sim.http import negotiation, reviews
from unmoor.sim.http.catalog import ResourceCatalog, ServedResource

AGGREGATED_MEDIA_TYPE = (
    "application/json;g=apidiscovery.k8s.io;v={version};as=APIGroupDiscoveryList"
)
_AGGREGATED_VERSIONS = ("v2", "v2beta1")
_CUSTOM_VERBS = ("delete", "deletecollection", "get", "list", "patch", "create", "update", "watch")


def negotiate_aggregated_version(accept: str) -> str:
    """Return the requested aggregated discovery version, or "" for legacy discovery."""
    for media_range in negotiation.parse_accept(accept):
        if media_range.media not in {"application/json", "application/*", "*/*"}:
            continue
        params = media_range.parameters
        if not params.get("as"):
            return ""
        version = params.get("v", "")
        is_supported = params.get("g") == "apidiscovery.k8s.io" and version in _AGGREGATED_VERSIONS
        if params["as"] == "APIGroupDiscoveryList" and is_supported:
            return version
    return ""


class DiscoveryHandler:
    """Serves the discovery documents under ``/api`` and ``/apis``."""

    def __init__(self, catalog: ResourceCatalog) -> None:
        self._catalog = catalog

    def handle(self, parts: list[str], accept: str) -> tuple[JSON, str] | None:
        """Return the document and its content type, or None for a non-discovery path."""
        match parts:
            case ["api"] | ["apis"]:
                is_core = parts == ["api"]
                version = negotiate_aggregated_version(accept)
                if version:
                    return self._build_aggregated(
                        version, is_core=is_core
                    ), AGGREGATED_MEDIA_TYPE.format(version=version)
                return (_CORE_VERSIONS if is_core else self._build_group_list()), "application/json"
            case ["api", version]:
                return self._build_resource_list("", version), "application/json"
            case ["apis", group]:
                return self._build_group(group), "application/json"
            case ["apis", group, version]:
                return self._build_resource_list(group, version), "application/json"
            case _:
                return None

    def group_versions(self) -> dict[str, tuple[str, ...]]:
        versions = self._catalog.groups()
        for group, version in reviews.GROUP_VERSIONS:
            versions.setdefault(group, (version,))
        return versions

    # Legacy discovery

    def _build_group_list(self) -> JSON:
        groups = [_group_entry(g, versions) for g, versions in self.group_versions().items() if g]
        return {"kind": "APIGroupList", "apiVersion": "v1", "groups": groups}

    def _build_group(self, name: str) -> JSON:
        versions = self.group_versions().get(name) if name else None
        if versions is None:
            raise errors.path_not_found()
        return {"kind": "APIGroup", "apiVersion": "v1", **_group_entry(name, versions)}

    def _build_resource_list(self, group: str, version: str) -> JSON:
        if version not in self.group_versions().get(group, ()):
            raise errors.path_not_found()
        entries: list[JSON] = []
        for served in self._catalog.list_resources(group, version):
            entries += _legacy_entries(served)
        entries += [_legacy_review_entry(review) for review in reviews.list_reviews(group, version)]
        return {
            "kind": "APIResourceList",
            "apiVersion": "v1",
            "groupVersion": f"{group}/{version}" if group else version,
            "resources": entries,
        }

    # Aggregated discovery

    def _build_aggregated(self, version: str, *, is_core: bool) -> JSON:
        items = []
        for group, versions in self.group_versions().items():
            if (group == "") != is_core:
                continue
            entries = [self._build_aggregated_version(group, v) for v in versions]
            items.append({"metadata": {"name": group} if group else {}, "versions": entries})
        return {
            "kind": "APIGroupDiscoveryList",
            "apiVersion": f"apidiscovery.k8s.io/{version}",
            "metadata": {},
            "items": items,
        }

    def _build_aggregated_version(self, group: str, version: str) -> JSON:
        entries = [_aggregated_entry(r) for r in self._catalog.list_resources(group, version)]
        entries += [_aggregated_review_entry(r) for r in reviews.list_reviews(group, version)]
        return {"version": version, "resources": entries, "freshness": "Current"}


_CORE_VERSIONS: JSON = {"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": []}


def _group_entry(name: str, versions: Iterable[str]) -> JSON:
    entries = [{"groupVersion": f"{name}/{version}", "version": version} for version in versions]
    return {"name": name, "versions": entries, "preferredVersion": entries[0]}


def _get_verbs(served: ServedResource) -> list[str]:
    verbs = _CUSTOM_VERBS if served.strategy.is_custom else served.verbs
    return list(verbs)


def _legacy_entries(served: ServedResource) -> list[JSON]:
    is_namespaced = served.resource.is_namespaced
    entry: JSON = {
        "name": served.plural,
        "singularName": served.singular,
        "namespaced": is_namespaced,
        "kind": served.kind,
        "verbs": _get_verbs(served),
    }
    if served.short_names:
        entry["shortNames"] = list(served.short_names)
    if served.categories:
        entry["categories"] = list(served.categories)
    entries = [entry]
    for name, kind, api_version, verbs in sorted(served.subresources()):
        subresource: JSON = {
            "name": f"{served.plural}/{name}",
            "singularName": "",
            "namespaced": is_namespaced,
        }
        if api_version != served.api_version:
            group, _, version = api_version.rpartition("/")
            subresource |= {"group": group, "version": version}
        entries.append({**subresource, "kind": kind, "verbs": list(verbs)})
    return entries


def _aggregated_entry(served: ServedResource) -> JSON:
    entry: JSON = {
        "resource": served.plural,
        "responseKind": _to_gvk(served.kind, served.api_version),
        "scope": "Namespaced" if served.resource.is_namespaced else "Cluster",
        "singularResource": served.singular,
        "verbs": _get_verbs(served),
    }
    if served.short_names:
        entry["shortNames"] = list(served.short_names)
    if served.categories:
        entry["categories"] = list(served.categories)
    subresources = [
        {"subresource": name, "responseKind": _to_gvk(kind, api_version), "verbs": list(verbs)}
        for name, kind, api_version, verbs in sorted(served.subresources())
    ]
    return {**entry, "subresources": subresources} if subresources else entry


def _to_gvk(kind: str, api_version: str) -> JSON:
    group, _, version = api_version.rpartition("/")
    return {"group": group, "version": version, "kind": kind}


def _legacy_review_entry(review: Any) -> JSON:
    return {
        "name": review.plural,
        "singularName": review.singular,
        "namespaced": False,
        "kind": review.kind,
        "verbs": ["create"],
    }


def _aggregated_review_entry(review: Any) -> JSON:
    return {
        "resource": review.plural,
        "responseKind": {"group": review.group, "version": review.version, "kind": review.kind},
        "scope": "Cluster",
        "singularResource": review.singular,
        "verbs": ["create"],
    }
