"""Conformance cases for host ports. Every public function is a case."""

from tests.conformance.kube_scheduler.case import ConformanceCase
from tests.support.conformance.objects import as_terminal, as_terminating, node, pod
from unmoor.model.core.meta import JSON

WILDCARD = "0.0.0.0"  # noqa: S104  # Only compared, never bound.
PORTS = "didn't have free ports for the requested pod ports"


def _ports(*ports: JSON) -> JSON:
    return {"containers": [{"ports": list(ports)}]}


def _old(**port: object) -> list[JSON]:
    """Two nodes, with a pod that uses this port on the first."""
    return [node("a"), node("b"), pod("old", on="a", **_ports(port))]


def _new(**port: object) -> JSON:
    return pod("new", **_ports(port))


def same_port_conflicts() -> ConformanceCase:
    return ConformanceCase(_old(hostPort=80), _new(hostPort=80), "b", PORTS)


def different_ports_do_not_conflict() -> ConformanceCase:
    return ConformanceCase(_old(hostPort=80), _new(hostPort=81), "a b")


def container_ports_do_not_conflict() -> ConformanceCase:
    return ConformanceCase(_old(containerPort=80), _new(containerPort=80), "a b")


def different_protocols_do_not_conflict() -> ConformanceCase:
    return ConformanceCase(_old(hostPort=80), _new(hostPort=80, protocol="UDP"), "a b")


def protocol_defaults_to_tcp() -> ConformanceCase:
    return ConformanceCase(_old(hostPort=80), _new(hostPort=80, protocol="TCP"), "b", PORTS)


def different_addresses_do_not_conflict() -> ConformanceCase:
    cluster = _old(hostPort=80, hostIP="10.0.0.1")
    return ConformanceCase(cluster, _new(hostPort=80, hostIP="10.0.0.2"), "a b")


def same_address_conflicts() -> ConformanceCase:
    cluster = _old(hostPort=80, hostIP="10.0.0.1")
    return ConformanceCase(cluster, _new(hostPort=80, hostIP="10.0.0.1"), "b", PORTS)


def wildcard_conflicts_with_existing_address() -> ConformanceCase:
    cluster = _old(hostPort=80, hostIP="10.0.0.1")
    return ConformanceCase(cluster, _new(hostPort=80, hostIP=WILDCARD), "b", PORTS)


def address_conflicts_with_existing_wildcard() -> ConformanceCase:
    return ConformanceCase(_old(hostPort=80), _new(hostPort=80, hostIP="10.0.0.1"), "b", PORTS)


def ipv6_wildcard_conflicts_with_ipv4_wildcard() -> ConformanceCase:
    """Only 0.0.0.0 is a wildcard; :: is compared as an ordinary address."""
    return ConformanceCase(_old(hostPort=80), _new(hostPort=80, hostIP="::"), "b", PORTS)


def ipv6_wildcard_is_an_ordinary_address() -> ConformanceCase:
    cluster = _old(hostPort=80, hostIP="::")
    return ConformanceCase(cluster, _new(hostPort=80, hostIP="10.0.0.1"), "a b")


def terminal_pod_frees_its_ports() -> ConformanceCase:
    old = as_terminal(pod("old", on="a", **_ports({"hostPort": 80})))
    return ConformanceCase([node("a"), old], _new(hostPort=80), "a")


def terminating_pod_keeps_its_ports() -> ConformanceCase:
    old = as_terminating(pod("old", on="a", **_ports({"hostPort": 80})))
    return ConformanceCase([node("a"), node("b"), old], _new(hostPort=80), "b", PORTS)


def host_network_makes_container_ports_host_ports() -> ConformanceCase:
    """The API server fills hostPort in."""
    old = pod("old", on="a", hostNetwork=True, containers=[{"ports": [{"containerPort": 80}]}])
    return ConformanceCase([node("a"), node("b"), old], _new(hostPort=80), "b", PORTS)


def init_container_ports_are_ignored() -> ConformanceCase:
    starting = [{"ports": [{"hostPort": 80}]}]
    return ConformanceCase(_old(hostPort=80), pod("new", initContainers=starting), "a b")


def sidecar_ports_conflict() -> ConformanceCase:
    sidecars = [{"ports": [{"hostPort": 80}], "restartPolicy": "Always"}]
    return ConformanceCase(_old(hostPort=80), pod("new", initContainers=sidecars), "b", PORTS)
