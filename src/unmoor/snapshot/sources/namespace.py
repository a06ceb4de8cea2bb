"""Reads a pod, its owners and the events of its namespace, with no access to anything else."""

from contextlib import suppress
from http import HTTPStatus

from unmoor.analysis.explain.pod_events import PodEvents
from unmoor.errors import Failure
from unmoor.model.cluster import Event
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import EVENTS, PODS, REPLICA_SETS
from unmoor.runtime.paging import list_pages
from unmoor.runtime.ports import Api, ApiError, Query
from unmoor.snapshot.sources.live import PAGE_SIZE


async def read_pod_events(api: Api, key: Key) -> PodEvents:
    """Raises Failure if the namespace's pods or events may not be listed."""
    namespace, name = key
    events: list[Event] = []
    try:
        pods = await api.list(PODS, Query(namespace=namespace, fields=f"metadata.name={name}"))
        async for page in list_pages(api, EVENTS, Query(namespace=namespace), limit=PAGE_SIZE):
            events += page.items
    except ApiError as error:
        if error.code != HTTPStatus.FORBIDDEN:
            raise
        raise Failure(
            f"cannot read namespace {namespace} ({error.message}): name the pod as "
            "pod/NAMESPACE/NAME, in a namespace whose pods and events you may list"
        ) from None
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
