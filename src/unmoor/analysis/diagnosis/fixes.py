"""Finds the change that would let a pod fit on a destination that rejects it."""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from unmoor.engine.reasons import Constraint, FilterFailure, FilterFailures
from unmoor.model.state.snapshot import View

_FIXES: Mapping[Constraint, str] = {
    Constraint.RESOURCES: "free {subject} there or request less",
    Constraint.TAINT: "tolerate the taint {subject}",
    Constraint.NODE_SELECTOR: "remove {subject} from its nodeSelector",
    Constraint.NODE_AFFINITY: "relax its node affinity",
    Constraint.HOST_PORT: "use a host port other than {subject}",
    Constraint.VOLUME: "move the data of {subject} to a volume that can be attached there",
    Constraint.VOLUME_LIMIT: "reduce the {subject} volumes there by {shortfall}",
    Constraint.SPREAD: "raise maxSkew of its topology spread on {subject}",
    Constraint.POD_AFFINITY: "remove its pod affinity on {subject}",
    Constraint.POD_ANTI_AFFINITY: "remove the pod anti-affinity on {subject}",
    Constraint.REQUIREMENTS: "allow the {subject} that it requires",
    Constraint.INSTANCE_TYPE: "change its requests or requirements to match an available type",
    Constraint.LIMITS: "raise the limit on {subject}",
}
_NEED_ANOTHER_DOMAIN = frozenset({Constraint.SPREAD, Constraint.POD_ANTI_AFFINITY})


def describe_fix(view: View, destinations: Iterable[FilterFailures]) -> str:
    """Return how to fit a pod on the first destination whose failures can all be fixed, or ""."""
    for failures in filter(None, destinations):
        short = " and ".join(f.subject for f in failures if f.constraint is Constraint.RESOURCES)
        merged = (
            replace(f, subject=short) if f.constraint is Constraint.RESOURCES else f
            for f in failures
        )
        fixes = [_describe_one_fix(view, failure) for failure in merged]
        if all(fixes) and (name := failures[0].destination):
            fix = " and ".join(dict.fromkeys(fixes))
            if view.node(name):
                return f"on {name}, {fix}"
            if len(failures) == 1 and failures[0].constraint in _NEED_ANOTHER_DOMAIN:
                fix += ", or allow more values of that label in the pool"
            return f"on a new node of {view.pool_terms(name).noun} {name}, {fix}"
    return ""


def _describe_one_fix(view: View, failure: FilterFailure) -> str:
    node = view.node(failure.destination)
    if failure.constraint is Constraint.UNSCHEDULABLE and node is not None:
        is_leaving = node.is_deleting or node.disruption
        return "uncordon it" if node.is_cordoned and node.is_ready and not is_leaving else ""
    if (
        failure.constraint is Constraint.SPREAD
        and node
        and failure.subject not in node.metadata.labels
    ):
        return f"add the label {failure.subject}"
    template = _FIXES.get(failure.constraint, "")
    return template.format(subject=failure.subject, shortfall=failure.shortfall)
