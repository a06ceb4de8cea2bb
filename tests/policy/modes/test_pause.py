"""Tests parsing and expiry of pauses."""

import pytest

from tests.support.builders import at, moment
from tests.support.policy.priced_cluster import consolidating_pool, make_context, node, pod
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.state import pause
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.steps.verdict import Reason

SOON = "2024-05-01T12:01:00Z"
INVALID_TIME = (
    "until=tomorrow is not a valid time, so the pause does not expire; use a time such as "
    "2026-12-01T18:00:00Z"
)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("true", "paused"),
        ("by=ops", "paused by ops"),
        (f"until={SOON}", f"paused until {SOON}"),
        ("reason=database migration, step 2", "paused: database migration, step 2"),
        (f"by=ops, until={SOON}, reason=a, b", f"paused by ops until {SOON}: a, b"),
        ("under investigation", "paused: under investigation"),
        ("by=ops, under investigation", "paused by ops: under investigation"),
        (
            "until=tomorrow",
            (
                "paused (until=tomorrow is not a valid time, so the pause does not expire; use a "
                "time such as 2026-12-01T18:00:00Z)"
            ),
        ),
    ],
)
def test_pause_is_parsed_and_formatted(text: str, expected: str) -> None:
    assert str(pause.parse_pause(text)) == expected


@pytest.mark.parametrize("text", ["", "false", "False", " "])
def test_values_that_set_no_pause(text: str) -> None:
    assert pause.parse_pause(text) is None


@pytest.mark.parametrize(
    "scope",
    ["node", "provisioner", "cluster"],
)
@pytest.mark.parametrize(("after_s", "is_disrupted"), [(59.0, False), (60.0, True)])
def test_pause_blocks_disruption_until_it_expires(
    scope: str, after_s: float, *, is_disrupted: bool
) -> None:
    text = f"by=ops, until={SOON}, reason=under investigation"
    annotations = {names.PAUSED: text}
    pair = node("a", annotations=annotations if scope == "node" else {})
    settings = Settings(paused=text if scope == "cluster" else "")
    pool = consolidating_pool(annotations={})
    if scope == "provisioner":
        pool.metadata.annotations.update(annotations)

    proposal = consolidation_method.propose(
        make_context(pool, pair, pod("web-1", "a"), settings=settings, after_s=after_s)
    )

    assert (proposal.command is not None) is is_disrupted
    if not is_disrupted:
        [verdict] = proposal.verdicts
        assert verdict.reason is Reason.PAUSED
        assert "paused by ops until" in verdict.message
        assert "remove" in verdict.message


def test_time_without_zone_is_utc() -> None:
    parsed = pause.parse_pause("until=2024-05-01T12:00:30")

    assert parsed is not None
    assert parsed.until == at(30)
    assert parsed.is_expired(moment(30))
    assert not parsed.is_expired(moment(29))
