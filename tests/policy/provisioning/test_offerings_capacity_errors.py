"""Tests instance type refresh and the backoff after insufficient capacity errors."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import make_view, moment
from unmoor.model.cloudprovider.types import InstanceType, Offering, OfferingName
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings

Observations = dict[tuple[QueryKind, str], Observation[Any]]
Types = Observation[tuple[InstanceType, ...]]
SPOT = Offering(zone="z1", capacity_type="spot", price_usd_per_h=0.1)
ON_DEMAND = Offering(zone="z1", capacity_type="on-demand", price_usd_per_h=0.3)
SMALL = InstanceType(
    name="small", arch="amd64", capacity={}, allocatable={}, offerings=(SPOT, ON_DEMAND)
)
LARGE = InstanceType(name="large", arch="amd64", capacity={}, allocatable={}, offerings=(SPOT,))
CAPACITY_ERROR = Problem(ProblemKind.INSUFFICIENT_CAPACITY, "none left")


def view_with_errors(*names: OfferingName, attempts: int = 1) -> View:
    observations: Observations = {
        (QueryKind.UNAVAILABLE_OFFERING, str(offering)): Observation(moment(), attempts)
        for offering in names
    }
    return make_view(observations=observations)


def available_capacity_types(view: View, after_s: float) -> dict[str, list[str]]:
    types = offerings.mark_unavailable(
        (SMALL, LARGE), offerings.get_unavailable_offerings(view, moment(after_s))
    )
    return {
        instance_type.name: [
            offering.capacity_type for offering in instance_type.offerings if offering.is_available
        ]
        for instance_type in types
    }


@pytest.mark.parametrize(
    ("after_s", "expected"),
    [(0, ["on-demand"]), (179.9, ["on-demand"]), (180, ["spot", "on-demand"])],
)
def test_offering_is_skipped_for_three_minutes(after_s: float, expected: list[str]) -> None:
    view = view_with_errors(OfferingName("small", "z1", "spot"))

    assert available_capacity_types(view, after_s) == {"small": expected, "large": ["spot"]}


@pytest.mark.parametrize(
    ("attempts", "backoff_s"),
    [
        pytest.param(1, 180, id="the first"),
        pytest.param(2, 360, id="the second"),
        pytest.param(3, 720, id="the third"),
        pytest.param(4, 900, id="the fourth: a quarter of an hour is the most"),
        pytest.param(99, 900, id="very often"),
    ],
)
def test_repeated_capacity_errors_double_backoff(attempts: int, backoff_s: float) -> None:
    view = view_with_errors(OfferingName("small", "z1", "spot"), attempts=attempts)

    assert available_capacity_types(view, backoff_s - 0.1)["small"] == ["on-demand"]
    assert available_capacity_types(view, backoff_s)["small"] == ["spot", "on-demand"]


@pytest.mark.parametrize(
    ("before", "after_s", "attempts"),
    [
        pytest.param(0, 0, 1, id="the first"),
        pytest.param(1, 179, 1, id="of a machine that was on its way"),
        pytest.param(1, 180, 2, id="again, as soon as it was tried again"),
        pytest.param(1, 359, 2, id="again, a little later"),
        pytest.param(1, 360, 1, id="again, long after"),
        pytest.param(2, 359, 2, id="on its way, the second time"),
        pytest.param(2, 360, 3, id="the third"),
        pytest.param(9, 900, 10, id="the tenth"),
    ],
)
def test_consecutive_error_count(before: int, after_s: float, attempts: int) -> None:
    spot = OfferingName("small", "z1", "spot")
    view = view_with_errors(spot, attempts=before) if before else view_with_errors()

    assert offerings.count_capacity_errors(view, str(spot), moment(after_s)) == attempts


@pytest.mark.parametrize(
    ("observation", "after_s", "is_short"),
    [
        pytest.param(Observation(moment(), None, CAPACITY_ERROR), 0, True, id="just now"),
        pytest.param(Observation(moment(), None, CAPACITY_ERROR), 1_079, True, id="a while ago"),
        pytest.param(Observation(moment(), None, CAPACITY_ERROR), 1_080, False, id="long ago"),
        pytest.param(Observation(moment(), True), 0, False, id="there was some"),
        pytest.param(None, 0, False, id="never queried"),
    ],
)
def test_recent_capacity_error_of_node_pool(
    observation: Observation[bool] | None, after_s: float, *, is_short: bool
) -> None:
    pool = builders.node_pool()
    observations: Observations = (
        {(QueryKind.CAPACITY, pool.uid): observation} if observation is not None else {}
    )
    result = offerings.get_recent_capacity_error(
        make_view(pool, observations=observations), pool, moment(after_s)
    )

    assert result == (CAPACITY_ERROR if is_short else None)


def test_unavailable_offering_keeps_its_price() -> None:
    view = view_with_errors(OfferingName("small", "z1", "spot"))
    small, large = offerings.mark_unavailable(
        (SMALL, LARGE), offerings.get_unavailable_offerings(view, moment())
    )

    assert [offering.price_usd_per_h for offering in small.offerings] == [0.1, 0.3]
    assert large is LARGE


def test_type_name_prefix_does_not_match() -> None:
    view = view_with_errors(OfferingName("smaller", "z1", "spot"))

    assert available_capacity_types(view, 0) == {"small": ["spot", "on-demand"], "large": ["spot"]}


def test_type_list_is_unchanged_without_errors() -> None:
    types = (SMALL, LARGE)

    assert (
        offerings.mark_unavailable(
            types, offerings.get_unavailable_offerings(view_with_errors(), moment())
        )
        is types
    )


@pytest.mark.parametrize(
    ("problem", "pause_s"), [(None, 300), (Problem(ProblemKind.UNKNOWN, "timeout"), 10)]
)
def test_instance_type_refresh_time(problem: Problem | None, pause_s: float) -> None:
    observation: Types = Observation(moment(), None if problem else (SMALL,), problem)
    observations: Observations = {(QueryKind.INSTANCE_TYPES, builders.SCHEME): observation}
    view = make_view(observations=observations)

    assert offerings.get_observed_types(view) == observation
    assert offerings.get_refresh_time(view, observation) == moment().after(pause_s)


def test_no_instance_types_before_first_request() -> None:
    assert offerings.get_observed_types(make_view()) is None
