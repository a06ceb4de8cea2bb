"""Fake exec credential plugins that print scripted output and record their input."""

import json
import sys
from collections.abc import Mapping
from datetime import timedelta
from pathlib import Path
from typing import Any

from tests.support.kube.fake_server import START

V1 = "client.authentication.k8s.io/v1"
V1BETA1 = "client.authentication.k8s.io/v1beta1"

# Each run uses the next (exit code, stdout) pair; the last one repeats.
PROGRAM = """#!{python} -IS
import json, os, sys
here = {here!r}
with open(here + "/asked", "a+") as asked:
    asked.seek(0)
    turn = len(asked.readlines())
    env = dict(os.environ)
    question = env.pop("KUBERNETES_EXEC_INFO", None)
    print(json.dumps([sys.argv[1:], question, env, os.isatty(0)]), file=asked)
with open(here + "/answers") as answers:
    answers = json.load(answers)
code, text = answers[min(turn, len(answers) - 1)]
print("diagnostic from the plugin", file=sys.stderr)
print(text)
sys.exit(code)
"""


def timestamp_at(elapsed_s: float) -> str:
    """Format a time offset as an expirationTimestamp."""
    return (START + timedelta(seconds=elapsed_s)).isoformat().replace("+00:00", "Z")


def credential_output(
    api_version: str = V1, kind: str = "ExecCredential", **status: Any
) -> tuple[int, str]:
    """Return a successful output with this status."""
    return 0, json.dumps({"kind": kind, "apiVersion": api_version, "status": status})


class FakePlugin:
    """A plugin program in its own directory."""

    def __init__(self, directory: Path, *outputs: tuple[int, str]) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self.path = directory / "plugin"
        self.path.write_text(PROGRAM.format(python=sys.executable, here=str(directory)))
        self.path.chmod(0o755)
        self.set_outputs(*outputs)

    def set_outputs(self, *outputs: tuple[int, str]) -> None:
        """Set the outputs and reset the recorded runs."""
        (self.directory / "answers").write_text(json.dumps(outputs))
        (self.directory / "asked").unlink(missing_ok=True)

    def invocations(self) -> list[tuple[list[str], dict[str, Any], dict[str, str], bool]]:
        """Return each run's arguments, exec info, environment and whether stdin was a TTY."""
        file = self.directory / "asked"
        lines = file.read_text().splitlines() if file.exists() else []
        return [
            (arguments, json.loads(exec_info), env, is_terminal)
            for arguments, exec_info, env, is_terminal in map(json.loads, lines)
        ]

    def user(self, api_version: str = V1, **exec_fields: Any) -> Mapping[str, Any]:
        """Return a kubeconfig user for this plugin."""
        return {
            "exec": {
                "apiVersion": api_version,
                "command": str(self.path),
                "interactiveMode": "Never",
            }
            | exec_fields
        }
