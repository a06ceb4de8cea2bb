"""Content negotiation from the Accept header."""

from typing import Any, Literal

import msgspec

from unmoor.runtime.ports import ApiError
from unmoor.sim.apiserver import errors

Conversion = Literal["", "Table", "PartialObjectMetadata", "PartialObjectMetadataList"]

MEDIA_TYPES = ("application/json", "application/yaml")
_META_GROUP = "meta.k8s.io"
_CONVERSIONS: dict[str, tuple[Conversion, tuple[str, ...]]] = {
    "Table": ("Table", ("v1", "v1beta1")),
    "PartialObjectMetadata": ("PartialObjectMetadata", ("v1", "v1beta1")),
    "PartialObjectMetadataList": ("PartialObjectMetadataList", ("v1", "v1beta1")),
}
INCLUDE_OBJECT_POLICIES = ("None", "Metadata", "Object")
MAX_MEDIA_RANGES = 64


class ResponseFormat(msgspec.Struct, frozen=True, kw_only=True):
    """The negotiated format. ``include`` is the ``includeObject`` policy for tables."""

    conversion: Conversion = ""
    version: str = "v1"
    is_yaml: bool = False
    include: str = "Metadata"


DEFAULT_FORMAT = ResponseFormat()


class MediaRange(msgspec.Struct, frozen=True):
    """One media range of an Accept header."""

    media: str
    parameters: dict[str, str]


def parse_accept(header: str) -> list[MediaRange]:
    """Parse an Accept header, highest quality first."""
    ranked: list[tuple[float, MediaRange]] = []
    for text in header.split(",")[:MAX_MEDIA_RANGES]:
        media, *raw_parameters = (part.strip() for part in text.split(";"))
        parameters = {}
        for part in raw_parameters:
            name, _, value = part.partition("=")
            parameters[name.strip().lower()] = value.strip().strip('"')
        quality = _parse_quality(parameters.pop("q", "1"))
        if media and quality > 0:
            ranked.append((-quality, MediaRange(media.lower(), parameters)))
    ranked.sort(key=lambda entry: entry[0])
    return [media_range for _, media_range in ranked]


def _parse_quality(text: str) -> float:
    try:
        return min(max(float(text), 0.0), 1.0)
    except ValueError:
        return 1.0


def negotiate(header: str, query: Any) -> ResponseFormat:
    """Return the first supported format. Raises 406 if there is none."""
    for entry in parse_accept(header or "*/*"):
        if entry.media in {"*/*", "application/*", "application/json", "application/yaml"}:
            is_yaml = entry.media == "application/yaml"
            requested = entry.parameters.get("as", "")
            if not requested:
                return ResponseFormat(is_yaml=is_yaml)
            conversion, versions = _CONVERSIONS.get(requested, ("", ()))
            version = entry.parameters.get("v", "")
            if conversion and entry.parameters.get("g") == _META_GROUP and version in versions:
                return ResponseFormat(
                    conversion=conversion,
                    version=version,
                    is_yaml=is_yaml,
                    include=_parse_include_object(query),
                )
    raise not_acceptable()


def _parse_include_object(query: Any) -> str:
    policy = query.get("includeObject", "") or "Metadata"
    if policy not in INCLUDE_OBJECT_POLICIES:
        cause = errors.unsupported_value("includeObject", policy, INCLUDE_OBJECT_POLICIES)
        raise errors.bad_request(str(cause))
    return str(policy)


def not_acceptable() -> ApiError:
    listed = ", ".join((*MEDIA_TYPES, "application/vnd.kubernetes.protobuf"))
    text = f"only the following media types are accepted: {listed}"
    return errors.new_error(406, "NotAcceptable", text)
