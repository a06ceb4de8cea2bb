"""The API calls that a drain with surges makes before and after the drain itself."""

from collections.abc import Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Any

from unmoor.app.surge_undo import SurgeUndoer
from unmoor.drain.surges import surge_patches, surge_rejections
from unmoor.drain.surges.surge_undo import UndoAction
from unmoor.errors import Failure
from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import Resource
from unmoor.model.moment import Moment
from unmoor.model.move_record import MoveRecord
from unmoor.model.state.snapshot import View
from unmoor.runtime.errors import to_problem
from unmoor.runtime.ports import Api, ApiError, Clock, PortError
from unmoor.runtime.reconcile.interpreter import build_patch_body

KINDS: tuple[Resource[Any], ...] = (
    *(kinds.REPLICA_SETS, kinds.STATEFUL_SETS, kinds.DAEMON_SETS, kinds.NAMESPACES),
    *(kinds.PVCS, kinds.VOLUMES),
    *kinds.SURGE_RESOURCES,
)
"""What a drain with surges reads in addition to nodes, pods and PDBs."""
WITHOUT_FLOORS = ("grant that, or add --ignore-floors to rely on the PDBs alone",)
MAX_ATTEMPTS = 5
_NOTES = {
    UndoAction.REMOVE_MARKS: "returned pod {pod} to its ReplicaSet",
    UndoAction.EVICT: "evicted pod {pod}, which is not needed: {cause}",
    UndoAction.KEEP: "the surge of pod {pod} is not undone: {cause}; {remedy} to finish it",
}


async def check_access(api: Api, remedies: Sequence[str] = ()) -> None:
    """Raise Failure if a kind cannot be listed, since its watch would be retried for ever."""
    for resource in KINDS:
        try:
            await api.list(resource, limit=1)
        except ApiError as error:
            if error.code == HTTPStatus.FORBIDDEN:
                raise Failure(
                    f"a surge needs to list and watch {resource.plural} in all namespaces "
                    f"({error.message}); nothing was changed",
                    remedies,
                ) from None
            raise


async def list_custom_owners(api: Api) -> tuple[Resource[Any], ...]:
    """Return the custom kinds of owners that have objects. A drain does without the others."""
    used = []
    for resource in kinds.CUSTOM_OWNER_RESOURCES:
        with suppress(ApiError):
            if (await api.list(resource, limit=1)).items:
                used.append(resource)
    return tuple(used)


async def try_patches(api: Api, view: View, pod: Pod, moment: Moment) -> str:
    """Return why the API server would reject a patch of the pod's surge, or ""."""
    for verb, patch in surge_patches.list_dry_runs(view, pod, moment):
        try:
            await api.patch(patch.ref, build_patch_body(patch), dry_run=True)
        except ApiError as error:
            return (
                f"it could not be {verb} {surge_rejections.describe_rejection(to_problem(error))}"
            )
    return ""


async def restore_pods(
    api: Api, clock: Clock, node: str, moves: list[MoveRecord], releaser: str = ""
) -> list[str]:
    """Undo the surges on the node, and describe the outcome. Evictions are added to ``moves``.

    With a ``releaser``, the node is that of a second surge, which the user does not want to drain.
    """
    notes, problem = list[str](), ""
    remedy = "start the controller" if releaser else f"run `unmoor drain {node}` again"
    for _ in range(MAX_ATTEMPTS):
        undoer = SurgeUndoer(api, clock, skips_webhook=True)
        try:
            async for key, action, cause in undoer.run(node, releaser):
                notes.append(_NOTES[action].format(pod="/".join(key), cause=cause, remedy=remedy))
        except PortError as error:
            problem = str(error)
        else:
            return notes
        finally:
            moves += undoer.moves
    return [*notes, f"a pod may still be released from its ReplicaSet ({problem}); {remedy}"]
