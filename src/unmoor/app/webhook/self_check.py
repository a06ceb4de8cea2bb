"""Checks that the API server reaches the webhook, since failing open is silent.

The leader evicts a pod that does not exist, as a dry run. The webhook refuses that. If the API
server cannot reach it, the request is admitted, and ends with 404.
"""

from collections.abc import Callable
from http import HTTPStatus

import structlog

from unmoor.app.webhook.rotation import CertificateRotation
from unmoor.model import names
from unmoor.model.kinds import NAMESPACES, PODS
from unmoor.model.state.snapshot import View
from unmoor.runtime.ports import Api, ApiError, Clock, Unreachable

INTERVAL_S = 15.0
RETRY_S = 1.0
TOLERANCE_S = 20.0
"""A new leader's pod may take this long to become an endpoint of the Service."""

log = structlog.get_logger()


class SelfCheck:
    """The result of the dry runs, for the Lease and the metric."""

    def __init__(self, api: Api, clock: Clock, view: View, rotation: CertificateRotation) -> None:
        self.status = names.WEBHOOK_UNCHECKED
        """``WEBHOOK_UNCHECKED``, ``WEBHOOK_REACHABLE``, or else the cause of the failure."""
        self._api, self._clock, self._view, self._rotation = api, clock, view, rotation
        self._failing_since: float | None = None

    @property
    def is_failing(self) -> bool:
        return self.status not in {names.WEBHOOK_UNCHECKED, names.WEBHOOK_REACHABLE}

    async def run(self, is_leader: Callable[[], bool]) -> None:
        """Check until cancelled, while this replica leads."""
        while True:
            if is_leader():
                await self.check()
            else:
                self.status, self._failing_since = names.WEBHOOK_UNCHECKED, None
            has_passed = self.status == names.WEBHOOK_REACHABLE and self._failing_since is None
            await self._clock.sleep(INTERVAL_S if has_passed else RETRY_S)

    async def check(self) -> None:
        try:
            problem = await self._find_problem()
        except Unreachable:
            return  # The API server is unreachable, so the webhook's state is unknown.
        now = self._clock.now().mono
        if not problem:
            if self.status != names.WEBHOOK_REACHABLE:
                log.info("the webhook is reachable")
            self.status, self._failing_since = names.WEBHOOK_REACHABLE, None
        elif self._failing_since is None:
            self._failing_since = now
        elif now >= self._failing_since + TOLERANCE_S and problem != self.status:
            log.error("the webhook is unreachable, so it holds no eviction", problem=problem)
            self.status = problem

    async def _find_problem(self) -> str:
        if self._rotation.webhook is None:
            return self._rotation.problem or "it is not registered"
        if (namespace := self._choose_namespace()) is None:
            return "its namespaceSelector matches no namespace"
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": names.WEBHOOK_CHECK_POD, "namespace": namespace},
        }
        ref = PODS.ref(names.WEBHOOK_CHECK_POD, namespace)
        try:
            await self._api.create(ref, eviction, subresource="eviction", dry_run=True)
        except ApiError as error:
            if names.WEBHOOK_CHECK_REPLY in error.message:
                return ""
            if error.code != HTTPStatus.NOT_FOUND:
                return f"a dry run of an eviction failed: {error.message}"
        return self._rotation.problem or "the API server admitted a dry run without its answer"

    def _choose_namespace(self) -> str | None:
        """Prefer unmoor's own, unless the webhook leaves it out."""
        webhook, own = self._rotation.webhook, self._view.identity.namespace
        covered = (
            namespace.name
            for namespace in self._view.all(NAMESPACES).values()
            if webhook
            and webhook.namespace_selector.matches(namespace.metadata.labels)
            and not namespace.is_deleting
        )
        return min(covered, key=lambda name: (name != own, name), default=None)
