"""Host port conflicts (T383)."""

import pytest

from tests.support.engine.rounds import Rounds
from tests.support.engine.states import make_state_node, pod, reasons, template
from unmoor.engine.pods.exclusive_resources import HostPort
from unmoor.engine.reasons import Constraint

PLAIN = HostPort(8080, "TCP", "10.0.0.1")


@pytest.mark.parametrize(
    ("other", "conflicts"),
    [
        pytest.param(PLAIN, True, id="T383 the same"),
        pytest.param(HostPort(8080, "TCP", "10.0.0.2"), False, id="another address"),
        pytest.param(HostPort(8080, "TCP", "0.0.0.0"), True, id="every IPv4 address"),  # noqa: S104
        pytest.param(HostPort(8080, "TCP", "::"), True, id="every IPv6 address"),
        pytest.param(HostPort(8080, "TCP", ""), True, id="no address"),
        pytest.param(HostPort(8080, "UDP", "10.0.0.1"), False, id="another protocol"),
        pytest.param(HostPort(8081, "TCP", "10.0.0.1"), False, id="another port"),
        pytest.param(HostPort(8081, "TCP", "::"), False, id="another port, every address"),
    ],
)
def test_port_conflicts(other: HostPort, *, conflicts: bool) -> None:
    """Host ports conflict if protocol and number are equal and their addresses overlap.

    Covers T383.
    """
    assert PLAIN.conflicts_with(other) == other.conflicts_with(PLAIN) == conflicts


def test_a_port_as_text() -> None:
    """A host port prints as its protocol, its address if it has one, and its number.

    Covers T383.
    """
    assert str(PLAIN) == "TCP 10.0.0.1:8080"
    assert str(HostPort(53, "UDP")) == "UDP 53"


def test_pods_with_same_host_port_get_separate_nodes() -> None:
    ports = [{"name": "main", "ports": [{"hostPort": 80}]}]

    sim = Rounds(template())
    sim.add(3, containers=ports)

    assert len(sim.nodes) == 3


def test_node_with_port_in_use_is_rejected() -> None:
    ports = [{"name": "main", "ports": [{"hostPort": 80}]}]
    existing = pod("there", node="a", containers=ports)

    plan = Rounds(make_state_node("a", "z", existing)).add(1, containers=ports)

    assert reasons(plan) == {Constraint.HOST_PORT}
