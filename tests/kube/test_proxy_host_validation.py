"""Validation of host names and addresses."""

import pytest

from unmoor.kube.proxy import is_valid_host

UMLAUT = "b\N{LATIN SMALL LETTER U WITH DIAERESIS}cher"
VALID = ("a", "kubernetes.default.svc", "a_b", "a.", "a" * 63, UMLAUT, "10.0.0.1", "::1")
INVALID_CHARACTERS = (
    "a b",
    "a/b",
    "ann@b",
    "a:1",
    "[::1]",
    "{host}",
    "%41",
    "a\n",
    "a\0",
    "\N{SNOWMAN}",
)
INVALID_LABELS = ("", ".a", "a..b", "a" * 64)


@pytest.mark.parametrize("text", VALID)
def test_valid_hosts(text: str) -> None:
    assert is_valid_host(text)


@pytest.mark.parametrize("text", [*INVALID_CHARACTERS, *INVALID_LABELS])
def test_invalid_hosts(text: str) -> None:
    assert not is_valid_host(text)
