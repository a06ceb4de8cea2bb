"""One cluster with real Karpenter for each module. Every test uses a NodePool of its own."""

from contextlib import suppress
from subprocess import TimeoutExpired

import pytest

from tests.support.e2e.beside import run_beside
from tests.support.e2e.karpenter import karpenter_cluster


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed and report.when != "teardown" and "karpenter" in item.funcargs:
        with suppress(TimeoutExpired):
            report.sections.append(("The cluster", item.funcargs["karpenter"].describe()))
    return report


@pytest.fixture(scope="module")
def has_node_lifecycle():
    """A module overrides this if it needs the taints of cordoned and unready nodes."""
    return False


@pytest.fixture(scope="module")
def karpenter(tmp_path_factory, has_node_lifecycle):
    directory = tmp_path_factory.mktemp("karpenter")
    with karpenter_cluster(directory, has_node_lifecycle=has_node_lifecycle) as started:
        yield started


@pytest.fixture(scope="module")
def beside(karpenter):
    with run_beside(karpenter) as started:
        yield started
