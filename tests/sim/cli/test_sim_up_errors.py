"""Errors of ``unmoor sim up`` name the problem, the value and the remedy."""

import json
import socket
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from tests.support.builders import node_manifest, pod_manifest
from unmoor.app.bundled import find_example
from unmoor.app.cli import main
from unmoor.sim import fault_catalog


def call(*args: str, stdin: str = "") -> tuple[int, str]:
    result = CliRunner().invoke(main, ["sim", "up", "--port=0", *args], input=stdin)
    assert result.exception is None or isinstance(result.exception, SystemExit)
    return result.exit_code, result.output


@pytest.mark.parametrize(
    ("args", "code", "expected"),
    [
        (["--faults=api,nodedies"], 2, "unknown fault 'nodedies': did you mean node-dies? See"),
        (["--faults=x"], 2, "unknown fault 'x': see `unmoor sim up --faults help`"),
        (["--faults=node,unmoor", "--no-controller"], 2, "unmoor-restart targets the controller"),
        (["--mode=beside", "--faults=api"], 2, "the controller, which --mode beside disables"),
        (["--mode=beside", "--api=v1alpha5"], 2, "needs Karpenter's v1 API: omit --api v1alpha5"),
        (
            ["--mode=beside", f"--load={find_example('v1alpha5')}"],
            2,
            "--mode beside does not serve provisioner/",
        ),
        (["--speed=0"], 2, "--speed"),
        (["--speed=nan"], 2, "--speed"),
        (["--port=70000"], 2, "--port"),
        (["--empty", "--load=x"], 2, "--empty and --load are mutually exclusive"),
        (["--load=nowhere"], 1, "nowhere does not exist"),
        (
            ["--kubeconfig=/dev/null"],
            1,
            "/dev/null is not a regular file: use another --kubeconfig path",
        ),
        (["--kubeconfig=/nowhere/a"], 1, "cannot write /nowhere/a: No such file"),
        (
            ["--faults="],
            2,
            "'' contains no fault name: see `unmoor sim up --faults help`, or omit the option",
        ),
        (["--faults= ,"], 2, "' ,' contains no fault name"),
        (["--load=-"], 1, "standard input contains no objects: pipe"),
        # Loopback addresses that fail without a DNS query: at resolution, and at bind.
        (["--host=::1%missing"], 1, "--host: cannot listen on ::1%missing:0: "),
        (["--host=::ffff:127.0.0.1"], 1, "--host: cannot listen on ::ffff:127.0.0.1:0: Invalid"),
    ],
)
def test_invalid_options_are_rejected(
    args: list[str], code: int, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)

    result = call(*args)

    assert result[0] == code
    assert expected in result[1]
    assert list(tmp_path.iterdir()) == []


def test_port_in_use_is_reported(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        result = CliRunner().invoke(
            main, ["sim", "up", f"--port={port}", f"--kubeconfig={tmp_path / 'k'}"]
        )

    assert result.exit_code == 1
    assert f"--port: cannot listen on 127.0.0.1:{port}: Address already in use" in (result.output)


def test_unrelated_kubeconfig_is_not_overwritten(tmp_path: Path) -> None:
    path = tmp_path / "config"
    path.write_text("apiVersion: v1\nkind: Config\n")

    code, output = call(f"--kubeconfig={path}")

    assert code == 1
    assert f"{path} exists and was not written by `unmoor sim up`" in output
    assert path.read_text() == "apiVersion: v1\nkind: Config\n"


def test_faults_are_listed() -> None:
    code, output = call("--faults=help")

    assert code == 0
    assert all(f"  {name} " in output for name in fault_catalog.FAULT_DESCRIPTIONS)


def web_pod(**metadata: Any) -> dict[str, Any]:
    return pod_manifest("web-1", {"namespace": "default", "uid": "u-1", **metadata}, on="a")


def test_dump_without_owners_is_rejected(tmp_path: Path) -> None:
    """The garbage collector would delete its pods immediately."""
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u-0"}
    dump = {"kind": "List", "apiVersion": "v1", "items": [web_pod(ownerReferences=[owner])]}

    code, output = call("--load=-", f"--kubeconfig={tmp_path / 'k'}", stdin=json.dumps(dump))

    assert code == 1
    assert (
        "pod/default/web-1 is owned by replicaset/web, which is not in the input: include" in output
    )
    assert "kubectl get replicasets,deployments -A -o json" in output


def test_all_missing_owners_are_reported_together(tmp_path: Path) -> None:
    """The suggested kinds include the owners' usual owners."""
    web = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u-0"}
    node_claim = {
        "apiVersion": "karpenter.sh/v1alpha5",
        "kind": "Machine",
        "name": "m",
        "uid": "u-9",
    }
    node = node_manifest("a", {"uid": "u-2", "ownerReferences": [node_claim]})
    items = [web_pod(ownerReferences=[web]), node]
    dump = {"kind": "List", "apiVersion": "v1", "items": items}

    code, output = call("--load=-", f"--kubeconfig={tmp_path / 'k'}", stdin=json.dumps(dump))

    assert code == 1
    assert "pod/default/web-1 is owned by replicaset/web" in output
    assert "node/a is owned by machine/m, which are not in the input" in output
    assert "kubectl get replicasets,deployments,machines,provisioners -A -o json" in output


def test_document_without_kind_is_reported(tmp_path: Path) -> None:
    code, output = call("--load=-", f"--kubeconfig={tmp_path / 'k'}", stdin="{}")

    assert code == 1
    assert "standard input, document 1 is not a Kubernetes object: add a kind" in output


@pytest.mark.parametrize(
    ("overrides", "expected"),
    [
        (
            {"spec": {"containers": "none"}},
            "pod.json, document 1: pod/default/web-1 cannot be loaded: Pod in",
        ),
        ({"metadata": {"name": "web-1", "uid": "u", "labels": 3}}, "metadata.labels is 3"),
        ({"metadata": {"uid": "u"}}, "Pod has no metadata.name"),
        ({"apiVersion": "v2"}, "apiVersion 'v2' for Pod: expected v1"),
        ({"apiVersion": "karpenter.sh/v1", "kind": "Nodeclaim"}, "did you mean NodeClaim?"),
        ({"kind": "\uff30\uff4f\uff44"}, "did you mean Pod?"),
    ],
    ids=["types", "metadata", "no name", "version", "kind of v1", "full-width kind"],
)
def test_invalid_object_is_reported(
    tmp_path: Path, overrides: dict[str, Any], expected: str
) -> None:
    file = tmp_path / "pod.json"
    file.write_text(json.dumps({**web_pod(), **overrides}))

    code, output = call(f"--load={file}", f"--kubeconfig={tmp_path / 'k'}")

    assert code == 1
    assert expected in output
