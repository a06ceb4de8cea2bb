"""Read-only commands never write, and ``apply`` writes only what it reports.

They run as subprocesses behind a recording proxy, on a real and on the simulated cluster.
"""

import asyncio
import json
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
import yaml

from tests.support.app.loopback_cluster import UNMOOR
from tests.support.e2e.deployment import DEPLOY
from tests.support.e2e.observe_mode import (
    CLUSTERS,
    RUN,
    KubectlCluster,
    for_node_pool,
    ready_pods,
    set_up_idle_and_oversized_nodes,
    settings,
)
from tests.support.e2e.processes import provisioner, run_process
from tests.support.e2e.recording_proxy import RecordingProxy, WriteRequest
from tests.support.real_time import eventually

pytestmark = pytest.mark.e2e

READ_ONLY_COMMANDS = (
    "plan",
    "explain provisioner/dear",
    "check",
    "history",
    "status",
    "dump",
    "sim replay --hours=0.005",
)
APPLY_ONLY_SETTINGS = {
    "aws.clusterName": "shop",
    "unmoor.applyOnly": "true",
    "timing.cordonPropagationDelay": "1s",
    "timing.consolidationValidationDelay": "1s",
}


class RecordedRun(NamedTuple):
    code: int | None
    out: str
    err: str
    writes: list[WriteRequest]


def run_recorded(kubeconfig: Path, command: str, interrupt_at: str = "") -> RecordedRun:
    async def run() -> RecordedRun:
        proxy = RecordingProxy(kubeconfig)
        async with proxy:
            proxy_kubeconfig = proxy.kubeconfig(kubeconfig.with_suffix(".proxy"))
            pipe = asyncio.subprocess.PIPE
            child = await asyncio.create_subprocess_exec(
                UNMOOR,
                *command.split(),
                "-ojson",
                f"--kubeconfig={proxy_kubeconfig}",
                stdout=pipe,
                stderr=pipe,
            )
            if interrupt_at and child.stderr:
                await child.stderr.readuntil(interrupt_at.encode())
                child.send_signal(signal.SIGINT)
            out, err = await child.communicate()
        assert proxy.reads, err
        assert b"Traceback" not in err
        assert json.loads(out), err
        return RecordedRun(child.returncode, out.decode(), err.decode(), proxy.writes)

    return asyncio.run(run())


@pytest.fixture(
    scope="module", params=["real", pytest.param("embedded", marks=pytest.mark.soak_e2e)]
)
def cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[KubectlCluster]:
    """One empty and one oversized node, with unmoor stopped."""
    with CLUSTERS[request.param](tmp_path_factory.mktemp("cluster")) as started:
        set_up_idle_and_oversized_nodes(started)
        started.kubectl("delete", "lease/unmoor", "--namespace=karpenter")
        pools = (
            for_node_pool(name, provisioner(consolidation={"enabled": True}))
            for name in ("idle", "dear")
        )
        started.apply(settings(**APPLY_ONLY_SETTINGS), *pools)
        yield started


def reader_kubeconfig(cluster: KubectlCluster, name: str, *without: str) -> Path:
    """Return a kubeconfig with the bundled reader role, minus the ``without`` resources."""
    role = yaml.safe_load((DEPLOY / "rbac-reader.yaml").read_text())
    role["metadata"]["name"] = name
    role["rules"] = [rule for rule in role["rules"] if set(without).isdisjoint(rule["resources"])]
    cluster.apply(role)
    cluster.kubectl("create", "serviceaccount", name)
    binding = (f"--clusterrole={name}", f"--serviceaccount=default:{name}")
    cluster.kubectl("create", "clusterrolebinding", name, *binding)
    config = json.loads(cluster.token_kubeconfig.read_text())
    config["users"][0]["user"] = {"token": cluster.kubectl("create", "token", name).strip()}
    file = cluster.directory / f"{name}.kubeconfig"
    file.write_text(json.dumps(config))
    return file


@pytest.mark.parametrize("command", READ_ONLY_COMMANDS)
def test_read_only_command_sends_no_write(cluster: KubectlCluster, command: str) -> None:
    """The simulated cluster would allow any write; the real one enforces the reader role."""
    is_real = cluster.token_kubeconfig != cluster.kubeconfig
    user = (
        reader_kubeconfig(cluster, f"reader-{READ_ONLY_COMMANDS.index(command)}")
        if is_real
        else cluster.kubeconfig
    )
    result = run_recorded(user, command)
    assert (result.code, result.writes) == (0, []), result.err
    assert "forbidden" not in result.out + result.err


@pytest.mark.parametrize("cluster", ["real"], indirect=True)
def test_a_narrower_role_is_reported(cluster: KubectlCluster) -> None:
    user = reader_kubeconfig(cluster, "narrow", "poddisruptionbudgets")
    for command in READ_ONLY_COMMANDS:
        result = run_recorded(user, command)
        assert not result.writes
        for expected in ("PodDisruptionBudget", "forbidden"):
            assert expected in result.out + result.err, command
        if command == "plan":
            assert json.loads(result.out)["isSafe"] is False


def states(result: RecordedRun) -> list[str]:
    return [command["state"] for command in json.loads(result.out)["commands"]]


def test_plan_is_applied_directly_and_then_through_controller(cluster: KubectlCluster) -> None:
    file, user = cluster.directory / "plan.json", cluster.kubeconfig
    file.write_text(run_recorded(user, "plan").out)
    dry = run_recorded(user, f"apply {file} --dry-run")
    assert (dry.code, states(dry), dry.writes) == (0, ["ready", "not-started"], [])

    stopped = run_recorded(user, f"apply {file} --yes", interrupt_at="cordoned node")
    assert (stopped.code, states(stopped)) == (1, ["interrupted", "not-started"])
    assert "SchedulingDisabled" not in cluster.kubectl("get", "nodes")

    direct = run_recorded(user, f"apply {file} --yes")
    assert (direct.code, states(direct)) == (1, ["done", "refused"])
    assert "KEEPS RUNNING" in direct.out

    with run_process(
        cluster.token_kubeconfig, cluster.directory / "run.log", *RUN, "--metrics-port=0"
    ):
        eventually("termination of the machine", lambda: len(cluster.get("nodes")["items"]) == 1)
        result = run_recorded(user, f"apply {file} --yes")
    assert (result.code, states(result)) == (0, ["already-done", "done"]), result.out
    assert [(write.method, write.kind) for write in result.writes] == [("POST", "disruptions")]
    (node,) = cluster.get("nodes")["items"]
    (planned,) = json.loads(file.read_text())["commands"][1]["replacements"]
    assert planned["instanceTypes"][0] in node["metadata"]["labels"].values()
    assert ready_pods(cluster)
