"""Reboots, a network failure and a power cut of a virtual machine. `make e2e-vm` runs this.

The tests share the machine, because a boot is slow. The test without the agent must run first.
"""

import json
import os
import re
import shlex
import subprocess

import pytest

from hack.release.manifests import CHART
from tests.support.app.redfish import PASSWORD
from tests.support.builders import pod_manifest
from tests.support.controlplane import NodeMonitor
from tests.support.docs import guides
from tests.support.docs.guide_shell import run_in_bash
from tests.support.e2e import chart, karpenter
from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.processes import run_rescue_deployment
from tests.support.e2e.real_nodes import POD_IMAGE, TIMEOUT_S, is_in_service, real_cluster
from tests.support.e2e.virtual_machine import SHELL_PORT, VirtualMachine
from tests.tidy import tree
from unmoor.model import names
from unmoor.runtime.clock import monotonic_s

GUIDE = "docs/without-karpenter/agent.md"
MACHINE, SPARE = "worker-1", "worker-2"
PERIOD_S = 25
"""The period of each of the two phases."""
KUBELET_DELAY_S = 10
"""How late a kubelet on an emulated CPU may signal or kill a container."""
NEEDED_S = {"web": 5, "batch": 40, "dns": 5}
"""How long each pod runs after SIGTERM. Only dns is critical."""
AGENT_CONFIG = f"""
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
shutdownGracePeriod: {2 * PERIOD_S}s
shutdownGracePeriodCriticalPods: {PERIOD_S}s
"""


def read_guide():
    """Return the guide's commands that install the package, start the agent and uninstall it."""
    install, uninstall = (block.commands for block in guides.find_blocks(GUIDE, guides.ON_NODE))
    end = install.index("\n", install.rindex("pip install"))
    return install[:end], install[end:], uninstall


@pytest.fixture(scope="module")
def booted(tmp_path_factory):
    if "UNMOOR_NODES_VM" not in os.environ:
        pytest.skip("the virtual machine needs namespaces of its own: run `make e2e-vm` as root")
    directory = tmp_path_factory.mktemp("cluster")
    with real_cluster(directory, node_grace_s=NodeMonitor().grace_s) as cluster:
        machine = VirtualMachine(cluster, MACHINE)
        install_package, _, _ = read_guide()
        machine.create(install_package)
        machine.power_on()
        try:
            machine.wait_for_boot()
        finally:
            print(cluster.describe(), machine.describe())  # noqa: T201 - shown only on a failure
        assert machine.run("stat --file-system --printf=%T /sys/fs/cgroup") == "cgroup2fs"
        yield machine


@pytest.fixture
def machine(booted):
    yield booted
    print(booted.cluster.describe(), booted.describe())  # noqa: T201 - shown only on a failure


@pytest.fixture(scope="module")
def agent(booted, tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    admin = home / "kubeconfig"
    admin.write_text(json.dumps(booted.cluster.build_kubeconfig("admin", "system:masters")))
    [permissions] = re.findall(r"Run `(kubectl apply .*?)`", (tree.ROOT / GUIDE).read_text())
    blocks = [guides.ShellBlock("", permissions), *guides.find_blocks(GUIDE, guides.SIGNS)]
    run_in_bash(blocks, home, admin)
    booted.run(
        f"echo {shlex.quote((home / 'agent.kubeconfig').read_text())} >agent.kubeconfig\n"
        f"echo {shlex.quote(AGENT_CONFIG)} >agent.yaml"
    )
    _, start_agent, _ = read_guide()
    print(booted.run(start_agent))  # noqa: T201 - shown only on a failure
    assert holds_lock(booted)


@pytest.fixture(scope="module")
def controller_log(booted):
    """Run the chart's controller in rescue mode as a process, since the BMC is on loopback."""
    plane, namespace = booted.cluster.plane, "--namespace=unmoor"
    kubeconfig, log = f"--kubeconfig={plane.kubeconfig}", booted.directory / "controller.log"
    values = "--set=mode=rescue,clusterName=shop,redfish.secret=redfish,nodeSelector.role=none"
    with booted.serve_redfish() as config:
        fencing = ("--fencing=redfish", f"--redfish-config={config}")
        power = [UNMOOR, "power", f"node/{MACHINE}", *fencing, kubeconfig]
        assert "is on" in subprocess.check_output(power, text=True, timeout=TIMEOUT_S)
        plane.kubectl("create", "namespace", "unmoor")
        files = (f"--from-file={file}" for file in (config, plane.ca_file))
        plane.kubectl("create", "secret", "generic", "redfish", namespace, *files)
        options = ("--set=image.repository=localhost/unmoor", values)
        result = chart.run_tool("helm", "install", "unmoor", CHART, namespace, kubeconfig, *options)
        assert result.returncode == 0, result.stderr
        plane.kubectl("annotate", "node", MACHINE, f"{names.MANAGED_BY}=shop")
        with run_rescue_deployment(plane, log):
            yield log


@pytest.fixture(scope="module")
def database(booted):
    """The pod of a StatefulSet on the machine. A second node has room for it."""
    cluster, labels = booted.cluster, {"app": "db"}
    template = {"metadata": {"labels": labels}, "spec": build_pod_spec("db-0", needed_s=0)}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    cluster.plane.create(
        {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec}
    )
    [pod] = cluster.wait_for_pods("db-0", 1)
    cluster.start_node(SPARE)
    cluster.until("second node", lambda: SPARE in cluster.nodes.current())
    cluster.until("second node in service", lambda: is_in_service(cluster.nodes.current()[SPARE]))
    return pod


def build_pod_spec(name, needed_s):
    """The container logs to the node's disk, because the kubelet removes a deleted pod's log."""
    container = {
        "name": "main",
        "image": POD_IMAGE,
        "args": ["record", f"/log/{name}", str(needed_s)],
        "volumeMounts": [{"name": "log", "mountPath": "/log"}],
    }
    return {
        "containers": [container],
        "volumes": [{"name": "log", "hostPath": {"path": "/var/log"}}],
    }


def start_pods(machine, prefix, *roles):
    for role in roles:
        name = f"{prefix}-{role}"
        spec = build_pod_spec(name, NEEDED_S[role]) | {
            "nodeSelector": {names.HOSTNAME: MACHINE},
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 3600,
            "priorityClassName": names.SYSTEM_NODE_CRITICAL if role == "dns" else "",
        }
        machine.cluster.plane.create(pod_manifest(name, **spec))
    machine.cluster.wait_for_pods(prefix, len(roles))


def read_log(machine, pod):
    """Return the last time of each message in a container's log."""
    lines = map(str.split, machine.run(f"cat /var/log/{pod}").splitlines())
    return {message: float(time) for time, message in lines}


def reboot_with_pods(machine, prefix):
    start_pods(machine, prefix, *NEEDED_S)
    machine.run("systemctl reboot")
    machine.wait_for_boot()
    return {role: read_log(machine, f"{prefix}-{role}") for role in NEEDED_S}


def assert_stopped_in_phases(web, batch, dns):
    assert max(web["exit"], batch["SIGTERM"]) < dns["SIGTERM"], "the critical pod was not last"
    assert "exit" not in batch, "the slow pod was not killed"
    end_of_phase = pytest.approx(batch["SIGTERM"] + PERIOD_S, abs=KUBELET_DELAY_S)
    assert batch["stopping"] == end_of_phase
    assert dns["SIGTERM"] == end_of_phase
    assert batch["stopping"] < dns["SIGTERM"] + KUBELET_DELAY_S, "the phases overlap"
    assert "exit" in dns, "the critical pod was killed early"


def holds_lock(machine):
    return re.search(r"^unmoor .* delay", machine.run("systemd-inhibit --list"), re.MULTILINE)


def wait_for_agent(machine):
    machine.cluster.until("node without marks", lambda: is_in_service(machine.node))
    machine.run("systemctl is-system-running --wait || true")
    machine.cluster.until("inhibitor lock", lambda: holds_lock(machine))
    assert names.CORDONED not in machine.node["metadata"]["annotations"]


def list_taints(*nodes):
    return {taint["key"] for node in nodes for taint in node["spec"].get("taints", ())}


def wait_until_unreachable(machine):
    machine.cluster.until(
        "unreachable node", lambda: karpenter.conditions(machine.node)["Ready"] == "Unknown"
    )


def list_events(machine, reason):
    selector = f"--field-selector=involvedObject.name={MACHINE},reason={reason}"
    events = machine.cluster.plane.get("events", "--all-namespaces", selector)["items"]
    return "\n".join(event["message"] for event in events)


def test_control_reboot_without_the_agent_stops_all_pods_at_once(machine):
    logs = reboot_with_pods(machine, "control")

    with pytest.raises(AssertionError, match="the critical pod was not last"):
        assert_stopped_in_phases(**logs)


@pytest.mark.usefixtures("agent")
def test_cancelled_shutdown_leaves_the_node_in_service(machine):
    nodes, boot_id = machine.cluster.nodes, "cat /proc/sys/kernel/random/boot_id"
    boot, start = machine.run(boot_id), len(nodes.history())
    start_pods(machine, "before", "web")
    # A reboot can be cancelled only when logind's delay is over and systemd has jobs for it.
    # This unit is stopped first, and its ExecStop cancels those jobs.
    machine.run(
        "systemd-run --remain-after-exit --property='ExecStop=systemctl cancel' "
        "--property='After=multi-user.target kubepods-besteffort.slice kubepods-burstable.slice' "
        "true\nsystemctl reboot"
    )
    machine.cluster.until(
        "taint", lambda: names.SHUTTING_DOWN in list_taints(*nodes.history()[start:])
    )

    wait_for_agent(machine)
    start_pods(machine, "after", "web")
    assert machine.run(boot_id) == boot
    assert "cancellation" in list_events(machine, "Shutdown")
    assert "exit" in read_log(machine, "before-web")


@pytest.mark.usefixtures("agent", "controller_log")
def test_reboot_stops_critical_pods_last_and_the_node_returns_without_marks(machine):
    start = len(machine.cluster.nodes.history())

    logs = reboot_with_pods(machine, "reboot")

    print(logs)  # noqa: T201 - shown only on a failure
    assert_stopped_in_phases(**logs)
    wait_for_agent(machine)
    taints = list_taints(*machine.cluster.nodes.history()[start:])
    assert taints & {names.SHUTTING_DOWN, names.OUT_OF_SERVICE} == {names.SHUTTING_DOWN}
    metrics = machine.run(
        r"exec 3<>/dev/tcp/127.0.0.1/8002; printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3; cat <&3"
    )
    times = dict(re.findall(r"\nkubelet_graceful_shutdown_(\w+)_time_seconds (\S+)", metrics))
    assert int(logs["web"]["start"]) <= float(times["start"]) <= logs["web"]["SIGTERM"]
    assert int(logs["dns"]["exit"]) <= float(times["end"])


@pytest.mark.usefixtures("controller_log")
def test_machine_that_is_only_cut_off_from_the_network_is_not_tainted(machine, database):
    cluster = machine.cluster

    machine.disconnect()
    try:
        wait_until_unreachable(machine)
        # Two answers would be enough to taint a machine that is off.
        enough = machine.count_power_queries() + 3
        cluster.until("queries to the BMC", lambda: machine.count_power_queries() >= enough)
    finally:
        machine.connect()
    cluster.until("return of the node", lambda: is_in_service(machine.node))

    assert names.OUT_OF_SERVICE not in list_taints(*cluster.nodes.history())
    assert "power as on" in list_events(machine, "NotProvenOff")
    assert cluster.pods.current()["db-0"]["metadata"]["uid"] == database["metadata"]["uid"]
    assert set(read_log(machine, "db-0")) == {"start"}


def test_power_cut_moves_a_stateful_set_and_the_taint_goes_when_the_machine_is_back(
    machine, controller_log, database, capsys
):
    cluster = machine.cluster
    assert database["spec"]["nodeName"] == MACHINE

    machine.cut_power()
    wait_until_unreachable(machine)
    not_ready_at = monotonic_s()
    cluster.until("taint", lambda: names.OUT_OF_SERVICE in list_taints(machine.node))
    with capsys.disabled():
        print(f"\nFrom NotReady to the taint: {monotonic_s() - not_ready_at:.1f} s")  # noqa: T201
    cluster.until(
        "pod on the second node",
        lambda: [pod["spec"].get("nodeName") for pod in cluster.find_pods("db-0")] == [SPARE],
    )
    cluster.wait_for_pods("db-0", 1)
    assert names.OUT_OF_SERVICE in list_taints(machine.node)
    assert "power as off" in list_events(machine, "OutOfService")

    machine.power_on()
    machine.wait_for_boot()
    cluster.until("node without taints", lambda: is_in_service(machine.node))
    for text in (PASSWORD, "forbidden", "Traceback"):
        assert text not in controller_log.read_text()


@pytest.mark.usefixtures("agent")
def test_drain_with_exec_waits_for_a_real_reboot_and_the_daemon_set(machine):
    plane, labels = machine.cluster.plane, {"app": "daemon"}
    pod = build_pod_spec("daemon", needed_s=0) | {"nodeSelector": {names.HOSTNAME: MACHINE}}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    meta = {"name": "daemon"}
    plane.create({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": meta, "spec": spec})
    machine.cluster.wait_for_pods("daemon", 1)
    boot_id = "cat /proc/sys/kernel/random/boot_id"
    boot, started = machine.run(boot_id), read_log(machine, "daemon")["start"]
    shell = f'exec 3<>"/dev/tcp/$NODE_ADDRESS/{SHELL_PORT}"; echo "systemctl reboot; exit" >&3'
    reboot = f"bash -c {shlex.quote(f'{shell}; timeout 60 cat <&3')}; exit 255"
    flags = ("--force", f"--exec={reboot}", "--wait-for-reboot", f"--kubeconfig={plane.kubeconfig}")

    subprocess.run([UNMOOR, "drain", MACHINE, *flags], check=True, timeout=2 * TIMEOUT_S)

    assert machine.run(boot_id) != boot
    assert read_log(machine, "daemon")["start"] > started
    machine.wait_for_boot()
    wait_for_agent(machine)
    assert names.MAINTENANCE not in machine.node["metadata"]["annotations"]
    plane.kubectl("delete", "daemonset/daemon")


@pytest.mark.usefixtures("agent")
def test_uninstalling_the_agent_removes_its_lock_files_and_annotation(machine):
    wait_for_agent(machine)
    assert names.SHUTDOWN_CONFIG in machine.node["metadata"]["annotations"]
    _, _, uninstall = read_guide()

    output = machine.run(uninstall)

    assert f"removed the agent's changes to node/{MACHINE}" in output
    assert not holds_lock(machine)
    assert machine.run("find /etc/systemd/logind.conf.d /var/lib/unmoor -type f") == ""
    node = machine.cluster.plane.get("node", MACHINE)
    assert names.SHUTDOWN_CONFIG not in node["metadata"]["annotations"]
