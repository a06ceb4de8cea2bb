"""A pod's parsed requests and constraints at one relaxation level.

A preference is treated as required until it is relaxed. An unschedulable pod relaxes one at a time,
in this order: preferred pod affinity, then preferred pod anti-affinity, each by descending weight;
preferred node affinity, of which only the heaviest term applies at a time; ScheduleAnyway spread
constraints in spec order; finally it tolerates PreferNoSchedule taints.

For new nodes, the node selector, node affinity terms and volume topologies are multiplied out into
alternative requirement sets, which are tried in order. Existing nodes are matched against the terms
directly, as in kube-scheduler.

Invalid input is reported in ``PodInfo.problems``; nothing here raises.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import product

from unmoor.engine.refusal import Constraint, FilterFailure
from unmoor.engine.volumes import VolumeRequirement
from unmoor.model.node_selector import FIELD_NAME, NodeSelectorTerm
from unmoor.model.requirement import (
    IN,
    NOT_IN,
    NodeSelectorRequirement,
    Requirement,
    RequirementError,
    Requirements,
)

MAX_ALTERNATIVES = 64
"""A pod with more combinations is rejected as invalid."""


def build_alternatives(
    selector: Mapping[str, str],
    terms: tuple[NodeSelectorTerm, ...] | None,
    preference: NodeSelectorTerm | None,
    needs: Iterable[VolumeRequirement],
) -> tuple[tuple[Requirements, ...], tuple[FilterFailure, ...]]:
    """Return the alternative requirement sets, or the failure if none is valid."""
    always = [Requirement.parse(key, IN, (value,)) for key, value in selector.items()]
    choices = [
        (None,) if terms is None else terms,
        *(topology for need in needs for topology in need.topologies),
    ]
    count = 1
    for choice in choices:
        count *= len(choice)
    if count > MAX_ALTERNATIVES:
        message = (
            f"terms and volumes combine in {count} ways, more than {MAX_ALTERNATIVES}: use fewer "
            "terms"
        )
        return (), (FilterFailure(Constraint.INVALID, "node affinity", message),)
    alternatives, problem = [], ""
    for combination in product(*choices):
        parts = [term for term in (*combination, preference) if term is not None]
        try:
            requirements = [
                requirement for term in parts for requirement in _term_requirements(term)
            ]
        except RequirementError as error:
            problem = problem or str(error)
            continue
        alternatives.append(Requirements.all_of((*always, *requirements)))
    if alternatives:
        return tuple(alternatives), ()
    return (), (
        FilterFailure(Constraint.NODE_AFFINITY, "node affinity", problem or "no term at all"),
    )


def _term_requirements(term: NodeSelectorTerm) -> list[Requirement]:
    """Raises RequirementError also for terms that no new node can match: empty, or by name.

    A term that only excludes a node name is fine, since a new node has another name.
    """
    if not term.match_expressions and not term.match_fields:
        raise RequirementError("an empty term matches no node")
    if not all(_excludes_one_node(field) for field in term.match_fields):
        raise RequirementError("a term that names a node never matches one that is to come")
    return [
        Requirement.parse(expression.key, expression.operator, expression.values)
        for expression in term.match_expressions
    ]


def _excludes_one_node(field: NodeSelectorRequirement) -> bool:
    return (field.key, field.operator, len(field.values)) == (FIELD_NAME, NOT_IN, 1)
