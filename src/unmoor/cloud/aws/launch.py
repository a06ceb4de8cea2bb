"""Launches at most one instance per launch token, even if responses are lost.

EC2 honours a client token only for identical parameters, uses it up even when the fleet launches
nothing, and may not show a new instance for minutes. So:

* The launch token is also an instance tag, which is looked up before every launch.
* The n-th fleet of a launch has the client token ``hash(launch token, n)``. Fleet n + 1 is sent
only after EC2 has reported that fleet n launched nothing. A restarted process starts at 0, and gets
either the earlier response or a parameter mismatch.
* A rejected call does not advance n: EC2 has no record of it, so a retry may still launch.
* A mismatch means that an earlier call reached EC2. Only the tag is checked from then on.
* After any other error except insufficient capacity, the NodeClaim keeps its launch token.

If a spot fleet launches nothing, an on-demand one follows where the pool allows it, but not after
throttling or an internal error. If EC2 rejects the whole call for a quota, the launch ends, and the
next NodeClaim falls back.
"""

import asyncio
import hashlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

import structlog

from unmoor.cloud.aws import errors
from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.aws.discovery import Discovery
from unmoor.cloud.aws.errors import AwsError
from unmoor.cloud.aws.fleet import FleetRequest
from unmoor.cloud.aws.instances import Instances, provider_id
from unmoor.cloud.aws.launch_templates import LaunchTemplates
from unmoor.model.cloudprovider.types import (
    CloudInstance,
    InstanceState,
    LaunchRequest,
    OfferingName,
)
from unmoor.model.core.meta import JSON
from unmoor.model.moment import HOUR, MINUTE
from unmoor.model.resources import PODS
from unmoor.runtime.ports import Clock, CloudError, Unreachable
from unmoor.runtime.tasks import gather_in_order

CONSISTENCY_WINDOW_S = 5 * MINUTE
"""How long EC2 may take to show a new instance."""
STATE_TTL_S = HOUR

log = structlog.get_logger()


@dataclass
class _TokenState:
    """In-memory state of a launch token. Losing it only costs time.

    ``spent`` counts the fleets that launched nothing. ``unanswered`` is the fleet whose response
    was lost. ``sold_out`` holds the offerings without capacity that no caller was told of yet.
    """

    used_at: float
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    spent: int = 0
    unanswered: FleetRequest | None = None
    mismatch_at: float | None = None
    instance: CloudInstance | None = None
    sold_out: list[OfferingName] = field(default_factory=list)

    def take_sold_out(self) -> tuple[OfferingName, ...]:
        taken, self.sold_out = tuple(dict.fromkeys(self.sold_out)), []
        return taken


class Launcher:
    """Sends the fleets of a launch in order, until one returns an instance."""

    def __init__(
        self,
        client: AwsClient,
        clock: Clock,
        instances: Instances,
        templates: LaunchTemplates,
        discovery: Discovery,
    ) -> None:
        self._client = client
        self._clock = clock
        self._instances = instances
        self._templates = templates
        self._discovery = discovery
        self._tokens: dict[str, _TokenState] = {}

    async def launch(
        self, request: LaunchRequest, plan: Callable[[], Awaitable[Sequence[FleetRequest]]]
    ) -> CloudInstance:
        """Return the token's instance. ``plan`` is called only if there is none yet."""
        state = self._state(request.token)
        async with state.lock:
            try:
                instance = await self._instances.find_by_token(request.token) or state.instance
                if instance is None and state.mismatch_at is None:
                    instance = state.instance = await self._create(request, state, plan)
            except CloudError as error:
                if isinstance(error, AwsError) and error.code == errors.TOKEN_MISMATCH:
                    state.mismatch_at, instance = self._clock.now().mono, None
                else:
                    # Raise a copy, because discovery and batched calls share one error object
                    # between several callers.
                    raise CloudError(
                        error.kind,
                        error.message,
                        sold_out=state.take_sold_out(),
                        keeps_token=error.kind != "insufficient-capacity",
                    ) from None
        if instance is not None:
            return instance
        assert state.mismatch_at is not None
        if self._clock.now().mono < state.mismatch_at + CONSISTENCY_WINDOW_S:
            raise Unreachable("an earlier launch call reached EC2; waiting for its instance")
        raise CloudError("failed", "an earlier launch call reached EC2 and launched no instance")

    def _state(self, token: str) -> _TokenState:
        """Return a token's state, and drop expired ones. The dict is in order of last use."""
        now = self._clock.now().mono
        state = self._tokens[token] = self._tokens.pop(token, _TokenState(now))
        state.used_at = now
        while self._tokens[oldest := next(iter(self._tokens))].used_at + STATE_TTL_S < now:
            del self._tokens[oldest]
        return state

    async def _create(
        self,
        request: LaunchRequest,
        state: _TokenState,
        plan: Callable[[], Awaitable[Sequence[FleetRequest]]],
    ) -> CloudInstance:
        fleets = list(await plan())
        if (resent := state.unanswered) is not None:
            others = [fleet for fleet in fleets if fleet.capacity_type != resent.capacity_type]
            fleets = [resent, *others]
        failures: list[JSON] = []
        for fleet in fleets:
            try:
                response = await self._create_fleet(request, state, fleet)
            except AwsError as error:
                state.sold_out += self._record_capacity_errors(fleet, [{"ErrorCode": error.code}])
                raise
            failures = response.get("Errors", [])
            state.sold_out += self._record_capacity_errors(fleet, failures)
            if result := _launched_result(response):
                instance = self._instance(request, fleet, result, state.take_sold_out())
                self._discovery.record_launch(instance.subnet, request.requests.get(PODS, 1))
                return instance
            # Any lasting error may concern only this capacity type, so the next fleet is tried.
            if not failures or _codes(failures) & errors.TRANSIENT:
                break
            if _codes(failures) - errors.INSUFFICIENT_CAPACITY:
                problem = _fleet_error(failures).message
                log.warning(
                    "fleet launched no instance", machine=request.node_claim, problem=problem
                )
        raise _fleet_error(failures)

    async def _create_fleet(
        self, request: LaunchRequest, state: _TokenState, fleet: FleetRequest
    ) -> JSON:
        """Send a fleet; if a launch template has disappeared, recreate it and retry once."""
        response: JSON = {}
        for is_retry in (False, True):
            await gather_in_order(
                self._templates.ensure(t, recreate=is_retry) for t in fleet.templates
            )
            try:
                response = await self._send(request, state, fleet)
            except AwsError as error:
                if is_retry or not fleet.templates or error.code not in errors.TEMPLATE_NOT_FOUND:
                    raise
                continue
            is_missing = _codes(response.get("Errors", [])) & errors.TEMPLATE_NOT_FOUND
            if _launched_result(response) or not (is_missing and fleet.templates):
                break
        return response

    async def _send(self, request: LaunchRequest, state: _TokenState, fleet: FleetRequest) -> JSON:
        token = hashlib.sha256(f"{request.token}/{state.spent}".encode()).hexdigest()
        state.unanswered = fleet
        try:
            resp = await self._client.call("ec2:CreateFleet", ClientToken=token, **fleet.parameters)
        except AwsError as error:
            if error.kind != "rate-limited":
                state.unanswered = None
            raise
        state.unanswered = None
        state.spent += not _launched_result(resp)
        return resp

    def _record_capacity_errors(
        self, fleet: FleetRequest, failures: Sequence[JSON]
    ) -> list[OfferingName]:
        """Return the offerings without capacity. An error without an override applies to all."""
        unavailable: dict[OfferingName, None] = {}
        for failure in failures:
            if failure.get("ErrorCode") not in errors.NO_CAPACITY:
                continue
            for offering, override in _matching_overrides(fleet, failure):
                unavailable[offering] = None
                if failure["ErrorCode"] == errors.SUBNET_FULL:
                    self._discovery.mark_full(override["SubnetId"])
        return list(unavailable)

    def _instance(
        self,
        request: LaunchRequest,
        fleet: FleetRequest,
        result: JSON,
        unavailable: tuple[OfferingName, ...],
    ) -> CloudInstance:
        """Build the instance from the response: DescribeInstances may not show it yet."""
        matches = _matching_overrides(fleet, result)
        if len(matches) != 1:
            raise Unreachable("ec2:CreateFleet did not name its offering; waiting for the instance")
        offering, override = matches[0]
        return CloudInstance(
            provider_id=provider_id(offering.zone, result["InstanceIds"][0]),
            state=InstanceState.PENDING,
            instance_type=offering.instance_type,
            zone=offering.zone,
            capacity_type=offering.capacity_type,
            cluster=request.cluster,
            token=request.token,
            node_claim=request.node_claim,
            image=override.get("ImageId", ""),
            subnet=override["SubnetId"],
            security_groups=fleet.security_groups,
            launched_at=self._clock.now().wall,
            unavailable_offerings=unavailable,
        )


def _launched_result(response: JSON) -> JSON | None:
    """Return the result that has an instance. If there is one, the launch succeeded despite any
    errors.
    """
    return next((item for item in response.get("Instances", ()) if item.get("InstanceIds")), None)


def _codes(failures: Sequence[JSON]) -> set[str]:
    return {failure.get("ErrorCode", "") for failure in failures}


def _matching_overrides(fleet: FleetRequest, result: JSON) -> list[tuple[OfferingName, JSON]]:
    echoed = result.get("LaunchTemplateAndOverrides", {}).get("Overrides", {})
    keys = echoed.keys() & {"InstanceType", "SubnetId", "AvailabilityZone"}
    return [
        (offering, override)
        for offering, override in fleet.overrides.items()
        if all(override[key] == echoed[key] for key in keys)
    ]


def _fleet_error(failures: Sequence[JSON]) -> CloudError:
    """Return the most actionable failure. Quota errors rank next to last, and capacity errors
    last.
    """
    if not failures:
        return CloudError("failed", "ec2:CreateFleet returned neither an instance nor an error")
    failure = min(
        failures,
        key=lambda item: (
            item.get("ErrorCode") in errors.NO_CAPACITY,
            item.get("ErrorCode") in errors.INSUFFICIENT_CAPACITY,
        ),
    )
    code, message = failure.get("ErrorCode", ""), failure.get("ErrorMessage", "")
    error = errors.classify("ec2:CreateFleet", code, message)
    return error if isinstance(error, CloudError) else CloudError("failed", str(error))
