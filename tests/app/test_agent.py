"""``unmoor agent --check-config`` with neither a bus nor a cluster."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from unmoor.app.cli import main


def agent(root: Path, flags: str, file: str = "") -> Result:
    (root / "config").write_text(file)
    return CliRunner().invoke(
        main,
        f"agent --node-name=a --host-root={root} --config={root}/config {flags}",
        env={"DBUS_SYSTEM_BUS_ADDRESS": f"unix:path={root}/no", "KUBECONFIG": f"{root}/no"},
        catch_exceptions=False,
    )


@pytest.mark.parametrize(
    ("flags", "file", "periods"),
    [
        ("", "{shutdownGracePeriod: 30s, shutdownGracePeriodCriticalPods: 10s}", [20, 10]),
        ("--shutdown-grace-period=60", "shutdownGracePeriod: 30s", [60, 0]),
        ("--shutdown-grace-period-by-pod-priority=1000=120,-5=60", "maxPods: 5", [60, 120]),
    ],
)
def test_flags_override_the_file(tmp_path: Path, flags: str, file: str, periods: list[int]) -> None:
    done = agent(tmp_path, f"--check-config -o json {flags}", file)
    report = json.loads(done.stdout)

    assert (done.exit_code, report["schedule"]["limitS"]) == (0, sum(periods))
    assert [one["periodS"] for one in report["schedule"]["phases"]] == periods
    assert not Path(report["writes"]).exists()


def test_by_default_it_is_inactive(tmp_path: Path) -> None:
    assert agent(tmp_path, "--check-config").stdout.startswith("The agent is inactive")


def test_r23_equal_periods_are_valid_with_a_warning(tmp_path: Path) -> None:
    flags = "--shutdown-grace-period=10s --shutdown-grace-period-critical-pods=10s"
    done = agent(tmp_path, f"--check-config {flags}")
    said = " ".join(done.stdout.split())

    assert done.exit_code == 0
    for words in ("regular pods get 0 s", "stop static pods", "pods were not checked"):
        assert words in said


@pytest.mark.parametrize("file", ["{", "[1]", "kind: Pod", "a: 2026-99-99", "\0"])
@pytest.mark.parametrize("mode", ["", "--check-config"])
def test_every_error_is_reported(tmp_path: Path, file: str, mode: str) -> None:
    flags = "--feature-gates=Other=true,GracefulNodeShutdown=false --shutdown-grace-period=5s"
    done = agent(tmp_path, f"{mode} {flags} --shutdown-grace-period-by-pod-priority=x=1", file)
    said = " ".join(done.output.split())

    assert done.exit_code == 1
    for words in ("give a KubeletConf", "'Other' is unknown", "requires feature", "priority 'x'"):
        assert words in said
