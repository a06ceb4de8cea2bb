"""Faults of the AWS provider in mid-command. Each is reported with its cause, and loses no pod."""

from math import inf

from tests.support.aws import events
from tests.support.e2e.aws_provider import get_instance_id
from tests.support.e2e.beside import get_phase, is_tainted
from tests.support.e2e.karpenter import deployment, requirement
from unmoor.model import names

NO_RETRY = {"timing.replacementBackoff": "30m", "timing.karpenterLaunchTimeout": "30s"}
SPOT = requirement(names.CAPACITY_TYPE, names.SPOT)
SPOT_PRICES = "ec2:DescribeSpotPriceHistory"


def start_pool(beside, pool, *requirements):
    """Return the claims of an adopted pool with one node that runs a pod."""
    beside.configure(NO_RETRY)
    beside.karpenter.add_pool(pool, *requirements)
    beside.karpenter.deploy(deployment(pool, pool=pool))
    beside.cli("adopt", f"nodepool/{pool}")
    return beside.karpenter.claims(pool)


def wait_for_cancellation(beside, pool, old) -> str:
    """Return the command's message, once the pool is as it was before."""
    command = beside.wait_for_phase(old, "Cancelled")

    def is_restored():
        live = [claim["metadata"]["uid"] for claim in beside.karpenter.live_claims(pool)]
        node = beside.plane.get("node", old[0]["status"]["nodeName"])
        return live == [old[0]["metadata"]["uid"]] and not is_tainted(node)

    beside.until("removal of the taint and the replacement", is_restored)
    assert beside.count_evictions(pool) == 0
    assert len(beside.commands(old)) == 1
    return command["status"]["message"]


def follow_log(beside, text):
    """Return a function that lists the controller's warnings with this text from now on."""
    offset = len(beside.log_file.read_text())

    def list_warnings():
        lines = beside.log_file.read_text()[offset:].splitlines()
        return [line for line in lines if " warning " in line and text in line]

    return list_warnings


def expect_completion(beside, pool, old, replacement):
    beside.plane.kubectl("taint", "node", replacement["status"]["nodeName"], "starting-")
    beside.wait_for_phase(old, "Succeeded")
    assert list(map(get_phase, beside.commands(old))) == ["Succeeded"]
    assert beside.count_evictions(pool) == beside.count_karpenters_claims(pool) == 1
    assert beside.plane.get("deployment", pool)["status"]["readyReplicas"] == 1


def test_a_launch_without_capacity_cancels_the_command(karpenter, beside):
    old = start_pool(beside, "sold-out", requirement(names.INSTANCE_TYPE, "r5.large"))
    karpenter.fleets.exhaust_capacity("r5.large")

    beside.edit_template("sold-out", expireAfter="500h")

    assert "capacity" in wait_for_cancellation(beside, "sold-out", old)
    beside.wait_for_event("sold-out", "InsufficientCapacity")


def test_a_launch_that_ec2_denies_cancels_the_command(karpenter, beside):
    old = start_pool(beside, "denied", requirement(names.INSTANCE_TYPE, "r6i.large"))
    karpenter.fleets.exhaust_capacity("r6i.large", code="UnauthorizedOperation")

    beside.edit_template("denied", expireAfter="500h")

    assert "Unauthorized" in wait_for_cancellation(beside, "denied", old)


def test_a_spot_warning_for_the_replacement_cancels_the_command(karpenter, beside):
    old = start_pool(beside, "warned", SPOT)
    replacement = beside.hold_replacement("warned")

    karpenter.interrupt(events.spot_warning(get_instance_id(replacement)))

    message = wait_for_cancellation(beside, "warned", old)
    assert replacement["metadata"]["name"] in message
    assert "budget" not in message


# This test needs real prices first, which can take minutes to return after another restart.
def test_a_command_finishes_after_the_provider_has_lost_its_spot_prices(karpenter, beside):
    """A provider that starts without spot prices publishes on-demand prices in their place."""
    old = start_pool(beside, "prices", SPOT)
    beside.configure(NO_RETRY | {"timing.instanceTypesTTL": "10s"})
    beside.wait_for_real_prices()
    replacement = beside.hold_replacement("prices")
    list_warnings = follow_log(beside, SPOT_PRICES)

    karpenter.aws.fail(SPOT_PRICES, "UnauthorizedOperation", times=inf, status=403)
    try:
        karpenter.restart()
        beside.until("warning about the spot prices", list_warnings)
        expect_completion(beside, "prices", old, replacement)
    finally:
        karpenter.aws.fail(SPOT_PRICES, "", times=0)

    assert len(list_warnings()) == 1


def test_a_command_survives_a_restart_of_the_provider(karpenter, beside):
    old = start_pool(beside, "restart")
    replacement, leader = beside.hold_replacement("restart"), karpenter.leader()
    list_warnings = follow_log(beside, "disruption is on hold: Karpenter's Lease")

    karpenter.process.terminate()
    karpenter.process.wait()
    try:
        assert karpenter.leader() == leader, "the provider has released its Lease"
        beside.until("warning about the Lease", list_warnings)
    finally:
        karpenter.start()

    expect_completion(beside, "restart", old, replacement)
    assert len(list_warnings()) == 1
