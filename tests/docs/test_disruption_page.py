"""The examples in the pages on disruption are valid and behave as described."""

import re

import msgspec
import pytest
import yaml

from tests.support.builders import moment
from tests.support.docs.docs import FENCE
from tests.support.policy.priced_cluster import (
    LARGE,
    MEDIUM,
    consolidate,
    node,
    pod,
)
from tests.tidy import tree
from unmoor.lifecycle.disruption import record
from unmoor.model import names
from unmoor.model.config import settings
from unmoor.model.karpenter.node_pool import NodePool, validate
from unmoor.model.kinds import KINDS, to_core
from unmoor.model.state import pause
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.modes import observe_mode
from unmoor.steps.verdict import Method, Reason

PAGES = ("disruption/rules.md", "disruption/consolidation.md", "operate/troubleshooting.md")
TEXT = "\n".join((tree.ROOT / "docs" / page).read_text() for page in PAGES)
V1ALPHA5 = (tree.ROOT / "docs/without-karpenter/v1alpha5.md").read_text()
PROSE = " ".join(TEXT.split())
BODIES = [yaml.safe_load(block) for kind, block in FENCE.findall(TEXT + V1ALPHA5) if kind == "yaml"]
POOLS = {
    (body["kind"], body["metadata"]["name"]): to_core(
        msgspec.convert(body, KINDS[body["kind"]].type)
    )
    for body in BODIES
    if "kind" in body
}
NODE_POOL, PROVISIONER = POOLS["NodePool", "general"], POOLS["Provisioner", "consolidating"]


def describe_command(*objects) -> str:
    """Return the log's line for the command that consolidation proposes."""
    return record.build_create_effect(View(), consolidate(*objects).command, moment()).cause


def test_example_of_a_deletion() -> None:
    pods = [pod("web-1", "a"), pod("web-2", "b"), pod("api-1", "c")]

    line = describe_command(*(node(name, MEDIUM) for name in "abc"), *pods)

    assert line.startswith("consolidation/delete of a, b:")
    assert line.endswith("saves 0.4 USD/h")
    assert "two of them go. At 0.2 USD/h each, that saves 0.4 USD/h." in PROSE


def test_example_of_a_replacement() -> None:
    line = describe_command(node("a", LARGE), pod("web-1", "a"))

    assert line.startswith("consolidation/replace of a by small")
    assert line.endswith("saves 1.5 USD/h")
    assert "for 0.1 USD/h takes its place. That saves 1.5 USD/h." in PROSE


def test_a_spot_node_is_not_replaced() -> None:
    proposal = consolidate(node("a", LARGE, kind=names.SPOT), pod("web-1", "a"))

    assert proposal.command is None
    assert [verdict.reason for verdict in proposal.verdicts] == [Reason.SPOT_TO_SPOT]


@pytest.mark.parametrize("pool", [NODE_POOL, PROVISIONER], ids=["v1", "v1alpha5"])
def test_example_pool_consolidates_within_its_budgets(pool: NodePool) -> None:
    parsed, errors = budgets.parse_budgets(pool)

    assert (validate(pool), errors) == ((), ())
    assert [budget.nodes for budget in parsed] == ["10%", "0"]
    assert pool.is_consolidation_enabled


def test_example_pause_is_valid() -> None:
    [value] = re.findall(r"`(by=.*?)`", TEXT)

    assert str(pause.parse_pause(value)) == "paused by ops until 2026-12-01T18:00:00Z: migration"


def test_example_annotation_enables_observe_mode() -> None:
    assert observe_mode.get_observe_reason(View(), Method.CONSOLIDATION, PROVISIONER)


def test_example_settings_are_valid() -> None:
    page = (tree.ROOT / "docs/adopt/install.md").read_text().partition("## Settings")[2]
    [config] = [yaml.safe_load(block) for kind, block in FENCE.findall(page) if kind == "yaml"]
    read, errors = settings.read(config["settings"])

    assert errors == ()
    assert (read.observe, read.min_savings_ratio) == (("consolidation",), 0.2)
    assert f"`{settings.CONFIG_MAP_NAME}`" in page


def test_documented_settings_exist() -> None:
    named = set(re.findall(r"`((?:unmoor|timing)\.[a-z]\w+)[`:]", TEXT)) - {"unmoor.dev"}

    assert named <= {setting.key for setting in settings.SETTINGS}


def test_documented_events_exist() -> None:
    events = TEXT.partition("## Events")[2]
    source = "".join(item.text for item in tree.sources() if item.path.startswith("src/unmoor/"))

    first = re.compile(r"^\| (`.*?) \|", re.MULTILINE)
    event_names = {name for row in first.findall(events) for name in re.findall(r"`(\w+)`", row)}
    assert len(event_names) >= 10
    assert {name for name in event_names if f'"{name}"' not in source} == set()


def test_method_table_is_in_priority_order() -> None:
    rows = re.findall(r"^\| \[(\w+)\]\(#?\1(?:\.md)?\) \|", TEXT, re.MULTILINE)

    assert rows == [str(row.method) for row in methods_registry.METHODS]
