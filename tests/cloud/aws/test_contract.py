"""The cloud port's contract suite on the AWS provider."""

import pytest

from tests.support.aws.account import Account, node_class
from tests.support.aws.fake import ZONES
from tests.support.contract import cloud_launch_cases, cloud_lifecycle_cases  # noqa: F401 - registers their cases
from tests.support.contract.cloud_env import CASES

pytestmark = pytest.mark.slow


class AwsEnvironment:
    zones = tuple(ZONES)
    node_class = node_class("AL2")

    def __init__(self, account, cloud):
        self.cloud, self.clock, self.cluster = cloud, account.aws.clock, account.cluster
        self._fleets, self._ec2 = account.aws.fleets, account.aws.boto("ec2")

    async def make_unavailable(self, instance_type, zone, capacity_type):
        self._fleets.exhaust_capacity(instance_type, zone, capacity_type)

    async def restore_capacity(self):
        self._fleets.capacity_errors.clear()

    async def set_power(self, provider_id, *, is_on):
        change = self._ec2.start_instances if is_on else self._ec2.stop_instances
        change(InstanceIds=[provider_id.rpartition("/")[2]])

    async def kill_instance(self, provider_id):
        self._ec2.terminate_instances(InstanceIds=[provider_id.rpartition("/")[2]])


@pytest.mark.parametrize("name", CASES)
async def test_aws(aws, name):
    account = Account(aws)
    async with account.connect() as cloud:
        await CASES[name](AwsEnvironment(account, cloud))
