"""What a node needs to join the cluster: from the settings, and from EKS where they are unset.

With ``aws.clusterEndpoint``, ``aws.clusterCABundle`` and an image selector, only AL2023 still needs
``eks:DescribeCluster``, but the EKS endpoint must be reachable in any case. The family Custom needs
only the cluster's IP family, and assumes IPv4 without an answer.
"""

import asyncio
import math

import msgspec
import structlog

from unmoor.cloud.aws.errors import AwsError
from unmoor.runtime.ports import CloudError, PortError
lazy from unmoor.cloud.aws.client import AwsClient
lazy from unmoor.cloud.plugins import CloudContext

log = structlog.get_logger()


class ClusterInfo(msgspec.Struct, frozen=True, kw_only=True):
    """What a node needs to know to join the cluster. Unknown fields are empty.

    ``ca_bundle`` is base64-encoded PEM, and ``version`` looks like ``1.33``.
    """

    name: str
    endpoint: str = ""
    ca_bundle: str = ""
    version: str = ""
    service_cidr: str = ""
    dns_ip: str = ""
    """Overrides the DNS address that follows from ``service_cidr``."""

    @property
    def is_ipv6(self) -> bool:
        return ":" in (self.service_cidr or self.dns_ip)


class ClusterInfoProvider:
    """Caches DescribeCluster, and keeps the last good response when a refresh fails."""

    def __init__(self, client: AwsClient, context: CloudContext) -> None:
        self._client = client
        self._context = context
        self._described: ClusterInfo | None = None
        self._refresh_at = -math.inf
        self._unknown_until = -math.inf
        self._lock = asyncio.Lock()

    async def get(self) -> ClusterInfo:
        """The settings take precedence over EKS."""
        async with self._lock:
            described = await self._refresh()
        aws = self._context.settings().aws
        return msgspec.structs.replace(
            described,
            endpoint=aws.cluster_endpoint or described.endpoint,
            ca_bundle=aws.cluster_ca_bundle or described.ca_bundle,
        )

    async def get_if_available(self) -> ClusterInfo:
        """Return what EKS reports, or only the name if it is unreachable or denies the call."""
        context = self._context
        async with self._lock:
            if self._described is not None or context.clock.now().mono >= self._unknown_until:
                try:
                    return await self._refresh()
                except PortError as error:
                    if isinstance(error, CloudError) and error.kind == "rate-limited":
                        raise
                    ttl_s = context.settings().timing.discovery_ttl_s
                    self._unknown_until = context.clock.now().after(ttl_s)
                    log.warning("assuming that the cluster uses IPv4", problem=str(error))
        return ClusterInfo(name=context.cluster())

    async def _refresh(self) -> ClusterInfo:
        name, settings = self._context.cluster(), self._context.settings()
        now = self._context.clock.now().mono
        last = self._described if self._described and self._described.name == name else None
        if last is not None and now < self._refresh_at:
            return last
        try:
            self._described = await self._describe(name)
        except PortError as error:
            is_configured = settings.aws.cluster_endpoint and settings.aws.cluster_ca_bundle
            is_permanent = isinstance(error, CloudError) and error.kind != "rate-limited"
            # An older description is better than none. Without one, the settings can stand in for
            # it, but only if a retry would fail too.
            if last is None and not (is_configured and is_permanent):
                raise
            self._described = last or ClusterInfo(name=name)
        self._refresh_at = now + settings.timing.discovery_ttl_s
        return self._described

    async def _describe(self, name: str) -> ClusterInfo:
        try:
            cluster = (await self._client.call("eks:DescribeCluster", name=name))["cluster"]
        except AwsError as error:
            if error.code != "ResourceNotFoundException":
                raise
            raise CloudError(
                "invalid",
                f"EKS cluster {name!r} does not exist in {self._client.region}; check "
                "aws.clusterName and AWS_REGION",
            ) from None
        network = cluster.get("kubernetesNetworkConfig", {})
        cidr = network.get("serviceIpv6Cidr") or network.get("serviceIpv4Cidr") or ""
        return ClusterInfo(
            name=name,
            endpoint=cluster.get("endpoint", ""),
            ca_bundle=cluster.get("certificateAuthority", {}).get("data", ""),
            version=cluster.get("version", ""),
            service_cidr=cidr,
        )
