"""The commands that only read never write, and ``apply`` writes what it says.

As processes, behind a recording proxy, on the real control plane and on the embedded cluster.
"""

from __future__ import annotations

import asyncio
import json
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
import yaml

from tests.app.loopback import UNMOOR
from tests.controlplane import eventually
from tests.e2e.recording import Recorder, Written
from tests.e2e.test_observed import CLUSTERS, RUN, Cluster, an_evening, of, ready_pods, settings
from tests.e2e.test_processes import DEPLOY, process, provisioner

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(300)]

READERS = (
    "plan",
    "explain provisioner/dear",
    "check",
    "history",
    "dump",
    "sim replay --hours=0.005",
)
MANUAL = {
    "aws.clusterName": "shop",
    "unmoor.applyOnly": "true",
    "cadence.cordonQuiet": "1s",
    "cadence.consolidationValidation": "1s",
}


class Ran(NamedTuple):
    code: int | None
    out: str
    err: str
    written: list[Written]


def recorded(kubeconfig: Path, command: str, interrupt_at: str = "") -> Ran:
    async def run() -> Ran:
        proxy = Recorder(kubeconfig)
        async with proxy:
            through = proxy.kubeconfig(kubeconfig.with_suffix(".proxy"))
            pipe = asyncio.subprocess.PIPE
            child = await asyncio.create_subprocess_exec(
                UNMOOR,
                *command.split(),
                "-ojson",
                f"--kubeconfig={through}",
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
        return Ran(child.returncode, out.decode(), err.decode(), proxy.written)

    return asyncio.run(run())


@pytest.fixture(scope="module", params=CLUSTERS)
def cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    """One empty node and one that is far too large; unmoor is down."""
    with CLUSTERS[request.param](tmp_path_factory.mktemp("cluster")) as made:
        an_evening(made)
        made.kubectl("delete", "lease/unmoor", "--namespace=karpenter")
        pools = (
            of(name, provisioner(consolidation={"enabled": True})) for name in ("idle", "dear")
        )
        made.apply(settings(**MANUAL), *pools)
        yield made


def reader(cluster: Cluster, name: str, *without: str) -> Path:
    """The kubeconfig of an account that has only the shipped reader role, less some resources."""
    role = yaml.safe_load((DEPLOY / "rbac-reader.yaml").read_text())
    role["metadata"]["name"] = name
    role["rules"] = [one for one in role["rules"] if set(without).isdisjoint(one["resources"])]
    cluster.apply(role)
    cluster.kubectl("create", "serviceaccount", name)
    binding = (f"--clusterrole={name}", f"--serviceaccount=default:{name}")
    cluster.kubectl("create", "clusterrolebinding", name, *binding)
    config = json.loads(cluster.token.read_text())
    config["users"][0]["user"] = {"token": cluster.kubectl("create", "token", name).strip()}
    file = cluster.directory / f"{name}.kubeconfig"
    file.write_text(json.dumps(config))
    return file


@pytest.mark.parametrize("command", READERS)
def test_a_reader_sends_no_write(cluster: Cluster, command: str) -> None:
    """The embedded cluster would allow any write; the real one knows only the reader role."""
    is_real = cluster.token != cluster.kubeconfig
    user = reader(cluster, f"reader-{READERS.index(command)}") if is_real else cluster.kubeconfig
    ran = recorded(user, command)
    assert (ran.code, ran.written) == (0, []), ran.err
    assert "forbidden" not in ran.out + ran.err


@pytest.mark.parametrize("cluster", ["real"], indirect=True)
def test_a_narrower_role_is_reported(cluster: Cluster) -> None:
    user = reader(cluster, "narrow", "poddisruptionbudgets")
    for command in READERS:
        ran = recorded(user, command)
        assert not ran.written
        for word in ("PodDisruptionBudget", "forbidden"):
            assert word in ran.out + ran.err, command
        if command == "plan":
            assert json.loads(ran.out)["isSafe"] is False


def states(ran: Ran) -> list[str]:
    return [one["state"] for one in json.loads(ran.out)["commands"]]


def test_a_plan_is_applied_without_unmoor_and_then_with_it(cluster: Cluster) -> None:
    file, user = cluster.directory / "plan.json", cluster.kubeconfig
    file.write_text(recorded(user, "plan").out)
    dry = recorded(user, f"apply {file} --dry-run")
    assert (dry.code, states(dry), dry.written) == (0, ["ready", "not-started"], [])

    stopped = recorded(user, f"apply {file} --yes", interrupt_at="is cordoned")
    assert (stopped.code, states(stopped)) == (1, ["interrupted", "not-started"])
    assert "SchedulingDisabled" not in cluster.kubectl("get", "nodes")

    alone = recorded(user, f"apply {file} --yes")
    assert (alone.code, states(alone)) == (1, ["done", "refused"])
    assert "KEEPS RUNNING" in alone.out

    with process(cluster.token, cluster.directory / "run.log", *RUN, "--metrics-port=0"):
        eventually("unmoor ends the machine", lambda: len(cluster.get("nodes")["items"]) == 1)
        ran = recorded(user, f"apply {file} --yes")
    assert (ran.code, states(ran)) == (0, ["already-done", "done"]), ran.out
    assert [(one.method, one.kind) for one in ran.written] == [("POST", "disruptions")]
    (node,) = cluster.get("nodes")["items"]
    (planned,) = json.loads(file.read_text())["commands"][1]["replacements"]
    assert planned["instanceTypes"][0] in node["metadata"]["labels"].values()
    assert ready_pods(cluster)
