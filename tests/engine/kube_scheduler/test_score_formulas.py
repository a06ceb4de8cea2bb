"""Each score against numbers worked out by hand from the documented formulas."""

import math

import msgspec
import numpy as np
import pytest

from tests.support.engine import states
from unmoor.engine.kube_scheduler import score as kube_scheduler_score
from unmoor.engine.kube_scheduler.cache import Cache, SchedulerPodCache
from unmoor.engine.kube_scheduler.schedule_one import score_nodes
from unmoor.engine.kube_scheduler.score import ScorePlugin, to_sizes
from unmoor.engine.pods import scoring_requests
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.model.resources import CPU, MEMORY

GI = 1 << 30
MI = 1 << 20
ALLOCATABLE = {CPU: 4000, MEMORY: 8 * GI}


def test_container_without_requests_gets_default_requests() -> None:
    containers: list[JSON] = [
        {"name": "silent"},
        {"name": "half", "resources": {"requests": {"cpu": "1"}}},
        {"name": "limited", "resources": {"limits": {"cpu": "500m", "memory": "1Gi"}}},
        {"name": "none", "resources": {"requests": {"cpu": "0", "memory": "0"}}},
    ]
    pod = msgspec.convert({"spec": {"containers": containers}}, Pod)

    # 100m + 1 + 500m + 0; 200Mi + 200Mi + 1Gi + 0
    assert scoring_requests.incoming_pod_requests(pod) == {
        CPU: 1600,
        MEMORY: 1424 * MI,
        "pods": 1,
    }
    assert scoring_requests.bound_pod_requests(pod) == scoring_requests.incoming_pod_requests(pod)


@pytest.mark.parametrize(
    ("spec", "incoming", "existing"),
    [
        pytest.param(
            {"containers": [{"name": "a"}], "resources": {"requests": {"cpu": "1"}}},
            (100, 200),
            (1000, 200),
            id="an explicit request counts",
        ),
        pytest.param(
            {
                "containers": [
                    {"name": "a", "resources": {"requests": {"cpu": "500m"}}},
                    {"name": "silent"},
                ],
                "resources": {"limits": {"cpu": "1"}},
            },
            (600, 400),
            (500, 400),
            id="no memory requests, one cpu request",
        ),
        pytest.param(
            {
                "containers": [{"name": "a"}],
                "resources": {"requests": {"cpu": "1"}},
                "overhead": {"cpu": "300m", "memory": "300Mi"},
            },
            (400, 500),
            (1300, 300),
            id="overhead counts as a request",
        ),
    ],
)
def test_pod_level_requests_in_scoring(
    spec: JSON, incoming: tuple[int, int], existing: tuple[int, int]
) -> None:
    """Measured on kube-scheduler 1.36; the e2e score tests check it against a real one."""
    pod = msgspec.convert({"spec": spec}, Pod)

    for counted, (cpu, memory) in (
        (scoring_requests.incoming_pod_requests(pod), incoming),
        (scoring_requests.bound_pod_requests(pod), existing),
    ):
        assert counted == {CPU: cpu, MEMORY: memory * MI, "pods": 1}


@pytest.mark.parametrize(
    ("counted", "allocatable", "score"),
    [
        pytest.param({}, ALLOCATABLE, 100, id="empty"),
        # (4000-1000)/4000 = 75; (8-6)/8 = 25
        pytest.param({CPU: 1000, MEMORY: 6 * GI}, ALLOCATABLE, 50, id="the mean"),
        # 2999*100/4000 = 74 (rounded down); 100
        pytest.param({CPU: 1001}, ALLOCATABLE, 87, id="rounded down twice"),
        # over capacity: 0; 100
        pytest.param({CPU: 5000}, ALLOCATABLE, 50, id="overfull"),
        pytest.param({CPU: 1000}, {CPU: 4000}, 75, id="no memory"),
        pytest.param({CPU: 1000}, {}, 0, id="nothing allocatable"),
    ],
)
def test_least_allocated(counted: dict[str, int], allocatable: dict[str, int], score: int) -> None:
    assert kube_scheduler_score.least_allocated(*to_sizes(counted, allocatable)).item() == score


HALF = {CPU: 2000, MEMORY: 4 * GI}


@pytest.mark.parametrize(
    ("requested", "incoming", "allocatable", "score"),
    [
        pytest.param({}, HALF, ALLOCATABLE, 75, id="balance unchanged"),
        # |0.75 - 0.25| / 2 = 0.25, so 75 instead of 100: 50 + (50 - 25) / 2, rounded down
        pytest.param({}, {CPU: 3000, MEMORY: 2 * GI}, ALLOCATABLE, 62, id="a quarter apart"),
        pytest.param({CPU: 1000}, {MEMORY: 2 * GI}, ALLOCATABLE, 81, id="balance improved"),
        # |1 - 0| / 2 = 0.5
        pytest.param({}, {CPU: 4000}, ALLOCATABLE, 50, id="least balanced"),
        pytest.param({CPU: 4000}, {MEMORY: 8 * GI}, ALLOCATABLE, 100, id="most balanced"),
        # 2 of 1 counts as 1
        pytest.param(
            {}, {CPU: 8000, MEMORY: 8 * GI}, ALLOCATABLE, 75, id="usage is capped at allocatable"
        ),
        pytest.param({}, {CPU: 1000}, {CPU: 4000}, 75, id="one resource is always balanced"),
        pytest.param(
            {CPU: 1000}, {"pods": 1}, ALLOCATABLE, 0, id="a pod without requests is not scored"
        ),
    ],
)
def test_balanced(
    requested: dict[str, int], incoming: dict[str, int], allocatable: dict[str, int], score: int
) -> None:
    assert (
        kube_scheduler_score.balanced_allocation(*to_sizes(requested, incoming, allocatable)).item()
        == score
    )


def test_spread_score_weights_pods_by_domain_count() -> None:
    raw = kube_scheduler_score.raw_spread_score(np.array([3, 0]), max_skew=3, domains=3)

    assert raw.tolist() == [3 * math.log(5) + 2, 2]


@pytest.mark.parametrize(
    ("raw_scores", "scores"),
    [
        # 100 * (6 + 2 - x) / 6: x=2: 100, x=3: 83.3, x=6: 33.3
        pytest.param([2, 3, 6], [100, 83, 33], id="fewer pods score higher"),
        pytest.param([0, 4], [100, 0], id="an empty domain scores highest"),
        pytest.param([5, 5], [100, 100], id="equal"),
        pytest.param([0, 0], [100, 100], id="no matching pods"),
        pytest.param([1.609, 4.37], [100, 50], id="raw scores are rounded"),
    ],
)
def test_spread_score_normalization(raw_scores: list[float], scores: list[int]) -> None:
    assert kube_scheduler_score.normalize_spread(np.array(raw_scores)).tolist() == scores


@pytest.mark.parametrize(
    ("values", "scores"),
    [
        # 0 is a third of the way from the minimum to the maximum
        pytest.param([-50, 0, 100], [0, 33, 100], id="stretched"),
        pytest.param([7, 7], [0, 0], id="equal"),
        pytest.param([0, -10], [100, 0], id="anti-affinity"),
    ],
)
def test_min_max_normalization(values: list[int], scores: list[int]) -> None:
    assert kube_scheduler_score.normalize_min_max(np.array(values)).tolist() == scores


@pytest.mark.parametrize(
    ("values", "shares", "reversed_shares"),
    [
        # 30 / 80 = 37.5
        pytest.param([80, 30, 0], [100, 37, 0], [0, 63, 100], id="normalized by the maximum"),
        pytest.param([0, 0], [0, 0], [100, 100], id="none"),
    ],
)
def test_normalization_by_maximum(
    values: list[int], shares: list[int], reversed_shares: list[int]
) -> None:
    assert kube_scheduler_score.normalize(np.array(values)).tolist() == shares
    assert kube_scheduler_score.normalize_reverse(np.array(values)).tolist() == reversed_shares


def test_the_weighted_sum_decides_and_names_break_ties() -> None:
    # a: 100 + 2*50 = 200, b: 0 + 2*100 = 200, c: 100 + 2*49 = 198
    scores = {ScorePlugin.FIT: np.array([0, 100, 100]), ScorePlugin.SPREAD: np.array([100, 50, 49])}
    assert kube_scheduler_score.select_best(["b", "a", "c"], scores) == "a"

    # Taints have weight 3: 3*10 beats 1*29.
    assert (
        kube_scheduler_score.select_best(
            ["a", "b"], {ScorePlugin.FIT: np.array([29, 0]), ScorePlugin.TAINTS: np.array([0, 10])}
        )
        == "b"
    )


@pytest.mark.parametrize(("zone", "expected"), [("z1", [0, 100]), ("", [0, 0])])
def test_node_without_the_spread_label_scores_zero(zone: str, expected: list[int]) -> None:
    soft = states.spread(names.ZONE) | {"whenUnsatisfiable": "ScheduleAnyway"}
    state = states.make_state(states.make_state_node("a", ""), states.make_state_node("b", zone))
    cache = Cache.from_nodes(state.view, state.nodes, SchedulerPodCache())
    info = cache.get_pod_info(states.pod("web", topologySpreadConstraints=[soft]))

    assert (
        score_nodes(info, [*cache.nodes.values()], cache)[ScorePlugin.SPREAD].tolist() == expected
    )
