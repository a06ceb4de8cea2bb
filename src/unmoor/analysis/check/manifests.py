"""Checks for NodePool manifests that no API server has validated yet."""

from collections.abc import Iterable, Iterator

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.model.karpenter.ignored_fields import describe_ignored_values
from unmoor.model.karpenter.node_claim import NEVER, parse_seconds
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.karpenter.unknown_values import list_unknown_values
from unmoor.model.validation import truncate_text
from unmoor.policy.budgets import budgets

SKIPPED_RULES = (
    "alert-query-holds",
    "commitment-unused",
    "pdb-selects-nothing",
    "adopt-value-ignored",
)
"""The rules that need pods or a controller, or that ``manifest-invalid`` repeats."""


def check_manifests(cluster: CheckContext, pools: Iterable[NodePool]) -> Iterator[Finding]:
    """Report invalid values. ``pools`` are as written, since the view has replaced such values."""
    for pool in pools:
        for cause, fix in _find_invalid_values(pool):
            yield cluster.make_finding("manifest-invalid", pool.display_ref, cause, fix)


def _find_invalid_values(pool: NodePool) -> Iterator[tuple[str, str]]:
    template = pool.spec.template.spec
    durations = {
        "spec.disruption.consolidateAfter": pool.spec.disruption.consolidate_after,
        "spec.template.spec.expireAfter": template.expire_after,
        "spec.template.spec.terminationGracePeriod": template.termination_grace_period,
    }
    for field, text in durations.items():
        if text not in {"", NEVER} and ((seconds := parse_seconds(text)) is None or seconds < 0):
            cause = f"{field} is {truncate_text(text)!r}, which is not a duration"
            yield cause, "use hours, minutes or seconds, such as 720h or 1h30m"
    yield from ((error.cause, error.remedy) for error in budgets.parse_budgets(pool)[1])
    unknown = dict(list_unknown_values(pool))
    for cause in describe_ignored_values(pool):
        if cause not in unknown:
            yield cause, "correct or remove the value"
        elif suggestion := unknown[cause]:
            yield cause, f"did you mean {suggestion}?"
