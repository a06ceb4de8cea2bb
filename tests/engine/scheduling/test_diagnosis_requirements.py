"""The diagnosis names the requirement that no offering satisfies."""

import pytest

from tests.support.engine.states import ZONES, instance_type
from unmoor.engine.scheduling import diagnosis
from unmoor.engine.scheduling.diagnosis import closest_match, explain_requirements
from unmoor.model import names
from unmoor.model.cloudprovider.types import OfferingName
from unmoor.model.requirement import Requirement, Requirements

CPU = names.INSTANCE_CPU
TYPES = (
    instance_type("m5.large", cpu=2, labels={CPU: "2"}, zones=ZONES[:2]),
    instance_type("m6g.large", cpu=4, arch="arm64", labels={CPU: "4"}, capacity_types=("spot",)),
    instance_type("m6g.xlarge", cpu=16, arch="arm64", labels={CPU: "16"}),
)


def required(*parts: tuple[str, str, str]) -> Requirements:
    """Requirements of one value each."""
    return Requirements.all_of(
        Requirement.parse(key, operator, [value]) for key, operator, value in parts
    )


@pytest.mark.parametrize(
    ("parts", "defaults", "expected"),
    [
        pytest.param([(names.ZONE, "In", ZONES[1])], (), "", id="satisfiable"),
        pytest.param(
            [(names.ZONE, "In", "us-east-1x")],
            (),
            f"no offering matches {names.ZONE} In [us-east-1x]; options: {', '.join(ZONES)}",
            id="unknown zone",
        ),
        pytest.param(
            [(names.CAPACITY_TYPE, "In", "spott")],
            (),
            f"no offering matches {names.CAPACITY_TYPE} In [spott]; did you mean spot?",
            id="typo",
        ),
        pytest.param(
            [(names.INSTANCE_TYPE, "In", "m5.larg"), (names.ARCH, "In", "mips")],
            (),
            f"no offering matches {names.ARCH} In [mips]; options: amd64, arm64; "
            f"no offering matches {names.INSTANCE_TYPE} In [m5.larg]; did you mean m5.large?",
            id="two unmatched requirements",
        ),
        pytest.param(
            [(names.ARCH, "In", "amd64"), (CPU, "Gt", "3")],
            (names.ARCH,),
            "no type satisfies kubernetes.io/arch In [amd64] (a default: add a requirement to "
            f"override it) together with {CPU} > 3; options: arm64",
            id="a default",
        ),
        pytest.param(
            [(names.OS, "In", "linux"), ("team", "In", "blue"), (CPU, "Gt", "16")],
            (),
            f"no type satisfies {CPU} > 16; options: 2, 4, 16",
            id="one of three, numbers sorted by value",
        ),
        pytest.param(
            [(names.INSTANCE_TYPE, "In", "m5.large"), (names.ZONE, "In", ZONES[2])],
            (),
            f"no type satisfies {names.INSTANCE_TYPE} In [m5.large] together with "
            f"{names.ZONE} In [{ZONES[2]}]; options: m6g.xlarge",
            id="type not offered in the zone",
        ),
        pytest.param(
            [
                (names.INSTANCE_TYPE, "In", "m5.large"),
                (names.ARCH, "In", "arm64"),
                (CPU, "In", "16"),
            ],
            (),
            f"no type satisfies {names.INSTANCE_TYPE} In [m5.large] together with "
            f"{names.ARCH} In [arm64]; options: m6g.xlarge",
            id="one that contradicts two",
        ),
    ],
)
def test_names_blocking_requirement(
    parts: list[tuple[str, str, str]], defaults: tuple[str, ...], expected: str
) -> None:
    assert explain_requirements(required(*parts), TYPES, defaults) == expected


def test_names_conflicting_pair() -> None:
    parts = [
        (names.INSTANCE_TYPE, "In", "m6g.large"),
        (CPU, "In", "16"),
        (names.ARCH, "In", "amd64"),
    ]

    message = explain_requirements(required(*parts), TYPES, ())

    assert message == (
        f"no type satisfies {CPU} In [16] and {names.ARCH} In [amd64] together with the other "
        "requirements; change both"
    )


def test_unavailable_offerings_and_empty_catalog_blame_no_requirement() -> None:
    offerings = TYPES[0].offerings
    offering_names = (OfferingName("m5.large", item.zone, item.capacity_type) for item in offerings)
    unavailable = TYPES[0].without({str(item): "" for item in offering_names})
    assert not any(offering.is_available for offering in unavailable.offerings)

    assert explain_requirements(required((names.ARCH, "In", "amd64")), (unavailable,), ()) == ""
    assert explain_requirements(required((names.ARCH, "In", "mips")), (), ()) == ""


def test_pairs_are_skipped_with_many_requirements() -> None:
    own = [(f"label-{number}", "In", "x") for number in range(20)]
    parts = [
        (names.INSTANCE_TYPE, "In", "m6g.large"),
        (CPU, "In", "16"),
        (names.ARCH, "In", "amd64"),
    ]

    assert (
        explain_requirements(required(*parts, *own), TYPES, ())
        == "no instance type satisfies all requirements"
    )


@pytest.mark.parametrize(
    ("value", "expected"), [("m5.larg", "m5.large"), ("zzzzz", ""), ("", ""), ("m" * 100_000, "")]
)
def test_closest_match(value: str, expected: str) -> None:
    assert closest_match(value, {"m5.large", "c5.large"}) == expected


@pytest.mark.parametrize(
    ("value", "expected"),
    [("us-east-1", ""), ("us-east-1x", ""), ("us-west-2c", "us-west-2a"), ("m5.larg", "m5.large")],
)
def test_tied_matches_give_no_suggestion(value: str, expected: str) -> None:
    options = ("us-east-1a", "us-east-1b", "us-west-2a", "m5.large", "m5a.large")

    assert closest_match(value, options) == expected


def test_suggestions_are_capped_for_huge_value_lists() -> None:
    """A typo beyond the cap gets no suggestion, and the message stays short."""
    others = [f"a{index:04}" for index in range(5_000)]
    few, many = (
        Requirements.all_of([Requirement.parse(names.INSTANCE_TYPE, "In", [*items, "m5.larg"])])
        for items in (others[: diagnosis.MAX_CORRECTED_VALUES - 1], others)
    )

    assert explain_requirements(few, TYPES, ()).endswith("; did you mean m5.large?")
    assert explain_requirements(many, TYPES, ()).endswith(
        "; options: m5.large, m6g.large, m6g.xlarge"
    )
    assert len(explain_requirements(many, TYPES, ())) < 600
