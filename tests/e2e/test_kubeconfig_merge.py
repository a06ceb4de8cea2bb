"""Multiple kubeconfig files are merged as kubectl merges them."""

import json
import subprocess
from pathlib import Path

import pytest

from tests.support import controlplane
from unmoor.kube.auth.types import Secret, TokenAuth
from unmoor.kube.config import loader as config_loader

pytestmark = pytest.mark.e2e


@pytest.mark.parametrize("context", ["", "one", "two"])
def test_several_files_are_merged_as_kubectl_merges_them(tmp_path: Path, context: str) -> None:
    paths = []
    for name in ("one", "two"):
        content = {
            "clusters": [{"name": "c", "cluster": {"server": f"https://{name}:6443"}}],
            "users": [{"name": f"u-{name}", "user": {"token": name}}],
            "contexts": [{"name": name, "context": {"cluster": "c", "user": f"u-{name}"}}],
            "current-context": name,
        }
        paths.append(tmp_path / name / "config")
        paths[-1].parent.mkdir()
        paths[-1].write_text(json.dumps(content))
    environ = {"KUBECONFIG": ":".join(map(str, [tmp_path / "missing", *paths]))}
    kubectl = [
        str(controlplane.binaries_or_skip() / "kubectl"),
        "config",
        "view",
        "--raw",
        "--minify",
        "-o=json",
    ]
    command = [*kubectl, f"--context={context}"]
    result = subprocess.run(command, env=environ, check=True, capture_output=True)
    expected = json.loads(result.stdout)

    loaded = config_loader.load(context=context, environ=environ)

    assert loaded.server == expected["clusters"][0]["cluster"]["server"]
    assert loaded.auth == TokenAuth(Secret(expected["users"][0]["user"]["token"]))
