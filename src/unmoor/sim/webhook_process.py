"""One replica of ``unmoor run --mode webhook``, which the API server calls without a network."""

from collections.abc import Sequence

import msgspec

from unmoor.app.webhook.registration import build_webhook
from unmoor.model import names
from unmoor.runtime.leader_election import LeaseTimes
from unmoor.runtime.operator import WEBHOOK_MODE_KINDS, OperatorOptions
from unmoor.runtime.ports import Unreachable
from unmoor.runtime.trace import Observer
from unmoor.sim.environment import ControllerProcess, Environment

OPTIONS = OperatorOptions(
    lease=None, has_webhook=True, is_webhook_only=True, watched=WEBHOOK_MODE_KINDS
)


class WebhookProcess(ControllerProcess):
    """It is registered from the start, so the server fails open while the process is not ready."""

    def __init__(
        self, env: Environment, *, observers: Sequence[Observer] = (), has_lease: bool = False
    ) -> None:
        """``unmoor status`` finds the process only by its Lease."""
        leading = msgspec.structs.replace(
            OPTIONS, lease=LeaseTimes(), lease_name=names.WEBHOOK_LEASE
        )
        super().__init__(env, leading if has_lease else OPTIONS, observers=observers)
        env.server.webhooks.in_process.append((build_webhook({}), self._review))

    async def _review(self, body: bytes) -> bytes:
        controller = self.controller
        if not (self.is_running and controller and controller.is_ready and controller.webhook):
            raise Unreachable("connection refused")
        return await controller.webhook.review(body)
