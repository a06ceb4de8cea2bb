"""The tags that mark EC2 resources as owned by one cluster's unmoor."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from unmoor.model import names

MANAGED_BY = names.MANAGED_BY
"""The cluster name. Garbage collection and the IAM policy select by this tag, which no other
controller sets."""
MACHINE = "unmoor.dev/machine"
LAUNCH_TOKEN = "unmoor.dev/launch-token"  # noqa: S105 - a tag key


def ownership(cluster: str) -> dict[str, str]:
    """Return the tags of every resource that unmoor creates for a cluster."""
    return {f"kubernetes.io/cluster/{cluster}": "owned", MANAGED_BY: cluster}


def to_api(tags: Mapping[str, str]) -> list[dict[str, str]]:
    """Convert to the EC2 form, sorted so that equal tags give equal requests."""
    return [{"Key": key, "Value": value} for key, value in sorted(tags.items())]


def from_api(tags: Iterable[Mapping[str, str]]) -> dict[str, str]:
    """Convert from the EC2 form."""
    return {tag["Key"]: tag.get("Value", "") for tag in tags}
