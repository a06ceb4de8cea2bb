"""DaemonSet overhead on existing and future nodes."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import node, provisioner, replace_fields
from tests.support.engine.objects import (
    affinity,
    daemon_pod,
    daemon_set,
    in_flight,
    instance_type,
    make_pod_spec,
    make_requirement,
    make_view,
    uninitialized,
    with_requests,
)
from tests.support.engine.states import pod, solve
from unmoor.engine.pods.exclusive_resources import HostPort
from unmoor.engine.reasons import Constraint
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.engine.snapshot.daemon_overhead import DaemonSetTracker, compute_overhead
from unmoor.model import names
from unmoor.model.core.node_selector import NodeSelector, NodeSelectorTerm
from unmoor.model.core.pod import Pod, PodSpec
from unmoor.model.core.pod_spec import (
    Affinity,
    Container,
    ContainerPort,
    NodeAffinity,
    ResourceRequirements,
)
from unmoor.model.core.taint import Taint, Toleration
from unmoor.model.requirement import Requirements
from unmoor.model.resources import Resources

CUSTOM_TAINT = Taint(key="example.org/mine", effect="NoSchedule")
CORDON = Taint(key=names.UNSCHEDULABLE, effect="NoSchedule")
ONE_CORE = {"cpu": 1000, "pods": 1}


def reserved(*objects: Any) -> Resources:
    (only,) = build_cluster_state(make_view(*objects), ()).nodes
    return only.daemon_reserved


def daemon_requests(*objects: Any) -> list[Resources]:
    return [daemon.requests for daemon in DaemonSetTracker(make_view(*objects)).all]


def future_overhead(owner: Any, *requirements: Any, taints: tuple[Taint, ...] = ()) -> Resources:
    return compute_overhead(
        DaemonSetTracker(make_view(owner)).all, Requirements.from_api(requirements), taints
    )[0]


# Requests of one DaemonSet


def test_requests_come_from_template_without_pods() -> None:
    """Covers T204."""
    assert daemon_requests(daemon_set()) == [ONE_CORE]


def test_requests_come_from_existing_pod() -> None:
    """Covers T205."""
    assert daemon_requests(daemon_set(), daemon_pod("agent-1", cpu="2")) == [
        {"cpu": 2000, "pods": 1}
    ]


def test_requests_come_from_newest_pod() -> None:
    """Covers T206."""
    old = daemon_pod("agent-2", cpu="2")
    new = replace_fields(daemon_pod("agent-1", cpu="3"), metadata__creation_timestamp=builders.NOW)

    assert daemon_requests(daemon_set(), old, new) == [{"cpu": 3000, "pods": 1}]


def test_deleted_daemon_set_has_no_overhead() -> None:
    """Covers T207."""
    deleting = replace_fields(daemon_set(), metadata__deletion_timestamp=builders.NOW)

    assert daemon_requests(daemon_pod("agent-1")) == []
    assert daemon_requests(deleting, daemon_pod("agent-1")) == []


def test_terminating_and_terminal_pods_are_ignored() -> None:
    terminating = replace_fields(
        daemon_pod("one", cpu="2"), metadata__deletion_timestamp=builders.NOW
    )
    failed = replace_fields(daemon_pod("two", cpu="3"), status__phase="Failed")

    assert daemon_requests(daemon_set(), terminating, failed) == [ONE_CORE]


def test_pod_without_creation_timestamp_is_used() -> None:
    undated = replace_fields(daemon_pod("agent-1", cpu="2"), metadata__creation_timestamp=None)

    assert daemon_requests(daemon_set(), undated) == [{"cpu": 2000, "pods": 1}]


def test_limits_substitute_for_requests() -> None:
    limited = Container(resources=ResourceRequirements(limits={"cpu": "2"}))
    spec = replace_fields(make_pod_spec({}), containers=(limited,))

    assert daemon_requests(daemon_set("agent", spec)) == [{"cpu": 2000, "pods": 1}]


def test_invalid_daemon_set_is_ignored() -> None:
    assert daemon_requests(
        daemon_set("bad", make_pod_spec({"cpu": "many"})), daemon_set("good")
    ) == [ONE_CORE]


def test_node_claim_is_sized_by_daemon_pod_requests() -> None:
    """N07: a LimitRange may have added to the template."""
    types = (instance_type("half", cpu=16), instance_type("whole", cpu=32))
    agent = daemon_set("agent", make_pod_spec({"cpu": "630m"}))
    large = with_requests(builders.pod("big", on=""), cpu="15")

    def types_for(*existing: Any) -> set[str]:
        state = build_cluster_state(make_view(agent, provisioner(), *existing), types)
        (new_node_claim,) = solve(state, [large]).node_claims
        return set(new_node_claim.instance_types)

    assert types_for() == {"half", "whole"}
    assert types_for(node("b"), daemon_pod("agent-1", on="b", cpu="1630m")) == {"whole"}


# Existing nodes


def test_daemon_overhead_is_reserved_separately_from_pods() -> None:
    """Covers T185."""
    web = with_requests(builders.pod("web"), cpu="3")
    (state_node,) = build_cluster_state(make_view(node("a"), daemon_set(), web), ()).nodes

    assert state_node.daemon_reserved == ONE_CORE
    assert [bound.name for bound in state_node.pods] == ["web"]


@pytest.mark.parametrize(
    ("existing", "expected"),
    [
        pytest.param((), ONE_CORE, id="no pod yet"),
        pytest.param((daemon_pod("agent-1"),), {}, id="pod is bound"),
        pytest.param(
            (daemon_pod("agent-1", cpu="400m"), daemon_pod("agent-2", on="b")),
            {"cpu": 600},
            id="a smaller pod reserves the difference",
        ),
        pytest.param((daemon_pod("agent-1", cpu="5"),), {}, id="never negative"),
        pytest.param(
            (daemon_pod("other-1", owner="other"),), ONE_CORE, id="pod of another DaemonSet"
        ),
        pytest.param(
            (with_requests(builders.pod("web"), cpu="1"),), ONE_CORE, id="not a DaemonSet pod"
        ),
        pytest.param(
            (replace_fields(daemon_pod("agent-1"), status__phase="Failed"),),
            ONE_CORE,
            id="failed pod",
        ),
        pytest.param(
            (daemon_pod("agent-0", cpu="many"), daemon_pod("agent-1", on="b")),
            {},
            id="invalid requests",
        ),
    ],
)
def test_running_daemon_pods_are_not_reserved_twice(
    existing: tuple[Any, ...], expected: Resources
) -> None:
    template = daemon_set()
    newest = replace_fields(
        daemon_pod("zz", on="elsewhere"), metadata__creation_timestamp=builders.NOW
    )

    assert reserved(node("a"), template, newest, *existing) == expected


def test_oversized_daemon_pod_does_not_offset_another() -> None:
    objects = (
        daemon_set("agent"),
        daemon_set("other"),
        daemon_pod("agent-1", cpu="9"),
        replace_fields(daemon_pod("newest", on="b"), metadata__creation_timestamp=builders.NOW),
    )

    assert reserved(node("a"), *objects) == ONE_CORE


@pytest.mark.parametrize(
    ("spec", "target", "is_reserved"),
    [
        pytest.param({}, node(), True, id="everywhere"),
        pytest.param({}, node(is_cordoned=True, taints=(CORDON,)), True, id="cordoned"),
        pytest.param({}, node(taints=(CUSTOM_TAINT,)), False, id="a taint"),
        pytest.param(
            {"tolerations": (Toleration(operator="Exists"),)},
            node(taints=(CUSTOM_TAINT,)),
            True,
            id="tolerated",
        ),
        pytest.param({"node_selector": {names.ZONE: "z1"}}, node(), True, id="selected"),
        pytest.param({"node_selector": {names.ZONE: "z2"}}, node(), False, id="another zone"),
        pytest.param({"node_selector": {"disk": "ssd"}}, node(), False, id="no such label"),
        pytest.param(
            {"node_selector": {names.INSTANCE_CATEGORY: "m"}},
            node(),
            False,
            id="missing well-known label",
        ),
        pytest.param(
            {
                "affinity": affinity(
                    (make_requirement("a", "Exists"),), (make_requirement(names.ZONE, "In", "z1"),)
                )
            },
            node(),
            True,
            id="one of its terms",
        ),
        # N08
        pytest.param(
            {
                "affinity": affinity(
                    (make_requirement(names.ZONE, "In", "z2"),),
                    (make_requirement(names.OS, "Exists"),),
                )
            },
            node(labels={names.OS: "linux"}),
            True,
            id="the second of its terms",
        ),
        pytest.param(
            {"affinity": affinity((make_requirement(names.ZONE, "Sounds", "good"),))},
            node(),
            False,
            id="an invalid term",
        ),
        pytest.param({"affinity": Affinity()}, node(), True, id="an empty affinity"),
        pytest.param({"node_selector": {"app": "x"}}, in_flight(), False, id="in flight"),
        pytest.param({}, in_flight(taints=(CUSTOM_TAINT,)), False, id="in flight, tainted"),
        pytest.param({}, in_flight(startup_taints=(CUSTOM_TAINT,)), True, id="in flight, starting"),
        pytest.param({}, uninitialized(), True, id="initializing"),
    ],
)
def test_overhead_applies_to_matching_nodes(
    spec: dict[str, Any], target: Any, *, is_reserved: bool
) -> None:
    owner = daemon_set("agent", make_pod_spec({"cpu": "1"}, **spec))

    assert reserved(target, owner) == (ONE_CORE if is_reserved else {})


def test_daemon_pod_node_affinity_is_ignored() -> None:
    """The DaemonSet controller gives each pod an affinity to its own node."""
    term = NodeSelectorTerm(match_fields=(make_requirement("metadata.name", "In", "b"),))
    own = Affinity(node_affinity=NodeAffinity(required=NodeSelector(node_selector_terms=(term,))))
    tied = replace_fields(daemon_pod("agent-1", on="b", cpu="2"), spec__affinity=own)

    assert reserved(node("a"), daemon_set(), tied) == {"cpu": 2000, "pods": 1}
    assert future_overhead(daemon_set("agent", make_pod_spec({}, affinity=own))) == {}


# Future nodes


@pytest.mark.parametrize(
    ("spec", "requirements", "is_reserved"),
    [
        pytest.param({}, (), True, id="everywhere"),
        pytest.param({"node_selector": {names.ZONE: "z1"}}, (), True, id="well known, undefined"),
        pytest.param(
            {"node_selector": {names.ZONE: "z1"}},
            (make_requirement(names.ZONE, "In", "z2"),),
            False,
            id="another zone",
        ),
        pytest.param({"node_selector": {"disk": "ssd"}}, (), False, id="custom, undefined"),
        pytest.param(
            {"node_selector": {"disk": "ssd"}},
            (make_requirement("disk", "In", "ssd", "hdd"),),
            True,
            id="custom, possible",
        ),
        pytest.param(
            {"affinity": affinity((make_requirement("disk", "NotIn", "hdd"),))},
            (),
            True,
            id="not undefined",
        ),
        pytest.param(
            {
                "affinity": affinity(
                    (make_requirement("disk", "Sounds", "good"),),
                    (make_requirement("b", "NotIn", "c"),),
                )
            },
            (),
            True,
            id="a valid term beside an invalid one",
        ),
        pytest.param(
            {"affinity": affinity((make_requirement("disk", "Sounds", "good"),))},
            (),
            False,
            id="a bad term",
        ),
        pytest.param({"affinity": affinity(())}, (), False, id="an empty term"),
        pytest.param({"affinity": affinity()}, (), False, id="no term"),
    ],
)
def test_overhead_applies_to_compatible_future_nodes(
    spec: dict[str, Any], requirements: tuple[Any, ...], *, is_reserved: bool
) -> None:
    owner = daemon_set("agent", make_pod_spec({"cpu": "1"}, **spec))

    assert future_overhead(owner, *requirements) == (ONE_CORE if is_reserved else {})


def test_future_node_taints_exclude_daemon_set() -> None:
    soft = replace_fields(CUSTOM_TAINT, effect="PreferNoSchedule")

    assert future_overhead(daemon_set(), taints=(CUSTOM_TAINT,)) == {}
    assert future_overhead(daemon_set(), taints=(soft,)) == ONE_CORE


def test_huge_overhead_is_clamped() -> None:
    owners = [daemon_set(str(n), make_pod_spec({"cpu": "8E"})) for n in range(3)]

    assert (
        compute_overhead(DaemonSetTracker(make_view(*owners)).all, Requirements({}), ())[0]["cpu"]
        == 2**62 - 1
    )


# Exclusive resources


def with_port(cpu: str = "1") -> Any:
    """A DaemonSet whose pods use a host port."""
    [main] = make_pod_spec({"cpu": cpu}).containers
    port = ContainerPort(container_port=9100, host_port=9100)
    return daemon_set(spec=PodSpec(containers=(replace_fields(main, ports=(port,)),)))


def with_host_port(name: str, port: int) -> Pod:
    """A pending pod that uses a host port."""
    return pod(name, containers=[{"ports": [{"containerPort": 1, "hostPort": port}]}])


def test_daemon_host_ports_are_reserved_until_its_pod_exists() -> None:
    """Otherwise another pod could take the port and leave the DaemonSet pod pending forever."""
    owner, port = with_port(), (HostPort(9100),)
    bare = build_cluster_state(make_view(owner, node()), ()).nodes[0]
    existing = build_cluster_state(make_view(owner, node(), daemon_pod("agent-1")), ()).nodes[0]

    assert (bare.exclusive_resources, existing.exclusive_resources) == (port, ())


def test_no_node_claim_for_pod_that_conflicts_with_daemon_host_port() -> None:
    """N11."""
    state = build_cluster_state(make_view(with_port(), provisioner()), (instance_type("any"),))

    plan = solve(state, [with_host_port("other", 9101), with_host_port("same", 9100)])

    assert list(plan.placements) == [("default", "other")]
    (reasons,) = plan.unschedulable.values()
    assert {failure.constraint for failure in reasons} == {Constraint.HOST_PORT}
