"""Says what a manual drain does to the owners of the pods that it evicts.

The drain itself needs no access to the owners, so whatever cannot be read is skipped.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import TypeVar

from unmoor.engine.pods.replacement import OWNER_KINDS, describe_pinned_node
from unmoor.model.core.meta import Ref
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet, StatefulSet
from unmoor.model.kinds import NODES, PODS, Resource
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import workload_health
from unmoor.policy.disruption.candidates.job_failure import describe_job_failure
from unmoor.runtime.ports import Api, ApiError, Query, Undecodable

T = TypeVar("T")
PAGE_SIZE = 500


async def describe_lost_pods(api: Api, evicted: Iterable[Pod], moment: Moment) -> tuple[str, ...]:
    """Name the pods that would not come back, and the Jobs that the drain fails."""
    by_owner: dict[Ref, list[Pod]] = {}
    notes = []
    for pod in evicted:
        if (owner := pod.metadata.controller) is None:
            continue
        if kind := OWNER_KINDS.get(owner.qualified_kind):
            by_owner.setdefault(kind.ref(owner.name, pod.namespace), []).append(pod)
        elif pod.runs_to_completion:
            notes.append(
                f"pod {'/'.join(pod.key)} runs to completion, so an eviction loses its work"
            )
    for ref, owned in by_owner.items():
        with suppress(ApiError):
            query = Query(fields=f"metadata.name={ref.name},metadata.namespace={ref.namespace}")
            owners, _ = await list_all(api, OWNER_KINDS[ref.kind], query)
            view = View.from_objects(*owners)
            notes += [describe_job_failure(view, pod, len(owned)) for pod in owned]
            notes.append(describe_pinned_node(view, owned[0]))
            if owners and isinstance(owners[0], ReplicaSet | StatefulSet):
                notes += await _describe_failures(api, owners[0], owned, moment)
    return tuple(dict.fromkeys(filter(None, notes)))


async def _describe_failures(
    api: Api, owner: ReplicaSet | StatefulSet, evicted: Iterable[Pod], moment: Moment
) -> list[str]:
    if owner.status.ready_replicas >= owner.spec.desired:
        return []
    labels = owner.spec.selector.match_labels if owner.spec.selector else {}
    selector = ",".join(f"{key}={value}" for key, value in labels.items())
    query = Query(labels=selector, fields=f"metadata.namespace={owner.namespace}")
    siblings, _ = await list_all(api, PODS, query)
    nodes = []
    for name in sorted({pod.node_name for pod in siblings if pod.node_name and not pod.is_ready}):
        nodes += (await list_all(api, NODES, Query(fields=f"metadata.name={name}")))[0]
    view = View.from_objects(owner, *siblings, *nodes)
    serving = (pod for pod in evicted if workload_health.is_serving(view, pod))
    return [
        f"pod {'/'.join(pod.key)} will not come back after its eviction: {failure}"
        for pod in serving
        if (failure := workload_health.find_start_failure(view, pod, moment))
    ]


async def list_all(
    api: Api, resource: Resource[T], query: Query
) -> tuple[list[T], list[Undecodable]]:
    items: list[T] = []
    broken: list[Undecodable] = []
    continue_token = ""
    while True:
        page = await api.list(resource, query, limit=PAGE_SIZE, continue_token=continue_token)
        items += page.items
        broken += page.undecodable
        continue_token = page.next
        if not continue_token:
            return items, broken
