"""One member that crashes on its own volume keeps no other member's node."""

import pytest

from tests.support.app.kubectl_dumps import obj
from tests.support.app.rollouts import POOL_HASHES, annotated
from tests.support.app.running_work import drift_pool, pool, removed
from tests.support.app.v1_dumps import member
from tests.support.app.workloads import DAY_S, crashing, owner, replica, unready, with_claim

NODES = "abcde"


def volume(number):
    name = f"data-db-{number}"
    bound = {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
    return [
        obj("PersistentVolumeClaim", name, bound, spec={"volumeName": name}),
        obj("PersistentVolume", name, {"namespace": ""}, spec={}),
    ]


def database(failing_age_s, cpu):
    pods = [replica(f"db-{n}", name, kind="StatefulSet") for n, name in enumerate(NODES)]
    pods[1] = unready("db-1", "b", "CrashLoopBackOff", age_s=failing_age_s, kind="StatefulSet")
    [restarts] = crashing("db-1", "b")["status"]["containerStatuses"]
    pods[1]["status"]["containerStatuses"][0] |= restarts
    for pod in pods:
        pod["spec"]["containers"][0]["resources"] = {"requests": {"cpu": cpu}}
    return [
        owner("db", len(NODES), "StatefulSet", podManagementPolicy="Parallel"),
        *map(with_claim, pods),
        *(item for number in range(len(NODES)) for item in volume(number)),
    ]


@pytest.mark.parametrize("age_s", [7200, 2 * DAY_S])
def test_a_rollout_replaces_every_node(age_s):
    nodes = [item for name in NODES for item in member(name, "Drifted")]
    hashed_pool = annotated(drift_pool("1"), POOL_HASHES)

    commands = removed([hashed_pool, *nodes, *database(age_s, cpu="6")])

    assert sorted(name for command in commands for name in command) == [*NODES]


@pytest.mark.parametrize("age_s", [7200, 2 * DAY_S])
def test_consolidation_removes_the_oversized_nodes(age_s):
    nodes = [item for name in NODES for item in member(name)]

    commands = removed([pool(), *nodes, *database(age_s, cpu="300m")])

    assert len(set(NODES).difference(*commands)) <= 1
