"""One cluster with real Karpenter for each module. Every test uses a NodePool of its own."""

import pytest

from tests.support.e2e.beside import run_beside
from tests.support.e2e.karpenter import karpenter_cluster


@pytest.fixture(scope="module")
def karpenter(tmp_path_factory):
    with karpenter_cluster(tmp_path_factory.mktemp("karpenter")) as started:
        yield started


@pytest.fixture(scope="module")
def beside(karpenter):
    with run_beside(karpenter) as started:
        yield started
