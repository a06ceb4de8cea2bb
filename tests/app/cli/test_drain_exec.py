"""``unmoor drain --exec`` as a subprocess, with a real shell, against a loopback API server."""

import asyncio
import json
import shlex
import signal

import pytest

from tests.support.app import loopback_cluster
from tests.support.app.drain import drain, start, wait_for_exit
from tests.support.real_time import wait_until
from unmoor.model import names
from unmoor.model.kinds import NODES
from unmoor.sim import fixtures

pytestmark = pytest.mark.slow


@pytest.fixture
async def cluster(tmp_path):
    async with loopback_cluster.serve_cluster(tmp_path, "v1") as served:
        for name in "ab":
            served.server.create(*fixtures.hollow_node(name))
        yield served


def get_state(cluster, name):
    """Return whether the node is cordoned, and its phase."""
    node = cluster.server.get(NODES.ref(name))
    record = json.loads((node["metadata"].get("annotations") or {}).get(names.MAINTENANCE, "{}"))
    return bool(node["spec"].get("unschedulable")), record.get("phase")


async def test_the_command_gets_each_node_and_leaves_the_json_valid(cluster):
    addresses = [{"type": "InternalIP", "address": "10.0.0.7"}]
    cluster.server.patch(NODES.ref("a"), {"status": {"addresses": addresses}}, subresource="status")
    command = '--exec=echo "$NODE_NAME at $NODE_ADDRESS"'

    code, lines, err = await drain(cluster, "-l", names.HOSTNAME, command, "--no-reboot", "-ojson")

    *events, summary = map(json.loads, lines)
    assert (code, err.splitlines()) == (0, ["2 nodes selected: a, b", "a at 10.0.0.7", "b at b"])
    assert ["remaining_s" in event for event in events if event["state"] == "started"] == [
        False,
        True,
    ]
    assert (summary["done"], summary["unfinished"], summary["not_begun"]) == (["a", "b"], {}, [])
    assert [get_state(cluster, name) for name in "ab"] == [(False, None)] * 2


async def test_a_failure_says_how_to_go_on_and_uninstall_removes_its_mark(cluster):
    code, _, err = await drain(cluster, "a", "b", "--exec=exit 3 # s3cret", "--no-reboot")

    assert code == 1
    assert err.splitlines() == [
        "unmoor: the command exited with 3 on node/a",
        (
            "  repeat the run to run the command again, or add --assume-done if you have done its "
            "work by hand"
        ),
        "  unfinished: a",
        "  cordoned: a",
        "  not started: b",
    ]
    assert "s3cret" not in json.dumps(cluster.server.get(NODES.ref("a")))
    assert get_state(cluster, "a") == (True, "Failed")
    code, lines, _ = await drain(cluster, "b", "--exec=true", "--no-reboot", "--dry-run")
    assert (code, lines[1].startswith("  refused: node/a is unfinished")) == (1, True)
    uninstall = await asyncio.create_subprocess_exec(
        *(loopback_cluster.UNMOOR, "uninstall", "--yes", f"--kubeconfig={cluster.kubeconfig}"),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    _, lines, _ = await wait_for_exit(uninstall)
    assert "may be partly patched: check it, and run `kubectl uncordon a`" in "\n".join(lines)
    assert get_state(cluster, "a") == (True, None)


async def test_an_interrupted_command_runs_again_only_on_request(cluster, tmp_path):
    started = tmp_path / "started"
    path = shlex.quote(str(started))
    arguments = ("a", f"--exec=test -e {path} || {{ touch {path}; sleep 600; }}", "--no-reboot")
    process = await start(cluster, *arguments)
    await wait_until("the command runs", started.exists)

    process.send_signal(signal.SIGINT)

    code, _, err = await wait_for_exit(process)
    assert (code, err.splitlines()[0]) == (1, "unmoor: interrupted: repeat the run to resume")
    code, _, err = await drain(cluster, *arguments)
    assert (code, "--rerun" in err, get_state(cluster, "a")) == (1, True, (True, "Running"))
    code, lines, _ = await drain(cluster, *arguments, "--rerun")
    assert (code, lines[-1], get_state(cluster, "a")) == (0, "done: a", (False, None))


async def test_a_dry_run_checks_the_room_of_each_node_alone(cluster, tmp_path):
    await cluster.create_deployment("web", 2)
    await wait_until("the pods run", lambda: all(map(cluster.running_pods, "ab")))
    command = f"--exec=touch {shlex.quote(str(tmp_path / 'ran'))}"

    code, lines, _ = await drain(cluster, "a", "b", command, "--wait-for-reboot", "--dry-run")

    assert code == 0
    assert lines.count("  would run the command, wait for its reboot, and uncordon it") == 2
    assert lines[-2].startswith("Draining the 2 nodes one by one takes about ")
    assert lines[-1] == "The forecast omits the command, and the waits that follow it."
    assert not (tmp_path / "ran").exists()
    assert get_state(cluster, "a") == (False, None)


@pytest.mark.parametrize("denied", [("get", "Lease"), ("patch", "Node"), ("list", "DaemonSet")])
async def test_a_missing_permission_is_named_before_any_change(cluster, denied):
    cluster.forbidden.add(denied)

    code, _, err = await drain(cluster, "a", "--exec=true", "--no-reboot", "--ignore-floors")

    assert (code, get_state(cluster, "a")) == (1, (False, None))
    assert f"you may not {denied[0]} {denied[1].lower()}s" in err
