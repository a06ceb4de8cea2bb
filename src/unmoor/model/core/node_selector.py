"""Node selector terms, evaluated as kube-scheduler does: label aliases are not normalized."""

from collections.abc import Mapping

from unmoor.model.core.label_selector import SelectorError
from unmoor.model.core.meta import Struct
from unmoor.model.requirement import (
    NodeSelectorRequirement,
    Requirement,
    RequirementError,
    parse_int,
)

FIELD_NAME = "metadata.name"
"""The only field that ``matchFields`` may name (API reference: core/v1 NodeSelectorTerm)."""


class NodeSelectorTerm(Struct):
    """A term matches if all its expressions and fields do. An empty term matches no node."""

    match_expressions: tuple[NodeSelectorRequirement, ...] = ()
    match_fields: tuple[NodeSelectorRequirement, ...] = ()

    def matches(self, labels: Mapping[str, str], name: str) -> bool:
        """Return whether a node matches. Raises SelectorError for an invalid requirement."""
        if not self.match_expressions and not self.match_fields:
            return False
        results = [_matches_label(req, labels.get(req.key)) for req in self.match_expressions]
        results += [_matches_field(req, name) for req in self.match_fields]
        return all(results)


class NodeSelector(Struct):
    """One of the terms must match; without terms, no node does (core/v1 NodeSelector)."""

    node_selector_terms: tuple[NodeSelectorTerm, ...] = ()

    def matches(self, labels: Mapping[str, str], name: str) -> bool:
        """Return whether any term matches. If none does and one is invalid, raise SelectorError."""
        first_error: SelectorError | None = None
        for term in self.node_selector_terms:
            try:
                if term.matches(labels, name):
                    return True
            except SelectorError as error:
                first_error = first_error or error
        if first_error is not None:
            raise first_error
        return False


def matches(selector: NodeSelector | None, labels: Mapping[str, str], name: str) -> bool:
    """Return whether a node matches. A selector of None matches every node. Raises
    SelectorError.
    """
    return selector is None or selector.matches(labels, name)


def _matches_label(req: NodeSelectorRequirement, value: str | None) -> bool:
    match req.operator:
        case "In" if req.values:
            return value in req.values
        case "NotIn" if req.values:
            return value not in req.values
        case "Exists" if not req.values:
            return value is not None
        case "DoesNotExist" if not req.values:
            return value is None
        case "Gt" | "Lt" if len(req.values) == 1 and parse_int(req.values[0]) is not None:
            return Requirement.parse(req.key, req.operator, req.values).allows(value)
        case _:
            raise SelectorError(f"node selector {req}: {_describe_invalid(req)}")


def _matches_field(req: NodeSelectorRequirement, name: str) -> bool:
    if req.key != FIELD_NAME or req.operator not in {"In", "NotIn"} or len(req.values) != 1:
        raise SelectorError(
            f"node selector field {req}: only {FIELD_NAME} with In or NotIn and one value is "
            "supported"
        )
    return (name == req.values[0]) == (req.operator == "In")


def _describe_invalid(req: NodeSelectorRequirement) -> str:
    if req.operator in {"Exists", "DoesNotExist"}:
        return "remove the values"
    if req.operator in {"In", "NotIn"}:
        return "specify at least one value"
    try:
        Requirement.parse(req.key, req.operator, req.values)
    except RequirementError as error:
        return str(error)
    return "the Kubernetes API does not support this operator"
