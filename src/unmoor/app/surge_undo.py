"""Undoes surges for ``drain``, ``uninstall`` and ``--webhook-url``, as the controller does.

These commands do not stay to wait for a Deployment, so they report a pod that must remain released.
"""

from collections.abc import AsyncIterator
from contextlib import suppress
from http import HTTPStatus
from typing import Any, NamedTuple

from unmoor.app.moves import report_move
from unmoor.drain.surges import surge, surge_undo
from unmoor.drain.surges.surge_patches import unmark_surplus, unmark_target
from unmoor.drain.surges.surge_undo import UndoAction
from unmoor.drain.surges.undo_steps import build_effect
from unmoor.model import kinds, names
from unmoor.model.core.meta import Key, Object
from unmoor.model.kinds import Resource
from unmoor.model.move_record import MoveRecord
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.runtime.errors import to_problem
from unmoor.runtime.ports import Api, ApiError, Clock, Query, build_eviction_body
from unmoor.runtime.reconcile.interpreter import build_patch_body
from unmoor.steps.effects import Evict, Patch

MAX_ROUNDS = 20
POLL_S = 0.3
_KINDS: tuple[Resource[Any], ...] = (kinds.PODS, kinds.REPLICA_SETS, kinds.DEPLOYMENTS, kinds.PDBS)


class UndoResult(NamedTuple):
    """The last action for a pod: REMOVE_MARKS if it is back in its ReplicaSet, EVICT or KEEP."""

    pod: Key
    action: UndoAction
    cause: str = ""


class SurgeUndoer:
    """Undoes surges. With ``dry_run`` it only predicts.

    With ``skips_webhook``, it leaves the webhook's surges alone. A webhook that holds the node's
    drain would release each restored pod again, and every round would delete a new pod.
    """

    def __init__(
        self, api: Api, clock: Clock, *, dry_run: bool = False, skips_webhook: bool = False
    ) -> None:
        self._api, self._clock, self._dry_run = api, clock, dry_run
        self._skips_webhook = skips_webhook
        self.moves: list[MoveRecord] = []
        """The records of the pods that it has evicted."""
        self._denials: dict[tuple[QueryKind, str], Observation[Any]] = {}

    async def run(self, node: str = "", releaser: str = "") -> AsyncIterator[UndoResult]:
        """Yield a result for each pod with the marks of a surge. Raises the API port's errors."""
        labels = f"{names.SURGING}={releaser}" if releaser else names.SURGING
        query = Query(labels=labels, fields=f"spec.nodeName={node}" if node else "")
        page = await self._api.list(kinds.PODS, query)
        for entry in page.undecodable:
            yield UndoResult(entry.ref.key, UndoAction.KEEP, "it cannot be decoded")
        waiting = sorted(pod.key for pod in page.items if not pod.is_deleting)
        nodes = (await self._api.list(kinds.NODES)).items if waiting else []
        namespaces = {namespace for namespace, _ in waiting}
        for _ in range(MAX_ROUNDS):
            view = await self._read(namespaces, list(nodes))
            for key in [key for key in waiting if self._is_skipped(view, key)]:
                waiting.remove(key)
                cause = "it belongs to the webhook, whose controller undoes it after an uncordon"
                yield UndoResult(key, UndoAction.KEEP, cause)
            if await self._unmark_successors(view, waiting):
                view = await self._read(namespaces, list(nodes))
            for key in list(waiting):
                if result := await self._advance(view, key):
                    waiting.remove(key)
                    yield result
            if not waiting and await self._unmark_surplus(view):
                return
            await self._clock.sleep(POLL_S)
        for key in waiting:
            yield UndoResult(key, UndoAction.KEEP, "its ReplicaSet has not adopted it yet")

    def _is_skipped(self, view: View, key: Key) -> bool:
        pod = view.all(kinds.PODS).get(key)
        return self._skips_webhook and pod is not None and surge.is_released_by_webhook(pod)

    async def _read(self, namespaces: set[str], objects: list[Object]) -> View:
        for namespace in sorted(namespaces):
            for resource in _KINDS:
                objects += (await self._api.list(resource, Query(namespace=namespace))).items
        return View.from_objects(*objects, observations=self._denials)

    async def _unmark_successors(self, view: View, keys: list[Key]) -> bool:
        """Cancel the second surges that would follow these pods, and return whether there are any.

        No process may be left to run them. Without its mark, such a successor is deleted when the
        old pod is restored, which keeps the spread even.
        """
        pods = filter(None, map(view.all(kinds.PODS).get, () if self._dry_run else keys))
        replica_sets = {rs.uid: rs for pod in pods for rs in surge.list_replica_sets(view, pod)}
        replicas = surge.list_unreleased(view, replica_sets.values())
        marked = [pod for pod in replicas if pod.has_surge_target and not pod.has_surge_marks]
        for pod in marked:
            with suppress(ApiError):  # The undo matters more, and the next round tries again.
                await self._send(unmark_target(pod))
        return bool(marked)

    async def _unmark_surplus(self, view: View) -> bool:
        """Restore the deletion costs that no undo relies on, and return whether none is left."""
        if self._dry_run:
            return True
        marked = [pod for pod in view.sorted(kinds.PODS) if pod.is_marked_surplus]
        for pod in marked:
            if not surge_undo.is_still_surplus(view, pod, self._clock.now()):
                try:
                    await self._send(unmark_surplus(pod))
                except ApiError as error:
                    if error.code not in {HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND}:
                        raise
        return not marked

    async def _advance(self, view: View, key: Key) -> UndoResult | None:
        """Take one step, and return the result if it was the last."""
        pod, moment = view.all(kinds.PODS).get(key), self._clock.now()
        if pod is None or pod.is_deleting or not pod.has_surge_marks:
            return UndoResult(key, UndoAction.REMOVE_MARKS)
        planned = surge_undo.decide(view, pod, moment)
        is_restoring = planned.action in surge_undo.RESTORING_ACTIONS
        if self._dry_run and is_restoring:
            return UndoResult(key, UndoAction.REMOVE_MARKS)
        effect = None if self._dry_run else build_effect(view, planned, moment)
        try:
            await self._send(effect)
        except ApiError as error:
            problem = to_problem(error)
            if error.code in {HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND}:
                return None
            if isinstance(effect, Evict):
                if (QueryKind.EVICTION, pod.uid) not in self._denials:
                    # The pod may still be restored instead.
                    self._denials[QueryKind.EVICTION, pod.uid] = Observation(
                        moment, problem=problem
                    )
                    return None
                cause = f"{planned.cause}, and its eviction is refused: {error.message}"
                return UndoResult(key, UndoAction.KEEP, cause)
            if not problem.is_denial:
                raise
            self._denials[QueryKind.WRITE, planned.pod.uid] = Observation(moment, problem=problem)
            return None
        return None if is_restoring else UndoResult(key, planned.action, planned.cause)

    async def _send(self, effect: Patch | Evict | None) -> None:
        if isinstance(effect, Patch):
            await self._api.patch(effect.ref, build_patch_body(effect))
        elif effect is not None:
            body = build_eviction_body(effect.ref)
            await self._api.create(effect.ref, body, subresource="eviction")
            self.moves += [await report_move(self._api, self._clock, move) for move in effect.moves]
