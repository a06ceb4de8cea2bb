"""Renders the table of holds for the manual."""

from collections import defaultdict
from collections.abc import Iterator

from hack.docs.markup import code, table
from unmoor.analysis.diagnosis.gates import get_display_name
from unmoor.policy.holds import table as holds
from unmoor.policy.holds.types import Action, Cell, Deadline, Enforced, Rule
from unmoor.steps.verdict import Method

_STAGES = ("pending", "launching", "before a drain", "during a drain")
_ACTIONS = {Action.RELEASE: "releases", Action.WAIT: "waits", Action.RECHECK: "rechecks"}


def render_lines() -> Iterator[str]:
    """A *hold* keeps a node that a method would otherwise remove. `unmoor status` shows the holds
    of your cluster under the names of these rules, or under the name in parentheses. A node without
    a hold still stays if its pods fit nowhere else, or if its removal would save too little.
    """
    yield from ("", "## The rules", "")
    yield "Every rule keeps a node out of new commands. A deadline ends a hold against a node that"
    yield "must be replaced, although its cause remains."
    header = ("rule", "holds a node while", "reaches", "does not hold", "deadline", "reasons")
    yield from table(header, map(_describe_rule, holds.RULES))
    yield from ("", "## If a command is already running", "")
    yield "The command either *releases* the node, which then takes pods again, or *waits*. One"
    yield "that *rechecks* looks at the rule only when it is ready for its next phase. Where a rule"
    yield "is enforced *elsewhere*, or the command *goes on*, the source gives the reason."
    names_by_actions = defaultdict[tuple[str, ...], list[str]](list)
    for rule in holds.RULES:
        names_by_actions[_describe_stages(rule)].append(code(rule.name))
    rows = ((", ".join(names), *actions) for actions, names in names_by_actions.items())
    yield from table(("rules", *_STAGES), rows)


def _describe_rule(rule: Rule) -> tuple[str, ...]:
    exempt = (method for method in Method if method in holds.ALL_METHODS - rule.methods)
    deadlines = [*map(code, rule.yields_to)]
    if rule.max_wait_case:
        deadlines.append(f"{code(Deadline.MAX_WAIT)} if {rule.max_wait_case}")
    deadline, reasons = ", or ".join(deadlines), ", ".join(map(code, rule.reasons))
    shown = get_display_name(rule.name)
    name = code(rule.name) if shown == rule.name else f"{code(rule.name)} ({shown})"
    return name, rule.summary, rule.scope, ", ".join(exempt), deadline, reasons


def _describe_stages(rule: Rule) -> tuple[str, ...]:
    return tuple(map(_describe_stage, rule.stages))


def _describe_stage(cell: Cell) -> str:
    if isinstance(cell, Action):
        return _ACTIONS[cell]
    return "elsewhere" if isinstance(cell, Enforced) else "goes on"
