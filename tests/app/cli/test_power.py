"""``unmoor power``, and the flags of Redfish and of rescue mode."""

import asyncio
import json

import pytest
from click.testing import CliRunner

from tests.support.app.loopback_cluster import UNMOOR, serve_cluster
from tests.support.app.redfish import add_node, build_reply, serve_redfish
from unmoor.app.cli import main


@pytest.mark.parametrize(
    ("call", "problem"),
    [
        ("power", "name the plug-in"),
        ("power --fencing redfish", "add --redfish-config"),
        ("power --redfish-config /dev/null", "needs --fencing redfish"),
        ("rescue a --fencing redfish --redfish-config /dev/null", "expected one YAML document"),
        ("run --mode rescue --cluster-name a", "needs --fencing"),
        ("run --mode rescue --fencing exec:true", "needs --cluster-name"),
        ("run --mode rescue --fencing exec:true --cluster-name a --ui-port 0", "for --ui-port"),
    ],
)
def test_wrong_flags_are_named(call, problem, tmp_path):
    result = CliRunner().invoke(main, [*call.split(), f"--kubeconfig={tmp_path}/missing"])

    assert result.exit_code == 2
    assert problem in result.output


@pytest.mark.slow
async def test_unknown_state_and_ready_node_that_is_off_are_failures(tmp_path):
    async with serve_cluster(tmp_path) as cluster, serve_redfish(tmp_path) as bmc:
        for node, ready in {"a": "True", "b": "True", "c": "Unknown", "d": "True"}.items():
            await add_node(cluster, node, ready)
        bmc.write_config(a={}, b={}, c={})
        bmc.replies["a"] = lambda node: build_reply(node, "On")
        process = await asyncio.create_subprocess_exec(
            *(UNMOOR, "power", "--fencing=redfish", f"--redfish-config={bmc.config}", "-ojson"),
            f"--kubeconfig={cluster.kubeconfig}",
            stdout=asyncio.subprocess.PIPE,
        )
        out, _ = await process.communicate()

    rows = [(row["power"], bool(row["problem"])) for row in json.loads(out)["nodes"]]
    assert rows == [("on", False), ("off", True), ("off", False), ("unknown", True)]
    assert process.returncode == 1
