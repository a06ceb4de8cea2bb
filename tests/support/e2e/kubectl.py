"""Runs the real kubectl line by line, and normalizes its output for comparison.

Generated names, times, ages, versions, addresses and features that the simulated cluster lacks are
masked.
"""

import asyncio
import contextlib
import difflib
import os
import re
import shlex
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any, NamedTuple

from tests.support.real_time import TIMEOUT_S, WaitTimeoutError, wait_until

POLL_INTERVAL_S = 0.1
EDITOR = "sed -i s/before/after/"
_RANDOM_CHAR = "[bcdfghjklmnpqrstvwxz2456789]"
_TEMPLATE_HASH = rf"(?:[0-9a-f]{{10}}|{_RANDOM_CHAR}{{7,10}})"
_MASKS: tuple[tuple[str, str], ...] = (
    # The simulated cluster has no service accounts.
    (r"^ *serviceAccount(Name)?: default\n", ""),
    (r"^Service Account: .*\n", ""),
    # It has no TTL controller.
    (r"^ *node\.alpha\.kubernetes\.io/ttl: .*\n", ""),
    # client-go logs these for a watch that ends just after it starts, or starts too late.
    (r"^I\d{4} .*very short watch.*\n", ""),
    (r"^E\d{4} .*Failed to watch.*context deadline exceeded.*\n", ""),
    (r"^W\d{4} \S+ +\d+ ", "LOGGED "),
    (r'Invalid value: "\{\\".*\}": ', "Invalid value: OBJECT: "),
    (r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}", "UID"),
    (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z", "TIME"),
    (r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d+ \+0000", "TIME"),
    (r"\w{3}, \d\d \w{3} \d{4} \d\d:\d\d:\d\d \+0000", "TIME"),
    (r"\b10\.\d+\.\d+\.\d+\b", "ADDRESS"),
    (r"\b127\.0\.0\.1:\d+\b", "SERVER"),
    (r"--port=\d+", "--port=PORT"),
    (r"/tmp/(LIVE|MERGED)-\d+", r"/tmp/\1"),
    (r"kubectl-edit-\d+", "kubectl-edit"),
    (rf"\b([a-z]+)-{_TEMPLATE_HASH}-(?:\d+|{_RANDOM_CHAR}{{5}})\b", r"\1-SET-POD"),
    (rf"\b([a-z]+)-{_TEMPLATE_HASH}\b", r"\1-SET"),
    (rf"\bagent-(?:[a-z]+-\w+|{_RANDOM_CHAR}{{5}})\b", "agent-POD"),
    (rf"\b(sum|orphan|made)-(?:\d|{_RANDOM_CHAR}{{5}})\b", r"\1-POD"),
    (rf"pod-template-hash([=:] ?){_TEMPLATE_HASH}", r"pod-template-hash\1SET"),
    (r"Resource Version:\s+\d+", "Resource Version: VERSION"),
    (r'("?resourceVersion"?: ")\d+"', r'\1VERSION"'),
    (r"(?<![\w.:-])(\d+[smhd]){1,2}(?![\w.:-])", "AGE"),
    (r"(?<=\S)[ \t]{2,}", "  "),
    (r"^[ \t]{9,}", " " * 9),  # Column widths depend on the content.
    (r"[ \t]+$", ""),
)


class KubectlResult(NamedTuple):
    """The result of one command. With ``is_subset``, the real cluster may have more lines."""

    command: str
    code: int
    out: str
    err: str
    is_subset: bool = False

    @property
    def verb(self) -> str:
        """The kubectl subcommand."""
        return self.command.split()[0]


class Kubectl:
    """Runs commands in one namespace and records their results."""

    def __init__(self, binary: Path, kubeconfig: Path, namespace: str) -> None:
        self._binary, self._namespace = binary, namespace
        self._directory = kubeconfig.parent
        self._environ = {
            "KUBECONFIG": str(kubeconfig),
            "HOME": str(self._directory),
            "PATH": os.defpath,
        }
        self.results: list[KubectlResult] = []

    def write(self, name: str, content: str) -> None:
        """Write a file in kubectl's working directory."""
        (self._directory / name).write_text(content)

    async def __call__(
        self,
        lines: str,
        *,
        stdin: str = "",
        unordered: bool = False,
        is_subset: bool = False,
        only: str = "",
        exclude: str = "",
    ) -> None:
        """Run each line and record its result.

        ``unordered`` ignores the order and repetition of lines, and the order within lists.
        ``only`` and ``exclude`` are patterns that select the lines to keep.
        """
        for line in lines.strip().splitlines():
            result = await self.run(line.strip(), stdin=stdin)
            out, err = normalize(result.out), normalize(result.err)
            if unordered:
                out, err = _sort_output(out), _sort_output(err)
            kept = [
                entry
                for entry in out.splitlines()
                if re.search(only, entry) and not (exclude and re.search(exclude, entry))
            ]
            out = "\n".join(kept)
            self.results.append(KubectlResult(result.command, result.code, out, err, is_subset))

    async def run(self, line: str, *, stdin: str = "", editor: str = EDITOR) -> KubectlResult:
        """Run a command without recording it."""
        async with self._running(line, stdin=PIPE, stderr=PIPE, editor=editor) as process:
            out, err = await process.communicate(stdin.encode())
        return KubectlResult(line, process.returncode or 0, out.decode(), err.decode())

    async def record_while(self, line: str, request: str, action: str) -> None:
        """Record a blocking command, running ``action`` once it has sent ``request``."""
        async with self._running(f"{line} -v=6", stderr=PIPE) as process:
            assert process.stderr is not None
            while request not in (output_line := (await process.stderr.readline()).decode()):
                assert output_line, f"{line} never requested {request}"
            await self.run(action)
            out, _ = await process.communicate()
        self.results.append(
            KubectlResult(line, process.returncode or 0, normalize(out.decode()), "")
        )

    async def record_edit(self, line: str, editor: str) -> None:
        """Record an ``edit`` with a custom editor."""
        result = await self.run(line, editor=editor)
        self.results.append(
            KubectlResult(line, result.code, normalize(result.out), normalize(result.err))
        )

    async def wait_for_output(self, expected: str, line: str) -> None:
        """Repeat a command, unrecorded, until it prints ``expected``."""
        results = []

        async def is_printed() -> bool:
            results.append(await self.run(line))
            return expected in results[-1].out

        try:
            await wait_until(line, is_printed, poll_s=POLL_INTERVAL_S)
        except WaitTimeoutError:
            raise AssertionError(f"never printed {expected!r}: {results[-1:]}") from None

    async def follow(
        self, line: str, *, lines: int, action: Callable[[], Awaitable[Any]], after: int = 2
    ) -> None:
        """Record ``lines`` lines of a streaming command; run ``action`` after ``after`` lines."""
        output: list[str] = []
        async with self._running(line) as process:
            assert process.stdout is not None
            while len(output) < lines:
                output_line = (await process.stdout.readline()).decode()
                assert output_line, output
                output.append(normalize(output_line))
                if len(output) == after:
                    await action()
        self.results.append(KubectlResult(normalize(line), 0, "\n".join(output), ""))

    @contextlib.asynccontextmanager
    async def _running(
        self,
        line: str,
        *,
        stdin: int | None = None,
        stderr: int | None = None,
        editor: str = EDITOR,
    ) -> AsyncIterator[Process]:
        """Start kubectl with a timeout, and kill it when the block exits."""
        process = await asyncio.create_subprocess_exec(
            str(self._binary),
            f"--namespace={self._namespace}",
            *shlex.split(line),
            stdin=stdin,
            stdout=PIPE,
            stderr=stderr,
            cwd=self._directory,
            env={**self._environ, "KUBE_EDITOR": editor},
        )
        try:
            async with asyncio.timeout(TIMEOUT_S):
                yield process
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()


def normalize(text: str) -> str:
    """Mask everything that may differ between clusters."""
    for pattern, replacement in _MASKS:
        text = re.sub(pattern, replacement, text, flags=re.MULTILINE)
    return text.strip()


def diff_results(embedded: list[KubectlResult], real_results: list[KubectlResult]) -> str:
    """Return a diff of the commands whose results differ, or ""."""
    report = []
    for simulated, real in zip(embedded, real_results, strict=True):
        if simulated.is_subset:
            expected_lines = set(simulated.out.splitlines())
            kept = "\n".join(entry for entry in real.out.splitlines() if entry in expected_lines)
            real = real._replace(out=kept)  # noqa: PLW2901
        if simulated != real:
            diff = difflib.unified_diff(
                _result_lines(simulated), _result_lines(real), "embedded", "real", lineterm=""
            )
            report += [f"kubectl {simulated.command}", *diff, ""]
    return "\n".join(report)


def _result_lines(result: KubectlResult) -> list[str]:
    return [f"exit {result.code}", *result.out.splitlines(), *result.err.splitlines()]


def _sort_output(text: str) -> str:
    """Sort lines and the lists in them, since kubectl iterates over Go maps."""
    lines = [re.split("; |, |[][]", entry.removeprefix("Warning: ")) for entry in text.splitlines()]
    return "\n".join(sorted({"; ".join(sorted(parts)) for parts in lines}))
