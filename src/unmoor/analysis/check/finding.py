"""The rules and findings of ``unmoor check``, and the context that all checks share."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from enum import StrEnum

from msgspec import UNSET, UnsetType

from unmoor.analysis.diagnosis.focus import FocusedContext
from unmoor.analysis.plan.schema import ReportStruct
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_cost, pluralize
from unmoor.model.kinds import PODS
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import pods
from unmoor.policy.cost.savings import NodePricer
from unmoor.policy.drain.forced_drain import get_grace_period_s
from unmoor.policy.holds import table
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate


class Severity(StrEnum):
    """Severity of a finding, most severe first."""

    ERROR = "error"
    WARNING = "warning"
    INFO = "info"


_DRAIN_HANGS = "nodes with these pods are never removed, and draining them hangs"
_ONCE_ADOPTED = "once the pool is adopted, "
_DRIFT_MAY_STOP = "drifted nodes may never be replaced"
_NOTHING_DISRUPTS = "nothing consolidates it or replaces drifted nodes"
UNSAFE_RULES = {
    "adopt-karpenter-too-old": "replacements fail or are misconfigured",
    "adopt-pool-unserved": _NOTHING_DISRUPTS,
    "adopt-write-denied": _DRIFT_MAY_STOP,
    "adopt-auto-mode": _DRIFT_MAY_STOP,
    "adopt-pool-unsupported": "nodes stay or are replaced wrongly",
    "adopt-pod-keeps-node": "these nodes are replaced late, or never",
    "adopt-limit-reached": _DRIFT_MAY_STOP,
}
"""The rules for which ``unmoor adopt`` refuses a pool, each with its impact once it is adopted."""
_ADOPTION_NOTES = {
    "adopt-no-controller": _NOTHING_DISRUPTS,
    "adopt-no-karpenter-lease": _NOTHING_DISRUPTS,
    "adopt-disruption-held": "its nodes may stay",
    "adopt-work-delays-node": "drift waits for the pods",
    "adopt-surge-keeps-node": "drift waits for a surge",
    "adopt-larger-pods": "its nodes may cost more",
    "adopt-spot-zones": "its spot nodes may cost more",
    "adopt-small-pool": "it may cost up to one node more or less",
    "adopt-no-prices": "consolidation may save less",
    "adopt-spot-prices-estimated": "consolidation may save less than Karpenter's",
    "adopt-no-deletion-costs": "a scale-down no longer prefers the nodes that go next",
    "adopt-option-overridden": "the setting applies",
    "adopt-option-ignored": "moved pods may not fit",
    "adopt-types-unknown": "consolidation launches only the types of existing nodes",
    "adopt-overlay-prices": "consolidation and reports may use another pool's prices",
}
"""The other rules whose impact begins with the adoption."""
RULES: Mapping[str, tuple[Severity, str]] = {
    "pdb-never-allows": (Severity.ERROR, _DRAIN_HANGS),
    "pdb-single-replica": (
        Severity.ERROR,
        "the pod's node is never removed, and draining it hangs",
    ),
    "pdb-on-leader": (Severity.WARNING, "the leader's node is not consolidated"),
    "pdb-overlap": (Severity.ERROR, _DRAIN_HANGS),
    "pdb-invalid": (Severity.ERROR, "it may block every eviction in its namespace"),
    "pdb-topology-deadlock": (Severity.WARNING, _DRAIN_HANGS),
    "pdb-selects-nothing": (Severity.WARNING, "the pods that it should protect are unprotected"),
    "pod-without-owner": (Severity.WARNING, "the pod is lost when its node is removed"),
    "eviction-fails-job": (Severity.WARNING, "the Job fails when one of these nodes is drained"),
    "eviction-loses-work": (
        Severity.WARNING,
        "its work is lost when one of these nodes is drained",
    ),
    "restart-cost-invalid": (Severity.WARNING, "consolidation moves its pods like any others"),
    "scheduler-not-simulated": (
        Severity.WARNING,
        "these nodes are never consolidated, and are replaced only when their wait ends",
    ),
    "local-volume-keeps-node": (Severity.WARNING, "the node is not replaced until you act"),
    "local-volume-expires": (Severity.WARNING, "the data is lost when the node expires"),
    "local-volume-deadline": (Severity.WARNING, "the data is lost when the node's wait ends"),
    "pods-cannot-start": (
        Severity.WARNING,
        "these nodes are not consolidated, and are replaced only when their wait ends",
    ),
    "node-cannot-start-pods": (Severity.WARNING, "pods that are scheduled there do not start"),
    "node-cannot-attach-volumes": (
        Severity.WARNING,
        "kube-scheduler still binds pods with volumes there, and they do not start",
    ),
    "start-exceeds-timeout": (
        Severity.WARNING,
        "commands stop waiting for its pods, which can take it down or halt a rollout",
    ),
    "surge-abandoned": (
        Severity.ERROR,
        "the pod keeps serving its old version through rollouts and scale-downs",
    ),
    "surge-impossible": (Severity.WARNING, "its pods are evicted as usual, or keep their nodes"),
    "surge-skews-spread": (Severity.INFO, "each may lack a pod during a drain, or end up skewed"),
    "surge-would-help": (Severity.INFO, "each of them is down while its pod moves"),
    "surge-would-keep-replicas": (Severity.INFO, "each of them lacks one pod during a drain"),
    "surge-would-pass-pdb": (Severity.INFO, "these nodes are not consolidated or replaced"),
    "descheduler-evicts": (Severity.WARNING, "by default it evicts pods that unmoor holds"),
    "statefulset-without-probe": (Severity.WARNING, "the next member is evicted too early"),
    "webhook-blocks-itself": (Severity.WARNING, "after an interruption it cannot come back"),
    "webhook-single-replica": (Severity.INFO, "requests fail if it is interrupted"),
    "rollout-single-replica": (Severity.INFO, "it cannot surge, and is down during a move"),
    "data-on-emptydir": (Severity.INFO, "a move loses it, and a surge splits the writes"),
    "majority-on-one-node": (Severity.INFO, "its failure breaks a quorum"),
    "prestop-missing": (Severity.INFO, "requests may fail whenever one stops"),
    "readiness-gate-missing": (Severity.INFO, "a surge may end before the new pod gets traffic"),
    "replicas-on-one-node": (Severity.INFO, "each of them is down if its node fails"),
    "replicas-in-one-zone": (Severity.INFO, "each of them is down if its zone fails"),
    "pod-tolerates-cordon": (Severity.WARNING, "one drain may evict its pods several times"),
    "grace-exceeds-deadline": (
        Severity.WARNING,
        "pods may be killed before they finish shutting down",
    ),
    "do-not-evict-everywhere": (Severity.WARNING, "these nodes are never replaced or consolidated"),
    "do-not-disrupt-invalid": (Severity.ERROR, "the annotation protects nothing"),
    "pod-immovable": (Severity.WARNING, "nodes with these pods cannot be removed or replaced"),
    "one-pod-per-node": (
        Severity.INFO,
        "these nodes cannot be merged, although each can be replaced with a smaller one",
    ),
    "template-decides-size": (Severity.INFO, "these nodes may stay, or be replaced by larger ones"),
    "daemonset-does-not-fit": (Severity.ERROR, "nodes run without it, or cannot be launched"),
    "provisioner-unusable": (Severity.ERROR, "it launches no nodes, not even replacements"),
    "instance-types-unknown": (Severity.WARNING, "it launches no nodes if no such type exists"),
    "manifest-invalid": (Severity.ERROR, "the manifest is rejected, or the value has no effect"),
    "value-unknown": (Severity.WARNING, "unmoor does not apply the value as Karpenter does"),
    "protection-ignored": (Severity.ERROR, "it protects nothing"),
    "key-ignored": (Severity.WARNING, "it has no effect"),
    "controller-too-old": (Severity.ERROR, "it has no effect"),
    "paused": (Severity.WARNING, "unmoor leaves the nodes alone, but Karpenter ignores a pause"),
    "pause-invalid": (Severity.ERROR, "the nodes are neither consolidated nor replaced"),
    "setting-invalid": (Severity.ERROR, "no command starts until it is corrected"),
    "settings-ignored": (Severity.ERROR, "none of these settings applies"),
    "provisioner-annotation": (Severity.ERROR, "the setting does not have the intended effect"),
    "provisioner-overlap": (Severity.WARNING, "name order decides which of them launches a node"),
    "provisioner-shadowed": (
        Severity.INFO,
        "it launches nodes only for pods that select it by name",
    ),
    "limit-reached": (Severity.WARNING, "it launches no nodes for pending pods"),
    "node-budget-never-allows": (Severity.WARNING, "no node is ever removed for these reasons"),
    "node-budget-spent": (Severity.ERROR, "none of its Ready nodes is removed for these reasons"),
    "node-not-initialized": (Severity.WARNING, "it is paid for, but no pod is moved to it"),
    "node-budget-gap": (
        Severity.WARNING,
        "outside the windows, any number of its nodes may be disrupted at once",
    ),
    "window-too-short": (Severity.WARNING, "some of these nodes wait for a later window"),
    "window-misses-expiry": (Severity.WARNING, "these nodes are drained outside the windows"),
    "window-ignores-dst": (
        Severity.WARNING,
        "in summer, the window is an hour late on the local clock",
    ),
    "window-invalid": (
        Severity.ERROR,
        "the nodes of these pods are not consolidated, and are replaced only after unmoor.maxWait",
    ),
    "windows-never-overlap": (
        Severity.WARNING,
        "these nodes stay, and drift and expiration ignore the pods' windows after unmoor.maxWait",
    ),
    "expires-unreplaced": (Severity.WARNING, "their pods are evicted before new nodes are ready"),
    "capacity-block-ends": (
        Severity.WARNING,
        "the nodes that have not been replaced by then are drained together",
    ),
    "task-outlasts-lead-time": (
        Severity.WARNING,
        "a task that starts late is evicted when its node expires, and its work is lost",
    ),
    "rollout-outlasts-expiry": (Severity.WARNING, "nodes expire before their turn comes"),
    "topology-key-missing": (
        Severity.WARNING,
        "each of these nodes is a domain of its own, so they are drained one at a time",
    ),
    "gang-spans-domains": (
        Severity.WARNING,
        "a rollout drains one domain at a time, so the gang may restart once for each",
    ),
    "zone-down": (
        Severity.WARNING,
        "nothing is consolidated, and no node is replaced in that zone",
    ),
    "alert-query-holds": (Severity.WARNING, "no command starts, except a repair"),
    "commitments-invalid": (Severity.ERROR, "no on-demand node with pods is consolidated"),
    "commitment-ignored": (Severity.WARNING, "nodes that it should cover count at list prices"),
    "commitment-note": (Severity.INFO, "the bill in reports may differ from what you expect"),
    "commitment-overpriced": (Severity.WARNING, "the bill in every report may be too high"),
    "commitment-unused": (Severity.WARNING, "it is paid for, but covers no node"),
    "repair-blocked": (Severity.WARNING, "the node stays in service"),
    "repair-rule-matches-all": (Severity.WARNING, "no node is repaired or receives moved pods"),
    "repair-ignores-budget": (Severity.WARNING, "nodes are repaired while that budget is active"),
    "repair-condition-missing": (Severity.INFO, "the rule may never repair a node"),
    "rollout-halted": (Severity.ERROR, "none of its nodes with pods is replaced or consolidated"),
    "expiry-too-short": (Severity.ERROR, "nodes are replaced continuously, starving other methods"),
    "ranking-overrides": (
        Severity.WARNING,
        "new pods go to the nodes of the best rank, even if they prefer others",
    ),
    "soft-taints-left": (
        Severity.WARNING,
        "new pods avoid these nodes, and Karpenter overlooks their free room",
    ),
    "handover-unserved": (Severity.ERROR, "nothing consolidates it or replaces drifted nodes"),
    "handover-incomplete": (Severity.ERROR, "unmoor disrupts none of its nodes"),
    "handover-without-budget": (Severity.ERROR, "no budget limits the disruption of its nodes"),
    **{
        rule: (Severity.WARNING, f"{_ONCE_ADOPTED}{impact}, so adopt refuses it without --force")
        for rule, impact in UNSAFE_RULES.items()
    },
    **{rule: (Severity.INFO, _ONCE_ADOPTED + impact) for rule, impact in _ADOPTION_NOTES.items()},
    "adopt-claims-pending": (Severity.INFO, "a pod that loses its device may stay Pending"),
    "adopt-value-ignored": (Severity.INFO, "unmoor does not apply the value as Karpenter does"),
    "adopt-gitops": (Severity.INFO, "a sync may revert the handover, or half of it"),
    "shutdown-exceeds-limit": (
        Severity.ERROR,
        "the machine powers off before its pods have stopped",
    ),
    "shutdown-agent-failed": (Severity.ERROR, "shutdowns are not delayed for pods"),
    "shutdown-cuts-off": (
        Severity.WARNING,
        "a reboot may kill pods before they finish shutting down",
    ),
    "shutdown-csi-order": (
        Severity.WARNING,
        "volumes stay mounted, and pods wait for them elsewhere",
    ),
    "shutdown-marks-left": (Severity.ERROR, "the node gets no pods, and no method removes it"),
    "shutdown-pods-left": (Severity.INFO, "they clutter listings and alerts on failed pods"),
    "ready-but-out-of-service": (
        Severity.ERROR,
        "volumes are detached while mounted, which can corrupt data",
    ),
    "instance-stuck-terminating": (
        Severity.WARNING,
        "volumes that are still attached to it cannot move, and its Node may stay NotReady",
    ),
    "node-lost": (Severity.WARNING, "its pods may be down, and StatefulSet pods are not replaced"),
    "node-out-of-service": (Severity.WARNING, "it is down, and the cluster lacks its capacity"),
    "pods-stuck-on-lost-node": (
        Severity.ERROR,
        "StatefulSet pods are not replaced, and volumes stay attached",
    ),
}
"""Each rule's severity, and the impact of leaving it unfixed."""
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


def get_adopted_impact(rule: str) -> str:
    """Return the impact of a rule of ``adopt`` on a pool that is adopted already."""
    return (UNSAFE_RULES | _ADOPTION_NOTES).get(rule, RULES[rule][1])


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

    def __init__(self, view: View, moment: Moment, progress: Callable[[str], None]) -> None:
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
        severity, cost = RULES[rule][0], impact or RULES[rule][1]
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
