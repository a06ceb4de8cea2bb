"""The EC2 implementation of the ``Cloud`` interface."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import datetime

import msgspec
import structlog

from unmoor.cloud import offering_selection
from unmoor.cloud.aws import fleet, instances, launch_templates, status_checks
from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.aws.cluster import ClusterInfo, ClusterInfoProvider
from unmoor.cloud.aws.discovery import Discovery
from unmoor.cloud.aws.instance_profiles import InstanceProfiles
from unmoor.cloud.aws.instance_types import InstanceTypeProvider
from unmoor.cloud.aws.interruptions import AwsInterruptions
from unmoor.cloud.aws.launch import Launcher
from unmoor.cloud.catalog.ec2_specs import EFA
from unmoor.cloud.plugins import CloudContext
from unmoor.model.cloudprovider.node_model import resolve_types
from unmoor.model.cloudprovider.overlays import apply_overlays
from unmoor.model.cloudprovider.types import CloudInstance, InstanceType, LaunchRequest
from unmoor.model.cluster import AWS_SCHEME
from unmoor.model.karpenter.discovery import Selection, SelectorTerms, find_empty_selectors
from unmoor.model.karpenter.ec2 import CUSTOM_AMI_FAMILY
from unmoor.runtime.ports import Clock, CloudError, PortError

log = structlog.get_logger()


@asynccontextmanager
async def connect(context: CloudContext) -> AsyncIterator[AwsCloud]:
    """Connect to AWS; this is the ``aws`` plugin's entry point. Raises CloudError without a
    region.
    """
    client = AwsClient(lambda: context.settings().aws, context.clock, region=context.region)
    async with client:
        cloud = AwsCloud(client, context)
        cleanup = asyncio.create_task(cloud.clean_up())
        try:
            yield cloud
        finally:
            cleanup.cancel()
            await asyncio.gather(cleanup, cloud.aclose(), return_exceptions=True)


class AwsCloud:
    """Implements ``runtime.ports.Cloud``."""

    scheme = AWS_SCHEME

    def __init__(self, client: AwsClient, context: CloudContext) -> None:
        self._client = client
        self._context = context
        self._cluster = ClusterInfoProvider(client, context)
        self._types = InstanceTypeProvider(client, context.settings, context.clock)
        self._discovery = Discovery(client, context.settings, context.clock, self._cluster.get)
        self._instances = instances.Instances(client, context.cluster)
        self._templates = launch_templates.LaunchTemplates(client, context.clock)
        self._profiles = InstanceProfiles(client, context, self._instances)
        self._launcher = Launcher(
            client, context.clock, self._instances, self._templates, self._discovery
        )
        self._listed: tuple[InstanceType, ...] = ()
        self._priced: tuple[InstanceType, ...] = ()
        self._by_name: dict[str, InstanceType] = {}
        self._has_acted = asyncio.Event()
        self._cleanup_problems: dict[str, str] = {}

    async def create(self, request: LaunchRequest) -> CloudInstance:
        self._has_acted.set()
        request = offering_selection.with_tenancy_label(request)
        instance = await self._launcher.launch(request, lambda: self._plan(request))
        try:
            await self.instance_types()
            zone = await self._select_zone_subnets(instance, request)
        except CloudError as error:
            raise CloudError(error.kind, error.message, keeps_token=True) from None
        listed = tuple(filter(None, [self._by_name.get(instance.instance_type)]))
        resolved = resolve_types(listed, request.node_class, zone, self._context.settings().aws)
        resolved = apply_overlays(resolved, request.overlays)
        instance = instances.with_type_details(instance, next(iter(resolved), None), request.labels)
        return instance if request.requests.get(EFA) else _without_efa(instance)

    async def _select_zone_subnets(
        self, instance: CloudInstance, request: LaunchRequest
    ) -> Selection:
        """Select the subnets of the instance's zone, which give its zone id label."""
        terms = request.node_class.selectors
        selection = await self._discovery.resolve_for_launch(terms) if terms else Selection()
        return Selection(subnets=tuple(s for s in selection.subnets if s.zone == instance.zone))

    async def get(self, provider_id: str) -> CloudInstance:
        """Return one instance. If the instance types cannot be listed, only its type's details are
        missing.
        """
        instance = await self._instances.get(provider_id)
        if not self._by_name:
            with suppress(PortError):
                await self.instance_types()
        return instances.with_type_details(instance, self._by_name.get(instance.instance_type), {})

    async def list(self, cluster: str) -> tuple[CloudInstance, ...]:
        return await self._instances.list(cluster)

    async def terminate(self, provider_id: str) -> None:
        self._has_acted.set()
        await self._instances.terminate(provider_id)

    async def instance_types(self) -> tuple[InstanceType, ...]:
        listed, book = await self._types.list(), self._context.price_book
        if listed is not self._listed:
            self._listed, self._priced = listed, book.apply(listed) if book else listed
            self._by_name = {instance_type.name: instance_type for instance_type in self._priced}
        return self._priced

    async def discover(self, terms: SelectorTerms) -> Selection:
        selection = await self._discovery.resolve(terms)
        for profile in selection.role_profiles:
            self._profiles.keep(profile)
        return selection

    def interruptions(self, clock: Clock) -> AwsInterruptions:
        del clock
        return AwsInterruptions(self._client)

    async def list_failed_status_checks(self) -> dict[str, datetime | None]:
        return await status_checks.list_failed(self._client)

    async def aclose(self) -> None:
        await self._types.aclose()

    async def clean_up(self) -> None:
        """Delete unused resources at intervals, until cancelled.

        Waits for the first launch or termination, so that a standby replica or an observe-only
        process deletes nothing.
        """
        await self._has_acted.wait()
        while True:
            await self._context.clock.sleep(launch_templates.UNUSED_TTL_S)
            await self.delete_unused()

    async def delete_unused(self) -> None:
        """Delete unused launch templates and instance profiles. A lasting error is logged once."""
        for noun, delete in (
            ("launch templates", self._templates.delete_unused),
            ("instance profiles", self._profiles.delete_unused),
        ):
            logged = self._cleanup_problems.pop(noun, "")
            try:
                await delete(self._context.cluster())
            except PortError as error:
                self._cleanup_problems[noun] = str(error)
                if str(error) != logged:
                    message = f"unused {noun} were not deleted"
                    log.warning(message, problem=str(error))

    async def _get_cluster_info(self, request: LaunchRequest) -> ClusterInfo:
        if request.node_class.launch_template:
            return ClusterInfo(name=request.cluster)
        if request.node_class.ami_family == CUSTOM_AMI_FAMILY:
            # Its user data is the user's own, so only the cluster's IP family matters.
            return await self._cluster.get_if_available()
        return await self._cluster.get()

    async def _plan(self, request: LaunchRequest) -> tuple[fleet.FleetRequest, ...]:
        node_class, selectors = request.node_class, request.node_class.selectors
        if selectors is None:
            raise CloudError(
                "invalid",
                f"machine/{request.node_claim} has no node template; set spec.providerRef of its "
                "Provisioner, or nodeClassRef of its NodePool, to one that exists",
            )
        if fields := ", ".join(node_class.unsupported_fields):
            raise CloudError("invalid", f"{node_class.subject}: unmoor does not support {fields}")
        selection = await self._discovery.resolve_for_launch(selectors)
        if empty := find_empty_selectors(selectors, selection, node_class.kind):
            fields = ", ".join(selector.path for selector in empty)
            raise CloudError(
                "invalid", f"{node_class.subject}: {fields} matches nothing; {empty[0].remedy}"
            )
        profile = node_class.instance_profile
        if selectors.role:
            profile = selection.choose_profile(profile)
            is_listed = profile in selection.role_profiles
            await self._profiles.ensure(
                profile, selectors.role, request.cluster, is_listed=is_listed
            )
        settings, book = self._context.settings().aws, self._context.price_book
        types = await self.instance_types()
        inputs = fleet.LaunchInputs(
            request=request,
            types=resolve_types(
                offering_selection.filter_requested_types(types, request),
                node_class,
                selection,
                settings,
            ),
            selection=selection,
            subnets=self._discovery.pick_subnets(selection),
            cluster=await self._get_cluster_info(request),
            aws=settings,
            instance_profile=profile or settings.default_instance_profile,
            has_own_prices=book is not None and bool(book.listed),
        )
        return tuple(fleet.plan_fleets(inputs))


def _without_efa(instance: CloudInstance) -> CloudInstance:
    """An instance gets EFA interfaces only if its NodeClaim requests the resource."""
    capacity, allocatable = (
        {name: amount for name, amount in amounts.items() if name != EFA}
        for amounts in (instance.capacity, instance.allocatable)
    )
    return msgspec.structs.replace(instance, capacity=capacity, allocatable=allocatable)
