"""On the host's network, the AWS provider holds its Lease under the name of its node."""

import pytest

from tests.support.e2e.aws_provider import SYSTEM_NODE
from tests.support.e2e.karpenter import deployment, requirement
from unmoor.model import names


def test_the_controller_and_the_cli_read_the_leaders_prices(karpenter, beside):
    """The pool comes last, since a provider that starts with one can keep placeholder prices."""
    beside.configure({"timing.instanceTypesTTL": "10s"})
    karpenter.shut_down()
    karpenter.create_pod(is_host_network=True)
    karpenter.start()
    assert karpenter.leader().startswith(f"{SYSTEM_NODE}_")

    karpenter.add_pool("spot", requirement(names.CAPACITY_TYPE, names.SPOT))
    karpenter.deploy(deployment("spot", pool="spot"))

    beside.wait_for_real_prices()
    [claim] = karpenter.claims("spot")
    before = beside.read("plan", "--karpenter-metrics=leader")["before"]
    assert before["pricePerHour"] == pytest.approx(karpenter.get_price(claim))
