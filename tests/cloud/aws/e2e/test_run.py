"""End-to-end tests of the controller on a fake AWS account: `make e2e-aws`."""

import asyncio
import threading

import pytest

from tests.support.aws import events
from tests.support.aws.account import IMAGE_PARAMETERS
from tests.support.e2e.account import V1_RESOURCES
from tests.support.real_time import TIMEOUT_S
from tests.support.scenarios import objects
from unmoor.model import kinds, names
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED

SPOT_NOTICE_S = 120


def requirement(key, *values):
    return {"key": key, "operator": "In", "values": list(values)}


def types(*instance_types):
    return requirement(names.INSTANCE_TYPE, *instance_types)


async def deploy(cluster, pool, replicas, cpu="1", **pod):
    container = {"name": "main", "image": "app", "resources": {"requests": {"cpu": cpu}}}
    await cluster.apply(
        objects.deployment("web", namespace=pool, replicas=replicas, containers=[container], **pod)
    )


@pytest.mark.parametrize(
    ("api", "family"), [("v1", "AL2023"), ("v1", "Bottlerocket"), ("v1alpha5", "AL2")]
)
async def test_pending_pods_get_instances_that_join_from_their_user_data(cluster, family):
    pool = f"join-{family.lower()}"
    taint = {"key": "dedicated", "value": "web", "effect": "NoSchedule"}
    await cluster.pool(
        pool,
        template={"amiFamily": family} | ({"userData": None} if family == "Bottlerocket" else {}),
        taints=[taint],
        kubeletConfiguration={"maxPods": 2},
    )

    await deploy(cluster, pool, 4, "100m", tolerations=[taint])

    await cluster.wait_for_pods(pool, "web", 4)
    node_claims = await cluster.list_objects(kinds.MACHINES)
    nodes = [
        await cluster.node(await cluster.wait_for_node(node_claim.name))
        for node_claim in node_claims
    ]
    assert sorted(node.name for node in nodes) == sorted(cluster.account.live_instances())
    assert all(item.terms.class_hash in item.metadata.annotations for item in node_claims)  # T415
    assert [node.status.capacity["pods"] for node in nodes] == ["2", "2"]
    assert all("dedicated" in {taint.key for taint in node.spec.taints} for node in nodes)
    assert all(names.INSTANCE_FAMILY in node.metadata.labels for node in nodes)
    (template,) = await cluster.list_objects(kinds.NODE_TEMPLATES)
    assert {subnet.id for subnet in template.status.subnets} == {*cluster.account.subnets.values()}
    assert [group.id for group in template.status.security_groups] == [cluster.account.group]
    assert template.status.amis


async def test_new_image_replaces_nodes_and_a_discovery_error_does_not(cluster):
    await cluster.pool("roll", requirements=[types("m5.large")])
    await deploy(cluster, "roll", 2)
    await cluster.wait_for_pods("roll", "web", 2)
    before = cluster.account.live_instances().keys()

    cluster.aws.fail("ssm:GetParameter", "AccessDeniedException", times=10**6)
    cluster.account.publish_images()

    async def is_not_drifted():
        return not any(
            node_claim.has(CLAIM_DRIFTED)
            for node_claim in await cluster.list_objects(kinds.MACHINES)
        )

    await cluster.consistently("no Machine drifts while discovery fails", is_not_drifted, for_s=6)
    cluster.aws.fail("ssm:GetParameter", "", times=0)

    image = cluster.account.images[IMAGE_PARAMETERS["x86_64"][1]]
    after = await cluster.until_instances(
        "both instances run the new image",
        lambda live: [instance["ImageId"] for instance in live] == [image, image],
    )
    assert not before & after.keys()
    assert {pod.node_name for pod in await cluster.wait_for_pods("roll", "web", 2)} == after.keys()


async def test_consolidation_replaces_a_node_with_a_cheaper_one(cluster):
    requirements = [types("m5.large", "m5.2xlarge")]
    await cluster.pool("shrink", requirements=requirements, consolidation={"enabled": True})
    await deploy(cluster, "shrink", 6)
    await cluster.wait_for_pods("shrink", "web", 6)
    assert [item["InstanceType"] for item in cluster.account.live_instances().values()] == [
        "m5.2xlarge"
    ]

    await cluster.api.patch(kinds.DEPLOYMENTS.ref("web", "shrink"), {"spec": {"replicas": 1}})

    after = await cluster.until_instances(
        "one m5.large is left", lambda live: [item["InstanceType"] for item in live] == ["m5.large"]
    )
    assert (await cluster.wait_for_pods("shrink", "web", 1))[0].node_name in after


async def test_insufficient_capacity_falls_back_to_another_type_and_capacity_type(cluster):
    cluster.aws.fleets.exhaust_capacity(capacity_type=names.SPOT)
    cluster.aws.fleets.exhaust_capacity("m5.large")
    capacity_types = requirement(names.CAPACITY_TYPE, names.SPOT, names.ON_DEMAND)
    await cluster.pool("fallback", requirements=[types("m5.large", "m5.xlarge"), capacity_types])

    await deploy(cluster, "fallback", 1)

    await cluster.wait_for_pods("fallback", "web", 1)
    (launch,) = cluster.aws.fleets.launches.values()
    assert (launch.override["InstanceType"], launch.capacity_type) == ("m5.xlarge", names.ON_DEMAND)


async def test_spot_warning_empties_the_node_within_two_minutes(cluster):
    await cluster.pool("spot", requirements=[requirement(names.CAPACITY_TYPE, names.SPOT)])
    await deploy(cluster, "spot", 2, "500m", annotations={names.DO_NOT_EVICT: "true"})
    await cluster.wait_for_pods("spot", "web", 2)
    (warned,) = cluster.aws.fleets.launches.values()

    cluster.send("not JSON")
    cluster.send(events.spot_warning("i-0123456789abcdef0"))
    cluster.send(events.spot_warning(warned.instance_id))

    await cluster.wait_until_gone(kinds.NODES.ref(warned.instance_id), within_s=SPOT_NOTICE_S)
    (replacement,) = cluster.account.live_instances()
    assert {pod.node_name for pod in await cluster.wait_for_pods("spot", "web", 2)} == {replacement}
    assert cluster.aws.fleets.launches[replacement].override != warned.override
    await cluster.wait_for_events("SpotInterrupted", warned.instance_id)
    assert cluster.queued_messages() == 0


async def test_controller_killed_during_a_launch_leaves_one_instance(cluster):
    launched, killed = threading.Event(), threading.Event()

    def hold_response(params):
        response = cluster.aws.fleets.create_fleet(params)
        launched.set()
        killed.wait(TIMEOUT_S)
        return response

    cluster.aws.fleets.lag_s = 15
    cluster.aws.handlers["ec2:CreateFleet"] = hold_response
    await cluster.pool("restart")
    await deploy(cluster, "restart", 1)
    assert await asyncio.to_thread(launched.wait, TIMEOUT_S)

    await cluster.unmoor.kill()
    killed.set()
    # The restarted controller then sends other parameters, which EC2 rejects for the same token.
    cluster.account.publish_images()
    await cluster.api.patch(
        kinds.CONFIG_MAPS.ref("karpenter-global-settings", "karpenter"),
        {"data": {"featureGates.driftEnabled": "false"}},
    )
    await cluster.unmoor.start()

    try:
        (node_claim,) = await cluster.list_objects(kinds.MACHINES)
        assert [await cluster.wait_for_node(node_claim.name)] == list(cluster.aws.fleets.launches)
        await cluster.wait_for_pods("restart", "web", 1)
        assert len(cluster.aws.fleets.launches) == 1
    finally:
        await cluster.api.patch(
            kinds.CONFIG_MAPS.ref("karpenter-global-settings", "karpenter"),
            {"data": {"featureGates.driftEnabled": "true"}},
        )


async def test_broken_pool_is_reported_and_deleting_a_node_pool_terminates_everything(cluster):
    await cluster.pool("broken", template={"subnetSelector": {"team": "typo"}})
    await cluster.pool("doomed", requirements=[types("m5.large")])
    await deploy(cluster, "broken", 1)
    await deploy(cluster, "doomed", 3)
    await cluster.wait_for_pods("doomed", "web", 3)
    assert len(cluster.account.live_instances()) == 3
    messages = await cluster.wait_for_events("NothingSelected", "broken")
    assert "spec.subnetSelector" in messages[-1]

    await cluster.delete(cluster.served(kinds.PROVISIONERS).ref("doomed"))

    await cluster.until_instances("all instances are terminated", lambda live: not live)
    assert len(cluster.aws.fleets.launches) == 3


@pytest.mark.parametrize("api", ["v1alpha5"])
async def test_inline_provider_launches_and_deleting_the_node_terminates(cluster):
    """Covers T419."""
    subnet, group = cluster.account.subnets["us-east-1b"], cluster.account.group
    provider = {
        "amiFamily": "AL2023",
        "instanceProfile": "inline",
        "subnetSelector": {"aws-ids": subnet},
        "securityGroupSelector": {"aws-ids": group},
    }
    await cluster.create_pool(
        "inline", providerRef=None, provider=provider, labels={objects.POOL_LABEL: "inline"}
    )
    await cluster.apply(objects.pod("bare", namespace="inline"))
    await cluster.wait_for_pods("inline", "bare", 1)
    (launch,) = cluster.aws.fleets.launches.values()
    assert launch.override["SubnetId"] == subnet
    assert launch.template["NetworkInterfaces"][0]["Groups"] == [group]
    assert launch.template["IamInstanceProfile"] == {"Name": "inline"}

    await cluster.delete(kinds.NODES.ref(launch.instance_id))  # T449

    await cluster.until_instances("the instance is terminated", lambda live: not live)


@pytest.mark.audits_module
def test_nothing_was_forbidden_and_every_write_to_the_v1_kinds_was_needed(service_account):
    unused = service_account.find_unused_writes()

    assert service_account.find_forbidden() == set()
    assert [write for write in unused if any(kind in write for kind in V1_RESOURCES)] == []
