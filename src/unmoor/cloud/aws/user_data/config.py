"""The settings with which a node joins, common to all image families."""

import ipaddress
from collections.abc import Mapping, Sequence

import msgspec

from unmoor.cloud.aws.cluster import ClusterInfo
from unmoor.model.core.taint import Taint, merge
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.launch_config import LaunchConfig
from unmoor.model.karpenter.node_class import RAID0

_RESERVED_DOMAINS = (".kubernetes.io", ".k8s.io")
_DNS_ADDRESS_OFFSET = 10
"""EKS gives the cluster's DNS Service the address at this offset in the Service CIDR."""
_CLUSTER_FIELDS = {
    "name": ("name", "set aws.clusterName"),
    "endpoint": ("endpoint", "set aws.clusterEndpoint, or allow eks:DescribeCluster"),
    "ca_bundle": ("CA bundle", "set aws.clusterCABundle, or allow eks:DescribeCluster"),
    "service_cidr": ("Service CIDR", "allow eks:DescribeCluster and check aws.clusterName"),
}


class UserDataError(Exception):
    """User data cannot be rendered. The message gives the field and the remedy."""


class JoinConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The settings with which a node joins the cluster. Labels and taints are sorted.

    ``kubelet`` already holds the final ``max_pods`` and ``cluster_dns``.
    """

    family: str
    cluster: ClusterInfo
    labels: dict[str, str]
    taints: tuple[Taint, ...]
    kubelet: KubeletConfiguration
    kubelet_extras: Mapping[str, object]
    uses_raid0: bool

    def require(self, *fields: str) -> None:
        for field in fields:
            if not getattr(self.cluster, field):
                title, remedy = _CLUSTER_FIELDS[field]
                raise UserDataError(
                    f"spec.amiFamily {self.family} needs the cluster's {title}; {remedy}"
                )


def build_config(
    node_class: LaunchConfig,
    cluster: ClusterInfo,
    labels: Mapping[str, str],
    taints: Sequence[Taint],
    max_pods: int,
) -> JoinConfig:
    """Normalize the inputs, so that their order does not change the user data."""
    kubelet = node_class.kubelet
    return JoinConfig(
        family=node_class.ami_family,
        # Remove the line breaks that some tools put into base64.
        cluster=msgspec.structs.replace(cluster, ca_bundle="".join(cluster.ca_bundle.split())),
        labels={key: labels[key] for key in sorted(labels) if not _is_reserved(key)},
        taints=tuple(sorted(merge((), taints), key=lambda taint: taint.identity)),
        kubelet=msgspec.structs.replace(
            kubelet, max_pods=max_pods, cluster_dns=kubelet.cluster_dns or _default_dns(cluster)
        ),
        kubelet_extras=node_class.kubelet_extras,
        uses_raid0=node_class.instance_store_policy == RAID0,
    )


def as_strings(values: Mapping[str, object]) -> dict[str, str]:
    return {key: str(values[key]) for key in sorted(values)}


def drop_unset(values: Mapping[str, object]) -> dict[str, object]:
    """Remove None, empty strings and empty collections, but keep zero and False."""
    return {key: value for key, value in values.items() if value not in (None, "", {}, [])}


def _is_reserved(label: str) -> bool:
    """Check for a Kubernetes label domain, in which a kubelet may not set most labels.

    unmoor adds these labels to the Node when it registers.
    """
    domain, slash, _ = label.partition("/")
    return bool(slash) and f".{domain}".endswith(_RESERVED_DOMAINS)


def _default_dns(cluster: ClusterInfo) -> tuple[str, ...]:
    """Return the cluster's DNS address, which the AL2 and Windows scripts would otherwise guess."""
    if cluster.dns_ip:
        return (cluster.dns_ip,)
    try:
        return (str(ipaddress.ip_network(cluster.service_cidr, strict=False)[_DNS_ADDRESS_OFFSET]),)
    except ValueError, IndexError:
        return ()
