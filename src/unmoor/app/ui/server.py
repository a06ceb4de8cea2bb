"""Serves the live page on loopback: the plan in a frame, below the status and the commands.

There is no authentication; any user who may use ``kubectl port-forward`` on the pod can read it.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from heapq import nlargest
from importlib.resources import files
from math import ceil

import msgspec
from aiohttp import web

from unmoor.analysis import pool_history
from unmoor.analysis.history import build_entries, list_commands
from unmoor.app.operator.probes import LOOPBACK, listen
from unmoor.app.ui.plan_cache import PlanCache
from unmoor.app.ui.record_cache import RecordCache
from unmoor.app.ui.status_cache import StatusCache
from unmoor.model.formatting import escape_json
from unmoor.model.kinds import DISRUPTIONS
from unmoor.reports.render import history_text
from unmoor.runtime.operator import Operator

LOCAL_HOST = re.compile(r"(localhost|127\.0\.0\.1|\[::1\])(:\d+)?", re.IGNORECASE)
"""Any other Host is refused, since a web site could point its own name at the forwarded port."""
MAX_COMMANDS = 100
FILES = {
    "/": ("unmoor.app.ui", "live.html", "text/html"),
    "/live.js": ("unmoor.app.ui", "live.js", "text/javascript"),
    "/live.css": ("unmoor.app.ui", "live.css", "text/css"),
    "/page.css": ("unmoor.reports.render", "page.css", "text/css"),
}
HEADERS = {
    "Cache-Control": "no-store",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "SAMEORIGIN",
}


@asynccontextmanager
async def serve_ui(controller: Operator, port: int, prices: str) -> AsyncIterator[int]:
    """Serve until the block exits, and yield the bound port. Raises ListenError."""
    plans, record = PlanCache(controller, prices), RecordCache(controller)
    status = StatusCache(controller, prices)
    static = {
        path: (files(package).joinpath(name).read_bytes(), content_type)
        for path, (package, name, content_type) in FILES.items()
    }

    async def handle(request: web.Request) -> web.Response:
        if not LOCAL_HOST.fullmatch(request.headers.get("Host", "")):
            raise web.HTTPForbidden(text="open this page as localhost or 127.0.0.1\n")
        if request.path == "/":
            plans.request()
        if request.path == "/status":
            overview, measured = await status.get_overview(), await record.get_sections()
            body = escape_json(_encode_status(controller, plans, overview, measured))
            content_type = "application/json"
        elif request.path == "/plan":
            if not plans.page:
                raise web.HTTPServiceUnavailable(text="there is no plan yet: open / to start one\n")
            body, content_type = plans.page, "text/html"
        else:
            body, content_type = static[request.path]
        return web.Response(body=body, content_type=content_type, headers=HEADERS)

    routes = [web.get(path, handle, allow_head=False) for path in (*FILES, "/status", "/plan")]
    async with listen(routes, LOOPBACK, port, "--ui-port") as bound:
        task = asyncio.create_task(plans.run())
        try:
            yield bound
        finally:
            task.cancel()
            await asyncio.wait({task})


def _encode_status(
    controller: Operator, plans: PlanCache, overview: object, measured: Sequence[object]
) -> bytes:
    view, leader, planned_at = controller.store, controller.leader, plans.planned_at
    role = "leader" if leader is None or leader.may_act() else "standby"
    stored = view.all(DISRUPTIONS).values()
    latest = nlargest(MAX_COMMANDS, stored, key=lambda c: (c.is_running, c.sort_key))
    commands = [command for command in list_commands(view) if command.is_observed]
    pools = pool_history.summarize(view, commands, controller.ports.clock.now())
    current = (pool for pool in pools.observed if not pool.has_ended)
    observed = (" ".join(history_text.describe_observed(pool)) for pool in current)
    return msgspec.json.encode(
        {
            "role": f"{role}, observe mode" if view.identity.is_observing else role,
            "overview": overview,
            "plannedAt": planned_at and planned_at.wall,
            "ageSeconds": planned_at and round(controller.ports.clock.now().mono - planned_at.mono),
            "isOutdated": plans.is_outdated(),
            "waitSeconds": ceil(plans.get_wait_s()),
            "progress": plans.progress,
            "error": plans.error,
            "running": build_entries(view, (c for c in latest if c.is_running)),
            "past": build_entries(view, (c for c in latest if not c.is_running)),
            "pools": [*measured, *({"text": text, "rows": []} for text in observed)],
            "omitted": len(stored) - len(latest),
        }
    )
