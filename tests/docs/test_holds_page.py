"""The manual's table of holds."""

from hack.docs import holds
from unmoor.policy.holds.table import RULES


def test_the_surge_rule_has_both_of_its_deadlines():
    row = next(line for line in holds.render_lines() if line.startswith("| `surge` |"))

    assert "`terminationGracePeriod`, or `unmoor.maxWait` if" in row


def test_a_rule_with_only_a_conditional_deadline_begins_with_it():
    row = next(line for line in holds.render_lines() if line.startswith("| `failed-surge` |"))

    assert "| `unmoor.maxWait` if" in row


def test_each_rule_is_listed_with_what_it_does_to_a_running_command():
    rows = "\n".join(holds.render_lines()).partition("## If a command")[2].splitlines()

    for rule in RULES:
        assert sum(f"`{rule.name}`" in row for row in rows) == 1, rule.name
    [pause] = [row for row in rows if "`pause`" in row]
    assert pause.endswith("| releases | releases | releases | releases |")
