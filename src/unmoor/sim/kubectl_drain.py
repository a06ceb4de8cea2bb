"""A model of ``kubectl drain --ignore-daemonsets``, for runs in virtual time.

It lists the node's pods once, evicts them all at the same time, retries each 429 without a limit,
and waits until they are gone.
"""

import asyncio
from collections.abc import Callable
from http import HTTPStatus

from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.runtime.ports import Api, ApiError, Clock, Query

RETRY_S = 5.0
POLL_S = 1.0

OnAttempt = Callable[[Pod, ApiError | None], None]
"""Receives each eviction, with its refusal if there is one."""


class BarePodsError(Exception):
    """The drain needs ``--force``, and has evicted nothing."""


async def drain(
    api: Api, clock: Clock, node: str, on_attempt: OnAttempt | None = None, *, force: bool = False
) -> None:
    async def remove(pod: Pod) -> None:
        while refusal := await _evict(api, pod):
            if on_attempt:
                on_attempt(pod, refusal)
            await clock.sleep(RETRY_S)
        if on_attempt:
            on_attempt(pod, None)
        while await _exists(api, pod):
            await clock.sleep(POLL_S)

    await api.patch(kinds.NODES.ref(node), {"spec": {"unschedulable": True}})
    listed = (await api.list(kinds.PODS, Query(fields=f"spec.nodeName={node}"))).items
    pods = [pod for pod in listed if not pod.is_daemon_or_static]
    bare = [p.name for p in pods if not (p.metadata.declared_controller or p.is_terminal)]
    if bare and not force:
        raise BarePodsError(f"cannot delete Pods that declare no controller: {', '.join(bare)}")
    await asyncio.gather(*map(remove, pods))


async def _evict(api: Api, pod: Pod) -> ApiError | None:
    """Return the refusal. Like kubectl, it names no UID."""
    metadata = {"name": pod.name, "namespace": pod.namespace}
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata}
    try:
        await api.create(kinds.PODS.ref(pod.name, pod.namespace), body, subresource="eviction")
    except ApiError as error:
        if error.code == HTTPStatus.TOO_MANY_REQUESTS:
            return error
        if error.code != HTTPStatus.NOT_FOUND:
            raise
    return None


async def _exists(api: Api, pod: Pod) -> bool:
    try:
        found = await api.get(kinds.PODS.ref(pod.name, pod.namespace))
    except ApiError as error:
        if error.code != HTTPStatus.NOT_FOUND:
            raise
        return False
    return bool(found["metadata"]["uid"] == pod.uid)
