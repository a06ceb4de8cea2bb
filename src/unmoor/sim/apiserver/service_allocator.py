"""Allocates unique cluster IPs and node ports for Services.

Nothing listens on them. Values that the client sets are kept.
"""

from collections.abc import Callable, Iterator
from typing import Any
from zlib import crc32

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import ResourceTable

CLUSTER_IP_PREFIX = "10.96"
HEADLESS = "None"
FIRST_NODE_PORT, NODE_PORT_COUNT = 30_000, 2_768
_CLUSTER_IP_COUNT = 1 << 16
_IP_FIELDS = ("clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy")
NODE_PORT_SERVICE_TYPES = ("NodePort", "LoadBalancer")


def allocate(table: ResourceTable, obj: JSON, old: JSON | None = None) -> JSON:
    """Return the Service with its cluster IP and node ports, reusing those of ``old``."""
    spec: JSON = obj.get("spec") or {}
    old_spec: JSON = (old or {}).get("spec") or {}
    service_type = spec.get("type", "ClusterIP")
    if service_type == "ExternalName":
        return {**obj, "spec": _omit_keys(spec, _IP_FIELDS)}
    others = [svc.get("spec") or {} for svc in table.objects.values() if svc is not old]
    start = crc32(obj["metadata"]["uid"].encode())
    address = (
        spec.get("clusterIP") or old_spec.get("clusterIP") or _allocate_cluster_ip(others, start)
    )
    families, policy = ["IPv4"], "SingleStack"
    if address == HEADLESS and not spec.get("selector"):
        families, policy = ["IPv4", "IPv6"], "RequireDualStack"  # Endpoints are user-managed.
    spec = {
        **spec,
        "clusterIP": address,
        "clusterIPs": spec.get("clusterIPs") or old_spec.get("clusterIPs") or [address],
        "ipFamilies": spec.get("ipFamilies") or families,
        "ipFamilyPolicy": spec.get("ipFamilyPolicy") or policy,
    }
    if service_type not in NODE_PORT_SERVICE_TYPES:
        ports = [_omit_keys(port, ("nodePort",)) for port in spec.get("ports") or ()]
    else:
        ports = list(_allocate_node_ports(spec, old_spec, _collect_node_ports(others), start))
    return {**obj, "spec": {**spec, "ports": ports} if ports else spec}


def _allocate_cluster_ip(other_specs: list[JSON], start: int) -> str:
    used = {spec.get("clusterIP") for spec in other_specs}

    def format_ip(offset: int) -> str:
        return f"{CLUSTER_IP_PREFIX}.{offset >> 8 & 255}.{offset & 255}"

    return _find_free(start, _CLUSTER_IP_COUNT, format_ip, used)


def _collect_node_ports(other_specs: list[JSON]) -> set[Any]:
    return {port.get("nodePort") for spec in other_specs for port in spec.get("ports") or ()}


def _allocate_node_ports(spec: JSON, old_spec: JSON, used: set[Any], start: int) -> Iterator[JSON]:
    old_node_ports = {_port_key(p): p.get("nodePort") for p in old_spec.get("ports") or ()}
    for port in spec.get("ports") or ():
        node_port = port.get("nodePort") or old_node_ports.get(_port_key(port))
        if not node_port and spec.get("allocateLoadBalancerNodePorts", True):
            node_port = _find_free(start, NODE_PORT_COUNT, lambda i: FIRST_NODE_PORT + i, used)
        used.add(node_port)
        yield {**port, "nodePort": node_port} if node_port else port


def _port_key(port: JSON) -> tuple[Any, Any]:
    return port.get("port"), port.get("protocol", "TCP")


def _find_free[T](start: int, count: int, value_at: Callable[[int], T], used: set[Any]) -> T:
    """Return the first unused value from index ``start`` on, wrapping around. If all are used,
    return the value at ``start``.
    """
    candidates = (value_at((start + step) % count) for step in range(count))
    return next((c for c in candidates if c not in used), value_at(start % count))


def _omit_keys(obj: JSON, names: tuple[str, ...]) -> JSON:
    return {name: value for name, value in obj.items() if name not in names}
