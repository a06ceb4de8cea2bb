"""A Redfish service on loopback, and a controller in rescue mode that queries it."""

import asyncio
import base64
import ssl
import uuid
from collections import defaultdict
from contextlib import asynccontextmanager

import yaml
from aiohttp import web

from tests.support import certificates
from tests.support.scenarios import objects
from unmoor.model import kinds, names
from unmoor.model.config.settings import NAMESPACE
from unmoor.model.moment import rfc3339
from unmoor.runtime.operator import RESCUE_MODE_KINDS, OperatorOptions
from unmoor.sim import fixtures
from unmoor.sim.environment import ControllerProcess

PASSWORD = "s3cret-of-the-bmc"
LOGIN = base64.b64encode(f"unmoor:{PASSWORD}".encode()).decode()


def get_uuid(node):
    return str(uuid.uuid5(uuid.NAMESPACE_DNS, node))


def build_reply(node, state="Off", **fields):
    kind = {"@odata.type": "#ComputerSystem.v1_20_0.ComputerSystem"}
    return web.json_response(kind | {"UUID": get_uuid(node).upper(), "PowerState": state} | fields)


class RedfishServer:
    """Has a system for every node name. Each is off, unless `replies` has a function for it."""

    def __init__(self, directory, only_node):
        self.config = directory / "redfish.yaml"
        self.address = ""
        self.replies = {}
        self.delays_s = defaultdict(float)
        self.requests = []
        self._only_node = only_node

    def write_config(self, **entries):
        """Write an entry for each node, in which the given fields replace the right ones."""
        login = {"username": "unmoor", "password": PASSWORD}
        defaults = {"address": self.address, "caFile": "ca.crt", **login}
        nodes = {n: {"system": f"/redfish/v1/Systems/{n}", **f} for n, f in entries.items()}
        self.config.write_text(yaml.safe_dump({"defaults": defaults, "nodes": nodes}))

    async def handle(self, request):
        self.requests.append(request)
        node = self._only_node or request.path.removeprefix("/redfish/v1/Systems/")
        if (login := request.headers.get("Authorization")) != f"Basic {LOGIN}":
            return web.Response(status=401, text=f"rejected: {login}")
        reply = self.replies.get(node, build_reply)(node)
        await asyncio.sleep(self.delays_s[node])
        return reply


@asynccontextmanager
async def serve_redfish(directory, only_node=""):
    """With `only_node`, the service is that node's own BMC, whatever the path."""
    if not (directory / "ca.crt").exists():
        certificates.write(directory)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "server.crt", directory / "server.key")
    server = RedfishServer(directory, only_node)
    handler = web.Server(server.handle, handler_cancellation=True)
    runner = web.ServerRunner(handler, shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context, backlog=1024).start()
        server.address = f"https://127.0.0.1:{runner.addresses[0][1]}"
        yield server
    finally:
        await runner.cleanup()


async def add_node(env, name, ready="Unknown"):
    """Add a managed node. By default, the control plane has just lost it."""
    ref, body = fixtures.manifest(
        kinds.NODES, name, annotations={names.MANAGED_BY: objects.CLUSTER}
    )
    await env.api.create(ref, body)
    since = rfc3339(env.clock.now().wall)
    conditions = [{"type": "Ready", "status": ready, "lastTransitionTime": since}]
    status = {"conditions": conditions, "nodeInfo": {"systemUUID": get_uuid(name)}}
    await env.api.patch(ref, {"status": status}, subresource="status")


async def list_tainted(env):
    nodes = (await env.api.list(kinds.NODES)).items
    return {node.name for node in nodes if node.has_taint(names.OUT_OF_SERVICE)}


@asynccontextmanager
async def run_rescue_mode(env, fencing, poll="10s", **process_options):
    settings = {"unmoor__outOfService": "true", "timing__powerPollInterval": poll}
    await env.api.create(*objects.namespace(NAMESPACE))
    await env.api.create(*objects.settings(NAMESPACE, **settings))
    options = OperatorOptions(lease=None, watched=RESCUE_MODE_KINDS, is_rescue_only=True)
    process = ControllerProcess(env, options, **process_options)
    process.fencing = fencing
    await process.start()
    try:
        yield
    finally:
        await process.stop()
