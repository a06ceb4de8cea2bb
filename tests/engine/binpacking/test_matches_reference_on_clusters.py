"""The bin packer matches the reference scheduler on whole generated clusters."""

import pytest

from tests.support.conformance import decoding
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.engine.binpacking import scheduler
from unmoor.engine.scheduling import reference
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model.kinds import PODS
from unmoor.sim.clusters.generator import generate
from unmoor.sim.clusters.profile import hard_profile

SEEDS = range(41, 71)
"""Two of these found a bug that the random states had missed."""


@pytest.mark.parametrize("seed", SEEDS)
def test_pending_pods_get_the_same_placements(seed: int) -> None:
    view = decoding.build_view([body for _, body in generate(hard_profile(seed), ec2_types())])
    pending = [pod for pod in view.sorted(PODS) if not pod.node_name]
    state = build_cluster_state(view, ())

    expected, result = reference.solve(state, pending), scheduler.solve(state, pending)

    assert list(result.placements.items()) == list(expected.placements.items())
    assert result.node_claims == expected.node_claims
    assert dict(result.unschedulable) == dict(expected.unschedulable)
