"""The real kube-scheduler accepts every placement of the engine."""

from collections.abc import Callable
from random import Random

import pytest

from tests.support.e2e import existing_node_trials, injected_engine_bugs, new_node_claim_trials
from tests.support.e2e.existing_node_trials import Objects
from tests.support.e2e.scheduler_harness import SchedulerHarness
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.model.core.meta import JSON
from unmoor.sim.clusters.generator import generate
from unmoor.sim.clusters.profile import ClusterFeature, hard_profile

pytestmark = [pytest.mark.e2e, pytest.mark.asyncio(loop_scope="module")]

SEEDS = range(1, 181)
NODE_CLAIM_SEEDS = range(1, 61)
JOINING_EVERY = 3
"""In every third cluster the DaemonSet pods are missing, as if the nodes had just joined."""
BUGS = (
    injected_engine_bugs.max_skew_off_by_one,
    injected_engine_bugs.ignores_existing_anti_affinity,
    injected_engine_bugs.ignores_daemon_sets,
    injected_engine_bugs.ignores_host_ports,
    injected_engine_bugs.volume_limit_off_by_one,
    injected_engine_bugs.ignores_node_taints,
)


def cluster(seed: int) -> Objects:
    objects = [body for _, body in generate(hard_profile(seed), ec2_types())]
    return objects if seed % JOINING_EVERY else [body for body in objects if not is_daemon(body)]


def is_daemon(body: JSON) -> bool:
    owners = body["metadata"].get("ownerReferences", ())
    return any(owner["kind"] == "DaemonSet" for owner in owners)


@pytest.mark.parametrize("seed", SEEDS)
async def test_kube_scheduler_agrees_on_existing_nodes(
    scheduler_harness: SchedulerHarness, seed: int
) -> None:
    trial, checks = existing_node_trials.build_trial(cluster(seed))

    outcomes = await scheduler_harness.verify(trial)

    assert list(existing_node_trials.find_differences(checks, outcomes)) == []


@pytest.mark.parametrize("seed", NODE_CLAIM_SEEDS)
async def test_kube_scheduler_agrees_with_removed_nodes_and_new_node_claims(
    scheduler_harness: SchedulerHarness, seed: int
) -> None:
    trial, plan = new_node_claim_trials.build_trial(cluster(seed), ec2_types(), Random(seed))

    outcomes = await scheduler_harness.verify(trial)

    assert [str(outcome) for outcome in outcomes if not outcome.is_correct] == []
    assert len(outcomes) >= len(plan.placements)


@pytest.mark.parametrize("bug", BUGS, ids=lambda func: func.__name__)
async def test_injected_bug_is_detected(
    scheduler_harness: SchedulerHarness, bug: Callable[[Objects], Objects]
) -> None:
    for seed in SEEDS:
        trial, checks = existing_node_trials.build_trial(cluster(seed), bug)
        if any(
            existing_node_trials.find_differences(checks, await scheduler_harness.verify(trial))
        ):
            break
    else:
        pytest.fail("no generated cluster detects the bug")


async def test_every_kind_of_constraint_occurs() -> None:
    assert {kind for seed in SEEDS for kind in hard_profile(seed).shares} == set(ClusterFeature)
