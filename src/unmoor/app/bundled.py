"""Locates ``examples``: inside the package in a wheel, next to ``src`` in a checkout."""

from pathlib import Path

import unmoor
from unmoor.errors import Failure


def find_example(name: str) -> Path:
    package = Path(unmoor.__file__).parent
    for examples in (package / "examples", package.parents[1] / "examples"):
        if (examples / name).exists():
            return examples / name
    raise Failure(f"examples/{name} is missing from this installation: reinstall unmoor")
