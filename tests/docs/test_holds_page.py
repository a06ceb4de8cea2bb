"""The manual's table of holds."""

from hack.docs import holds


def test_the_surge_rule_has_both_of_its_deadlines():
    row = next(line for line in holds.render_lines() if line.startswith("| `surge` |"))

    assert "`terminationGracePeriod`, or `unmoor.maxWait` if" in row
