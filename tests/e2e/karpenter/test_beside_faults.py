"""Faults in mid-command with real Karpenter. Each leaves no taint and no unused NodeClaim."""

import pytest

from tests.support.e2e.beside import get_phase, get_signals
from tests.support.e2e.karpenter import deployment, node_pool
from unmoor.model import names
from unmoor.policy.modes.karpenter_lease import RESTART_GRACE_S
from unmoor.sim.node.kubelet import STOP_SECONDS


@pytest.fixture
def pool(request, karpenter, beside):
    """An adopted pool with one node that runs a pod. It is not consolidated."""
    name = request.node.callspec.id
    disruption = {"consolidateAfter": "Never", "budgets": [{"nodes": "100%"}]}
    karpenter.create_pool(node_pool(name, types=["c6a.large"], disruption=disruption))
    beside.cli("adopt", f"nodepool/{name}")
    karpenter.deploy(deployment(name, pool=name, terminationGracePeriodSeconds=600))
    beside.configure({"timing.replacementBackoff": "30m", "timing.karpenterLaunchTimeout": "5m"})
    yield name
    # A later test's shorter backoff must not let this pool's failed rollout start again.
    beside.patch("nodepool", name, {"spec": {"disruption": {"budgets": [{"nodes": "0"}]}}})


def delete_claim(beside, _pool, claim):
    beside.plane.kubectl("delete", "nodeclaim", claim, "--wait=false")


def stop_karpenter(beside, _pool, _claim):
    beside.karpenter.shut_down(ago_s=RESTART_GRACE_S)


@pytest.mark.parametrize(
    ("fault", "reason", "message"),
    [
        pytest.param(delete_claim, "ReplacementFailed", "deleted", id="delete"),
        pytest.param(stop_karpenter, "DeprovisioningCancelled", "Karpenter's Lease", id="stop"),
    ],
)
def test_a_fault_while_the_replacement_starts(beside, pool, fault, reason, message):
    karpenter = beside.karpenter
    old = karpenter.claims(pool)
    beside.hold_replacement(pool)
    command = beside.wait_for_phase(old, "Launching")

    fault(beside, pool, command["spec"]["replacements"][0]["name"])

    assert message in beside.wait_for_event(command["metadata"]["name"], reason)
    if fault is stop_karpenter:
        beside.cli("release", f"nodepool/{pool}")
        beside.patch("nodepool", pool, {"spec": {"disruption": {"budgets": [{"nodes": "0"}]}}})
        karpenter.start()
    expect_unchanged(beside, pool, old)


@pytest.mark.parametrize("expire_after", [pytest.param("500h", id="edit")])
def test_a_second_edit_restarts_the_replacement_without_a_backoff(beside, pool, expire_after):
    old = beside.karpenter.claims(pool)
    beside.hold_replacement(pool)
    beside.wait_for_phase(old, "Launching")

    beside.edit_template(pool, startupTaints=None, expireAfter=expire_after)

    assert "has changed again" in beside.wait_for_phase(old, "Cancelled")["status"]["message"]
    beside.wait_for_phase(old, "Succeeded")
    beside.wait_until_clean(pool)
    assert len(beside.karpenter.claims(pool)) == beside.count_karpenters_claims(pool) == 1


@pytest.mark.parametrize("instance_type", [pytest.param("c5.large", id="unknown")])
def test_a_claim_that_karpenter_cannot_launch_is_withdrawn(beside, pool, instance_type):
    beside.configure({"timing.replacementBackoff": "30m", "timing.karpenterLaunchTimeout": "20s"})
    old = beside.karpenter.claims(pool)
    template = node_pool(pool, types=["c6a.large", instance_type])["spec"]["template"]["spec"]

    # The kwok provider fails to launch a claim that lists a type which it does not know.
    beside.edit_template(pool, requirements=template["requirements"], expireAfter="500h")

    command = beside.wait_for_phase(old, "Cancelled")
    assert "did not launch it within 20s (LaunchFailed" in command["status"]["message"]
    expect_unchanged(beside, pool, old)


@pytest.mark.parametrize("sold_out", [pytest.param("c5.large", id="shortage")])
def test_a_rollout_goes_on_after_a_replacement_finds_no_capacity(beside, pool, sold_out):
    """The kwok provider never runs out of capacity, so the test deletes the claim for Karpenter."""
    old = beside.karpenter.claims(pool)
    beside.configure({"timing.replacementBackoff": "30m", "timing.karpenterLaunchTimeout": "10m"})

    def allow_only(instance_type):
        template = node_pool(pool, types=[instance_type])["spec"]["template"]["spec"]
        beside.edit_template(pool, requirements=template["requirements"])

    def find_unlaunched():
        return [
            name for c in beside.commands(old) for name in c.get("status", {}).get("launched", ())
        ]

    allow_only(sold_out)  # The provider does not know this type, so the claim stays unlaunched.
    [claim] = beside.until("replacement", find_unlaunched)
    delete_claim(beside, pool, claim)

    assert beside.wait_for_phase(old, "Cancelled")["status"]["insufficientCapacity"]
    beside.wait_for_event(pool, "InsufficientCapacity")
    assert beside.count_evictions(pool) == 0

    allow_only("m5.large")
    # An earlier retry would ask for the sold-out type again.
    beside.configure({"timing.replacementBackoff": "1s"})

    beside.wait_for_phase(old, "Succeeded")
    beside.wait_until_clean(pool)
    [new] = beside.karpenter.claims(pool)
    assert new["metadata"]["labels"][names.INSTANCE_TYPE] == "m5.large"
    assert beside.count_evictions(pool) == beside.count_karpenters_claims(pool) == 1


@pytest.mark.parametrize("ending", ["announced", "released"])
def test_a_drain_is_announced_before_the_first_eviction(beside, pool, ending):
    karpenter, old = beside.karpenter, beside.karpenter.claims(pool)
    beside.configure({"unmoor.loadBalancerWait": "1h"})
    beside.edit_template(pool, expireAfter="500h")

    def find_announced():
        return [node for node in beside.nodes(pool) if get_signals(node) == (True, True)]

    [node] = beside.until("load balancer label and drain signal", find_announced)
    assert node["metadata"]["name"] == old[0]["status"]["nodeName"]
    assert "unschedulable" not in node["spec"]
    beside.wait_for_event(node["metadata"]["name"], "AwaitingLoadBalancers")
    assert beside.count_evictions(pool) == 0

    if ending == "released":
        beside.patch("nodepool", pool, {"metadata": {"annotations": {names.ADOPTED: None}}})
        beside.wait_for_phase(old, "Cancelled")
        expect_unchanged(beside, pool, old)
        assert beside.count_evictions(pool) == 0
    else:
        beside.configure()
        beside.wait_for_phase(old, "Succeeded")
        beside.wait_until_clean(pool)
        assert beside.count_evictions(pool) == 1
        assert beside.count_karpenters_claims(pool) == len(karpenter.claims(pool)) == 1


@pytest.mark.parametrize("stop_s", [pytest.param("6000", id="restart")])
def test_a_drain_pauses_while_karpenter_restarts(beside, pool, stop_s):
    karpenter, old = beside.karpenter, beside.karpenter.claims(pool)
    kubectl = beside.plane.kubectl
    [pod] = beside.plane.get("pods", f"--selector=app={pool}")["items"]
    name = f"pod/{pod['metadata']['name']}"
    kubectl("annotate", name, f"{STOP_SECONDS}={stop_s}")
    beside.edit_template(pool, expireAfter="500h")
    karpenter.wait(name, "--for=jsonpath={.metadata.deletionTimestamp}")
    [command] = beside.commands(old)

    karpenter.shut_down()
    beside.wait_for_event(command["metadata"]["name"], "DeprovisioningPaused")
    kubectl("delete", name, "--force", "--grace-period=0")
    karpenter.start()

    beside.wait_for_phase(old, "Succeeded")
    assert list(map(get_phase, beside.commands(old))) == ["Succeeded"]
    assert beside.count_evictions(pool) == 1
    assert beside.count_karpenters_claims(pool) == 1


def expect_unchanged(beside, pool, old):
    beside.wait_until_clean(pool)
    [claim] = beside.karpenter.claims(pool)
    assert claim["metadata"]["uid"] == old[0]["metadata"]["uid"]
    assert "deletionTimestamp" not in claim["metadata"]
    assert beside.count_karpenters_claims(pool) == 1
