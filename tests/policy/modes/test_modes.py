"""The difference between the modes stays behind one interface."""

from pathlib import Path

import unmoor

SOURCE = Path(unmoor.__file__).parent
DECIDING_PACKAGES = ("model/state", "engine", "drain", "policy", "lifecycle", "analysis")


def test_only_the_mode_reads_whether_karpenter_runs_the_cluster():
    files = (file for package in DECIDING_PACKAGES for file in (SOURCE / package).rglob("*.py"))

    readers = [str(file.relative_to(SOURCE)) for file in files if ".is_beside" in file.read_text()]

    assert readers == ["model/state/modes.py"]
