"""Measures a disruption pass in a large cluster. Runs as its own process.

python -m tests.bench.disruption_pass --nodes 5000 --pods 100000

First the multi-node search runs alone. Then full passes run in which every simulation is computed
but treated as infeasible, so that all nodes are visited. Next, such a pass runs next to an idle
event loop to measure its latency. Last, the nodes are ranked. Generating and changing the cluster
is not timed.
"""

import asyncio
import gc
import time
from collections.abc import Collection
from typing import Any

import msgspec
from msgspec.structs import replace

from tests.bench.instruments import LoopLatency, Stopwatch, memory_mb, print_measured
from tests.bench.projected_cluster import ProjectedCluster
from unmoor.engine.results import SchedulingResult
from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.policy.consolidation.method import propose, should_disrupt
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation
from unmoor.policy.methods import last_search
from unmoor.policy.selection import eligibility
from unmoor.policy.soft_taints.ranks import rank_nodes
from unmoor.runtime.cache.store import Store
from unmoor.runtime.gc_tuning import GcTuner
from unmoor.runtime.reconcile.executor import ThreadExecutor
from unmoor.sim.clusters.profile import ClusterProfile
from unmoor.steps.verdict import Method

CHANGE_ONE_IN = 100
"""One pod in this many changes between two passes."""
INFEASIBLE_PLAN: SchedulingResult = SchedulingResult(unschedulable={("", "nonexistent"): ()})


class RejectingSimulation(SchedulingSimulation):
    """A simulation that computes every result and then reports it as infeasible."""

    def __init__(self, inner: SchedulingSimulation) -> None:
        """Share the state of ``inner``."""
        self.__dict__ = inner.__dict__

    def simulate_removal(self, nodes: Collection[str]) -> SchedulingResult:
        """Run the simulation and discard its result."""
        super().simulate_removal(nodes)
        return INFEASIBLE_PLAN

    def simulate_ordered_removal(self, *args: Any, **kwargs: Any) -> SchedulingResult:
        """Do the same for a repack."""
        super().simulate_ordered_removal(*args, **kwargs)
        return INFEASIBLE_PLAN

    def _derive(self, *args: Any) -> SchedulingSimulation:
        return RejectingSimulation(super()._derive(*args))


def with_metadata(obj: Pod, meta: dict[str, Any]) -> Pod:
    """The same object with some of its metadata changed."""
    return msgspec.structs.replace(obj, metadata=msgspec.structs.replace(obj.metadata, **meta))


def change_pods(store: Store, nodes: list[str], round_: int) -> int:
    """Change one pod in ``CHANGE_ONE_IN``, and return the count."""
    pods = [pod for pod in store.sorted(kinds.PODS) if pod.node_name][round_::CHANGE_ONE_IN]
    for index, pod in enumerate(pods):
        if index % 2 or pod.spec.resource_claims:  # A claim cannot follow its pod to another node.
            annotations = {**pod.metadata.annotations, "round": str(round_)}
            store.put(
                kinds.PODS,
                with_metadata(pod, {"annotations": annotations, "resource_version": "2"}),
            )
            continue
        store.drop(kinds.PODS, pod)
        meta = {"name": f"{pod.name}-{round_}", "uid": f"{pod.metadata.uid}-{round_}"}
        replacement = with_metadata(pod, meta)
        node = nodes[(index * 7 + round_) % len(nodes)]
        spec = msgspec.structs.replace(replacement.spec, node_name=node)
        store.put(kinds.PODS, msgspec.structs.replace(replacement, spec=spec))
    return len(pods)


def measure(nodes: int, pods: int) -> dict[str, Any]:
    """Seconds of processor time."""
    cluster = ProjectedCluster(ClusterProfile(seed=1, nodes=nodes, pods=pods))
    gc.collect()
    gc.freeze()
    figures = {"nodes": nodes, "pods": pods} | _measure_search(cluster.new_context())
    cluster.clear_caches()
    figures |= {f"cold_{key}": value for key, value in measure_pass(cluster).items()}
    figures |= {f"same_{key}": value for key, value in measure_pass(cluster).items()}
    names = [node.name for node in cluster.store.sorted(kinds.NODES)]
    figures["changed_pods"] = change_pods(cluster.store, names, 0)
    figures |= {f"changed_{key}": value for key, value in measure_pass(cluster).items()}
    change_pods(cluster.store, names, 2)
    cluster.moment = Moment(
        cluster.moment.wall, cluster.moment.after(last_search.MAX_NODE_RESULT_AGE_S)
    )
    figures |= {f"rested_{key}": value for key, value in measure_pass(cluster).items()}
    figures |= {"peak_mb": memory_mb()}
    figures |= asyncio.run(_measure_loop_latency(cluster, names))
    return figures | _measure_ranking(cluster, names)


def _measure_ranking(cluster: ProjectedCluster, names: list[str]) -> dict[str, Any]:
    """Measure a ranking as a running controller repeats it: after another, and after a change."""
    cluster.store.settings = replace(cluster.store.settings, soft_taints=True)
    previous = rank_nodes(cluster.new_context(), (), None)
    change_pods(cluster.store, names, 3)
    cluster.moment = Moment(cluster.moment.wall, previous.expires_at)
    watch = Stopwatch()
    ranking = rank_nodes(cluster.new_context(), (), previous)
    return {
        "ranking_s": watch.cpu_s,
        "ranking_interval_s": ranking.expires_at - cluster.moment.mono,
        "ranked_nodes": len(ranking.ranks),
    }


async def _measure_loop_latency(cluster: ProjectedCluster, names: list[str]) -> dict[str, Any]:
    """Measure loop latency during a first and a later pass, as in ``unmoor run``."""
    executor = ThreadExecutor(gc_tuner=GcTuner())
    cluster.clear_caches()
    first = await _run_pass_in_thread(executor, cluster)
    change_pods(cluster.store, names, 1)
    later = await _run_pass_in_thread(executor, cluster)
    return first | {f"later_{key}": value for key, value in later.items()}


async def _run_pass_in_thread(
    executor: ThreadExecutor, cluster: ProjectedCluster
) -> dict[str, Any]:
    collections: list[float] = []
    timed = _GcTimer(collections)
    gc.callbacks.append(timed)
    async with LoopLatency() as pauses:
        figures = await executor.run(lambda: measure_pass(cluster))
    gc.callbacks.remove(timed)
    longest_ms = max(collections, default=0.0) * 1000
    return {"beside_s": figures["s"], "longest_collection_ms": longest_ms} | pauses.percentiles_ms()


class _GcTimer:
    """Records the CPU time of each garbage collection, which blocks all threads."""

    def __init__(self, durations: list[float]) -> None:
        self._durations = durations
        self._since = 0.0

    def __call__(self, phase: str, _info: dict[str, int]) -> None:
        if phase == "start":
            self._since = time.thread_time()
        else:
            self._durations.append(time.thread_time() - self._since)


def _measure_search(ctx: DisruptionContext) -> dict[str, Any]:
    assert ctx.simulation is not None
    ctx.simulation.simulate_removal(())  # build the arrays
    ctx.candidate_cache.restrict(lambda n: bool(ctx.candidate_cache.get_counted_pods(n.name)))
    watch = Stopwatch()
    removal = propose(ctx).command
    return {
        "search_s": watch.cpu_s,
        "search_gone": len(removal.nodes) if removal is not None else 0,
        "search_moved": len(removal.plan.placements) if removal is not None else 0,
        "search_usd_per_h": (removal.saving_usd_per_h or 0.0) if removal is not None else 0.0,
    }


def measure_pass(cluster: ProjectedCluster) -> dict[str, Any]:
    """Measure a pass without a command, and the fraction of candidates with a verdict."""
    eligible = _get_eligible_nodes(cluster.new_context())
    watch = Stopwatch()
    ctx = cluster.new_context()
    assert ctx.simulation is not None
    simulation = RejectingSimulation(ctx.simulation)
    ctx.__dict__["simulation"] = simulation
    before = simulation.simulation_count
    proposal, cluster.last_search = last_search.propose(
        ctx, (), cluster.last_search, may_delay=False
    )
    cpu_s = watch.cpu_s
    assert proposal.command is None, proposal.command
    rejected = {
        verdict.subject.name
        for verdict in proposal.verdicts
        if verdict.method is Method.CONSOLIDATION and verdict.event
    }
    return {
        "s": cpu_s,
        "eligible": len(eligible),
        "coverage": len(rejected & eligible) / max(len(eligible), 1),
        "asked": simulation.simulation_count - before,
    }


def _get_eligible_nodes(ctx: DisruptionContext) -> set[str]:
    scan = eligibility.scan_nodes(ctx.view, Method.CONSOLIDATION, should_disrupt, ctx.moment)
    return {candidate.node.name for candidate in scan.candidates}


def main() -> None:
    """Print the figures as JSON."""
    print_measured(measure)


if __name__ == "__main__":
    main()
