"""Says what a manual drain does to the owners of the pods that it evicts.

The drain itself needs no access to the owners, so whatever cannot be read is skipped.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress

from unmoor.drain.workloads import workload_health
from unmoor.engine.pods.replacement import OWNER_KINDS, describe_pinned_node
from unmoor.model import names
from unmoor.model.core.meta import Ref
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet, StatefulSet
from unmoor.model.formatting import format_names
from unmoor.model.kinds import NODES, PODS, REPLICA_SETS, Resource
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.jobs.job_failure import describe_job_failure
from unmoor.runtime.paging import list_pages
from unmoor.runtime.ports import Api, ApiError, Query, Undecodable

PAGE_SIZE = 500


async def describe_lost_pods(api: Api, evicted: Iterable[Pod], moment: Moment) -> tuple[str, ...]:
    """Name the pods that may not come back, the last serving ones, and the Jobs that fail."""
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
    nodes = View.from_objects()
    if by_owner:
        drained = next(iter(by_owner.values()))[0].node_name
        with suppress(ApiError):
            nodes = View.from_objects(*(await list_all(api, NODES, Query()))[0])
            notes += await _describe_stuck_nodes(api, drained, nodes, moment)
    for ref, owned in by_owner.items():
        with suppress(ApiError):
            query = Query(fields=f"metadata.name={ref.name},metadata.namespace={ref.namespace}")
            owners, _ = await list_all(api, OWNER_KINDS[ref.kind], query)
            view = View.from_objects(*owners)
            notes += [describe_job_failure(view, pod, len(owned)) for pod in owned]
            notes.append(describe_pinned_node(view, owned[0]))
            if owners and isinstance(owners[0], ReplicaSet | StatefulSet):
                notes += await _describe_failures(api, owners[0], owned, nodes, moment)
    return tuple(dict.fromkeys(filter(None, notes)))


async def _describe_failures(
    api: Api,
    owner: ReplicaSet | StatefulSet,
    evicted: Sequence[Pod],
    nodes: View,
    moment: Moment,
) -> list[str]:
    if owner.status.ready_replicas >= owner.spec.desired and not nodes.has_shifted_zone:
        return []
    labels = owner.spec.selector.match_labels if owner.spec.selector else {}
    selector = ",".join(f"{key}={value}" for key, value in labels.items())
    query = Query(labels=selector, fields=f"metadata.namespace={owner.namespace}")
    siblings, _ = await list_all(api, PODS, query)
    hosts = filter(None, map(nodes.node, sorted({pod.node_name for pod in siblings})))
    shifted = (node for node in nodes.sorted(NODES) if node.has_taint(names.ZONAL_SHIFT))
    view = View.from_objects(owner, *siblings, *{n.name: n for n in (*hosts, *shifted)}.values())
    serving = [pod for pod in evicted if workload_health.is_serving(view, pod)]
    notes = [
        f"pod {'/'.join(pod.key)} will not come back after its eviction: {failure}"
        for pod in serving
        if (failure := workload_health.find_start_failure(view, pod, moment))
    ]
    replicas = workload_health.list_replicas(view, owner.uid)
    others = [pod for pod in replicas if pod.is_ready and pod.node_name != evicted[0].node_name]
    if serving and others and not any(workload_health.is_serving(view, pod) for pod in others):
        notes.append(
            f"pod {'/'.join(serving[-1].key)} is the last serving replica of its workload, because "
            "a zonal shift takes the traffic from "
            f"{format_names(['/'.join(pod.key) for pod in others])}"
        )
    return notes


async def _describe_stuck_nodes(api: Api, drained: str, nodes: View, moment: Moment) -> list[str]:
    """Name the nodes that cannot start pods, since kube-scheduler still sends pods to them."""
    pending, _ = await list_all(api, PODS, Query(fields="status.phase=Pending"))
    others = [node for node in nodes.sorted(NODES) if node.name != drained and not node.is_cordoned]
    # The pending pods alone show the suspects. A pod that has started since then clears its node.
    suspects = workload_health.StuckNodes(View.from_objects(*others, *pending), moment).find_all()
    found: list[Pod] = []
    for name in suspects:
        found += (await list_all(api, PODS, Query(fields=f"spec.nodeName={name}")))[0]
    stuck = workload_health.StuckNodes(View.from_objects(*others, *found), moment).find_all()
    return [
        f"evicted pods may be scheduled to node {name}, but {cause}; cordon that node first"
        for name, cause in stuck.items()
    ]


async def list_replica_sets(api: Api, pods: Iterable[Pod]) -> list[ReplicaSet]:
    """Return those ReplicaSets of the pods that the user may list."""
    keys = {
        (pod.namespace, owner.name)
        for pod in pods
        if (owner := pod.metadata.controller) and owner.qualified_kind == REPLICA_SETS.kind
    }
    replica_sets: list[ReplicaSet] = []
    for namespace, name in sorted(keys):
        with suppress(ApiError):
            query = Query(namespace=namespace, fields=f"metadata.name={name}")
            replica_sets += (await api.list(REPLICA_SETS, query)).items
    return replica_sets


async def list_all[T](
    api: Api, resource: Resource[T], query: Query
) -> tuple[list[T], list[Undecodable]]:
    items: list[T] = []
    broken: list[Undecodable] = []
    async for page in list_pages(api, resource, query, limit=PAGE_SIZE):
        items += page.items
        broken += page.undecodable
    return items, broken
