"""The examples in the help of the commands that read a cluster work on the sample."""

import gzip
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from unmoor.app.bundled import find_example
from unmoor.app.cli import main
from unmoor.app.cli.source_options import SAMPLE_DUMP

SOURCE_FLAGS = ("--from", "--context", "--cloud")
"""These select the user's own cluster or account, for which the sample stands in."""


def list_examples(command: str) -> list[str]:
    text = CliRunner().invoke(main, [command, "--help"]).stdout
    lines = text.partition("Examples:\n")[2].partition("\n\n")[0].replace("\\\n", "").splitlines()
    assert lines
    return [line.strip() for line in lines]


def on_sample(example: str) -> list[str]:
    words = shlex.split(example.partition(" > ")[0].partition(" | ")[0])[1:]
    for flag in SOURCE_FLAGS:
        while flag in words:
            del words[words.index(flag) : words.index(flag) + 2]
    return [*words, "--sample", *(["--steps=1"] if words[0] == "plan" else [])]


@pytest.mark.slow
@pytest.mark.parametrize("command", ["plan", "status", "explain", "check", "history", "dump"])
def test_examples_work_on_the_sample(command: str, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("kubelet-config.yaml").write_text("shutdownGracePeriod: 30s\n")

    for example in list_examples(command):
        result = CliRunner().invoke(main, on_sample(example), catch_exceptions=False)

        # The sample has blockers, which make `check` fail.
        assert result.exit_code == (1 if command == "check" else 0), (example, result.output)
        assert "Error:" not in result.stderr, example
        assert command == "dump" or "Provisioner" not in result.stdout, example


def test_sample_has_only_v1_objects() -> None:
    text = gzip.decompress(find_example(SAMPLE_DUMP).read_bytes()).decode()

    assert '"kind":"NodePool"' in text
    assert "karpenter.sh/v1alpha5" not in text
