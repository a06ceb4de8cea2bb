"""The usual spellings of unmoor's own values mean the same as the standard ones."""

import json

import pytest

from unmoor.model import duration, names
from unmoor.model.config import settings
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.node import Node
from unmoor.model.karpenter.provisioner import Provisioner
from unmoor.model.karpenter.v1alpha5 import read_pool
from unmoor.model.state.pause import parse_pause
from unmoor.policy.budgets.budgets import parse_budgets
from unmoor.policy.repair.node_health import is_replacement_requested, parse_rules
from unmoor.policy.schedules.windows import parse_windows

WINDOWS = names.MAINTENANCE_WINDOWS
PARSERS = {WINDOWS: parse_windows, names.REPAIR: parse_rules, names.BUDGETS: parse_budgets}


def parse(key, text):
    meta = ObjectMeta(name="main", annotations={key: text})
    return PARSERS[key](read_pool(Provisioner(metadata=meta)))


def window(**fields):
    return json.dumps([{"start": "22:00", "end": "04:00"} | fields])


@pytest.mark.parametrize(
    ("text", "minutes"),
    [("30 min", 30), ("1d", 1440), ("1D12H", 2160), (" 1 Hour 5 mins\n", 65), ("2 weeks", 20160)],
)
def test_durations_are_lenient_only_for_unmoor(text, minutes):
    assert settings.read({"unmoor.maxWait": text})[0].max_wait_s == 60 * minutes
    with pytest.raises(duration.DurationError):
        duration.parse(text)


@pytest.mark.parametrize("text", ["", "30", "1 month", "1mo", "1,5h", "1 5m", "1h30", "999999w"])
def test_an_ambiguous_duration_is_refused(text):
    with pytest.raises(duration.DurationError):
        duration.parse_lenient(text)


@pytest.mark.parametrize(
    ("key", "typed", "standard"),
    [
        (WINDOWS, window(days=["Mon-Wed"]), window(days=["mon", "tue", "wed"])),
        (WINDOWS, window(days="sat - mon, Thurs"), window(days=["sat", "sun", "mon", "thu"])),
        (WINDOWS, window(days="weekends"), window(days=["sat", "sun"])),
        (WINDOWS, window(start="22:00:00", end="23:59:59"), window(end="24:00")),
        (WINDOWS, window(timezone="europe/berlin"), window(timeZone="Europe/Berlin")),
        (WINDOWS, window(reasons="drifted"), window(reasons=["Drifted"])),
        (WINDOWS, "- days: [sat] # quiet\n  start: 22:00\n  end: 4:00\n", window(days=["sat"])),
        (WINDOWS, "{'Start': '22:00', 'End': '04:00',}", window()),
        (
            names.REPAIR,
            '{"type": "ready", "status": false, "for": "30 min"}',
            '[{"type": "Ready", "status": "False", "for": "30m"}]',
        ),
        (
            names.BUDGETS,
            "- {nodes: 0, schedule: '@Weekly', duration: 1d, reasons: empty}",
            '[{"nodes": "0", "schedule": "@weekly", "duration": "24h", "reasons": ["Empty"]}]',
        ),
    ],
)
def test_lists(key, typed, standard):
    [item], _ = parse(key, standard)

    assert parse(key, typed) == ((item,), ())


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("- start: 1:00\n  end: 2:00\n  start: 3:00\n  end: 4:00", "'start' twice"),
        ("- start: 1:00\n- end: 2:00", "item 1 lacks the field end"),
        ("- start: 1:00\n end: 2:00", "syntax error in line 2"),
        ("- start: 1:00\n  end: 2:00\n  days:", "unknown day"),
        (window()[:-1], "syntax error in line 1"),
        (f"{window()}\n---\n{window()}", "several YAML documents"),
        ("&a [*a]", "alias"),
        ("\x00\ud800", "syntax error"),
        (window(start="22:00:30"), "not a time of day"),
    ],
)
def test_a_damaged_list_names_the_cause(text, cause):
    items, [error] = parse(WINDOWS, text)

    assert not items
    assert cause in error.problem


def test_words_may_have_any_case():
    data = {"unmoor.surge": "all", "unmoor.maxWait": "Never", "unmoor.observe": "drift"}
    data |= {"unmoor.repack": "auto", "unmoor.spotToSpot": "true", "unmoor.balanced": "off"}
    node = Node(metadata=ObjectMeta(name="a", annotations={names.REPLACE: "True"}))

    assert settings.read({k: f"{v.upper()}\n" for k, v in data.items()}) == settings.read(data)
    assert parse_pause("By=ops, Until = 2026-12-01t18:00:00z").until.hour == 18
    assert is_replacement_requested(node)
