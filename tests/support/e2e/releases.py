"""Takes the source and the chart of each release from Git, to run them before an upgrade."""

import re
import subprocess
import sys

import pytest

from tests.support.e2e.deployment import DEPLOY

COMMITS = {
    "0.1.0": "ef46e87",
    "0.2.0": "95ab7e9a",
    "0.3.0": "3f903583",
    "0.4.0": "0bffa424",
    "0.5.0": "5b72311f",
    "0.6.0": "fd5f88e9",
    "0.7.0": "ef38d241",
    "0.8.0": "4332e694",
    "0.9.0": "af4dadb3",
    "0.10.0": "5c805649",
}
_MAIN = "import unmoor.app.cli as c, sys; assert c.__file__.startswith(sys.path[0]); c.main()"
PROGRAM = (sys.executable, "-P", "-c", _MAIN)
"""Runs the release whose source is in ``PYTHONPATH``."""


def extract(version, directory, *paths):
    """Write the release's source and these paths, and return the environment for ``PROGRAM``."""
    command = ["git", "archive", COMMITS[version], "src", *paths]
    archive = subprocess.run(command, cwd=DEPLOY.parent, capture_output=True, check=False)
    if archive.returncode != 0:
        pytest.skip(f"release {version} is not in this checkout: run `git fetch --unshallow`")
    subprocess.run(["tar", "-x"], cwd=directory, input=archive.stdout, check=True)
    _port_to_this_python(directory / "src/unmoor/kube")
    return {"PYTHONPATH": str(directory / "src")}


def _port_to_this_python(package):
    """0.1.0 and 0.2.0 pass ``dict[str, Any]`` to ``issubclass``, which Python 3.11 allowed."""
    guarded = r"not isinstance(\1, type) or \g<0>"
    for file in package.glob("*.py"):
        file.write_text(re.sub(r"not issubclass\((\w+),", guarded, file.read_text()))
