"""``python -m tests.swarm``: deterministic output in seed order, and replay commands.

``tests/sim`` covers the simulations themselves.
"""

import json
import os
import subprocess
import sys

import pytest
from click.testing import CliRunner

from tests.support.real_time import TIMEOUT_S
from tests.swarm import command
from tests.swarm.command import print_seed_result
from tests.swarm.runner import SeedResult

SWARM = (sys.executable, "-m", "tests.swarm")
SHORT = ("--hours", "0.05")


def swarm(*args: str, hash_seed: str = "1") -> list[str]:
    result = subprocess.run(
        [*SWARM, *args],
        env={**os.environ, "PYTHONHASHSEED": hash_seed},
        capture_output=True,
        text=True,
        check=False,
        timeout=TIMEOUT_S,
    )
    assert result.returncode == 0, result.stdout + result.stderr
    assert result.stderr == ""
    return result.stdout.splitlines()


@pytest.mark.slow
def test_output_is_independent_of_hash_seed_and_process_count() -> None:
    """Shutdown seeds are the cheapest. `make swarm-twice` compares the others."""
    serial = swarm("--shutdowns", "--seeds", "1-3", *SHORT, "-j", "1")
    parallel = swarm("--shutdowns", "--seeds", "1-3", *SHORT, "-j", "2", hash_seed="2")

    assert serial == parallel
    assert [line.split()[0] for line in serial[:4]] == ["seed=1", "seed=2", "seed=3", "INVARIANT"]
    assert serial[-1].startswith("3 seeds, 0 failed, trace ")


def test_violation_prints_trace_and_replay_command(
    capsys: pytest.CaptureFixture[str],
) -> None:
    print_seed_result(
        SeedResult(48, ok=False, summary="seed=48 broke", trace_hash="x", trace="a\nb"), 2.5
    )

    assert capsys.readouterr().out.splitlines() == [
        "seed=48 broke",
        "a",
        "b",
        "replay: .venv/bin/python -m tests.swarm --seeds 48 --hours 2.5",
    ]


def test_shutdown_seed_replays_with_shutdowns_flag(capsys: pytest.CaptureFixture[str]) -> None:
    print_seed_result(SeedResult(7, ok=False, summary="", trace_hash=""), 0.5, shutdowns=True)

    assert (
        "replay: .venv/bin/python -m tests.swarm --shutdowns --seeds 7 --hours 0.5"
        in capsys.readouterr().out
    )


def test_json_ends_with_the_combined_hash() -> None:
    records = [json.loads(line) for line in swarm("--seeds", "4", *SHORT, "-o", "json")]

    assert [record.get("seed") for record in records] == [4, None]
    assert records[0]["ok"] is True
    assert records[1]["failed"] == []
    assert records[1]["invariants"]["commands-end"] == {"checked": 1, "excused": 0}
    assert records[1]["invariants"]["no-committed-bill-rises"] == {"checked": 0, "excused": 0}
    assert len(records[1]["trace_hash"]) == 64


def test_coverage_fails_if_a_case_never_occurred() -> None:
    result = subprocess.run(
        [*SWARM, "--seeds", "4", *SHORT, "--coverage"],
        capture_output=True,
        text=True,
        check=False,
        timeout=TIMEOUT_S,
    )

    assert result.returncode == 1
    assert "faults: api lost_request" in result.stdout
    assert "no seed covered " in result.stderr
    assert "run more seeds" in result.stderr


@pytest.mark.parametrize(
    "arguments", ["--seeds=9-1", "--seeds=all", "--seeds=1-99999999", "--hours=0", "--hours=inf"]
)
def test_an_invalid_option_is_a_usage_error(arguments) -> None:
    result = CliRunner().invoke(command.swarm, [arguments])

    assert result.exit_code == 2
    assert arguments.partition("=")[0] in result.stderr
