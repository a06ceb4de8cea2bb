"""The registry of all reconcilers, and the functions that map object changes to their keys.

The operator and the simulator run the same registry. A reconciler's memory is None or its own
``Memory`` type, and may be lost at any time.

Map functions run on every change in the cluster, so each does only a lookup or two and ignores the
heartbeats of healthy nodes.
"""

from collections.abc import Callable, Iterable
from functools import wraps
from typing import Any

import msgspec

from unmoor.drain.clients import waits
from unmoor.drain.webhook import downtime
from unmoor.lifecycle import client_drains
from unmoor.lifecycle.beside import drain as beside_drain
from unmoor.lifecycle.beside import pools as beside_pools
from unmoor.lifecycle.beside import prices as beside_prices
from unmoor.lifecycle.disruption import (
    alert_query,
    observe_mode,
    partial_drain,
    search,
    soft_taint,
    status_checks,
    waiting_admission,
)
from unmoor.lifecycle.disruption import controller as disruption_controller
from unmoor.lifecycle.interruption import controller as interruption_controller
from unmoor.lifecycle.interruption import polling
from unmoor.lifecycle.moves import storage as move_storage
from unmoor.lifecycle.node_claim import (
    consistency,
    disruption_conditions,
    garbage_collection,
    lease_gc,
    pod_events,
)
from unmoor.lifecycle.node_claim import controller as node_claim_controller
from unmoor.lifecycle.provisioning import controller as provisioning_controller
from unmoor.lifecycle.provisioning import static_pools
from unmoor.lifecycle.shutdown import forced_detach, out_of_service, pod_cleanup
from unmoor.lifecycle.status import node_class, node_pool, settings, undecodable
from unmoor.lifecycle.termination import controller as termination_controller
from unmoor.lifecycle.usage import controller as usage_controller
from unmoor.lifecycle.usage import meter
from unmoor.model import usage_record
from unmoor.model.cluster import ConfigMap, Lease
from unmoor.model.core.meta import Key as ObjectKey
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import VolumeAttachment
from unmoor.model.core.workload import DaemonSet, Deployment
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_class import NodeClass
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS, NODES
from unmoor.model.moment import Moment
from unmoor.model.names import NODE_LEASES
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import OperatorIdentity, View
from unmoor.policy.modes.observe_mode import is_left_to_observer
from unmoor.policy.rescheduling import eviction_order
from unmoor.policy.soft_taints import lifting
from unmoor.runtime.reconcile.reconciler import (
    SINGLETON_KEY,
    ExecutionMode,
    Reconciler,
    StepFunction,
    WatchSpec,
    new_or_old,
)
from unmoor.steps.step import Step


def map_out_of_service_node(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    """Enqueue a node with the out-of-service taint.

    If ``unmoor.outOfService`` is on, also enqueue a node that is not Ready.
    """
    return [node.name for node in (old, new) if node and out_of_service.is_relevant(view, node)][:1]


def map_unready_node_with_volumes(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    """Enqueue a node that, before or after the change, is not Ready and has volumes mounted."""
    del view
    return [node.name for node in (old, new) if node and forced_detach.is_relevant(node)][:1]


def map_attachment_to_unready_node(
    view: View, old: VolumeAttachment | None, new: VolumeAttachment | None
) -> Iterable[str]:
    return map_unready_node_with_volumes(view, None, view.node(new_or_old(old, new).spec.node_name))


def map_shutdown_pod_to_owner(view: View, old: Pod | None, new: Pod | None) -> Iterable[str]:
    return (
        ()
        if view.settings.shutdown_pod_history_limit is None
        else _shutdown_pod_owners((new_or_old(old, new),))
    )


def map_node_to_shutdown_pod_owners(
    view: View, old: Node | None, new: Node | None
) -> Iterable[str]:
    if view.settings.shutdown_pod_history_limit is None or old is not None or new is None:
        return ()
    return _shutdown_pod_owners(view.pods_on(new.name))


def _shutdown_pod_owners(pods: Iterable[Pod]) -> list[str]:
    owners = (pod.metadata.controller for pod in pods if pod_cleanup.is_ended_by_shutdown(pod))
    return [owner.uid for owner in owners if owner is not None]


SHUTDOWN_RECONCILERS: tuple[Reconciler, ...] = (
    Reconciler(
        name="out-of-service",
        step=out_of_service.reconcile,
        watches=(WatchSpec("Node", map_out_of_service_node),),
        calls_fencing=True,
        observations_expire=True,
    ),
    Reconciler(
        name="forced-detach",
        step=forced_detach.reconcile,
        watches=(
            WatchSpec("Node", map_unready_node_with_volumes),
            WatchSpec("VolumeAttachment", map_attachment_to_unready_node, at_start=False),
        ),
    ),
    Reconciler(
        name="shutdown-cleanup",
        step=pod_cleanup.reconcile,
        watches=(
            WatchSpec("Pod", map_shutdown_pod_to_owner, at_start=False),
            WatchSpec("Node", map_node_to_shutdown_pod_owners),
        ),
    ),
)


# Termination.


def map_deleting_node(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    del view
    node = new or old  # A last step for a node that is gone releases the memory of its drain.
    return (node.name,) if node is not None and (node.is_deleting or node.has_drain_signal) else ()


def map_released_pod(view: View, old: Pod | None, new: Pod | None) -> Iterable[str]:
    del view, old
    if new is None or not (new.has_surge_marks or new.is_marked_surplus or new.has_surge_target):
        return ()
    return (new.node_name,)


def map_surging_deployment(
    view: View, old: Deployment | None, new: Deployment | None
) -> Iterable[str]:
    """``Recreate`` does not wait for a released pod, so its undo cannot wait for a poll."""
    if old is None or new is None or old.spec == new.spec:
        return ()
    return sorted({pod.node_name for pod in view.pods_owned_by(new.uid) if pod.is_released})


def map_pod_to_deleting_node(view: View, old: Pod | None, new: Pod | None) -> Iterable[str]:
    return _filter_deleting(view, {pod.spec.node_name for pod in (old, new) if pod is not None})


def map_pod_to_later_nodes(view: View, old: Pod | None, new: Pod | None) -> Iterable[str]:
    """When a pod starts terminating, enqueue the nodes that its Disruption drains later.

    Their evictions may be waiting for this one.
    """
    if old is None or new is None or old.is_deleting or not new.is_deleting:
        return ()
    return eviction_order.get_adjacent_nodes(view, new.node_name)[1]


def map_node_claim_to_deleting_nodes(
    view: View, old: NodeClaim | None, new: NodeClaim | None
) -> Iterable[str]:
    """Enqueue a NodeClaim's deleting nodes, since whether unmoor manages them may have changed."""
    ids = {obj.provider_id for obj in (old, new) if obj is not None}
    return _filter_deleting(view, {n.name for id_ in ids for n in view.nodes_by_provider_id(id_)})


def map_attachment_to_deleting_node(
    view: View, old: VolumeAttachment | None, new: VolumeAttachment | None
) -> Iterable[str]:
    return _filter_deleting(view, {obj.spec.node_name for obj in (old, new) if obj is not None})


def _filter_deleting(view: View, names: set[str]) -> Iterable[str]:
    nodes = filter(None, map(view.node, names))
    return sorted(node.name for node in nodes if node.is_deleting or node.has_drain_signal)


def map_held_node(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    del view, old
    return (new.name,) if new is not None and waits.has_client(new) else ()


# Beside Karpenter.


def map_tainted_node(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    del view
    return [node.name for node in (old, new) if node and node.has_disrupted_taint][:1]


def map_pod_to_tainted_node(view: View, old: Pod | None, new: Pod | None) -> Iterable[str]:
    return map_tainted_node(view, None, view.node(new_or_old(old, new).node_name))


def map_deleting_claim_to_node(
    view: View, old: NodeClaim | None, new: NodeClaim | None
) -> Iterable[str]:
    del old
    nodes = view.nodes_by_provider_id(new.provider_id) if new and new.is_deleting else ()
    return [node.name for node in nodes if node.has_disrupted_taint]


def map_disruption_to_nodes(
    view: View, old: Disruption | None, new: Disruption | None
) -> Iterable[str]:
    return [node.name for node in view.nodes_in(new_or_old(old, new).name)]


# NodeClaims.


def map_node_claim(view: View, old: NodeClaim | None, new: NodeClaim | None) -> Iterable[str]:
    """Enqueue the NodeClaim itself, and any other NodeClaim with the same instance."""
    node_claims = [obj for obj in (old, new) if obj is not None]
    ids = {id_ for obj in node_claims for id_ in obj.provider_ids}
    others = {obj.name for id_ in ids for obj in view.node_claims_for_instance(id_)}
    return sorted(others | {obj.name for obj in node_claims})


def map_node_to_node_claim(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    return _node_claim_names(view, {obj.provider_id for obj in (old, new) if obj is not None})


def map_pod_to_node_claim(view: View, old: Pod | None, new: Pod | None) -> Iterable[str]:
    names = {pod.spec.node_name or pod.nominated_to for pod in (old, new) if pod is not None}
    nodes = [node for name in names if (node := view.node(name)) is not None]
    return _node_claim_names(view, {node.spec.provider_id for node in nodes})


def map_node_pool_to_node_claims(
    view: View, old: NodePool | None, new: NodePool | None
) -> Iterable[str]:
    if old is not None and new is not None and _node_pool_state(old) == _node_pool_state(new):
        return ()
    names = {obj.name for obj in (old, new) if obj is not None}
    return [obj.name for name in sorted(names) for obj in view.node_claims_launched_by(name)]


def _node_pool_state(pool: NodePool) -> tuple[object, ...]:
    """Return the fields of a NodePool whose change requeues its NodeClaims.

    They include the hash annotation, without which static drift is not detected.
    """
    stamp = pool.metadata.annotations.get(pool.terms.pool_hash)
    return (pool.uid, pool.definition, pool.is_deleting, stamp)


def _node_claim_names(view: View, provider_ids: set[str]) -> Iterable[str]:
    return [
        obj.name for id_ in sorted(provider_ids) for obj in view.node_claims_by_provider_id(id_)
    ]


# Singleton reconcilers, and the rest.


def map_unschedulable_pod(view: View, old: Pod | None, new: Pod | None) -> Iterable[str]:
    del view
    return (SINGLETON_KEY,) if _needs_capacity(new) and not _needs_capacity(old) else ()


def _needs_capacity(pod: Pod | None) -> bool:
    if pod is None or pod.node_name or pod.nominated_to:
        return False
    return pod.is_unschedulable


def map_departing_node(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    """Trigger provisioning when a node starts deleting, or disappears with nominated pods."""
    if new is None:
        return (SINGLETON_KEY,) if old is not None and view.pods_nominated_to(old.name) else ()
    is_deleting = new.is_deleting
    return (SINGLETON_KEY,) if is_deleting and (old is None or not old.is_deleting) else ()


def map_reclaimed_node_claim(
    view: View, old: NodeClaim | None, new: NodeClaim | None
) -> Iterable[str]:
    del view
    return (SINGLETON_KEY,) if _is_reclaimed(new) and not _is_reclaimed(old) else ()


def _is_reclaimed(obj: NodeClaim | None) -> bool:
    return obj is not None and obj.is_deleting and obj.reclaim_at is not None


def map_disruption(view: View, old: Disruption | None, new: Disruption | None) -> Iterable[str]:
    return () if is_left_to_observer(view, new_or_old(old, new)) else (SINGLETON_KEY,)


def map_disrupted_node(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    del view
    return (SINGLETON_KEY,) if any(obj is not None and obj.disruption for obj in (old, new)) else ()


def map_partial_drain(view: View, old: Disruption | None, new: Disruption | None) -> Iterable[str]:
    del view
    command = new_or_old(old, new)
    return (command.name,) if command.status.partial_drain.started_at else ()


def map_partly_drained_node(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    del view
    return sorted({node.partial_drain for node in (old, new) if node and node.partial_drain})


def map_pod_to_partial_drains(view: View, old: Pod | None, new: Pod | None) -> Iterable[str]:
    return [
        command.name
        for command in view.disruptions_with_partial_drains()
        for owner in command.status.partial_drain.owners
        if (controller := new_or_old(old, new).metadata.controller) and controller.uid == owner.uid
    ]


def map_soft_tainted_node(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    del view
    return (SINGLETON_KEY,) if (old.rank if old else 0) != (new.rank if new else 0) else ()


def map_removal_by_karpenter(
    view: View, old: Node | NodeClaim | None, new: Node | NodeClaim | None
) -> Iterable[str]:
    has_begun = old and new and lifting.is_removed(new) and not lifting.is_removed(old)
    return (SINGLETON_KEY,) if has_begun and view.identity.is_beside else ()


def map_edited_pool(view: View, old: NodePool | None, new: NodePool | None) -> Iterable[str]:
    del view
    is_edited = old and new and old.metadata.annotations != new.metadata.annotations
    return (SINGLETON_KEY,) if is_edited else ()


def map_pool_to_prices(view: View, old: NodePool | None, new: NodePool | None) -> Iterable[str]:
    has_status = view.observation(QueryKind.PRICES, SINGLETON_KEY) is not None
    return (SINGLETON_KEY,) if has_status and _is_edited(old, new) else ()


def _is_edited(old: NodePool | None, new: NodePool | None) -> bool:
    if old is None or new is None:
        return True
    return (old.spec, old.metadata.annotations) != (new.spec, new.metadata.annotations)


def map_waiting_node(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    del view
    return {node.name for node in (old, new) if node is not None and node.is_waiting}


def map_pod_to_waiting_node(view: View, old: Pod | None, new: Pod | None) -> Iterable[str]:
    if new is not None and new.is_unschedulable and not (old and old.is_unschedulable):
        return _list_waiting_nodes(view)
    before, after = (pod.node_name if pod else "" for pod in (old, new))
    return map_waiting_node(view, None, view.node(after or before)) if before != after else ()


def map_daemon_set_to_waiting_nodes(
    view: View, old: DaemonSet | None, new: DaemonSet | None
) -> Iterable[str]:
    if old and new and old.metadata.generation == new.metadata.generation:
        return ()
    return _list_waiting_nodes(view)


def _list_waiting_nodes(view: View) -> list[str]:
    return sorted(node.name for node in view.all(NODES).values() if node.is_waiting)


def map_replacement_node_claim(
    view: View, old: NodeClaim | None, new: NodeClaim | None
) -> Iterable[str]:
    del view
    return (SINGLETON_KEY,) if any(m is not None and m.replacement_for for m in (old, new)) else ()


def map_gone_node_claim(view: View, old: NodeClaim | None, new: NodeClaim | None) -> Iterable[str]:
    del view
    return (SINGLETON_KEY,) if new and new.is_gone and not (old and old.is_gone) else ()


def map_node_pool(view: View, old: NodePool | None, new: NodePool | None) -> Iterable[str]:
    del view
    return (new_or_old(old, new).name,)


def map_template(view: View, old: NodeClass | None, new: NodeClass | None) -> Iterable[str]:
    del view
    return (new_or_old(old, new).name,)


def map_node_pool_to_template(
    view: View, old: NodePool | None, new: NodePool | None
) -> Iterable[str]:
    del view
    before, after = (None if obj is None else obj.node_class_ref for obj in (old, new))
    return (after.name,) if after is not None and after != before else ()


def map_claim_to_node_class(
    view: View, old: NodeClaim | None, new: NodeClaim | None
) -> Iterable[str]:
    """An EC2NodeClass waits for its claims to become managed, and to be removed."""
    del view
    if old is None or old.api is not KarpenterApi.V1 or (ref := old.spec.node_class_ref) is None:
        return ()
    return (ref.name,) if new is None or new.managed_by != old.managed_by else ()


def map_template_to_node_claims(
    view: View, old: NodeClass | None, new: NodeClass | None
) -> Iterable[str]:
    pools = map_template_to_pools(view, old, new)
    return [obj.name for owner in pools for obj in view.node_claims_launched_by(owner)]


def map_template_to_pools(view: View, old: NodeClass | None, new: NodeClass | None) -> list[str]:
    name = new_or_old(old, new).name
    return [
        obj.name
        for obj in view.sorted(NODE_POOLS)
        if obj.node_class_ref is not None and obj.node_class_ref.name == name
    ]


def map_node_claim_to_node_pool(
    view: View, old: NodeClaim | None, new: NodeClaim | None
) -> Iterable[str]:
    if old is not None and new is not None and _usage_state(old) == _usage_state(new):
        return ()
    return _existing_node_pools(view, {m.node_pool_name for m in (old, new) if m is not None})


def map_node_to_node_pool(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    if old is not None and new is not None and _usage_state(old) == _usage_state(new):
        return ()
    nodes = [obj for obj in (old, new) if obj is not None]
    node_claims = [m for node in nodes for m in view.node_claims_by_provider_id(node.provider_id)]
    names = {node.node_pool_name for node in nodes}
    return _existing_node_pools(
        view, names | {node_claim.node_pool_name for node_claim in node_claims}
    )


def map_member_to_static_pool(
    view: View, old: NodeClaim | Node | None, new: NodeClaim | Node | None
) -> Iterable[str]:
    if old is not None and new is not None:
        before, after = ((obj.is_deleting, obj.metadata.annotations) for obj in (old, new))
        if before == after:
            return ()
    pools = (view.node_pool(obj.node_pool_name) for obj in (old, new) if obj is not None)
    return sorted({pool.name for pool in pools if pool is not None and pool.is_static})


def _usage_state(obj: NodeClaim | Node) -> tuple[object, ...]:
    own = obj.managed_by if isinstance(obj, NodeClaim) else obj.status.allocatable
    return (obj.uid, obj.node_pool_name, obj.provider_id, obj.status.capacity, own)


def _existing_node_pools(view: View, names: set[str]) -> Iterable[str]:
    return sorted(name for name in names if view.node_pool(name) is not None)


def map_unowned_lease(view: View, old: Lease | None, new: Lease | None) -> Iterable[str]:
    """Enqueue a node Lease that has no owner references. Ignore all other Leases."""
    del view, old
    if new is None or new.namespace != NODE_LEASES or new.metadata.owner_references:
        return ()
    return (new.name,)


def map_deleted_node_to_lease(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    del view
    return (old.name,) if old is not None and new is None else ()


def map_settings(view: View, old: ConfigMap | None, new: ConfigMap | None) -> Iterable[ObjectKey]:
    """Enqueue the settings ConfigMap. The view also gets the record, from each write of it."""
    del view, old
    return (new.key,) if new is not None and new.name != usage_record.CONFIG_MAP_NAME else ()


def map_priced_node(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    del view
    return (SINGLETON_KEY,) if meter.is_node_changed(old, new) else ()


def _on_v1(kind: str, map_keys: Callable[[View, Any, Any], Iterable[Any]]) -> WatchSpec:
    """Return a watch that enqueues nothing on v1alpha5."""

    @wraps(map_keys)
    def map_on_v1(view: View, old: Any, new: Any) -> Iterable[Any]:
        return map_keys(view, old, new) if view.identity.api is KarpenterApi.V1 else ()

    return WatchSpec(kind, map_on_v1, at_start=kind in {"NodePool", "NodeClaim"})


def _observe_only(step: StepFunction) -> StepFunction:
    def observe(view: View, key: Any, memory: Any, moment: Moment) -> Step[Any]:
        return observe_mode.drop_writes(step(view, key, memory, moment))

    return observe


_DISRUPTION_WATCHES = (
    WatchSpec("Disruption", map_disruption),
    WatchSpec("Node", map_disrupted_node),
    WatchSpec("NodeClaim", map_replacement_node_claim),
    WatchSpec("NodeClaim", map_gone_node_claim, at_start=False),
)

RECONCILERS: tuple[Reconciler, ...] = (
    Reconciler(
        name="termination",
        step=termination_controller.reconcile,
        watches=(
            WatchSpec("Node", map_deleting_node),
            WatchSpec("Pod", map_pod_to_deleting_node, at_start=False),
            WatchSpec("Pod", map_pod_to_later_nodes, at_start=False),
            WatchSpec("Pod", map_released_pod),
            WatchSpec("Deployment", map_surging_deployment, at_start=False),
            WatchSpec("NodeClaim", map_node_claim_to_deleting_nodes),
            WatchSpec("VolumeAttachment", map_attachment_to_deleting_node),
        ),
    ),
    Reconciler(
        name="machine",
        step=node_claim_controller.reconcile,
        watches=(
            WatchSpec("NodeClaim", map_node_claim),
            WatchSpec("Node", map_node_to_node_claim),
            WatchSpec("NodePool", map_node_pool_to_node_claims),
        ),
    ),
    Reconciler(
        name="disruption-conditions",
        step=disruption_conditions.reconcile,
        watches=(
            WatchSpec("NodeClaim", map_node_claim),
            WatchSpec("Node", map_node_to_node_claim),
            WatchSpec("Pod", map_pod_to_node_claim, at_start=False),
            WatchSpec("NodePool", map_node_pool_to_node_claims),
            WatchSpec("EC2NodeClass", map_template_to_node_claims, at_start=False),
        ),
    ),
    Reconciler(
        name="pod-events",
        step=pod_events.reconcile,
        watches=(
            _on_v1("NodeClaim", map_node_claim),
            _on_v1("Pod", map_pod_to_node_claim),
            _on_v1("NodePool", map_node_pool_to_node_claims),
        ),
    ),
    Reconciler(
        name="disruption-commands",
        step=disruption_controller.reconcile,
        keep_between_terms=disruption_controller.keep_stall_timers,
        watches=_DISRUPTION_WATCHES,
        resync_s=lambda view: view.settings.timing.disruption_interval_s,
        is_singleton=True,
        mode=ExecutionMode.WORKER,
    ),
    Reconciler(
        name="deprovisioning",
        step=search.reconcile,
        watches=_DISRUPTION_WATCHES,
        resync_s=lambda view: view.settings.timing.disruption_interval_s,
        is_singleton=True,
        mode=ExecutionMode.SEARCH_WORKER,
    ),
    Reconciler(
        name="partial-drain",
        step=partial_drain.reconcile,
        watches=(
            WatchSpec("Disruption", map_partial_drain),
            WatchSpec("Node", map_partly_drained_node),
            WatchSpec("Pod", map_pod_to_partial_drains, at_start=False),
        ),
    ),
    Reconciler(
        name="pod-moves",
        step=move_storage.reconcile,
        triggered_by=QueryKind.MOVE,
        is_singleton=True,
    ),
    Reconciler(
        name="alert-query", step=alert_query.poll, is_singleton=True, observations_expire=True
    ),
    Reconciler(name="alert-status", step=alert_query.record, triggered_by=QueryKind.ALERTS),
    Reconciler(name="status-checks", step=status_checks.poll, is_singleton=True),
    Reconciler(
        name="status-check-results", step=status_checks.record, triggered_by=QueryKind.STATUS_CHECKS
    ),
    Reconciler(
        name="waiting-daemons",
        step=waiting_admission.reconcile,
        watches=(
            WatchSpec("Node", map_waiting_node),
            WatchSpec("Pod", map_pod_to_waiting_node, at_start=False),
            WatchSpec("DaemonSet", map_daemon_set_to_waiting_nodes, at_start=False),
        ),
    ),
    Reconciler(
        name="steering",
        step=soft_taint.reconcile,
        watches=(
            WatchSpec("Disruption", map_disruption),
            WatchSpec("Node", map_soft_tainted_node),
            WatchSpec("Node", map_removal_by_karpenter, at_start=False),
            WatchSpec("NodeClaim", map_removal_by_karpenter, at_start=False),
            WatchSpec("NodePool", map_edited_pool, at_start=False),
        ),
        triggered_by=QueryKind.RANKS,
        is_singleton=True,
        mode=ExecutionMode.URGENT_WORKER,
    ),
    Reconciler(
        name="provisioning",
        step=provisioning_controller.reconcile,
        watches=(
            WatchSpec("Pod", map_unschedulable_pod),
            WatchSpec("Node", map_departing_node),
            WatchSpec("NodeClaim", map_reclaimed_node_claim, at_start=False),
        ),
        is_singleton=True,
        mode=ExecutionMode.URGENT_WORKER,
    ),
    Reconciler(
        name="static-pools",
        step=static_pools.reconcile,
        watches=(
            _on_v1("NodePool", map_node_pool),
            _on_v1("NodeClaim", map_member_to_static_pool),
            _on_v1("Node", map_member_to_static_pool),
        ),
        mode=ExecutionMode.WORKER,
    ),
    Reconciler(
        name="interruption",
        step=interruption_controller.reconcile,
        triggered_by=QueryKind.INTERRUPTION,
        is_urgent=True,
    ),
    Reconciler(name="interruption-queue", step=polling.receive, is_singleton=True, is_urgent=True),
    Reconciler(name="scheduled-events", step=polling.find_scheduled, is_singleton=True),
    Reconciler(
        name="garbage",
        step=garbage_collection.reconcile,
        resync_s=lambda view: view.settings.timing.machine_gc_interval_s,
        is_singleton=True,
        mode=ExecutionMode.WORKER,
    ),
    Reconciler(
        name="leases",
        step=lease_gc.reconcile,
        watches=(
            WatchSpec("Lease", map_unowned_lease),
            WatchSpec("Node", map_deleted_node_to_lease),
        ),
    ),
    Reconciler(
        name="consistency",
        step=consistency.reconcile,
        watches=(WatchSpec("NodeClaim", map_node_claim),),
    ),
    Reconciler(
        name="provisioner",
        step=node_pool.reconcile,
        watches=(
            WatchSpec("NodePool", map_node_pool),
            WatchSpec("NodeClaim", map_node_claim_to_node_pool, at_start=False),
            WatchSpec("Node", map_node_to_node_pool, at_start=False),
            _on_v1("EC2NodeClass", map_template_to_pools),
        ),
        resync_s=lambda view: view.settings.timing.provisioner_metrics_interval_s,
        mode=ExecutionMode.WORKER,
    ),
    Reconciler(
        name="node-template",
        step=node_class.reconcile,
        watches=(
            WatchSpec("EC2NodeClass", map_template),
            WatchSpec("NodePool", map_node_pool_to_template),
            WatchSpec("NodeClaim", map_claim_to_node_class, at_start=False),
        ),
    ),
    Reconciler(
        name="unreadable",
        step=undecodable.reconcile,
        resync_s=lambda view: view.settings.timing.resync_interval_s,
        is_singleton=True,
    ),
    Reconciler(
        name="settings", step=settings.reconcile, watches=(WatchSpec("ConfigMap", map_settings),)
    ),
    *SHUTDOWN_RECONCILERS,
)
"""Every reconciler, in the order of the controllers reference page."""

_PRICES = Reconciler(
    name="prices",
    step=beside_prices.reconcile,
    watches=(WatchSpec("NodePool", map_pool_to_prices),),
    triggered_by=QueryKind.PRICES,
)

BESIDE_RECONCILERS: tuple[Reconciler, ...] = (
    Reconciler(
        name="drain",
        step=beside_drain.reconcile,
        watches=(
            WatchSpec("Node", map_tainted_node),
            WatchSpec("NodeClaim", map_deleting_claim_to_node, at_start=False),
            WatchSpec("Disruption", map_disruption_to_nodes, at_start=False),
            WatchSpec("Pod", map_pod_to_tainted_node, at_start=False),
            WatchSpec("Pod", map_pod_to_later_nodes, at_start=False),
            WatchSpec("Pod", map_released_pod),
            WatchSpec("Deployment", map_surging_deployment, at_start=False),
        ),
    ),
    Reconciler(
        name="handover",
        step=beside_pools.reconcile,
        watches=(WatchSpec("NodePool", map_node_pool),),
        resync_s=lambda view: view.settings.timing.resync_interval_s,
    ),
    _PRICES,
    *(
        entry
        for entry in RECONCILERS
        if entry.name in {"deprovisioning", "alert-query", "alert-status", "unreadable", "settings"}
        or entry.name in {"status-checks", "status-check-results", "waiting-daemons", "steering"}
        or entry.name in {"disruption-commands", "partial-drain", "pod-moves"}
    ),
)
"""The reconcilers that run beside Karpenter, which does everything else."""

OBSERVE_MODE_RECONCILERS: tuple[Reconciler, ...] = tuple(
    msgspec.structs.replace(entry, step=_observe_only(entry.step))
    for entry in RECONCILERS
    if entry.name
    in {
        "disruption-conditions",
        "disruption-commands",
        "deprovisioning",
        "alert-query",
        "node-template",
        "unreadable",
        "settings",
        "out-of-service",
        "forced-detach",
    }
)
"""The reconcilers of observe mode, which never change a node, pod or NodeClaim."""

RECORD = Reconciler(
    name=usage_controller.NAME,
    step=usage_controller.reconcile,
    keep_between_terms=usage_controller.keep_unsaved_samples,
    watches=(
        WatchSpec("Node", map_priced_node, at_start=False),
        WatchSpec("NodeClaim", map_gone_node_claim, at_start=False),
    ),
    is_singleton=True,
    mode=ExecutionMode.WORKER,
)
"""It runs in every mode but rescue, and writes its record in observe mode too."""

_RESCUE_MODE = frozenset({"out-of-service", "forced-detach", "unreadable", "settings"})


_WEBHOOK_DRAINS = Reconciler(
    name="webhook-drains",
    step=client_drains.reconcile,
    watches=(
        WatchSpec("Node", map_held_node),
        WatchSpec("Pod", map_released_pod),
        WatchSpec("Deployment", map_surging_deployment, at_start=False),
    ),
    triggered_by=QueryKind.EXTERNAL_DRAIN,
)
_WEBHOOK_DOWNTIME = Reconciler(
    name="webhook-downtime", step=downtime.reconcile, triggered_by=QueryKind.EVICTION_BELOW_FLOOR
)
WEBHOOK_RECONCILERS = (_WEBHOOK_DRAINS, _WEBHOOK_DOWNTIME)
"""They run in any mode that has the eviction webhook."""


def select_reconcilers(identity: OperatorIdentity) -> tuple[Reconciler, ...]:
    if not identity.has_webhook:
        return _select_for_mode(identity)
    webhook = (_WEBHOOK_DOWNTIME,) if identity.is_observing else WEBHOOK_RECONCILERS
    return (*_select_for_mode(identity), *webhook)


def _select_for_mode(identity: OperatorIdentity) -> tuple[Reconciler, ...]:
    if identity.is_webhook_only:
        return tuple(entry for entry in RECONCILERS if entry.name == "settings")
    if identity.is_rescue_only:
        available = OBSERVE_MODE_RECONCILERS if identity.is_observing else RECONCILERS
        return tuple(entry for entry in available if entry.name in _RESCUE_MODE)
    return (*_select_for_disruption(identity), RECORD)


def _select_for_disruption(identity: OperatorIdentity) -> tuple[Reconciler, ...]:
    if not identity.is_observing:
        return BESIDE_RECONCILERS if identity.is_beside else RECONCILERS
    if not identity.is_beside:
        return OBSERVE_MODE_RECONCILERS
    beside = {entry.name for entry in BESIDE_RECONCILERS}
    return (*(r for r in OBSERVE_MODE_RECONCILERS if r.name in beside), _PRICES)
