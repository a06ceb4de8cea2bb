"""SECURITY.md lists exactly the permissions that the chart can grant."""

import re
from itertools import product

from tests.tidy import tree

RULE = re.compile(r"resources: \[(.*)\]\n(?: *resourceNames: .*\n)? *verbs: \[(.*)\]")
KINDS = {".pools": "nodepools", ".claims": "nodeclaims", ".classes": "ec2nodeclasses"}


def list_granted():
    """Read the templates without their conditions, which covers every combination of values."""
    for path in (tree.ROOT / "charts/unmoor/templates").iterdir():
        text = re.sub(r"\{\{(.*?)\}\}", lambda m: KINDS.get(m[1].strip(), ""), path.read_text())
        rules = RULE.findall(text)
        assert len(rules) == text.count("verbs:"), f"{path.name} has a rule in another layout"
        for resources, verbs in rules:
            yield from product(
                re.sub("get|list|watch", "read", verbs).split(", "), resources.split(", ")
            )


def list_documented():
    table = (tree.ROOT / "SECURITY.md").read_text().split("| when | verbs |")[1].split("\n\n")[0]
    for row in table.splitlines()[2:]:
        yield from product(*(re.findall("`(.*?)`", cell) for cell in row.split("|")[2:4]))


def test_page_and_chart_have_the_same_permissions():
    assert set(list_documented()) == set(list_granted())
