"""The ways in which people and tools repeat, abandon or resume the drain of a node."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import count

from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.model.moment import MINUTE
from unmoor.runtime.ports import Api, ApiError, Clock

WAITS, GIVES_UP, REPEATS, RETURNS = HABITS = ("waits", "gives up", "repeats", "returns")
TIMEOUT_S = 30.0
"""The ``--timeout`` of a client that does not wait."""
ABSENCE_S = 11 * MINUTE
AUTOSCALER_TIMEOUT_S = 2 * MINUTE
AUTOSCALER_RECHECK_S = 5 * MINUTE
"""cluster-autoscaler's defaults for ``--max-pod-eviction-time`` and for an unremovable node."""
_CONFLICT = 409


class DrainClient:
    """``drain`` stands for ``kubectl drain NODE`` without a timeout."""

    def __init__(self, api: Api, clock: Clock, drain: Callable[[str], Awaitable[None]]) -> None:
        self._api, self._clock, self._drain = api, clock, drain

    async def run(self, node: str, habit: str) -> bool:
        """Return whether the node was drained. A client that gives up uncordons it."""
        while habit != WAITS:
            if await self._attempt(node, TIMEOUT_S):
                return True
            if habit == GIVES_UP:
                await self.give_back(node)
                return False
            if habit == RETURNS:
                await self._clock.sleep(ABSENCE_S)
                break
        await self._drain(node)
        return True

    async def scale_down(self, node: str) -> int:
        """Try as cluster-autoscaler does until the node is drained, and count the attempts."""
        attempts = count(1)
        while True:
            attempt = next(attempts)
            await self._set_autoscaler_taint(node, is_set=True)
            if await self._attempt(node, AUTOSCALER_TIMEOUT_S):
                return attempt
            await self.give_back(node)
            await self._clock.sleep(AUTOSCALER_RECHECK_S)

    async def give_back(self, node: str) -> None:
        """Uncordon the node, and remove cluster-autoscaler's taint."""
        await self._set_autoscaler_taint(node, is_set=False)

    async def _attempt(self, node: str, timeout_s: float) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._drain(node)
                return True
        return False

    async def _set_autoscaler_taint(self, node: str, *, is_set: bool) -> None:
        """cluster-autoscaler cordons and uncordons the node in the same write."""
        ref = kinds.NODES.ref(node)
        while True:
            body = await self._api.get(ref)
            taints = [t for t in body["spec"].get("taints") or () if not _is_autoscalers(t)]
            if is_set:
                now = str(int(self._clock.now().wall.timestamp()))
                taints.append({"key": names.TO_BE_DELETED, "value": now, "effect": "NoSchedule"})
            version = {"resourceVersion": body["metadata"]["resourceVersion"]}
            spec = {"taints": taints, "unschedulable": is_set or None}
            try:
                await self._api.patch(ref, {"metadata": version, "spec": spec})
            except ApiError as error:
                if error.code != _CONFLICT:
                    raise
            else:
                return


def _is_autoscalers(taint: JSON) -> bool:
    """Unmoor announces its own drains with the same key."""
    return bool(taint["key"] == names.TO_BE_DELETED and taint.get("value", "").isdecimal())
