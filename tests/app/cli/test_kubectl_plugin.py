"""``kubectl unmoor`` and shell completion."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.support.real_time import TIMEOUT_S
from unmoor.app.cli import main
from unmoor.app.cli.arguments import normalize_arguments


def run_entry_point(function: str, *args: str) -> str:
    program = f"from unmoor.app.cli import kubectl_plugin; kubectl_plugin.{function}()"
    return subprocess.check_output(
        [sys.executable, "-c", program, *args], text=True, timeout=TIMEOUT_S
    )


def test_help_names_the_plugin() -> None:
    out = run_entry_point("run", "version", "--help")

    assert out.startswith("Usage: kubectl unmoor version [OPTIONS]")
    assert "\n  kubectl unmoor version -o json\n" in out


def test_kubectl_completes_option_values() -> None:
    assert run_entry_point("complete", "version", "-o", "j") == "json\n:4\n"


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("--context a --kubeconfig=b drain n", "drain --context a --kubeconfig=b n"),
        ("--context a sim nodes", "sim nodes --context a"),
        ("drain -l=a=b -o=json", "drain -l a=b -o json"),
        ("--context a", "--context a"),
    ],
)
def test_kubectl_spellings_are_accepted(given: str, expected: str) -> None:
    assert normalize_arguments(given.split()) == expected.split()


def test_bash_completes_commands_and_flags() -> None:
    script = CliRunner().invoke(main, ["completion", "bash"]).stdout
    for words in ("dra", "drain --sel"):
        script += f"COMP_WORDS=(unmoor {words}); COMP_CWORD={len(words.split())}; COMPREPLY=()\n"
        script += '_unmoor_completion unmoor; echo "${COMPREPLY[*]}"\n'
    path = os.pathsep.join((str(Path(sys.executable).parent), os.environ["PATH"]))

    out = subprocess.check_output(
        ["bash", "-c", script], text=True, env={"PATH": path}, timeout=TIMEOUT_S
    )

    assert out == "drain\n--selector\n"


@pytest.mark.parametrize(("shell", "expected"), [("zsh", "#compdef unmoor"), ("fish", "complete ")])
def test_other_shells_have_a_script(shell: str, expected: str) -> None:
    assert expected in CliRunner().invoke(main, ["completion", shell]).stdout
