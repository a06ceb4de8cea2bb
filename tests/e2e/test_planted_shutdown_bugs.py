"""Bugs planted in the decisions about node shutdown are found by ``unmoor swarm --shutdowns``.

Each is one edit to a copy of the package. The search begins at a seed that has found the bug, and
the seed at which it ends must pass without the edit.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

import unmoor
from tests.app.loopback import UNMOOR

SEEDS_MOST = 60


class Bug(NamedTuple):
    module: str
    old: str
    new: str
    rule: str
    first_seed: int


BUGS = {
    "silence is proof": Bug(
        "lifecycle/shutdown/out_of_service.py",
        "if reading.state is not PowerState.OFF:",
        "if False:",
        "a-taint-needs-proof",
        2,
    ),
    "stopped is no proof": Bug(
        "policy/shutdown/power.py",
        "if found.state.is_powered_off else",
        "if found.state.is_powered_off and found.state.is_going else",
        "dead-nodes-are-tainted",
        8,
    ),
    "any answer of fencing is unknown": Bug(
        "policy/shutdown/power.py",
        "answer.result or PowerState.UNKNOWN",
        "PowerState.UNKNOWN",
        "dead-nodes-are-tainted",
        5,
    ),
    "pod GC ignores the taint": Bug(
        "policy/shutdown/controller_manager.py",
        "one.key == names.OUT_OF_SERVICE",
        "False",
        "stateful-pods-leave-dead-nodes",
        8,
    ),
    "any answer of fencing is off": Bug(
        "policy/shutdown/power.py",
        "answer.result or PowerState.UNKNOWN",
        "PowerState.OFF",
        "a-taint-needs-proof",
        5,
    ),
    "every taint is ours": Bug(
        "lifecycle/shutdown/out_of_service.py",
        "(ours := taint_record.ours(view, node))",
        "(ours := next(iter(taint_record.taints_of(node)), None))",
        "a-taint-of-a-person-stays",
        4,
    ),
    "our taint stays": Bug(
        "lifecycle/shutdown/out_of_service.py",
        "if not reason or view.identity.is_observing:",
        "if True:",
        "no-mark-on-a-healthy-node",
        3,
    ),
    "highest priority first": Bug(
        "lifecycle/shutdown/phases.py",
        "schedule.group(run.buckets, pods)",
        "schedule.group(run.buckets, pods)[::-1]",
        "lower-priorities-stop-first",
        2,
    ),
    "no lock after a cancel": Bug(
        "lifecycle/shutdown/graceful.py",
        "if isinstance(link.stage, Watching):",
        "if False:",
        "the-lock-is-held-again",
        25,
    ),
    "pod GC needs no taint": Bug(
        "policy/shutdown/controller_manager.py",
        "one.key == names.OUT_OF_SERVICE",
        'one.effect == "NoExecute"',
        "no-live-pod-is-force-deleted",
        9,
    ),
    "detach does not wait": Bug(
        "policy/shutdown/attach_detach.py",
        "if is_expired and not is_healthy else",
        "if not is_healthy else",
        "a-volume-has-one-live-node",
        7,
    ),
}


@cache
def summary(seed: int, path: Path | None = None) -> str:
    """What came of one seed, with the package in ``path`` if one is given."""
    done = subprocess.run(
        [UNMOOR, "swarm", "--shutdowns", "--seeds", str(seed), "--hours", "0.5", "-o", "json"],
        env={**os.environ, **({"PYTHONPATH": str(path)} if path else {})},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.stdout, done.stderr
    return str(json.loads(done.stdout.splitlines()[0])["summary"])


def plant(bug: Bug, path: Path) -> None:
    shutil.copytree(unmoor.__path__[0], path / "unmoor")
    module = path / "unmoor" / bug.module
    text = module.read_text(encoding="utf-8")
    assert text.count(bug.old) == 1, f"{bug} is to be planted anew"
    module.write_text(text.replace(bug.old, bug.new), encoding="utf-8")


@pytest.mark.timeout(600)
@pytest.mark.parametrize("bug", BUGS.values(), ids=list(BUGS))
def test_a_planted_shutdown_bug_is_found(bug: Bug, tmp_path: Path) -> None:
    plant(bug, tmp_path)

    seeds = range(bug.first_seed, bug.first_seed + SEEDS_MOST)
    found = next((seed for seed in seeds if f" {bug.rule}: " in summary(seed, tmp_path)), None)

    assert found is not None, f"no seed in {seeds} has found it"
    assert summary(found).startswith(f"seed={found} ok;")
