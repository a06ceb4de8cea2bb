"""The outcome that each invariant checks. The names of the invariants are a released interface.

| outcome | meaning |
|---|---|
| availability | No workload went down needlessly. |
| limits | Every limit held, including those on what unmoor may change and spend. |
| progress | Every wait ended, and left nothing behind. |

An invariant may read what a user has set, documented limits and the rules of Kubernetes. It must
not repeat the conditions of a decision or read the text of a message. Test those conditions in
``tests/policy/``.
"""

AVAILABILITY = (
    "a-claim-is-deleted-after-its-drain",
    "a-deployment-surges-by-default",
    "a-displaced-workload-is-awaited",
    "a-machine-goes-for-a-reason",
    "a-machine-has-room-for-its-pods",
    "a-node-goes-for-a-reason",
    "a-partial-drain-is-remembered",
    "a-partly-drained-node-is-only-tainted",
    "a-quorum-keeps-its-majority",
    "a-rollout-costs-no-majority",
    "a-surge-keeps-its-replicas-ready",
    "a-taint-needs-proof",
    "a-volume-has-one-live-node",
    "a-warned-node-is-drained",
    "an-evicted-workload-serves-again",
    "an-undo-keeps-needed-pods-ready",
    "claims-find-devices",
    "consolidation-does-not-oscillate",
    "consolidation-keeps-a-replica",
    "lower-priorities-stop-first",
    "no-capacity-is-promised-twice",
    "no-live-pod-is-force-deleted",
    "no-machine-ended-under-a-pod",
    "no-memo-is-stale",
    "no-message-is-lost",
    "one-replica-stays-ready",
    "only-spare-replicas-make-room",
    "promises-are-kept",
    "running-work-finishes",
)
"""No workload went down needlessly."""

LIMITS = (
    "a-command-is-asked-for",
    "a-cordon-of-a-person-stays",
    "a-drain-is-as-gentle-as-a-rolling-update",
    "a-machine-is-launched-once",
    "a-machine-is-made-for-a-pod",
    "a-machine-is-made-for-want-of-room",
    "a-partial-drain-respects-holds",
    "a-pod-gets-one-machine",
    "a-pod-leaves-by-eviction",
    "a-taint-of-a-person-stays",
    "a-workload-is-moved-once",
    "an-observer-changes-nothing",
    "budgets-of-nodes-hold",
    "drains-stay-in-one-domain",
    "karpenter-launches-and-terminates",
    "limits-hold",
    "maintenance-windows-hold",
    "no-bill-rises",
    "no-committed-bill-rises",
    "no-drain-starts-beyond-its-budget",
    "nothing-that-is-not-ours",
    "observed-commands-are-left-alone",
    "one-command-at-a-time",
    "only-adopted-pools-are-disrupted",
    "pods-stay-outside-their-windows",
    "protections-give-way-only-to-a-deadline",
    "repair-takes-one-unhealthy-node",
    "the-finalizer-holds",
    "the-pace-holds",
    "what-is-protected-stays",
)
"""Every limit held: those that a user set, and those on what unmoor may change and spend."""

PROGRESS = (
    "a-blocked-drain-is-reported",
    "a-due-node-goes-by-its-deadline",
    "a-hold-has-its-cause",
    "a-release-leaves-no-marks",
    "a-stalled-drain-stops-nothing-else",
    "a-started-drain-finishes",
    "an-adopted-node-goes-or-was-named",
    "commands-end",
    "dead-nodes-are-tainted",
    "deleted-machines-go",
    "deleted-nodes-go",
    "devices-are-recorded",
    "every-rollout-ends",
    "every-wait-for-a-workload-ends",
    "holds-end-with-their-cause",
    "interrupted-machines-go",
    "machines-come-up-or-go",
    "no-command-is-half-done",
    "no-instance-is-leaked",
    "no-machine-outlives-its-instance",
    "no-machine-waits-for-a-command",
    "no-mark-on-a-healthy-node",
    "no-node-is-steered-away-from",
    "no-pod-is-forgotten",
    "no-process-crashes",
    "no-released-pod-outlives-its-command",
    "no-step-crashes",
    "nodes-are-ready-again",
    "nodes-go-in-time",
    "nothing-of-ours-is-left",
    "only-due-nodes-wait",
    "only-leaving-nodes-are-tainted",
    "pods-find-a-place",
    "provisioners-say-what-they-have",
    "stateful-pods-leave-dead-nodes",
    "stateful-pods-run-again",
    "status-is-quiet-when-healthy",
    "status-lists-lasting-symptoms",
    "the-lock-is-held-again",
    "the-ranking-leaves-no-pod-pending",
    "unmoor-comes-to-rest",
)
"""Every wait ended or was reported, and left nothing behind."""

OUTCOMES = (
    dict.fromkeys(AVAILABILITY, "availability")
    | dict.fromkeys(LIMITS, "limits")
    | dict.fromkeys(PROGRESS, "progress")
)
