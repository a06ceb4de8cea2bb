"""One cluster with real Karpenter for each module, except for the modules that share one.

Every test uses a NodePool of its own.
"""

from contextlib import ExitStack, suppress
from subprocess import TimeoutExpired

import pytest

from tests.support.e2e.beside import run_beside
from tests.support.e2e.karpenter import karpenter_cluster
from tests.support.tiers import shares_karpenter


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


@pytest.fixture(scope="session")
def shared_karpenter(tmp_path_factory):
    """The shared cluster, and the function that stops it before the end of the session."""
    with ExitStack() as stack:
        yield stack.enter_context(karpenter_cluster(tmp_path_factory.mktemp("shared"))), stack.close


@pytest.fixture(scope="module")
def karpenter(request, tmp_path_factory, has_node_lifecycle):
    if shares_karpenter(request.node.nodeid):
        shared, stop = request.getfixturevalue("shared_karpenter")
        if shared.process.poll() is not None:  # A test has failed after it had stopped Karpenter.
            shared.start()
        shared.delete_workloads_and_pools()
        yield shared
        *_, last = (item for item in request.session.items if shares_karpenter(item.nodeid))
        if last.path == request.path:
            stop()
        return
    directory = tmp_path_factory.mktemp("karpenter")
    with karpenter_cluster(directory, has_node_lifecycle=has_node_lifecycle) as started:
        yield started


@pytest.fixture(scope="module")
def beside(karpenter):
    with run_beside(karpenter) as started:
        yield started
