"""Formatting of prices."""

import pytest

from unmoor.model import formatting
from unmoor.model.formatting import format_monthly


@pytest.mark.parametrize(
    ("amount", "text"),
    [
        (0.0, "0"),
        (3.0, "3"),
        (0.192, "0.192"),
        (0.2592, "0.2592"),
        (0.00156, "0.00156"),
        (0.045764, "0.04576"),
        (0.1 + 0.2, "0.3"),
        (12.34567, "12.3457"),
        (1e-6, "0.000001"),
        (1e-12, "0.000000000001"),
        (100_000.0, "100000"),
        (0.99999, "1"),
    ],
)
def test_format_usd(amount: float, text: str) -> None:
    assert formatting.format_usd(amount) == text
    assert formatting.round_usd(amount) == float(text)


@pytest.mark.parametrize(
    ("price", "book", "text"),
    [
        (0.192, "", "0.192 USD/h"),
        (0.192, "mine.json", "0.192 USD/h (mine.json)"),
        (None, "", "price unknown"),
        (None, "mine.json", "price unknown (mine.json)"),
    ],
)
def test_hourly_price_includes_the_price_book(price: float | None, book: str, text: str) -> None:
    assert formatting.format_usd_per_h(price, book) == text


def test_a_monthly_amount_has_cents_only_when_it_is_small() -> None:
    text = [
        format_monthly(amount).removesuffix(" USD a month") for amount in (0, 0.3, -3.066, 1095.4)
    ]
    assert text == ["0", "0.30", "-3.07", "1,095"]
