"""Node selectors: terms are ORed, the requirements of a term are ANDed."""

import msgspec
import pytest

from unmoor.model.core import node_selector
from unmoor.model.core.label_selector import SelectorError
from unmoor.model.core.node_selector import NodeSelector, NodeSelectorTerm
from unmoor.model.requirement import NodeSelectorRequirement

LABELS = {"zone": "a", "cpu": "4"}


def req(key: str, operator: str, *values: str) -> NodeSelectorRequirement:
    return NodeSelectorRequirement(key=key, operator=operator, values=values)


def term(*expressions: NodeSelectorRequirement) -> NodeSelectorTerm:
    return NodeSelectorTerm(match_expressions=expressions)


def field(operator: str, *values: str, key: str = "metadata.name") -> NodeSelectorTerm:
    return NodeSelectorTerm(match_fields=(req(key, operator, *values),))


def is_selected(*terms: NodeSelectorTerm) -> bool:
    return node_selector.matches(NodeSelector(node_selector_terms=terms), LABELS, "n1")


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        (req("zone", "In", "a", "b"), True),
        (req("zone", "In", "b"), False),
        (req("gone", "In", "a"), False),
        (req("zone", "NotIn", "a"), False),
        (req("gone", "NotIn", "a"), True),
        (req("zone", "Exists"), True),
        (req("gone", "Exists"), False),
        (req("gone", "DoesNotExist"), True),
        (req("cpu", "Gt", "3"), True),
        (req("cpu", "Gt", "4"), False),
        (req("cpu", "Lt", "5"), True),
        (req("gone", "Lt", "5"), False),
        (req("zone", "Gt", "3"), False),
    ],
    ids=str,
)
def test_expressions(expression: NodeSelectorRequirement, *, expected: bool) -> None:
    assert is_selected(term(expression)) is expected


def test_requirements_are_anded_and_terms_are_ored() -> None:
    yes, no = req("zone", "In", "a"), req("zone", "In", "b")

    assert not is_selected(term(yes, no))
    assert is_selected(term(no), term(yes))
    assert not is_selected(term(no), term(no))


def test_no_selector_selects_every_node_and_an_empty_term_none() -> None:
    assert node_selector.matches(None, LABELS, "n1")
    assert not is_selected()
    assert not is_selected(NodeSelectorTerm())


def test_match_fields_selects_by_name() -> None:
    assert is_selected(field("In", "n1"))
    assert not is_selected(field("In", "n2"))
    assert is_selected(field("NotIn", "n2"))


def test_label_aliases_are_not_normalized() -> None:
    labels = {"kubernetes.io/arch": "amd64"}
    old = NodeSelector(node_selector_terms=(term(req("beta.kubernetes.io/arch", "In", "amd64")),))

    assert not node_selector.matches(old, labels, "n1")


@pytest.mark.parametrize(
    "bad",
    [
        term(req("zone", "in", "a")),
        term(req("zone", "Gte", "1")),
        term(req("zone", "In")),
        term(req("zone", "NotIn")),
        term(req("zone", "Exists", "a")),
        term(req("zone", "Gt", "a")),
        term(req("zone", "Gt", "1", "2")),
        field("In", "n1", "n2"),
        field("Exists"),
        field("In", "x", key="spec.unschedulable"),
    ],
)
def test_invalid_term_raises_only_if_no_other_term_matches(bad: NodeSelectorTerm) -> None:
    decoded = msgspec.json.decode(msgspec.json.encode(bad), type=NodeSelectorTerm)

    assert is_selected(decoded, term(req("zone", "In", "a")))
    with pytest.raises(SelectorError, match="node selector"):
        is_selected(decoded, term(req("zone", "In", "b")))
