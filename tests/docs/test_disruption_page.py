"""The examples in the pages on disruption are valid and behave as described."""

import re
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest
import yaml

from tests.support.builders import moment
from tests.support.docs.docs import FENCE
from tests.support.policy.priced_cluster import (
    LARGE,
    MEDIUM,
    SMALL,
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
from unmoor.model.state.snapshot import View
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.modes import observe_mode, pause
from unmoor.policy.schedules import budgets
from unmoor.policy.types import Command, Proposal
from unmoor.policy.verdict import Method, Reason

PAGES = ("disruption/rules.md", "disruption/consolidation.md", "operate/troubleshooting.md")
TEXT = "\n".join((tree.ROOT / "docs" / page).read_text() for page in PAGES)
V1ALPHA5 = (tree.ROOT / "docs/without-karpenter/v1alpha5.md").read_text()
BLOCKS = FENCE.findall(TEXT)
BODIES = [yaml.safe_load(block) for kind, block in FENCE.findall(TEXT + V1ALPHA5) if kind == "yaml"]
EXAMPLES = [block for kind, block in BLOCKS if kind == "text" and block.startswith("node ")]
POOLS = {
    (body["kind"], body["metadata"]["name"]): to_core(
        msgspec.convert(body, KINDS[body["kind"]].type)
    )
    for body in BODIES
    if "kind" in body
}
NODE_POOL, PROVISIONER = POOLS["NodePool", "general"], POOLS["Provisioner", "consolidating"]
TYPES = {instance_type.name: instance_type for instance_type in (SMALL, MEDIUM, LARGE)}
NODE = re.compile(r"node (\w+) (\w+)( spot)?:(.*)")


def parse_objects(example: str) -> Iterator[Any]:
    for line in example.splitlines():
        if match := NODE.fullmatch(line):
            name, type_name, modifier, pods = match.groups()
            yield node(name, TYPES[type_name], kind=names.SPOT if modifier else names.ON_DEMAND)
            for entry in filter(None, pods.split(",")):
                pod_name, cpu = entry.split()
                yield pod(pod_name, name, cpu)


def render_lines(proposal: Proposal) -> list[str]:
    """Render the command, or each verdict, as the log does."""
    if proposal.command is not None:
        return [_describe(proposal.command)]
    return [f"{verdict.subject.name} stays: {verdict.message}" for verdict in proposal.verdicts]


def _describe(command: Command) -> str:
    return record.build_create_effect(View(), command, moment()).cause


@pytest.mark.parametrize("example", EXAMPLES)
def test_example_output_matches_page(example: str) -> None:
    expected = [line for line in example.splitlines() if not NODE.fullmatch(line)]

    assert render_lines(consolidate(*parse_objects(example))) == expected


def test_examples_are_found() -> None:
    assert len(EXAMPLES) == 3
    assert all(any(isinstance(item, tuple) for item in parse_objects(entry)) for entry in EXAMPLES)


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
    page = (tree.ROOT / "docs/adopt/install.md").read_text()
    [config] = [yaml.safe_load(block) for kind, block in FENCE.findall(page) if kind == "yaml"]
    read, errors = settings.read(config["settings"])

    assert errors == ()
    assert (read.observe, read.min_savings_ratio) == (("consolidation",), 0.2)
    assert f"`{settings.CONFIG_MAP_NAME}`" in page


def test_documented_settings_exist() -> None:
    named = set(re.findall(r"`((?:unmoor|timing)\.[a-z]\w+)[`:]", TEXT)) - {"unmoor.dev"}

    assert named <= {setting.key for setting in settings.SETTINGS}


def test_documented_events_and_reasons_exist() -> None:
    events, reasons = TEXT.partition("## Events and reasons")[2].split("| reason |")
    source = "".join(item.text for item in tree.sources() if item.path.startswith("src/unmoor/"))

    first = re.compile(r"^\| (`.*?) \|", re.MULTILINE)
    event_names = {name for row in first.findall(events) for name in re.findall(r"`(\w+)`", row)}
    reason_names = {
        name for row in first.findall(reasons) for name in re.findall(r"`([a-z-]+)`", row)
    }
    assert min(len(event_names), len(reason_names)) >= 10
    assert {name for name in event_names if f'"{name}"' not in source} == set()
    assert reason_names <= {str(item) for item in Reason}


def test_method_table_is_in_priority_order() -> None:
    rows = re.findall(r"^\| \[(\w+)\]\(#?\1(?:\.md)?\) \|", TEXT, re.MULTILINE)

    assert rows == [str(row.method) for row in methods_registry.METHODS]
