"""The agent process and its D-Bus client against a real systemd-logind."""

import json
import socket
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from tests.support.contract.logind_cases import CASES, Host
from tests.support.controlplane import ControlPlane
from tests.support.host.agent import UNMOOR, AgentHost, agent_host, embedded_agent_host
from tests.support.host.logind import LOGIN, real_logind, until
from tests.support.tools import require
from unmoor.app.connect import connect
from unmoor.host.drop_ins import DropIns
from unmoor.host.files import write_atomically
from unmoor.model import names
from unmoor.model.kinds import EVENTS, PODS
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api
from unmoor.runtime.shutdown.api_node import ApiNode

DEPLOY = Path(__file__).parents[2] / "deploy"
STATE = "var/lib/unmoor/graceful_node_shutdown_state"


async def populate(machine: AgentHost) -> None:
    volumes = [{"name": "data", "emptyDir": {}}]
    await machine.add_pod("web", terminationGracePeriodSeconds=600, volumes=volumes)
    await machine.add_pod("dns", priorityClassName=names.SYSTEM_NODE_CRITICAL)


@pytest.fixture
async def machine() -> AsyncIterator[AgentHost]:
    async with embedded_agent_host() as embedded:
        await populate(embedded)
        yield embedded


async def assert_phases_delay_reboot(machine: AgentHost) -> None:
    for name in ("web", "dns"):
        await until(machine.terminating)
        assert not await machine.harness.is_shutting_down()
        await machine.finish(name)
    await until(machine.harness.is_shutting_down)


@pytest.mark.parametrize("case", CASES)
async def test_real_logind_satisfies_contract(case: Callable[[Host], Awaitable[None]]) -> None:
    async with real_logind() as harness:
        await case(harness)


@pytest.mark.parametrize(
    "value",
    [
        *("1min 30s", " 1.5 h ", "2m3", ".5", "250ms", "infinity", "0", "1\\\n# note\nmin"),
        *("", "-1", "3 apples", "1.2.3", "30 # note", "8\n[Other]\nInhibitDelayMaxSec=9"),
    ],
)
async def test_drop_in_parsing_matches_logind(value: str) -> None:
    async with real_logind() as harness:
        for path, text in (
            ("etc/systemd/logind.conf.d/a.conf", "77"),
            ("run/systemd/logind.conf.d/a.conf", "66"),
            ("run/systemd/logind.conf.d/b.conf", value),
        ):
            write_atomically(harness.root / path, f"[Login]\nInhibitDelayMaxSec={text}\n".encode())
        await harness.restart_logind()

        assert DropIns(harness.root).assignments()[-1].limit_s == await harness.limit_s()


async def test_reboot_is_delayed_after_sigterm_and_next_boot_cleans_up(
    machine: AgentHost,
) -> None:
    harness = machine.harness
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as systemd:
        systemd.bind(f"{harness.root}/notify")
        agent = await machine.start()
        assert (await harness.locks(), await harness.limit_s()) == (
            [("shutdown", "unmoor", "delay")],
            300,
        )
        await harness.request_reboot()
        await until(machine.is_marked)
        agent.terminate()
        await machine.wait_logged("finishing the shutdown")
        await assert_phases_delay_reboot(machine)
        assert await agent.wait() == 0
        assert [systemd.recv(999).decode() for _ in range(5)] == [
            *("READY=1", "STATUS=lock held", "STATUS=terminating pods"),
            *("STOPPING=1", "EXTEND_TIMEOUT_USEC=315000000"),
        ]
    await harness.restart_bus()
    await machine.start()
    await until(machine.is_unmarked)
    start_s, end_s = await machine.gauges()
    assert 0 < start_s <= end_s


@pytest.mark.parametrize("when", ["inside a phase", "between phases"])
async def test_short_limit_expires_and_cancel_spares_remaining_pods(
    machine: AgentHost, when: str
) -> None:
    harness = machine.harness
    await machine.start()
    await harness.set_limit(0.1)
    await harness.request_reboot()
    await until(harness.is_shutting_down)
    assert (await until(machine.terminating), await harness.count_locks()) == (["web"], 1)
    await until(machine.is_marked)
    if when == "between phases":  # its containers have stopped, its volume is still mounted
        stopped = {"status": {"phase": "Failed"}}
        await machine.api.patch(PODS.ref("web", "default"), stopped, subresource="status")
        await machine.gauges()
    await harness.cancel()
    await until(machine.is_unmarked)
    await machine.finish("web")
    await machine.wait_logged("lock held", 2)
    assert all(await machine.gauges())
    assert await machine.terminating() == []
    await harness.request_reboot()
    await machine.finish("dns")


async def test_cancel_after_sigterm_restores_node(machine: AgentHost) -> None:
    agent = await machine.start()
    await machine.harness.set_limit(0.1)
    await machine.harness.request_reboot()
    await until(machine.is_marked)
    agent.terminate()
    await machine.wait_logged("finishing the shutdown")
    await machine.harness.cancel()

    assert (await agent.wait(), await machine.is_unmarked()) == (0, True)


async def test_dbus_restart_during_shutdown_keeps_phases_and_lock(
    machine: AgentHost,
) -> None:
    harness = machine.harness
    await machine.start()
    await harness.request_reboot()
    await until(machine.terminating)
    await harness.restart_bus_alone()
    await machine.wait_logged("failed to monitor shutdown")  # the agent has reconnected

    for name in ("web", "dns"):
        await until(machine.terminating)
        assert len(harness.lock_files()) == 1
        await machine.finish(name)
    await until(lambda: not harness.lock_files())
    assert await machine.is_marked()
    assert all(await machine.gauges())


@pytest.mark.parametrize("restart", ["restart_bus", "restart_logind"])
async def test_next_reboot_is_delayed_after_restart_during_shutdown(
    machine: AgentHost, restart: str
) -> None:
    await machine.start()
    await machine.harness.request_reboot()
    await until(machine.is_marked)
    await getattr(machine.harness, restart)()
    assert await machine.harness.count_locks() >= 1
    await until(machine.is_unmarked)  # the restarted logind has no shutdown in progress
    await machine.wait_logged("lock held", 2)
    await machine.harness.request_reboot()
    await until(machine.is_marked)
    await assert_phases_delay_reboot(machine)


async def test_agent_killed_during_shutdown_resumes(machine: AgentHost) -> None:
    agent = await machine.start()
    await machine.harness.request_reboot()
    await until(machine.is_marked)
    await until((machine.harness.root / STATE).exists)
    start_s, _ = await machine.gauges()
    agent.kill()
    await until(machine.harness.is_shutting_down)
    await machine.start()

    assert await machine.gauges() == [start_s, 0]
    await machine.finish("web")
    await machine.finish("dns")
    await machine.wait_logged("phases finished")
    assert await machine.is_marked()


async def test_conflicting_drop_in_is_reported_until_removed(machine: AgentHost) -> None:
    await machine.harness.set_limit(30)
    conflict = "zz-test.conf sets InhibitDelayMaxSec to 30s"
    code, text = await machine.run("--check-config", "--own-pod=default/dns")
    assert code == 1
    for expected in (
        "The phases need 300s; logind's InhibitDelayMaxSec is 30s.",
        "zz-test.conf: 30s (wins)",
        "pod/default/web has a grace period of 600s but gets 200s",
        "pod/default/web may be cut off",
        "pod/default/dns is not stopped",
    ):
        assert expected in text
    await machine.start(readyz=conflict)
    assert conflict in (await until(machine.settings)).error
    assert await machine.harness.locks() == []
    (machine.harness.drop_ins / "zz-test.conf").unlink()
    await until(machine.harness.locks)


async def test_kubelet_shutdown_manager_is_detected(machine: AgentHost) -> None:
    await machine.start()
    await machine.harness.call(LOGIN, "Inhibit", "ssss", "shutdown", "kubelet", "", "delay")

    assert await machine.run() == (1, "")
    assert "unmoor: the kubelet holds an inhibitor lock" in machine.log.read_text()
    await machine.harness.request_reboot()
    await machine.wait_logged("two shutdown managers are active")


async def test_agent_yielding_to_kubelet_restores_node(machine: AgentHost) -> None:
    await ApiNode(machine.api, SystemClock(), "a", log=print).announce()
    await machine.harness.call(LOGIN, "Inhibit", "ssss", "shutdown", "kubelet", "", "delay")

    assert (await machine.run(), await machine.is_unmarked()) == ((1, ""), True)


async def test_without_periods_no_lock_is_taken(machine: AgentHost) -> None:
    await machine.start("--shutdown-grace-period=0", "--shutdown-grace-period-critical-pods=0")

    assert not (await until(machine.settings)).config.is_active
    assert (await machine.harness.locks(), machine.harness.drop_ins.exists()) == ([], False)


async def test_a_corrupt_state_file_is_logged_and_sets_no_gauge(machine: AgentHost) -> None:
    """Covers STO-3."""
    write_atomically(machine.harness.root / STATE, b'{"startTime":"2026-01-05T08:00:00Z","end')
    await machine.start()

    assert STATE in machine.log.read_text()
    assert (await machine.gauges(), await machine.harness.count_locks()) == ([0, 0], 1)


async def test_uninstall_warns_if_the_node_does_not_exist(machine: AgentHost) -> None:
    code, output = await machine.run("--uninstall", "--node-name=other")

    assert (code, "node/other" in output) == (0, False)
    assert "node/other not found" in machine.log.read_text()


async def test_bundled_rbac_suffices_and_is_limited_to_own_node(tmp_path: Path) -> None:
    def is_denied(command: str) -> bool:
        impersonation = ("--as=unmoor:agent:a", "--as-group=unmoor:agents")
        result = plane.kubectl(*command.split(), "--dry-run=server", *impersonation, check=False)
        return "an agent may" in result.stdout + result.stderr

    with ControlPlane(directory=tmp_path, components=()) as plane:
        plane.kubectl("apply", f"--filename={DEPLOY}/agent/rbac.yaml")
        config = json.loads(plane.kubeconfig.read_text())
        for entry in config["users"]:
            entry["user"] |= {"as": "unmoor:agent:a", "as-groups": ["unmoor:agents"]}
        async with (
            connect(str(plane.kubeconfig), "", SystemClock()) as api,
            agent_host(api, config) as node_claim,
        ):
            await populate(node_claim)
            await node_claim.add_node("b")
            await node_claim.add_pod("other", nodeName="b")
            await until(lambda: is_denied("cordon b"))
            assert is_denied("delete pod other")
            assert is_denied("label node a team=x")
            code, output = await node_claim.run("--check-config", "--node-name=b")
            assert (code, "deploy/agent/rbac.yaml" in output) == (1, True)
            assert (await node_claim.run("--check-config"))[0] == 0
            assert await node_claim.is_unmarked()
            agent = await node_claim.start()
            assert (await until(node_claim.settings)).limit_s == 300
            await node_claim.harness.request_reboot()
            await until(node_claim.terminating)
            web = plane.get("pod", "web")
            assert 150 < web["metadata"]["deletionGracePeriodSeconds"] <= 200
            assert web["status"]["reason"] == "Terminated"
            assert "DisruptionTarget" in [item["type"] for item in web["status"]["conditions"]]
            await assert_phases_delay_reboot(node_claim)
            assert await node_claim.is_marked()
            assert "Shutdown" in [item.reason for item in (await api.list(EVENTS)).items]
            agent.terminate()
            assert [await agent.wait(), (await node_claim.run("--uninstall"))[0]] == [0, 0]
            assert await node_claim.is_unmarked()
            assert (await node_claim.node()).metadata.annotations == {}
            assert (
                list(node_claim.harness.drop_ins.iterdir()),
                len(node_claim.harness.reloads),
            ) == ([], 2)
            assert "Forbidden" not in node_claim.log.read_text()
            await assert_user_cordon_is_kept(plane, api)


async def assert_user_cordon_is_kept(plane: ControlPlane, api: Api) -> None:
    node = ApiNode(api, SystemClock(), "b", log=print)
    await node.announce()
    plane.kubectl("uncordon", "b")
    plane.kubectl("cordon", "b")
    await node.withdraw()

    stored = plane.get("node", "b")
    assert stored["spec"].get("unschedulable")
    assert "annotations" not in stored["metadata"]


def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    unit = tmp_path / "unmoor-agent.service"
    text = (DEPLOY / unit.name).read_text()
    unit.write_text(text.replace("/usr/local/bin/unmoor", str(UNMOOR)))
    analyze = require("systemd-analyze", "install the package systemd")
    result = subprocess.run([analyze, "verify", unit], capture_output=True, text=True, check=False)

    assert result.returncode == 0
    assert unit.name not in result.stderr
    after = text.partition("\nAfter=")[2].splitlines()[0].split()
    assert {"network-online.target", "kubelet.service", "dbus.service"} <= set(after)
