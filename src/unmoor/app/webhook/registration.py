"""Where the webhook is registered with the API server, and where its key pair is kept.

In the cluster, the chart creates the configuration and an empty Secret that all replicas share.
Outside it, the leader creates a configuration for its URL, and keeps the pair in memory.
"""

import base64
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from typing import Any, Protocol
from urllib.parse import urlsplit

import structlog

from unmoor.app.webhook import certificate
from unmoor.app.webhook.certificate import KeyPair
from unmoor.kube.secret import Secret
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import SECRETS, VALIDATING_WEBHOOKS
from unmoor.runtime.ports import Api, ApiError, DeleteOptions

TIMEOUT_S = 10
"""How long the API server waits for an answer before it admits the eviction."""

log = structlog.get_logger()


class Registration(Protocol):
    """The methods raise the API port's errors. The API server verifies the name ``host``."""

    host: str
    remedy: str
    """What to do if a request fails."""

    async def provide_key_pair(self, now: datetime) -> KeyPair:
        """Return the newest pair, after renewing it if that is due."""
        ...

    async def provide_configuration(self) -> JSON | None:
        """Return the configuration, or None if the API server is not meant to call this process."""
        ...

    async def withdraw(self) -> bool:
        """Remove what must not outlast the process, and return whether that ends the webhook."""
        ...


class ChartRegistration:
    """The configuration, the Service and the Secret have the same name."""

    remedy = "install the Helm chart with webhook.enabled, or outside the cluster use --webhook-url"

    def __init__(self, api: Api, name: str, namespace: str) -> None:
        self.host = f"{name}.{namespace}.svc"
        self._api = api
        self._secret = SECRETS.ref(name, namespace)
        self._configuration = VALIDATING_WEBHOOKS.ref(name)

    async def provide_key_pair(self, now: datetime) -> KeyPair:
        secret = await self._api.get(self._secret)
        data = secret.get("data") or {}
        pair = KeyPair(decode(data.get("tls.crt")), Secret(decode(data.get("tls.key"))))
        if not certificate.needs_renewal(pair, self.host, now):
            return pair
        pair = certificate.issue(self.host, now)
        patch = {
            # If two replicas renew at once, one gets a conflict and then reads the other's pair.
            "metadata": {"resourceVersion": secret["metadata"]["resourceVersion"]},
            "data": {"tls.crt": encode(pair.certificate), "tls.key": encode(pair.key.reveal())},
        }
        await self._api.patch(self._secret, patch)
        log.info("issued a certificate for the webhook", host=self.host)
        return pair

    async def provide_configuration(self) -> JSON:
        return await self._api.get(self._configuration)

    async def withdraw(self) -> bool:
        """The chart's objects stay for the other replicas."""
        return False


class UrlRegistration:
    """Only the leader registers, so the API server calls the process that counts evictions.

    A process that was killed leaves its configuration behind. The API server then calls its
    successor at that URL, which must be trusted while it still waits for the Lease.
    """

    remedy = f"use a kubeconfig that may get, create, patch and delete {VALIDATING_WEBHOOKS.plural}"

    def __init__(
        self, api: Api, name: str, get_url: Callable[[], str], is_leader: Callable[[], bool]
    ) -> None:
        """The URL's port may be known only once the server listens."""
        self.host = urlsplit(get_url()).hostname or ""
        self._api, self._get_url, self._is_leader = api, get_url, is_leader
        self._ref = VALIDATING_WEBHOOKS.ref(name)
        self._pair: KeyPair | None = None

    async def provide_key_pair(self, now: datetime) -> KeyPair:
        if self._pair is None or certificate.needs_renewal(self._pair, self.host, now):
            self._pair = certificate.issue(self.host, now)
        return self._pair

    async def provide_configuration(self) -> JSON | None:
        found = await self._find()
        if found is not None and self._is_own(found):
            return found
        if not self._is_leader():
            return None
        body = {
            "apiVersion": VALIDATING_WEBHOOKS.api_version,
            "kind": VALIDATING_WEBHOOKS.kind,
            "metadata": {"name": self._ref.name},
            "webhooks": [build_webhook({"url": self._get_url()})],
        }
        write = self._api.create if found is None else self._api.patch
        configuration = await write(self._ref, body)
        log.info("registered the webhook", configuration=self._ref.name, url=self._get_url())
        return configuration

    async def withdraw(self) -> bool:
        """Delete the configuration, unless the next leader has taken it over."""
        if (found := await self._find()) is None or not self._is_own(found):
            return False
        unchanged = DeleteOptions(resource_version=found["metadata"]["resourceVersion"])
        await self._api.delete(self._ref, unchanged)
        return True

    async def _find(self) -> JSON | None:
        try:
            return await self._api.get(self._ref)
        except ApiError as error:
            if not error.is_not_found(self._ref):
                raise
        return None

    def _is_own(self, configuration: JSON) -> bool:
        url: str = find_webhook(configuration).get("clientConfig", {}).get("url", "")
        return url == self._get_url()


def build_webhook(client_config: JSON) -> JSON:
    """Return the chart's webhook, without the conditions on users and on unmoor's own pods."""
    excluded = {"kubernetes.io/metadata.name": [names.NODE_LEASES], names.WEBHOOK: [names.FALSE]}
    expressions = [{"key": k, "operator": "NotIn", "values": v} for k, v in excluded.items()]
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/eviction"]}
    return {
        "name": names.WEBHOOK_NAME,
        "admissionReviewVersions": ["v1"],
        "clientConfig": client_config,
        "failurePolicy": "Ignore",
        "matchPolicy": "Equivalent",
        "namespaceSelector": {"matchExpressions": expressions},
        "rules": [rule | {"operations": ["CREATE"], "scope": "Namespaced"}],
        "sideEffects": "NoneOnDryRun",
        "timeoutSeconds": TIMEOUT_S,
    }


def find_webhook(configuration: JSON) -> JSON:
    """Return unmoor's entry of a configuration, or an empty one."""
    entries: list[JSON] = configuration.get("webhooks") or []
    return next((entry for entry in entries if entry.get("name") == names.WEBHOOK_NAME), {})


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def decode(value: Any) -> str:
    """Return the text of a base64 field, or "" if it is missing or has none."""
    with suppress(ValueError):
        return base64.b64decode(value or "").decode("ascii")
    return ""
