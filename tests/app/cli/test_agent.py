"""``unmoor agent --check-config`` without D-Bus or a cluster."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from unmoor.app.cli import main


def run_agent(root: Path, flags: str, file: str = "") -> Result:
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
        ("", '{\n\t"shutdownGracePeriod": "30s"\n}', [30, 0]),
        ("--shutdown-grace-period=60", "shutdownGracePeriod: 30s", [60, 0]),
        ("--shutdown-grace-period-by-pod-priority=1000=120,-5=60", "maxPods: 5", [60, 120]),
    ],
)
def test_flags_override_the_file(tmp_path: Path, flags: str, file: str, periods: list[int]) -> None:
    result = run_agent(tmp_path, f"--check-config -o json {flags}", file)
    report = json.loads(result.stdout)

    assert (result.exit_code, report["schedule"]["limitS"]) == (0, sum(periods))
    assert [phase["periodS"] for phase in report["schedule"]["phases"]] == periods
    assert not Path(report["writes"]).exists()


def test_agent_is_inactive_by_default(tmp_path: Path) -> None:
    assert run_agent(tmp_path, "--check-config").stdout.startswith("The agent is inactive")


def test_equal_periods_are_valid_with_a_warning(tmp_path: Path) -> None:
    """Covers R23."""
    flags = "--shutdown-grace-period=10s --shutdown-grace-period-critical-pods=10s"
    result = run_agent(tmp_path, f"--check-config {flags}")
    output = " ".join(result.stdout.split())

    assert result.exit_code == 0
    for expected in ("regular pods get 0 s", "stop static pods", "pods were not checked"):
        assert expected in output


@pytest.mark.parametrize("file", ["{", "[1]", "kind: Pod", "a: 2026-99-99", "\0"])
@pytest.mark.parametrize("mode", ["", "--check-config"])
def test_every_error_is_reported(tmp_path: Path, file: str, mode: str) -> None:
    flags = "--feature-gates=Other=true,GracefulNodeShutdown=false --shutdown-grace-period=5s"
    result = run_agent(
        tmp_path, f"{mode} {flags} --shutdown-grace-period-by-pod-priority=x=1", file
    )
    output = " ".join(result.output.split())

    assert result.exit_code == 1
    for expected in (
        "expected a KubeletConf",
        "'Other' is unknown",
        "requires feature",
        "priority 'x'",
    ):
        assert expected in output


@pytest.mark.parametrize("mode", ["", "--check-config"])
def test_misspelled_key_is_reported_with_other_errors(tmp_path: Path, mode: str) -> None:
    result = run_agent(tmp_path, f"{mode} --config-dir={tmp_path}/no", "shutdownGracePeriods: 30s")
    output = " ".join(result.output.split())

    assert result.exit_code == 1
    assert "specify a readable directory" in output
    assert "did you mean shutdownGracePeriod?" in output


def test_drop_ins_are_merged_as_by_the_kubelet(tmp_path: Path) -> None:
    table = "shutdownGracePeriodByPodPriority: [{priority: %d, shutdownGracePeriodSeconds: 5}]"
    (tmp_path / "d/20").mkdir(parents=True)
    for name, text in {
        "10.conf": "featureGates: {Other: true}",
        "20/a.conf": f"shutdownGracePeriod: null\n{table % 1}",
        "20.conf": table % 2,
        "30.yaml": table % 3,
    }.items():
        (tmp_path / "d" / name).write_text(text)
    flags = f"--check-config --config-dir={tmp_path}/d"
    report = json.loads(run_agent(tmp_path, f"{flags} -o json", "shutdownGracePeriod: 9s").stdout)

    assert [phase["priority"] for phase in report["schedule"]["phases"]] == [2]
    gate_off = "featureGates: {GracefulNodeShutdown: false}"
    assert run_agent(tmp_path, flags, gate_off).stdout.startswith("The agent is inactive")


def test_agent_does_not_import_unused_heavy_packages() -> None:
    unmoor = Path(sys.executable).with_name("unmoor")
    command = [
        sys.executable,
        "-Ximporttime",
        str(unmoor),
        "agent",
        "--node-name=a",
        "--check-config",
    ]
    imported = set(
        subprocess.run(command, capture_output=True, text=True, check=True).stderr.split()
    )

    assert "dbus_fast" in imported
    assert not imported & {"rich.console", "numpy", "unmoor.engine", "unmoor.sim"}
