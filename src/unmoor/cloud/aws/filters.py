"""Converts a node template's selectors to EC2 filters."""

import re
from collections.abc import Mapping
from typing import Any

from unmoor.cloud.aws import tags
from unmoor.cloud.aws.client import AwsClient
from unmoor.model.core.meta import JSON
from unmoor.model.karpenter.discovery import NAME_KEY
from unmoor.model.karpenter.ec2 import ID_FILTERS

WILDCARD = "*"
PAGE_SIZE = 1000
_DESCRIBE_CALLS = {
    "subnet": ("ec2:DescribeSubnets", "Subnets", "subnet-id", "tag:Name"),
    "security-group": ("ec2:DescribeSecurityGroups", "SecurityGroups", "group-id", "group-name"),
    "image": ("ec2:DescribeImages", "Images", "image-id", "name"),
}


async def describe(
    client: AwsClient,
    resource_type: str,
    selector: Mapping[str, str],
    *extra_filters: JSON,
    **parameters: Any,
) -> list[JSON]:
    """Return the resources that match a selector's ids, name and tags, and the extra filters."""
    action, items_key, id_filter, name_filter = _DESCRIBE_CALLS[resource_type]
    filters = [_to_filter(*entry, id_filter, name_filter) for entry in sorted(selector.items())]
    items = await client.paginate(
        action, items_key, Filters=[*filters, *extra_filters], MaxResults=PAGE_SIZE, **parameters
    )
    # EC2 does not document how it combines several filters named tag-key.
    tag_keys = selector.keys() - {*ID_FILTERS, NAME_KEY}
    return [item for item in items if tag_keys <= tags.from_api(item.get("Tags", ())).keys()]


def to_pattern(value: str) -> str:
    """Escape a filter value so that ``*`` is its only wildcard."""
    return re.sub(r"[\\?]", r"\\\g<0>", value)


def split_list(value: str) -> list[str]:
    return [item.strip() for item in value.split(",")]


def _to_filter(key: str, value: str, id_filter: str, name_filter: str) -> JSON:
    if key == NAME_KEY:
        return {"Name": name_filter, "Values": [to_pattern(value)]}
    if key in ID_FILTERS:
        return {"Name": id_filter, "Values": [to_literal(item) for item in split_list(value)]}
    if value == WILDCARD:
        return {"Name": "tag-key", "Values": [to_literal(key)]}
    return {"Name": f"tag:{key}", "Values": [to_pattern(value)]}


def to_literal(value: str) -> str:
    """Escape a filter value so that it has no wildcards."""
    return to_pattern(value).replace(WILDCARD, rf"\{WILDCARD}")
