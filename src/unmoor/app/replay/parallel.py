"""Runs replays of one snapshot in parallel, each in a process of its own.

The processes are forked, so they share the snapshot, which may have come from standard input or a
live cluster and cannot be read again.
"""

from __future__ import annotations

import multiprocessing
import signal
import traceback
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from multiprocessing.connection import Connection, wait
from typing import NamedTuple, TypeAlias

from unmoor.app.errors import Failure
from unmoor.app.replay.report import ReplayReport

ReplayJob: TypeAlias = Callable[[Callable[[str], None]], ReplayReport]
"""Runs a replay, and regularly passes a status line to its argument."""


class _Crash(NamedTuple):
    traceback: str


def run_in_parallel(
    jobs: Mapping[str, ReplayJob], progress: Callable[[str], None]
) -> dict[str, ReplayReport]:
    """Return the report of each job, by the name of its controller.

    Raises Failure as soon as one of them fails. No process outlives the call.
    """
    context = multiprocessing.get_context("fork")
    names: dict[Connection, str] = {}
    with ExitStack() as cleanup:
        for name, job in jobs.items():
            reader, writer = context.Pipe(duplex=False)
            names[cleanup.enter_context(reader)] = name
            process = context.Process(target=_run_job, args=(job, writer, [*names]), daemon=True)
            # Ctrl-C reaches the whole process group. The child inherits this mask and keeps it.
            mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
            try:
                process.start()
                cleanup.callback(process.join)
                cleanup.callback(process.kill)
            except OSError as error:
                raise Failure(f"cannot start the replay under {name}: {error.strerror}") from None
            finally:
                writer.close()
                signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        return _collect(names, progress)


def _collect(
    names: Mapping[Connection, str], progress: Callable[[str], None]
) -> dict[str, ReplayReport]:
    reports: dict[str, ReplayReport] = {}
    statuses = dict.fromkeys(names.values(), "starting")
    while running := [reader for reader, name in names.items() if name not in reports]:
        ready = wait(running)
        for reader in (reader for reader in running if reader in ready):
            name = names[reader]
            if isinstance(message := _receive(reader, name), str):
                statuses[name] = message
            else:
                reports[name], statuses[name] = message, "finished"
        progress("; ".join(f"{name}: {status}" for name, status in statuses.items()))
    return reports


def _receive(reader: Connection, name: str) -> str | ReplayReport:
    try:
        message: str | ReplayReport | _Crash = reader.recv()
    except (EOFError, OSError):
        raise Failure(
            f"the process of the replay under {name} was killed: check that there is enough "
            "memory for two copies of the cluster"
        ) from None
    if isinstance(message, _Crash):
        raise Failure(
            f"internal error in the replay under {name}, please report this bug:",
            message.traceback.splitlines(),
        )
    return message


def _run_job(job: ReplayJob, writer: Connection, readers: Sequence[Connection]) -> None:
    # Only the parent may hold these. If it is killed, the next status line then ends this process.
    for reader in readers:
        reader.close()
    with suppress(BrokenPipeError):
        try:
            writer.send(job(writer.send))
        except Exception:  # noqa: BLE001 - the parent reports it
            writer.send(_Crash(traceback.format_exc()))
