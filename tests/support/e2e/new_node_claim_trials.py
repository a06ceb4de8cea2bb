"""Builds a kube-scheduler trial from the engine's plan for removed nodes and new machines.

Some nodes are removed. Their pods and the pending ones go to remaining nodes, in-flight machines
and new machines. Each machine then becomes a node of a random allowed type and offering, and
kube-scheduler must bind each pod where it was nominated.

Unschedulable pods are not checked, since the actual type is usually larger than the smallest.
"""

from collections.abc import Collection, Mapping, Sequence
from random import Random

import msgspec

from tests.support.builders import node_manifest
from tests.support.conformance import decoding
from tests.support.e2e import existing_node_trials
from tests.support.e2e.existing_node_trials import Objects
from tests.support.e2e.scheduler_harness import Prediction, SchedulingCase
from unmoor.cloud import offering_selection
from unmoor.engine import solver
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.engine.scheduling.nodes import available_offerings
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.lifecycle.provisioning import node_claim_template
from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODES, PODS, PVCS, VOLUMES
from unmoor.model.state.snapshot import View

REMOVE_ONE_IN = 3


def build_trial(
    objects: Objects, types: Sequence[InstanceType], rng: Random
) -> tuple[SchedulingCase, SchedulingResult]:
    """Remove nodes, solve, and return the result as a trial."""
    view = decoding.build_view(objects)
    nodes = [node.name for node in view.sorted(NODES)]
    removed = frozenset(rng.sample(nodes, max(len(nodes) // REMOVE_ONE_IN, 1)))
    state = msgspec.structs.replace(build_cluster_state(view, types, without=removed), in_flight=())
    moving = {pod.key: pod for pod in view.sorted(PODS) if _needs_placement(pod, removed)}
    plan = solver.solve(state, moving.values())
    by_name = {instance_type.name: instance_type for instance_type in types}
    # A plan's machines are called as no node can be.
    node_names = {
        node_claim.name: f"made-{index}" for index, node_claim in enumerate(plan.node_claims)
    }
    new_nodes = [
        _launch(
            msgspec.structs.replace(node_claim, name=node_names[node_claim.name]),
            by_name,
            view,
            rng,
        )
        for node_claim in plan.node_claims
    ]
    new_nodes += [state_node for state_node in state.nodes if not state_node.is_node]
    order = [
        Prediction(_pending(body), node_names.get(target, target))
        for key, target in plan.placements.items()
        for body in objects
        if body["kind"] == PODS.kind and _key(body) == key
    ]
    order += existing_node_trials.missing_daemon_pods(objects, view, new_nodes)
    visible = existing_node_trials.visible_objects(
        _with_new_volumes(objects, view, moving.values()), removed
    )
    return SchedulingCase([*visible, *map(_node, new_nodes)], order), plan


def _with_new_volumes(objects: Objects, view: View, moving: Collection[Pod]) -> Objects:
    """Drop the zone of ephemeral volumes, since they are recreated where the pod lands."""
    claims = (
        view.get(PVCS, f"{pod.name}-{volume.name}", pod.namespace)
        for pod in moving
        for volume in pod.spec.volumes
        if pod.node_name and volume.ephemeral is not None
    )
    old = {claim.spec.volume_name for claim in claims if claim}
    return [
        {**body, "spec": {k: v for k, v in body["spec"].items() if k != "nodeAffinity"}}
        if body["kind"] == VOLUMES.kind and body["metadata"]["name"] in old
        else body
        for body in objects
    ]


def _needs_placement(pod: Pod, removed: Collection[str]) -> bool:
    if pod.is_terminal or pod.is_deleting:
        return False
    owner = pod.metadata.controller
    if owner is not None and owner.kind == "DaemonSet":
        return False
    return not pod.node_name or pod.node_name in removed


def _key(body: JSON) -> tuple[str, str]:
    return body["metadata"]["namespace"], body["metadata"]["name"]


def _pending(body: JSON) -> JSON:
    spec = {field: body["spec"][field] for field in body["spec"] if field != "nodeName"}
    return {**body, "spec": spec}


def _launch(
    planned: NewNodeClaim, types: Mapping[str, InstanceType], view: View, rng: Random
) -> StateNode:
    """Return the machine's node, with a random allowed type and offering."""
    kind = types[rng.choice(planned.instance_types)]
    offering = rng.choice(available_offerings(kind, planned.requirements))
    node_pool = view.node_pool(planned.node_pool)
    assert node_pool is not None
    node_claim = node_claim_template.create(view, node_pool, planned, planned.name, types).body
    labels = offering_selection.build_labels(
        kind,
        zone=offering.zone,
        capacity_type=offering.capacity_type,
        extra=node_claim["metadata"]["labels"],
    )
    return StateNode(
        name=planned.name,
        labels={**labels, names.HOSTNAME: planned.name},
        taints=node_pool.spec.template.spec.taints,
        allocatable=kind.allocatable,
        is_node=False,
    )


def _node(state_node: StateNode) -> JSON:
    taints = [msgspec.to_builtins(taint) for taint in state_node.taints]
    body = node_manifest(state_node.name, {"labels": state_node.labels}, taints=taints)
    return body | {"status": {"allocatable": resources.render(state_node.allocatable)}}
