"""The SQS and DescribeInstanceStatus adapter."""

import json
from datetime import UTC, datetime
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.aws import events
from tests.support.contract.interruption_cases import CASES, QUEUE, Sender
from unmoor.cloud.aws.client import MAX_ATTEMPTS
from unmoor.cloud.aws.interruptions import AwsInterruptions, parse_message
from unmoor.model.cloudprovider.interruption import InterruptionKind as Kind
from unmoor.runtime.ports import CloudError

RESERVATION = "EC2 Capacity Reservation Instance Interruption Warning"
SPOT = "EC2 Spot Instance Interruption Warning"


@pytest.mark.parametrize(
    ("body", "kind", "instance_ids"),
    [
        (events.spot_warning("i-1"), Kind.SPOT_WARNING, ("i-1",)),
        (events.rebalance("i-1"), Kind.REBALANCE, ("i-1",)),
        (events.state_change("i-1", "stopping"), Kind.STOPPING, ("i-1",)),
        (events.state_change("i-1", "Stopped"), Kind.STOPPING, ("i-1",)),
        (events.state_change("i-1", "shutting-down"), Kind.TERMINATING, ("i-1",)),
        (events.state_change("i-1", "terminated"), Kind.TERMINATING, ("i-1",)),
        (events.health_event("i-1", "i-2"), Kind.SCHEDULED_CHANGE, ("i-1", "i-2")),
        (events.event("aws.ec2", RESERVATION, {"instance-id": "i-1"}), Kind.TERMINATING, ("i-1",)),
        (events.state_change("i-1", "running"), Kind.IGNORED, ()),
        (events.health_event("i-1", service="RDS"), Kind.IGNORED, ()),
        (events.health_event("i-1", category="issue"), Kind.IGNORED, ()),
        (events.event("my.app", SPOT, {"instance-id": "i-1"}), Kind.IGNORED, ()),
        ("", Kind.IGNORED, ()),
        (" \n", Kind.IGNORED, ()),
        ("abcd", Kind.MALFORMED, ()),
        ("[1]", Kind.MALFORMED, ()),
        ("\ud800", Kind.MALFORMED, ()),
        ('{"detail":' + "[" * 100_000, Kind.MALFORMED, ()),
        (events.event("aws.ec2", SPOT, None), Kind.MALFORMED, ()),
        (events.event("aws.ec2", SPOT, {}), Kind.MALFORMED, ()),
        (events.event("aws.ec2", SPOT, {"instance-id": 7}), Kind.MALFORMED, ()),
        (events.spot_warning("i" * 300_000), Kind.MALFORMED, ()),
    ],
    ids=lambda value: ascii(value)[-30:],
)
def test_message_bodies_are_classified(body, kind, instance_ids):
    notice = parse_message("id", body)

    assert (notice.kind, notice.instance_ids) == (kind, instance_ids)
    assert len(notice.detail) < 300


@pytest.mark.parametrize(
    ("time", "expected"),
    [
        ("2026-03-04T09:15:00Z", datetime(2026, 3, 4, 9, 15, tzinfo=UTC)),
        ("yesterday", None),
        ("2026-03-04T09:15:00", None),
    ],
)
def test_spot_warning_is_accepted_with_an_invalid_time(time, expected):
    body = json.dumps(json.loads(events.spot_warning("i-1")) | {"time": time})

    notice = parse_message("id", body)

    assert (notice.kind, notice.sent_at) == (Kind.SPOT_WARNING, expected)


@given(st.sampled_from(["source", "detail-type", "time", "detail"]), st.from_type(int | str | None))
def test_no_field_value_raises(field, value):
    body = json.dumps(json.loads(events.health_event("i-1")) | {field: value})

    assert parse_message("id", body).id == "id"


async def test_times_are_rounded_into_the_limits_of_sqs(aws, aws_client):
    aws.boto("sqs").create_queue(QueueName="q")
    aws.handlers["sqs:ReceiveMessage"] = lambda _: {}
    port = AwsInterruptions(aws_client)

    await port.receive("q", wait_s=0.001, visibility_s=0.001)
    await port.receive("q", wait_s=3600, visibility_s=1e6)

    calls = aws.calls_to("sqs:ReceiveMessage")
    assert [(call["WaitTimeSeconds"], call["VisibilityTimeout"]) for call in calls] == [
        (1, 1),
        (20, 43_200),
    ]
    assert len(aws.calls_to("sqs:GetQueueUrl")) == 1


async def test_a_missing_queue_names_the_setting_at_start_and_later(aws, aws_client):
    """Covers T391."""
    sqs, port = aws.boto("sqs"), AwsInterruptions(aws_client)
    remedy = r'queue "q" does not exist in us-east-1.*aws\.interruptionQueueName'

    for _ in range(2):
        with pytest.raises(CloudError, match=remedy):
            await port.receive("q", wait_s=1, visibility_s=1)
        url = sqs.create_queue(QueueName="q")["QueueUrl"]
        sqs.send_message(QueueUrl=url, MessageBody=events.spot_warning("i-1"))
        assert len(await port.receive("q", wait_s=1, visibility_s=1)) == 1
        sqs.delete_queue(QueueUrl=url)


@pytest.mark.parametrize(
    ("action", "code", "remedy"),
    [
        ("sqs:GetQueueUrl", "AccessDenied", "allow sqs:GetQueueUrl"),
        ("sqs:ReceiveMessage", "AccessDenied", "allow sqs:ReceiveMessage"),
        ("sqs:ReceiveMessage", "ExpiredToken", "check the controller's AWS credentials"),
    ],
)
async def test_denied_call_names_the_remedy(aws, aws_client, action, code, remedy):
    """Covers T392."""
    aws.boto("sqs").create_queue(QueueName="q")
    aws.fail(action, code, times=MAX_ATTEMPTS, status=403)  # botocore retries an expired token.

    with pytest.raises(CloudError, match=remedy):
        await AwsInterruptions(aws_client).receive("q", wait_s=1, visibility_s=1)


async def test_only_pending_scheduled_events_are_found_on_every_page(aws, aws_client):
    described = {
        "i-none": [],
        "i-done": [{"Code": "system-reboot", "Description": "[Completed] reboot"}],
        "i-off": [{"Code": "instance-stop", "Description": "[Canceled] stop"}],
        "i-again": [
            {"Code": "system-reboot", "Description": "[Completed] reboot"},
            {"Code": "instance-retirement", "Description": "degraded hardware"},
        ],
        "i-bare": [{"Code": "system-maintenance"}],
    }
    statuses = [{"InstanceId": name, "Events": listed} for name, listed in described.items()]
    aws.handlers["ec2:DescribeInstanceStatus"] = lambda _: {"InstanceStatuses": statuses}
    aws.page_size = 2

    notices = await AwsInterruptions(aws_client).scheduled()

    assert [(notice.instance_ids, notice.detail) for notice in notices] == [
        (("i-again",), "instance-retirement"),
        (("i-bare",), "system-maintenance"),
    ]


async def test_a_missing_status_permission_names_the_action(aws, aws_client):
    aws.fail("ec2:DescribeInstanceStatus", "UnauthorizedOperation", status=403)

    with pytest.raises(CloudError, match="allow ec2:DescribeInstanceStatus"):
        await AwsInterruptions(aws_client).scheduled()


@pytest.mark.slow
@pytest.mark.parametrize("rule", CASES)
async def test_aws_satisfies_the_contract(aws, aws_client, rule):
    sqs, statuses = aws.boto("sqs"), []
    url = sqs.create_queue(QueueName=QUEUE)["QueueUrl"]
    aws.handlers["ec2:DescribeInstanceStatus"] = lambda _: {"InstanceStatuses": statuses}
    bodies = {
        Kind.SPOT_WARNING: events.spot_warning,
        Kind.REBALANCE: events.rebalance,
        Kind.SCHEDULED_CHANGE: events.health_event,
        Kind.STOPPING: partial(events.state_change, state="stopping"),
        Kind.TERMINATING: partial(events.state_change, state="terminated"),
    }

    async def send(kind):
        instance_id = f"i-{len(statuses)}"
        scheduled = [{"Code": "instance-retirement"}] if kind is Kind.SCHEDULED_CHANGE else []
        statuses.append({"InstanceId": instance_id, "Events": scheduled})
        sqs.send_message(QueueUrl=url, MessageBody=bodies[kind](instance_id))
        return instance_id

    await rule(Sender(AwsInterruptions(aws_client), send))
