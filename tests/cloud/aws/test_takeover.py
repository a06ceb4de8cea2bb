"""Standalone `unmoor run --cloud aws` takes over a fleet that Karpenter launched."""

import pytest

from tests.support.app.loopback_cluster import serve_cluster
from tests.support.app.run import run_controller
from tests.support.aws import policy
from tests.support.aws.account import CLUSTER
from tests.support.aws.karpenter_fleet import (
    CLASS,
    CLASS_HASHES,
    POOL,
    POOL_HASHES,
    PROFILE,
    TAGS,
    Fleet,
)
from tests.support.real_time import wait_until
from unmoor.cloud.aws import tags
from unmoor.model import names
from unmoor.model.kinds import NODE_CLAIMS, NODES

SETTINGS = {
    "timing__discoveryTTL": "1s",
    "timing__nodeTemplateRefreshInterval": "1s",
    "timing__driftCheckInterval": "1s",
    "timing__instanceGCGracePeriod": "1s",
    "timing__instanceGCInterval": "1s",
    "timing__machineGCInterval": "1s",
    "timing__instanceGCStartupInterval": "1s",
    "timing__machineGCGracePeriod": "1s",
}


@pytest.fixture
async def fleet(aws, tmp_path):
    async with serve_cluster(tmp_path, "v1") as cluster:
        yield Fleet(aws, cluster, **SETTINGS)


async def wait_for_rounds(fleet):
    """Wait until garbage collection and the lookups for drift have each run three more times."""

    def count():
        lists = str(fleet.aws.calls_to("ec2:DescribeInstances")).count(f"tag:{tags.MANAGED_BY}")
        return lists, len(fleet.aws.calls_to("ec2:DescribeSubnets"))

    lists, lookups = count()
    await wait_until(
        "three rounds", lambda: count()[0] >= lists + 3 and count()[1] >= lookups + 3, timeout_s=60
    )


def test_the_iam_policy_allows_terminating_karpenters_instances():
    request = policy.ec2_arn("instance"), policy.tag_context("ResourceTag", TAGS)

    assert policy.Stack(CLUSTER).allows("ec2:TerminateInstances", *request)
    assert not policy.Stack("other").allows("ec2:TerminateInstances", *request)


@pytest.mark.slow
async def test_takeover_keeps_the_fleet_and_can_terminate_its_nodes(fleet):
    cluster, server = fleet.cluster, fleet.server
    fleet.add_node("a")
    fleet.deploy("web")
    await wait_until("the pod runs", lambda: cluster.running_pods("a"))
    for name in ("b", "dies", "leaving"):
        fleet.add_node(name)
    fleet.add_node("outdated", hashes=POOL_HASHES | {names.KARPENTER_POOL_HASH: "10"})
    fleet.add_node("joining", is_registered=False)
    fleet.launch("no-claim")
    server.delete(NODE_CLAIMS.ref("leaving"))
    kept = {"a", "b", "dies", "outdated", "joining"}

    async with run_controller(cluster, "--cloud=aws") as unmoor:
        await unmoor.wait_for_log("leading")
        fleet.take_over()
        await wait_until("the claims", lambda: fleet.claims_with("Ready").keys() == kept)
        await wait_for_rounds(fleet)

        assert fleet.claims_with("Drifted") == {"outdated": "NodePoolDrifted"}
        assert fleet.names(NODES) == kept
        assert fleet.live() == {*kept, "no-claim"}
        assert server.get(CLASS)["status"]["instanceProfile"] == PROFILE
        for ref, hashes in ((POOL, POOL_HASHES), (NODE_CLAIMS.ref("a"), CLASS_HASHES)):
            assert hashes.items() <= server.get(ref)["metadata"]["annotations"].items()

        for name in ("b", "dies"):
            server.patch(NODES.ref(name), {"spec": {"unschedulable": True}})
        server.delete(NODES.ref("a"))
        server.delete(NODE_CLAIMS.ref("b"))
        fleet.aws.boto("ec2").terminate_instances(InstanceIds=[fleet.ids["dies"]])
        kept -= {"a", "b", "dies"}
        await wait_until(
            "the removal",
            lambda: fleet.names(NODES) == fleet.names(NODE_CLAIMS) == kept,
            timeout_s=40,
        )
        assert fleet.live() == {*kept, "no-claim"}
        await wait_until("the pod moves", lambda: any(map(cluster.running_pods, kept)))
        assert not fleet.aws.fleets.launches

        fleet.account.publish_images()
        await wait_until("real drift", lambda: fleet.claims_with("Drifted").keys() == kept)

        fleet.deploy("large", cpu="12")
        await wait_until("a launch", lambda: fleet.aws.fleets.launches)

    [launch] = fleet.aws.fleets.launches.values()
    assert launch.template["IamInstanceProfile"] == {"Name": PROFILE}
    assert "moved pod" in unmoor.messages()
    assert [line for line in unmoor.log if line["level"] == "error"] == []
