"""Calls validating admission webhooks on ``pods/eviction``, as kube-apiserver does.

They are called at once, before the pod is read and its PDB is checked, and the first refusal
reaches the client. No other request is admitted by webhooks, and ``matchConditions`` are not
evaluated.

A stored configuration is called only if its URL is on loopback. A Service has no endpoints here,
and a configuration that was loaded from a real cluster must not reach that cluster's webhook.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from http import HTTPStatus
from ipaddress import ip_address
from itertools import count
from urllib.parse import urlsplit
from uuid import UUID

import msgspec

from unmoor.model.core.meta import JSON, Ref
from unmoor.runtime.ports import ApiError, Unreachable
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.eviction import selector_matches
from unmoor.sim.apiserver.storage import ApiStorage

DEFAULT_TIMEOUT_S = 10
_REVIEW = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview"}
_KIND = {"group": "policy", "version": "v1", "kind": "Eviction"}
_RESOURCE = {"group": "", "version": "v1", "resource": "pods"}
_RULE_VALUES = {
    "operations": {"CREATE", "*"},
    "apiGroups": {"", "*"},
    "apiVersions": {"v1", "*"},
    "resources": {"pods/eviction", "pods/*", "*/eviction", "*/*"},
}

Call = Callable[[bytes], Awaitable[bytes]]
"""Sends an AdmissionReview to a webhook, and returns the response. Raises Unreachable."""


class _Status(msgspec.Struct):
    code: int = 0
    reason: str = ""
    message: str = ""
    details: JSON | None = None


class _Response(msgspec.Struct):
    uid: str = ""
    allowed: bool = False
    status: _Status | None = None


class _Review(msgspec.Struct):
    response: _Response


class ValidatingWebhooks:
    """The webhooks of one server. Each is an entry of a ValidatingWebhookConfiguration."""

    def __init__(self, store: ApiStorage) -> None:
        self.in_process: list[tuple[JSON, Call]] = []
        """Webhooks that are called without a network, and therefore also in virtual time."""
        self.post: Callable[[JSON, bytes], Awaitable[bytes]] | None = None
        """Calls a stored webhook, given its ``clientConfig``. The HTTP server sets it."""
        self.pace = 1.0
        """How many seconds pass on the event loop per second of a stored webhook's time."""
        self.observers: list[Callable[[Ref], None]] = []
        """Each is called with the pod of every eviction but a dry run, before any webhook."""
        self._store = store
        self._requests = count(1)

    async def admit(
        self, ref: Ref, subresource: str, body: JSON, *, user: JSON, dry_run: bool
    ) -> None:
        """Raise ApiError if a webhook refuses the creation. ``user`` is a UserInfo."""
        if (ref.kind, subresource) != ("Pod", "eviction"):
            return
        if not dry_run:
            for observer in self.observers:
                observer(ref)
        matching = [found for found in self._list() if self._matches(found[0], ref, body)]
        if not matching:
            return
        request = _build_request(ref, body, user, dry_run=dry_run)
        calls = (self._call(*found, request) for found in matching)
        if refusal := next(filter(None, await asyncio.gather(*calls)), None):
            raise refusal

    def _list(self) -> Iterator[tuple[JSON, Call, float]]:
        yield from ((webhook, call, 1.0) for webhook, call in self.in_process)
        table = self._store.tables.get("ValidatingWebhookConfiguration")
        if table is None or self.post is None:
            return
        for key in table.sorted_keys():
            for webhook in filter(None, table.objects[key].get("webhooks") or ()):
                config = webhook.get("clientConfig") or {}
                if _is_on_loopback(config.get("url") or ""):
                    yield webhook, partial(self.post, config), self.pace

    def _matches(self, webhook: JSON, ref: Ref, eviction: JSON) -> bool:
        """``objectSelector`` sees the labels of the Eviction, not those of the pod."""
        namespace = self._store.tables["Namespace"].objects.get(("", ref.namespace), {})
        labels = _get_labels(namespace) | {"kubernetes.io/metadata.name": ref.namespace}
        return (
            any(map(_is_about_evictions, filter(None, webhook.get("rules") or ())))
            and selector_matches(webhook.get("namespaceSelector") or {}, labels)
            and selector_matches(webhook.get("objectSelector") or {}, _get_labels(eviction))
        )

    async def _call(self, webhook: JSON, call: Call, pace: float, request: JSON) -> ApiError | None:
        name, uid = webhook.get("name", ""), str(UUID(int=next(self._requests)))
        review = msgspec.json.encode(_REVIEW | {"request": request | {"uid": uid}})
        try:
            async with asyncio.timeout((webhook.get("timeoutSeconds") or DEFAULT_TIMEOUT_S) * pace):
                response = msgspec.json.decode(await call(review), type=_Review).response
        except TimeoutError:
            problem = "failed to call webhook: context deadline exceeded"
        except (Unreachable, msgspec.DecodeError) as error:
            problem = f"failed to call webhook: {error}"
        else:
            if response.uid == uid:
                return None if response.allowed else _refuse(name, response.status or _Status())
            problem = (
                "received invalid webhook response: "
                f'expected response.uid="{uid}", got "{response.uid}"'
            )
        if webhook.get("failurePolicy") == "Ignore":
            return None
        text = f'Internal error occurred: failed calling webhook "{name}": {problem}'
        return errors.new_error(500, "InternalError", text)


def _build_request(ref: Ref, eviction: JSON, user: JSON, *, dry_run: bool) -> JSON:
    return {
        "kind": _KIND,
        "requestKind": _KIND,
        "resource": _RESOURCE,
        "requestResource": _RESOURCE,
        "subResource": "eviction",
        "requestSubResource": "eviction",
        "name": ref.name,
        "namespace": ref.namespace,
        "operation": "CREATE",
        "userInfo": user,
        "object": eviction,
        "oldObject": None,
        "dryRun": dry_run,
    }


def _refuse(name: str, status: _Status) -> ApiError:
    explanation = status.message or status.reason
    text = f'admission webhook "{name}" denied the request'
    text += f": {explanation}" if explanation else " without explanation"
    code = max(status.code, HTTPStatus.BAD_REQUEST.value)
    retry_after_s = (status.details or {}).get("retryAfterSeconds", 0)
    return errors.new_error(code, status.reason, text, status.details, retry_after_s)


def _is_about_evictions(rule: JSON) -> bool:
    return rule.get("scope") != "Cluster" and not any(
        values.isdisjoint(rule.get(field) or ()) for field, values in _RULE_VALUES.items()
    )


def _get_labels(obj: JSON) -> dict[str, str]:
    return (obj.get("metadata") or {}).get("labels") or {}


def _is_on_loopback(url: str) -> bool:
    try:
        host = urlsplit(url).hostname or ""
        return host == "localhost" or ip_address(host).is_loopback
    except ValueError:
        return False
