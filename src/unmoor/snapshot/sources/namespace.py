"""Reads the events of moved pods. One pod needs no access beyond its namespace."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus

from unmoor.analysis.explain.pod_events import PodEvents
from unmoor.errors import Failure
from unmoor.lifecycle.moves.events import POD_REASONS
from unmoor.model.cluster import Event
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import EVENTS, PODS, REPLICA_SETS
from unmoor.runtime.paging import list_pages
from unmoor.runtime.ports import Api, ApiError, Query
from unmoor.snapshot.sources.live import PAGE_SIZE


@contextmanager
def _explaining_forbidden(namespace: str) -> Iterator[None]:
    try:
        yield
    except ApiError as error:
        if error.code != HTTPStatus.FORBIDDEN:
            raise
        raise Failure(
            f"cannot read namespace {namespace} ({error.message}): name the object as "
            "KIND/NAMESPACE/NAME, in a namespace whose pods and events you may list"
        ) from None


async def list_events(api: Api, namespace: str) -> list[Event]:
    """Raises Failure if they may not be listed."""
    with _explaining_forbidden(namespace):
        pages = list_pages(api, EVENTS, Query(namespace=namespace), limit=PAGE_SIZE)
        return [event async for page in pages for event in page.items]


async def read_pod_events(api: Api, key: Key) -> PodEvents:
    """Raises Failure if the namespace's pods or events may not be listed."""
    namespace, name = key
    with _explaining_forbidden(namespace):
        pods = await api.list(PODS, Query(namespace=namespace, fields=f"metadata.name={name}"))
    events = await list_events(api, namespace)
    for entry in pods.undecodable:
        raise Failure(f"cannot decode {entry.ref}")
    pod = next(iter(pods.items), None)
    owner_uids = await _list_owner_uids(api, pod) if pod else frozenset[str]()
    return PodEvents(key, pod, owner_uids, tuple(events))


async def _list_owner_uids(api: Api, pod: Pod) -> frozenset[str]:
    references = list(pod.metadata.owner_references)
    if (owner := pod.metadata.controller) and owner.qualified_kind == REPLICA_SETS.kind:
        with suppress(ApiError):
            query = Query(namespace=pod.namespace, fields=f"metadata.name={owner.name}")
            for replica_set in (await api.list(REPLICA_SETS, query)).items:
                references += replica_set.metadata.owner_references
    return frozenset(reference.uid for reference in references)


async def list_move_events(api: Api) -> list[Event]:
    """Return the events of the pods that were moved in any namespace."""
    events: list[Event] = []
    for reason in sorted(set(POD_REASONS.values())):  # A field selector cannot list several.
        query = Query(fields=f"involvedObject.kind={PODS.kind},reason={reason}")
        async for page in list_pages(api, EVENTS, query, limit=PAGE_SIZE):
            events += page.items
    return events
