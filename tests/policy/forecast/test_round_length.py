"""The usual length of a round of four drifted nodes."""

import pytest

from tests.support.app.kubectl_dumps import load_snapshot
from tests.support.app.running_work import drift_pool
from tests.support.app.v1_dumps import member
from tests.support.app.workloads import deployment
from unmoor.policy.forecast import round_length
from unmoor.policy.types import Candidate

SLOW = {"readinessProbe": {"initialDelaySeconds": 310}}


def estimate_s(at_once, *workloads, grace_s=30):
    items = [drift_pool(), *(item for name in "abcd" for item in member(name, "Drifted"))]
    items += [*member("e"), *deployment("web", "abcd" + "e" * 12)]  # It can spare four pods.
    items += (item for workload in workloads for item in workload)
    for pod in (item for item in items if item["kind"] == "Pod"):
        pod["spec"]["terminationGracePeriodSeconds"] = grace_s
    snapshot = load_snapshot(*items)
    view = snapshot.store.freeze()
    nodes = [
        Candidate(node, view.node_claim_for_node(node), view.node_pool("main"), view.pods_on(name))
        for name, node in zip("abcd", map(view.node, "abcd"), strict=True)
    ]
    return round_length.estimate_s(view, nodes, at_once, None)


@pytest.mark.parametrize(("grace_s", "added_s"), [(10, 0), (430, 100), (86400, 142.5)])
def test_only_a_part_of_a_long_grace_period_counts(grace_s, added_s):
    assert estimate_s(1, grace_s=grace_s) - estimate_s(1) == added_s


def test_a_node_does_not_wait_for_the_successor_of_a_pod_that_can_be_spared():
    assert estimate_s(1, deployment("api", "abcd", **SLOW)) == estimate_s(1)


@pytest.mark.parametrize(("at_once", "added_s"), [(1, 310 / 4), (2, 310 * 5 / 8), (4, 310)])
def test_only_the_last_round_waits_for_its_slowest_node(at_once, added_s):
    with_surge = estimate_s(at_once, deployment("api", "a", **SLOW))

    assert with_surge - estimate_s(at_once) == pytest.approx(added_s)


def test_an_unknown_start_takes_half_of_what_the_probes_allow():
    api = deployment("api", "a", startupProbe={"periodSeconds": 10, "failureThreshold": 60})
    api[-1]["status"]["containerStatuses"] = [{"name": "main", "restartCount": 1}]

    assert estimate_s(4, api) - estimate_s(4) == 300
