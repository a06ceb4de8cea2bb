"""What a node needs to join the cluster: from the settings, and from EKS where they are silent."""

from __future__ import annotations

import msgspec


class ClusterInfo(msgspec.Struct, frozen=True, kw_only=True):
    """``ca_bundle`` is base64 PEM, ``version`` is like ``1.33``; "" where unknown."""

    name: str
    endpoint: str = ""
    ca_bundle: str = ""
    version: str = ""
    service_cidr: str = ""
    dns_ip: str = ""

    @property
    def is_ipv6(self) -> bool:
        """True when Services have IPv6 addresses."""
        return ":" in (self.service_cidr or self.dns_ip)
