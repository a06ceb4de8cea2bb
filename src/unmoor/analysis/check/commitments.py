"""Checks for Savings Plans and Reserved Instances that are invalid, ended, overpriced or unused."""

from collections.abc import Iterator

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.model.config.commitments import SETTING
from unmoor.model.formatting import format_cost
from unmoor.policy.context import bill

MAX_UNUSED_SHARE = 0.05
"""Nodes come in fixed sizes, so a little of a commitment is often left over."""


def check_commitments(cluster: CheckContext) -> Iterator[Finding]:
    view, now = cluster.view, cluster.moment.wall
    subject = f"configmap/{view.identity.settings_name}"
    if problem := view.settings.commitments.problem:
        message = f"{SETTING} is invalid: {problem}"
        yield cluster.make_finding("commitments-invalid", subject, message, f"correct {SETTING}")
    for message, fix in bill.list_ignored(view, now):
        yield cluster.make_finding("commitment-ignored", subject, message, fix)
    for message in bill.list_notes(view, now):
        fix = "compare the file with the columns in docs/evaluate/prices.md"
        yield cluster.make_finding("commitment-note", subject, message, fix)
    for commitment, usd_per_h, covered in bill.list_overpriced(view, now):
        message = (
            f"{commitment.display_name} costs {usd_per_h:g} USD/h, but the same instances cost "
            f"{covered:g} USD/h on demand"
        )
        fix = f"in {SETTING}, give its total cost per hour, not per month or year"
        yield cluster.make_finding("commitment-overpriced", subject, message, fix)
    current = bill.read_bill(view, now)
    if not current:
        return
    for commitment, usd_per_h, unused in current.get_totals().uses:
        if unused > MAX_UNUSED_SHARE * usd_per_h:
            message = (
                f"{unused / usd_per_h:.0%} of {commitment.display_name} is unused: "
                f"{format_cost(unused)}"
            )
            fix = (
                "allow on-demand nodes that it covers in a pool that consolidates, or lower this "
                f"cluster's share in {SETTING}"
            )
            yield cluster.make_finding("commitment-unused", subject, message, fix)
