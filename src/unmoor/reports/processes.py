"""Runs jobs in parallel, each in a process of its own.

The processes are forked, so they share the caller's snapshot of the cluster, which may have come
from standard input or a live cluster and cannot be read again.
"""

import multiprocessing
import os
import signal
import threading
import traceback
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from itertools import chain
from multiprocessing.connection import Connection, wait
from typing import Any, NamedTuple

type Progress = Callable[[str], None]
type Job[T] = Callable[[Progress], T]
"""Computes a result that can be pickled, and may pass status lines to its argument."""


class JobFailure(NamedTuple):
    """Why a job has no result. ``problem`` continues a sentence that starts with the job's name."""

    problem: str
    traceback: tuple[str, ...] = ()


class _Status(NamedTuple):
    text: str


def run_job[T](job: Job[T], progress: Progress) -> T | JobFailure:
    """Run a job in this process."""
    try:
        return job(progress)
    except MemoryError:
        return JobFailure("ran out of memory")
    except Exception as error:  # noqa: BLE001 - the caller reports it
        problem = f"failed with the internal error {error!r}; please report this bug"
        return JobFailure(problem, tuple(traceback.format_exc().splitlines()))


@contextmanager
def start_jobs[T](
    jobs: Mapping[str, Job[T]], progress: Progress
) -> Iterator[Iterator[tuple[str, T | JobFailure]]]:
    """Start the jobs, and yield an iterator over their names and results, as they finish.

    No process outlives the block.
    """
    running: dict[Connection, str] = {}
    unstarted: dict[str, T | JobFailure] = {}
    with ExitStack() as cleanup:
        for name, job in jobs.items():
            try:
                running[_start(job, cleanup)] = name
            except OSError as error:
                unstarted[name] = JobFailure(f"could not be started: {error.strerror}")
        yield chain(unstarted.items(), _collect(running, progress))


def _start[T](job: Job[T], cleanup: ExitStack) -> Connection:
    context = multiprocessing.get_context("fork")
    reader, writer = context.Pipe(duplex=False)
    cleanup.enter_context(reader)
    process = context.Process(target=_run_child, args=(job, writer), daemon=True)
    # Ctrl-C reaches the whole process group. The child inherits this mask and keeps it.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        process.start()
        cleanup.callback(process.join)
        cleanup.callback(process.kill)
    finally:
        writer.close()
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    return reader


def _collect(running: dict[Connection, str], progress: Progress) -> Iterator[tuple[str, Any]]:
    statuses = dict.fromkeys(running.values(), "starting")
    while running:
        progress("; ".join(f"{name}: {statuses[name]}" for name in running.values()))
        ready = wait(list(running))
        for reader in [reader for reader in running if reader in ready]:
            try:
                message = reader.recv()
            except EOFError, OSError:
                message = JobFailure(
                    "was killed; check that there is enough memory for another copy of the cluster"
                )
            if isinstance(message, _Status):
                statuses[running[reader]] = message.text
            else:
                yield running.pop(reader), message


def _run_child[T](job: Job[T], writer: Connection) -> None:
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    writer.send(run_job(job, lambda text: writer.send(_Status(text))))


def _exit_with_parent() -> None:
    """End this process once its parent is gone, since a parent that is killed cannot do that."""
    if parent := multiprocessing.parent_process():
        parent.join()
        os._exit(1)
