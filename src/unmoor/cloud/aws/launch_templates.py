"""Launch templates: one for each distinct content, named by its hash, deleted when unused."""

import asyncio
import base64
import hashlib
import math
from collections.abc import Sequence

import msgspec

from unmoor.cloud.aws import errors, filters, tags
from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.aws.errors import AwsError
from unmoor.model import names, quantity
from unmoor.model.cloudprovider.ec2_capacity import GIB, get_family
from unmoor.model.core.meta import JSON, without_nulls
from unmoor.model.karpenter.ec2 import CUSTOM_AMI_FAMILY, BlockDevice, BlockDeviceMapping
from unmoor.model.karpenter.launch_config import LaunchConfig
from unmoor.model.karpenter.node_class import Volume
from unmoor.model.moment import MINUTE
from unmoor.runtime.ports import Clock

NAME_PREFIX = "unmoor.dev/"
UNUSED_TTL_S = 10 * MINUTE
DEFAULT_HOP_LIMIT = 2


class LaunchTemplate(msgspec.Struct, frozen=True):
    """The content of one launch template."""

    data: JSON
    tags: dict[str, str]

    @property
    def name(self) -> str:
        """Equal content has an equal name, in every process."""
        content = msgspec.json.encode(self, order="sorted")
        return NAME_PREFIX + hashlib.sha256(content).hexdigest()[:24]


class SharedSettings(msgspec.Struct, frozen=True, kw_only=True):
    """What all launch templates of one launch have in common."""

    node_class: LaunchConfig
    instance_profile: str
    security_groups: Sequence[str]
    tags: dict[str, str]
    is_ipv6: bool
    is_dedicated: bool


def build(
    shared: SharedSettings, image: str, user_data: str, capacity_type: str, efa_cards: Sequence[int]
) -> LaunchTemplate:
    node_class, metadata = shared.node_class, shared.node_class.metadata_options
    tagged = ["network-interface"] + (
        ["spot-instances-request"] if capacity_type == names.SPOT else []
    )
    data = {
        "ImageId": image,
        "UserData": base64.b64encode(user_data.encode()).decode() or None,
        "IamInstanceProfile": {"Name": shared.instance_profile},
        "NetworkInterfaces": _network_interfaces(shared, efa_cards),
        "Placement": {"Tenancy": names.DEDICATED_TENANCY} if shared.is_dedicated else None,
        "MetadataOptions": {
            "HttpEndpoint": metadata.http_endpoint or "enabled",
            "HttpProtocolIpv6": metadata.http_protocol_ipv6 or "disabled",
            "HttpPutResponseHopLimit": metadata.http_put_response_hop_limit or DEFAULT_HOP_LIMIT,
            "HttpTokens": metadata.http_tokens or "required",
            "InstanceMetadataTags": "disabled",
        },
        "BlockDeviceMappings": [_block_device(m) for m in _mappings(node_class)] or None,
        "Monitoring": {"Enabled": node_class.detailed_monitoring},
        "TagSpecifications": tags.specifications(tagged, shared.tags),
    }
    return LaunchTemplate(without_nulls(data), shared.tags)


def _network_interfaces(shared: SharedSettings, efa_cards: Sequence[int]) -> list[JSON]:
    """Return the primary interface, and one more for each further network card with an EFA."""
    node_class = shared.node_class
    common: JSON = {
        "Groups": list(shared.security_groups),
        "Ipv6AddressCount": 1 if shared.is_ipv6 else None,
    }
    primary = common | {
        "DeviceIndex": 0,
        "InterfaceType": "efa" if 0 in efa_cards else None,
        "AssociatePublicIpAddress": node_class.associate_public_ip_address,
        "PrimaryIpv6": shared.is_ipv6 or None,
        "Ipv6PrefixCount" if shared.is_ipv6 else "Ipv4PrefixCount": node_class.ip_prefix_count,
    }
    further = common | {"DeviceIndex": 1, "InterfaceType": "efa"}
    return [primary, *(further | {"NetworkCardIndex": card} for card in efa_cards if card)]


def _mappings(node_class: LaunchConfig) -> Sequence[BlockDeviceMapping]:
    if node_class.block_device_mappings or node_class.ami_family == CUSTOM_AMI_FAMILY:
        return node_class.block_device_mappings
    family = get_family(node_class.ami_family)
    return [
        BlockDeviceMapping(
            device_name=device,
            ebs=BlockDevice(volume_size=str(size), volume_type="gp3", encrypted=True),
        )
        for device, size in (*family.other_volumes, (family.ephemeral_device, family.disk_bytes))
    ]


def _block_device(mapping: BlockDeviceMapping) -> JSON:
    ebs = mapping.ebs or BlockDevice()
    size = ebs.volume_size
    return {
        "DeviceName": mapping.device_name,
        "Ebs": {
            "DeleteOnTermination": ebs.delete_on_termination,
            "Encrypted": ebs.encrypted,
            "Iops": ebs.iops,
            "KmsKeyId": ebs.kms_key_id,
            "SnapshotId": ebs.snapshot_id,
            "Throughput": ebs.throughput,
            "VolumeInitializationRate": ebs.volume_initialization_rate
            if isinstance(ebs, Volume)
            else None,
            "VolumeSize": size and -(-quantity.parse(size) // (GIB * quantity.NANO)),
            "VolumeType": ebs.volume_type,
        },
    }


class LaunchTemplates:
    """Creates launch templates on demand, and deletes the cluster's unused ones."""

    def __init__(self, client: AwsClient, clock: Clock) -> None:
        self._client = client
        self._clock = clock
        self._used_at: dict[str, float] = {}
        self._locks: dict[str, asyncio.Lock] = {}

    async def ensure(self, template: LaunchTemplate, *, recreate: bool = False) -> None:
        name = template.name
        async with self._locks.setdefault(name, asyncio.Lock()):
            if recreate or name not in self._used_at:
                try:
                    await self._client.call(
                        "ec2:CreateLaunchTemplate",
                        LaunchTemplateName=name,
                        LaunchTemplateData=template.data,
                        TagSpecifications=tags.specifications(["launch-template"], template.tags),
                    )
                except AwsError as error:
                    if error.code != errors.TEMPLATE_EXISTS:
                        raise
            self._used_at[name] = self._clock.now().mono

    async def delete_unused(self, cluster: str) -> None:
        """Delete templates that no launch has used lately, those of earlier processes too."""
        items = await self._client.paginate(
            "ec2:DescribeLaunchTemplates",
            "LaunchTemplates",
            Filters=[{"Name": f"tag:{tags.MANAGED_BY}", "Values": [filters.to_literal(cluster)]}],
            MaxResults=200,
        )
        for name in (item["LaunchTemplateName"] for item in items):
            if not name.startswith(NAME_PREFIX):
                continue
            async with self._locks.setdefault(name, asyncio.Lock()):
                if self._clock.now().mono < self._used_at.get(name, -math.inf) + UNUSED_TTL_S:
                    continue
                self._used_at.pop(name, None)
                await self._client.call("ec2:DeleteLaunchTemplate", LaunchTemplateName=name)
            self._locks.pop(name, None)
