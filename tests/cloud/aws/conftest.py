"""A fake AWS account on loopback for each test."""

import os

import pytest

from tests.support.aws import fake, policy
from unmoor.model.config.settings import AWSSettings


@pytest.fixture(scope="session")
def aws_server():
    with fake.serving() as server:
        yield server


@pytest.fixture
def aws(aws_server, monkeypatch):
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in aws_server.env.items():
        monkeypatch.setenv(name, value)
    aws_server.reset()
    yield aws_server
    denials = sorted(set(filter(None, map(policy.find_denial, aws_server.calls))))
    assert not denials, "the policy of `unmoor infra aws` (cloud/aws/infra_policy.py) denies calls"


@pytest.fixture
def clock(aws):
    return aws.clock


@pytest.fixture
async def aws_client(clock):
    from unmoor.cloud.aws.client import AwsClient  # noqa: PLC0415 - the SDK is slow to import

    async with AwsClient(AWSSettings, clock) as client:
        yield client
