"""The examples in the pages on drift are valid and behave as described."""

import re
from datetime import UTC, datetime

import msgspec
import pytest
import yaml

from tests.support.docs.docs import FENCE
from tests.support.policy.documented_examples import detect
from tests.tidy import tree
from unmoor.model.config import settings
from unmoor.model.karpenter.drift_fields import NODE_TEMPLATE, PROVISIONER, DriftReason
from unmoor.model.karpenter.hash import DIGITS, MAX_SHOWN_CHARS
from unmoor.model.karpenter.node_pool import validate
from unmoor.model.kinds import KINDS, to_core
from unmoor.policy.schedules import budgets

GUIDE = (tree.ROOT / "docs/disruption/drift.md").read_text()
STANDALONE = (tree.ROOT / "docs/without-karpenter/standalone.md").read_text()
DETECTION = STANDALONE.partition("## Drift detection")[2].partition("\n## ")[0]
TEXT = GUIDE + DETECTION
BLOCKS = FENCE.findall(TEXT)
BODIES = {
    body["metadata"]["name"]: body
    for kind, block in BLOCKS
    if kind == "yaml"
    for body in yaml.safe_load_all(block)
}
EXAMPLES = [block for kind, block in FENCE.findall(DETECTION) if kind == "text"]
FIELD = re.compile(rf"({PROVISIONER}|{NODE_TEMPLATE}) (\w+): (.*)")


def run_example(example: str) -> str:
    """Return the drift condition that the example's Machine ends up with."""
    before: dict[tuple[str, str], str] = {}
    now: dict[tuple[str, str], str] = {}
    image = ""
    for line in example.splitlines():
        when, _, change = line.partition(": ")
        if match := FIELD.fullmatch(change):
            kind, field, value = match.groups()
            (before if when == "before" else now)[kind, field] = value
        elif change.startswith("image "):
            image = change.removeprefix("image ")
        else:
            assert when == "condition"
    result = detect(before, now, image)
    assert result.unknown == {}
    return f"{result.differences[0].reason}: {result.message}" if result.differences else "none"


@pytest.mark.parametrize("example", EXAMPLES)
def test_example_output_matches_page(example: str) -> None:
    *_, last = example.splitlines()

    assert f"condition: {run_example(example)}" == last


def test_examples_cover_drift_and_no_drift() -> None:
    shown = [example.splitlines()[-1] for example in EXAMPLES]

    assert len(shown) == 2
    assert shown.count("condition: none") == 1


def test_reason_table_is_complete_and_ordered() -> None:
    rows = re.findall(r"^\| `(\w+)` \|", DETECTION, re.MULTILINE)

    assert rows == [str(reason) for reason in DriftReason]


def test_documented_truncation_limits_match_code() -> None:
    assert f"more than {MAX_SHOWN_CHARS} characters" in " ".join(TEXT.split())
    assert f"`#` and {DIGITS} digits" in " ".join(TEXT.split())


def test_example_settings_are_valid() -> None:
    read, errors = settings.read(
        dict(re.findall(r'^\| `(\w+\.\w+): "?([\w.]+)"?`', TEXT, re.MULTILINE))
    )

    assert errors == ()
    assert (read.observe, read.max_drifted_ratio) == (("drift",), 0.5)
    named = set(re.findall(r"`((?:unmoor|featureGates|timing)\.[a-z]\w+)[`:]", TEXT))
    assert named - {"unmoor.dev"} <= {setting.key for setting in settings.SETTINGS}


@pytest.mark.parametrize(
    ("timestamp", "expected"),
    [
        ("2026-11-27T09:01", 2),  # a Friday
        ("2026-11-27T16:59", 2),
        ("2026-11-27T17:01", 0),
        ("2026-11-28T12:00", 0),
        ("2026-11-30T08:59", 0),
        ("2026-11-30T09:01", 2),
    ],
)
def test_example_budget_allows_drift_in_working_hours(timestamp: str, expected: int) -> None:
    by_day = to_core(msgspec.convert(BODIES["by-day"], KINDS["NodePool"].type))
    moment = datetime.fromisoformat(timestamp).replace(tzinfo=UTC)
    _, errors = budgets.parse_budgets(by_day)

    assert validate(by_day) == ()
    assert (len(by_day.spec.disruption.budgets), errors) == (3, ())
    assert budgets.get_allowed(by_day, budgets.DRIFTED, 100, moment).max_nodes == expected
    assert budgets.get_allowed(by_day, budgets.EMPTY, 100, moment).max_nodes is None
