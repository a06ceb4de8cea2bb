"""Reads what the check of the room needs."""

from contextlib import suppress
from http import HTTPStatus
from typing import Any

from unmoor.app.drain.owner_notes import list_all
from unmoor.errors import Failure
from unmoor.model import kinds
from unmoor.model.kinds import Resource
from unmoor.model.state.snapshot import View
from unmoor.runtime.ports import Api, ApiError, Query

OPTIONAL_KINDS: tuple[Resource[Any], ...] = (
    *(kinds.REPLICA_SETS, kinds.STATEFUL_SETS, kinds.NAMESPACES),
    *(kinds.PVCS, kinds.VOLUMES, kinds.STORAGE_CLASSES, kinds.CSI_NODES),
)
"""Without access to these, the check skips the pods that depend on them."""


async def read_cluster(api: Api) -> View:
    """Raises Failure if the nodes or pods of the whole cluster may not be listed."""
    objects: list[Any] = []
    required: tuple[Resource[Any], ...] = (kinds.NODES, kinds.PODS)
    for resource in required:
        try:
            objects += (await list_all(api, resource, Query()))[0]
        except ApiError as error:
            if error.code != HTTPStatus.FORBIDDEN:
                raise
            raise Failure(
                f"the check of the room needs to list all {resource.plural} ({error.message})",
                ("grant that, or add --allow-pending to skip the check",),
            ) from None
    for resource in OPTIONAL_KINDS:
        with suppress(ApiError):
            objects += (await list_all(api, resource, Query()))[0]
    return View.from_objects(*objects)
