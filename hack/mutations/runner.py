"""A pytest plugin that runs the collected tests in forked processes, with probes or a mutation."""

import contextlib
import os
import signal
import sys
import time
import traceback
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial
from multiprocessing.sharedctypes import RawValue
from pathlib import Path

import pytest

from hack.mutations import record
from hack.mutations.operators import Mutation
from hack.mutations.patching import LoadedCode
from hack.mutations.record import RecordedTest

# A test is in an endless loop once it needs this much more CPU time than it did in the record.
TIMEOUT_FACTOR = 5
TIMEOUT_MARGIN_S = 3.0
TESTS_PER_PROCESS = 1000
"""Memory grows with each test, so a new process takes over after this many."""
INTERNAL_ERROR = 70


class Outcome(StrEnum):
    """What the tests made of a mutation."""

    CAUGHT = "caught"
    SURVIVED = "survived"
    UNDECIDED = "undecided"
    """No test had failed when the CPU time for the mutation ran out."""


@dataclass(eq=False)
class Runner:
    """Records the tests that are not recorded yet, and then tries each drawn mutation."""

    code: LoadedCode
    mutations: Sequence[Mutation]
    drawn: Sequence[Mutation]
    record_path: Path
    max_cpu_s: float
    outcomes: dict[Mutation, Outcome] = field(default_factory=dict)
    _items: dict[str, pytest.Item] = field(default_factory=dict)
    _passes_unmutated: dict[str, bool] = field(default_factory=dict)
    _has_failed: bool = False

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed or not session.items:
            raise session.Interrupted("a module cannot be collected, or no test is selected")
        self._items = {item.nodeid: item for item in session.items}
        tests = self._complete_record()
        if self.drawn:
            self._warm_up(tests)
        for number, mutation in enumerate(self.drawn, 1):
            self.outcomes[mutation], detail = self._try(mutation, tests)
            outcome = self.outcomes[mutation]
            print(f"{number}/{len(self.drawn)} {outcome}: {mutation} ({detail})", flush=True)
        return True

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self, report: pytest.TestReport) -> tuple[str, str, str]:
        """Note a failure, and keep pytest from printing it, since failures are expected."""
        self._has_failed |= report.failed
        return "", "", ""

    def _complete_record(self) -> list[RecordedTest]:
        recorded = record.read_record(self.record_path)
        if missing := [name for name in self._items if name not in recorded]:
            record.append_probes(self.record_path, [mutation.id for mutation in self.mutations])
        for start in range(0, len(missing), TESTS_PER_PROCESS):
            print(f"recording test {start + 1} of {len(missing)}", flush=True)
            names = missing[start : start + TESTS_PER_PROCESS]
            if status := _fork(partial(self._record, names)):
                recorded = record.read_record(self.record_path)
                name = next((name for name in names if name not in recorded), names[-1])
                message = f"the recording process ended with status {status} during {name}"
                pytest.exit(message, returncode=2)
        recorded = record.read_record(self.record_path)
        tests = [recorded[name] for name in self._items]
        for test in tests:
            if not test.has_passed:
                print(f"left out, since it fails without a mutation: {test.name}", flush=True)
        return tests

    def _record(self, names: Sequence[str]) -> bool:
        probes = self.code.instrument(self.mutations)
        for index, name in enumerate(names):
            probes.triggered.clear()
            start_s = time.process_time()
            has_passed = self._run(names, index)
            cpu_s = time.process_time() - start_s
            record.append_test(
                self.record_path, name, cpu_s, probes.triggered, has_passed=has_passed
            )
        return True

    def _warm_up(self, tests: Sequence[RecordedTest]) -> None:
        """Run each module's cheapest quick test here, so that no fork repeats the lazy imports."""
        cheapest = {}
        for test in sorted(tests, key=lambda test: test.cpu_s):
            item = self._items[test.name]
            if test.has_passed and test.triggered and item.get_closest_marker("quick"):
                cheapest.setdefault(item.path, test.name)
        names = list(cheapest.values())
        for index in range(len(names)):
            self._run(names, index)

    def _try(self, mutation: Mutation, recorded: Sequence[RecordedTest]) -> tuple[Outcome, str]:
        selected = record.select_tests(recorded, mutation.id)
        remaining = affordable = _limit_cpu(selected, self.max_cpu_s)
        while (index := self._find_failure(remaining, mutation)) is not None:
            test = remaining[index]
            # The failure must be due to the mutation, and not to the tests that ran before.
            fails_alone = index == 0 or self._find_failure([test], mutation) is not None
            if fails_alone and self._check_unmutated(test):
                return Outcome.CAUGHT, test.name
            remaining = remaining[index + 1 :]
        outcome = Outcome.SURVIVED if len(affordable) == len(selected) else Outcome.UNDECIDED
        return outcome, f"ran {len(affordable)} of the {len(selected)} tests that reach it"

    def _check_unmutated(self, test: RecordedTest) -> bool:
        if test.name not in self._passes_unmutated:
            self._passes_unmutated[test.name] = self._find_failure([test], None) is None
        return self._passes_unmutated[test.name]

    def _find_failure(self, tests: Sequence[RecordedTest], mutation: Mutation | None) -> int | None:
        """Return the index of the first test that fails, crashes or does not end."""
        names = [test.name for test in tests]
        current = RawValue("i", 0)

        def run_tests() -> bool:
            if mutation:
                self.code.mutate(mutation)
            for index, test in enumerate(tests):
                current.value = index
                # This signal ends the process, whatever exceptions the code catches. A test that
                # waits without using the CPU is ended by pytest-timeout.
                signal.setitimer(signal.ITIMER_PROF, test.cpu_s * TIMEOUT_FACTOR + TIMEOUT_MARGIN_S)
                if not self._run(names, index):
                    return False
            return True

        return current.value if tests and _fork(run_tests) else None

    def _run(self, names: Sequence[str], index: int) -> bool:
        """Return whether a test passes. pytest keeps the fixtures that the next one shares."""
        item = self._items[names[index]]
        following = self._items[names[index + 1]] if index + 1 < len(names) else None
        self.code.clear_caches()
        self._has_failed = False
        item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
        return not self._has_failed


def _limit_cpu(tests: Sequence[RecordedTest], max_cpu_s: float) -> Sequence[RecordedTest]:
    total_s = 0.0
    for index, test in enumerate(tests):
        total_s += test.cpu_s
        if total_s > max_cpu_s:
            return tests[:index]
    return tests


def _fork(work: Callable[[], bool]) -> int:
    """Run ``work`` in a copy of this process, and return 0 if it ends and returns True."""
    sys.stdout.flush()
    if (pid := os.fork()) == 0:
        status = INTERNAL_ERROR
        try:
            status = 0 if work() else 1
        except Exception:  # noqa: BLE001 - the parent raises it
            traceback.print_exc()
        finally:
            os._exit(status)
    try:
        status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    except KeyboardInterrupt:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
        raise
    if status == INTERNAL_ERROR:
        raise RuntimeError("a forked process failed outside of a test")
    return status
