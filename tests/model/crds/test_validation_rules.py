"""The CRD patterns accept the same values as the Python parsers."""

import re
from collections.abc import Callable

from hypothesis import given
from hypothesis import strategies as st

from unmoor.model import names, quantity
from unmoor.model.crds import validation_rules
from unmoor.model.karpenter import kubelet
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.validation import ErrorList

NUMBERS = st.text("019.+-eEkMGimn%", max_size=7) | st.from_regex(
    r"[+-]?[01]{0,3}\.?[09]{0,2}([eE][+-]?[0-9]|[nmkM]|[KM]i)?%?", fullmatch=True
)
DURATIONS = st.text("019.+-hmsnu\u00b5\u03bcd", max_size=7) | st.from_regex(
    r"[+-]?([01]?\.?[09]?([hmds]|[mnu\u00b5\u03bc]s)?){0,2}", fullmatch=True
)
NAMES = st.text("aA0-_./ \n", max_size=9) | st.text("a", min_size=60, max_size=66)


def matches(pattern: str, text: str) -> bool:
    """Match as the API server does, where "$" is the very end of the text."""
    return re.search(pattern.removesuffix("$") + r"\Z", text) is not None


def is_valid(check: Callable[[ErrorList], object]) -> bool:
    errs = ErrorList("it")
    check(errs)
    return not errs.errors


@given(NUMBERS)
def test_amount_pattern_matches_non_negative_quantities(text: str) -> None:
    is_amount = quantity.is_quantity(text) and quantity.parse(text) >= 0

    assert matches(validation_rules.AMOUNT, text) == is_amount


@given(NUMBERS)
def test_threshold_pattern_matches_amounts_and_percentages(text: str) -> None:
    configuration = KubeletConfiguration(eviction_hard={"memory.available": text})
    is_threshold = is_valid(lambda errs: kubelet.check(errs, "it", configuration))

    assert matches(validation_rules.THRESHOLD, text) == is_threshold


@given(DURATIONS)
def test_duration_pattern_matches_non_negative_durations(text: str) -> None:
    is_duration = is_valid(lambda errs: errs.check_duration("it", text))

    assert matches(validation_rules.DURATION, text) == is_duration


@given(NAMES)
def test_key_pattern_matches_qualified_names(text: str) -> None:
    assert matches(validation_rules.QUALIFIED_NAME, text) == (not names.check_qualified_name(text))


@given(NAMES)
def test_value_pattern_matches_label_values(text: str) -> None:
    assert matches(validation_rules.LABEL_VALUE, text) == (not names.check_label_value(text))
