"""Ends the controller or the agent at once if it is told to stop while it starts.

The kernel drops a signal for which PID 1 has no handler, and the imports can take many seconds
under a CPU limit. The handler is therefore installed before them, and this module imports almost
nothing. Until ``finish`` is called, the process holds neither a Lease nor an inhibitor lock, so
there is nothing to clean up.
"""

import os
import signal
import sys
import time
from collections.abc import Sequence
from itertools import pairwise

GLOBAL_FLAGS = ("--kubeconfig", "--context")
"""Flags that may also come before the command, as with kubectl."""
_MESSAGE = "stopped by a signal during startup"
_JSON_LINE = f'{{"level":"info","time":"%Y-%m-%dT%H:%M:%SZ","message":"{_MESSAGE}"}}\n'
_TEXT_LINE = f"%Y-%m-%dT%H:%M:%SZ info    {_MESSAGE}\n"

_last_line = ""
"""The template of the last log line while the process is starting, and empty otherwise."""


def begin(argv: Sequence[str]) -> None:
    """Handle SIGTERM and SIGINT if ``argv`` starts the controller or the agent."""
    global _last_line  # noqa: PLW0603 - signal handlers belong to the whole process
    if not _starts_service(argv):
        return
    words = [part for word in argv for part in word.split("=", 1)]
    log_format = dict(pairwise(words)).get("--log-format", "auto")
    is_json = log_format == "json" or (log_format == "auto" and not os.isatty(2))
    _last_line = _JSON_LINE if is_json else _TEXT_LINE
    for signum in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signum, lambda *_: exit_if_starting())


def finish() -> None:
    """Leave signals to the handler that the caller has installed in the meantime."""
    global _last_line  # noqa: PLW0603 - signal handlers belong to the whole process
    _last_line = ""


def exit_if_starting() -> None:
    """Log one line and exit with 0, unless the startup has finished."""
    if not _last_line:
        return
    try:
        # A buffered stream must not be used here, because the signal may have interrupted it.
        os.write(sys.stderr.fileno(), time.strftime(_last_line, time.gmtime()).encode())
    finally:
        os._exit(0)


def _starts_service(argv: Sequence[str]) -> bool:
    """Look at the raw arguments, since even importing the parser takes too long."""
    if not argv or argv[0].rpartition(os.sep)[2] not in {"unmoor", "kubectl-unmoor"}:
        return False
    words = (
        word
        for previous, word in pairwise(argv)
        if not word.startswith("-") and previous not in GLOBAL_FLAGS
    )
    # These two flags do a single job, and an interrupted job must not report success.
    return next(words, "") in {"run", "agent"} and not {"--check-config", "--uninstall"} & {*argv}
