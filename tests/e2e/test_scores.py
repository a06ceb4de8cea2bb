"""The simulated scheduler's scores equal the real kube-scheduler's.

Pods are created one by one. For each with several feasible nodes, every plugin score is compared,
and kube-scheduler's choice must be among the best (it breaks ties at random). The pod is then
assumed on that node.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

import pytest

from tests.support.conformance import decoding
from tests.support.e2e import hollow_cluster, injected_scoring_bugs
from tests.support.e2e.scheduler_harness import SCHEDULER, SchedulerHarness
from tests.support.e2e.scheduler_score_log import ByNode, ByPlugin, ScoreLog
from tests.support.e2e.scoring_clusters import Objects, cluster
from unmoor.engine.kube_scheduler.cache import Cache
from unmoor.engine.kube_scheduler.schedule_one import (
    FitError,
    schedule_pod,
    score_nodes,
)
from unmoor.engine.kube_scheduler.score import WEIGHTS, ScorePlugin
from unmoor.engine.pods.pod_info import (
    PodInfo,
    build_required_pod_info,
    without_empty_spread_selectors,
)
from unmoor.model.config.settings import MOST_ALLOCATED, Settings
from unmoor.model.core.meta import JSON

pytestmark = [pytest.mark.e2e]
on_one_loop = pytest.mark.asyncio(loop_scope="module")

SEEDS = range(1, 61)
UNIMPLEMENTED: Final[dict[str, str]] = {
    "ImageLocality": "simulated nodes have no images",
    "DynamicResources": "simulated pods claim no devices",
}
"""Plugins that are not implemented, and why. They must score all nodes equally here."""
BUGS = (
    injected_scoring_bugs.ignores_owners,
    injected_scoring_bugs.ignores_existing_affinity,
    injected_scoring_bugs.ignores_soft_taints,
    injected_scoring_bugs.counts_terminating_pods,
    injected_scoring_bugs.ignores_pod_level_resources,
    injected_scoring_bugs.ignores_default_requests,
)


class SimulatedScorer:
    """The simulated scheduler's cache of a cluster."""

    def __init__(self, objects: Objects, scoring: str = "") -> None:
        """Load the cluster."""
        self._view = decoding.build_view(objects)
        self._view.settings = Settings(scheduler_scoring=scoring or None)
        self._cache = Cache(self._view)
        self._cache.refresh(())

    def pod_info(self, body: JSON) -> PodInfo:
        """As in the simulated cluster, whose version is older than 1.38 too."""
        pod = without_empty_spread_selectors(decoding.read_pod(body))
        return build_required_pod_info(pod, self._view)

    def scores(self, pod_info: PodInfo, names: Sequence[str]) -> dict[ScorePlugin, ByNode]:
        """Return the nodes' weighted scores, as kube-scheduler logs them."""
        by_plugin = score_nodes(pod_info, [self._cache.nodes[name] for name in names], self._cache)
        return {
            score: {
                name: WEIGHTS[score] * int(value) for name, value in zip(names, values, strict=True)
            }
            for score, values in by_plugin.items()
        }

    def schedule(self, pod_info: PodInfo) -> str | FitError:
        return schedule_pod(pod_info, self._cache)

    def assume(self, pod_info: PodInfo, name: str) -> None:
        self._cache.assume(name, pod_info)


def unchanged(objects: Objects) -> Objects:
    """Inject no bug."""
    return objects


async def find_differences(
    court: SchedulerHarness,
    seed: int,
    mutate: Callable[[Objects], Objects] = unchanged,
    scoring: str = "",
) -> list[str]:
    """Return each disagreement with kube-scheduler. ``mutate`` alters the simulated side."""
    objects, incoming = cluster(seed)
    simulated = SimulatedScorer(mutate(objects), scoring)
    court.extender.reset({})
    scores = ScoreLog(court.plane.log_file(SCHEDULER))
    problems: list[str] = []
    async with court.session(objects, incoming, scoring) as seen:
        for body, mutated in zip(incoming, mutate(incoming), strict=True):
            uid = await court.create_pod(body)
            chosen = (await seen.wait_for_decision(uid)).node
            if chosen is None:
                # Otherwise it would be retried between later pods.
                await court.cluster.remove(body)
                continue
            pod_info, feasible = simulated.pod_info(mutated), court.extender.feasible[uid]
            if len(feasible) > 1:
                scored = simulated.scores(pod_info, feasible)
                problems += (
                    f"{hollow_cluster.key(body)}: {problem}"
                    for problem in compare_scores(
                        scored, scores.for_pod(hollow_cluster.key(body)), chosen
                    )
                )
            simulated.assume(pod_info, chosen)
    return problems


def compare_scores(
    simulated: Mapping[ScorePlugin, ByNode], real: ByPlugin, chosen: str
) -> Iterator[str]:
    """Describe how kube-scheduler's scores and choice differ from the simulated scores."""
    for score, by_node in simulated.items():
        if score not in real and not is_uniform(by_node):
            yield f"{score}: skipped by kube-scheduler, simulated {by_node}"
        if score in real and by_node != real[score]:
            yield f"{score}: real {real[score]}, simulated {by_node}"
    for plugin in real.keys() - simulated.keys():
        if plugin not in UNIMPLEMENTED or not is_uniform(real[plugin]):
            yield f"{plugin}: real {real[plugin]}, not simulated"
    if chosen not in best_nodes(simulated):
        yield f"kube-scheduler chose {chosen}, the simulator {best_nodes(simulated)}"


def is_uniform(by_node: ByNode) -> bool:
    return len({*by_node.values()}) == 1


def best_nodes(scores: Mapping[ScorePlugin, ByNode]) -> list[str]:
    """Return the nodes with the highest total."""
    sums: dict[str, int] = {}
    for by_node in scores.values():
        for name, value in by_node.items():
            sums[name] = sums.get(name, 0) + value
    return sorted(name for name, value in sums.items() if value == max(sums.values()))


@on_one_loop
@pytest.mark.parametrize("seed", SEEDS)
async def test_scores_match_kube_scheduler(scheduler_harness: SchedulerHarness, seed: int) -> None:
    assert await find_differences(scheduler_harness, seed) == []


@on_one_loop
@pytest.mark.parametrize("seed", SEEDS[:15])
async def test_most_allocated_scores_match(scheduler_harness: SchedulerHarness, seed: int) -> None:
    assert await find_differences(scheduler_harness, seed, scoring=MOST_ALLOCATED) == []


@on_one_loop
@pytest.mark.parametrize("bug", BUGS, ids=lambda func: func.__name__)
async def test_injected_bug_is_detected(
    scheduler_harness: SchedulerHarness, bug: Callable[[Objects], Objects]
) -> None:
    for seed in SEEDS:
        if await find_differences(scheduler_harness, seed, bug):
            break
    else:
        pytest.fail("no generated cluster detects the bug")


def test_every_plugin_decides_some_placement() -> None:
    decisive = {score for seed in SEEDS for score in _decisive_plugins(seed)}

    assert decisive == set(ScorePlugin)


def _decisive_plugins(seed: int) -> Iterator[ScorePlugin]:
    """Yield the plugins without which some pod would have gone elsewhere."""
    objects, incoming = cluster(seed)
    simulated, names = (
        SimulatedScorer(objects),
        [body["metadata"]["name"] for body in objects if body["kind"] == "Node"],
    )
    for body in incoming:
        pod_info = simulated.pod_info(body)
        chosen = simulated.schedule(pod_info)
        if isinstance(chosen, FitError):
            continue
        scores = simulated.scores(pod_info, names)
        for score in scores:
            others = {plugin: by_node for plugin, by_node in scores.items() if plugin is not score}
            if not {*best_nodes(others)} & {*best_nodes(scores)}:
                yield score
        simulated.assume(pod_info, chosen)
