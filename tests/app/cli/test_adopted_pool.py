"""Reports on an adopted NodePool ignore the budget that stops Karpenter, and no other."""

import json

import pytest
from click.testing import CliRunner

from tests.support.app.kubectl_dumps import encode_list, node_with_claim, pool
from unmoor.app.cli import main
from unmoor.model.handover import ZERO_BUDGET, adopt_patch
from unmoor.sim.apiserver.json_patch import merge


def with_budgets(*budgets):
    return merge(pool(), {"spec": {"disruption": {"budgets": list(budgets)}}})


def adopted(node_pool):
    return merge(node_pool, adopt_patch(node_pool))


def dump(node_pool):
    return encode_list(node_pool, *node_with_claim("a"))


def report(text, *command):
    return CliRunner().invoke(main, [*command, "--from=-"], input=text).stdout


def count_commands(text):
    return len(json.loads(report(text, "plan", "-o", "json"))["commands"])


@pytest.mark.parametrize(
    "command", [("plan",), ("check",), ("explain", "node/a"), ("explain", "nodepool/main")]
)
def test_the_handover_does_not_change_a_report(command):
    own = with_budgets({"nodes": "1"})

    assert report(dump(adopted(own)), *command) == report(dump(own), *command) != ""


@pytest.mark.parametrize(("budget", "commands"), [({"nodes": "1"}, 1), (ZERO_BUDGET, 0)])
def test_the_users_own_budget_applies_also_in_an_anonymized_dump(budget, commands):
    text = dump(adopted(with_budgets(budget)))

    assert count_commands(text) == commands
    assert count_commands(report(text, "dump", "-", "--anonymise")) == commands
