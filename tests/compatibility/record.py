"""The record of a release: text files whose lines read ``owner: name name ...``.

An owner that ends in " requires" lists what a caller must give. That list may shrink but not
grow. Every other list may grow but not shrink.
"""

from collections import defaultdict
from pathlib import Path

from packaging.version import Version

DIRECTORY = Path(__file__).parent / "releases"
RELEASES = sorted(
    (path for path in DIRECTORY.iterdir() if path.is_dir()), key=lambda path: Version(path.name)
)
LATEST = RELEASES[-1]
"""Only this release has a record of names. Every release keeps the data that it stored."""
REQUIRES = " requires"


def write(path, section):
    lines = (f"{owner}: {' '.join(sorted(names))}".rstrip() for owner, names in section.items())
    path.write_text(
        "\n".join(sorted(line for line in lines if not line.endswith(f"{REQUIRES}:"))) + "\n"
    )


def read(path):
    lines = (line.partition(": ") for line in path.read_text().splitlines())
    return {owner.removesuffix(":"): set(names.split()) for owner, _, names in lines}


def find_breaks(released, current):
    """Return one sentence for each way in which ``current`` is not a superset of ``released``."""
    breaks = []
    for owner, names in released.items():
        if owner.endswith(REQUIRES):
            continue
        if owner not in current:
            breaks.append(f"{owner} was removed")
            continue
        breaks += [f"{owner} lost {name}" for name in sorted(names - current[owner])]
        required = current.get(owner + REQUIRES, set()) - released.get(owner + REQUIRES, set())
        breaks += [f"{owner} now requires {name}" for name in sorted(required)]
    return breaks


def new_section():
    return defaultdict(set)
