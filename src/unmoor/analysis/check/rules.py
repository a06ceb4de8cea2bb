"""The rules of ``unmoor check``, from which docs/reference/checks.md is generated."""

from collections.abc import Mapping
from enum import StrEnum
from typing import NamedTuple


class Severity(StrEnum):
    """Severity of a finding, most severe first."""

    ERROR = "error"
    WARNING = "warning"
    INFO = "info"


class Rule(NamedTuple):
    """What a rule finds, and the impact of leaving that unfixed."""

    severity: Severity
    finds: str
    impact: str
    page: str = ""
    """Where the subject is explained, relative to ``docs``."""
    needs_adoption: bool = False
    """Whether the impact begins only when the pool is adopted."""


_DRAIN_HANGS = "nodes with these pods are never removed, and draining them hangs"
_DRIFT_MAY_STOP = "drifted nodes may never be replaced"
_NOTHING_DISRUPTS = "nothing consolidates it or replaces drifted nodes"

GENERAL_RULES = {
    "pdb-never-allows": Rule(
        Severity.ERROR,
        "a PDB that allows no eviction with every pod ready, or whose status cannot be computed",
        _DRAIN_HANGS,
    ),
    "pdb-single-replica": Rule(
        Severity.ERROR,
        "one replica under `minAvailable: 1`",
        "the pod's node is never removed, and draining it hangs",
    ),
    "pdb-on-leader": Rule(
        Severity.WARNING,
        (
            "a PDB that selects only the leader of a replicated service, such as a CloudNativePG "
            "primary. Its node is not consolidated, and is replaced only after a switchover"
        ),
        "the leader's node is not consolidated",
        page="disruption/kept-nodes.md#leaders",
    ),
    "pdb-overlap": Rule(
        Severity.ERROR, "pods under several PDBs, which cannot be evicted", _DRAIN_HANGS
    ),
    "pdb-invalid": Rule(
        Severity.ERROR,
        "a PDB with an invalid selector or amount",
        "it may block every eviction in its namespace",
    ),
    "pdb-topology-deadlock": Rule(
        Severity.WARNING,
        "a PDB that, with topology spread or pod affinity, keeps the drain of a node from ending",
        _DRAIN_HANGS,
    ),
    "pdb-selects-nothing": Rule(
        Severity.WARNING,
        (
            "a PDB that matches neither a pod nor the pod template of a workload, and that no "
            "operator manages"
        ),
        "the pods that it should protect are unprotected",
    ),
    "pod-without-owner": Rule(
        Severity.WARNING,
        "a bare pod, which nothing recreates after an eviction",
        "the pod is lost when its node is removed",
    ),
    "eviction-loses-work": Rule(
        Severity.WARNING,
        (
            "a pod that runs to completion under a controller other than a Job, and may not run "
            "again after a drain"
        ),
        "its work is lost when one of these nodes is drained",
        page="disruption/kept-nodes.md#jobs",
    ),
    "restart-cost-invalid": Rule(
        Severity.WARNING,
        (
            "an `unmoor.dev/restart-cost` that is not a number of at least 0, or is on the "
            "workload instead of its pod template; a `karpenter.sh/disruption-cost` that is not a "
            "32-bit integer"
        ),
        "consolidation moves its pods like any others",
        page="disruption/consolidation.md#restart-cost",
    ),
    "eviction-fails-job": Rule(
        Severity.WARNING,
        (
            "a Job that would fail after a single drain, because of its `backoffLimit`, "
            "`backoffLimitPerIndex` or `podFailurePolicy`"
        ),
        "the Job fails when one of these nodes is drained",
    ),
    "ranking-overrides": Rule(
        Severity.WARNING,
        (
            "a pool with the optional ranking, where that overrides a weight, another soft taint "
            "or the preferences of pods"
        ),
        "new pods go to the nodes of the best rank, even if they prefer others",
        page="disruption/consolidation.md#the-optional-ranking",
    ),
    "soft-taints-left": Rule(
        Severity.WARNING,
        "soft taints that no controller keeps up to date",
        "new pods avoid these nodes, and Karpenter overlooks their free room",
        page="disruption/consolidation.md#soft-taints",
    ),
    "surge-abandoned": Rule(
        Severity.ERROR,
        "a pod that a surge has released and nothing manages",
        "the pod keeps serving its old version through rollouts and scale-downs",
        page="disruption/workloads.md#when-a-surge-does-not-finish",
    ),
    "surge-impossible": Rule(
        Severity.WARNING,
        "a workload that should surge, but cannot",
        "its pods are evicted without a surge, or block the drains of their nodes",
        page="disruption/workloads.md#pods-that-cannot-surge",
    ),
    "surge-skews-spread": Rule(
        Severity.INFO,
        (
            "Deployments whose topology spread counts the old pod during a surge, because it "
            "lacks `matchLabelKeys: [pod-template-hash]`"
        ),
        "each may move a pod twice, or end up skewed",
    ),
    "surge-would-help": Rule(
        Severity.INFO,
        "single replicas that a surge would keep running during a drain",
        "each of them is down while its pod moves",
    ),
    "surge-would-pass-pdb": Rule(
        Severity.INFO,
        (
            "nodes of a pool that an earlier release adopted, which the pool annotation "
            "`unmoor.dev/surge-by-default=true` would free from their PDBs"
        ),
        "these nodes are not consolidated or replaced",
    ),
    "surge-would-keep-replicas": Rule(
        Severity.INFO,
        "Deployments of such a pool that the annotation would keep at all their replicas",
        "each of them lacks one pod during a drain",
    ),
    "replicas-on-one-node": Rule(
        Severity.INFO,
        (
            "workloads with several ready replicas that all run on one node. The JSON lists all "
            "of them in `workloads`"
        ),
        "each of them is down if its node fails",
        page="disruption/consolidation.md#keeping-replicas-apart",
    ),
    "replicas-in-one-zone": Rule(
        Severity.INFO,
        (
            "other workloads whose ready replicas all run in one zone, if the cluster has several "
            "zones"
        ),
        "each of them is down if its zone fails",
    ),
    "scheduler-not-simulated": Rule(
        Severity.WARNING,
        "a `schedulerName` that is neither the default nor in `unmoor.equivalentSchedulers`",
        "these nodes are never consolidated, and are replaced only when their wait ends",
    ),
    "pods-cannot-start": Rule(
        Severity.WARNING,
        (
            "a workload whose serving pods would not come back after an eviction, or a leader "
            "whose standbys are never ready"
        ),
        "these nodes are not consolidated, and are replaced only when their wait ends",
        page="disruption/workloads.md#pods-that-would-not-come-back",
    ),
    "node-cannot-start-pods": Rule(
        Severity.WARNING,
        "a Ready node on which the pods of several workloads are stuck or crash",
        "pods that are scheduled there do not start",
        page="disruption/kept-nodes.md#nodes-that-cannot-start-pods",
    ),
    "node-cannot-attach-volumes": Rule(
        Severity.WARNING,
        "a node on which a VolumeAttachment has failed for lack of slots",
        "kube-scheduler still binds pods with volumes there, and they do not start",
    ),
    "start-exceeds-timeout": Rule(
        Severity.WARNING,
        "a workload whose pods need longer to start than a timeout that you have set",
        "commands stop waiting for its pods, which can take it down or halt a rollout",
        page="disruption/workloads.md#how-long-a-new-pod-may-need",
    ),
    "local-volume-keeps-node": Rule(
        Severity.WARNING,
        "a drifted, expired or unhealthy node that a local volume keeps without a deadline",
        "the node is not replaced until you act",
        page="disruption/kept-nodes.md#local-volumes",
    ),
    "local-volume-deadline": Rule(
        Severity.WARNING,
        "such a node whose data is lost at the end of its `terminationGracePeriod`",
        "the data is lost when the node's wait ends",
    ),
    "local-volume-expires": Rule(
        Severity.WARNING,
        "a node with a local volume that Karpenter will delete at `expireAfter`",
        "the data is lost when the node expires",
    ),
    "pod-tolerates-cordon": Rule(
        Severity.WARNING,
        "pods that can return to a draining node",
        "one drain may evict its pods several times",
    ),
    "grace-exceeds-deadline": Rule(
        Severity.WARNING,
        (
            "a grace period that is longer than half the node's `terminationGracePeriod`, the "
            "drain deadline, or the 120 s of a spot warning"
        ),
        "pods may be killed before they finish shutting down",
    ),
    "do-not-disrupt-invalid": Rule(
        Severity.ERROR,
        (
            "a value of `karpenter.sh/do-not-disrupt`, or of another `do-not-` annotation, that "
            "protects nothing, such as `1d` or `True`"
        ),
        "the annotation protects nothing",
    ),
    "do-not-evict-everywhere": Rule(
        Severity.WARNING,
        (
            "permanent annotations that protect at least half of a NodePool's nodes, and at least "
            "two nodes"
        ),
        "these nodes are never replaced or consolidated",
    ),
    "pod-immovable": Rule(
        Severity.WARNING,
        (
            "pods that fit on no other node, even a new one, unless `local-volume-deadline` "
            "reports their node"
        ),
        "nodes with these pods cannot be removed or replaced",
    ),
    "one-pod-per-node": Rule(
        Severity.INFO,
        "anti-affinity that keeps at least half of the nodes from being merged",
        "these nodes cannot be merged, although each can be replaced with a smaller one",
    ),
    "template-decides-size": Rule(
        Severity.INFO,
        (
            "pods that are simulated at the size of their template, because their own requests "
            "are lower and admission is not known to have lowered them"
        ),
        "these nodes may stay, or be replaced by larger ones",
        page="../src/unmoor/engine/pods/replacement.py",
    ),
    "daemonset-does-not-fit": Rule(
        Severity.ERROR,
        "DaemonSets that do not fit a node, or any of a NodePool's types",
        "nodes run without it, or cannot be launched",
    ),
    "provisioner-unusable": Rule(
        Severity.ERROR,
        "a NodePool with invalid fields or unsatisfiable requirements",
        "it launches no nodes, not even replacements",
    ),
    "instance-types-unknown": Rule(
        Severity.WARNING,
        (
            "a NodePool that names only types, families or generations that unmoor's catalog "
            "lacks, if Karpenter's prices are not there to tell a new type from a typo"
        ),
        "it launches no nodes if no such type exists",
    ),
    "manifest-invalid": Rule(
        Severity.ERROR,
        (
            "in manifests, an invalid duration or budget, or a misspelled budget reason, "
            "consolidation policy or capacity type"
        ),
        "the manifest is rejected, or the value has no effect",
        page="evaluate/explain.md#in-ci",
    ),
    "value-unknown": Rule(
        Severity.WARNING,
        "a budget reason, consolidation policy or capacity type that unmoor does not know",
        "unmoor does not apply the value as Karpenter does",
        page="operate/upgrade.md#values-from-a-newer-karpenter",
    ),
    "provisioner-annotation": Rule(
        Severity.ERROR,
        (
            "a pool with an invalid `unmoor.dev/` annotation or an empty list of windows, or with "
            "a safeguard that is misspelled or misplaced. If budgets, windows, the pace, "
            "`observe` or `paused` are invalid, the pool is not consolidated, and its drifted and "
            "expired nodes are not replaced"
        ),
        "the setting does not have the intended effect",
        page="evaluate/explain.md#what-is-misconfigured",
    ),
    "protection-ignored": Rule(
        Severity.ERROR,
        (
            "a misspelled or misplaced safeguard on a node, a NodeClaim, a node class, a "
            "workload, a Namespace or the settings"
        ),
        "it protects nothing",
    ),
    "key-ignored": Rule(
        Severity.WARNING,
        (
            "any other annotation, label, taint or key of the settings that has no effect. It may "
            "be unknown, belong to another mode or be on a pool that is not adopted. A "
            "`terminationGracePeriod` that existing nodes lack also counts"
        ),
        "it has no effect",
    ),
    "controller-too-old": Rule(
        Severity.ERROR,
        (
            "an annotation or a setting that is newer than the controller that runs. Controllers "
            "before 0.9.0 do not publish their version, and count as 0.8.0"
        ),
        "it has no effect",
    ),
    "paused": Rule(
        Severity.WARNING,
        "a pause of the cluster, a pool or a node, with its reason and its end",
        "unmoor leaves the nodes alone, but Karpenter ignores a pause",
        page="operate/pause.md",
    ),
    "pause-invalid": Rule(
        Severity.ERROR,
        "a pause whose end cannot be read, or a value such as `no`, which pauses too",
        "the nodes are neither consolidated nor replaced",
    ),
    "setting-invalid": Rule(
        Severity.ERROR,
        "a setting with an invalid value, or whose key is misspelled or lacks its prefix",
        "no command starts until it is corrected",
    ),
    "settings-ignored": Rule(
        Severity.ERROR,
        (
            "unmoor's settings in a ConfigMap with another namespace or name than `--namespace` "
            "and `--settings-name` give"
        ),
        "none of these settings applies",
    ),
    "provisioner-overlap": Rule(
        Severity.WARNING,
        "NodePools of equal weight and taints that can launch the same node",
        "name order decides which of them launches a node",
    ),
    "provisioner-shadowed": Rule(
        Severity.INFO,
        (
            "a NodePool that is never used, because one with a higher weight and no limits can "
            "take all its pods"
        ),
        "it launches nodes only for pods that select it by name",
    ),
    "limit-reached": Rule(
        Severity.WARNING,
        "limits that leave no room for any instance type",
        "it launches no nodes for pending pods",
    ),
    "node-budget-never-allows": Rule(
        Severity.WARNING,
        "a disruption budget that is always 0",
        "no node is ever removed for these reasons",
    ),
    "node-budget-spent": Rule(
        Severity.ERROR,
        (
            "NotReady nodes that use up a disruption budget, so that no Ready node of the pool is "
            "removed"
        ),
        "none of its Ready nodes is removed for these reasons",
    ),
    "node-not-initialized": Rule(
        Severity.WARNING,
        (
            "a node that has not initialized, or a NodeClaim that has no node, after "
            "`timing.registrationTimeout`"
        ),
        "it is paid for, but no pod is moved to it",
    ),
    "node-budget-gap": Rule(
        Severity.WARNING,
        (
            "scheduled budgets that leave disruption unlimited outside their windows, unless a "
            "`maxDisruptedNodes` setting limits it"
        ),
        "outside the windows, any number of its nodes may be disrupted at once",
    ),
    "rollout-order-invalid": Rule(
        Severity.ERROR,
        "an `unmoor.dev/rollout-after` that names an unknown pool or makes a cycle",
        "the drifted nodes of this pool, and of those after it, are not replaced",
        page="disruption/drift.md#several-pools",
    ),
    "rollout-halted": Rule(
        Severity.ERROR,
        "a pool whose rollout is halted",
        "none of its nodes with pods is replaced or consolidated",
        page="disruption/drift.md#canary-and-halts",
    ),
    "repair-blocked": Rule(
        Severity.WARNING,
        "a node that is due for repair but stays, or whose `unmoor.dev/replace` is invalid",
        "the node stays in service",
        page="disruption/repair.md#what-holds-a-repair",
    ),
    "repair-ignores-budget": Rule(
        Severity.WARNING,
        (
            "a budget of zero with the default reasons of Karpenter 1.16, in a pool with repair "
            "rules and no budget for `Unhealthy`"
        ),
        "nodes are repaired while that budget is active",
        page="disruption/rules.md#budgets",
    ),
    "repair-rule-matches-all": Rule(
        Severity.WARNING,
        "a repair rule that every node matches, so that it may have the healthy status",
        "no node is repaired or receives moved pods",
        page="disruption/repair.md#rules",
    ),
    "repair-condition-missing": Rule(
        Severity.INFO,
        "a repair rule for a condition that no node of its pool has",
        "the rule may never repair a node",
        page="disruption/repair.md#rules",
    ),
    "window-too-short": Rule(
        Severity.WARNING,
        "drifted or expired nodes that do not fit into the next maintenance window",
        "some of these nodes wait for a later window",
        page="disruption/windows.md#maintenance-windows",
    ),
    "window-ignores-dst": Rule(
        Severity.WARNING,
        "a window in the time zone `EST` or `MST`, which have no daylight saving time",
        "in summer, the window is an hour late on the local clock",
    ),
    "window-invalid": Rule(
        Severity.ERROR,
        "a namespace or workload with invalid windows",
        "the nodes of these pods are not consolidated, and are replaced only after unmoor.maxWait",
        page="disruption/windows.md#windows-for-a-namespace-or-a-pod",
    ),
    "windows-never-overlap": Rule(
        Severity.WARNING,
        "nodes whose pods' windows are never open together with each other and with the pool's",
        "these nodes stay, and drift and expiration ignore the pods' windows after unmoor.maxWait",
    ),
    "rollout-outlasts-expiry": Rule(
        Severity.WARNING,
        "a pool that its pace or windows cannot get through within `expireAfter`",
        "nodes expire before their turn comes",
        page="disruption/windows.md#a-pace",
    ),
    "gang-spans-domains": Rule(
        Severity.WARNING,
        (
            "a gang in several domains of its pool's topology key, which a rollout may restart "
            "once for each"
        ),
        "a rollout drains one domain at a time, so the gang may restart once for each",
        page="disruption/kept-nodes.md#gangs",
    ),
    "topology-key-missing": Rule(
        Severity.WARNING,
        "nodes without the label that their pool names as its topology key",
        "each of these nodes is a domain of its own, so they are drained one at a time",
        page="disruption/windows.md#one-zone-at-a-time",
    ),
    "window-misses-expiry": Rule(
        Severity.WARNING,
        "nodes that Karpenter would expire within 14 days, before their next window",
        "these nodes are drained outside the windows",
    ),
    "expires-unreplaced": Rule(
        Severity.WARNING,
        (
            "nodes that Karpenter would expire within 14 days, because a pause, the limits of "
            "their pool or the lead time leave too little time to replace them"
        ),
        "their pods are evicted before new nodes are ready",
        page="disruption/rules.md#expiration",
    ),
    "capacity-block-ends": Rule(
        Severity.WARNING,
        (
            "nodes in a capacity block that ends within a day, or within 14 days if unmoor would "
            "not replace them"
        ),
        "the nodes that have not been replaced by then are drained together",
    ),
    "task-outlasts-lead-time": Rule(
        Severity.WARNING,
        (
            "a pool with tasks that an eviction would fail, and that have run for longer than "
            "`unmoor.expirationLeadTime` leaves them"
        ),
        "a task that starts late is evicted when its node expires, and its work is lost",
    ),
    "commitments-invalid": Rule(
        Severity.ERROR,
        "a list of commitments that cannot be read",
        "no on-demand node with pods is consolidated",
        page="evaluate/prices.md#commitments",
    ),
    "commitment-ignored": Rule(
        Severity.WARNING,
        (
            "a Savings Plan or reservation that has ended, that AWS does not apply to this "
            "cluster, or whose instance type or zone is unknown"
        ),
        "nodes that it should cover count at list prices",
        page="reference/formats.md#where-a-commitment-applies",
    ),
    "commitment-note": Rule(
        Severity.INFO,
        (
            "a commitment that starts later, an ambiguous date, or columns of the commitments "
            "file that are not read"
        ),
        "the bill in reports may differ from what you expect",
    ),
    "commitment-overpriced": Rule(
        Severity.WARNING,
        "a reservation that costs more than the same instances on demand",
        "the bill in every report may be too high",
    ),
    "commitment-unused": Rule(
        Severity.WARNING,
        "a Savings Plan or reservation of which more than 5% covers no node",
        "it is paid for, but covers no node",
    ),
    "zone-down": Rule(
        Severity.WARNING,
        "a zone that is down, or was in the last five minutes",
        "nothing is consolidated, and no node is replaced in that zone",
        page="disruption/rules.md#zone-outages",
    ),
    "alert-query-holds": Rule(
        Severity.WARNING,
        "an alert query that returns a series or cannot be answered",
        "no command starts, except a repair",
        page="disruption/windows.md#holding-disruption-during-alerts",
    ),
    "expiry-too-short": Rule(
        Severity.ERROR,
        "nodes that expire faster than they can be replaced",
        "nodes are replaced continuously, starving other methods",
    ),
    "handover-unserved": Rule(
        Severity.ERROR,
        "an adopted pool on which no running unmoor acts",
        _NOTHING_DISRUPTS,
        page="adopt/karpenter.md#the-patch",
    ),
    "handover-incomplete": Rule(
        Severity.ERROR,
        (
            "a pool with only the annotation, or only the budget, that `adopt` adds. With the "
            "budget alone, no controller disrupts the pool"
        ),
        "unmoor disrupts none of its nodes",
    ),
    "handover-without-budget": Rule(
        Severity.ERROR,
        (
            "an adopted pool whose only budget is the one that `adopt` adds, so it has lost the "
            'default of 10%. Write `nodes: "100%"` if you want no limit'
        ),
        "no budget limits the disruption of its nodes",
    ),
    "shutdown-exceeds-limit": Rule(
        Severity.ERROR,
        "shutdown phases that take longer than logind's `InhibitDelayMaxSec`",
        "the machine powers off before its pods have stopped",
    ),
    "shutdown-agent-failed": Rule(
        Severity.ERROR,
        "an agent without an inhibitor lock, or with a malformed annotation",
        "shutdowns are not delayed for pods",
    ),
    "shutdown-cuts-off": Rule(
        Severity.WARNING,
        (
            "a grace period that is longer than its phase or logind's limit. The default of 30 s "
            "is reported only if the pod gets no time at all"
        ),
        "a reboot may kill pods before they finish shutting down",
    ),
    "shutdown-csi-order": Rule(
        Severity.WARNING,
        "a CSI node plugin that stops before the pods that use it, or together with them",
        "volumes stay mounted, and pods wait for them elsewhere",
    ),
    "shutdown-marks-left": Rule(
        Severity.ERROR,
        "a Ready node that kept the agent's taint after a reboot",
        "the node gets no pods, and no method removes it",
    ),
    "shutdown-pods-left": Rule(
        Severity.INFO,
        (
            "a workload of which shutdowns have left more than five failed pods, and more than "
            "`unmoor.shutdownPodHistoryLimit`"
        ),
        "they clutter listings and alerts on failed pods",
    ),
    "ready-but-out-of-service": Rule(
        Severity.ERROR,
        "a Ready node with the out-of-service taint",
        "volumes are detached while mounted, which can corrupt data",
    ),
    "instance-stuck-terminating": Rule(
        Severity.WARNING,
        (
            "an instance or its NodeClaim that still exists 20 minutes after the cloud accepted "
            "the termination"
        ),
        "volumes that are still attached to it cannot move, and its Node may stay NotReady",
    ),
    "node-lost": Rule(
        Severity.WARNING,
        (
            "a node with `Ready=Unknown` and without the out-of-service taint, unless its "
            "instance is terminating"
        ),
        "its pods may be down, and StatefulSet pods are not replaced",
    ),
    "node-out-of-service": Rule(
        Severity.WARNING,
        "a NotReady node with the out-of-service taint",
        "it is down, and the cluster lacks its capacity",
    ),
    "pods-stuck-on-lost-node": Rule(
        Severity.ERROR,
        "pods stuck terminating on an untainted lost node",
        "StatefulSet pods are not replaced, and volumes stay attached",
    ),
}

APPLICATION_RULES = {
    "descheduler-evicts": Rule(
        Severity.WARNING,
        "the descheduler, by its name, label or image, unless it is suspended or scaled to zero",
        "by default it evicts pods that unmoor holds",
        page="adopt/karpenter.md#the-descheduler",
    ),
    "statefulset-without-probe": Rule(
        Severity.WARNING,
        (
            "a StatefulSet of several members without a readiness probe, startup probe or "
            "readiness gate. A moved member counts as ready before it has rejoined"
        ),
        "the next member is evicted too early",
    ),
    "majority-on-one-node": Rule(
        Severity.INFO,
        "a StatefulSet of three or more members, most of which run on one node",
        "its failure breaks a quorum",
    ),
    "webhook-single-replica": Rule(
        Severity.INFO,
        (
            "an admission webhook with `failurePolicy: Fail` and one pod. An interruption does "
            "not wait for a surge"
        ),
        "requests fail if it is interrupted",
    ),
    "webhook-blocks-itself": Rule(
        Severity.WARNING,
        (
            "such a webhook that matches its own pods, so that none can be created while it is "
            "down. One with `matchConditions` is reported by the previous rule"
        ),
        "after an interruption it cannot come back",
    ),
    "rollout-single-replica": Rule(
        Severity.INFO,
        "an Argo Rollout with one replica, which cannot surge and is down during a move",
        "it cannot surge, and is down during a move",
    ),
    "data-on-emptydir": Rule(
        Severity.INFO,
        (
            "a single replica behind a Service with an emptyDir and no PVC. Volumes with names "
            "such as `tmp`, `cache` or `certs` do not count"
        ),
        "a move loses it, and a surge splits the writes",
    ),
    "prestop-missing": Rule(
        Severity.INFO,
        (
            "pods without a preStop hook behind a LoadBalancer Service. A program that delays its "
            "own exit needs none. `examples/prestop-sleep.yaml` adds one to new pods"
        ),
        "requests may fail whenever one stops",
    ),
    "readiness-gate-missing": Rule(
        Severity.INFO,
        (
            "a single replica that surges behind a LoadBalancer Service without a readiness gate, "
            "unless `unmoor.loadBalancerWait` is set. It matters only if the load balancer "
            "targets pod IPs"
        ),
        "a surge may end before the new pod gets traffic",
    ),
}
"""The outages that no drain can prevent."""

ADOPTION_RULES = {
    "adopt-karpenter-too-old": Rule(
        Severity.WARNING,
        (
            "CRDs that still serve v1beta1, or a pool with the v1beta1 kubelet annotation. Both "
            "predate Karpenter 1.1"
        ),
        "replacements fail or are misconfigured",
        needs_adoption=True,
    ),
    "adopt-pool-unserved": Rule(
        Severity.WARNING,
        (
            "a pool that the controller would skip, because Karpenter has not annotated it with "
            "`karpenter.sh/nodepool-hash` and its version. Once the pool is adopted, this is "
            "`handover-unserved`"
        ),
        _NOTHING_DISRUPTS,
        needs_adoption=True,
    ),
    "adopt-auto-mode": Rule(
        Severity.WARNING,
        "a pool of EKS Auto Mode, which may not launch unmoor's NodeClaims",
        _DRIFT_MAY_STOP,
        needs_adoption=True,
    ),
    "adopt-write-denied": Rule(
        Severity.WARNING,
        (
            "an admission webhook or policy that denies a dry run of a taint or a NodeClaim; "
            "`adopt` only"
        ),
        _DRIFT_MAY_STOP,
        page="adopt/karpenter.md#admission-policies",
        needs_adoption=True,
    ),
    "adopt-pool-unsupported": Rule(
        Severity.WARNING,
        (
            "a field that unmoor does not know, or a value that it finds invalid, including "
            "invalid budgets and an invalid `unmoor.dev/windows`, `unmoor.dev/observe` or "
            "`unmoor.dev/paused`. An unknown field that holds an adopted pool is an error"
        ),
        "nodes stay or are replaced wrongly",
        needs_adoption=True,
    ),
    "adopt-pod-keeps-node": Rule(
        Severity.WARNING,
        (
            "pods that keep their node under unmoor but not under Karpenter. They use another "
            "scheduler, resource claims that are not simulated, a local volume or "
            "`karpenter.sh/do-not-evict`, or their template has scheduling gates or a `nodeName`. "
            "With `unmoor.maxWait: Never`, running work counts too"
        ),
        "these nodes are replaced late, or never",
        page="disruption/kept-nodes.md#devices",
        needs_adoption=True,
    ),
    "adopt-limit-reached": Rule(
        Severity.WARNING,
        "limits without room for a replacement while the old node exists",
        _DRIFT_MAY_STOP,
        needs_adoption=True,
    ),
    "adopt-no-controller": Rule(
        Severity.INFO,
        "that no unmoor controller is running",
        _NOTHING_DISRUPTS,
        needs_adoption=True,
    ),
    "adopt-no-karpenter-lease": Rule(
        Severity.INFO,
        "that Karpenter is not renewing its Lease, unless `unmoor.requireKarpenterLease` is false",
        _NOTHING_DISRUPTS,
        needs_adoption=True,
    ),
    "adopt-disruption-held": Rule(
        Severity.INFO,
        "observe mode, `unmoor.applyOnly`, drift that is turned off, and in `adopt` also a pause",
        "its nodes may stay",
        needs_adoption=True,
    ),
    "adopt-work-delays-node": Rule(
        Severity.INFO,
        "running work that keeps a drifted node until it finishes or the wait ends",
        "drift waits for the pods",
        page="disruption/kept-nodes.md#jobs",
        needs_adoption=True,
    ),
    "adopt-surge-keeps-node": Rule(
        Severity.INFO,
        "pods that keep a drifted node for as long as their surge fails",
        "drift waits for a surge",
        page="disruption/surge.md",
        needs_adoption=True,
    ),
    "adopt-floor-keeps-node": Rule(
        Severity.INFO,
        "a workload that keeps a drifted node until its failing pods recover",
        "drift waits for the workload",
        page="disruption/workloads.md",
        needs_adoption=True,
    ),
    "adopt-claims-pending": Rule(
        Severity.INFO,
        (
            "pods with resource claims, for which Karpenter launches no node unless "
            "`IGNORE_DRA_REQUESTS` is false"
        ),
        "a pod that loses its device may stay Pending",
        page="disruption/kept-nodes.md#devices",
    ),
    "adopt-larger-pods": Rule(
        Severity.INFO,
        (
            "pods that unmoor counts at the size of their template, and Karpenter at their own, "
            "smaller size"
        ),
        "its nodes may cost more",
        needs_adoption=True,
    ),
    "adopt-spot-zones": Rule(
        Severity.INFO,
        "spot nodes whose replacements may launch in a more expensive zone, to keep replicas apart",
        "its spot nodes may cost more",
        page="disruption/consolidation.md#keeping-replicas-apart",
        needs_adoption=True,
    ),
    "adopt-small-pool": Rule(
        Severity.INFO,
        (
            "a pool of 2 to 33 nodes, in which the order of commands can change the price by more "
            "than 3 %, in either direction"
        ),
        "it may cost up to one node more or less",
        needs_adoption=True,
    ),
    "adopt-no-prices": Rule(
        Severity.INFO,
        "nodes without a price, or a cloud other than EC2",
        "consolidation may save less",
        needs_adoption=True,
    ),
    "adopt-spot-prices-estimated": Rule(
        Severity.INFO,
        (
            "a pool that allows spot, while no controller has reported real spot prices; live "
            "clusters only"
        ),
        "consolidation may save less than Karpenter's",
        page="adopt/karpenter.md#the-controllers-prices",
        needs_adoption=True,
    ),
    "adopt-no-deletion-costs": Rule(
        Severity.INFO,
        (
            "pods that seem to be ranked by Karpenter's `PodDeletionCostManagement`, which skips "
            "an adopted pool"
        ),
        "a scale-down no longer prefers the nodes that go next",
        needs_adoption=True,
    ),
    "adopt-option-overridden": Rule(
        Severity.INFO,
        "a setting that contradicts an option of Karpenter",
        "the setting applies",
        page="adopt/karpenter.md#karpenters-options",
        needs_adoption=True,
    ),
    "adopt-option-ignored": Rule(
        Severity.INFO,
        "an option of Karpenter that unmoor does not follow",
        "moved pods may not fit",
        page="adopt/karpenter.md#karpenters-options",
        needs_adoption=True,
    ),
    "adopt-types-unknown": Rule(
        Severity.INFO,
        "a pool whose instance types are not in the catalog",
        "consolidation launches only the types of existing nodes",
        page="disruption/drift.md#instance-types-that-unmoor-does-not-know",
        needs_adoption=True,
    ),
    "adopt-overlay-prices": Rule(
        Severity.INFO,
        (
            "a NodeOverlay that changes the prices of only some pools, which Karpenter's metrics "
            "cannot show"
        ),
        "consolidation and reports may use another pool's prices",
        needs_adoption=True,
    ),
    "adopt-value-ignored": Rule(
        Severity.INFO,
        (
            "a value that unmoor does not apply, such as `spec.template.spec.resources`. `check` "
            "reports an unknown value as `value-unknown` instead"
        ),
        "unmoor does not apply the value as Karpenter does",
    ),
    "adopt-gitops": Rule(
        Severity.INFO,
        (
            "a pool that Argo CD, Flux, Config Sync, Terraform or Helm manages, or whose budgets "
            "come from an applied manifest, unless the applied manifest has unmoor's patch"
        ),
        "a sync may revert the handover, or half of it",
    ),
}
"""What behaves differently under unmoor. ``unmoor adopt`` refuses a pool with a warning."""

RULES: Mapping[str, Rule] = GENERAL_RULES | APPLICATION_RULES | ADOPTION_RULES


def prevents_adoption(name: str) -> bool:
    """Return whether ``unmoor adopt`` refuses a pool that breaks this rule."""
    return name in ADOPTION_RULES and RULES[name].severity is Severity.WARNING


def describe_impact(name: str) -> str:
    """Return a rule's impact, worded for a pool that is not adopted yet."""
    rule = RULES[name]
    if not rule.needs_adoption:
        return rule.impact
    refusal = ", so adopt refuses it without --force" if prevents_adoption(name) else ""
    return f"once the pool is adopted, {rule.impact}{refusal}"
