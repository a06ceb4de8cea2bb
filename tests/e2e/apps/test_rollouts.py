"""etcd, nginx and a webhook serve clients while their nodes are replaced: `make e2e-apps`."""

import pytest

from tests.support.e2e.apps import rollouts
from tests.support.e2e.apps.clients import LAGGING, PROXY
from tests.support.e2e.apps.results import MAJORITY
from tests.support.e2e.apps.workloads import ETCDS, PLAIN, WITH_SLEEP

pytestmark = pytest.mark.timeout(1800)

MIN_SENT_RATIO = 0.95


@pytest.fixture
def measure(tmp_path, capsys):
    """Run a rollout on a new cluster, print its figures, and check that they can be trusted."""

    def run(roll, *args, **options):
        with rollouts.cluster_with_services(tmp_path, **options) as cluster:
            results = roll(cluster, *args)
        with capsys.disabled():
            print(f"\n{results.format()}")  # noqa: T201
        sent_ratio = min(map(results.compute_sent_ratio, results.streams))
        assert sent_ratio >= MIN_SENT_RATIO, "the clients fell behind; use a less busy machine"
        assert results.count_failures("control") == {}, "a pod that did not move lost requests"
        return results

    return run


@pytest.mark.parametrize("budget", [1, 3], ids="budget_{}".format)
def test_unmoor_keeps_the_applications_serving(measure, budget):
    expect_no_outage(measure(rollouts.roll_with_unmoor, budget))


def test_the_webhook_keeps_them_serving_in_kubectl_drain_and_a_renewal(measure):
    expect_no_outage(measure(rollouts.roll_with_webhook, images="pod nginx unmoor"))


def test_they_keep_serving_while_every_node_is_patched_and_the_run_is_killed(measure):
    expect_no_outage(measure(rollouts.patch_in_turn))


def expect_no_outage(results):
    for app in ETCDS:
        assert results.sum_quorum_loss_s(app.name) == 0
        assert results.find_fewest_members(app.name) == MAJORITY
    assert results.count_overload_errors() == 0
    assert results.count_failures("prestop-webhook") == {}
    for app in WITH_SLEEP:
        assert results.count_failures(f"{app.name}, {PROXY}") == {}
        assert results.count_failures(f"{app.name}, {LAGGING}") == {}
    for app in PLAIN:
        assert results.count_failures(f"{app.name}, {LAGGING}"), "the example made no difference"


def test_control_kubectl_drain_loses_the_quorum_and_requests(measure):
    results = measure(rollouts.roll_with_kubectl)

    assert results.sum_quorum_loss_s("etcd-packed") > 0
    assert results.count_overload_errors() > 0
    assert results.count_failures(f"plain-single, {PROXY}")
    assert results.count_failures(f"prestop-single, {LAGGING}")
    assert results.count_failures("plain-webhook")
