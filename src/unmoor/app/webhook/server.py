"""Listens with TLS for the API server's reviews, and for those that another replica passes on."""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import NamedTuple
from urllib.parse import urlsplit

import aiohttp
import structlog

from unmoor.app.operator.probes import ALL_INTERFACES, listen
from unmoor.app.surge_undo import SurgeUndoer
from unmoor.app.webhook.handler import PATH, LeaderClient, build_routes
from unmoor.app.webhook.registration import ChartRegistration, Registration, UrlRegistration
from unmoor.app.webhook.rotation import CertificateRotation
from unmoor.app.webhook.self_check import SelfCheck
from unmoor.drain.surges.surge_undo import UndoAction
from unmoor.model import names
from unmoor.model.formatting import format_host_port
from unmoor.runtime.operator import Operator
from unmoor.runtime.ports import PortError

WITHDRAW_TIMEOUT_S = 2.0
UNDO_TIMEOUT_S = 4.0
RESTART_S = 5.0

log = structlog.get_logger()


class WebhookOptions(NamedTuple):
    """``name`` is that of the chart's objects. With a ``url``, the process registers itself."""

    port: int = 9443
    name: str = "unmoor-webhook"
    url: str = ""


class WebhookServer:
    """The listener of a controller's webhook, with its certificate and its self-check."""

    def __init__(self, controller: Operator, options: WebhookOptions) -> None:
        assert controller.webhook is not None
        self._controller, self._webhook, self._options = controller, controller.webhook, options
        self._port = options.port
        api, clock = controller.ports.api, controller.ports.clock
        self._registration: Registration
        if options.url:
            name = f"{controller.options.lease_name}-url"
            self._registration = UrlRegistration(api, name, self._get_url, self._webhook.is_leading)
        else:
            self._registration = ChartRegistration(api, options.name, controller.options.namespace)
        self._rotation = CertificateRotation(api, clock, self._registration)
        self.self_check = SelfCheck(api, clock, controller.store, self._rotation)

    @property
    def problem(self) -> str:
        """Why the pod must not receive reviews yet. A later failure leaves it in the Service."""
        if self._rotation.is_serving:
            return ""
        return f"the webhook has no certificate: {self._rotation.problem or 'it is being issued'}"

    @asynccontextmanager
    async def serve(self, address: str | None) -> AsyncIterator[int]:
        """Serve until the block exits, and yield the bound port."""
        webhook, rotation = self._webhook, self._rotation
        where = ALL_INTERFACES if address is None else address
        async with AsyncExitStack() as stack:
            session = await stack.enter_async_context(aiohttp.ClientSession())
            webhook.forward = LeaderClient(session, "https", rotation.get_client_tls)
            routes, tls = build_routes(webhook), rotation.server_context
            self._port = await stack.enter_async_context(
                listen(routes, where, self._port, "--webhook-port", tls)
            )
            if host := os.environ.get("POD_IP") or address:
                webhook.address = format_host_port(host, self._port)
            stack.push_async_callback(self._withdraw)
            for work in (rotation.run, lambda: self.self_check.run(webhook.is_leading)):
                stack.push_async_callback(_stop, asyncio.create_task(self._keep_running(work)))
            yield self._port

    def _get_url(self) -> str:
        url = urlsplit(self._options.url)
        return f"https://{format_host_port(url.hostname or '', url.port or self._port)}{PATH}"

    async def _keep_running(self, work: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                await work()
            except Exception:  # The webhook still answers with the certificate that it has.
                log.exception("a task of the webhook crashed, please report this bug")
                await self._controller.ports.clock.sleep(RESTART_S)

    async def _withdraw(self) -> None:
        try:
            async with asyncio.timeout(WITHDRAW_TIMEOUT_S):
                is_unregistered = await self._registration.withdraw()
        except (PortError, TimeoutError) as error:
            log.warning(
                "cannot remove the webhook's configuration",
                problem=str(error) or "timed out",
                remedy="run `unmoor uninstall`, unless another replica has taken over",
            )
            return
        if is_unregistered and not self._controller.options.is_observing:
            await self._undo_surges()

    async def _undo_surges(self) -> None:
        """Nothing restarts a process outside the cluster, so its released pods would stay."""
        ports, remedy = self._controller.ports, "start unmoor again, or run `unmoor uninstall`"
        results = SurgeUndoer(ports.api, ports.clock).run(releaser=names.SURGED_BY_WEBHOOK)
        try:
            async with asyncio.timeout(UNDO_TIMEOUT_S):
                async for key, action, cause in results:
                    pod = "/".join(key)
                    if action is UndoAction.KEEP:
                        log.warning("a surge is not undone", pod=pod, problem=cause, remedy=remedy)
                    else:
                        log.info("ended a surge", pod=pod)
        except (PortError, TimeoutError) as error:
            problem = str(error) or "timed out"
            log.warning("a pod may still be released", problem=problem, remedy=remedy)


async def _stop(task: asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.wait([task])
