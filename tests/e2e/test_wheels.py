"""unmoor installs without a compiler on Linux and macOS. pip uses the configured package index."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from packaging.requirements import Requirement

REQUIREMENTS = Path(__file__).parents[2] / "requirements"
CEL = "common-expression-language"
# pip does not derive the older manylinux tags from a newer one. Debian 12 has glibc 2.36.
LINUX = ("manylinux2014", *(f"manylinux_2_{minor}" for minor in range(17, 37)))
TAGS = {"linux": LINUX, "darwin": ("macosx_14_0",)}

pytestmark = pytest.mark.e2e


def read_pins(name, system, machine):
    """Return by name the pins of a lock file that apply to a platform."""
    lines = re.findall(r"(?m)^(\w.*) \\$", (REQUIREMENTS / f"{name}.txt").read_text())
    platform = {"sys_platform": system, "platform_machine": machine}
    pins = (
        pin for pin in map(Requirement, lines) if not pin.marker or pin.marker.evaluate(platform)
    )
    return {pin.name: f"{pin.name}{pin.specifier}" for pin in pins}


@pytest.mark.parametrize(
    ("system", "machine"),
    [("linux", "x86_64"), ("linux", "aarch64"), ("darwin", "x86_64"), ("darwin", "arm64")],
)
def test_every_locked_package_has_a_wheel(tmp_path, system, machine):
    pins = read_pins("runtime", system, machine)
    assert (CEL in pins) is ((system, machine) == ("linux", "x86_64"))
    pins["highspy"] = read_pins("dev", system, machine)["highspy"]
    if system == "linux":
        image = read_pins("image", system, machine) | read_pins("build", system, machine)
        del image[CEL]  # The image compiles it where it has no wheel.
        pins |= image
    command = [sys.executable, "-m", "pip", "install", "--dry-run", f"--target={tmp_path}"]
    command += ["--no-deps", "--only-binary=:all:"]
    command += [f"--platform={tag}_{machine}" for tag in TAGS[system]]

    result = subprocess.run([*command, *pins.values()], capture_output=True, text=True, check=False)

    assert result.returncode == 0, result.stderr
    assert re.search(rf"msgspec-\S*{machine}\S*\.whl", result.stdout)
