"""Shared setup for the conformance tests."""

from tests.conformance.kube_scheduler.case import ConformanceCase
from tests.support.conformance import decoding
from tests.support.engine import mutants
from tests.support.engine.mutants import Engine
from unmoor.model.state.snapshot import View


def case_view(case: ConformanceCase) -> View:
    return decoding.build_view(case.cluster, incoming=[case.pod])


def feasible_nodes(case: ConformanceCase, engine: Engine = mutants.unmodified) -> set[str]:
    """Return the nodes that the reference filters of ``engine`` accept, ignoring preferences."""
    pod_infos, filters, reference = (
        engine("pods.pod_info"),
        engine("scheduling.filters"),
        engine("scheduling.reference"),
    )
    view = case_view(case)
    pod = decoding.read_pod(case.pod)
    relaxation = pod_infos.max_relaxation(pod, has_soft_taints=True)
    pod_info = pod_infos.build_pod_info(pod, view, relaxation, has_soft_taints=True)
    nodes = engine("snapshot.builder").build_cluster_state(view, ()).nodes
    node_infos = [engine("scheduling.nodes").ExistingNode(state_node, view) for state_node in nodes]
    topology = engine("scheduling.topology").build_topology(pod_info, view, node_infos, {})
    return {
        node_info.name
        for node_info in node_infos
        if not filters.prefilter_pod(pod_info)
        and not reference.filter_existing_node(pod_info, topology, node_info)
    }
