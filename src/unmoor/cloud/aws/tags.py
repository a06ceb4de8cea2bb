"""The tags that mark EC2 resources as owned by one cluster's unmoor."""

from collections.abc import Iterable, Mapping

from unmoor.model import names
from unmoor.model.core.meta import JSON

MANAGED_BY = names.MANAGED_BY
"""The cluster name. Garbage collection and the IAM policy select by this tag, which no other
controller sets."""
CLUSTER_PREFIX = "kubernetes.io/cluster/"
NODE_CLAIM = "unmoor.dev/machine"
LAUNCH_TOKEN = "unmoor.dev/launch-token"  # noqa: S105 - a tag key
POOL = (names.PROVISIONER_NAME, names.NODE_POOL)
"""Reported as labels, since garbage collection keeps the instances of a pool that it cannot see."""


def ownership(cluster: str) -> dict[str, str]:
    return {CLUSTER_PREFIX + cluster: "owned", MANAGED_BY: cluster}


def specifications(resource_types: Iterable[str], tags: Mapping[str, str]) -> list[JSON]:
    """Return EC2 TagSpecifications, sorted so that equal tags give equal requests."""
    pairs = [{"Key": key, "Value": value} for key, value in sorted(tags.items())]
    return [{"ResourceType": resource_type, "Tags": pairs} for resource_type in resource_types]


def from_api(tags: Iterable[Mapping[str, str]]) -> dict[str, str]:
    return {tag["Key"]: tag.get("Value", "") for tag in tags}


def owning_clusters(tags: Mapping[str, str]) -> set[str]:
    """Return the clusters in unmoor's tag, else in Karpenter v1's, else in Kubernetes' tags."""
    for key in (MANAGED_BY, names.EKS_CLUSTER_TAG):
        if key in tags:
            return {tags[key]}
    return {key.removeprefix(CLUSTER_PREFIX) for key in tags if key.startswith(CLUSTER_PREFIX)}
