"""Installs unmoor outside the checkout as the README and the manual say, and uses it there."""

import os
import shutil
import subprocess
import sys

import pytest

from hack.docs import tutorial
from tests.support import controlplane
from tests.support.docs import guides
from tests.tidy import tree
from unmoor import __version__

TIMEOUT_S = 1800
"""Only detects a hang. One case both installs unmoor and runs the demo."""
PAGES = {"uv": "README.md", "pip": "docs/adopt/install.md"}
"""The page whose command installs with each tool."""

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(TIMEOUT_S)]


@pytest.fixture(scope="module")
def sources(tmp_path_factory):
    """What a user may install from. The repository has the working tree, even if uncommitted."""
    clone, dist = tmp_path_factory.mktemp("clone"), tmp_path_factory.mktemp("dist")
    for file in tree.files():
        copy = clone / tree.relative(file)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy)
    git = ("git", "-c", "user.name=test", "-c", "user.email=test@example.com")
    for command in (
        (*git, "init"),
        (*git, "add", "."),
        (*git, "commit", "--no-gpg-sign", "--message=test"),
        (sys.executable, "-m", "hatchling", "build", "--target=wheel", f"--directory={dist}"),
    ):
        subprocess.run(command, cwd=clone, check=True, capture_output=True)
    [wheel] = dist.iterdir()
    return {"clone": clone, "wheel": wheel, "git": f"git+{clone.as_uri()}"}


@pytest.fixture(scope="module")
def path():
    """Has kubectl and uv, and lacks the checkout's own unmoor."""
    uv = subprocess.check_output([tree.ROOT / "hack/setup/uv.sh"], text=True).strip()
    others = (d for d in os.get_exec_path() if not shutil.which("unmoor", path=d))
    return os.pathsep.join((str(controlplane.binaries_or_skip()), *others, uv))


@pytest.mark.parametrize(
    ("tool", "source"),
    [("uv", "clone"), ("uv", "wheel"), ("uv", "git"), ("pip", "wheel"), ("pip", "git")],
)
def test_it_predicts_and_protects_a_drain(tool, source, sources, path, tmp_path, capsys):
    [install] = guides.find_blocks(PAGES[tool], guides.INSTALLS)
    [simulation] = guides.find_blocks("README.md", guides.DRAINS)
    serve, drain = simulation.commands.splitlines()
    # HOME stays as it is, because the configuration of the package index is there.
    commands = install.commands.replace("~/", f"{tmp_path}/").replace("$HOME", str(tmp_path))
    script = (
        f"cd {tmp_path}",
        commands.replace(" .\n", f" {sources[source]}\n"),
        *("which unmoor", "unmoor version", "unmoor impact --sample"),
        f"{serve} --port 0 > sim.log &",
        "while kill -0 $! && [ ! -s unmoor-sim.kubeconfig ]; do sleep 1; done",
        drain,
        "kill $! && wait $!",
        *(("unmoor plan --sample", "unmoor demo") if source == "clone" else ()),
    )
    environment = os.environ | {
        "PATH": f"{tmp_path}/bin{os.pathsep}{path}",
        "KUBECACHEDIR": str(tmp_path / "cache"),
        "UV_TOOL_DIR": str(tmp_path / "tools"),
        "UV_TOOL_BIN_DIR": str(tmp_path / "bin"),
        "UV_PYTHON_DOWNLOADS": "never",
        "PIP_COMPILE": "false",
    }

    tutorial.run_blocks([tutorial.Block("", "\n".join(script), ())], environment, TIMEOUT_S)

    printed, timeline = capsys.readouterr().out, (tmp_path / "sim.log").read_text()
    directory = {"uv": "bin", "pip": ".venvs/unmoor/bin"}[tool]
    assert f"    {tmp_path}/{directory}/unmoor\n" in printed
    assert f"    unmoor {__version__}" in printed
    assert "Drains take down" in printed
    assert "node/node-1 drained" in printed
    assert timeline.index("is ready on node-2") < timeline.index("evicted default/web-")
