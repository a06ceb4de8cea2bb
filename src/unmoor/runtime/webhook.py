"""Answers the API server's reviews of evictions, on any replica.

Each replica admits what concerns no floor. Only the leader decides on the rest, and it counts an
admitted eviction before it looks at the next request. So two requests never spend the same spare
pod. The other replica passes them on, to the address on the Lease, from which the next leader also
inherits the counts. It also tells the leader of the evictions that it admits, for their records.

An answer runs on the event loop and reads the live view, so it never waits for a pass.
"""

import asyncio
import traceback
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from unmoor.drain.clients import client_waits, drainers
from unmoor.drain.webhook import answer, downtime, external_drain, reports
from unmoor.drain.webhook.answer import Answer, Result
from unmoor.model import kinds, names
from unmoor.model.core.admission_review import EvictionRequest, decode_request, encode_response
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.policy import drains
from unmoor.runtime import webhook_counts
from unmoor.runtime.leader_election import LeaderElector
from unmoor.runtime.ports import Api, PortError, Unreachable
from unmoor.runtime.reconcile.loop import ReconcileLoop
from unmoor.runtime.trace import StepRecord
from unmoor.runtime.webhook_records import DepartureTracker
from unmoor.steps.step import Step

NAME = "webhook-answers"
"""Logs and metrics list the answers under this controller."""
READ_TIMEOUT_S = 0.5
FORWARD_TIMEOUT_S = 3.0
NOTIFY_TIMEOUT_S = 0.5
LEADERLESS = (
    "unmoor has no leader that can count evictions, so it cannot tell whether the workload can "
    "spare this pod; keep retrying, check its Lease with `unmoor status`, or "
)

Forward = Callable[[str, bytes], Awaitable[bytes]]
"""Sends a review to the replica at an address, and returns the response. Raises Unreachable."""


class EvictionWebhook:
    """The webhook of one process. Whatever serves it sets ``address`` and ``forward``."""

    def __init__(self, api: Api, loop: ReconcileLoop, leader: LeaderElector | None) -> None:
        self.forward: Forward | None = None
        self._api, self._loop, self._leader = api, loop, leader
        self._store, self._clock = loop.store, loop.clock
        self._departures = DepartureTracker(loop, leader, self._record)
        self._store.subscribe(self._forget_ended)
        if leader is not None:
            store, now = self._store, self._clock.now
            leader.get_counts = lambda: webhook_counts.encode(store, now())
            leader.inherit_counts = lambda text: webhook_counts.inherit(store, text, now())

    @property
    def address(self) -> str:
        """Where the other replicas reach this one."""
        return self._leader.address if self._leader else ""

    @address.setter
    def address(self, address: str) -> None:
        if self._leader is not None:
            self._leader.address = address

    async def review(self, body: bytes) -> bytes:
        """Return the response to an AdmissionReview. Raises InvalidReview."""
        request = decode_request(body)
        if self.is_leading():
            return await self._decide(request)
        if not _is_check(request) and not await self._find_drained(request):
            await self._notify_leader(request, body)
            return encode_response(request)
        try:
            return await self._forward_to_leader(body)
        except Unreachable, TimeoutError:
            return self._answer_without_leader(request)

    async def review_as_leader(self, body: bytes) -> bytes:
        """Answer a review that another replica has passed on. It is never passed on again."""
        request = decode_request(body)
        if not self.is_leading():
            raise Unreachable("this replica is not the leader")
        return await self._decide(request)

    def is_leading(self) -> bool:
        return self._loop.is_running and self._loop.may_act()

    async def _decide(self, request: EvictionRequest) -> bytes:
        if _is_check(request):
            return encode_response(request, names.WEBHOOK_CHECK_REPLY)
        if (drained := await self._find_drained(request)) is None:
            self._departures.note_request(request)
            return encode_response(request)
        if not self.is_leading():  # The Lease has ended during the read of the node.
            return self._answer_without_leader(request)
        node, pod = drained
        moment = self._clock.now()
        try:
            with self._store.memos.unchanged():
                ctx = drains.build_client_context(self._store, node, moment, request.username)
                decided = answer.answer(ctx, pod)
            self._departures.note_request(request, decided)
            self._count(node, pod, decided, moment)
        except Exception:  # noqa: BLE001  # a bug; it is recorded, and must not block a drain
            self._record(Step(), moment, crash=traceback.format_exc())
            return encode_response(request)
        step = reports.report(self._store, pod, decided)
        await self._loop.interpreter.execute(step.effects)
        self._record(step, moment)
        return encode_response(request, decided.message if decided.result is Result.HELD else "")

    async def _find_drained(self, request: EvictionRequest) -> tuple[Node, Pod] | None:
        """Return the request's pod and its node, if that is being drained."""
        if (pod := answer.find_pod(self._store, request)) is None:
            return None
        if drained := self._get_drained(request):
            return drained
        # Evictions follow a cordon at once, so the watch may not have shown it yet.
        with suppress(PortError, TimeoutError):
            async with asyncio.timeout(READ_TIMEOUT_S):
                body = await self._api.get(kinds.NODES.ref(pod.node_name))
            self._store.ingest(kinds.NODES.kind, body)
        return self._get_drained(request)

    def _get_drained(self, request: EvictionRequest) -> tuple[Node, Pod] | None:
        pod = answer.find_pod(self._store, request)
        if pod is None or (node := self._store.node(pod.node_name)) is None:
            return None
        return (node, pod) if drainers.find_drainer(self._store, node) else None

    def _count(self, node: Node, pod: Pod, decided: Answer, moment: Moment) -> None:
        """Put the answer into the view, for the next request and for the reconcilers."""
        store = self._store
        is_held = decided.result is Result.HELD
        is_newly_held = is_held and not external_drain.is_awaited(store, pod, moment)
        seen = store.observation(QueryKind.EXTERNAL_DRAIN, node.name)
        is_changed = seen is None or seen.result != decided.waits
        if is_newly_held:
            self._departures.note_first_refusal(node, pod, moment)
        if is_held:
            store.record(QueryKind.REFUSED_EVICTION, pod.uid, Observation(moment, result=True))
            # If the eviction is unmoor's own, its pod must not count against the next request.
            store.forget_observation(QueryKind.EVICTION_IN_FLIGHT, pod.uid)
        elif decided.waits is not None:
            store.record(QueryKind.ADMITTED_EVICTION, pod.uid, Observation(moment, result=True))
        if decided.waits is not None and (is_changed or is_newly_held):
            store.record(QueryKind.EXTERNAL_DRAIN, node.name, Observation(moment, decided.waits))
        is_below_floor = decided.result in {Result.GAVE_WAY, Result.OBSERVED}
        if is_below_floor and (loss := downtime.find_loss(store, pod)):
            key = str(loss.workload)
            store.record(QueryKind.EVICTION_BELOW_FLOOR, key, Observation(moment, loss))

    def _forget_ended(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Drop what is known about a pod that is gone, and about a node that has lost its sign."""
        store = self._store
        if kind == kinds.PODS.kind and old is not None and new is None:
            store.forget_observation(QueryKind.ADMITTED_EVICTION, old.uid)
            store.forget_observation(QueryKind.REFUSED_EVICTION, old.uid)
        if kind != kinds.NODES.kind or old is None:
            return
        is_known = store.observation(QueryKind.EXTERNAL_DRAIN, old.name) is not None
        if is_known and (new is None or drainers.find_drainer(store, new) is None):
            store.forget_observation(QueryKind.EXTERNAL_DRAIN, old.name)
            for pod in store.pods_on(old.name):
                store.forget_observation(QueryKind.REFUSED_EVICTION, pod.uid)

    async def _notify_leader(self, request: EvictionRequest, body: bytes) -> None:
        """Pass on a request that is admitted anyway, so that the pod's record names its client."""
        pod = answer.find_pod(self._store, request)
        node = self._store.node(pod.node_name) if pod else None
        # The leader's answer is not used, so it must get no eviction that it could hold.
        if request.is_dry_run or (pod and not (node and drainers.is_opted_out(node))):
            return
        with suppress(Unreachable, TimeoutError):
            async with asyncio.timeout(NOTIFY_TIMEOUT_S):
                await self._forward_to_leader(body)

    async def _forward_to_leader(self, body: bytes) -> bytes:
        address = self._leader.holder_address if self._leader else ""
        if not address or self.forward is None:
            raise Unreachable("no leader has published its address")
        async with asyncio.timeout(FORWARD_TIMEOUT_S):
            return await self.forward(address, body)

    def _answer_without_leader(self, request: EvictionRequest) -> bytes:
        """Refuse what needs a count, as the API server does while a PDB's status is stale."""
        store, moment = self._store, self._clock.now()
        if (drained := self._get_drained(request)) is None:
            return encode_response(request)
        node, pod = drained
        ctx = drains.build_client_context(store, node, moment, request.username)
        if store.identity.is_observing or not answer.needs_count(ctx, pod):
            self._record(Step(metrics=(reports.count("admitted-without-leader"),)), moment)
            return encode_response(request)
        if drainers.has_notice(store, node):  # Its end may count from the first refusal.
            waits = {**ctx.drain.waits, **client_waits.record_refusal(ctx, pod)}
            store.record(QueryKind.EXTERNAL_DRAIN, node.name, Observation(moment, waits))
        self._record(reports.count_without_leader(node), moment)
        return encode_response(request, LEADERLESS + drainers.describe_opt_out(store, node, pod))

    def _record(self, step: Step[None], moment: Moment, crash: str = "") -> None:
        self._loop.record(
            StepRecord(NAME, "evictions", moment, self._store.version, step, (), crash)
        )


def _is_check(request: EvictionRequest) -> bool:
    return request.is_dry_run and request.name == names.WEBHOOK_CHECK_POD
