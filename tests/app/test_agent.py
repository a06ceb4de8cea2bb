"""``unmoor agent --check-config`` with neither a bus nor a cluster."""

import json
import subprocess
import sys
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
        ("", '{\n\t"shutdownGracePeriod": "30s"\n}', [30, 0]),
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


@pytest.mark.parametrize("mode", ["", "--check-config"])
def test_a_misspelt_key_is_named_beside_errors(tmp_path: Path, mode: str) -> None:
    done = agent(tmp_path, f"{mode} --config-dir={tmp_path}/no", "shutdownGracePeriods: 30s")
    said = " ".join(done.output.split())

    assert done.exit_code == 1
    assert "give a readable directory" in said
    assert "did you mean shutdownGracePeriod?" in said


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
    report = json.loads(agent(tmp_path, f"{flags} -o json", "shutdownGracePeriod: 9s").stdout)

    assert [one["priority"] for one in report["schedule"]["phases"]] == [2]
    gate_off = "featureGates: {GracefulNodeShutdown: false}"
    assert agent(tmp_path, flags, gate_off).stdout.startswith("The agent is inactive")


def test_it_imports_no_heavy_package_that_it_does_not_use() -> None:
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
