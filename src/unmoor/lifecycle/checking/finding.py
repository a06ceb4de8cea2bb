"""A finding of ``unmoor check``, the rules that there are, and what all checks look at.

Must not: check anything.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from enum import StrEnum

from unmoor.lifecycle.explaining.focus import Focus
from unmoor.lifecycle.explaining.vocabulary import money
from unmoor.lifecycle.planning.document import Part
from unmoor.model.kinds import NODES, PODS
from unmoor.model.moment import Moment
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.model.wording import counted
from unmoor.policy import pods
from unmoor.policy.command import Candidate
from unmoor.policy.costs import Costs


class Severity(StrEnum):
    """How grave a finding is, the gravest first."""

    ERROR = "error"
    WARNING = "warning"
    INFO = "info"


_HANGS = "nodes with these pods are never removed, and a drain of them hangs"
RULES: Mapping[str, tuple[Severity, str]] = {
    "pdb-never-allows": (Severity.ERROR, _HANGS),
    "pdb-single-replica": (Severity.ERROR, "the pod's node is never removed, and its drain hangs"),
    "pdb-overlap": (Severity.ERROR, _HANGS),
    "pdb-invalid": (Severity.ERROR, "it may block every eviction in its namespace"),
    "pdb-selects-nothing": (Severity.WARNING, "the pods that it was meant for are unprotected"),
    "pod-without-owner": (Severity.WARNING, "the pod is lost when its node is removed"),
    "pod-tolerates-cordon": (Severity.WARNING, "one drain may evict its pods several times"),
    "grace-exceeds-deadline": (Severity.WARNING, "pods may be killed before they have shut down"),
    "do-not-evict-everywhere": (Severity.WARNING, "these nodes are neither renewed nor merged"),
    "pod-immovable": (Severity.WARNING, "nodes with these pods cannot be removed or replaced"),
    "one-pod-per-node": (Severity.INFO, "these nodes cannot be merged, however idle they are"),
    "daemonset-does-not-fit": (Severity.ERROR, "nodes run without it, or cannot be launched"),
    "provisioner-unusable": (Severity.ERROR, "it launches no nodes, not even replacements"),
    "provisioner-annotation": (Severity.WARNING, "the setting does not do what was meant"),
    "provisioner-overlap": (Severity.WARNING, "their names decide whose settings a new node gets"),
    "provisioner-shadowed": (Severity.INFO, "it launches only for pods that ask for it by name"),
    "limit-reached": (Severity.WARNING, "pending pods get no node from it"),
    "node-budget-never-allows": (Severity.WARNING, "no node is ever removed for these reasons"),
    "expiry-too-short": (Severity.ERROR, "nodes are replaced without end; other methods starve"),
    "shutdown-exceeds-limit": (
        Severity.ERROR,
        "the machine goes down before its pods have stopped",
    ),
    "shutdown-agent-failed": (Severity.ERROR, "a shutdown is not delayed for the pods"),
    "shutdown-cuts-off": (Severity.WARNING, "a reboot may kill pods before they have shut down"),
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
    "node-lost": (Severity.WARNING, "its pods may be down, and stateful ones are not replaced"),
    "node-out-of-service": (Severity.WARNING, "it is down, and the cluster lacks its capacity"),
    "pods-stuck-on-lost-node": (
        Severity.ERROR,
        "StatefulSet pods are not replaced, and volumes stay attached",
    ),
}
"""Each rule's severity, and what it costs to leave it as it is."""


class Finding(Part):
    """One problem. ``nodes_cost_per_hour``: the price of ``nodes`` in USD, which is no saving."""

    rule: str
    severity: Severity
    object: str
    why: str
    cost: str
    fix: str
    nodes: tuple[str, ...]
    nodes_cost_per_hour: float | None


class Cluster:
    """What the checks share. ``evictable``: bound pods that a drain would evict."""

    def __init__(self, view: View, moment: Moment, progress: Callable[[str], None]) -> None:
        """Go through nodes and pods once."""
        self.view, self.moment, self.progress = view, moment, progress
        self.look = Focus(view, moment)
        self.pods = view.sorted(PODS)
        bound = (pod for pod in self.pods if pod.node_name)
        self.evictable = pods.evicted(bound, moment, pods.patience_of(view))
        self.managed: dict[str, list[Candidate]] = {}
        """The nodes that unmoor manages and that are not being deleted, by provisioner."""
        for node in view.sorted(NODES):
            machine = self.look.roster.machine_of(node)
            owner = view.provisioner(node.provisioner_name)
            if machine is not None and owner is not None and not node.is_deleting:
                there = pods.blocking(view.pods_on(node.name), moment, pods.patience_of(view))
                one = Candidate(node, machine, owner, there)
                self.managed.setdefault(owner.name, []).append(one)
        self._costs = Costs(view)

    def finding(
        self, rule: str, subject: str, why: str, fix: str, nodes: Iterable[str] = ()
    ) -> Finding:
        """Return a finding, with the price of the nodes (by name) that it concerns."""
        severity, cost = RULES[rule]
        known = list(filter(None, map(self.view.node, sorted(set(nodes)))))
        price = self._costs.of_nodes(known) if known else None
        if known:
            cost += f"; concerns {counted(len(known), 'node')}, {money(price)}"
        called = tuple(one.name for one in known)
        return Finding(rule, severity, subject, why, cost, fix, called, price and round(price, 6))

    def by_workload(self, some: Iterable[Pod]) -> dict[str, list[Pod]]:
        """Group pods by what a person would edit, as in ``deployment/shop/web``."""
        found: dict[str, list[Pod]] = {}
        for pod in some:
            kind, name = pods.workload_of(self.view, pod)
            found.setdefault(f"{kind.lower()}/{name}", []).append(pod)
        return found
