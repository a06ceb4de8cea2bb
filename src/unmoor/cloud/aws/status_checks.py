"""Finds the instances that fail EC2's system or instance status check."""

from datetime import datetime

from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.aws.interruptions import STATUS_PAGE_SIZE

_CHECKS = {"system-status.status": "SystemStatus", "instance-status.status": "InstanceStatus"}
_IMPAIRED = "impaired"
"""The other statuses, such as ``insufficient-data``, do not show that anything is wrong."""


async def list_failed(client: AwsClient) -> dict[str, datetime | None]:
    """Return the impaired instances by ID, each with the start of its failure if EC2 gives one."""
    starts: dict[str, list[datetime]] = {}
    # EC2 requires all filters of a call to match, so each check needs its own call.
    for name, field in _CHECKS.items():
        for status in await client.paginate(
            "ec2:DescribeInstanceStatus",
            "InstanceStatuses",
            Filters=[{"Name": name, "Values": [_IMPAIRED]}],
            MaxResults=STATUS_PAGE_SIZE,
        ):
            if (check := status.get(field, {})).get("Status") == _IMPAIRED:
                times = (detail.get("ImpairedSince") for detail in check.get("Details", ()))
                starts.setdefault(status["InstanceId"], []).extend(filter(None, times))
    return {instance: min(times, default=None) for instance, times in starts.items()}
