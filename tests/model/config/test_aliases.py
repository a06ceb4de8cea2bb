"""Old settings keys work like the new ones."""

import pytest

from unmoor.model.config import aliases, settings
from unmoor.model.config.settings import DEFAULTS

OLD, NEW = "cadence.drainPoll", "timing.drainPollInterval"


@pytest.mark.parametrize(("old", "new"), aliases.ALIASES.items())
def test_old_key_has_the_same_effect_and_no_error(old, new):
    results = [
        (settings.read({old: text}), parsed)
        for text in ("7", "0.5", "true", "false", "70ms", "7s", "70h")
        if not (parsed := settings.read({new: text}))[1]
    ]

    assert all(by_old == by_new for by_old, by_new in results)
    assert any(by_new[0] != DEFAULTS for _, by_new in results)


def test_no_setting_has_two_aliases_and_no_old_key_is_reused():
    assert len(set(aliases.ALIASES.values())) == len(aliases.ALIASES)
    assert settings.BY_KEY.keys().isdisjoint([*aliases.ALIASES, *aliases.IGNORED_KEYS])


@pytest.mark.parametrize("key", [OLD, NEW])
def test_error_names_the_key_as_written(key):
    _, (error,) = settings.read({key: "soon"})

    assert error.field == f"data[{key}]"


def test_ordering_error_names_the_keys_as_written():
    _, (error,) = settings.read({"cadence.watchRetry": "1h", "timing.maxWatchBackoff": "1s"})

    assert error.field == "data[cadence.watchRetry]"
    assert error.remedy == "keep cadence.watchRetry <= timing.maxWatchBackoff"


@pytest.mark.parametrize("old_value", ["3s", "soon"])
@pytest.mark.parametrize("order", [(OLD, NEW), (NEW, OLD)])
def test_new_key_wins_and_the_conflict_is_reported(order, old_value):
    values = {OLD: old_value, NEW: "5s"}

    parsed, (error,) = settings.read({key: values[key] for key in order})

    assert parsed.timing.drain_poll_interval_s == 5
    assert str(error) == (
        f"configmap/karpenter-global-settings: data[{OLD}] is '{old_value}': overridden by its new "
        f"name {NEW}, which is '5s'; remove {OLD}"
    )


def test_both_keys_with_the_same_value_do_not_conflict():
    parsed, errors = settings.read({OLD: "60s", NEW: "1m"})

    assert (parsed.timing.drain_poll_interval_s, errors) == (60, ())


@pytest.mark.parametrize(("stored", "changed"), [(OLD, NEW), (NEW, OLD), (OLD, OLD)])
def test_override_replaces_a_setting_under_either_key(stored, changed):
    data = aliases.override({stored: "3s", "aws.clusterName": "prod"}, {changed: "5s"})

    assert data == {changed: "5s", "aws.clusterName": "prod"}


@pytest.mark.parametrize(
    ("typo", "suggestion"),
    [("cadence.drainPol", NEW), ("unmoor.nodesGoingMots", "unmoor.maxDisruptedNodes")],
)
def test_misspelled_old_key_suggests_the_new_key(typo, suggestion):
    _, (error,) = settings.read({typo: "1"})

    assert error.remedy == f"did you mean {suggestion}?"


@pytest.mark.parametrize("key", aliases.IGNORED_KEYS)
def test_ignored_key_is_accepted_and_never_suggested(key):
    _, (error,) = settings.read({f"{key}s": "1s"})

    assert settings.read({key: "7s"}) == (DEFAULTS, ())
    assert key not in error.remedy
