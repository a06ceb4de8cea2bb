"""Host ports."""

from __future__ import annotations

from typing import ClassVar

import msgspec

from unmoor.engine.refusal import Constraint
from unmoor.model.pod import Pod

WILDCARD_ADDRESSES = ("", "0.0.0.0", "::")  # noqa: S104 - compared with, never listened on


class HostPort(msgspec.Struct, frozen=True, order=True):
    """A port on the node."""

    constraint: ClassVar[Constraint] = Constraint.HOST_PORT

    port: int
    protocol: str = "TCP"
    address: str = ""

    def conflicts_with(self, other: object) -> bool:
        """Check whether the two cannot share a node."""
        if not isinstance(other, HostPort):
            return False
        if (self.port, self.protocol) != (other.port, other.protocol):
            return False
        return (
            self.address == other.address
            or self.address in WILDCARD_ADDRESSES
            or other.address in WILDCARD_ADDRESSES
        )

    def __str__(self) -> str:
        """``TCP 8080`` or ``UDP 10.0.0.1:53``."""
        endpoint = f"{self.address}:{self.port}" if self.address else str(self.port)
        return f"{self.protocol} {endpoint}"


def get_host_ports(pod: Pod) -> tuple[HostPort, ...]:
    """Return the pod's host ports, sorted. Sidecars count; other init containers do not."""
    running = pod.spec.containers
    if pod.spec.init_containers:
        running += tuple(
            container
            for container in pod.spec.init_containers
            if container.restart_policy == "Always"
        )
    host_ports = set()
    for container in running:
        for port in container.ports:
            number = port.host_port or (port.container_port if pod.spec.host_network else 0)
            if number > 0:
                host_ports.add(HostPort(number, port.protocol or "TCP", port.host_ip))
    return tuple(sorted(host_ports)) if host_ports else ()
