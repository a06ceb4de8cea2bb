"""`make dist` builds three files with one version, and refuses to mix versions."""

import re
import shutil
import tarfile
import zipfile

import pytest
import yaml

from hack.release import dist
from tests.support.e2e.chart import find_tool, run_tool
from tests.tidy import tree
from unmoor import __version__

IMAGE = "registry.example:5000/team/unmoor"
WORKFLOW = ".github/workflows/release.yaml"


@pytest.fixture
def checkout(tmp_path):
    for path in ("src/unmoor/__init__.py", "charts/unmoor/Chart.yaml"):
        (tmp_path / path).parent.mkdir(parents=True)
        shutil.copy(tree.ROOT / path, tmp_path / path)
    (tmp_path / "CHANGELOG.md").write_text(f"# Changelog\n\n## {__version__}\n")
    return tmp_path


def test_package_and_chart_have_the_same_version(checkout):
    assert dist.find_mismatches(checkout, f"v{__version__}") == []


def test_chart_of_another_version_is_refused(checkout):
    (checkout / "charts/unmoor/Chart.yaml").write_text(f"version: {__version__}\nappVersion: 0.0.1")

    [problem] = dist.find_mismatches(checkout, "")
    assert problem.startswith("appVersion in charts/unmoor/Chart.yaml is 0.0.1")


def test_tag_must_match_the_package_and_the_changelog(checkout):
    (checkout / "CHANGELOG.md").write_text("## Unreleased\n")

    assert dist.find_mismatches(checkout, "") == []
    tag, changelog = dist.find_mismatches(checkout, "v9.9.9")
    assert "the tag is v9.9.9" in tag
    assert f"CHANGELOG.md has no section {__version__}" in changelog


def test_the_packaged_values_differ_only_in_the_image(tmp_path):
    expected = yaml.safe_load((tree.ROOT / "charts/unmoor/values.yaml").read_text())
    expected["image"]["repository"] = IMAGE

    assert (
        yaml.safe_load((dist.copy_chart(tmp_path, IMAGE) / "values.yaml").read_text()) == expected
    )


def test_the_workflow_packages_the_chart_with_the_image_that_it_pushes():
    jobs = yaml.safe_load((tree.ROOT / WORKFLOW).read_text())["jobs"]
    build, publish = jobs["build"], jobs["image-and-chart"]

    [image] = re.findall(r'make dist .*?IMAGE="(.+?)"', str(build["steps"]))

    assert f'--tag "{image}:$version"' in str(publish["steps"])
    assert build["env"].items() <= publish["env"].items()
    assert build["environment"] == publish["environment"]


def test_the_manual_verifies_what_the_workflow_signs():
    steps = yaml.safe_load((tree.ROOT / WORKFLOW).read_text())["jobs"]["sign"]["steps"]
    manual = (tree.ROOT / "docs/adopt/install.md").read_text()

    signed = re.findall(r'cosign sign --yes "\$REPOSITORY/(\S+)@', str(steps))

    assert f"for artifact in {' '.join(signed)}; do" in manual
    assert f"/{WORKFLOW}@refs/tags/v{__version__}\n" in manual


@pytest.mark.parametrize("path", [WORKFLOW, "docs/disruption/webhook.md", "Containerfile"])
def test_the_image_is_built_for_both_architectures(path):
    [command] = re.findall(r"docker (?:buildx )?build .*", (tree.ROOT / path).read_text())

    assert "--platform linux/amd64,linux/arm64 " in command


def test_the_manual_builds_the_image_that_the_chart_runs():
    page = (tree.ROOT / "docs/disruption/webhook.md").read_text()

    assert f" -t REGISTRY/unmoor:{__version__} " in page


@pytest.mark.e2e
def test_build_leaves_only_the_three_files_of_this_version(tmp_path):
    (tmp_path / "unmoor-0.0.1.tgz").touch()
    name = f"unmoor-{__version__}"

    dist.build(find_tool("helm"), tmp_path, IMAGE)

    wheel, sdist, chart = sorted(tmp_path.iterdir())
    assert (wheel.name, sdist.name) == (f"{name}-py3-none-any.whl", f"{name}.tar.gz")
    assert chart.name == f"{name}.tgz"
    rendered = run_tool("helm", "template", "unmoor", chart, "--namespace=karpenter")
    assert f'image: "{IMAGE}:{__version__}"' in rendered.stdout, rendered.stderr
    with zipfile.ZipFile(wheel) as archive:
        assert "unmoor/examples/sample-cluster.json.gz" in archive.namelist()
    with tarfile.open(sdist) as archive:
        paths = archive.getnames()
    assert {f"{name}/hack/setup/venv.sh", f"{name}/charts/unmoor/Chart.yaml"} <= set(paths)
    assert [path for path in paths if "/.venv/" in path or "__pycache__" in path] == []
