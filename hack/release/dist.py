"""Builds the wheel, the source archive and the chart package of one version.

python hack/release/dist.py                 build them into dist/
python hack/release/dist.py --tag v0.6.0    also require this version in the tag and changelog
python hack/release/dist.py --image NAME    make that image repository the default of the chart
"""

import argparse
import json
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[2]


def read_version(root: Path) -> str:
    source = (root / "src/unmoor/__init__.py").read_text()
    return re.findall(r'^__version__ = "(.+)"$', source, re.MULTILINE)[0]


def find_mismatches(root: Path, tag: str) -> list[str]:
    """Return a message for each place that does not name the version of the package."""
    version = read_version(root)
    chart = yaml.safe_load((root / "charts/unmoor/Chart.yaml").read_text())
    problems = [
        f"{field} in charts/unmoor/Chart.yaml is {chart[field]}; set it to {version}"
        for field in ("version", "appVersion")
        if chart[field] != version
    ]
    if tag and tag != f"v{version}":
        problems.append(f"the tag is {tag}, but the package is {version}; tag it v{version}")
    changelog = (root / "CHANGELOG.md").read_text()
    if tag and not re.search(rf"^## {re.escape(version)}( |$)", changelog, re.MULTILINE):
        problems.append(f"CHANGELOG.md has no section {version}; rename the section Unreleased")
    return problems


def find_helm() -> str | None:
    """Return the helm on PATH, or else the one that `make chart-tools` has installed."""
    where = [ROOT / "hack/setup/chart-tools.sh", "--where"]
    cache = subprocess.run(where, check=True, capture_output=True, text=True).stdout.strip()
    return shutil.which("helm") or shutil.which("helm", path=cache)


def copy_chart(directory: Path, image: str) -> Path:
    """Copy the chart with ``image`` as its image repository. Its values keep their comments."""
    chart = Path(shutil.copytree(ROOT / "charts/unmoor", directory / "unmoor"))
    values = chart / "values.yaml"
    text = values.read_text().replace('  repository: ""', f"  repository: {json.dumps(image)}", 1)
    values.write_text(text)
    return chart


def build(helm: str, directory: Path, image: str = "") -> None:
    # A publisher uploads every file that it finds, so those of earlier versions must go.
    for stale in directory.glob("unmoor-*"):
        stale.unlink()
    hatchling = [sys.executable, "-m", "hatchling", "build", "--directory", directory]
    subprocess.run(hatchling, cwd=ROOT, check=True)
    with tempfile.TemporaryDirectory() as temporary:
        chart = copy_chart(Path(temporary), image)
        subprocess.run([helm, "package", chart, "-d", directory], check=True)


def main() -> int:
    parser = argparse.ArgumentParser(description="Build the files of a release.")
    parser.add_argument("--tag", default="", help="the git tag that is being released")
    parser.add_argument("--image", default="", help="the image's repository, without a tag")
    parser.add_argument("--directory", type=Path, default=ROOT / "dist")
    options = parser.parse_args()
    problems = find_mismatches(ROOT, options.tag)
    helm = find_helm()
    if helm is None:
        problems.append("helm is not on PATH; install it, or run `make chart-tools`")
    for problem in problems:
        print(f"dist: {problem}", file=sys.stderr)
    if problems or helm is None:
        return 1
    build(helm, options.directory.resolve(), options.image)
    return 0


if __name__ == "__main__":
    sys.exit(main())
