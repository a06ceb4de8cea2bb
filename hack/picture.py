"""The pictures in the README and docs/shutdown.md: a run of the demo, drawn as SVG.

The same run is the same picture to the byte. It refers to nothing outside itself.
"""

import io
import os
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path

from rich.console import Console
from rich.text import Text

UNMOOR = Path(sys.executable).with_name("unmoor")
BEGINS = "The bill falls"
"""What comes before it is the cluster coming up, and nodes that go for other reasons."""
SHUTDOWNS = "A node reboots"
ALIKE = ("A newer image", "What came of it")
OVER = " is Succeeded"
"""Between these two, what comes after the first command that is over is like that one."""
LIMIT_S = 60
COLUMNS = 96
BYTES_MAX = 74_000
STAMP = re.compile(r" *\d+:\d\d\.\d  \w+ +")
"""The beginning of a line of the story; what does not fit is indented below it."""
OUTSIDE = re.compile(r"\s*@font-face \{.*?\}|\s*<!--.*?-->", re.DOTALL)


def demo() -> str:
    """Draw consolidation, drift and what came of them."""
    story = _story()
    shown = story[story.plain.index(BEGINS) : story.plain.index(SHUTDOWNS) - 1]
    return _drawn(_shortened(shown.split("\n")))


def shutdowns() -> str:
    """Draw the reboot and the power cut."""
    story = _story()
    return _drawn(story[story.plain.index(SHUTDOWNS) :].split("\n"))


@cache
def _story() -> Text:
    run = subprocess.run(
        [UNMOOR, "demo", "--pace", "0"],
        env={
            **os.environ,
            "FORCE_COLOR": "1",
            "COLORTERM": "truecolor",
            "TERM": "xterm",
            "COLUMNS": "200",
        },
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=True,
        timeout=LIMIT_S,
    )
    return Text.from_ansi(run.stdout)


def _drawn(lines: Iterable[Text]) -> str:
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
        for part in _wrapped(console, line):
            console.print(part, no_wrap=True)
    drawn = OUTSIDE.sub("", console.export_svg(title="unmoor demo", unique_id="demo"))
    assert len(drawn) <= BYTES_MAX, f"the picture has {len(drawn)} bytes: show less"
    return drawn


def _shortened(lines: Iterable[Text]) -> Iterator[Text]:
    """Count the commands that are like the one before them, and leave their lines out."""
    first, last = ALIKE
    is_alike, over = False, 0
    for line in lines:
        if line.plain in ALIKE:
            is_alike = line.plain == first
            if line.plain == last:
                yield from (Text(f"           ... and so {over - 1} more, one by one"), Text())
        if not (is_alike and over):
            yield line
        over += is_alike and OVER in line.plain


def _wrapped(console: Console, line: Text) -> Iterator[Text]:
    stamp = STAMP.match(line.plain)
    indent = stamp.end() if stamp else 0
    parts = line[indent:].wrap(console, COLUMNS - indent) if len(line) > indent else [Text()]
    for number, part in enumerate(parts):
        yield Text.assemble(line[:indent] if number == 0 else " " * indent, part)
