"""The command of ``unmoor drain --exec``: its environment, its exit code and its end."""

import asyncio
from pathlib import Path

import pytest

from tests.support.real_time import wait_until
from unmoor.app.drain import node_command


def node(name, **addresses):
    listed = [{"type": kind, "address": address} for kind, address in addresses.items()]
    return {"metadata": {"name": name}, "status": {"addresses": listed}}


@pytest.mark.parametrize(
    ("subject", "address"),
    [
        (node("a", Hostname="a.lan", ExternalIP="203.0.113.7", InternalIP="10.0.0.7"), "10.0.0.7"),
        (node("a", InternalIP="fd00::7"), "fd00::7"),
        ({"metadata": {"name": "a"}}, "a"),
        (node("a", InternalIP="-oProxyCommand=id", Hostname="a.lan"), "a.lan"),
        (node("a", InternalIP="10.0.0.7 reboot"), "a"),
        (node("a", InternalIP="10.0.0.7\n", ExternalIP="fe80::1%$(id)", Hostname="\0"), "a"),
        (node("-a"), ""),
    ],
)
def test_the_address_is_a_host_name_or_an_ip_address(subject, address):
    assert node_command.build_environment(subject)["NODE_ADDRESS"] == address


async def test_a_name_reaches_the_shell_only_as_text(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    name = "a'; touch one; echo \"$(touch two)`touch three`"
    variables = node_command.build_environment(node(name))

    code = await node_command.run('printf %s "$NODE_NAME" > name; : $NODE_NAME; exit 3', variables)

    assert code == 3
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"name": name}


async def test_a_cancellation_ends_the_children_of_the_shell(tmp_path):
    file = tmp_path / "pid"
    command = 'sleep 600 & echo $! > "$FILE"; wait'
    task = asyncio.create_task(node_command.run(command, {"FILE": str(file)}))
    await wait_until("the child runs", lambda: file.exists() and file.read_text())
    status = Path(f"/proc/{int(file.read_text())}/status")

    def has_ended():
        try:
            return "zombie" in status.read_text()
        except OSError:
            return True

    assert not has_ended()
    task.cancel()

    await wait_until("the child has ended", has_ended)
    await asyncio.wait({task})
    assert task.cancelled()
