"""The findings of ``unmoor check``, and the context that all checks share."""

from collections.abc import Callable, Iterable

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from unmoor.analysis.check.rules import RULES, Severity, describe_impact
from unmoor.analysis.diagnosis.focus import FocusedContext
from unmoor.analysis.plan.schema import ReportStruct
from unmoor.drain import pods
from unmoor.drain.clients import drainers
from unmoor.drain.deadlines.forced_drain import get_grace_period_s
from unmoor.model.config import scopes
from unmoor.model.config.settings import ANNOTATED
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_cost, pluralize
from unmoor.model.karpenter.api import Origin
from unmoor.model.kinds import PODS
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.cost.savings import NodePricer
from unmoor.policy.holds import table
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate

_OVERRIDDEN_RULES = frozenset(
    {
        "pdb-never-allows",
        "pdb-single-replica",
        "pdb-on-leader",
        "pdb-overlap",
        "pdb-topology-deadlock",
        "do-not-evict-everywhere",
    }
)
"""The rules about pods that only delay a forced drain."""


class Finding(ReportStruct):
    """One problem. ``nodes_cost_per_hour`` is the price of ``nodes`` in USD, not a saving."""

    rule: str
    severity: Severity
    object: str
    why: str
    cost: str
    fix: str
    nodes: tuple[str, ...]
    nodes_cost_per_hour: float | None
    workloads: tuple[str, ...] | UnsetType = UNSET
    """All affected workloads, if ``why`` names only the first ones."""


class CheckContext:
    """State shared by all checks. ``evictable`` lists the bound pods that a drain would evict."""

    def __init__(
        self,
        view: View,
        moment: Moment,
        progress: Callable[[str], None],
        *,
        has_webhook: bool = False,
    ) -> None:
        self.view, self.moment, self.progress = view, moment, progress
        self.ctx = FocusedContext(view, moment)
        # An outage passes, so it must not make a pool look unusable or a pod immovable.
        self.outages, self.ctx.outages = self.ctx.outages, {}
        self.pods = view.sorted(PODS)
        bound = (pod for pod in self.pods if pod.node_name)
        self.evictable = pods.filter_evictable(bound, moment, pods.get_stuck_timeouts(view))
        self.managed: dict[str, list[Candidate]] = {}
        """Managed nodes that are not being deleted, by NodePool."""
        for node in view.present_nodes():
            node_claim = self.ctx.candidate_cache.get_node_claim(node)
            node_pool = view.node_pool(node.node_pool_name)
            if node_claim is not None and node_pool is not None and not node.is_deleting:
                blocking = pods.filter_evictable(
                    view.pods_on(node.name), moment, pods.get_stuck_timeouts(view)
                )
                candidate = Candidate(node, node_claim, node_pool, blocking)
                self.managed.setdefault(node_pool.name, []).append(candidate)
        self._costs = NodePricer(view)
        self._guarded = view
        if has_webhook and view.settings.surge != ANNOTATED:
            self._guarded = view.freeze()
            self._guarded.settings = replace(view.settings, surges_on_every_node=True)

    def get_surge_view(self, pod: Pod) -> View:
        """Return the view in which to decide on the pod's surge.

        Where only other clients drain, the eviction webhook surges as in a newly adopted pool.
        """
        view, node = self.view, self.view.node(pod.node_name)
        if self._guarded is view or node is None or drainers.is_opted_out(node):
            return view
        pool = view.node_pool(node.node_pool_name)
        runs_commands = not set(view.identity.modes).isdisjoint(scopes.DISRUPTING)
        has_commands = runs_commands and pool is not None and pool.origin is not Origin.NODE_GROUP
        return view if has_commands else self._guarded

    def make_finding(
        self,
        rule: str,
        subject: str,
        message: str,
        fix: str,
        nodes: Iterable[str] = (),
        *,
        impact: str = "",
    ) -> Finding:
        """``impact`` replaces that of the rule."""
        severity, cost = RULES[rule].severity, impact or describe_impact(rule)
        affected = list(filter(None, map(self.view.node, sorted(set(nodes)))))
        price = self._costs.get_total_price(affected) if affected else None
        if rule in _OVERRIDDEN_RULES and (
            periods := sum(get_grace_period_s(self.view, n) is not None for n in affected)
        ):
            cost += (
                f", except that on {pluralize(periods, 'node')} expiration and drift delete the "
                "pods within terminationGracePeriod"
            )
        if affected:
            cost += f"; affects {pluralize(len(affected), 'node')}, {format_cost(price)}"
        node_names = tuple(node.name for node in affected)
        return Finding(
            rule, severity, subject, message, cost, fix, node_names, price and round(price, 6)
        )

    def is_keeping_a_node(self, rule_name: str, members: Iterable[Pod]) -> bool:
        """Return whether a rule of the table of holds keeps a node for one of these pods."""
        by_node: dict[str, list[Pod]] = {}
        for pod in members:
            by_node.setdefault(pod.node_name, []).append(pod)
        context, check = HoldContext.for_pass(self.ctx), table.get_rule(rule_name).node
        # The check is called directly, since find_holds reports only the first pods of a node.
        return any(
            pod.key in hold.pods
            for group in self.managed.values()
            for candidate in group
            if check and (own := by_node.get(candidate.node.name))
            for hold in check(context, candidate)
            for pod in own
        )

    def group_by_workload(self, members: Iterable[Pod]) -> dict[str, list[Pod]]:
        """Group pods by their top-level workload, as in ``deployment/shop/web``."""
        groups: dict[str, list[Pod]] = {}
        for pod in members:
            kind, name = pods.get_top_owner(self.view, pod)
            groups.setdefault(f"{kind.lower()}/{name}", []).append(pod)
        return groups
