"""Keeps the served certificate and ``caBundle`` in step, so that a renewal fails no request.

The webhook fails open, so one failed handshake would let an eviction through. A renewal therefore
has three steps, which each replica takes on its own:

1. The new certificate is added to ``caBundle``, beside the one that is being served.
2. After ``SWITCH_AFTER_S``, every API server and replica trusts it, and it is served.
3. After ``PRUNE_AFTER_S``, every replica has switched, and the others are removed.
"""

import ssl
from http import HTTPStatus
from typing import Any

import msgspec
import structlog

from unmoor.app.webhook import certificate
from unmoor.app.webhook.certificate import KeyPair
from unmoor.app.webhook.registration import Registration, decode, encode, find_webhook
from unmoor.kube.auth.tls import load_key_pair
from unmoor.kube.errors import ConfigError
from unmoor.model import names
from unmoor.model.core.admission import Webhook
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import VALIDATING_WEBHOOKS
from unmoor.runtime.ports import Api, ApiError, Clock, PortError

SYNC_INTERVAL_S = 5.0
RETRY_S = 1.0
SWITCH_AFTER_S = 3 * SYNC_INTERVAL_S
PRUNE_AFTER_S = 300.0
MAX_KEPT_CERTIFICATES = 4
"""This bounds ``caBundle`` if something keeps emptying the Secret."""

log = structlog.get_logger()


class CertificateRotation:
    """Provides the TLS contexts of one replica. ``sync`` brings them up to date."""

    def __init__(self, api: Api, clock: Clock, registration: Registration) -> None:
        self.server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.webhook: Webhook | None = None
        """The entry that was last read, if the API server is meant to call this process."""
        self.problem = ""
        """Why the last ``sync`` failed."""
        self._api, self._clock, self._registration = api, clock, registration
        self._served: KeyPair | None = None
        self._trusted: list[str] = []
        self._client_context = certificate.build_client_context(())
        self._newest = ("", 0.0)
        """The newest certificate, and since when it has been seen in ``caBundle`` (monotonic)."""

    @property
    def is_serving(self) -> bool:
        return self._served is not None

    def get_client_tls(self) -> dict[str, Any]:
        """Return the request arguments with which a replica verifies the leader."""
        return {"ssl": self._client_context, "server_hostname": self._registration.host}

    async def run(self) -> None:
        """Synchronize until cancelled."""
        while True:
            await self._clock.sleep(SYNC_INTERVAL_S if await self.sync() else RETRY_S)

    async def sync(self) -> bool:
        """Take the step that is due, and return False if the next should follow soon."""
        try:
            pair = await self._registration.provide_key_pair(self._clock.now().wall)
            configuration = await self._registration.provide_configuration()
            if configuration is None:
                self.webhook = None
                self._serve(pair)
            elif not find_webhook(configuration):
                name = configuration["metadata"]["name"]
                self._report(f"the configuration {name} has no webhook {names.WEBHOOK_NAME}")
                return True
            else:
                await self._rotate(pair, configuration)
        except PortError as error:
            if isinstance(error, ApiError) and error.code == HTTPStatus.CONFLICT:
                return False
            self._report(error.message if isinstance(error, ApiError) else str(error))
            return self.is_serving
        except ConfigError as error:
            self._report(f"{error.field}: {error.problem}", error.remedy)
            return self.is_serving
        self.problem = ""
        return configuration is not None

    async def _rotate(self, pair: KeyPair, configuration: JSON) -> None:
        entry = find_webhook(configuration)
        trusted = certificate.split_bundle(decode(entry["clientConfig"].get("caBundle")))
        is_trusted = pair.certificate in trusted
        is_known = is_trusted and self._newest[0] == pair.certificate
        age_s = self._clock.now().mono - self._newest[1] if is_known else 0.0
        served = self._served or pair
        # A replica that was cut off during a renewal finds its own certificate removed.
        if age_s >= SWITCH_AFTER_S or (is_trusted and served.certificate not in trusted):
            served = pair
        desired = trusted
        if age_s >= PRUNE_AFTER_S:
            desired = [pair.certificate]
        elif not is_trusted:
            kept = trusted[-MAX_KEPT_CERTIFICATES:]
            desired = [*dict.fromkeys((*kept, served.certificate, pair.certificate))]
        if desired != trusted:
            await self._publish(configuration, desired)
        if not is_known:
            self._newest = (pair.certificate, self._clock.now().mono)
        if desired != self._trusted:
            self._trusted, self._client_context = desired, certificate.build_client_context(desired)
        self._serve(served)
        self.webhook = msgspec.convert(entry, Webhook)

    async def _publish(self, configuration: JSON, trusted: list[str]) -> None:
        """A merge patch replaces a whole list, so the version protects the other fields."""
        find_webhook(configuration)["clientConfig"]["caBundle"] = encode("".join(trusted))
        meta = configuration["metadata"]
        patch = {
            "metadata": {"resourceVersion": meta["resourceVersion"]},
            "webhooks": configuration["webhooks"],
        }
        await self._api.patch(VALIDATING_WEBHOOKS.ref(meta["name"]), patch)

    def _serve(self, pair: KeyPair) -> None:
        if pair != self._served:
            load_key_pair(self.server_context, pair.certificate, pair.key)
            if self._served is not None:
                log.info("the webhook serves its new certificate")
            self._served = pair

    def _report(self, problem: str, remedy: str = "") -> None:
        if problem != self.problem:
            remedy = remedy or self._registration.remedy
            log.error("cannot update the webhook's certificate", problem=problem, remedy=remedy)
        self.problem = problem
