"""Resources that two pods on one node cannot share: host ports and inline disks.

As in kube-scheduler's VolumeRestrictions, pods on one node can share an inline disk only if all
mount it read-only, and never an EBS disk. Use on other nodes is not checked.

The host addresses "", "0.0.0.0" and "::" are wildcards. kube-scheduler treats "::" as an ordinary
address; here it conflicts with the same port on any address.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import ClassVar, Protocol

import msgspec

from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import Volume


class InlineDisk(msgspec.Struct, frozen=True):
    """A disk that the pod spec names directly, without a PVC. ``source`` is its volume type.

    If ``servers`` is set, two disks are the same only if they share a server.
    """

    constraint: ClassVar[Constraint] = Constraint.DISK

    source: str
    name: str
    servers: tuple[str, ...] = ()
    is_read_only: bool = False

    def conflicts_with(self, other: object) -> bool:
        """Check for the same disk with at least one writer."""
        if not isinstance(other, InlineDisk) or (self.source, self.name) != (
            other.source,
            other.name,
        ):
            return False
        has_other_servers = set(self.servers).isdisjoint(other.servers)
        if (self.servers or other.servers) and has_other_servers:
            return False
        return not (self.is_read_only and other.is_read_only)

    def __str__(self) -> str:
        """``awsElasticBlockStore vol-1``."""
        return f"{self.source} {self.name}"


def get_inline_disks(pod: Pod) -> tuple[InlineDisk, ...]:
    """Return the pod's inline disks, in volume order."""
    disks: tuple[InlineDisk, ...] = ()
    for volume in pod.spec.volumes:
        disks += _volume_disks(volume)
    return disks


def _volume_disks(volume: Volume) -> tuple[InlineDisk, ...]:
    disks = []
    if (ebs := volume.aws_elastic_block_store) is not None:
        disks.append(InlineDisk("awsElasticBlockStore", ebs.volume_id))
    if (gce := volume.gce_persistent_disk) is not None:
        disks.append(InlineDisk("gcePersistentDisk", gce.pd_name, is_read_only=gce.read_only))
    if (iscsi := volume.iscsi) is not None:
        disks.append(InlineDisk("iscsi", iscsi.iqn, is_read_only=iscsi.read_only))
    if (rbd := volume.rbd) is not None:
        name = f"{rbd.pool}/{rbd.image}"
        disks.append(InlineDisk("rbd", name, rbd.monitors, is_read_only=rbd.read_only))
    return tuple(disks)


WILDCARD_ADDRESSES = ("", "0.0.0.0", "::")  # noqa: S104 - compared with, never listened on


class HostPort(msgspec.Struct, frozen=True, order=True):
    """A port on the node."""

    constraint: ClassVar[Constraint] = Constraint.HOST_PORT

    port: int
    protocol: str = "TCP"
    address: str = ""

    def conflicts_with(self, other: object) -> bool:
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
        running += tuple(c for c in pod.spec.init_containers if c.restart_policy == "Always")
    host_ports = set()
    for container in running:
        for port in container.ports:
            # On the host network, the API server defaults hostPort to containerPort. It does not do
            # so in a template.
            number = port.host_port or (port.container_port if pod.spec.host_network else 0)
            if number > 0:
                host_ports.add(HostPort(number, port.protocol or "TCP", port.host_ip))
    return tuple(sorted(host_ports)) if host_ports else ()


class ExclusiveResource(Protocol):
    """A resource that a pod uses exclusively on its node. ``str`` gives its display name."""

    @property
    def constraint(self) -> Constraint:
        """The constraint that a conflict violates."""

    def conflicts_with(self, other: object) -> bool:
        """Check whether the two cannot share a node; false for different kinds."""


RESOURCE_GETTERS: tuple[Callable[[Pod], tuple[ExclusiveResource, ...]], ...] = (
    get_host_ports,
    get_inline_disks,
)
"""One function per kind of exclusive resource."""


def get_exclusive_resources(pod: Pod) -> tuple[ExclusiveResource, ...]:
    exclusive: tuple[ExclusiveResource, ...] = ()
    for getter in RESOURCE_GETTERS:
        exclusive += getter(pod)
    return exclusive


def find_conflicts(
    requested: Iterable[ExclusiveResource],
    in_use: Iterable[ExclusiveResource],
    pods: Sequence[Pod] = (),
) -> tuple[FilterFailure, ...]:
    """Return a failure for the first conflict of each kind, naming its user among ``pods``."""
    used = tuple(in_use)
    failures: dict[Constraint, FilterFailure] = {}
    for res in requested:
        if res.constraint not in failures and any(res.conflicts_with(other) for other in used):
            users = (p for p in pods if any(map(res.conflicts_with, get_exclusive_resources(p))))
            user = next((f"pod {'/'.join(pod.key)}" for pod in users), "another pod")
            failures[res.constraint] = FilterFailure(res.constraint, str(res), f"in use by {user}")
    return tuple(failures.values())
