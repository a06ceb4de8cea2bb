"""What does provisioning remember from one look to the next?"""

from __future__ import annotations

import pytest

from tests.lifecycle.pending import homeless, planned, waiting
from tests.lifecycle.rows import PROVISIONING
from unmoor.lifecycle.provisioning import DIAGNOSIS_INTERVAL_S, LARGE_CLUSTER_PODS, Memory


def test_when_nobody_waits_any_more_only_what_is_the_same_next_time_is_kept() -> None:
    world = planned(waiting())
    known = world.memories[PROVISIONING.name, "all"]
    world.put(waiting(on="a"))
    world.settle(PROVISIONING)
    memory = world.memories[PROVISIONING.name, "all"]

    assert memory == Memory(scenery=known.scenery, solver=known.solver)
    assert known != memory


@pytest.mark.slow
def test_large_cluster_diagnoses_unschedulable_pods_at_most_once_a_minute():
    running = [waiting(f"running-{n}", on="elsewhere") for n in range(LARGE_CLUSTER_PODS)]
    world = planned(waiting("first", cpu="1000"), *running)
    assert homeless(world) == ["first"]

    world.put(waiting("second", cpu="1000"))
    world.run(PROVISIONING, for_s=DIAGNOSIS_INTERVAL_S / 2)
    assert homeless(world) == ["first"]

    world.run(PROVISIONING, for_s=DIAGNOSIS_INTERVAL_S)
    assert homeless(world) == ["first", "second"]
