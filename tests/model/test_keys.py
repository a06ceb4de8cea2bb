"""The table of annotations, labels and taints is complete."""

import re
from fnmatch import fnmatchcase
from pathlib import Path

from unmoor.model import keys, names

ROOT = Path(__file__).parents[2]
KEY = re.compile(r"(?:[a-z]+\.)?unmoor\.dev/[a-z][a-z0-9-]*")
NOT_KEYS = ("*/v1alpha1", "swarm.unmoor.dev/*")
"""API versions, and the resource names of an invariant."""


def test_every_key_in_the_source_and_the_chart_is_in_the_table():
    paths = (*(ROOT / "src").rglob("*.py"), *(ROOT / "charts").glob("*/templates/*.yaml"))
    text = "\n".join(path.read_text() for path in paths)
    text = re.sub(r"\{(?:names\.)?((?:UNMOOR|SIM)_GROUP)\}", lambda m: getattr(names, m[1]), text)
    found = set(KEY.findall(text))

    assert {names.PAUSED, "sim.unmoor.dev/hollow"} <= found
    patterns = (*keys.BY_KEY, *NOT_KEYS)
    assert [k for k in sorted(found) if not any(fnmatchcase(k, p) for p in patterns)] == []
