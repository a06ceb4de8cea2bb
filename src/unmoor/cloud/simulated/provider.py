"""A cloud whose instances are API objects: ``instances.sim.unmoor.dev``.

It creates, patches and reads Instances; simulator controllers, in this process or another, run
them. It therefore works against both the in-memory and a real control plane. The simulator injects
faults (lost responses, rate limits, stale lists) in a wrapper.

An instance is named after its attempt token, so launches are idempotent. Capacity errors come from
the ConfigMap ``kube-system/unmoor-sim-cloud``, which lists one pattern per line under
``unavailable`` (``m5.* us-east-1a spot``) and is read at each launch.
"""

import hashlib
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import cached_property, partial
from typing import Any

import msgspec

from unmoor.cloud import offering_selection
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.plugins import CloudContext
from unmoor.cloud.simulated import account
from unmoor.cloud.simulated.interruptions import SimulatedInterruptions
from unmoor.engine.node_classes import volume_limits
from unmoor.engine.scheduling.instance_selection import OfferingChoice
from unmoor.model import names
from unmoor.model.cloudprovider.node_model import resolve_types
from unmoor.model.cloudprovider.types import (
    CloudInstance,
    InstanceState,
    InstanceType,
    LaunchRequest,
)
from unmoor.model.cluster import (
    SIMULATED_CLOUD_CONFIG,
    SIMULATED_SCHEME,
    UNAVAILABLE,
    Instance,
    InstanceSpec,
    NodeOverrides,
)
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.core.taint import UNREGISTERED
from unmoor.model.karpenter.discovery import Selection, SelectorTerms
from unmoor.model.kinds import INSTANCES
from unmoor.model.requirement import RequirementError, Requirements
from unmoor.runtime.paging import list_pages
from unmoor.runtime.ports import Api, ApiError, Clock, CloudError, Query, Unreachable

CLUSTER_LABEL = "sim.unmoor.dev/cluster"
"""Instance label that holds a digest of the cluster name, since the name itself may not be a valid
label value.
"""
ID_CHARS = 17
"""Hexadecimal digits in an instance's name, as on EC2."""
PAGE_SIZE = 500

_STATES = {
    "": InstanceState.PENDING,
    "Pending": InstanceState.PENDING,
    "Running": InstanceState.RUNNING,
    "Stopping": InstanceState.STOPPING,
    "Stopped": InstanceState.STOPPED,
    "ShuttingDown": InstanceState.SHUTTING_DOWN,
    "Terminated": InstanceState.TERMINATED,
}


def connect(context: CloudContext) -> AbstractAsyncContextManager[SimulatedCloud]:
    """Create the provider that is registered as the ``simulated`` entry point."""
    if context.api is None:
        raise CloudError("invalid", "the simulated cloud needs a connection to a cluster")
    book = context.price_book
    return nullcontext(SimulatedCloud(context.api, book.apply(ec2_types()) if book else ()))


class SimulatedCloud:
    """Implements ``Cloud`` by reading and writing Instance objects in the Kubernetes API."""

    scheme = SIMULATED_SCHEME

    def __init__(self, api: Api, types: tuple[InstanceType, ...] = ()) -> None:
        """Offer ``types``, by default those of the catalog."""
        self._api = api
        self._configured_types = types
        self.spreads_zones = False
        """Whether a launch picks any of the equally cheap zones, as Karpenter's launches do.

        Otherwise it picks the first by name, which is the one that a plan assumes.
        """

    @cached_property
    def _types(self) -> dict[str, InstanceType]:
        return {it.name: it for it in self._configured_types or ec2_types()}

    async def create(self, request: LaunchRequest) -> CloudInstance:
        """Create the Instance for the request's idempotency token, or return the existing one."""
        request = offering_selection.with_tenancy_label(request)
        name = instance_name(request.token)
        existing = await self._find_previous_launch(name)
        if existing is not None:
            return self._to_cloud_instance(existing)
        settings = await _map_errors(self._settings)
        chosen = self._choose(request, settings)
        attached = self._resolve_attachments(request, chosen, settings)
        body = _build_body(name, request, chosen, attached | self._overrides(request, chosen.type))
        created = await _map_errors(lambda: self._create_or_find(name, body))
        return self._to_cloud_instance(created)

    async def get(self, provider_id: str) -> CloudInstance:
        name = _parse_instance_name(provider_id)
        stored = await _map_errors(lambda: self._find(name))
        if stored is None:
            raise CloudError("not-found", f"instance {provider_id} not found")
        instance = self._to_cloud_instance(stored)
        if instance.provider_id != provider_id:
            raise CloudError(
                "not-found", f"instance {provider_id} not found; it is in {instance.zone}"
            )
        return instance

    async def list(self, cluster: str) -> tuple[CloudInstance, ...]:
        """List the instances of one cluster, sorted by name."""
        query = Query(labels=f"{CLUSTER_LABEL}={_digest(cluster)}")
        instances = await _map_errors(lambda: self._list(query, cluster))
        return tuple(sorted(instances, key=lambda i: i.provider_id.rpartition("/")[2]))

    async def terminate(self, provider_id: str) -> None:
        """Set ``spec.terminate``; the simulator's controller then terminates the instance."""
        instance = await self.get(provider_id)
        if instance.state is InstanceState.TERMINATED:
            raise CloudError("not-found", f"{provider_id} is terminated")
        await self._patch(provider_id, {"spec": {"terminate": True}})

    async def instance_types(self) -> tuple[InstanceType, ...]:
        """Return all instance types. As on a real cloud, capacity errors are not visible here."""
        return tuple(self._types.values())

    async def discover(self, terms: SelectorTerms) -> Selection:
        return self._discover(terms, await _map_errors(self._settings))

    def interruptions(self, clock: Clock) -> SimulatedInterruptions:
        return SimulatedInterruptions(self._api, clock)

    def _discover(self, terms: SelectorTerms, settings: dict[str, str]) -> Selection:
        zones = {offering.zone for it in self._types.values() for offering in it.offerings}
        return account.discover_resources(settings, terms, sorted(zones))

    def _resolve_attachments(
        self, request: LaunchRequest, chosen: OfferingChoice, settings: dict[str, str]
    ) -> dict[str, Any]:
        """Return the image, subnet and security groups that the node template currently selects."""
        selectors = request.node_class.selectors
        if selectors is None:
            return {}
        selection = self._discover(selectors, settings)
        labels = {**request.labels, **chosen.type.labels}
        images = [
            image.id
            for image in selection.images
            if Requirements.from_api(image.requirements).allows(labels)
        ]
        if not images and not selectors.is_launch_template:
            remedy = "select one by amiSelector, or choose another amiFamily"
            raise CloudError(
                "invalid", f"no {selectors.family} image for {chosen.type.name}: {remedy}"
            )
        zone = chosen.offering.zone
        subnets = [subnet.id for subnet in selection.subnets if subnet.zone in {"", zone}]
        return {
            "image": images[0] if images else "",
            "subnet": subnets[0] if subnets else "",
            "securityGroups": [group.id for group in selection.security_groups],
        }

    def _overrides(self, request: LaunchRequest, it: InstanceType) -> dict[str, Any]:
        """Return the spec fields that tell the simulated kubelet what the node class overrides."""
        base, reported = self._types[it.name], request.node_class.imported.volume_limits
        overrides = NodeOverrides(
            labels=None if it.labels == base.labels else it.labels,
            capacity=None if it.capacity == base.capacity else dict(it.capacity),
            allocatable=None if it.allocatable == base.allocatable else dict(it.allocatable),
            volume_limits=volume_limits(request.node_class, reported).for_type(it)
            if reported
            else {},
        )
        return {} if overrides == NodeOverrides() else {"node": msgspec.to_builtins(overrides)}

    def _resolve(
        self, request: LaunchRequest, settings: dict[str, str]
    ) -> tuple[InstanceType, ...]:
        """Return the requested instance types, adjusted for the node class.

        If no type has an image, images are ignored here so that ``_resolve_attachments`` can report
        the error.
        """
        named = offering_selection.filter_requested_types(self._types.values(), request)
        selectors = request.node_class.selectors
        selection = Selection() if selectors is None else self._discover(selectors, settings)
        resolve = partial(resolve_types, named, request.node_class, settings=request.settings)
        return resolve(selection) or resolve(Selection(subnets=selection.subnets))

    async def _find_previous_launch(self, name: str) -> Instance | None:
        """Return the Instance that an earlier attempt created, if any.

        A failure other than a rate limit raises Unreachable, because the Instance may exist.
        """
        try:
            return await _map_errors(lambda: self._find(name))
        except CloudError as error:
            if error.kind == "rate-limited":
                raise
            raise Unreachable(f"cannot determine whether {name} was launched: {error}") from error

    def _choose(self, request: LaunchRequest, settings: dict[str, str]) -> OfferingChoice:
        unavailable = offering_selection.parse_unavailable(settings.get(UNAVAILABLE, ""))
        try:
            chosen = offering_selection.choose_offering(
                self._resolve(request, settings),
                request,
                unavailable,
                lambda zone: _digest(f"{request.token}/{zone}") if self.spreads_zones else zone,
            )
        except RequirementError as error:
            raise CloudError("invalid", str(error)) from error
        match chosen:
            case offering_selection.NoMatchingOffering():
                raise CloudError("invalid", chosen.message)
            case offering_selection.NoAvailableOffering():
                raise CloudError("insufficient-capacity", chosen.message, sold_out=chosen.offerings)
            case OfferingChoice():
                return chosen

    async def _settings(self) -> dict[str, str]:
        try:
            body = await self._api.get(SIMULATED_CLOUD_CONFIG)
        except ApiError as error:
            if error.is_not_found(SIMULATED_CLOUD_CONFIG):
                return {}
            raise
        data: dict[str, str] = body.get("data") or {}
        return data

    async def _find(self, name: str) -> Instance | None:
        ref = INSTANCES.ref(name)
        try:
            return _decode(await self._api.get(ref))
        except ApiError as error:
            if error.is_not_found(ref):
                return None
            raise

    async def _create_or_find(self, name: str, body: JSON) -> Instance:
        ref = INSTANCES.ref(name)
        try:
            return _decode(await self._api.create(ref, body))
        except ApiError as error:
            if error.reason != "AlreadyExists":
                raise
        try:
            return _decode(await self._api.get(ref))
        except ApiError as error:
            raise Unreachable(f"{name} exists but cannot be read: {error}") from error

    async def _list(self, query: Query, cluster: str) -> tuple[CloudInstance, ...]:
        """List the cluster's instances, decoding page by page so as not to block the event loop."""
        listed: tuple[CloudInstance, ...] = ()
        async for page in list_pages(self._api, INSTANCES.raw(), query, limit=PAGE_SIZE):
            instances = map(_decode, page.items)
            in_cluster = (instance for instance in instances if instance.spec.cluster == cluster)
            listed += tuple(map(self._to_cloud_instance, in_cluster))
        return listed

    async def _patch(self, provider_id: str, body: JSON) -> None:
        ref: Ref = INSTANCES.ref(_parse_instance_name(provider_id))

        async def patch() -> None:
            try:
                await self._api.patch(ref, body)
            except ApiError as error:
                if error.is_not_found(ref):
                    raise CloudError("not-found", f"instance {provider_id} not found") from error
                raise

        await _map_errors(patch)

    def _to_cloud_instance(self, instance: Instance) -> CloudInstance:
        spec = instance.spec
        it = spec.node.apply(self._types.get(spec.instance_type))
        labels = dict(spec.labels)
        if it is not None:
            labels = offering_selection.build_labels(
                it, zone=spec.zone, capacity_type=spec.capacity_type, extra=labels
            )
        return CloudInstance(
            provider_id=instance.provider_id,
            state=_get_state(instance),
            instance_type=spec.instance_type,
            zone=spec.zone,
            capacity_type=spec.capacity_type,
            cluster=spec.cluster,
            token=spec.token,
            node_claim=spec.node_claim,
            image=spec.image,
            subnet=spec.subnet,
            security_groups=spec.security_groups,
            launched_at=instance.metadata.creation_timestamp,
            labels=labels,
            capacity=dict(it.capacity) if it else {},
            allocatable=dict(it.allocatable) if it else {},
            price_usd_per_h=_find_price(it, spec) if it else None,
            price_book=it.price_book_for(spec.capacity_type) if it else "",
        )


def _find_price(it: InstanceType, spec: InstanceSpec) -> float | None:
    prices = (
        offering.price_usd_per_h
        for offering in it.offerings
        if (offering.zone, offering.capacity_type) == (spec.zone, spec.capacity_type)
    )
    return next(prices, None)


def instance_name(token: str) -> str:
    return f"i-{_digest(token)}"


def cluster_labels(cluster: str) -> dict[str, str]:
    return {CLUSTER_LABEL: _digest(cluster)}


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:ID_CHARS]


def _parse_instance_name(provider_id: str) -> str:
    scheme, _, path = provider_id.partition(":///")
    zone, _, name = path.partition("/")
    if scheme != SIMULATED_SCHEME or not zone or not name or "/" in name:
        raise CloudError(
            "invalid",
            f"provider ID {provider_id!r} is not of the form {SIMULATED_SCHEME}:///zone/name",
        )
    return name


def _get_state(instance: Instance) -> InstanceState:
    state = _STATES.get(instance.status.phase, InstanceState.PENDING)
    if state is InstanceState.STOPPED and not instance.spec.is_powered_off:
        state = InstanceState.PENDING
    is_terminating = instance.spec.is_terminating or instance.is_deleting
    return InstanceState.SHUTTING_DOWN if is_terminating and not state.is_terminating else state


def _build_body(
    name: str, request: LaunchRequest, chosen: OfferingChoice, attached: dict[str, Any]
) -> JSON:
    zone_id = chosen.offering.zone_id
    spec: dict[str, Any] = {
        "cluster": request.cluster,
        "token": request.token,
        "machine": request.node_claim,
        "instanceType": chosen.type.name,
        "zone": chosen.offering.zone,
        "capacityType": chosen.offering.capacity_type,
        "labels": request.labels | ({names.ZONE_ID: zone_id} if zone_id else {}),
        "tags": dict(request.tags),
        **attached,
    }
    if UNREGISTERED in request.taints:  # The others are added at registration.
        spec["taints"] = [msgspec.to_builtins(UNREGISTERED)]
    return {
        "apiVersion": INSTANCES.api_version,
        "kind": INSTANCES.kind,
        "metadata": {"name": name, "labels": cluster_labels(request.cluster)},
        "spec": spec,
    }


def _decode(body: JSON) -> Instance:
    return msgspec.convert(body, Instance, strict=False)


async def _map_errors[T](call: Callable[[], Awaitable[T]]) -> T:
    """Map API errors to cloud errors. After a server error the outcome is unknown."""
    try:
        return await call()
    except ApiError as error:
        match error.code:
            case 429:
                raise CloudError(
                    "rate-limited", error.message, retry_after_s=error.retry_after_s
                ) from error
            case 400 | 422:
                raise CloudError("invalid", error.message) from error
            case code if code >= 500:  # noqa: PLR2004
                raise Unreachable(str(error)) from error
            case _:
                raise CloudError("failed", str(error)) from error
