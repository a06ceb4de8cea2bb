"""Reading EC2's status checks."""

from tests.support.builders import at
from unmoor.cloud.aws.status_checks import list_failed


def impaired(**detail):
    return {"Status": "impaired", "Details": [{"Name": "reachability", **detail}]}


async def test_only_impaired_instances_fail_from_their_earliest_failure(aws, aws_client):
    statuses = [
        {"InstanceId": "i-ok", "SystemStatus": {"Status": "ok"}},
        {"InstanceId": "i-unknown", "InstanceStatus": {"Status": "insufficient-data"}},
        {"InstanceId": "i-bare", "InstanceStatus": impaired()},
        {
            "InstanceId": "i-both",
            "SystemStatus": impaired(ImpairedSince=at(-60)),
            "InstanceStatus": impaired(ImpairedSince=at(-120)),
        },
    ]
    aws.handlers["ec2:DescribeInstanceStatus"] = lambda _: {"InstanceStatuses": statuses}
    aws.page_size = 2

    assert await list_failed(aws_client) == {"i-bare": None, "i-both": at(-120)}
