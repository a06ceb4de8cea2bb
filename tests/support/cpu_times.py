"""A pytest plugin that lists the modules with the most CPU time, as many as ``--durations``."""

import os
from collections import Counter

import pytest


def read_cpu_s():
    """Include subprocesses, each of which counts once it has ended."""
    return sum(os.times()[:4])


class ModuleCpuTimes:
    def __init__(self):
        self.by_module = Counter()
        self.start_s = 0.0

    def pytest_runtest_logstart(self):
        self.start_s = read_cpu_s()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        report = yield
        report.cpu_s = read_cpu_s() - self.start_s  # xdist sends it to the main process.
        return report

    def pytest_runtest_logreport(self, report):
        if report.when == "teardown":
            self.by_module[report.nodeid.partition("::")[0]] += report.cpu_s

    def pytest_terminal_summary(self, terminalreporter, config):
        count = config.getoption("durations")
        if count is not None:
            terminalreporter.section(f"modules by CPU time, of {self.by_module.total():.0f} s")
            for module, cpu_s in self.by_module.most_common(count or None):
                terminalreporter.line(f"{cpu_s:.1f}s {module}")
