"""Invalid API objects never break the state or affect the valid ones."""

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.builders import machine, node, pod, provisioner, replace_fields
from tests.support.engine.objects import (
    affinity,
    csi_node,
    daemon_set,
    in_flight,
    instance_type,
    make_pod_spec,
    make_requirement,
    make_view,
    with_spec,
)
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model import names, resources
from unmoor.model.core.taint import Taint, Toleration
from unmoor.model.requirement import NodeSelectorRequirement

TYPES = (instance_type("m.small", cpu=2), instance_type("m.large", cpu=8))
STRINGS = st.sampled_from(
    (
        "",
        "a",
        "4",
        "-1",
        "9" * 40,
        "not a label/ at all",
        names.ZONE,
        names.INSTANCE_TYPE,
        "m.large",
    )
)
KEYS = STRINGS | st.sampled_from((names.HOSTNAME, names.ARCH, names.PROVISIONER_NAME, "beta.x/y"))
AMOUNTS: st.SearchStrategy[str | int | float] = st.sampled_from(
    ("", "four", "-3", "9E", "1e400", "1" * 300, 0, 2.5, -7, float("nan"))
)
QUANTITIES = st.dictionaries(st.sampled_from(("cpu", "memory", "pods", "", "gpu")), AMOUNTS)
LABELS = st.dictionaries(KEYS, STRINGS, max_size=4)
EFFECTS = st.sampled_from(("NoSchedule", "NoExecute", "PreferNoSchedule", "Maybe", ""))
TAINTS = st.lists(st.builds(Taint, key=KEYS, value=STRINGS, effect=EFFECTS), max_size=3).map(tuple)
OPERATORS = st.sampled_from(("In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt", "Sounds", ""))
REQUIREMENTS = st.lists(
    st.builds(
        NodeSelectorRequirement,
        key=KEYS,
        operator=OPERATORS,
        values=st.lists(STRINGS, max_size=3).map(tuple),
    ),
    max_size=4,
).map(tuple)
TOLERATIONS = st.lists(
    st.builds(Toleration, key=KEYS, operator=STRINGS | OPERATORS, value=STRINGS, effect=EFFECTS),
    max_size=2,
).map(tuple)

VALID = (
    node("sound"),
    pod("sound", on="sound"),
    in_flight("m-sound", provider_id="sim:///sound-2"),
    machine("m-begun", is_new=True),
    with_spec(provisioner("sound"), requirements=(make_requirement("team", "In", "red"),)),
)


@st.composite
def invalid_objects(draw: st.DrawFn) -> tuple[Any, ...]:
    """Draw one object of each kind with arbitrary content."""
    created = node(
        "odd", taints=draw(TAINTS), allocatable=draw(QUANTITIES), capacity=draw(QUANTITIES)
    )
    launched = in_flight("m-odd", requirements=draw(REQUIREMENTS), taints=draw(TAINTS))
    owner = make_pod_spec(
        draw(QUANTITIES),
        tolerations=draw(TOLERATIONS),
        node_selector={"of the": "odd", **draw(LABELS)},
        affinity=affinity(draw(REQUIREMENTS), draw(REQUIREMENTS)),
    )
    return (
        replace_fields(created, metadata__labels=draw(LABELS)),
        replace_fields(
            launched,
            metadata__labels=draw(LABELS),
            status__allocatable=draw(QUANTITIES),
            status__capacity=draw(QUANTITIES),
        ),
        machine("m-new", is_new=True, requirements=draw(REQUIREMENTS), labels=draw(LABELS)),
        daemon_set("odd", owner),
        csi_node("odd", **{draw(STRINGS): draw(st.sampled_from((None, -5, 10**30)))}),
        replace_fields(
            provisioner("odd", weight=draw(st.sampled_from((None, -1, 10**9)))),
            spec__requirements=draw(REQUIREMENTS),
            spec__labels=draw(LABELS),
            spec__taints=draw(TAINTS),
        ),
        with_spec(provisioner("limited"), limits=draw(QUANTITIES)),
    )


@settings(max_examples=50)
@given(invalid_objects())
def test_invalid_objects_do_not_affect_valid_ones(objects: tuple[Any, ...]) -> None:
    state = build_cluster_state(make_view(*VALID, *objects), TYPES)
    baseline = build_cluster_state(make_view(*VALID), TYPES)

    for state_node in baseline.nodes:
        assert state_node in state.nodes
    for template in baseline.templates:
        assert template in state.templates
    for in_flight_node_claim in baseline.in_flight:
        assert in_flight_node_claim in state.in_flight
    assert {entry.node_pool for entry in state.templates} == {"sound", "odd", "limited"}
    for amounts in (state_node.allocatable for state_node in state.nodes):
        assert all(abs(amount) <= resources.MAX_AMOUNT for amount in amounts.values())


def test_daemon_set_with_too_many_terms_has_no_future_overhead() -> None:
    terms = [(make_requirement("team", "NotIn", str(number)),) for number in range(1000)]
    owner = daemon_set("agent", make_pod_spec({"cpu": "1"}, affinity=affinity(*terms)))
    state = build_cluster_state(make_view(owner, *VALID), TYPES)

    assert [entry.daemon_overhead for entry in state.templates] == [{}]


def test_int64_overflow_affects_only_its_node_pool() -> None:
    beyond = make_requirement(names.INSTANCE_CPU, "Gt", "9223372036854775808")
    view = make_view(with_spec(provisioner("broken"), requirements=(beyond,)), provisioner("sound"))

    problems = {
        entry.node_pool: entry.problem for entry in build_cluster_state(view, TYPES).templates
    }

    assert problems["sound"] == ""
    assert "spec.requirements[0].values is '9223372036854775808'" in problems["broken"]
