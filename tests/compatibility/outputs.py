"""Runs the commands with ``-o json`` and collects the keys that they print, and the HTTP routes."""

import asyncio
import json
import os
import ssl
import subprocess
import sys
from base64 import b64decode
from contextlib import asynccontextmanager
from urllib.parse import quote

import aiohttp
import yaml
from click.testing import CliRunner

from tests.compatibility.record import new_section
from tests.support.app import loopback_cluster
from tests.support.model.v1_manifests import hashed_node_pool
from tests.support.real_time import wait_until
from unmoor.app.cli import main
from unmoor.app.redfish.config import RedfishConfig
from unmoor.model.core.meta import Ref
from unmoor.sim.demand.csv_file import read_recording

UNMOOR = (sys.executable, "-c", "from unmoor.app.cli import main; main()")
OPAQUE = {"items", "met", "moves", "nodesRefusing"}
"""Keys whose content is keyed by data, or is Kubernetes objects."""
EXPLAINED_KINDS = {"node", "provisioner", "nodepool", "disruption"}
CONTROLLER_ROUTES = {
    "metrics_port": ["/metrics"],
    "health_port": ["/healthz", "/readyz"],
    "ui_port": ["/", "/plan", "/status"],
}
COMPARE = ("sim", "replay", "--compare", "--hours", "0.1")
SIMULATOR_ROUTES = ["/api", "/apis", "/healthz", "/livez", "/openapi/v3", "/readyz", "/version"]


def add_keys(section, path, value):
    if isinstance(value, list):
        for item in value:
            add_keys(section, f"{path}[]", item)
    elif isinstance(value, dict) and value:
        section[path].update(map(quote, value))
        for key in value.keys() - OPAQUE:
            add_keys(section, f"{path} .{key}" if " ." not in path else f"{path}.{key}", value[key])


def add_output(section, command, text):
    """``text`` holds one JSON document or several."""
    assert text.strip(), f"unmoor {command} printed nothing"
    while text := text.lstrip():
        document, end = json.JSONDecoder().raw_decode(text)
        add_keys(section, command, document)
        text = text[end:]


def invoke(*arguments):
    result = CliRunner().invoke(main, [*map(str, arguments), "-o", "json"], catch_exceptions=False)
    assert result.stdout, result.stderr
    return result.stdout


def read_redfish_systems(path):
    """Return how unmoor would query the BMC of each node in a Redfish file."""
    config, systems = RedfishConfig(path), {}
    for node in yaml.safe_load(path.read_text())["nodes"]:
        system = config.get_system(node)
        systems[node] = {
            "url": system.url,
            "credentials": system.credentials.reveal(),
            "caFile": system.ca_file and str(system.ca_file.relative_to(path.parent)),
            "tlsServerName": system.tls_server_name,
            "verifyUUID": system.verifies_uuid,
        }
    return systems


def read_demand(path):
    """Return the times and replica counts of each workload in a demand file."""
    series = read_recording(str(path)).series
    return {str(name): [list(change) for change in own.changes] for name, own in series.items()}


def reports(release, directory):
    """The commands that read the release's dump."""
    section, dump = new_section(), release / "dump.json"
    source = ("--from", dump)
    for item in json.loads(dump.read_text())["items"]:
        kind, metadata = item["kind"].lower(), item["metadata"]
        name = "/".join(filter(None, (kind, metadata.get("namespace"), metadata["name"])))
        if kind in EXPLAINED_KINDS or name.startswith("pod/default/un"):
            add_output(section, f"explain {kind}", invoke("explain", name, *source))
        if kind == "node":
            shutdown = ("shutdown", name, "--shutdown-grace-period", "30s")
            add_output(section, "explain shutdown", invoke("explain", *shutdown, *source))
    for command, arguments in {
        "check": source,
        "history": source,
        "dump": (directory / "dump.json", "--anonymize", *source),
        # With the wait, the replay has no violation whose keys could be compared.
        "sim replay": ("--hours", "0.1", "--setting", "unmoor.lastReplicaWait=off", *source),
        "sim cluster": ("--nodes", "1"),
        "crds": (),
        "version": (),
    }.items():
        add_output(section, command, invoke(*command.split(), *arguments))
    for paced in release.glob("*-paced.json.gz"):
        add_output(section, "rollout status", invoke("rollout", "status", "--from", paced))
    for room in release.glob("beside-room-evicting.json.gz"):
        for path in (room, release / "beside-zones-paced.json.gz"):
            add_output(section, "status", invoke("status", "--from", path))
    for recorded in release.glob("recorded.json"):
        add_output(section, "report", invoke("report", "--from", recorded))
    template = json.loads(invoke("infra", "aws"))
    section |= {f"infra aws .{key}": set(template[key]) for key in ("Parameters", "Outputs")}
    return section


def simulations(_release, _directory):
    section = new_section()
    command = [*UNMOOR, "demo", "--pace", "0", "-o", "json"]
    process = subprocess.run(command, capture_output=True, text=True, check=False)
    add_output(section, "demo", process.stdout)
    return section


def live(release, directory):
    """The commands that need an API server, and the routes that are served."""
    return asyncio.run(_live(release, directory))


async def _live(release, directory):
    section = new_section()
    async with loopback_cluster.serve_cluster(directory) as cluster:
        await cluster.create_node("a")
        await cluster.create_deployment("web", 1)
        await wait_until("the pod runs", lambda: cluster.running_pods("a"))
        await cluster.create_node("b")
        agent = ("--node-name", "a", "--host-root", directory, "--shutdown-grace-period", "30s")
        for command, arguments in {
            "agent --check-config": agent,
            "agent --uninstall": agent,
            "apply": (release / "plan.json", "--dry-run"),
            "rescue": ("node/a", "--dry-run"),
            "drain --dry-run": ("a",),
            "drain": ("a",),
        }.items():
            async with _start(directory, *command.split(), *arguments) as process:
                add_output(section, command, (await process.stdout.read()).decode())
        async with _start(directory, "sim", "nodes") as process:
            add_output(section, "sim nodes", (await process.stdout.readline()).decode())
        await _add_controller(section, cluster, directory)
        await _add_simulator_routes(section, json.loads(cluster.kubeconfig.read_text()))
    await _add_handover(section, directory / "v1")
    async with _start(directory / "sim", "sim", "up", "--port", "0", "--speed", "50") as process:
        add_output(section, "sim up", (await process.stdout.readline()).decode())
    return section


async def _add_handover(section, directory):
    directory.mkdir()
    async with loopback_cluster.serve_cluster(directory, api="v1") as cluster:
        await cluster.api.create(Ref("NodePool", "default"), hashed_node_pool())
        pauses = ("pause default --reason=test --for=1h", "resume default")
        for command in ("adopt --all", *pauses, "uninstall --dry-run", "release --all"):
            async with _start(directory, *command.split()) as process:
                add_output(section, command, (await process.stdout.read()).decode())


async def _add_controller(section, cluster, directory):
    await cluster.api.create(Ref("Namespace", "karpenter"), {"metadata": {"name": "karpenter"}})
    listen = ("--address", "127.0.0.1", "--metrics-port", "0", "--health-port", "0")
    listen += ("--ui-port", "0")
    options = ("--cloud", "simulated", "--cluster-name", "test", *listen)
    async with _start(directory, "run", *options) as process, aiohttp.ClientSession() as session:
        ports = json.loads(await process.stdout.readline())
        add_keys(section, "run", ports)
        for port, routes in CONTROLLER_ROUTES.items():
            for route in routes:
                response = await session.get(f"http://127.0.0.1:{ports[port]}{route}")
                body = await response.read()
                if route == "/status":
                    add_keys(section, "GET /status", json.loads(body))
                if response.status in {200, 503}:  # 503: not ready yet
                    section[f"GET run {port}"].add(route)


async def _add_simulator_routes(section, kubeconfig):
    server = kubeconfig["clusters"][0]["cluster"]
    tls = ssl.create_default_context(
        cadata=b64decode(server["certificate-authority-data"]).decode()
    )
    headers = {"Authorization": f"Bearer {kubeconfig['users'][0]['user']['token']}"}
    async with aiohttp.ClientSession(headers=headers) as session:
        for route in SIMULATOR_ROUTES:
            async with session.get(server["server"] + route, ssl=tls) as response:
                if response.ok:
                    section["GET simulated API server"].add(route)


@asynccontextmanager
async def _start(directory, *arguments):
    """Start a command with the kubeconfig in ``directory``, and without a system bus."""
    directory.mkdir(exist_ok=True)
    environment = {"DBUS_SYSTEM_BUS_ADDRESS": f"unix:path={directory}/no-bus", "NOTIFY_SOCKET": ""}
    process = await asyncio.create_subprocess_exec(
        *UNMOOR,
        *map(str, (*arguments, "--kubeconfig", directory / "kubeconfig", "-o", "json")),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        env=os.environ | environment,
    )
    try:
        yield process
    finally:
        if not process.stdout.at_eof():
            process.terminate()
        await process.communicate()


SECTIONS = {"output-reports": reports, "output-simulations": simulations, "output-live": live}
