"""Describes and terminates EC2 instances, in batches."""

import re
from collections.abc import Callable, Mapping, Sequence

import msgspec

from unmoor.cloud import offering_selection
from unmoor.cloud.aws import errors, filters, tags
from unmoor.cloud.aws.batcher import Batcher
from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.aws.errors import AwsError
from unmoor.model import names
from unmoor.model.cloudprovider.types import (
    CloudInstance,
    InstanceState,
    InstanceType,
    price_for_labels,
)
from unmoor.model.cluster import AWS_SCHEME
from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import CloudError, PortError

MAX_FILTER_VALUES = 200
MAX_TERMINATIONS = 500
PAGE_SIZE = 200
"""The SDK parses a page on the event loop, so pages are smaller than EC2's limit of 1,000."""
DESCRIBE_IDLE_S = 0.03
TERMINATE_IDLE_S = 0.5

_PROVIDER_ID = re.compile(rf"{AWS_SCHEME}:///([^/]+)/(i-[0-9a-z]+)")
_PER_INSTANCE_ERRORS = {errors.INSTANCE_NOT_FOUND, "OperationNotPermitted", "UnauthorizedOperation"}
"""A single instance can cause these errors, which fail the call for its whole batch."""


def provider_id(zone: str, instance_id: str) -> str:
    return f"{AWS_SCHEME}:///{zone}/{instance_id}"


class Instances:
    """Reads and terminates instances without a cache. EC2 may not show a new instance at once."""

    def __init__(self, client: AwsClient, cluster: Callable[[], str]) -> None:
        """``cluster`` returns the name of the cluster whose instances may be terminated."""
        self._client = client
        self._cluster = cluster
        self._by_id = Batcher(
            self._describe_ids, max_size=MAX_FILTER_VALUES, idle_s=DESCRIBE_IDLE_S
        )
        self._by_token = Batcher(
            self._describe_tokens, max_size=MAX_FILTER_VALUES, idle_s=DESCRIBE_IDLE_S
        )
        self._terminations = Batcher(
            self._terminate_ids, max_size=MAX_TERMINATIONS, idle_s=TERMINATE_IDLE_S
        )

    async def get(self, node_provider_id: str) -> CloudInstance:
        return _convert(await self._describe_one(node_provider_id))

    async def find_by_token(self, token: str) -> CloudInstance | None:
        """Return the instance that is tagged with a launch token, in any state."""
        return await self._by_token.submit(token)

    async def list(self, cluster: str) -> tuple[CloudInstance, ...]:
        items = await self._describe(f"tag:{tags.MANAGED_BY}", [cluster])
        instances = (instance for instance in map(_convert, items) if instance.cluster == cluster)
        return tuple(sorted(instances, key=lambda instance: instance.provider_id))

    async def uses_profile(self, profile_arn: str) -> bool:
        """Check whether any instance in the region, of any owner, has this instance profile."""
        items = await self._describe("iam-instance-profile.arn", [profile_arn])
        return any(item["State"]["Name"] != InstanceState.TERMINATED for item in items)

    async def terminate(self, node_provider_id: str) -> None:
        item = await self._describe_one(node_provider_id)
        state = InstanceState(item["State"]["Name"])
        if state is InstanceState.TERMINATED:
            raise CloudError("not-found", f"instance {node_provider_id} is already terminated")
        owners = tags.owning_clusters(tags.from_api(item.get("Tags", ())))
        if owners and self._cluster() not in owners:
            raise CloudError(
                "failed",
                f"instance {node_provider_id} is tagged for cluster {', '.join(sorted(owners))}, "
                f"not {self._cluster()}; check aws.clusterName and the providerID",
            )
        if state is InstanceState.SHUTTING_DOWN:
            return
        if error := await self._terminations.submit(item["InstanceId"]):
            raise error

    async def _describe_one(self, node_provider_id: str) -> JSON:
        match = _PROVIDER_ID.fullmatch(node_provider_id)
        if match is None:
            raise CloudError(
                "invalid", f"providerID {node_provider_id!r} is not like aws:///ZONE/INSTANCE-ID"
            )
        zone, instance_id = match.groups()
        if not zone.startswith(self._client.region):
            # EC2 would answer "not found", and a running node would be taken for gone.
            raise CloudError(
                "failed",
                f"instance {node_provider_id} is not in region {self._client.region}; "
                "set AWS_REGION to the cluster's region",
            )
        item = await self._by_id.submit(instance_id)
        if item is None or item["Placement"]["AvailabilityZone"] != zone:
            raise CloudError("not-found", f"instance {node_provider_id} was not found")
        return item

    async def _describe(self, filter_name: str, values: Sequence[str]) -> Sequence[JSON]:
        """Use a filter even for ids: with InstanceIds, one unknown id fails the call."""
        reservations = await self._client.paginate(
            "ec2:DescribeInstances",
            "Reservations",
            Filters=[{"Name": filter_name, "Values": [filters.to_literal(v) for v in values]}],
            MaxResults=PAGE_SIZE,
        )
        return [item for reservation in reservations for item in reservation["Instances"]]

    async def _describe_ids(self, ids: Sequence[str]) -> Mapping[str, JSON]:
        return {item["InstanceId"]: item for item in await self._describe("instance-id", ids)}

    async def _describe_tokens(self, tokens: Sequence[str]) -> Mapping[str, CloudInstance]:
        items = await self._describe(f"tag:{tags.LAUNCH_TOKEN}", tokens)
        return {instance.token: instance for instance in map(_convert, items)}

    async def _terminate_ids(self, ids: Sequence[str]) -> Mapping[str, PortError]:
        """Return the errors by id. If one instance may have caused the failure, retry in two
        halves.
        """
        try:
            response = await self._client.call("ec2:TerminateInstances", InstanceIds=ids)
        except PortError as error:
            if len(ids) > 1 and isinstance(error, AwsError) and error.code in _PER_INSTANCE_ERRORS:
                half = len(ids) // 2
                first = await self._terminate_ids(ids[:half])
                return {**first, **await self._terminate_ids(ids[half:])}
            return dict.fromkeys(ids, error)
        accepted = {
            item["InstanceId"]
            for item in response.get("TerminatingInstances", ())
            if InstanceState(item["CurrentState"]["Name"]).is_terminating
        }
        return {
            instance_id: CloudError("failed", f"EC2 did not start to terminate {instance_id}")
            for instance_id in ids
            if instance_id not in accepted
        }


def _convert(item: JSON) -> CloudInstance:
    instance_tags = tags.from_api(item.get("Tags", ()))
    zone = item["Placement"]["AvailabilityZone"]
    return CloudInstance(
        provider_id=provider_id(zone, item["InstanceId"]),
        state=InstanceState(item["State"]["Name"]),
        instance_type=item["InstanceType"],
        zone=zone,
        capacity_type=names.SPOT if item.get("InstanceLifecycle") == "spot" else names.ON_DEMAND,
        cluster=instance_tags.get(tags.MANAGED_BY, ""),
        token=instance_tags.get(tags.LAUNCH_TOKEN, ""),
        node_claim=instance_tags.get(tags.NODE_CLAIM, ""),
        image=item.get("ImageId", ""),
        subnet=item.get("SubnetId", ""),
        security_groups=tuple(sorted(group["GroupId"] for group in item.get("SecurityGroups", ()))),
        launched_at=item.get("LaunchTime"),
        labels={key: instance_tags[key] for key in tags.POOL if key in instance_tags},
        state_reason=errors.describe_state_reason(item.get("StateReason", {})),
    )


def with_type_details(
    instance: CloudInstance, instance_type: InstanceType | None, labels: dict[str, str]
) -> CloudInstance:
    if instance_type is None:
        return instance
    labels = offering_selection.build_labels(
        instance_type, zone=instance.zone, capacity_type=instance.capacity_type, extra=labels
    )
    return msgspec.structs.replace(
        instance,
        labels=labels,
        capacity=dict(instance_type.capacity),
        allocatable=dict(instance_type.allocatable),
        price_usd_per_h=price_for_labels({instance_type.name: instance_type}, labels),
        price_book=instance_type.price_book_for(instance.capacity_type),
    )
