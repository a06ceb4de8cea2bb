"""Describing and terminating instances."""

import asyncio

import pytest

from tests.support.aws.wire import ServiceError
from unmoor.cloud.aws import tags
from unmoor.cloud.aws.instances import Instances, provider_id
from unmoor.runtime.ports import CloudError

ZONE = "us-east-1a"


@pytest.fixture
def instances(aws_client):
    return Instances(aws_client, lambda: "shop")


def run_instances(aws, count=1, instance_tags=None):
    response = aws.boto("ec2").run_instances(
        ImageId=aws.add_image("node"),
        MinCount=count,
        MaxCount=count,
        Placement={"AvailabilityZone": ZONE},
        TagSpecifications=tags.specifications(
            ["instance"], instance_tags or tags.ownership("shop")
        ),
    )
    return [provider_id(ZONE, item["InstanceId"]) for item in response["Instances"]]


async def gather(call, ids):
    return await asyncio.gather(*map(call, ids), return_exceptions=True)


async def test_concurrent_reads_share_a_call_and_an_unknown_id_fails_alone(aws, instances):
    """Covers T433."""
    ids = run_instances(aws, 3)

    *existing, unknown = await gather(instances.get, [*ids, ids[0], provider_id(ZONE, "i-0")])

    assert [instance.provider_id for instance in existing] == [*ids, ids[0]]
    assert unknown.kind == "not-found"
    assert len(aws.calls) == 1


async def test_failed_read_is_an_error_for_every_caller(aws, instances):
    ids = run_instances(aws, 2)
    aws.fail("ec2:DescribeInstances", "UnauthorizedOperation")

    assert [error.kind for error in await gather(instances.get, ids)] == ["failed", "failed"]


@pytest.mark.parametrize("key", ["karpenter.sh/provisioner-name", "karpenter.sh/nodepool"])
async def test_listed_instance_names_its_pool_for_garbage_collection(aws, instances, key):
    run_instances(aws, instance_tags=tags.ownership("shop") | {key: "web", "team": "a"})

    assert [instance.labels for instance in await instances.list("shop")] == [{key: "web"}]


async def test_list_reads_all_pages(aws, instances):
    ids = run_instances(aws, 5)
    run_instances(aws, instance_tags={"kubernetes.io/cluster/shop": "owned"})
    aws.page_size = 2

    assert [instance.provider_id for instance in await instances.list("shop")] == sorted(ids)


async def test_concurrent_terminations_share_a_call(aws, instances):
    ids = run_instances(aws, 20)

    assert await gather(instances.terminate, ids) == [None] * 20
    assert [len(call["InstanceIds"]) for call in aws.calls_to("ec2:TerminateInstances")] == [20]


async def test_protected_instance_does_not_keep_the_others_running(aws, instances):
    ids = run_instances(aws, 8)
    protected = ids[0].rpartition("/")[2]

    def terminate(params):
        if protected in params["InstanceIds"]:
            raise ServiceError("OperationNotPermitted")
        return aws.forward("ec2:TerminateInstances", params)

    aws.handlers["ec2:TerminateInstances"] = terminate

    error, *others = await gather(instances.terminate, ids)

    assert "termination protection" in error.message
    assert others == [None] * 7
    states = [instance.state for instance in await gather(instances.get, ids)]
    assert states == ["running"] + ["terminated"] * 7


@pytest.mark.parametrize(
    "foreign_tags", [tags.ownership("other"), {"kubernetes.io/cluster/other": "owned"}]
)
async def test_instance_of_another_cluster_is_not_terminated(aws, instances, foreign_tags):
    (foreign,) = run_instances(aws, instance_tags=foreign_tags)

    with pytest.raises(CloudError, match="tagged for cluster other, not shop"):
        await instances.terminate(foreign)

    assert aws.calls_to("ec2:TerminateInstances") == []


async def test_instance_in_another_region_is_not_reported_missing(instances):
    with pytest.raises(CloudError, match="set AWS_REGION") as raised:
        await instances.get(provider_id("eu-west-1a", "i-0abc"))

    assert raised.value.kind == "failed"


@pytest.mark.parametrize("prefix", ["Client.InternalError: ", ""])
async def test_an_ended_instance_has_the_state_reason_and_a_remedy(aws, instances, prefix):
    def describe(params):
        response = aws.forward("ec2:DescribeInstances", params)
        reason = {"Code": "Client.InternalError", "Message": f"{prefix}Client error on launch"}
        response["Reservations"][0]["Instances"][0]["StateReason"] = reason
        return response

    (instance,) = run_instances(aws)
    aws.handlers["ec2:DescribeInstances"] = describe

    reason = (await instances.get(instance)).state_reason

    assert reason.startswith("Client.InternalError: Client error on launch; check")
    assert "KMS key" in reason
