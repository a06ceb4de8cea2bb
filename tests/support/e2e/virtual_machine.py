"""A node that is a virtual machine with systemd and cgroup v2. It needs hack/nodes/run.sh --vm.

QEMU emulates the CPU in software. The machine's only network is a tap device on the cluster's
bridge.
"""

import json
import os
import shlex
import shutil
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

from tests.support import ports
from tests.support.app.redfish import PASSWORD, get_uuid
from tests.support.certificates import SERVICE_ADDRESS
from tests.support.e2e.real_nodes import BOOT, GATEWAY, TIMEOUT_S, is_ready, run_ip

SCRIPTS = BOOT.with_name("vm")
NUMBER, TAP, SHELL_PORT = 200, "vm0", 2323
ADDRESS = f"10.1.0.{NUMBER}"
KERNEL_ARGUMENTS = (
    "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet mitigations=off cryptomgr.notests "
    "init_on_alloc=0 apparmor=0 audit=0 nowatchdog "
    # A busy host makes the kernel distrust its timers, and units take minutes to start.
    f"no_timer_check tsc=reliable systemd.default_timeout_start_sec={TIMEOUT_S:g}"
)


class VirtualMachine:
    def __init__(self, cluster, name):
        self.cluster, self.name = cluster, name
        self.directory = cluster.plane.directory / "nodes" / name
        self._boot_id = None

    def create(self, commands):
        """Create the disk and the tap device. The commands run in a chroot, at native speed."""
        root = self.directory / "root"
        subprocess.run([SCRIPTS / "root.sh", root], check=True)
        self.cluster.configure_node(self.name, NUMBER, Path("/etc/node"), root=root)
        # The agent's guide must also work on a Node that is not named after its host.
        (root / "etc/hostname").write_text("machine")
        (root / "etc/node/kubelet.env").write_text(f"NODE_NAME={self.name}\nNODE_IP={ADDRESS}\n")
        (root / "etc/node/network").write_text(
            "link set eth0 up\n"
            f"address add {ADDRESS}/24 dev eth0\n"
            f"route add {SERVICE_ADDRESS} via {GATEWAY}\n"
        )
        chroot = ["chroot", root, "bash", "-ec", f"cd /root/unmoor\n{commands}"]
        subprocess.run(chroot, env={"PATH": "/usr/local/bin:/usr/sbin:/usr/bin"}, check=True)
        shutil.copy(root / "vmlinuz", self.directory)
        disk = self.directory / "disk"
        subprocess.run(["mke2fs", "-q", "-t", "ext4", "-d", root, disk, "3G"], check=True)
        shutil.rmtree(root)
        run_ip(f"tuntap add {TAP} mode tap")
        self.connect()

    def connect(self):
        run_ip(f"link set {TAP} up master cluster")

    def disconnect(self):
        run_ip(f"link set {TAP} nomaster")

    def power_on(self):
        command = [
            *("qemu-system-x86_64", "-nodefaults", "-display", "none", "-serial", "stdio"),
            # NumPy needs x86-64-v2, and later vector instructions are slow to emulate.
            *("-accel", "tcg", "-cpu", "Nehalem,+rdrand", "-m", "2048"),
            *("-uuid", get_uuid(self.name), "-pidfile", self.directory / "qemu.pid"),
            *("-kernel", self.directory / "vmlinuz", "-append", KERNEL_ARGUMENTS),
            *("-drive", f"id=disk,if=none,format=raw,cache=unsafe,file={self.directory}/disk"),
            *("-device", "nvme,drive=disk,serial=disk"),
            *("-netdev", f"tap,id=net,ifname={TAP},script=no,downscript=no"),
            *("-device", "virtio-net-pci,netdev=net,romfile="),
        ]
        log = self.directory / "console.log"
        self.cluster.running[self.name] = self.cluster.plane.spawn(command, log)

    def cut_power(self):
        self.cluster.stop_node(self.name)

    @property
    def node(self):
        return self.cluster.nodes.current().get(self.name)

    def wait_for_boot(self):
        """Wait until the kubelet reports Ready with a new boot ID."""

        def find_new_boot():
            node = self.node
            boot_id = node and is_ready(node) and node["status"]["nodeInfo"]["bootID"]
            return boot_id != self._boot_id and boot_id

        self._boot_id = self.cluster.until(f"boot of {self.name}", find_new_boot)

    def run(self, commands):
        """Run commands as root in the machine's copy of the repository, and return the output."""
        script = f"bash -ec {shlex.quote(commands)} </dev/null; printf '\\n%s' $?; exit\n"
        with socket.create_connection((ADDRESS, SHELL_PORT), TIMEOUT_S) as connection:
            connection.sendall(script.encode())
            with connection.makefile(errors="replace") as reply:
                output, _, status = reply.read().rpartition("\n")
        assert status == "0", f"{commands}\n{output}\n{status}"
        return output

    def describe(self):
        """Return the end of the journal of the agent and logind, and of the kubelet."""
        try:
            return self.run(
                "journalctl -n 80 -o short-unix -u unmoor-agent -u systemd-logind\n"
                "journalctl -n 30 -o short-unix -u kubelet"
            )
        except OSError as error:
            return f"{self.name} cannot be reached: {error}"

    @contextmanager
    def serve_redfish(self):
        """Run the machine's BMC on loopback, and yield the file for `--redfish-config`."""
        plane, port, uuid = self.cluster.plane, ports.free(), get_uuid(self.name)
        entry = {
            "address": f"https://127.0.0.1:{port}",
            "system": f"/redfish/v1/Systems/{uuid}",
            "username": "unmoor",
            "password": PASSWORD,
            "caFile": plane.ca_file.name,
        }
        config = plane.directory / "redfish.yaml"
        config.write_text(json.dumps({"nodes": {self.name: entry}}))
        command = [
            *(f"{os.environ['UNMOOR_NODES_CACHE']}/sushy/bin/python", SCRIPTS / "bmc.py"),
            *("--interface=127.0.0.1", f"--port={port}"),
            *("--ssl-certificate=server.crt", "--ssl-key=server.key"),
        ]
        log, directory = self.directory / "bmc.log", str(self.directory)
        env = {"MACHINE_DIRECTORY": directory, "MACHINE_UUID": uuid, "TMPDIR": directory}
        with plane.spawn(command, log, PASSWORD=PASSWORD, **env) as process:
            try:
                self.cluster.until("BMC", lambda: process.poll() or "Running on" in log.read_text())
                assert process.poll() is None, log.read_text()
                yield config
            finally:
                process.kill()

    def count_power_queries(self):
        return (self.directory / "bmc.log").read_text().count("GET /redfish/v1/Systems/")
