"""A signal triggers cleanup; a later signal or a cleanup timeout forces an exit."""

import asyncio
import signal
import sys

import pytest

from tests.support.real_time import TIMEOUT_S
from unmoor.app import signals
from unmoor.runtime import leader_election

PROGRAM = """
import asyncio, signal
from unmoor.app import signals

signals.DUPLICATE_SIGNAL_WINDOW_S = {same_s}

async def work():
    try:
        {begin}
        print("works", flush=True)
        await asyncio.Event().wait()
    finally:
        print("cleans up", flush=True)
        {clean_up}

def put_away():
    print("puts away", flush=True)

result = asyncio.run(signals.run_until_signal(work(), on_force_exit=put_away))
{tail}
print(result, flush=True)
"""
HANGS = "await asyncio.Event().wait()"
RAISE_SIGNAL = "signal.raise_signal(signal.{name})"
NO_WINDOW_S = 0.0
"""A duplicate-signal window with which every further signal forces an exit."""


async def run_and_signal(
    clean_up: str,
    signum: signal.Signals,
    *,
    begin: str = "pass",
    tail: str = "",
    same_s: float = TIMEOUT_S,
    wrapper: tuple[str, ...] = (),
) -> tuple[int, list[str], float]:
    """Return the exit code, the output lines and the seconds from signal to exit."""
    process = await asyncio.create_subprocess_exec(
        *wrapper,
        sys.executable,
        "-c",
        PROGRAM.format(begin=begin, clean_up=clean_up, tail=tail, same_s=same_s),
        stdout=asyncio.subprocess.PIPE,
        # If the tests themselves run under nohup, the program would inherit an ignored SIGHUP.
        preexec_fn=lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL),
    )
    assert process.stdout is not None
    clock = asyncio.get_running_loop()
    try:
        line = await asyncio.wait_for(process.stdout.readline(), TIMEOUT_S)
        started_s = clock.time()
        process.send_signal(signum)
        remaining = await asyncio.wait_for(process.stdout.read(), TIMEOUT_S)
        code = await asyncio.wait_for(process.wait(), TIMEOUT_S)
    finally:
        if process.returncode is None:
            process.kill()
    return code, (line + remaining).decode().split("\n"), clock.time() - started_s


@pytest.mark.parametrize("signum", signals.STOP_SIGNALS)
async def test_cleanup_runs_to_completion(signum: signal.Signals) -> None:
    code, output, _ = await run_and_signal("await asyncio.sleep(0)", signum)

    assert (code, output) == (0, ["works", "cleans up", "None", ""])


async def test_sighup_is_ignored_under_nohup() -> None:
    begin = f"{RAISE_SIGNAL.format(name='SIGHUP')}; [await asyncio.sleep(0) for _ in range(20)]"

    code, output, _ = await run_and_signal("pass", signal.SIGTERM, begin=begin, wrapper=("nohup",))

    assert (code, output) == (0, ["works", "cleans up", "None", ""])


async def test_hanging_cleanup_forces_exit() -> None:
    code, output, duration_s = await run_and_signal(HANGS, signal.SIGTERM)

    assert (code, output) == (1, ["works", "cleans up", "puts away", ""])
    assert duration_s >= signals.STOP_TIMEOUT_S


@pytest.mark.parametrize("second", signals.STOP_SIGNALS)
async def test_immediate_second_signal_is_a_duplicate(second: signal.Signals) -> None:
    """`timeout` signals the process and then its group; the second may arrive just before exit."""
    raise_signal = RAISE_SIGNAL.format(name=second.name)

    code, output, _ = await run_and_signal(raise_signal, signal.SIGINT, tail=raise_signal)

    assert (code, output) == (0, ["works", "cleans up", "None", ""])


@pytest.mark.parametrize("second", signals.STOP_SIGNALS)
async def test_later_signal_forces_exit(second: signal.Signals) -> None:
    raise_signal = RAISE_SIGNAL.format(name=second.name)

    code, output, _ = await run_and_signal(raise_signal, signal.SIGINT, same_s=NO_WINDOW_S)

    assert (code, output) == (128 + second, ["works", "cleans up", "puts away", ""])


@pytest.mark.parametrize("second", ["SIGTERM", "SIGINT"])
async def test_duplicate_signal_during_interpreter_shutdown_is_ignored(second: str) -> None:
    """A destructor sends it after Python has reset its signal handlers."""
    last = f"""
class Last:
    def __del__(self, kill=__import__("os").kill, me=__import__("os").getpid()):
        kill(me, signal.{second})
last = Last()
"""

    code, output, _ = await run_and_signal("pass", signal.SIGTERM, tail=last)

    assert (code, output) == (0, ["works", "cleans up", "None", ""])


async def test_later_signal_forces_exit_after_work_has_finished() -> None:
    raise_signal = RAISE_SIGNAL.format(name="SIGTERM")

    code, output, _ = await run_and_signal(
        "pass", signal.SIGINT, tail=raise_signal, same_s=NO_WINDOW_S
    )

    assert (code, output) == (128 + signal.SIGTERM, ["works", "cleans up", "puts away", ""])


def test_lease_release_timeout_is_below_stop_timeout() -> None:
    assert leader_election.RELEASE_TIMEOUT_S < signals.STOP_TIMEOUT_S
