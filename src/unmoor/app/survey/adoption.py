"""How does a node of another controller come to count as ours, in memory, for a plan?

Must not: be applied to a cluster that unmoor runs.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from unmoor.app.survey.inventory import uid_for
from unmoor.lifecycle import disruption_conditions
from unmoor.model import kinds, names
from unmoor.model.base import Condition, Object, ObjectMeta, OwnerReference, annotated, with_meta
from unmoor.model.machine import LIVING_CONDITIONS, READY, Machine, MachineStatus
from unmoor.model.moment import Moment, later
from unmoor.model.node import Node
from unmoor.model.provisioner import Provisioner
from unmoor.policy import lifetime, protection
from unmoor.policy.ownership import scheme_of
from unmoor.runtime.store import Store

DISRUPTION_TAINTS = {
    "karpenter.sh/disrupted": "by-karpenter",
    "karpenter.sh/disruption": "by-karpenter",
    "ToBeDeletedByClusterAutoscaler": "by-cluster-autoscaler",
}
"""Taints of nodes that another controller is removing, and what that disruption is called."""


def put(store: Store, obj: Object) -> None:
    """Store an object in place of its namesake, whatever their versions."""
    store.put(kinds.KINDS[kinds.KIND_OF[type(obj)]], with_meta(obj, resource_version=""))


def with_node_labels(provisioner: Provisioner, labels: Mapping[str, str]) -> Provisioner:
    """Give it these node labels; those that v1alpha5 restricts go into an annotation."""
    free = {key: one for key, one in labels.items() if not names.restricted_label_problem(key)}
    rest = ",".join(f"{key}={labels[key]}" for key in sorted(labels.keys() - free.keys()))
    free.pop(names.PROVISIONER_NAME, None)
    provisioner = replace(provisioner, spec=replace(provisioner.spec, labels=free))
    return annotated(provisioner, {names.NODE_LABELS: rest} if rest else {})


def adopt(store: Store, machine: Machine) -> None:
    """Store a Machine as ours, and tie its node to it and to its Provisioner."""
    provisioner = store.provisioner(machine.provisioner_name)
    machine = annotated(machine, {names.MANAGED_BY: store.identity.cluster})
    ref = machine.spec.machine_template_ref
    if provisioner is not None and not (ref and ref.name):
        spec = replace(machine.spec, machine_template_ref=provisioner.spec.provider_ref)
        machine = replace(machine, spec=spec)
    put(store, with_meta(machine, **_owned_by(provisioner)))
    for node in store.nodes_of(machine.provider_id):
        going = [one.key for one in node.spec.taints if one.key in DISRUPTION_TAINTS]
        annotations = {names.DISRUPTION: DISRUPTION_TAINTS[going[0]]} if going else {}
        for key in (names.MANAGED_BY, names.DRAIN_DEADLINE):
            if key in machine.metadata.annotations:
                annotations[key] = machine.metadata.annotations[key]
        labels = {**node.metadata.labels, names.PROVISIONER_NAME: machine.provisioner_name}
        put(store, with_meta(annotated(node, annotations), labels=labels, **_owned_by(machine)))


def _owned_by(owner: Object | None) -> dict[str, Any]:
    owners = []
    if owner is not None:
        kind, version = kinds.KIND_OF[type(owner)], kinds.MACHINES.api_version
        owners.append(OwnerReference(kind, owner.name, owner.uid, version, None, True))
    return {"owner_references": tuple(owners), "finalizers": (names.TERMINATION_FINALIZER,)}


def adopt_node(store: Store, node: Node, provisioner: Provisioner) -> None:
    """Make up the Machine of a node that has none."""
    scheme, meta = store.identity.scheme, node.metadata
    if scheme_of(node.provider_id) != scheme or len(store.nodes_of(node.provider_id)) > 1:
        node = replace(node, spec=replace(node.spec, provider_id=f"{scheme}:///{node.name}"))
    put(store, node)
    since = meta.creation_timestamp
    reached = (*LIVING_CONDITIONS, READY) if node.is_initialized else LIVING_CONDITIONS[:-1]
    inherited = {
        names.CONVERTED_FROM: provisioner.converted_from,
        names.DRAIN_DEADLINE: provisioner.spec.annotations.get(names.DRAIN_DEADLINE, ""),
    }
    machine = Machine(
        metadata=ObjectMeta(
            name=node.name,
            uid=uid_for("Machine", node.uid),
            creation_timestamp=since,
            labels={**meta.labels, names.PROVISIONER_NAME: provisioner.name},
            annotations={key: value for key, value in inherited.items() if value},
        ),
        status=MachineStatus(
            node_name=node.name,
            provider_id=node.provider_id,
            capacity=node.status.capacity,
            allocatable=node.status.allocatable,
            conditions=tuple(Condition(one, "True", last_transition_time=since) for one in reached),
        ),
    )
    adopt(store, machine)


def set_conditions(store: Store, moment: Moment) -> None:
    """Mark Machines as expired or empty, since when a running unmoor would have."""
    for machine in store.sorted(kinds.MACHINES):
        provisioner = store.provisioner(machine.provisioner_name)
        if provisioner is None:
            continue
        born = lifetime.born_at(store, machine) or moment.wall
        is_recorded = names.LAST_POD_EVENT in machine.metadata.annotations
        clocks = {
            disruption_conditions.expiration: later(
                born, lifetime.ttl_s(machine, provisioner) or 0
            ),
            disruption_conditions.emptiness: (
                protection.last_pod_event(machine) if is_recorded else moment.wall
            ),
        }
        held = {one.type: one for one in machine.status.conditions}
        for find, since in clocks.items():
            part = find(store, machine, provisioner, moment)
            if part.condition is not None and not machine.has(part.kind):
                held[part.kind] = replace(part.condition, last_transition_time=since)
        status = replace(machine.status, conditions=tuple(held.values()))
        put(store, replace(machine, status=status))
