"""The controller policy allows nothing that the provider does not use.

The `aws` fixture checks the other direction in every test.
"""

import pytest

from tests.support.aws import events, policy
from tests.support.aws.account import Account, ec2_node_class, launch_request
from unmoor.cloud.aws.interruptions import AwsInterruptions
from unmoor.cloud.aws.launch_templates import UNUSED_TTL_S


@pytest.mark.slow
async def test_every_allowed_action_is_called_in_the_life_of_a_node(aws, aws_client):
    sqs, interruptions = aws.boto("sqs"), AwsInterruptions(aws_client)
    url = sqs.create_queue(QueueName="shop")["QueueUrl"]
    sqs.send_message(QueueUrl=url, MessageBody=events.rebalance("i-1"))

    account = Account(aws)
    account.add_role("node")

    async with account.connect() as cloud:
        request = launch_request(types=["m5.large"], node_class=ec2_node_class(role="node"))
        instance = await cloud.create(request)
        await interruptions.scheduled()
        (notice,) = await interruptions.receive("shop", wait_s=1, visibility_s=20)
        await cloud.terminate(instance.provider_id)
        await interruptions.acknowledge(notice)
        aws.clock.advance(UNUSED_TTL_S)
        await cloud.delete_unused()

    assert policy.unused_actions(aws.calls) == set()
