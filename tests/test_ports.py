"""Two test processes never get the same ports."""

import subprocess
import sys
from pathlib import Path

from tests.support import ports
from tests.support.real_time import TIMEOUT_S

OTHER = """
import os
os.getpid = lambda: {pid}  # the same first port as the parent
from tests.support import ports
print(*(ports.free() for _ in range(200)))
"""


def test_processes_get_disjoint_ports() -> None:
    own_ports = {ports.free() for _ in range(100)}
    pid = (min(own_ports) - ports.FIRST) // ports.BLOCK_SIZE

    result = subprocess.run(
        [sys.executable, "-c", OTHER.format(pid=pid)],
        cwd=Path(__file__).parents[1],
        capture_output=True,
        text=True,
        check=True,
        timeout=TIMEOUT_S,
    )

    other_ports = {int(port) for port in result.stdout.split()}
    assert len(other_ports) == 200
    assert not own_ports & other_ports
