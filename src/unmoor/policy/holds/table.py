"""Every rule that can hold a node, and what it does at each stage of a command.

The sections are in the order in which a pass reaches them.

To add a hold, write the following.

1. One module in ``policy/holds/``, with a check that yields a ``Hold``: the cause, the remedy and
   what ends it. Copy ``check`` of ``policy/holds/zonal_shift.py``. Check a node, a pool or the
   cluster, whichever the evidence is about.
2. One ``Reason`` in ``steps/verdict.py``, with a docstring.
3. One ``Rule`` in ``policy/holds/table.py``. It belongs in ``PROTECTIONS`` if the node may stay for
   long, and in ``TURNS`` if the node only waits for its turn. Give each stage an action, or the
   reason why the rule ignores it. If the user did not ask for the hold, let it yield to
   ``Deadline.MAX_WAIT``. If it stops a drain, list the kinds that it ``reads``. Its ``Gate`` is its
   line in ``explain``. Import your module, and pass the check as ``node``, ``pool`` or ``cluster``.
   If you pass several, only the narrowest runs for a node, so it must also yield the wider holds. A
   plan prints the ``summary`` after "because".

Then add a case with the outcome at each stage to ``tests/policy/holds/test_matrix.py``, which fails
without one, and run ``make docs``.
"""

from functools import cache

from unmoor.model import kinds
from unmoor.policy.holds import (
    budget_accounting,
    circuit_breakers,
    drift_holds,
    local_data,
    missing_pods,
    node_backoff,
    node_state,
    other_commands,
    outages,
    pauses,
    pdbs,
    pool_state,
    protected_pods,
    repair_holds,
    replicas,
    rollout_order,
    rollouts,
    switchover,
    timing,
    zonal_shift,
)
from unmoor.policy.holds.types import (
    Action,
    Cell,
    Deadline,
    Enforced,
    Gate,
    Ignore,
    Rule,
    Stage,
    Stages,
)
from unmoor.steps.verdict import DISRUPTION_METHODS, EVENTUAL_METHODS, Method, Reason

RELEASE, WAIT, RECHECK = Action.RELEASE, Action.WAIT, Action.RECHECK
ALL_METHODS = DISRUPTION_METHODS
_VOLUNTARY = ALL_METHODS - {Method.REPAIR}

_ALWAYS = Stages(RELEASE, RELEASE, RELEASE, RELEASE)
_STARTED = Ignore("later commands wait for this one")
_PLANNED = Ignore("it matters only for planning where the pods go")
_OWN_PODS = Ignore("the drain checks the workloads of its own pods before each eviction")
_VALID_AT_START = Ignore("the command was validated under valid settings")
_HALF_DONE = Ignore("stopping would waste the evictions so far, and they would be repeated")

_BREAKERS = Gate("circuit breakers", "no circuit breaker is open")
_CONCURRENCY = Gate("concurrency", "no other disruption is in the way")
_SAFEGUARD = Gate("safeguard", "")
_WORKLOADS = Gate(
    "workloads", "its pods use a simulated scheduler, and their workloads can spare them"
)


def _only_proposals(why: str) -> Stages:
    return Stages(Ignore(why), Ignore(why), Ignore(why), Ignore(why))


def _until_drain(during_drain: Cell, launching: Action = RELEASE) -> Stages:
    return Stages(RELEASE, launching, during_drain, during_drain)


START = (
    Rule(
        "command-order",
        _CONCURRENCY,
        "a running command must finish, or get further, before the next one starts",
        (Reason.COMMAND_RUNNING,),
        Stages(Enforced("a stored command waits before it cordons"), _STARTED, _STARTED, _STARTED),
        cluster=other_commands.check_start,
    ),
    Rule(
        "apply-only",
        _BREAKERS,
        "`unmoor.applyOnly` is set",
        (Reason.CIRCUIT_BREAKER_OPEN,),
        _only_proposals("the commands of `unmoor apply` must run"),
        cluster=other_commands.check_apply_only,
    ),
)
"""What keeps the controller from searching for a command."""

BREAKERS = (
    Rule(
        "quiet-after-start",
        _BREAKERS,
        "the controller started less than `unmoor.startupDelay` ago",
        (Reason.CIRCUIT_BREAKER_OPEN,),
        _only_proposals("a restart must not cancel a command"),
        cluster=circuit_breakers.check_startup_delay,
    ),
    Rule(
        "invalid-settings",
        _BREAKERS,
        "a setting of unmoor has an unknown key or an invalid value",
        (Reason.CIRCUIT_BREAKER_OPEN,),
        Stages(RELEASE, _VALID_AT_START, _VALID_AT_START, _VALID_AT_START),
        cluster=circuit_breakers.check_settings,
    ),
    Rule(
        "nodes-not-ready",
        _BREAKERS,
        "more nodes are NotReady than `unmoor.maxNotReadyRatio` allows",
        (Reason.CIRCUIT_BREAKER_OPEN,),
        Stages(RELEASE, RELEASE, RELEASE, _HALF_DONE),
        cluster=circuit_breakers.check_not_ready,
    ),
    Rule(
        "moved-pods-pending",
        _BREAKERS,
        "the moved pods of several workloads are unschedulable",
        (Reason.CIRCUIT_BREAKER_OPEN,),
        _only_proposals("validation keeps room for pending pods"),
        cluster=circuit_breakers.check_unschedulable_pods,
    ),
    Rule(
        "workloads-not-recovered",
        _BREAKERS,
        "several workloads have not come back after their eviction",
        (Reason.CIRCUIT_BREAKER_OPEN,),
        Stages(RECHECK, RECHECK, _OWN_PODS, _OWN_PODS),
        cluster=circuit_breakers.check_failed_workloads,
        methods=_VOLUNTARY - {Method.EMPTINESS},
    ),
    Rule(
        "alert-query",
        _BREAKERS,
        "`unmoor.alertQuery` returns a series, or cannot be answered",
        (Reason.CIRCUIT_BREAKER_OPEN,),
        Stages(WAIT, WAIT, WAIT, _HALF_DONE),
        cluster=circuit_breakers.check_alert_query,
        methods=_VOLUNTARY,
    ),
    Rule(
        "karpenter-down",
        _BREAKERS,
        "Karpenter does not renew its Lease, so a pod that does not fit would get no node",
        (Reason.CIRCUIT_BREAKER_OPEN,),
        Stages(WAIT, WAIT, WAIT, WAIT),
        cluster=circuit_breakers.check_karpenter,
    ),
)
"""The circuit breakers. Their names are the values of the metric label ``brake``."""

PROTECTIONS = (
    Rule(
        "do-not-disrupt",
        Gate("node annotation", "no annotation protects it"),
        "the node has the annotation `karpenter.sh/do-not-disrupt`",
        (Reason.DO_NOT_DISRUPT,),
        _ALWAYS,
        node=node_state.check_annotation,
    ),
    Rule(
        "labels",
        Gate("labels", "no required label is missing"),
        "the node lacks the label of its zone or capacity type",
        (Reason.LABEL_MISSING,),
        _until_drain(_PLANNED),
        node=node_state.check_labels,
    ),
    Rule(
        "pause",
        Gate("pause", "it is not paused"),
        "the node, its pool or the cluster is paused",
        (Reason.PAUSED,),
        _ALWAYS,
        cluster=pauses.check_cluster,
        pool=pauses.check_pool,
        node=pauses.check_node,
        reads=(kinds.CONFIG_MAPS, kinds.NODE_POOLS),
    ),
    Rule(
        "invalid-pool",
        Gate("configuration", "its {terms.noun} is valid"),
        "the pool is invalid",
        (Reason.NODE_POOL_INVALID,),
        _until_drain(_PLANNED),
        pool=pool_state.check_valid,
    ),
    Rule(
        "shutdown",
        Gate("shutdown", "it is not shutting down"),
        "the node is shutting down, or may be rebooting",
        (Reason.SHUTTING_DOWN,),
        _until_drain(Ignore("the pods must leave the node either way")),
        node=node_state.check_shutdown,
    ),
    Rule(
        "zonal-shift",
        Gate("zonal shift", "its zone is not shifted"),
        "the node's zone is in a zonal shift",
        (Reason.ZONAL_SHIFT,),
        _ALWAYS,
        node=zonal_shift.check,
    ),
    Rule(
        "nomination",
        Gate("nomination", "no pending pod is nominated to it"),
        "a pending pod is expected on the node",
        (Reason.NOMINATED,),
        _until_drain(Ignore("the cordon makes that pod go elsewhere")),
        node=node_state.check_nomination,
    ),
    Rule(
        "node-backoff",
        Gate("cooldown", "no recent command excluded it"),
        "a recent command had to go on without the node",
        (
            Reason.REPLACEMENT_FAILED,
            Reason.MANUALLY_UNCORDONED,
            Reason.NODE_UPDATE_REJECTED,
            Reason.REPLICAS_LOST,
        ),
        _until_drain(Ignore("no other command can exclude the node meanwhile")),
        node=node_backoff.check,
    ),
    Rule(
        "unreadable-pods",
        Gate("pod specs", "all of its pods can be read"),
        "a pod on the node cannot be decoded",
        (Reason.UNREADABLE_POD,),
        _until_drain(Enforced("the drain does not end while that pod exists")),
        node=protected_pods.check_readable,
        is_reused=True,
    ),
    Rule(
        "pdbs",
        Gate("PDBs", "no PodDisruptionBudget applies"),
        "a PodDisruptionBudget allows no eviction of a pod on the node",
        (Reason.PDB_BLOCKED, Reason.MULTIPLE_PDBS),
        _until_drain(Enforced("the Eviction API checks it"), launching=WAIT),
        node=pdbs.check,
        yields_to=(Deadline.GRACE_PERIOD, Deadline.ROLLOUT),
        is_reused=True,
    ),
    Rule(
        "switchover",
        _WORKLOADS,
        "a leader on the node has not switched over",
        (Reason.AWAITING_SWITCHOVER, Reason.NO_SWITCHOVER),
        Stages(WAIT, Ignore("the drain requests the switchover"), WAIT, WAIT),
        node=switchover.check,
        methods=EVENTUAL_METHODS,
        yields_to=(Deadline.GRACE_PERIOD,),
    ),
    Rule(
        "pod-annotations",
        Gate("pod annotations", "no annotation forbids eviction"),
        "a pod on the node has the annotation `karpenter.sh/do-not-disrupt`",
        (Reason.DO_NOT_EVICT,),
        _ALWAYS,
        node=protected_pods.check_annotations,
        yields_to=(Deadline.GRACE_PERIOD, Deadline.ROLLOUT),
        is_reused=True,
    ),
    Rule(
        "other-scheduler",
        _WORKLOADS,
        "a pod on the node uses a scheduler that is not simulated",
        (Reason.OTHER_SCHEDULER,),
        _until_drain(_PLANNED),
        node=protected_pods.check_schedulers,
        yields_to=(Deadline.MAX_WAIT, Deadline.ROLLOUT),
        is_reused=True,
    ),
    Rule(
        "surge",
        _WORKLOADS,
        "a pod on the node must surge, but cannot",
        (Reason.SURGE_BLOCKED,),
        _until_drain(Enforced("the drain keeps the pod until it has surged"), launching=WAIT),
        node=protected_pods.check_surges,
        yields_to=(Deadline.GRACE_PERIOD,),
        max_wait_case="a stuck Deployment rollout blocks a default surge",
        is_reused=True,
    ),
    Rule(
        "failed-surge",
        _WORKLOADS,
        "the surge of a workload on the node has failed, and is not tried again yet",
        (Reason.SURGE_FAILED,),
        _until_drain(Enforced("the drain keeps the pod until it has surged")),
        node=node_backoff.check_failed_surges,
        max_wait_case="neither an annotation nor a PDB requires the surge",
    ),
    Rule(
        "replicas",
        _WORKLOADS,
        "a workload cannot spare its ready pod on the node",
        (
            Reason.PODS_CANNOT_START,
            Reason.LAST_REPLICA,
            Reason.MAX_UNAVAILABLE,
        ),
        _until_drain(Enforced("the drain keeps the pod, and later the node"), launching=WAIT),
        node=replicas.check,
        yields_to=(Deadline.MAX_WAIT,),
    ),
    Rule(
        "running-work",
        Gate("running work", "no Job or gang keeps it"),
        "an eviction would fail a Job, lose work or split a gang",
        (Reason.RUNNING_WORK, Reason.GANG),
        _until_drain(Ignore("the drain itself uses up the retries that validation has counted")),
        node=protected_pods.check_work,
        yields_to=(Deadline.MAX_WAIT, Deadline.ROLLOUT),
    ),
    Rule(
        "overdue",
        Gate("placement", "every pod can be rescheduled"),
        "the node's wait is over, so the simulation only approximates its pods",
        (Reason.PODS_UNSCHEDULABLE,),
        _until_drain(_PLANNED),
        node=protected_pods.check_overdue,
        methods=ALL_METHODS - EVENTUAL_METHODS,
    ),
    Rule(
        "local-data",
        Gate("local volumes", "no local volume keeps it"),
        "the data of a local volume would be lost with the node",
        (Reason.LOCAL_VOLUME,),
        _ALWAYS,
        node=local_data.check,
        reads=(kinds.PVCS, kinds.VOLUMES, kinds.STATEFUL_SETS),
    ),
)
"""What keeps a node from being a candidate. All are reported, so that none hides another."""

SCREENS = (
    Rule(
        "repair",
        _SAFEGUARD,
        "many nodes are unhealthy, a repair has not helped, or another one is running",
        (Reason.REPAIR_HALTED, Reason.REPAIR_OUTAGE, Reason.REPAIR_QUEUED),
        _until_drain(Ignore("the pods are safer on the healthy nodes that are ready for them")),
        node=repair_holds.check,
        methods=frozenset({Method.REPAIR}),
    ),
    Rule(
        "drift",
        _SAFEGUARD,
        "too many nodes have drifted, a selector matches nothing, or a replacement has drifted too",
        (Reason.TOO_MANY_DRIFTED, Reason.SELECTOR_UNRESOLVED, Reason.REPLACEMENT_DRIFTED),
        _only_proposals("the command evicts nothing unless its own replacements become ready"),
        pool=drift_holds.check_pool,
        node=drift_holds.check_node,
        methods=frozenset({Method.DRIFT}),
    ),
    Rule(
        "rollout-order",
        _SAFEGUARD,
        "the rollout of a pool in `unmoor.dev/rollout-after` has not ended",
        (Reason.ROLLOUT_ORDER, Reason.ROLLOUT_ORDER_INVALID, Reason.OTHER_POOL_HALTED),
        _until_drain(_HALF_DONE),
        pool=rollout_order.check_order,
        methods=frozenset({Method.DRIFT}),
    ),
    Rule(
        "shared-halt",
        _SAFEGUARD,
        "the pool has had its canary, and another one with the same new image may have failed",
        (Reason.OTHER_POOL_HALTED, Reason.ROLLOUT_WAITING),
        _until_drain(_OWN_PODS),
        pool=rollout_order.check_shared_halt,
        methods=frozenset({Method.DRIFT}),
    ),
)
"""What holds repair or drift as a whole. No wait of a node starts meanwhile."""

TURNS = (
    Rule(
        "ownership",
        Gate("managed", "it belongs to a {terms.noun}"),
        "the pool is not adopted, or unmoor no longer manages the node",
        (Reason.NOT_MANAGED,),
        _ALWAYS,
        pool=pool_state.check_owned_pool,
        node=pool_state.check_owned_node,
    ),
    Rule(
        "observe-mode",
        Gate("observe mode", "observe mode is off"),
        "the pool or the method is only observed",
        (Reason.OBSERVED,),
        _until_drain(Ignore("a pause is the way to stop a drain")),
        pool=pool_state.check_observed_pool,
        node=pool_state.check_observed_node,
    ),
    Rule(
        "zone-outage",
        Gate("zone outage", "no outage holds it"),
        "a zone is down, and the command only saves money or would launch a node there",
        (Reason.ZONE_OUTAGE,),
        Stages(RELEASE, RELEASE, RELEASE, _HALF_DONE),
        cluster=outages.check,
    ),
    Rule(
        "pod-windows",
        Gate("pod windows", "the windows of its pods allow it now"),
        "the window of a pod on the node, or of its namespace, is closed",
        (Reason.POD_WINDOW,),
        _until_drain(WAIT),
        node=timing.check_pod_windows,
        methods=_VOLUNTARY,
        reads=(kinds.NAMESPACES,),
        yields_to=(Deadline.ROLLOUT,),
    ),
    Rule(
        "pool-windows",
        Gate("maintenance window", "the pool's windows allow it now"),
        "no maintenance window of the pool is open",
        (Reason.OUTSIDE_WINDOW,),
        _until_drain(Ignore("the window limits when a command may begin to drain")),
        pool=timing.check_pool_windows,
        methods=_VOLUNTARY,
    ),
    Rule(
        "pace",
        Gate("pace", "the pool's pace allows it now"),
        "the pool's pace leaves more time after its last drain",
        (Reason.PACE,),
        _until_drain(Ignore("the pace now counts from this command")),
        pool=timing.check_pace,
        methods=_VOLUNTARY,
    ),
    Rule(
        "domain",
        Gate("topology domain", "no other domain comes first"),
        "drains stay in another domain of the pool's topology key",
        (Reason.OTHER_DOMAIN, Reason.DOMAIN_NOT_RECOVERED),
        _until_drain(WAIT),
        node=timing.check_domain,
        methods=_VOLUNTARY,
    ),
    Rule(
        "rollout",
        _SAFEGUARD,
        "the pool's rollout is halted, waits for its canary, or needs the budget for its deadline",
        (Reason.ROLLOUT_WAITING, Reason.ROLLOUT_HALTED),
        _until_drain(_OWN_PODS),
        pool=rollouts.check_pool,
        node=rollouts.check_node,
    ),
    Rule(
        "command-locks",
        _CONCURRENCY,
        "a running command moves pods to the node, or pods that its own depend on",
        (Reason.COMMAND_RUNNING,),
        Stages(RECHECK, _STARTED, _STARTED, _STARTED),
        node=other_commands.check_locks,
    ),
    Rule(
        "missing-pods",
        _CONCURRENCY,
        "a pod that a running command evicted has not been created again, or is unschedulable",
        (Reason.COMMAND_RUNNING,),
        Stages(RECHECK, RECHECK, _OWN_PODS, _OWN_PODS),
        cluster=missing_pods.check_cluster,
        pool=missing_pods.check_pool,
        node=missing_pods.check_node,
        methods=_VOLUNTARY - {Method.EMPTINESS},
    ),
)
"""What makes a candidate wait for its turn. A pass reports only the first."""

BUDGETS = (
    Rule(
        "budgets",
        Gate("disruption budget", ""),
        "a disruption budget or `unmoor.maxDisruptedNodes` is used up",
        (Reason.BUDGET_EXHAUSTED, Reason.CONCURRENCY_LIMIT),
        Stages(RECHECK, RECHECK, RELEASE, RELEASE),
        cluster=budget_accounting.check_cluster,
        pool=budget_accounting.check_pool,
        node=budget_accounting.check_node,
    ),
)
"""What the nodes of a command share."""

RULES: tuple[Rule, ...] = START + BREAKERS + PROTECTIONS + SCREENS + TURNS + BUDGETS
_BY_NAME = {rule.name: rule for rule in RULES}


def get_rule(name: str) -> Rule:
    return _BY_NAME[name]


def select(*names: str) -> tuple[Rule, ...]:
    return tuple(map(get_rule, names))


@cache
def select_by_action(
    stage: Stage, *actions: Action, rules: tuple[Rule, ...] = RULES
) -> tuple[Rule, ...]:
    return tuple(rule for rule in rules if rule.get_cell(stage) in actions)


@cache
def list_reasons(deadline: Deadline) -> frozenset[Reason]:
    """Return the reasons of the rules that yield to this deadline."""
    return frozenset(reason for r in RULES if deadline in r.yields_to for reason in r.reasons)
