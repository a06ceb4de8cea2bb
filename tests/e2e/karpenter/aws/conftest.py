"""One cluster with Karpenter's AWS provider for each module. No pool outlives its test."""

import pytest

from tests.support.e2e.aws_provider import POD_ADDRESS, provider_cluster


@pytest.fixture(scope="module")
def karpenter(tmp_path_factory):
    if not POD_ADDRESS:
        pytest.skip("the AWS provider needs the network namespace of `make e2e-provider`")
    with provider_cluster(tmp_path_factory.mktemp("provider")) as started:
        yield started


@pytest.fixture(autouse=True)
def _clean_up(karpenter, beside):
    yield
    karpenter.remove_pools()
    beside.configure()
