"""Reads interruption notices from SQS (EventBridge events) and from DescribeInstanceStatus."""

import math
from collections.abc import Iterator
from datetime import datetime
from typing import Any

import msgspec

from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.aws.errors import AwsError
from unmoor.model.cloudprovider.interruption import Interruption, InterruptionKind
from unmoor.model.core.meta import JSON
from unmoor.model.validation import truncate_text
from unmoor.runtime.ports import CloudError

MAX_MESSAGES = 10
MAX_WAIT_S = 20
MAX_VISIBILITY_S = 43_200
MAX_EVENT_BYTES = 256 * 1024
"""EventBridge's limit. SQS takes larger messages, which cannot be events."""
STATUS_PAGE_SIZE = 1000

_MISSING_QUEUE = frozenset({"AWS.SimpleQueueService.NonExistentQueue", "QueueDoesNotExist"})
_SCHEDULED_CODES = (
    "instance-reboot",
    "instance-retirement",
    "instance-stop",
    "system-maintenance",
    "system-reboot",
)
_FINISHED = ("[completed]", "[canceled]", "[cancelled]")
"""Past events stay listed for up to a week, with one of these before their description."""
_STATE_CHANGE = "EC2 Instance State-change Notification"
_KIND_BY_STATE = {
    "stopping": InterruptionKind.STOPPING,
    "stopped": InterruptionKind.STOPPING,
    "shutting-down": InterruptionKind.TERMINATING,
    "terminated": InterruptionKind.TERMINATING,
}
_KIND_BY_DETAIL_TYPE = {
    "EC2 Spot Instance Interruption Warning": InterruptionKind.SPOT_WARNING,
    "EC2 Instance Rebalance Recommendation": InterruptionKind.REBALANCE,
    "EC2 Capacity Reservation Instance Interruption Warning": InterruptionKind.TERMINATING,
}


class _Event(msgspec.Struct, rename="kebab"):
    source: str = ""
    detail_type: str = ""
    time: str = ""
    detail: msgspec.Raw = msgspec.Raw(b"{}")


class _InstanceDetail(msgspec.Struct, rename="kebab"):
    instance_id: str
    state: str = ""


class _Entity(msgspec.Struct, rename="camel"):
    entity_value: str


class _HealthDetail(msgspec.Struct, rename="camel"):
    service: str = ""
    event_type_category: str = ""
    event_type_code: str = ""
    affected_entities: tuple[_Entity, ...] = ()


class AwsInterruptions:
    """Implements ``Interruptions``."""

    def __init__(self, client: AwsClient) -> None:
        self._client = client
        self._urls: dict[str, str] = {}

    async def receive(
        self, queue: str, *, wait_s: float, visibility_s: float
    ) -> tuple[Interruption, ...]:
        """Long-poll the queue. Times are rounded up to whole seconds, within the limits of SQS."""
        response = await self._call(
            "sqs:ReceiveMessage",
            queue,
            MaxNumberOfMessages=MAX_MESSAGES,
            WaitTimeSeconds=min(math.ceil(wait_s), MAX_WAIT_S),
            VisibilityTimeout=min(math.ceil(visibility_s), MAX_VISIBILITY_S),
        )
        return tuple(
            msgspec.structs.replace(
                parse_message(message["MessageId"], message.get("Body", "")),
                queue=queue,
                receipt=message["ReceiptHandle"],
            )
            for message in response.get("Messages", ())
        )

    async def acknowledge(self, notice: Interruption) -> None:
        await self._call("sqs:DeleteMessage", notice.queue, ReceiptHandle=notice.receipt)

    async def scheduled(self) -> tuple[Interruption, ...]:
        """Return the pending scheduled events of all running instances in the region."""
        statuses = await self._client.paginate(
            "ec2:DescribeInstanceStatus",
            "InstanceStatuses",
            Filters=[{"Name": "event.code", "Values": list(_SCHEDULED_CODES)}],
            MaxResults=STATUS_PAGE_SIZE,
        )
        return tuple(notice for status in statuses for notice in _pending_events(status))

    async def _call(self, action: str, queue: str, **parameters: Any) -> JSON:
        try:
            if queue not in self._urls:
                response = await self._client.call("sqs:GetQueueUrl", QueueName=queue)
                self._urls[queue] = response["QueueUrl"]
            return await self._client.call(action, QueueUrl=self._urls[queue], **parameters)
        except AwsError as error:
            if error.code not in _MISSING_QUEUE:
                raise
            self._urls.pop(queue, None)
            raise CloudError(
                "failed",
                f'SQS queue "{truncate_text(queue)}" does not exist in {self._client.region}, or '
                "the controller's role may not use it; create it (see `unmoor infra aws`) or "
                "correct aws.interruptionQueueName",
            ) from None


def parse_message(message_id: str, body: str) -> Interruption:
    """Convert the body of an SQS message. Never raises: bad input becomes a MALFORMED notice."""
    if not body.strip():
        return Interruption(id=message_id, kind=InterruptionKind.IGNORED)
    try:
        kind, instance_ids, detail, event = _decode(body)
    except (ValueError, RecursionError, msgspec.DecodeError) as error:
        return Interruption(
            id=message_id, kind=InterruptionKind.MALFORMED, detail=truncate_text(str(error))
        )
    return Interruption(
        id=message_id,
        kind=kind,
        instance_ids=instance_ids,
        sent_at=_parse_time(event.time),
        detail=truncate_text(detail),
    )


def _decode(body: str) -> tuple[InterruptionKind, tuple[str, ...], str, _Event]:
    encoded = body.encode()
    if len(encoded) > MAX_EVENT_BYTES:
        raise ValueError(f"{len(encoded):,} bytes, more than any event")
    event = msgspec.json.decode(encoded, type=_Event)
    if (event.source, event.detail_type) == ("aws.health", "AWS Health Event"):
        health = msgspec.json.decode(event.detail, type=_HealthDetail)
        if (health.service, health.event_type_category) == ("EC2", "scheduledChange"):
            affected = tuple(entity.entity_value for entity in health.affected_entities)
            return InterruptionKind.SCHEDULED_CHANGE, affected, health.event_type_code, event
    elif event.source == "aws.ec2" and event.detail_type in {*_KIND_BY_DETAIL_TYPE, _STATE_CHANGE}:
        instance = msgspec.json.decode(event.detail, type=_InstanceDetail)
        state = instance.state.lower()
        if kind := _KIND_BY_DETAIL_TYPE.get(event.detail_type) or _KIND_BY_STATE.get(state):
            return kind, (instance.instance_id,), "", event
    return InterruptionKind.IGNORED, (), "", event


def _parse_time(text: str) -> datetime | None:
    """Return None for an unreadable time, so that the notice is still handled."""
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        return None
    return time if time.tzinfo is not None else None


def _pending_events(status: JSON) -> Iterator[Interruption]:
    for event in status.get("Events", ()):
        is_finished = event.get("Description", "").lower().startswith(_FINISHED)
        if event.get("Code") in _SCHEDULED_CODES and not is_finished:
            yield Interruption(
                id=f"scheduled/{status['InstanceId']}",
                kind=InterruptionKind.SCHEDULED_CHANGE,
                instance_ids=(status["InstanceId"],),
                detail=event["Code"],
            )
            return
