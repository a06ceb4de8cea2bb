"""A plan shows its own result first, and survives an estimate that fails or is cut short."""

import errno
import io
import json
import multiprocessing
import os
import pty
import signal
import subprocess
import sys
from contextlib import suppress

import pytest
from click.testing import CliRunner
from rich.console import Console

from tests.support.app.kubectl_dumps import encode_list, pod
from tests.support.app.sample_plans import halving_plan
from tests.support.app.v1_dumps import members, node_pool, plan, read_report
from unmoor.analysis.plan import comparisons, karpenter_estimate
from unmoor.app import plan_estimates
from unmoor.app.cli import main
from unmoor.app.render.plan_text import showing_draft
from unmoor.model import names

NODES = [*members(4), pod("web", "main-0"), pod("kept", "main-1", {names.DO_NOT_DISRUPT: "true"})]
ON = [node_pool(), *NODES]
OFF = [node_pool(disruption={"consolidateAfter": "Never"}), *NODES]
WITH_ENDLESS_ESTIMATE = """
import os, signal
from unmoor.analysis.plan import comparisons
from unmoor.app import cli, plan_estimates
signal.signal(signal.SIGINT, signal.default_int_handler)
plan_estimates.MIN_PARALLEL_NODES = 0
comparisons._estimate_karpenter = lambda *_: (os.write(2, b"estimating\\n"), signal.pause())
cli.main()
"""


@pytest.fixture
def _forking(monkeypatch):
    monkeypatch.setattr(plan_estimates, "MIN_PARALLEL_NODES", 0)
    before = multiprocessing.active_children()
    yield
    assert multiprocessing.active_children() == before


def crash(*_):
    raise ValueError("broken")


def kill(*_):
    signal.raise_signal(signal.SIGKILL)


@pytest.mark.parametrize("flags", [(), ("--consolidate",)])
def test_the_plan_is_the_same_in_one_process_and_in_several(request, flags):
    in_one = plan(OFF, *flags)
    request.getfixturevalue("_forking")

    assert plan(OFF, *flags) == in_one
    assert "karpenterEstimate" in in_one.get("withConsolidation", in_one)


@pytest.mark.usefixtures("_forking")
@pytest.mark.parametrize(
    ("function", "key", "fault", "cause"),
    [
        ("_estimate_karpenter", "karpenterEstimate", kill, "Karpenter is missing, because it was"),
        ("_plan_baseline", "baseline", crash, "ValueError('broken')"),
        ("_simulate_blockers", "blockers", kill, "enough memory"),
    ],
)
def test_a_failed_process_costs_only_its_estimate(monkeypatch, function, key, fault, cause):
    whole = plan(OFF, "--consolidate")
    monkeypatch.setattr(comparisons, function, fault)

    result = CliRunner().invoke(main, "plan --from=- --consolidate -o json", encode_list(*OFF))

    document = json.loads(result.stdout)
    assert result.exit_code == 0
    assert {k for k in whole if whole[k] != document.get(k)} == {key, "warnings", "digest"}
    assert len(document["blockers"]) == len(whole["blockers"])
    assert cause in document["cautions"][0]


@pytest.mark.usefixtures("_forking")
def test_the_plan_is_shown_if_no_process_can_be_started(monkeypatch):
    def refuse(_):
        raise OSError(errno.EAGAIN, "too many processes")

    monkeypatch.setattr(multiprocessing.get_context("fork").Process, "start", refuse)

    report = read_report(ON, "plan")

    assert "After this plan" in report
    assert "Karpenter is missing, because it could not be started: too many processes" in report


@pytest.mark.parametrize(
    ("items", "flags", "message"),
    [
        (ON, (), "The estimate for Karpenter is cut short"),
        (OFF, (), "The plan with consolidation on is cut short"),
        (ON, ("--set=nodepool/main.spec.disruption.consolidateAfter=Never",), "did not finish"),
    ],
)
def test_an_estimate_that_spends_its_budget_says_so(monkeypatch, items, flags, message):
    monkeypatch.setattr(karpenter_estimate, "WORK_BUDGET", 1)
    monkeypatch.setattr(comparisons, "WHAT_IF_BUDGET", 1)

    report = read_report(items, "plan", *flags)

    assert message in report
    assert "Under Karpenter's own rules" not in report
    assert message not in read_report(items, "plan", *flags, "--steps=20")


def test_a_costly_plan_is_continued_with_the_pools_that_are_off(monkeypatch):
    batch = node_pool("batch", disruption={"consolidateAfter": "Never"})
    items = [node_pool(), batch, *members(2), *members(2, pool_name="batch")]
    monkeypatch.setattr(comparisons, "MAX_REPEATED_WORK", 1)

    continued = plan(items)["withConsolidation"]["outcome"]
    repeated = plan(items, "--steps=20")["withConsolidation"]["outcome"]

    assert (continued["after"]["nodes"], continued["isComplete"]) == (0, False)
    assert (repeated["after"]["nodes"], repeated["isComplete"]) == (0, True)


@pytest.mark.parametrize("height", [8, 50])
def test_the_draft_fits_the_screen_and_is_erased_exactly(height):
    screen = io.StringIO()

    with showing_draft(halving_plan(4), Console(file=screen, width=80, height=height)):
        shown = screen.getvalue()

    lines = len(shown.splitlines())
    assert "This plan saves" in shown
    assert lines < height
    assert screen.getvalue() == f"{shown}\r\x1b[{lines}A\x1b[J"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("send", "signum"), [(os.killpg, signal.SIGINT), (os.kill, signal.SIGKILL)]
)
def test_a_terminal_has_the_result_first_and_no_process_is_left(tmp_path, send, signum):
    (tmp_path / "dump.json").write_bytes(encode_list(*ON))
    command = [sys.executable, "-c", WITH_ENDLESS_ESTIMATE, "plan", f"--from={tmp_path}"]
    screen, terminal = pty.openpty()
    os.set_blocking(screen, False)
    with subprocess.Popen(
        command, stdout=terminal, stderr=subprocess.PIPE, text=True, start_new_session=True
    ) as process:
        try:
            assert "estimating\n" in process.stderr
            send(process.pid, signum)
            # Every process holds the pipe, so it ends only after the last of them.
            _, errors = process.communicate(timeout=60)
            shown = os.read(screen, 2**16).decode()
        finally:
            os.close(screen)
            os.close(terminal)
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)

    assert "After this plan" in shown
    assert "\x1b[J" not in shown
    assert process.returncode != 0
    assert "Traceback" not in errors
