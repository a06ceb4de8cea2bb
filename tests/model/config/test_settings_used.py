"""Checks that the source reads every setting, and which ones it reads only at startup."""

import ast
from collections.abc import Iterable
from pathlib import Path

import pytest

import unmoor
from unmoor.model.config.settings import SETTINGS, STARTUP_KEYS

SRC = Path(*unmoor.__path__)
DEFINITIONS = frozenset({SRC / "model/config/settings.py", SRC / "model/config/timing.py"})
GROUP_NAMES = {"": "settings", "aws": "aws", "timing": "timing"}
"""By group: the name that precedes a field wherever the source reads it."""


def used_keys(sources: Iterable[str]) -> frozenset[str]:
    """The keys that these modules read."""
    seen = {
        (_last_name(node.value), node.attr)
        for source in sources
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Attribute)
    }
    return frozenset(
        setting.key
        for setting in SETTINGS
        if (GROUP_NAMES[setting.group], setting.attribute) in seen
    )


def _last_name(holder: ast.expr) -> str:
    return ast.unparse(holder).rpartition(".")[2].removesuffix("()").lstrip("_")


MODULES = {path: path.read_text() for path in sorted(SRC.rglob("*.py")) if path not in DEFINITIONS}
START = SRC / "app/operator/process.py"


def test_every_setting_is_read_by_the_source() -> None:
    assert {setting.key for setting in SETTINGS} - used_keys(MODULES.values()) == set()


def test_startup_keys_are_read_only_at_process_start() -> None:
    used_at_runtime = used_keys(text for path, text in MODULES.items() if path != START)

    assert used_keys([MODULES[START]]) - used_at_runtime == STARTUP_KEYS


@pytest.mark.parametrize(
    ("source", "keys"),
    [
        ("view.settings.timing.resync_interval_s", {"timing.resyncInterval"}),
        ("timing = read.timing; x = timing.resync_interval_s", {"timing.resyncInterval"}),
        ("read.aws.cluster_name", {"aws.clusterName"}),
        ("options.cluster_name", set()),
        ("settings.drain_deadline_s", {"unmoor.drainDeadline"}),
        ("self._timing().watch_idle_timeout_s", {"timing.watchIdleTimeout"}),
        ("Timing().watch_idle_timeout_s", set()),
        ("request.tags", set()),
    ],
)
def test_used_keys_detects_attribute_access(source: str, keys: set[str]) -> None:
    assert used_keys([source]) == keys
