import sys

import pytest

from tests.support.aws.fake import DropConnection
from tests.support.aws.guard.sitecustomize import BeyondLoopbackError
from unmoor.cloud.aws import errors
from unmoor.cloud.aws.client import AwsClient
from unmoor.model.config.settings import AWSSettings
from unmoor.runtime.ports import CloudError, Unreachable

ROLE = "arn:aws:iam::123456789012:role/nodes-controller"


async def test_paginate_returns_the_items_of_all_pages(aws, aws_client):
    aws.page_size = 4

    subnets = await aws_client.paginate("ec2:DescribeSubnets", "Subnets")

    assert len({subnet["SubnetId"] for subnet in subnets}) == 6
    assert len(aws.calls) == 2


async def test_failed_page_fails_the_whole_list(aws, aws_client):
    def first_page_only(params):
        aws.fail("ec2:DescribeSubnets", "UnauthorizedOperation")
        return aws.forward("ec2:DescribeSubnets", params)

    aws.page_size, aws.handlers["ec2:DescribeSubnets"] = 4, first_page_only

    with pytest.raises(CloudError, match="allow ec2:DescribeSubnets"):
        await aws_client.paginate("ec2:DescribeSubnets", "Subnets")


async def test_throttled_call_is_retried(aws, aws_client):
    aws.fail("ec2:DescribeSubnets", "RequestLimitExceeded", status=503)

    assert (await aws_client.call("ec2:DescribeSubnets"))["Subnets"]
    assert len(aws.calls) == 2


async def test_calls_and_pages_beyond_the_burst_wait_for_the_rate_limit(aws):
    aws.page_size, waits = 4, []

    class FrozenClock:
        moment = aws.clock.now()

        def now(self):
            return self.moment

        async def sleep(self, delay_s):
            waits.append(delay_s)

    async with AwsClient(AWSSettings, FrozenClock()) as client:
        for _ in range(50):
            await client.call("ec2:DescribeSubnets")
        await client.paginate("ec2:DescribeSubnets", "Subnets")

    assert waits == pytest.approx([0.1, 0.2])


@pytest.mark.slow
async def test_lost_response_is_unreachable(aws, aws_client):
    def drop(_params):
        raise DropConnection

    aws.handlers["ec2:DescribeSubnets"] = drop

    with pytest.raises(Unreachable, match="ec2:DescribeSubnets"):
        await aws_client.call("ec2:DescribeSubnets")


async def test_missing_credentials_name_the_remedy(aws, monkeypatch):
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")

    async with AwsClient(AWSSettings, aws.clock) as client:
        with pytest.raises(CloudError, match="IRSA or Pod Identity"):
            await client.call("ec2:DescribeSubnets")


def test_missing_region_names_the_variable(aws, monkeypatch):
    monkeypatch.delenv("AWS_REGION")

    with pytest.raises(CloudError, match="set AWS_REGION"):
        AwsClient(AWSSettings, aws.clock)


def test_malformed_region_is_rejected_at_start(aws, monkeypatch):
    monkeypatch.setenv("AWS_REGION", "us east")

    with pytest.raises(CloudError, match="'us east' is not a region; set AWS_REGION"):
        AwsClient(AWSSettings, aws.clock)


async def test_role_is_assumed_once_and_follows_the_settings(aws):
    settings = [AWSSettings()]
    async with AwsClient(lambda: settings[0], aws.clock) as client:
        await client.call("ec2:DescribeSubnets")
        settings[0] = AWSSettings(assume_role_arn=ROLE)
        await client.call("ec2:DescribeSubnets")
        await client.call("ec2:DescribeSubnets")

    keys = [call.access_key for call in aws.calls if call.action == "ec2:DescribeSubnets"]
    assert keys[0] == "testing" != keys[1] == keys[2]
    (assumed,) = aws.calls_to("sts:AssumeRole")
    assert (assumed["RoleArn"], assumed["DurationSeconds"]) == (ROLE, 900)


async def test_irsa_uses_the_regional_sts_endpoint_before_a_role_is_assumed(
    aws, monkeypatch, tmp_path
):
    (token := tmp_path / "token").write_text("web-identity")
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(token))
    monkeypatch.setenv("AWS_ROLE_ARN", ROLE)
    action, regions = "sts:AssumeRoleWithWebIdentity", []
    aws.handlers[action] = lambda params: aws.forward(
        "sts:AssumeRole", {key: params[key] for key in ("RoleArn", "RoleSessionName")}
    )

    async with AwsClient(lambda: AWSSettings(assume_role_arn=ROLE), aws.clock) as client:
        # The call is not signed, so the server cannot see its region.
        client._base.register(
            f"before-call.{action.replace(':', '.')}",
            lambda context, **_: regions.append(context["client_region"]),
        )
        await client.call("ec2:DescribeSubnets")

    assert regions == ["us-east-1"]


async def test_denied_role_names_the_sts_action(aws):
    aws.fail("sts:AssumeRole", "AccessDenied", status=403)

    async with AwsClient(lambda: AWSSettings(assume_role_arn=ROLE), aws.clock) as client:
        with pytest.raises(CloudError, match="allow sts:AssumeRole"):
            await client.call("ec2:DescribeSubnets")


@pytest.mark.parametrize(
    ("code", "message", "kind", "remedy"),
    [
        ("InsufficientInstanceCapacity", "", "insufficient-capacity", ""),
        ("VcpuLimitExceeded", "", "insufficient-capacity", "higher EC2 quota"),
        (errors.SUBNET_FULL, "", "insufficient-capacity", "more subnets"),
        (errors.NO_SPOT_ROLE, "", "insufficient-capacity", "spot.amazonaws.com"),
        ("RequestLimitExceeded", "", "rate-limited", ""),
        ("UnauthorizedOperation", "", "failed", "allow ec2:CreateFleet"),
        ("UnauthorizedOperation", "not authorized to perform: iam:PassRole", "failed", "PassRole"),
        ("AccessDenied", "deny in a service control policy", "failed", "allow the action in the"),
        ("AuthFailure", "Not authorized for images: [ami-1]", "failed", "share the image"),
        ("RequestExpired", "", "failed", "credentials"),
        ("InvalidClientTokenId", "", "failed", "credentials"),
        ("PendingVerification", "", "failed", "verification"),
        ("InvalidParameterValue", "Invalid IAM Instance Profile name", "failed", "create the"),
        ("InvalidParameter", "sg-1 and subnet-1 belong to different networks", "invalid", "VPC"),
        ("InvalidAMIID.NotFound", "", "invalid", "amiSelector"),
        ("InvalidUserData.Malformed", "", "invalid", "userData"),
        ("InvalidInstanceID.NotFound", "", "not-found", ""),
    ],
)
def test_error_codes_are_classified(code, message, kind, remedy):
    error = errors.classify("ec2:CreateFleet", code, message, 400)

    assert error.kind == kind
    assert error.message.startswith(f"ec2:CreateFleet: {code}")
    assert remedy in error.message


@pytest.mark.parametrize(("code", "status"), [("InternalError", 200), ("Unavailable", 503)])
def test_server_errors_leave_the_outcome_unknown(code, status):
    assert isinstance(errors.classify("ec2:CreateFleet", code, "", status), Unreachable)


@pytest.mark.usefixtures("aws")
def test_guard_stops_connections_beyond_loopback():
    """Raises the audit events that a socket would; no socket is opened."""
    sys.audit("socket.connect", None, ("127.0.0.1", 443))
    with pytest.raises(BeyondLoopbackError):
        sys.audit("socket.connect", None, ("192.0.2.1", 443))
    with pytest.raises(BeyondLoopbackError):
        sys.audit("socket.getaddrinfo", "example.invalid", 443, 0, 0, 0)
