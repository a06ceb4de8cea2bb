"""EventBridge events as they arrive in the interruption queue."""

import json
from datetime import UTC, datetime

from unmoor.model.moment import rfc3339


def event(source, detail_type, detail, time=None):
    return json.dumps(
        {
            "version": "0",
            "id": "0b1c2d3e-1111-4222-8333-444455556666",
            "account": "123456789012",
            "region": "us-east-1",
            "time": rfc3339(time or datetime.now(UTC)),  # noqa: TID251
            "source": source,
            "detail-type": detail_type,
            "resources": [],
            "detail": detail,
        }
    )


def spot_warning(instance_id, time=None):
    detail = {"instance-id": instance_id, "instance-action": "terminate"}
    return event("aws.ec2", "EC2 Spot Instance Interruption Warning", detail, time)


def rebalance(instance_id, time=None):
    detail = {"instance-id": instance_id}
    return event("aws.ec2", "EC2 Instance Rebalance Recommendation", detail, time)


def state_change(instance_id, state, time=None):
    detail = {"instance-id": instance_id, "state": state}
    return event("aws.ec2", "EC2 Instance State-change Notification", detail, time)


def health_event(*instance_ids, service="EC2", category="scheduledChange", time=None):
    detail = {
        "service": service,
        "eventTypeCategory": category,
        "eventTypeCode": "AWS_EC2_INSTANCE_RETIREMENT_SCHEDULED",
        "startTime": "Wed, 18 Mar 2026 02:00:00 GMT",
        "affectedEntities": [{"entityValue": instance_id} for instance_id in instance_ids],
    }
    return event("aws.health", "AWS Health Event", detail, time)
