"""The processes of a comparison end together, however one of them or their parent ends."""

import multiprocessing
import os
import re
import signal
import subprocess
from contextlib import suppress

import pytest

from tests.support.app.kubectl_dumps import encode_list
from tests.support.app.v1_dumps import member, node_pool
from tests.support.e2e.deployment import UNMOOR
from tests.support.real_time import TIMEOUT_S
from unmoor.errors import Failure
from unmoor.sim.replay.comparison import run_in_parallel


def crash(_progress):
    raise ValueError("broken")


@pytest.mark.parametrize(
    ("job", "message"),
    [
        (crash, "ValueError: broken"),
        (lambda _: signal.raise_signal(signal.SIGKILL), "under unmoor was killed"),
    ],
)
def test_a_failure_of_one_process_ends_the_other(job, message):
    before = multiprocessing.active_children()

    with pytest.raises(Failure) as failure:
        run_in_parallel({"Karpenter": lambda _: signal.pause(), "unmoor": job}, lambda _: None)

    assert message in "\n".join((failure.value.message, *failure.value.details))
    assert multiprocessing.active_children() == before


@pytest.mark.slow
@pytest.mark.parametrize(
    ("send", "signum"), [(os.killpg, signal.SIGINT), (os.kill, signal.SIGKILL)]
)
def test_no_process_outlives_the_command(tmp_path, monkeypatch, send, signum):
    monkeypatch.delenv("UNMOOR_NO_PROGRESS")
    (tmp_path / "dump.json").write_bytes(encode_list(node_pool(), *member("a")))
    command = [UNMOOR, "sim", "replay", f"--from={tmp_path}", "--compare", "--hours=8760"]
    with subprocess.Popen(
        command,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
        # A background job of a shell inherits an ignored SIGINT.
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
    ) as process:
        try:
            assert any(re.search(r"Karpenter: \d+%; .*unmoor: \d+%", s) for s in process.stderr)
            send(process.pid, signum)
            # All the processes hold the pipe, so it ends only after the last of them.
            _, errors = process.communicate(timeout=TIMEOUT_S)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)

    assert process.returncode != 0
    assert "Traceback" not in errors
