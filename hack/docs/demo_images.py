"""Renders a run of the demo as SVG, for the pages on disruption and on shutdowns.

The images are self-contained and reproducible byte for byte.
"""

import io
import os
import re
import subprocess
import sys
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from rich.console import Console
from rich.text import Text

UNMOOR = Path(sys.executable).with_name("unmoor")
FIRST_HEADING = "By default, a new pod"
END_HEADING = "Without Karpenter"
SHUTDOWN_HEADING = "A graceful reboot"
LAST_LINE = "All "
TIMEOUT_S = 1800
"""Only detects a hang, so it allows for a busy machine."""
COLUMNS = 80
MAX_BYTES = 74_000
EXTERNAL_REFERENCES = re.compile(r"\s*@font-face \{.*?\}|\s*<!--.*?-->", re.DOTALL)


def render_demo() -> str:
    """Render the part beside Karpenter: a surge, a halted rollout and the release."""
    output = _run_demo()
    start, end = output.plain.index(FIRST_HEADING), output.plain.index(END_HEADING)
    return _render_svg(output[start:end].split("\n"))


def render_shutdowns() -> str:
    """Render the reboot and the power failure."""
    output = _run_demo()
    start, end = output.plain.index(SHUTDOWN_HEADING), output.plain.rindex(LAST_LINE)
    return _render_svg(output[start:end].split("\n"))


@cache
def _run_demo() -> Text:
    run = subprocess.run(
        [UNMOOR, "demo", "--pace", "0"],
        env={
            **os.environ,
            "FORCE_COLOR": "1",
            "COLORTERM": "truecolor",
            "TERM": "xterm",
            "COLUMNS": str(COLUMNS),
        },
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=True,
        timeout=TIMEOUT_S,
    )
    return Text.from_ansi(run.stdout)


def _render_svg(lines: Iterable[Text]) -> str:
    console = Console(
        record=True,
        width=COLUMNS,
        file=io.StringIO(),
        force_terminal=True,
        color_system="truecolor",
        highlight=False,
    )
    console.print()
    for line in lines:
        console.print(line, no_wrap=True)
    svg = EXTERNAL_REFERENCES.sub("", console.export_svg(title="unmoor demo", unique_id="demo"))
    assert len(svg) <= MAX_BYTES, f"the image has {len(svg)} bytes: show fewer lines"
    return svg
