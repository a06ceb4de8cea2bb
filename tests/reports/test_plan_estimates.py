"""A plan shows its own result first, and survives an estimate that fails or is cut short."""

import io
import multiprocessing
import os
import pty
import resource
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from msgspec import to_builtins
from msgspec.structs import replace
from rich.console import Console

from tests.support.app.kubectl_dumps import encode_list, load_snapshot, pod
from tests.support.app.sample_plans import halving_plan
from tests.support.app.v1_dumps import members, node_pool
from tests.support.real_time import TIMEOUT_S
from unmoor.analysis.plan.build import draft_plan
from unmoor.analysis.plan.comparisons import EstimateBudgets, list_estimates
from unmoor.analysis.plan.planner import PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.model import names
from unmoor.reports.plan_estimates import MIN_PARALLEL_NODES, run_estimates
from unmoor.reports.render.plan_text import print_plan, showing_draft

NODES = [*members(4), pod("web", "main-0"), pod("kept", "main-1", {names.DO_NOT_DISRUPT: "true"})]
ON = [node_pool(), *NODES]
OFF = [node_pool(disruption={"consolidateAfter": "Never"}), *NODES]
WITH_ENDLESS_ESTIMATE = """
import signal, click
from tests.reports.test_plan_estimates import ON, prepare, run_estimates, showing_draft
signal.signal(signal.SIGINT, signal.default_int_handler)
@click.command()
def main():
    draft, jobs = prepare(ON)
    jobs["endless estimate"] = lambda progress: (progress("running"), signal.pause())
    report = lambda status: click.echo(status, err=True)
    with showing_draft(draft.document):
        run_estimates(draft, jobs, report, is_parallel=True, with_bound=True)
main()
"""


def project(items):
    snapshot = load_snapshot(*items)
    return Projection(snapshot.store, snapshot.moment)


def prepare(items, original=None, steps=None, **budgets):
    """Return a draft and its estimates. ``original`` is the cluster before an edit."""
    cluster = project(items)
    draft = draft_plan(cluster, cluster.moment, PlanScope(steps=steps), lambda _: None)
    return draft, list_estimates(draft, original and project(original), EstimateBudgets(**budgets))


def finish(draft, jobs, *, is_parallel=False):
    before = multiprocessing.active_children()
    result = run_estimates(draft, jobs, lambda _: None, is_parallel=is_parallel, with_bound=True)
    assert multiprocessing.active_children() == before
    return result


def render(document):
    screen = io.StringIO()
    print_plan(document, is_verbose=False, console=Console(file=screen, width=100))
    return " ".join(screen.getvalue().split())


def crash(*_):
    raise ValueError("broken")


def kill(*_):
    signal.raise_signal(signal.SIGKILL)


@pytest.mark.parametrize("clusters", [(OFF,), (ON, OFF)])
def test_the_plan_is_the_same_in_one_process_and_in_several(clusters):
    in_one = to_builtins(finish(*prepare(*clusters)))

    assert to_builtins(finish(*prepare(*clusters), is_parallel=True)) == in_one
    assert "karpenterEstimate" in in_one.get("withConsolidation", in_one)


@pytest.mark.parametrize(
    ("job", "key", "fault", "cause"),
    [
        (
            "estimate for Karpenter",
            "karpenterEstimate",
            kill,
            "Karpenter is missing, because it was",
        ),
        ("plan without the edit", "baseline", crash, "ValueError('broken')"),
        ("simulation of the fixes", "blockers", kill, "enough memory"),
    ],
)
def test_a_failed_process_costs_only_its_estimate(job, key, fault, cause):
    draft, jobs = prepare(ON, OFF)
    whole = to_builtins(finish(draft, jobs, is_parallel=True))

    document = to_builtins(finish(draft, jobs | {job: fault}, is_parallel=True))

    assert {k for k in whole if whole[k] != document.get(k)} == {key, "warnings"}
    assert len(document["blockers"]) == len(whole["blockers"])
    assert cause in document["cautions"][0]


def test_the_plan_is_shown_if_no_process_can_be_started():
    draft, jobs = prepare(ON)
    finish(draft, jobs, is_parallel=True)  # No module can be imported under the limit.
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        document = finish(draft, jobs, is_parallel=True)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)

    report = render(document)
    assert "After this plan" in report
    assert "Karpenter is missing, because it could not be started: Too many open files" in report


@pytest.mark.parametrize(
    ("items", "original", "message"),
    [
        (ON, None, "The estimate for Karpenter is cut short"),
        (OFF, None, "The plan with consolidation on is cut short"),
        (OFF, ON, "did not finish"),
    ],
)
def test_an_estimate_that_spends_its_budget_says_so(items, original, message):
    def read(steps):
        document = finish(*prepare(items, original, steps, karpenter=1, what_if=1))
        return render(replace(document, what_if=("--set",) if original else ()))

    report = read(steps=None)

    assert message in report
    assert "Karpenter alone would" not in report
    assert message not in read(steps=20)


def test_a_costly_plan_is_continued_with_the_pools_that_are_off():
    batch = node_pool("batch", disruption={"consolidateAfter": "Never"})
    items = [node_pool(), batch, *members(2), *members(2, pool_name="batch")]

    continued = finish(*prepare(items, repeated=1)).with_consolidation.outcome
    repeated = finish(*prepare(items, steps=20, repeated=1)).with_consolidation.outcome

    assert (continued.after.nodes, continued.is_complete) == (0, False)
    assert (repeated.after.nodes, repeated.is_complete) == (0, True)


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
def test_a_terminal_has_the_result_first_and_no_process_is_left(monkeypatch, send, signum):
    monkeypatch.delenv("UNMOOR_NO_PROGRESS")
    command, root = [sys.executable, "-c", WITH_ENDLESS_ESTIMATE], Path(__file__).parents[2]
    screen, terminal = pty.openpty()
    os.set_blocking(screen, False)
    with subprocess.Popen(
        command,
        cwd=root,
        stdout=terminal,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            # Until then the parent imports modules, during which Python can lose an interrupt.
            assert "endless estimate: running\n" in process.stderr
            send(process.pid, signum)
            # Every process holds the pipe, so it ends only after the last of them.
            _, errors = process.communicate(timeout=TIMEOUT_S)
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


@pytest.mark.slow
def test_the_command_replaces_its_draft_with_the_whole_plan(tmp_path):
    (tmp_path / "dump.json").write_bytes(encode_list(node_pool(), *members(MIN_PARALLEL_NODES)))
    command = [
        sys.executable,
        "-c",
        "from unmoor.app import cli; cli.main()",
        "plan",
        f"--from={tmp_path}",
    ]
    screen, terminal = pty.openpty()
    shown = b""
    with subprocess.Popen(command, stdout=terminal, env=os.environ | {"TERM": "xterm"}) as process:
        os.close(terminal)
        with suppress(OSError):  # Linux reports the end of a terminal's output as an error.
            while chunk := os.read(screen, 2**16):
                shown += chunk
    os.close(screen)

    draft, whole = shown.decode().split("\x1b[J")
    assert process.returncode == 0
    assert "After this plan" in draft
    assert "Karpenter alone would" not in draft
    assert "Karpenter alone would" in whole
