import msgspec
import pytest

from unmoor.cloud import offering_selection
from unmoor.cloud.offering_selection import (
    NoAvailableOffering,
    NoMatchingOffering,
    UnavailablePattern,
)
from unmoor.engine.scheduling.instance_selection import OfferingChoice
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType, LaunchRequest, Offering, OfferingName
from unmoor.model.requirement import RequirementError

Prices = dict[tuple[str, str], float | None]


def instance_type(name: str, cpu: int, prices: Prices, arch: str = "amd64") -> InstanceType:
    return InstanceType(
        name=name,
        arch=arch,
        capacity={"cpu": cpu, "pods": 10},
        allocatable={"cpu": cpu, "pods": 10},
        offerings=tuple(
            Offering(zone=zone, capacity_type=kind, price_usd_per_h=price)
            for (zone, kind), price in prices.items()
        ),
        labels={names.INSTANCE_TYPE: name, names.ARCH: arch},
    )


SMALL = instance_type(
    "small", 2000, {("a", "on-demand"): 0.2, ("b", "on-demand"): 0.2, ("b", "spot"): 0.1}
)
LARGE = instance_type("large", 8000, {("a", "on-demand"): 0.8, ("a", "spot"): 0.3})
ARM = instance_type("arm", 2000, {("a", "on-demand"): 0.15, ("b", "spot"): None}, arch="arm64")
ALL = (SMALL, LARGE, ARM)


def request(*requirements: tuple[str, str, tuple[str, ...]], cpu: int = 1000) -> LaunchRequest:
    return LaunchRequest(
        token="t",
        cluster="c",
        node_claim="m",
        requirements=requirements,
        requests={"cpu": cpu, "pods": 3},
        labels={"team": "shop"},
    )


def with_avoided(launch_request: LaunchRequest, *parts: tuple[str, str, str]) -> LaunchRequest:
    return msgspec.structs.replace(
        launch_request, avoid=tuple(OfferingName(*part) for part in parts)
    )


def choose_name(
    launch_request: LaunchRequest, *unavailable: UnavailablePattern
) -> tuple[str, str, str]:
    result = offering_selection.choose_offering(ALL, launch_request, unavailable)
    assert isinstance(result, OfferingChoice)
    return result.type.name, result.offering.zone, result.offering.capacity_type


@pytest.mark.parametrize(
    ("launch_request", "expected"),
    [
        pytest.param(request(), ("small", "b", "spot"), id="the cheapest"),
        pytest.param(request(cpu=4000), ("large", "a", "spot"), id="the cheapest that fits"),
        pytest.param(
            request((names.CAPACITY_TYPE, "In", ("on-demand",)), (names.ARCH, "In", ("amd64",))),
            ("small", "a", "on-demand"),
            id="equal prices: the first by name",
        ),
        pytest.param(request((names.ZONE, "NotIn", ("b",))), ("arm", "a", "on-demand"), id="zone"),
        pytest.param(
            request((names.ARCH, "In", ("arm64",)), (names.ZONE, "In", ("b",))),
            ("arm", "b", "spot"),
            id="an unknown price, if nothing else fits",
        ),
        pytest.param(
            request((names.ARCH, "In", ("arm64",))),
            ("arm", "a", "on-demand"),
            id="an unknown price is not free",
        ),
        pytest.param(
            request(("team", "In", ("shop",))), ("small", "b", "spot"), id="labels of the instance"
        ),
        pytest.param(
            with_avoided(request(), ("small", "b", "spot")),
            ("arm", "a", "on-demand"),
            id="an avoided offering comes last",
        ),
        pytest.param(
            with_avoided(request(cpu=4000), ("large", "a", "spot"), ("large", "a", "on-demand")),
            ("large", "a", "spot"),
            id="an avoided offering is the last resort",
        ),
    ],
)
def test_chooses_cheapest_matching_offering(
    launch_request: LaunchRequest, expected: tuple[str, str, str]
) -> None:
    assert choose_name(launch_request) == expected


def test_unavailable_offering_is_skipped() -> None:
    assert choose_name(request(), UnavailablePattern("small", "*", "spot")) == (
        "arm",
        "a",
        "on-demand",
    )


GPU = msgspec.structs.replace(
    instance_type("gpu", 8000, {("a", "spot"): 0.01}), capacity={"cpu": 8000, names.GPU: 1}
)


@pytest.mark.parametrize(
    ("unavailable", "expected"),
    [
        pytest.param([], "large", id="no GPU unless requested"),
        pytest.param([UnavailablePattern("large")], "gpu", id="a GPU is the last resort"),
    ],
)
def test_exotic_types_are_last_resort(unavailable: list[UnavailablePattern], expected: str) -> None:
    result = offering_selection.choose_offering((*ALL, GPU), request(cpu=4000), unavailable)

    assert isinstance(result, OfferingChoice)
    assert result.type.name == expected


def test_insufficient_capacity_lists_matching_offerings() -> None:
    result = offering_selection.choose_offering(ALL, request(cpu=4000), [UnavailablePattern()])

    assert isinstance(result, NoAvailableOffering)
    assert result.message == "no capacity for large a on-demand, large a spot"


@pytest.mark.parametrize(
    "launch_request",
    [request(cpu=9000), request(("team", "In", ("other",))), request(("x", "Exists", ()))],
)
def test_unsatisfiable_request_has_no_matching_offering(launch_request: LaunchRequest) -> None:
    assert isinstance(offering_selection.choose_offering(ALL, launch_request), NoMatchingOffering)


def test_invalid_requirement_raises() -> None:
    with pytest.raises(RequirementError, match="Sounds"):
        offering_selection.choose_offering(ALL, request(("x", "Sounds", ())))


def test_unavailable_patterns_are_parsed() -> None:
    text = "m5.* us-east-1a spot # since Monday\n\n  # nothing\nc6i.large\n"

    assert offering_selection.parse_unavailable(text) == (
        UnavailablePattern("m5.*", "us-east-1a", "spot"),
        UnavailablePattern("c6i.large", "*", "*"),
    )


@pytest.mark.parametrize(("cpu", "expected"), [(1000, "x.small"), (3000, "x.2xlarge")])
def test_smallest_fitting_type_wins_when_prices_are_unknown(cpu: int, expected: str) -> None:
    unknown: Prices = {("a", "on-demand"): None}
    sizes = {"x.12xlarge": 48_000, "x.2xlarge": 8_000, "x.small": 2_000}
    types = [instance_type(name, size, unknown) for name, size in sizes.items()]

    result = offering_selection.choose_offering(types, request(cpu=cpu))

    assert isinstance(result, OfferingChoice)
    assert result.type.name == expected
