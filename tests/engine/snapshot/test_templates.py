"""Machine templates and in-flight machines."""

from typing import Any

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import machine, node, provisioner, replace_fields
from tests.support.engine.objects import (
    GIB,
    daemon_set,
    in_flight,
    instance_type,
    make_pod_spec,
    make_requirement,
    make_view,
    with_spec,
)
from unmoor.engine.cluster_state import (
    ClusterState,
    Exclusions,
    InFlightNodeClaim,
    NodeClaimTemplate,
)
from unmoor.engine.scheduling.nodes import available_offerings
from unmoor.engine.snapshot.builder import ClusterStateBuilder, build_cluster_state
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import with_meta
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.requirement import Requirements
from unmoor.model.state.snapshot import OperatorIdentity, View

SMALL, LARGE = instance_type("m.small", cpu=2), instance_type("m.large", cpu=8)
CUSTOM_TAINT = Taint(key="example.org/mine", effect="NoSchedule")


def build_state(*objects: Any, types: tuple[InstanceType, ...] = (SMALL, LARGE)) -> ClusterState:
    return build_cluster_state(make_view(*objects), types)


def template(*objects: Any, types: tuple[InstanceType, ...] = (SMALL, LARGE)) -> NodeClaimTemplate:
    (only,) = build_state(*objects, types=types).templates
    return only


def only_in_flight(
    *objects: Any, types: tuple[InstanceType, ...] = (SMALL, LARGE)
) -> InFlightNodeClaim:
    (only,) = build_state(*objects, types=types).in_flight
    return only


def type_names(base: NodeClaimTemplate | InFlightNodeClaim) -> list[str]:
    return [kind.name for kind in base.types]


def requiring(*parts: Any, **extra: Any) -> Any:
    return with_spec(provisioner(), requirements=parts, **extra)


# --------------------------------------------------------------------------------------- templates


def test_template_describes_next_node_claim() -> None:
    built = template(
        with_spec(provisioner(weight=7), taints=(CUSTOM_TAINT,), labels={"team": "red"})
    )

    assert (built.node_pool, built.weight, built.taints, built.problem) == (
        "default",
        7,
        (CUSTOM_TAINT,),
        "",
    )
    assert built.requirements.get("team").only_value == "red"
    assert built.requirements.get(names.PROVISIONER_NAME).only_value == "default"
    assert type_names(built) == ["m.small", "m.large"]


def test_templates_sort_by_weight_then_name() -> None:
    pools = (
        provisioner("c"),
        provisioner("b", weight=1),
        provisioner("a"),
        provisioner("d", weight=9),
    )

    assert [built.node_pool for built in build_state(*pools).templates] == ["d", "b", "a", "c"]


def test_deleting_node_pool_has_no_template() -> None:
    assert build_state(provisioner(deleted_at=builders.NOW)).templates == ()


@pytest.mark.parametrize(
    ("pool", "expected"),
    [
        pytest.param(
            requiring(make_requirement(names.INSTANCE_TYPE, "In", "m.small")),
            ["m.small"],
            id="type",
        ),
        pytest.param(
            requiring(make_requirement(names.INSTANCE_TYPE, "NotIn", "m.small")),
            ["m.large"],
            id="not",
        ),
        pytest.param(
            requiring(make_requirement(names.ZONE, "In", "z1")), ["m.small", "m.large"], id="zone"
        ),
        pytest.param(requiring(make_requirement(names.ZONE, "In", "z9")), [], id="no such zone"),
        pytest.param(
            requiring(make_requirement(names.CAPACITY_TYPE, "In", "spot")),
            ["m.small", "m.large"],
            id="spot",
        ),
        pytest.param(
            requiring(make_requirement(names.CAPACITY_TYPE, "In", "barter")), [], id="no such kind"
        ),
        pytest.param(requiring(make_requirement(names.ARCH, "In", "arm64")), [], id="arch"),
        pytest.param(
            requiring(make_requirement("team", "In", "red")), ["m.small", "m.large"], id="its own"
        ),
        pytest.param(
            requiring(make_requirement("karpenter.k8s.aws/instance-gpu-count", "Gt", "0")),
            [],
            id="no device",
        ),
        pytest.param(
            requiring(make_requirement("karpenter.k8s.aws/instance-gpu-count", "DoesNotExist")),
            ["m.small", "m.large"],
            id="devices not requested",
        ),
        pytest.param(
            requiring(make_requirement("karpenter.k8s.aws/instance-generation", "Lt", "5")),
            [],
            id="old",
        ),
    ],
)
def test_template_has_compatible_types(pool: Any, expected: list[str]) -> None:
    assert type_names(template(pool)) == expected


def test_unavailable_types_are_omitted() -> None:
    unavailable = instance_type("m.gone", is_available=False)

    assert type_names(template(provisioner(), types=(unavailable, LARGE))) == ["m.large"]


def test_avoided_offerings_apply_only_to_their_node_pool() -> None:
    """They do not apply to its in-flight machines either, which launch as requested."""
    view = make_view(provisioner("a"), provisioner("b"), machine("m-a", is_new=True, node_pool="a"))
    unavailable = {
        f"m.small {offering.zone} {offering.capacity_type}" for offering in SMALL.offerings
    }
    builder = ClusterStateBuilder()
    some = Exclusions(avoided={"a": dict.fromkeys(sorted(unavailable)[:1], "noon")})
    every = Exclusions(avoided={"a": dict.fromkeys(unavailable, "noon")})
    results = [
        builder.build(view, (SMALL, LARGE), exclusions=entry)
        for entry in (some, every, Exclusions())
    ]

    assert [[type_names(built) for built in state.templates] for state in results] == [
        [["m.small", "m.large"], ["m.small", "m.large"]],
        [["m.large"], ["m.small", "m.large"]],
        [["m.small", "m.large"], ["m.small", "m.large"]],
    ]
    assert [type_names(state.in_flight[0]) for state in results] == [["m.small", "m.large"]] * 3
    (small, _) = results[0].templates[0].types
    assert len(available_offerings(small, Requirements({}))) == len(SMALL.offerings) - 1


def test_problem_explains_unavailability_and_retry_time() -> None:
    """Avoided offerings get their own message, since allowing more types is the wrong fix."""
    name = f"m.small {SMALL.offerings[0].zone} {SMALL.offerings[0].capacity_type}"
    single = msgspec.structs.replace(SMALL, offerings=SMALL.offerings[:1])
    unavailable = single.without({name})
    view, builder = make_view(provisioner()), ClusterStateBuilder()
    avoided = Exclusions(avoided={"default": {name: "12:15"}})
    no_capacity = Exclusions(unavailable={name: "12:03", "m.large z spot": "12:01"})
    results = [
        builder.build(view, types, exclusions=exclusions).templates[0].problem
        for types, exclusions in (
            ((single,), avoided),
            ((unavailable,), no_capacity),
            ((unavailable,), Exclusions()),
        )
    ]

    head = "provisioner/default: spec.requirements:"
    prefix = f"{head} insufficient capacity for m.small in the allowed zones and capacity types"
    assert results[0] == (
        f"{head} matching offerings {name} are avoided because nodes failed to start there; "
        "the first is tried again at 12:15: investigate the failures, or relax the requirements"
    )
    assert results[1:] == [
        f"{prefix}; the first is tried again at 12:03; wait, or relax the requirements",
        f"{prefix}; wait, or relax the requirements",
    ]


@pytest.mark.parametrize(
    ("pool", "types", "problem"),
    [
        pytest.param(
            provisioner(weight=200),
            (SMALL,),
            "provisioner/default: spec.weight is '200': must be at most 100; use 1 to 100",
            id="invalid",
        ),
        pytest.param(
            with_spec(provisioner(weight=200), limits={"cpu": "many"}),
            (SMALL,),
            "provisioner/default: spec.limits.resources.cpu is 'many': invalid quantity",
            id="invalid limit",
        ),
        pytest.param(
            requiring(make_requirement("team", "Sounds", "good")),
            (SMALL,),
            "provisioner/default: spec.requirements[0].operator is 'Sounds'",
            id="invalid requirement",
        ),
        pytest.param(
            requiring(make_requirement(names.ARCH, "In", "arm64")),
            (SMALL,),
            "provisioner/default: spec.requirements: no offering matches kubernetes.io/arch In "
            "[arm64]; options: amd64",
            id="no matching type",
        ),
        pytest.param(provisioner(), (), "no instance type satisfies them", id="no instance types"),
        pytest.param(
            requiring(make_requirement("team", "In", "a"), make_requirement("team", "NotIn", "a")),
            (SMALL,),
            "spec.requirements: team allows no value, because its requirements contradict each "
            "other",
            id="contradiction on a custom label",
        ),
        pytest.param(
            provisioner(),
            tuple(instance_type(f"m.{n}", is_available=False) for n in range(5)),
            "insufficient capacity for m.0, m.1, m.2 and 2 more",
            id="all unavailable",
        ),
    ],
)
def test_unusable_node_pool_has_problem(
    pool: Any, types: tuple[InstanceType, ...], problem: str
) -> None:
    built = template(pool, types=types)

    assert problem in built.problem
    assert built.types == ()


def test_unusable_node_pool_does_not_affect_others() -> None:
    result = build_state(provisioner("bad", weight=200), provisioner("good")).templates

    assert [(built.node_pool, bool(built.problem)) for built in result] == [
        ("bad", True),
        ("good", False),
    ]


# ------------------------------------------------------------------------------------------ limits


def limited(**limits: str | float) -> Any:
    return with_spec(provisioner(), limits=limits)


@pytest.mark.parametrize(
    ("objects", "cpu_left"),
    [
        pytest.param((), 20_000, id="empty cluster"),
        pytest.param((node("a"), machine("m-a")), 16_000, id="a node counts with its capacity"),
        pytest.param((node("a"), node("b")), 12_000, id="also without a machine"),
        pytest.param((in_flight("m-a"),), 16_000, id="a machine in flight"),
        pytest.param((machine("m-a"),), 16_000, id="a machine that has lost its node"),
        pytest.param(
            (machine("m-a", is_new=True),),
            12_000,
            id="an unlaunched machine counts as its largest type",
        ),
        pytest.param(
            (
                machine(
                    "m-a",
                    is_new=True,
                    requirements=(make_requirement(names.INSTANCE_TYPE, "In", "m.small"),),
                ),
            ),
            18_000,
            id="only its allowed types count",
        ),
        pytest.param(
            (node("a", deleted_at=builders.NOW),), 20_000, id="deleting nodes do not count"
        ),
        pytest.param(
            (in_flight("m-a", deleted_at=builders.NOW),),
            20_000,
            id="deleting machines do not count",
        ),
        pytest.param(
            (in_flight("m-a", node_pool="other"),), 20_000, id="other provisioners do not count"
        ),
        pytest.param(
            (replace_fields(in_flight("m-a"), status__capacity={"cpu": "four"}),),
            20_000,
            id="invalid capacity counts as zero",
        ),
        pytest.param(
            (node("a", capacity={"cpu": "four"}), machine("m-a")),
            16_000,
            id="invalid capacity falls back to the machine",
        ),
        pytest.param(
            (node("a", capacity={"cpu": "-8"}),), 20_000, id="negative capacity is ignored"
        ),
        pytest.param(tuple(node(str(n)) for n in range(6)), -4_000, id="already exceeded"),
    ],
)
def test_remaining_limits(objects: tuple[Any, ...], cpu_left: int) -> None:
    assert template(limited(cpu="20"), *objects).remaining == {"cpu": cpu_left}


@pytest.mark.parametrize("api", KarpenterApi)
@pytest.mark.parametrize("label", [names.NODE_POOL, names.PROVISIONER_NAME])
def test_node_without_a_claim_counts_under_the_label_of_the_api_version(api, label) -> None:
    orphan = with_meta(node("a"), labels={label: "default"})
    view = View.from_objects(limited(cpu="20"), orphan, identity=OperatorIdentity(api=api))

    (built,) = build_cluster_state(view, (SMALL,)).templates

    assert built.remaining == {"cpu": 16_000 if label == api.terms.name_label else 20_000}


def test_excluded_nodes_do_not_count_against_limits() -> None:
    view = make_view(limited(cpu="20"), node("a"), machine("m-a"), machine("m-b", is_new=True))
    result = build_cluster_state(view, (SMALL,), without=["a", "m-b"])

    assert result.templates[0].remaining == {"cpu": 20_000}


def test_only_limited_resources_are_tracked() -> None:
    built = template(limited(memory="10Gi", **{"example.org/gpu": 2}), node("a"))

    assert built.remaining == {"memory": 2 * GIB, "example.org/gpu": 2}
    assert template(provisioner(), node("a")).remaining == {}


# In-flight machines


def test_in_flight_node_claim_has_types_of_its_requirements() -> None:
    requirements = (
        make_requirement(names.INSTANCE_TYPE, "In", "m.large", "m.gone", "m.unheard-of"),
        make_requirement(names.ZONE, "In", "z1"),
    )
    unavailable = instance_type("m.gone", is_available=False)
    unlaunched = machine(
        "m-a",
        is_new=True,
        requirements=requirements,
        taints=(CUSTOM_TAINT,),
        labels={"team": "red"},
    )
    built = only_in_flight(unlaunched, types=(unavailable, SMALL, LARGE))

    assert (built.name, built.node_pool, built.taints) == ("m-a", "default", (CUSTOM_TAINT,))
    assert type_names(built) == ["m.gone", "m.large"]
    assert built.requirements.get(names.ZONE).only_value == "z1"
    assert built.requirements.get("team").only_value == "red"


@pytest.mark.parametrize(
    ("type_name", "types"),
    [
        pytest.param("m.large", ["m.large"], id="type listed"),
        pytest.param(
            "m.unheard-of", ["m.small"], id="type not listed: falls back to its requirements"
        ),
    ],
)
def test_node_claim_labels_override_its_requirements(type_name: str, types: list[str]) -> None:
    """The labels are set before the status."""
    requirements = (
        make_requirement(names.INSTANCE_TYPE, "In", "m.small"),
        make_requirement("size", "In", "small"),
    )
    labels = {names.INSTANCE_TYPE: type_name, names.ZONE: "z1", "size": "other"}
    built = only_in_flight(machine("m-a", is_new=True, requirements=requirements, labels=labels))

    assert type_names(built) == types
    assert built.requirements.get("size").only_value == "other"


def test_in_flight_node_claim_uses_reported_zone_even_if_not_offered() -> None:
    """Otherwise it would be dropped, and its pods would get a second machine."""
    labels = {
        names.INSTANCE_TYPE: "m.unheard-of",
        names.ZONE: "z9",
        names.CAPACITY_TYPE: "on-demand",
    }
    built = only_in_flight(machine("m-a", is_new=True, labels=labels))

    assert type_names(built) == ["m.small", "m.large"]
    assert {
        offering.zone for offering in available_offerings(built.types[0], built.requirements)
    } == {"z9"}


def test_in_flight_node_claim_is_kept_when_all_types_are_unavailable() -> None:
    """The launch has not been tried yet, and capacity may return."""
    unavailable = instance_type("m.gone", is_available=False)
    requirements = (
        make_requirement(names.INSTANCE_TYPE, "In", "m.gone"),
        make_requirement(names.ZONE, "In", "z1"),
    )
    unlaunched = [machine(name, is_new=True, requirements=requirements) for name in ("m-a", "m-b")]
    built, other = build_state(*unlaunched, types=(unavailable, LARGE)).in_flight

    assert type_names(built) == ["m.gone"]
    assert {
        offering.zone for offering in available_offerings(built.types[0], built.requirements)
    } == {"z1"}
    assert built.types[0] is other.types[0]
    assert not any(offering.is_available for offering in unavailable.offerings)


def test_in_flight_node_claims_sort_by_name() -> None:
    node_claims = [machine(name, is_new=True) for name in ("m-b", "m-a")]

    assert [built.name for built in build_state(*node_claims).in_flight] == ["m-a", "m-b"]


def test_node_claim_with_invalid_requirements_is_omitted() -> None:
    bad = machine("m-a", is_new=True, requirements=(make_requirement("team", "Sounds", "good"),))
    result = build_state(bad, machine("m-b", is_new=True), limited(cpu="20"))

    assert [built.name for built in result.in_flight] == ["m-b"]
    assert result.templates[0].remaining == {"cpu": 12_000}


def test_daemon_overhead_is_included() -> None:
    agent = daemon_set("agent", make_pod_spec({"cpu": "1"}, node_selector={names.ZONE: "z1"}))
    unlaunched = machine("m-a", is_new=True, labels={names.ZONE: "z2"})

    assert template(provisioner(), agent).daemon_overhead == {"cpu": 1000, "pods": 1}
    assert only_in_flight(unlaunched, agent).daemon_overhead == {}


def test_node_claims_differing_only_in_taints_are_cached_separately() -> None:
    unlaunched = [machine("m-a", is_new=True, taints=(CUSTOM_TAINT,)), machine("m-b", is_new=True)]

    result = build_state(daemon_set(), *unlaunched).in_flight

    assert [(built.taints, built.daemon_overhead) for built in result] == [
        ((CUSTOM_TAINT,), {}),
        ((), {"cpu": 1000, "pods": 1}),
    ]


def test_template_is_cached_while_spec_is_unchanged() -> None:
    builder, new = ClusterStateBuilder(), machine("m-new", is_new=True)
    before = builder.build(make_view(provisioner(), new), (SMALL, LARGE))
    builder.release_view()
    reported = replace_fields(provisioner(), status__resources={"cpu": "4"})
    after = builder.build(make_view(reported, new, node("a")), (SMALL, LARGE))
    other = builder.build(
        make_view(requiring(make_requirement(names.ARCH, "In", "arm64")), new), (LARGE,)
    )

    assert after.templates[0] is before.templates[0]
    assert after.in_flight[0].types is before.in_flight[0].types
    assert (type_names(other.templates[0]), type_names(other.in_flight[0])) == ([], ["m.large"])
