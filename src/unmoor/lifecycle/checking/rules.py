"""Run every check, and put the findings in order.

Must not: contain a check.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator

from unmoor.lifecycle.checking import pod_budgets, provisioners, shutdowns, workloads
from unmoor.lifecycle.checking.finding import Cluster, Finding, Severity
from unmoor.lifecycle.shutdown.preview import Overrides
from unmoor.model.moment import Moment
from unmoor.model.snapshot import View

_CHECKS: tuple[Callable[[Cluster], Iterator[Finding]], ...] = (
    pod_budgets.check,
    workloads.without_owner,
    workloads.tolerating_cordon,
    workloads.long_grace,
    workloads.protected,
    workloads.one_per_node,
    workloads.daemon_sets,
    provisioners.configuration,
    provisioners.launching,
    provisioners.competing,
    provisioners.expiry,
    shutdowns.outages,
    shutdowns.left_over,
)


def findings(
    view: View,
    moment: Moment,
    ignored: Collection[str] = (),
    progress: Callable[[str], None] = lambda _: None,
    overrides: Overrides = Overrides(),
) -> tuple[Finding, ...]:
    """Return the findings by severity, rule and cost. ``ignored``: names of rules."""
    cluster = Cluster(view, moment, progress)
    slow = () if "pod-immovable" in ignored else (workloads.immovable,)
    found = [one for check in (*_CHECKS, *slow) for one in check(cluster)]
    found += shutdowns.graceful(cluster, overrides)
    return tuple(sorted((one for one in found if one.rule not in ignored), key=_order))


def _order(one: Finding) -> tuple[int, str, float, str]:
    return list(Severity).index(one.severity), one.rule, -(one.nodes_cost_per_hour or 0), one.object
