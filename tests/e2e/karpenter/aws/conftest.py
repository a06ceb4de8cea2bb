"""One cluster with Karpenter's AWS provider for each module. No pool outlives its test."""

import pytest

from tests.support.e2e.aws_provider import POD_ADDRESS, provider_cluster


@pytest.fixture(scope="module")
def has_all_types():
    """With all of EC2's types, a restart on a busy machine takes longer than a command waits."""
    return False


@pytest.fixture(scope="module")
def karpenter(tmp_path_factory, has_all_types):
    if not POD_ADDRESS:
        pytest.skip("the AWS provider needs the network namespace of `make e2e-provider`")
    directory = tmp_path_factory.mktemp("provider")
    with provider_cluster(directory, has_all_types=has_all_types) as started:
        yield started


@pytest.fixture(autouse=True)
def _clean_up(karpenter, beside):
    yield
    karpenter.remove_pools()
    beside.configure()
