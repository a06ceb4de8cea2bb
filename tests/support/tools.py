"""External programs that tests need.

With CI=true a missing tool fails the test. Elsewhere the test is skipped, and `tests/conftest.py`
lists the missing tools at the end of the run.
"""

import os
import shutil
from pathlib import Path
from typing import NoReturn

import pytest

missing: dict[str, str] = {}
"""The tools that this process did not find, and how to install each."""


def is_ci() -> bool:
    return os.environ.get("CI") == "true"


def skip_or_fail(tool: str, remedy: str) -> NoReturn:
    """Skip the running test for a missing tool, or fail it with CI=true."""
    __tracebackhide__ = True
    missing[tool] = remedy
    if is_ci():
        pytest.fail(f"{tool} is missing, and CI=true forbids to skip: {remedy}", pytrace=False)
    pytest.skip(f"{tool} is missing: {remedy}")


def require(tool: str, remedy: str = "install it, or put it on PATH") -> Path:
    """Path of an executable: a name on PATH, or a path to something we build ourselves."""
    __tracebackhide__ = True
    path = shutil.which(tool)
    if path is None:
        skip_or_fail(tool, remedy)
    return Path(path)
