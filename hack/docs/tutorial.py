"""Runs a tutorial, by default docs/adopt/rehearse.md, and checks the output that it shows.

The `sh` blocks of a section run in order, in one bash, from the project directory. A block fails
when one of its commands does. A `text` block is the expected output of the preceding block: its
lines must appear in order, `...` stands for omitted lines, and names, addresses, ages and times may
differ.

    python -m hack.docs.tutorial    run it, with the kubectl on PATH or that of `make controlplane`
"""

import argparse
import os
import queue
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from time import perf_counter
from typing import IO, NamedTuple

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/adopt/rehearse.md"
SECTION = "# Tutorial"
"""Matches the heading at any level."""
BUILD = ROOT / "hack/controlplane/build.sh"
STALE_KUBECONFIG = ROOT / "unmoor-sim.kubeconfig"
BLOCK_TIMEOUT_S = 900.0
POLL_S = 0.1
GRACE_S = 2.0
END_MARKER = "--- block ended"
FENCE = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
ELLIPSIS = "..."
NORMALIZATIONS = (
    (r"i-[0-9a-f]{17}", "NODE"),
    (r"-[0-9a-f]{10}(-\w+)?\b", "-HASH"),
    (r"\b\d+\.\d+\.\d+\.\d+\b", "ADDRESS"),
    (r"\b\d+:\d\d(:\d\d)?(\.\d+)?\b", "TIME"),
    (r"\b(\d+(\.\d+)? ?(s|m|h|d))+\b", "AGE"),
    (r"\bus-east-1[a-c]\b", "ZONE"),
    (r"\b\d+\.\d{4}\b", "MONEY"),
    (r"\s+", " "),
)
"""Patterns that vary between runs, and their placeholders."""


class Block(NamedTuple):
    """A shell block, the sentence that introduces it, and its expected output."""

    description: str
    commands: str
    expected: tuple[str, ...]


class TutorialError(Exception):
    """The tutorial failed."""


def extract_section(text: str) -> str:
    """Return the tutorial section of a page, without its heading."""
    _, heading, body = text.partition(f"{SECTION}\n")
    if not heading:
        raise TutorialError(f"there is no section {SECTION!r}")
    return re.split(r"^## ", body, maxsplit=1, flags=re.MULTILINE)[0]


def parse_blocks(text: str) -> list[Block]:
    """Parse the blocks in order. Raises TutorialError for one that is neither run nor compared."""
    parsed: list[Block] = []
    end = 0
    for fence in FENCE.finditer(text):
        language, body = fence.groups()
        if language == "sh":
            description = text[end : fence.start()].strip().rpartition("\n\n")[2]
            parsed.append(Block(_first_sentence(description), body, ()))
        elif language == "text" and parsed and not parsed[-1].expected:
            parsed[-1] = parsed[-1]._replace(expected=tuple(body.splitlines()))
        else:
            raise TutorialError(f"block is neither run nor compared: ```{language}: {body[:60]!r}")
        end = fence.end()
    return parsed


def _first_sentence(description: str) -> str:
    return re.split(r"(?<=[.:]) ", " ".join(description.split()), maxsplit=1)[0]


def normalize(line: str) -> str:
    """Replace the parts of a line that vary between runs."""
    for pattern, name in NORMALIZATIONS:
        line = re.sub(pattern, name, line)
    return line.strip()


def find_missing_line(expected: Iterable[str], output: Iterable[str]) -> str:
    """Return the first expected line that was not printed, or ""."""
    remaining = iter([normalize(line) for line in output])
    for line in expected:
        if line.strip() != ELLIPSIS and normalize(line) not in remaining:
            return line
    return ""


class Shell:
    """One bash process that runs the blocks in sequence."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        """Start bash in its own process group."""
        self._bash = subprocess.Popen(
            ["bash", "--noprofile", "--norc", "-e"],
            cwd=ROOT,
            # The pages show reports as they are written to a pipe, without a terminal's width.
            env={name: value for name, value in environment.items() if name != "COLUMNS"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        assert self._bash.stdout is not None
        self._lines: queue.Queue[str] = queue.Queue()
        self._reader = threading.Thread(target=self._read, args=(self._bash.stdout,), daemon=True)
        self._reader.start()

    def _read(self, output: IO[str]) -> None:
        with output:
            for line in output:
                self._lines.put(line.rstrip("\n"))

    def run(self, file: Path, timeout_s: float) -> Iterator[str]:
        """Yield a block's output. Raises TutorialError if a command fails or times out."""
        assert self._bash.stdin is not None
        self._bash.stdin.write(f"source {shlex.quote(str(file))} </dev/null\necho '{END_MARKER}'\n")
        self._bash.stdin.flush()
        ends_at = perf_counter() + timeout_s
        while True:
            try:
                line = self._lines.get(timeout=POLL_S)
            except queue.Empty:
                # A background process may keep the pipe open after bash has exited.
                if self._bash.poll() is not None:
                    raise TutorialError(f"a command failed: {self._bash.returncode}") from None
                if perf_counter() > ends_at:
                    raise TutorialError(f"timed out after {timeout_s:g} s") from None
                continue
            if line == END_MARKER:
                return
            yield line

    def close(self) -> None:
        """Terminate bash and everything that it left running."""
        with suppress(ProcessLookupError):  # the group is gone when all of it has ended
            os.killpg(self._bash.pid, signal.SIGTERM)
            ends_at = perf_counter() + GRACE_S
            while perf_counter() < ends_at:
                self._bash.poll()
                os.killpg(self._bash.pid, 0)
                threading.Event().wait(POLL_S)
            os.killpg(self._bash.pid, signal.SIGKILL)
        self._bash.wait()
        self._reader.join(GRACE_S)
        assert self._bash.stdin is not None
        self._bash.stdin.close()


def run_blocks(parsed: list[Block], environment: Mapping[str, str], timeout_s: float) -> None:
    """Run the blocks, echoing commands and output."""
    shell = Shell(environment)
    try:
        with tempfile.TemporaryDirectory() as directory:
            for number, block in enumerate(parsed, start=1):
                print(f"\n[{number}/{len(parsed)}] {block.description}", flush=True)
                for line in block.commands.splitlines():
                    print(f"  $ {line}", flush=True)
                file = Path(directory) / f"block-{number}.sh"
                file.write_text(block.commands)
                output = []
                for line in shell.run(file, timeout_s):
                    print(f"    {line}", flush=True)
                    output.append(line)
                if absent := find_missing_line(block.expected, output):
                    raise TutorialError(
                        f"block {number}: expected line is missing or out of order: {absent}"
                    )
    finally:
        shell.close()


def env_with_kubectl() -> dict[str, str]:
    """Return the environment with a kubectl on PATH."""
    if shutil.which("kubectl"):
        return dict(os.environ)
    result = subprocess.run([BUILD, "--where"], check=True, capture_output=True, text=True)
    built = result.stdout.strip()
    if shutil.which("kubectl", path=built) is None:
        raise TutorialError("kubectl not found: install it, or build one with `make controlplane`")
    return {**os.environ, "PATH": f"{os.environ['PATH']}:{built}"}


def run_tutorial(page: Path) -> int:
    """Run the tutorial of a page and return its number of blocks."""
    if STALE_KUBECONFIG.exists():
        raise TutorialError(
            f"{STALE_KUBECONFIG} exists: stop the `unmoor sim up` that uses it, or remove it"
        )
    parsed = parse_blocks(extract_section(page.read_text()))
    environment = env_with_kubectl()
    environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
    run_blocks(parsed, environment, BLOCK_TIMEOUT_S)
    return len(parsed)


def main() -> int:
    argparse.ArgumentParser(description="Run docs/adopt/rehearse.md.").parse_args()
    started_at = perf_counter()
    try:
        count = run_tutorial(PAGE)
    except TutorialError as failure:
        print(f"tutorial: {failure}", file=sys.stderr)
        return 1
    print(f"\ntutorial: {count} blocks passed in {perf_counter() - started_at:.0f} s")
    return 0


if __name__ == "__main__":
    sys.exit(main())
