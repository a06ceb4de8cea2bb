"""``make swarm-shutdowns`` detects mutations of the shutdown logic.

Each mutation is one edit to a copy of the package. The search starts at a seed known to detect it,
and the detecting seed must pass without the edit.
"""

import json
import os
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

import unmoor

MAX_SEEDS = 60


class Mutation(NamedTuple):
    module: str
    old: str
    new: str
    invariant: str
    first_seed: int


MUTATIONS = {
    "taints without proof of power-off": Mutation(
        "lifecycle/shutdown/out_of_service.py",
        "if reading.state is not PowerState.OFF:",
        "if False:",
        "a-taint-needs-proof",
        2,
    ),
    "stopped instance counts as running": Mutation(
        "policy/shutdown/power_state.py",
        "if instance.state.is_powered_off else",
        "if instance.state.is_powered_off and instance.state.is_terminating else",
        "dead-nodes-are-tainted",
        8,
    ),
    "fencing result is ignored": Mutation(
        "policy/shutdown/power_state.py",
        "observation.result or PowerState.UNKNOWN",
        "PowerState.UNKNOWN",
        "dead-nodes-are-tainted",
        5,
    ),
    "pod GC ignores the taint": Mutation(
        "policy/shutdown/controller_manager.py",
        "taint.key == names.OUT_OF_SERVICE",
        "False",
        "stateful-pods-leave-dead-nodes",
        8,
    ),
    "fencing always reports off": Mutation(
        "policy/shutdown/power_state.py",
        "observation.result or PowerState.UNKNOWN",
        "PowerState.OFF",
        "a-taint-needs-proof",
        5,
    ),
    "removes a user's taint": Mutation(
        "lifecycle/shutdown/out_of_service.py",
        ":= out_of_service_taint.get_managed_taint(view, node)",
        ":= next(iter(out_of_service_taint.get_out_of_service_taints(node)), None)",
        "a-taint-of-a-person-stays",
        4,
    ),
    "never removes its own taint": Mutation(
        "lifecycle/shutdown/out_of_service.py",
        "if not reason or view.identity.is_observing:",
        "if True:",
        "no-mark-on-a-healthy-node",
        3,
    ),
    "highest priority first": Mutation(
        "lifecycle/shutdown/phases.py",
        "schedule.group_by_priority(run.buckets, pods)",
        "schedule.group_by_priority(run.buckets, pods)[::-1]",
        "lower-priorities-stop-first",
        2,
    ),
    "no lock after a cancel": Mutation(
        "lifecycle/shutdown/graceful.py",
        "if isinstance(logind.stage, WatchingLogind):",
        "if False:",
        "the-lock-is-held-again",
        25,
    ),
    "pod GC needs no taint": Mutation(
        "policy/shutdown/controller_manager.py",
        "taint.key == names.OUT_OF_SERVICE",
        'taint.effect == "NoExecute"',
        "no-live-pod-is-force-deleted",
        9,
    ),
    "detach does not wait": Mutation(
        "sim/controllers/attach_detach_rules.py",
        "if is_expired and not is_healthy else",
        "if not is_healthy else",
        "a-volume-has-one-live-node",
        7,
    ),
}


@cache
def run_seed(seed: int, path: Path | None = None) -> str:
    """Return one seed's summary, using the package in ``path`` if given."""
    result = subprocess.run(
        [
            sys.executable,
            "-m",
            "tests.swarm",
            "--shutdowns",
            "--seeds",
            str(seed),
            "--hours",
            "0.5",
            "-o",
            "json",
        ],
        env={**os.environ, **({"PYTHONPATH": str(path)} if path else {})},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert result.stdout, result.stderr
    return str(json.loads(result.stdout.splitlines()[0])["summary"])


def apply_mutation(mutation: Mutation, path: Path) -> None:
    shutil.copytree(unmoor.__path__[0], path / "unmoor")
    module = path / "unmoor" / mutation.module
    text = module.read_text(encoding="utf-8")
    assert text.count(mutation.old) == 1, f"{mutation} must match exactly once; update it"
    module.write_text(text.replace(mutation.old, mutation.new), encoding="utf-8")


@pytest.mark.parametrize("mutation", MUTATIONS.values(), ids=list(MUTATIONS))
def test_shutdown_mutation_is_detected(mutation: Mutation, tmp_path: Path) -> None:
    apply_mutation(mutation, tmp_path)

    seeds = range(mutation.first_seed, mutation.first_seed + MAX_SEEDS)
    failing_seed = next(
        (seed for seed in seeds if f" {mutation.invariant}: " in run_seed(seed, tmp_path)), None
    )

    assert failing_seed is not None, f"no seed in {seeds} detects the mutation"
    assert run_seed(failing_seed).startswith(f"seed={failing_seed} ok;")
