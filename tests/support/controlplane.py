"""A real Kubernetes control plane for tests, and the reference for the simulator.

etcd, kube-apiserver, kube-controller-manager and kube-scheduler are built by
hack/controlplane/build.sh and run as processes on the loopback interface. There is no kubelet, so a
node stays Ready only while a test writes its heartbeat.

All components share a process group led by a watchdog shell that reads from our pipe. When this
process exits, the pipe closes and the watchdog kills the group. PR_SET_PDEATHSIG would not do: it
fires when the parent *thread* exits.
"""

import contextlib
import http.client
import json
import os
import shutil
import signal
import ssl
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Literal, Self
from urllib.parse import urlencode

from tests.support import certificates, ports, tools
from tests.support.real_time import TIMEOUT_S, WaitTimeoutError, eventually

Component = Literal["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]
ALL: Final[tuple[Component, ...]] = (
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
)

MODULES: Final = Path(__file__).parents[2] / "hack" / "controlplane"
BUILD: Final = MODULES / os.environ.get("UNMOOR_KUBERNETES_VERSION", "") / "build.sh"

# Users, by context name in the kubeconfig. The first two may do everything.
TOKEN: Final = "token"
CERTIFICATE: Final = "certificate"
UNPRIVILEGED: Final = "unprivileged"
ADMIN_TOKEN: Final = "admin-token"
UNPRIVILEGED_TOKEN: Final = "unprivileged-token"

KUBECTL_POLL_S: Final = 0.5  # Each of these probes starts a process.
TERMINATE_S: Final = 10.0  # then a component is killed
LOG_TAIL_LINES: Final = 15
GO_GC_ENV: Final = {"GOGC": "400"}  # The heaps are small, and several control planes share the CPU.
_POLLED_LISTS: Final = {
    ("disruptions",): "/apis/unmoor.dev/v1alpha1/disruptions",
    ("events", "--all-namespaces"): "/api/v1/events",
    ("nodeclaims",): "/apis/karpenter.sh/v1/nodeclaims",
    ("nodes",): "/api/v1/nodes",
    ("pods",): "/api/v1/namespaces/default/pods",
}
_SELECTORS: Final = {"--selector": "labelSelector", "--field-selector": "fieldSelector"}


class ControlPlaneError(RuntimeError):
    """The control plane failed. The message names the log file."""


def binaries_or_skip(
    build: Path = BUILD, what: str = "the real Kubernetes control plane", *args: str
) -> Path:
    """Return the directory of the binaries. Without them, skip the test, or fail in CI."""
    if subprocess.run([build, *args, "--check"], check=False).returncode != 0:
        go = "" if shutil.which("go") else "install Go, which is not on PATH, then "
        command = " ".join([str(build.relative_to(MODULES.parents[1])), *args])
        tools.skip_or_fail(what, f"{go}run {command} (about 5 minutes the first time)")
    result = subprocess.run([build, *args, "--where"], check=True, capture_output=True, text=True)
    return Path(result.stdout.strip())


def _build_list_path(*args: str) -> str | None:
    """Return the request for these arguments of `kubectl get`, if they name a polled list."""
    flags = dict(arg.partition("=")[::2] for arg in args)
    query = {name: flags.pop(flag) for flag, name in _SELECTORS.items() if flag in flags}
    path = _POLLED_LISTS.get(tuple(flags))
    return path and f"{path}?{urlencode(query)}"


def _complete_items(listed: dict[str, Any]) -> dict[str, Any]:
    """Give each item its kind and drop its managed fields, as kubectl does."""
    for item in listed["items"]:
        item.update(apiVersion=listed["apiVersion"], kind=listed["kind"].removesuffix("List"))
        item["metadata"].pop("managedFields", None)
    return listed


@dataclass(frozen=True)
class NodeMonitor:
    """kube-controller-manager's node monitor timing, with the Kubernetes defaults.

    An unresponsive node becomes Ready=Unknown and is tainted NoSchedule. The NoExecute taint
    follows only while another node is Ready.
    """

    period_s: float = 5.0
    grace_s: float = 50.0
    startup_grace_s: float = TIMEOUT_S


class ControlPlane:
    """A control plane with its own data, ports, certificates and logs.

    `directory` is kept if given, except for etcd's data. etcd and the API server always run, other
    `components` when named. Without the controller manager, the ServiceAccount admission plugin is
    disabled. `extra_args` override the defaults. Use it as a context manager, or call `start` and
    `stop`.
    """

    def __init__(
        self,
        *,
        directory: Path | None = None,
        components: Sequence[Component] = ALL,
        extra_args: Mapping[Component, Sequence[str]] | None = None,
        node_monitor: NodeMonitor | None = None,
    ) -> None:
        self.binaries = binaries_or_skip()
        self.directory = directory or Path(tempfile.mkdtemp(prefix="unmoor-controlplane-"))
        self.kubeconfig = self.directory / "kubeconfig"
        self.ca_file = self.directory / "ca.crt"
        self.client_certificate_file = self.directory / "admin.crt"
        self.client_key_file = self.directory / "admin.key"
        self._directory_is_kept = directory is not None
        self._components = tuple(components)
        self._extra_args = dict(extra_args or {})
        self._node_monitor = node_monitor or NodeMonitor()
        self.ports = {component: ports.free() for component in ALL}
        self._peer_port = ports.free()
        self._watchdog: subprocess.Popen[bytes] | None = None
        self._running: dict[Component, subprocess.Popen[bytes]] = {}

    @property
    def url(self) -> str:
        """The API server's URL. `ca_file` verifies its certificate."""
        return f"https://127.0.0.1:{self.ports['kube-apiserver']}"

    def log_file(self, component: Component) -> Path:
        """The component's log, across restarts."""
        return self.directory / f"{component}.log"

    def pids(self) -> dict[Component, int]:
        """The process of each running component."""
        return {component: process.pid for component, process in self._running.items()}

    # Lifecycle

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.stop()

    def start(self) -> None:
        """Start everything and return when it is ready; on failure nothing is left running."""
        self._watchdog = subprocess.Popen(
            ["/bin/sh", "-c", "trap '' INT TERM HUP; read -r _; kill -KILL 0"],
            stdin=subprocess.PIPE,
            process_group=0,
        )
        try:
            certificates.write(self.directory)
            self._write_users()
            for component in ("etcd", "kube-apiserver"):
                self._launch(component)
                self._await_ready(component)
            clients = [c for c in self._components if c not in self._running]
            for component in clients:  # In parallel: they are independent.
                self._launch(component)
            for component in clients:
                self._await_ready(component)
        except BaseException:
            self.stop()
            raise

    def stop(self) -> None:
        """Kill all components and remove temporary files."""
        self._kill_all()
        shutil.rmtree(self.directory / "etcd", ignore_errors=True)
        if not self._directory_is_kept:
            shutil.rmtree(self.directory, ignore_errors=True)

    def start_component(self, component: Component) -> None:
        """Start one component, on its old port and data, and return when it is ready."""
        self._launch(component)
        self._await_ready(component)

    def stop_component(self, component: Component) -> None:
        """Stop one component, and wait until its port is free."""
        process = self._running.pop(component)
        process.terminate()
        try:
            process.wait(TERMINATE_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        port = self.ports[component]
        eventually(f"free port {port} after {component}", lambda: ports.is_free(port))

    def restart_apiserver(self) -> None:
        """Restart on the same port and data, dropping all connections."""
        self.stop_component("kube-apiserver")
        self.start_component("kube-apiserver")

    def spawn(
        self, command: Sequence[str | Path], log_file: Path, **env: str
    ) -> subprocess.Popen[bytes]:
        """Start a program that is killed with the control plane. The caller waits for it."""
        assert self._watchdog is not None, "start the control plane first"
        with log_file.open("ab") as log:
            return subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.directory,
                env={"HOME": str(self.directory), "PATH": os.defpath, **env},
                process_group=self._watchdog.pid,
            )

    # Client

    def kubectl(
        self,
        *args: str,
        input: str | None = None,  # noqa: A002 - subprocess.run's own word
        check: bool = True,
        timeout_s: float = TIMEOUT_S,
    ) -> subprocess.CompletedProcess[str]:
        """Run the real kubectl as the token admin; another user: `--context=certificate`."""
        result = subprocess.run(
            [self.binaries / "kubectl", *args],
            input=input,
            stdin=subprocess.DEVNULL if input is None else None,
            capture_output=True,
            text=True,
            check=False,
            timeout=timeout_s,
            # Keep kubectl's caches in our directory, and bypass any proxy.
            env={"KUBECONFIG": str(self.kubeconfig), "HOME": str(self.directory), **GO_GC_ENV},
        )
        if check and result.returncode != 0:
            raise ControlPlaneError(f"kubectl {' '.join(args)}: {result.stderr.strip()}")
        return result

    def get(self, *args: str) -> dict[str, Any]:
        """`kubectl get`, decoded. The lists that tests poll are read without a process."""
        if path := _build_list_path(*args):
            status, body = self._request("kube-apiserver", path, TIMEOUT_S)
            if status == http.HTTPStatus.OK:
                return _complete_items(json.loads(body))
        decoded: dict[str, Any] = json.loads(self.kubectl("get", *args, "--output=json").stdout)
        return decoded

    def create(self, *manifests: Mapping[str, object]) -> None:
        """`kubectl create` all of them in one go; status is kept where the server keeps it."""
        body = {"apiVersion": "v1", "kind": "List", "items": manifests}
        self.kubectl("create", "--filename=-", input=json.dumps(body))

    def wait_for_crds(self) -> None:
        """Wait until every CRD is established. A new one has no conditions at first."""
        status = '{.status.conditions[?(@.type=="Established")].status}'
        command = ("get", "crds", "--no-headers", f"--output=custom-columns=STATUS:{status}")

        def are_established() -> bool:
            # kubectl fails at such a CRD, but only after it has printed those before it.
            result = self.kubectl(*command, check=False)
            return result.returncode == 0 and set(result.stdout.split()) == {"True"}

        eventually("established CRDs", are_established, poll_s=KUBECTL_POLL_S)

    def wait_for_service_account(self, namespace: str = "default", name: str = "default") -> None:
        """Wait for the ServiceAccount, without which no pod can be created."""
        command = ("get", "serviceaccount", name, f"--namespace={namespace}", "--ignore-not-found")
        eventually(
            f"service account {namespace}/{name}",
            lambda: self.kubectl(*command).stdout,
            poll_s=KUBECTL_POLL_S,
        )

    # Internals

    def _launch(self, component: Component) -> None:
        assert component not in self._running, f"{component} is already running"
        arguments = [*self._arguments(component), *self._extra_args.get(component, ())]
        command = [self.binaries / component, *arguments]
        self._running[component] = self.spawn(command, self.log_file(component), **GO_GC_ENV)

    def _await_ready(self, component: Component) -> None:
        process = self._running[component]

        def ready_or_dead() -> bool:
            return process.poll() is not None or self._is_ready(component)

        with contextlib.suppress(WaitTimeoutError):
            eventually(f"ready {component}", ready_or_dead)
            if process.returncode is None:
                return
        state = "not ready" if process.poll() is None else f"ended with {process.returncode}"
        log = self.log_file(component)
        tail = "\n".join(log.read_text(errors="replace").splitlines()[-LOG_TAIL_LINES:])
        if process.returncode is not None:
            del self._running[component]
        self._directory_is_kept = True  # Keep the log for debugging.
        raise ControlPlaneError(f"{component} is {state}; the end of {log}:\n{tail}")

    def _is_ready(self, component: Component) -> bool:
        path = "/healthz" if component == "kube-controller-manager" else "/readyz"
        return self._request(component, path, 5)[0] == http.HTTPStatus.OK

    def _request(self, component: Component, path: str, timeout_s: float) -> tuple[int, bytes]:
        """Return the status and the body of a GET. Without an answer, the status is 0."""
        address = f"127.0.0.1:{self.ports[component]}"
        connection: http.client.HTTPConnection
        if component == "etcd":
            connection = http.client.HTTPConnection(address, timeout=timeout_s)
        else:
            trust = ssl.create_default_context(cafile=self.ca_file)
            connection = http.client.HTTPSConnection(address, timeout=timeout_s, context=trust)
        with contextlib.closing(connection):
            try:
                connection.request("GET", path, headers={"Authorization": f"Bearer {ADMIN_TOKEN}"})
                response = connection.getresponse()
                return response.status, response.read()
            except OSError, http.client.HTTPException:
                return 0, b""

    def _kill_all(self) -> None:
        if self._watchdog is None:
            return
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._watchdog.pid, signal.SIGKILL)
        for process in (*self._running.values(), self._watchdog):
            process.wait()
        assert self._watchdog.stdin is not None
        self._watchdog.stdin.close()
        self._running.clear()
        self._watchdog = None

    def _write_users(self) -> None:
        (self.directory / "tokens.csv").write_text(
            f"{ADMIN_TOKEN},admin,admin-uid,system:masters\n"
            f"{UNPRIVILEGED_TOKEN},nobody,nobody-uid\n"
        )
        users: dict[str, dict[str, str]] = {
            TOKEN: {"token": ADMIN_TOKEN},
            CERTIFICATE: {
                "client-certificate": str(self.client_certificate_file),
                "client-key": str(self.client_key_file),
            },
            UNPRIVILEGED: {"token": UNPRIVILEGED_TOKEN},
        }
        cluster = {"server": self.url, "certificate-authority": str(self.ca_file)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "real", "cluster": cluster}],
            "users": [{"name": name, "user": user} for name, user in users.items()],
            "contexts": [
                {"name": name, "context": {"cluster": "real", "user": name}} for name in users
            ],
            "current-context": TOKEN,
        }
        self.kubeconfig.write_text(json.dumps(config, indent=2))

    def _arguments(self, component: Component) -> list[str]:
        directory, etcd = self.directory, f"http://127.0.0.1:{self.ports['etcd']}"
        serving_flags = [
            f"--secure-port={self.ports[component]}",
            "--bind-address=127.0.0.1",
            f"--tls-cert-file={directory}/server.crt",
            f"--tls-private-key-file={directory}/server.key",
        ]
        client = [f"--kubeconfig={self.kubeconfig}", "--leader-elect=false"]
        match component:
            case "etcd":
                return self._etcd_arguments(etcd)
            case "kube-apiserver":
                return [*serving_flags, f"--etcd-servers={etcd}", *self._apiserver_arguments()]
            case "kube-controller-manager":
                return [*serving_flags, *client, *self._controller_manager_arguments()]
            case "kube-scheduler":
                return [*serving_flags, *client]

    def _etcd_arguments(self, url: str) -> list[str]:
        peer = f"http://127.0.0.1:{self._peer_port}"
        return [
            f"--data-dir={self.directory}/etcd",
            f"--listen-client-urls={url}",
            f"--advertise-client-urls={url}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}",
            "--unsafe-no-fsync",
            "--log-level=warn",
        ]

    def _apiserver_arguments(self) -> list[str]:
        directory, lacks_controller_manager = (
            self.directory,
            "kube-controller-manager" not in self._components,
        )
        return [
            f"--client-ca-file={self.ca_file}",
            f"--token-auth-file={directory}/tokens.csv",
            "--authorization-mode=RBAC",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={directory}/accounts.key",
            f"--service-account-signing-key-file={directory}/accounts.key",
            "--service-cluster-ip-range=10.0.0.0/24",
            # Loopback may not be advertised, and a machine may have nothing else.
            "--advertise-address=192.0.2.1",
            "--endpoint-reconciler-type=none",
            # Otherwise open watches delay the shutdown by a minute.
            "--shutdown-watch-termination-grace-period=1s",
            *(["--disable-admission-plugins=ServiceAccount"] if lacks_controller_manager else []),
        ]

    def _controller_manager_arguments(self) -> list[str]:
        return [
            f"--root-ca-file={self.ca_file}",
            # Otherwise it creates the default directory below /usr/libexec.
            f"--flex-volume-plugin-dir={self.directory}/volume-plugins",
            f"--service-account-private-key-file={self.directory}/accounts.key",
            f"--node-monitor-period={self._node_monitor.period_s}s",
            f"--node-monitor-grace-period={self._node_monitor.grace_s}s",
            f"--node-startup-grace-period={self._node_monitor.startup_grace_s}s",
        ]
