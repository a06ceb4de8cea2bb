"""API and cloud port wrappers that drop, delay and reject calls.

Each fault has its own probability and is off by default. A rejected call had no effect, except that
a launch error with ``keeps_token`` may have created an instance. A call whose response is lost did
take effect. When a watch is cut, the next watch replays the missed events.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from math import inf
from random import Random

import msgspec

from unmoor.model.cloudprovider.types import (
    CloudInstance,
    InstanceState,
    InstanceType,
    LaunchRequest,
    OfferingName,
)
from unmoor.model.karpenter.discovery import Selection, SelectorTerms
from unmoor.model.kinds import Resource
from unmoor.model.names import INSTANCE_TYPE
from unmoor.runtime.middleware import ApiCall, ApiMiddleware
from unmoor.runtime.ports import (
    ALL,
    Api,
    ApiError,
    Clock,
    Cloud,
    CloudError,
    ObjectChange,
    Query,
    Unreachable,
    WatchEvent,
)
from unmoor.sim.controller import Seconds

type Ratio = tuple[int, int]
"""A probability as (numerator, denominator)."""
NEVER: Ratio = (0, 1)
ALWAYS: Ratio = (1, 1)


WATCH_CATCH_UP_S = 60.0
"""After a hung watch is abandoned, the cache can stay stale for this long."""


class ApiFaults(msgspec.Struct, frozen=True, kw_only=True):
    """Probabilities of API faults, per request or watch event."""

    lost_request: Ratio = NEVER
    """Raises Unreachable; the request had no effect."""
    lost_answer: Ratio = NEVER
    """Raises Unreachable; the request took effect."""
    conflict: Ratio = NEVER
    """409 for a patch, update or delete."""
    too_many: Ratio = NEVER
    """429 with Retry-After, as from API Priority and Fairness."""
    server_error: Ratio = NEVER
    """500; the request had no effect."""
    slow: Ratio = NEVER
    slow_s: Seconds = (0.05, 5.0)
    watch_cut: Ratio = NEVER
    """The stream ends before this event."""
    watch_expired: Ratio = NEVER
    """410 when a watch is opened."""
    watch_late: Ratio = NEVER
    """Delays this event and those behind it."""
    late_s: Seconds = (0.1, 3.0)
    watch_silent: Ratio = NEVER
    """From this event on, the stream hangs without closing."""


class CloudFaults(msgspec.Struct, frozen=True, kw_only=True):
    """Probabilities of cloud faults, per call."""

    lost_request: Ratio = NEVER
    lost_answer: Ratio = NEVER
    rate_limited: Ratio = NEVER
    stock_out: Ratio = NEVER
    """A launch fails with insufficient capacity."""
    failed: Ratio = NEVER
    """The call fails with a generic error; neither it nor an earlier launch with the same token had
    an effect.
    """
    slow: Ratio = NEVER
    slow_s: Seconds = (0.1, 20.0)
    lagging: Ratio = NEVER
    """Lists reflect a launch or termination only after a delay."""
    lag_s: Seconds = (1.0, 60.0)
    invisible: Ratio = NEVER
    """For a while after its launch, get and terminate do not find an instance and list omits it."""
    invisible_s: Seconds = (5.0, 290.0)
    keeps_token: Ratio = NEVER
    """A launch fails before or after creating the instance, so it must be retried with the same
    token.
    """
    token_pending: Ratio = NEVER
    """Retrying a launch fails for as long as the instance that its token created is invisible."""
    consistency_seed: int = 0
    """Seeds ``invisible``, ``keeps_token`` and ``token_pending`` separately, so that they do not
    change the random draws of the other faults.
    """


RETRY_AFTER_S = 1.0
CONFLICTING_VERBS = frozenset({"replace", "patch", "delete"})
"""Verbs that modify an existing object and so can conflict."""


class _FaultSampler:
    """Decides whether to inject a fault. A disabled fault consumes no random numbers."""

    def __init__(self, rng: Random, clock: Clock) -> None:
        self.is_disabled = False
        self.counts: Counter[str] = Counter()
        self.rng = rng
        self.clock = clock

    def should_inject(self, fault: str, ratio: Ratio, rng: Random | None = None) -> bool:
        hits, total = ratio
        if hits <= 0 or self.is_disabled:
            return False
        if (rng or self.rng).randrange(total) >= hits:
            return False
        self.counts[fault] += 1
        return True

    async def delay(self, seconds: Seconds) -> None:
        await self.clock.sleep(self.rng.uniform(*seconds))


class FaultyApi(ApiMiddleware):
    """An API port that injects faults in front of another."""

    def __init__(self, api: Api, rng: Random, clock: Clock, faults: ApiFaults) -> None:
        super().__init__(api)
        self.faults = faults
        self.admit: Callable[[ApiCall], None] = lambda _call: None
        """Stands in for admission control: it refuses a request by raising an ApiError."""
        self._hung_watches = 0
        self._hung_since = 0.0
        self._hung_until = -inf
        self._sampler = _FaultSampler(rng, clock)

    @property
    def counts(self) -> Counter[str]:
        return self._sampler.counts

    def disable_faults(self) -> None:
        self._sampler.is_disabled = True

    def enable_faults(self) -> None:
        self._sampler.is_disabled = False

    async def watch[T](
        self, resource: Resource[T], query: Query = ALL, *, since: str
    ) -> AsyncIterator[WatchEvent[T]]:
        """Watch with expired, cut, late or hung streams, but without gaps or reordering."""
        sampler, faults = self._sampler, self.faults
        if since and sampler.should_inject("watch_expired", faults.watch_expired):
            raise ApiError(410, "Expired", "too old resource version (injected)")
        may_fail = any(
            hits for hits, _ in (faults.watch_cut, faults.watch_late, faults.watch_silent)
        )
        async for event in self._api.watch(resource, query, since=since):
            if may_fail and isinstance(event, ObjectChange):
                if sampler.should_inject("watch_cut", faults.watch_cut):
                    return
                if sampler.should_inject("watch_late", faults.watch_late):
                    await sampler.delay(faults.late_s)
                if sampler.should_inject("watch_silent", faults.watch_silent):
                    await self._hang()
            yield event

    @property
    def stale_since(self) -> float | None:
        """The time since which the cache may be stale because of hung watches, or None.

        Hangs in quick succession count as one, because a restarted watch can hang again before it
        has caught up.
        """
        now = self._sampler.clock.now().mono
        is_stale = bool(self._hung_watches) or now < self._hung_until + WATCH_CATCH_UP_S
        return self._hung_since if is_stale else None

    async def _hang(self) -> None:
        if self.stale_since is None:
            self._hung_since = self._sampler.clock.now().mono
        self._hung_watches += 1
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            self._hung_watches -= 1
            self._hung_until = self._sampler.clock.now().mono

    async def _intercept[T](self, call: ApiCall, send: Callable[[], Awaitable[T]]) -> T:
        sampler, faults = self._sampler, self.faults
        if sampler.should_inject("slow", faults.slow):
            await sampler.delay(faults.slow_s)
        if sampler.should_inject("lost_request", faults.lost_request):
            raise Unreachable("the request was lost (injected)")
        if sampler.should_inject("too_many", faults.too_many):
            raise ApiError(
                429, "TooManyRequests", "too many requests (injected)", retry_after_s=RETRY_AFTER_S
            )
        if sampler.should_inject("server_error", faults.server_error):
            raise ApiError(500, "InternalError", "internal server error (injected)")
        if call.verb in CONFLICTING_VERBS and sampler.should_inject("conflict", faults.conflict):
            raise ApiError(409, "Conflict", "the object has been modified (injected)")
        self.admit(call)
        is_lost = sampler.should_inject("lost_answer", faults.lost_answer)
        return await _call_or_lose_response(send, is_lost=is_lost)


class FaultyCloud:
    """A cloud port that injects faults in front of another."""

    def __init__(self, cloud: Cloud, rng: Random, clock: Clock, faults: CloudFaults) -> None:
        self.scheme = cloud.scheme
        self._cloud = cloud
        self.faults = faults
        self._sampler = _FaultSampler(rng, clock)
        self.fails_for_stopped = False
        """Reading a stopped instance fails, as in a zone outage, even with faults disabled."""
        self._stale_entries: dict[str, tuple[float, CloudInstance | None]] = {}
        self._token_rng = Random(f"consistency/{faults.consistency_seed}")

    @property
    def counts(self) -> Counter[str]:
        return self._sampler.counts

    def disable_faults(self) -> None:
        """Stop injecting faults; lists become consistent at once."""
        self._sampler.is_disabled = True
        self._stale_entries.clear()

    def enable_faults(self) -> None:
        self._sampler.is_disabled = False

    async def create(self, request: LaunchRequest) -> CloudInstance:
        """Launch; a new instance may be missing from lists for a while."""

        async def launch() -> CloudInstance:
            instance = await self._cloud.create(request)
            self._delay_listing(instance.provider_id, None)
            return instance

        existing = await self._find_launched(request)
        if self._sampler.should_inject("keeps_token", self.faults.keeps_token, self._token_rng):
            if existing is None and self._token_rng.randrange(2):
                await self._through(launch)
            raise CloudError("failed", "the launch did not complete (injected)", keeps_token=True)
        if existing is not None:
            if self._is_invisible(existing, "token_pending", self.faults.token_pending):
                message = "the token was used, and its instance is not visible yet (injected)"
                raise CloudError("failed", message, keeps_token=True)
            # A retry with the same token returns the instance, regardless of capacity.
            return await self._through(launch, may_fail=False)
        if self._sampler.should_inject("stock_out", self.faults.stock_out):
            unavailable = await self._requested_offerings(request)
            raise CloudError(
                "insufficient-capacity", "insufficient capacity (injected)", sold_out=unavailable
            )
        return await self._through(launch)

    async def _requested_offerings(self, request: LaunchRequest) -> tuple[OfferingName, ...]:
        type_names = {
            name
            for key, operator, values in request.requirements
            if key == INSTANCE_TYPE and operator == "In"
            for name in values
        }
        return tuple(
            OfferingName(it.name, offering.zone, offering.capacity_type)
            for it in await self._cloud.instance_types()
            if it.name in type_names
            for offering in it.offerings
        )

    async def _find_launched(self, request: LaunchRequest) -> CloudInstance | None:
        """Return the instance that has the request's token, if any. Ask the cloud, since another
        process may have launched it.
        """
        instances = await self._cloud.list(request.cluster)
        return next((instance for instance in instances if instance.token == request.token), None)

    def _is_invisible(self, instance: CloudInstance, fault: str, ratio: Ratio) -> bool:
        """Return whether the cloud still hides this new instance.

        The answer derives from the seed and the instance's ID, so that all processes get the same
        one.
        """
        hits, total = self.faults.invisible
        if not hits:
            return False
        rng = Random(f"consistency/{self.faults.consistency_seed}/{instance.provider_id}")
        for_s = rng.uniform(*self.faults.invisible_s) if rng.randrange(total) < hits else 0.0
        age_s = self._sampler.clock.now().since_s(instance.launched_at)
        return age_s < for_s and self._sampler.should_inject(fault, ratio, rng)

    async def _get_visible(self, provider_id: str) -> CloudInstance:
        instance = await self._cloud.get(provider_id)
        if self._is_invisible(instance, "invisible", ALWAYS):
            raise CloudError("not-found", f"no instance {provider_id} (injected)")
        return instance

    async def get(self, provider_id: str) -> CloudInstance:
        """Get an instance; a new one may not be found yet."""
        instance = await self._through(lambda: self._get_visible(provider_id))
        if self.fails_for_stopped and instance.state is InstanceState.STOPPED:
            raise Unreachable("the instance's zone is unreachable (injected)")
        return instance

    async def list(self, cluster: str) -> tuple[CloudInstance, ...]:
        """List instances; recent launches and terminations may not show yet."""
        instances = await self._through(lambda: self._cloud.list(cluster))
        now = self._sampler.clock.now().mono
        visible = []
        for instance in instances:
            if self._is_invisible(instance, "invisible", ALWAYS):
                continue
            until, previous = self._stale_entries.get(instance.provider_id, (now, instance))
            if now < until:
                visible.append(previous)
            else:
                self._stale_entries.pop(instance.provider_id, None)
                visible.append(instance)
        return tuple(instance for instance in visible if instance is not None)

    async def terminate(self, provider_id: str) -> None:
        """Terminate; lists may keep showing the previous state."""

        async def terminate_instance() -> None:
            previous = await self._get_visible(provider_id)
            await self._cloud.terminate(provider_id)
            self._delay_listing(provider_id, previous)

        await self._through(terminate_instance)

    async def instance_types(self) -> tuple[InstanceType, ...]:
        return await self._through(self._cloud.instance_types)

    async def discover(self, terms: SelectorTerms) -> Selection:
        return await self._through(lambda: self._cloud.discover(terms))

    def _delay_listing(self, provider_id: str, stale: CloudInstance | None) -> None:
        if provider_id in self._stale_entries:
            return
        if self._sampler.should_inject("lagging", self.faults.lagging):
            until = self._sampler.clock.now().mono + self._sampler.rng.uniform(*self.faults.lag_s)
            self._stale_entries[provider_id] = (until, stale)

    async def _through[T](self, call: Callable[[], Awaitable[T]], *, may_fail: bool = True) -> T:
        sampler, faults = self._sampler, self.faults
        if sampler.should_inject("slow", faults.slow):
            await sampler.delay(faults.slow_s)
        if sampler.should_inject("lost_request", faults.lost_request):
            raise Unreachable("the request was lost (injected)")
        if sampler.should_inject("rate_limited", faults.rate_limited):
            raise CloudError(
                "rate-limited", "request limit exceeded (injected)", retry_after_s=RETRY_AFTER_S
            )
        if may_fail and sampler.should_inject("failed", faults.failed):
            raise CloudError("failed", "the request failed (injected)")
        is_lost = sampler.should_inject("lost_answer", faults.lost_answer)
        return await _call_or_lose_response(call, is_lost=is_lost)


async def _call_or_lose_response[T](call: Callable[[], Awaitable[T]], *, is_lost: bool) -> T:
    """Make the call. If ``is_lost``, raise Unreachable instead of returning its result or error."""
    if not is_lost:
        return await call()
    try:
        await call()
    except (ApiError, CloudError) as error:
        raise Unreachable("the response was lost (injected)") from error
    raise Unreachable("the response was lost (injected)")
