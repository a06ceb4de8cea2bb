"""Global pytest setup: markers by directory, and a summary of missing tools."""

import gc
import os
from collections import defaultdict
from collections.abc import Generator
from functools import cache
from itertools import takewhile
from pathlib import Path

import pytest
import structlog
from hypothesis import HealthCheck, settings
from xdist.scheduler import LoadFileScheduling

from tests.support import pool_kinds, tiers, tools
from tests.support.cpu_times import ModuleCpuTimes
from unmoor.model.karpenter.api import Origin

# Tests create little garbage, and collecting at the default thresholds costs a third of the CPU
# time.
gc.set_threshold(50_000, 20, 20)

# Otherwise the output of a command would depend on how long it took.
os.environ["UNMOOR_NO_PROGRESS"] = "1"

HERE = Path(__file__).parent
CHILDREN = pytest.StashKey[list]()
MISSING = "unmoor_missing_tools"

# Fixed examples keep CI deterministic. To search for new failures: `make thorough SEED=$RANDOM`, or
# pytest --hypothesis-profile=default.
THOROUGH = "thorough"
settings.register_profile(
    "gate", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.register_profile(THOROUGH, max_examples=4000, deadline=None, print_blob=True)
settings.load_profile("gate")

pytest.register_assert_rewrite(
    "tests.support.builders",
    "tests.support.app",
    "tests.support.e2e",
    "tests.support.engine",
    "tests.support.lifecycle",
    "tests.support.policy",
    "tests.support.runtime",
)


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(ModuleCpuTimes())


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Spare a stage the import of the modules that have none of its tests."""
    is_module = collection_path.match("test_*.py") and collection_path.is_relative_to(HERE)
    selected = set(config.getoption("markexpr").split(" or "))
    if not is_module or not selected.issubset(tiers.STAGES):
        return None
    return None if selected & list_possible_stages(collection_path) else True


@cache
def list_possible_stages(path: Path) -> set[str]:
    return tiers.list_possible_stages(path.relative_to(HERE), path.read_text())


class ControlPlaneScheduling(LoadFileScheduling):
    """Keeps the tests that share a control plane on one worker."""

    def _split_scope(self, nodeid: str) -> str:
        return "shared" if tiers.shares_karpenter(nodeid) else super()._split_scope(nodeid)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log) -> ControlPlaneScheduling | None:
    return ControlPlaneScheduling(config, log) if config.getvalue("dist") == "loadfile" else None


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run a test once for each kind of pool that its closest `pool_kinds` mark names."""
    if mark := metafunc.definition.get_closest_marker("pool_kinds"):
        if "pool_kind" not in metafunc.fixturenames:
            metafunc.fixturenames.insert(0, "pool_kind")
        metafunc.parametrize("pool_kind", mark.args)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Select a test's kind of pool, whether or not it takes the parameter `pool_kind`."""
    params = item.callspec.params if hasattr(item, "callspec") else {}
    with pool_kinds.select(params.get("pool_kind", Origin.NODE_POOL)):
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector):
    """Keep all tests of a module. Collecting it again would duplicate its shared fixtures."""
    report = yield
    collector.stash[CHILDREN] = list(report.result)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Generator[None]:
    mark_stages(items)  # This precedes the selection by -m, -k and --lf.
    yield
    for audit in [item for item in items if item.get_closest_marker("audits_module")]:
        select_audited_tests(items, audit)


def select_audited_tests(items: list[pytest.Item], audit: pytest.Item) -> None:
    """Run the tests above `audit` in its module and stage before it, whatever was selected."""
    siblings = audit.parent.stash[CHILDREN]
    mark_stages(siblings)
    above = takewhile(lambda item: item.nodeid != audit.nodeid, siblings)
    stage = next(filter(audit.get_closest_marker, tiers.STAGES))
    audited = {item.nodeid: item for item in above if item.get_closest_marker(stage)}
    audited |= {item.nodeid: item for item in items if item.nodeid in audited}
    items[:] = [item for item in items if item.nodeid not in audited]
    position = items.index(audit)
    items[position:position] = audited.values()


def mark_stages(items: list[pytest.Item]) -> None:
    """Mark tests in an e2e directory as such, then mark every test with its stage."""
    modules = {path: path.relative_to(HERE) for path in {item.path for item in items}}
    for item in items:
        module = modules[item.path]
        if "e2e" in module.parts:
            item.add_marker("e2e")
        markers = {marker.name for marker in item.iter_markers()}
        function, is_in_sample = item.name.partition("[")[0], item.name in draw_samples(item.parent)
        stage = tiers.resolve_stage(module, function, markers, is_in_sample=is_in_sample)
        if stage not in list_possible_stages(item.path):
            raise pytest.UsageError(
                f"{item.nodeid} belongs to stage {stage}, which would not import its module; "
                "write the mark in the module itself, or list the test in tests/tiers.toml"
            )
        item.add_marker(stage)


@cache
def draw_samples(collector: pytest.Collector) -> set[str]:
    """Draw from all cases of each test, so that a stage does not depend on what was selected."""
    cases = defaultdict(list)
    for child in collector.stash[CHILDREN]:
        cases[child.name.partition("[")[0]].append(child.name)
    return {name for names in cases.values() for name in tiers.draw_sample(names)}


def pytest_collection_finish() -> None:
    """Exclude everything that was imported and collected from garbage collection."""
    gc.freeze()


def pytest_runtest_teardown() -> None:
    """Undo the logging setup of CLI commands that ran in this process."""
    structlog.reset_defaults()


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Send an xdist worker's missing tools to the main process."""
    output: dict[str, object] | None = getattr(session.config, "workeroutput", None)
    if output is not None:
        output[MISSING] = dict(tools.missing)


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: object) -> None:
    """Receive an xdist worker's missing tools."""
    output: dict[str, dict[str, str]] = getattr(node, "workeroutput", {})
    tools.missing.update(output.get(MISSING, {}))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """List the missing tools, so that skipped tests are noticed."""
    if not tools.missing:
        return
    terminalreporter.section("NOT TESTED: tools are missing", sep="!", yellow=True, bold=True)
    for tool, remedy in sorted(tools.missing.items()):
        terminalreporter.line(f"{tool}: {remedy}")
