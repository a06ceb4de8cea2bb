"""The state that provisioning keeps between passes."""

import pytest

from tests.support.lifecycle.pending_pods import pending_pod, provisioned_env, unschedulable_pods
from tests.support.lifecycle.reconcilers import PROVISIONING
from unmoor.lifecycle.provisioning.controller import (
    DIAGNOSIS_INTERVAL_S,
    LARGE_CLUSTER_PODS,
    Memory,
)


def test_only_caches_are_kept_when_idle() -> None:
    env = provisioned_env(pending_pod())
    before = env.memories[PROVISIONING.name, "all"]
    env.put(pending_pod(on="a"))
    env.settle(PROVISIONING)
    memory = env.memories[PROVISIONING.name, "all"]

    assert memory == Memory(state_builder=before.state_builder, solver=before.solver)
    assert before != memory


@pytest.mark.slow
def test_large_cluster_diagnoses_unschedulable_pods_at_most_once_a_minute():
    running = [pending_pod(f"running-{n}", on="elsewhere") for n in range(LARGE_CLUSTER_PODS)]
    env = provisioned_env(pending_pod("first", cpu="1000"), *running)
    assert unschedulable_pods(env) == ["first"]

    env.put(pending_pod("second", cpu="1000"))
    env.run(PROVISIONING, for_s=DIAGNOSIS_INTERVAL_S / 2)
    assert unschedulable_pods(env) == ["first"]

    env.run(PROVISIONING, for_s=DIAGNOSIS_INTERVAL_S)
    assert unschedulable_pods(env) == ["first", "second"]
