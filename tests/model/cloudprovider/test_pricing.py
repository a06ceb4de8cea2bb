"""Price books: listed, adjusted and unknown prices."""

import msgspec
import pytest

from unmoor.model.cloudprovider import pricing
from unmoor.model.cloudprovider.pricing import PriceBook, PriceError
from unmoor.model.cloudprovider.types import InstanceType, Offering


def make_type(name: str, **offering_prices: float | None) -> InstanceType:
    """``a_spot=0.1``: zone a, spot."""
    by_offering = {key.partition("_")[::2]: price for key, price in offering_prices.items()}
    return InstanceType(
        name=name,
        arch="amd64",
        capacity={"cpu": 1},
        allocatable={"cpu": 1},
        offerings=tuple(
            Offering(zone=zone, capacity_type=kind.replace("_", "-"), price_usd_per_h=price)
            for (zone, kind), price in by_offering.items()
        ),
        labels={"team": "shop"},
    )


SMALL = make_type("small", a_on_demand=0.1, b_on_demand=0.1, b_spot=0.04)
LARGE = make_type("large", a_on_demand=0.8, a_spot=None)
LISTED = {
    ("small", "*", "on-demand"): 0.5,
    ("small", "b", "on-demand"): 0.6,
    ("large", "a", "spot"): 0.3,
}


def applied_prices(book: PriceBook, *types: InstanceType) -> list[float | None]:
    return [offering.price_usd_per_h for kind in book.apply(types) for offering in kind.offerings]


@pytest.mark.parametrize(
    ("book", "expected"),
    [
        pytest.param(pricing.identity_book("own"), [0.1, 0.1, 0.04, 0.8, None], id="no overrides"),
        pytest.param(
            PriceBook(name="file", listed=LISTED),
            [0.5, 0.6, None, None, 0.3],
            id="unlisted prices are unknown",
        ),
        pytest.param(
            PriceBook(name="file", listed=LISTED, fallback_factor=0.5),
            [0.5, 0.6, 0.02, 0.4, 0.3],
            id="unlisted prices fall back",
        ),
        pytest.param(
            pricing.adjusted_book("own", "+100%"),
            [0.2, 0.2, 0.08, 1.6, None],
            id="unknown stays unknown",
        ),
        pytest.param(PriceBook(name="empty"), [None] * 5, id="no known prices"),
    ],
)
def test_book_sets_offering_prices(book: PriceBook, expected: list[float | None]) -> None:
    assert applied_prices(book, SMALL, LARGE) == expected


def test_book_changes_only_prices() -> None:
    (changed,) = PriceBook(name="empty").apply([SMALL])
    (restored,) = PriceBook(
        name="same",
        listed={("small", "*", "on-demand"): 0.1, ("small", "*", "spot"): 0.04},
    ).apply([changed])

    assert changed.offerings != SMALL.offerings
    assert (changed.price_book, restored.price_book) == ("empty", "same")
    assert msgspec.structs.replace(restored, price_book=SMALL.price_book) == SMALL


@pytest.mark.parametrize(
    ("text", "factor", "name"),
    [
        ("+10%", 1.1, "catalogue +10 %"),
        ("-25%", 0.75, "catalogue -25 %"),
        (" -2.5 % ", 0.975, "catalogue -2.5 %"),
        ("+0%", 1.0, "catalogue +0 %"),
        ("-99%", 0.01, "catalogue -99 %"),
        ("+1000%", 11.0, "catalogue +1000 %"),
    ],
)
def test_percentage_adjusts_prices(text: str, factor: float, name: str) -> None:
    assert pricing.is_percentage(text)
    assert pricing.adjusted_book("catalogue", text) == PriceBook(name=name, fallback_factor=factor)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("10%", "'10%' is not a valid percentage; include a sign, e.g. +10% or -25%"),
        ("+%", "'+%' is not a valid percentage"),
        ("+nan%", "'+nan%' is not a valid percentage"),
        ("+1e3%", "'+1e3%' is not a valid percentage"),
        ("-100%", "'-100%' is out of range; use -99% to +1000%"),
        ("+1000.1%", "'+1000.1%' is out of range"),
        ("+" + "9" * 300 + "%", "(302 characters)' is not a valid percentage"),
    ],
)
def test_invalid_percentage_is_rejected(text: str, message: str) -> None:
    with pytest.raises(PriceError) as caught:
        pricing.adjusted_book("catalogue", text)

    assert message in str(caught.value)


def test_unused_entries_are_reported() -> None:
    listed = {
        **LISTED,
        ("smal", "a", "spot"): 1.0,
        ("small", "z", "spot"): 1.0,
        ("large", "*", "reserved"): 1.0,
    }

    assert PriceBook(name="file", listed=listed).unused_entries([SMALL, LARGE]) == (
        "large * reserved",
        "smal a spot",
        "small z spot",
    )
