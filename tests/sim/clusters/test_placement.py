"""Generated placements pass the engine's filters."""

from collections import Counter

import msgspec

from tests.support import builders
from tests.support.sim.generated_clusters import decode_objects, generate
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.engine.pods.pod_info import build_pod_info, max_relaxation
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.scheduling import reference, topology
from unmoor.engine.scheduling.nodes import ExistingNode
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.sim.clusters.profile import hard_profile

BROKEN_BY_SCALE_DOWN = {Constraint.SPREAD, Constraint.POD_AFFINITY}
"""These hold only at scheduling time, and the scale-down can invalidate them."""


def filter_failures(pod: Pod, view: View) -> tuple[FilterFailure, ...]:
    """Return the filter failures for scheduling a bound pod onto its own node again."""
    state = build_cluster_state(view, ec2_types(), rescheduling=[pod.key])
    nodes = [ExistingNode(state_node, view) for state_node in state.nodes]
    (own_node,) = (node for node in nodes if node.name == pod.node_name)
    pending = msgspec.structs.replace(pod, spec=msgspec.structs.replace(pod.spec, node_name=""))
    relaxation = max_relaxation(pending, has_soft_taints=True)
    pod_info = build_pod_info(pending, view, relaxation, has_soft_taints=True)
    return reference.filter_existing_node(
        pod_info, topology.build_topology(pod_info, view, nodes, {}), own_node
    )


def test_bound_pods_pass_the_filters_on_their_nodes() -> None:
    failures = Counter[Constraint]()
    checked = 0
    for seed in range(12):
        objects = generate(hard_profile(seed))
        present = sorted({ref.kind for ref, _ in objects} & kinds.KINDS.keys())
        everything = [obj for kind in present for obj in decode_objects(objects, kinds.KINDS[kind])]
        view = View.from_objects(*everything, identity=builders.IDENTITY)
        for pod in decode_objects(objects, kinds.PODS):
            if pod.node_name and not pod.is_daemon:
                failures.update(failure.constraint for failure in filter_failures(pod, view))
                checked += 1

    assert failures.keys() <= BROKEN_BY_SCALE_DOWN
    assert failures.total() < checked / 20
    assert checked > 100
