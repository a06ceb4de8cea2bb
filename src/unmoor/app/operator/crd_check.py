"""Checks at startup that the cluster's Disruption CRD can store everything that unmoor writes.

The chart upgrades only a CRD that it has installed, and the API server silently drops the fields
that an outdated one lacks. The schema is read from the server's OpenAPI document. Every
authenticated client may read that, so the check needs no permission on CRDs.
"""

from collections.abc import Iterator

import msgspec
import structlog

from unmoor import __version__
from unmoor.app.connect import APPLY_DISRUPTION_CRD
from unmoor.errors import Failure
from unmoor.kube.client import KubeApi
from unmoor.kube.request import ApiRequest
from unmoor.model.core.meta import JSON
from unmoor.model.crds.definitions import disruption_crd
from unmoor.model.formatting import join_limited
from unmoor.model.kinds import DISRUPTIONS
from unmoor.runtime.ports import PortError

_REQUEST = ApiRequest(method="GET", path=f"/openapi/v3/apis/{DISRUPTIONS.api_version}")
_SCHEMA_NAME = ".".join(
    (*reversed(DISRUPTIONS.group.split(".")), DISRUPTIONS.version, DISRUPTIONS.kind)
)
_MAX_DOCUMENT_BYTES = 2**22

log = structlog.get_logger()


async def check_disruption_crd(api: KubeApi) -> None:
    """Raise Failure if the CRD is outdated. A newer one passes, so a rollback needs no step."""
    try:
        document = msgspec.json.decode(await api.send(_REQUEST, _MAX_DOCUMENT_BYTES))
        served = document["components"]["schemas"][_SCHEMA_NAME]
    except (PortError, msgspec.DecodeError, KeyError) as error:
        # The document of a new CRD is published with a delay, and a proxy may not pass it on.
        log.warning(
            "cannot check that the Disruption CRD is up to date",
            problem=f"{_REQUEST}: {error}",
            remedy=f"after an upgrade, run `{APPLY_DISRUPTION_CRD}`",
        )
        return
    [version] = disruption_crd()["spec"]["versions"]
    if missing := [*list_missing(version["schema"]["openAPIV3Schema"], served)]:
        raise Failure(
            f"the CRD {DISRUPTIONS.plural}.{DISRUPTIONS.group} is outdated, and cannot store "
            f"{join_limited(missing)}: with unmoor {__version__}, run `{APPLY_DISRUPTION_CRD}`"
        )


def list_missing(shipped: JSON, served: JSON, path: str = "") -> Iterator[str]:
    """Yield the fields and the enum values of the shipped schema that the served one lacks."""
    if allowed := served.get("enum"):
        yield from (f"{path}={value}" for value in shipped.get("enum", ()) if value not in allowed)
    for name, schema in shipped.get("properties", {}).items():
        field = f"{path}.{name}".removeprefix(".")
        if name in served.get("properties", ()):
            yield from list_missing(schema, served["properties"][name], field)
        else:
            yield field
    for keyword in ("items", "additionalProperties"):
        if keyword in shipped:
            yield from list_missing(shipped[keyword], served.get(keyword, {}), f"{path}[*]")
