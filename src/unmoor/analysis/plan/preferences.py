"""Finds out whether the preferences of moved pods make a command launch more nodes."""

from msgspec.structs import replace

from unmoor.drain import pods
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names, pluralize
from unmoor.policy.context.context import DisruptionContext


def describe_extra_nodes(ctx: DisruptionContext, node_names: list[str]) -> tuple[str, str] | None:
    """Return a pod whose preferences add replacements for these nodes, and a message; or None."""
    simulation = ctx.simulation
    if simulation is None:
        return None
    moved = (pod for name in node_names for pod in simulation.get_displaced_pods(name))
    plain = {pod.key: bare for pod in moved if (bare := _drop_preferences(pod)) != pod}
    if not plain or (count := len(simulation.simulate_removal(node_names).node_claims)) <= 1:
        return None
    outcome = simulation.with_nodes(
        replace(node, pods=tuple(plain.get(pod.key, pod) for pod in node.pods))
        if node.name in node_names
        else node
        for node in simulation.state.nodes
    ).simulate_removal(node_names)
    if not outcome.is_feasible or (fewer := len(outcome.node_claims)) >= count:
        return None
    workloads = sorted({" ".join(pods.get_top_owner(ctx.view, pod)) for pod in plain.values()})
    return "/".join(min(plain)), (
        f"the preferred affinity or topology spread of {format_names(workloads)} is honored, so "
        f"the pods need {pluralize(count, 'new node')}; without it they would need {fewer}"
    )


def _drop_preferences(pod: Pod) -> Pod:
    spec = pod.spec
    if (affinity := spec.affinity) is not None:
        node, with_pods, without_pods = (
            affinity.node_affinity,
            affinity.pod_affinity,
            affinity.pod_anti_affinity,
        )
        affinity = replace(
            affinity,
            node_affinity=node and replace(node, preferred=()),
            pod_affinity=with_pods and replace(with_pods, preferred=()),
            pod_anti_affinity=without_pods and replace(without_pods, preferred=()),
        )
    spreads = spec.topology_spread_constraints
    hard = tuple(spread for spread in spreads if spread.is_hard)
    return replace(pod, spec=replace(spec, affinity=affinity, topology_spread_constraints=hard))
