"""Cluster-wide settings from the ``karpenter-global-settings`` ConfigMap.

unmoor keeps Karpenter's keys and defaults, and adds ``unmoor.*`` and ``timing.*``. Changes apply
without a restart, except for ``STARTUP_KEYS``. A removed key returns to its default.

An invalid value must not stop a running controller: it is reported, and the key keeps its last
valid value. But the user may have meant to limit disruption, so no command starts while
``Settings.errors`` has an entry.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache
from math import inf
from typing import Annotated, get_type_hints

import msgspec

from unmoor.model import duration, names, spelling
from unmoor.model.config import parsers
from unmoor.model.config.commitments import Commitments
from unmoor.model.config.commitments_file import CommitmentError, parse_commitments
from unmoor.model.config.karpenter_options import IGNORE, PREFERENCE_POLICIES, KarpenterOptions
from unmoor.model.config.old_keys import OLD_KEYS
from unmoor.model.config.parsers import AUTO, NEVER, OFF
from unmoor.model.config.timing import Timing
from unmoor.model.moment import HOUR, MINUTE
from unmoor.model.validation import FieldError, truncate_text

MIN_ASSUME_ROLE_S = 15 * MINUTE


class AWSSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The ``aws.*`` keys."""

    assume_role_arn: Annotated[
        str, "aws.assumeRoleARN", parsers.parse_text, "IAM role to assume"
    ] = ""
    assume_role_duration_s: Annotated[
        float,
        "aws.assumeRoleDuration",
        parsers.duration_parser(MIN_ASSUME_ROLE_S),
        "session duration of the assumed role; at least 15m",
    ] = MIN_ASSUME_ROLE_S
    cluster_ca_bundle: Annotated[
        str, "aws.clusterCABundle", parsers.parse_text, "CA bundle for nodes that join the cluster"
    ] = ""
    cluster_name: Annotated[
        str, "aws.clusterName", parsers.parse_text, "cluster name, used to tag instances"
    ] = ""
    cluster_endpoint: Annotated[
        str,
        "aws.clusterEndpoint",
        parsers.parse_url,
        "API server endpoint for nodes; empty, or an absolute URL",
    ] = ""
    default_instance_profile: Annotated[
        str,
        "aws.defaultInstanceProfile",
        parsers.parse_text,
        "instance profile for node templates that set none",
    ] = ""
    enable_pod_eni: Annotated[
        bool, "aws.enablePodENI", parsers.parse_bool, "advertise the pod ENI resource"
    ] = False
    enable_eni_limited_pod_density: Annotated[
        bool,
        "aws.enableENILimitedPodDensity",
        parsers.parse_bool,
        "limit pods per node by ENI addresses",
    ] = True
    isolated_vpc: Annotated[
        bool, "aws.isolatedVPC", parsers.parse_bool, "do not refresh on-demand prices"
    ] = False
    vm_memory_overhead_percent: Annotated[
        float,
        "aws.vmMemoryOverheadPercent",
        parsers.parse_decimal,
        "fraction of memory lost to VM overhead",
    ] = 0.075
    interruption_queue_name: Annotated[
        str,
        "aws.interruptionQueueName",
        parsers.parse_text,
        "SQS queue with interruption notices; empty: disabled",
    ] = ""
    tags: Annotated[
        dict[str, str], "aws.tags", parsers.parse_tags, "tags for every instance, as a JSON object"
    ] = msgspec.field(default_factory=dict)
    reserved_enis: Annotated[
        int,
        "aws.reservedENIs",
        parsers.int_parser(0),
        "network interfaces that are not used for pods",
    ] = 0


CONFIG_MAP_NAME = "karpenter-global-settings"
NAMESPACE = "karpenter"
"""The default namespace of the ConfigMap and the leader election Lease."""

MIN_BATCH_S = 1.0
MIN_INTERVAL_S = 0.001
"""A shorter interval would be a busy loop."""

MAX_EXPIRATION_JITTER = 0.5

FEWEST_PODS = "fewest-pods"
LEAST_COST = "least-cost"
CONSOLIDATION_ORDERS = (FEWEST_PODS, LEAST_COST)
"""How consolidation sorts candidates: by pod count, or by disruption cost."""

LEAST_ALLOCATED, MOST_ALLOCATED = "LeastAllocated", "MostAllocated"
SCORING_STRATEGIES = (LEAST_ALLOCATED, MOST_ALLOCATED)

WAIT, EVICT = "wait", "evict"

METHODS = ("repair", "expiration", "drift", "emptiness", "consolidation")
"""The disruption methods, in order of precedence."""


def observes_everything(observed: tuple[str, ...]) -> bool:
    """Repair need not be listed, so that a list of the other methods keeps its meaning."""
    return {*observed, "repair"} == set(METHODS)


DEADLINE_DELETES_PODS = "unmoor.deadlineDeletesPods"
MAX_WAIT = "unmoor.maxWait"
DEFAULT_MAX_WAIT_S = 72 * 3600.0
LAST_REPLICA_WAIT = "unmoor.lastReplicaWait"
RECOVERY_TIMEOUT = "timing.workloadRecoveryTimeout"
SURGE_TIMEOUT = "timing.surgeTimeout"
STALL_TIMEOUT = "timing.drainStallTimeout"
CORDON_WAIT = "unmoor.webhookCordonWait"
ALLOW_PENDING = "unmoor.allowPending"
START_TIMEOUTS = (LAST_REPLICA_WAIT, RECOVERY_TIMEOUT, SURGE_TIMEOUT, STALL_TIMEOUT)
"""The timeouts that wait for new pods. Unless one is set, it is longer for slow pods."""

ANNOTATED = "annotated"
"""The value of ``unmoor.surge`` under which only annotated pods surge."""

OWN_PREFIXES = ("unmoor.", "timing.", "cadence.")
DRIFT_ENABLED = "featureGates.driftEnabled"


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """All settings, validated. Durations are in seconds.

    Each field is annotated with its ConfigMap key, its parser and its description.
    """

    batch_max_duration_s: Annotated[
        float,
        "batchMaxDuration",
        parsers.duration_parser(MIN_BATCH_S),
        "maximum length of a pending pod batch; at least 1s",
    ] = 10.0
    batch_idle_duration_s: Annotated[
        float,
        "batchIdleDuration",
        parsers.duration_parser(MIN_BATCH_S),
        "a batch ends after this long without a new pending pod; at least 1s",
    ] = 1.0
    drift_enabled: Annotated[
        bool | None,
        DRIFT_ENABLED,
        parsers.parse_bool,
        "false: drift is off; unset: it is on, except for v1alpha5 Machines that unmoor did not "
        "launch; true: it is on for those too",
    ] = None
    drain_deadline_s: Annotated[
        float | None,
        "unmoor.drainDeadline",
        parsers.optional_duration_parser(MIN_INTERVAL_S),
        "a drain is forced after this long; off: never",
    ] = None
    load_balancer_wait_s: Annotated[
        float,
        "unmoor.loadBalancerWait",
        parsers.duration_parser(0.0),
        "delay between load balancer exclusion and the next eviction; a surge also keeps both "
        "pods for this long, unless the new one has a readiness gate",
    ] = 0.0
    last_replica_wait_s: Annotated[
        float | None,
        "unmoor.lastReplicaWait",
        parsers.optional_duration_parser(MIN_INTERVAL_S),
        "how long a command keeps the last ready pod of a workload with several replicas, until "
        "another one is ready; unless it is set, longer for pods that start slowly; off: not at "
        "all, and a workload's maxUnavailable does not apply either",
    ] = 300.0
    surge: Annotated[
        str,
        "unmoor.surge",
        parsers.choice_parser((ANNOTATED, parsers.AUTO, parsers.ALL)),
        "which pods are replaced before their eviction; annotated: those with unmoor.dev/surge; "
        "auto: also those that a pool's unmoor.dev/surge-by-default covers; all: also "
        "every single replica that can be",
    ] = parsers.AUTO
    equivalent_schedulers: Annotated[
        tuple[str, ...],
        "unmoor.equivalentSchedulers",
        parsers.parse_names,
        "comma-separated schedulers that accept the same nodes as the default one, or `*` for "
        "all; a pod of any other keeps its node from voluntary disruption",
    ] = ()
    running_jobs: Annotated[
        str,
        "unmoor.runningJobs",
        parsers.choice_parser((AUTO, WAIT, EVICT)),
        "auto: a NodePool's node stays for gangs, and for work that an eviction would lose for "
        "good; wait: any node stays for every pod that runs to completion; evict: none does",
    ] = AUTO
    max_wait_s: Annotated[
        float | None,
        "unmoor.maxWait",
        parsers.or_auto(parsers.limit_parser(0.0)),
        "how long a drifted, expired or unhealthy node without a terminationGracePeriod is kept "
        "for a cause that would not stop Karpenter, such as running work; a node with a local "
        "volume has no limit; auto: 72h; Never: no limit",
    ] = None
    webhook_cordon_wait_s: Annotated[
        float,
        CORDON_WAIT,
        parsers.limit_parser(0.0),
        "how long a pod on a cordoned node waits without progress, under the webhook or `unmoor "
        "drain`, before it may go for lack of room or to get out of its successor's way; Never: no "
        "limit",
    ] = 240.0
    allow_pending: Annotated[
        bool,
        ALLOW_PENDING,
        parsers.parse_bool,
        "let the webhook evict a single replica from a cordoned node although its new pod has no "
        "room, so that it is down until the node returns",
    ] = False
    max_waiting_ratio: Annotated[
        float,
        "unmoor.maxWaitingRatio",
        parsers.parse_ratio,
        "fraction of a pool's nodes, rounded up, that may be tainted while drift or expiration "
        "waits for their pods to finish; 0: none. A repair may taint one more node",
    ] = 0.1
    returning_pods_threshold: Annotated[
        int,
        "unmoor.returningPodsThreshold",
        parsers.int_parser(1),
        "how often pods may return to a draining node before that is reported; beside Karpenter, "
        "the node is then removed anyway",
    ] = 3
    disruption_history_limit: Annotated[
        int,
        "unmoor.disruptionHistoryLimit",
        parsers.int_parser(0),
        "number of finished Disruptions to keep, besides those that are still needed",
    ] = 100
    startup_delay_s: Annotated[
        float,
        "unmoor.startupDelay",
        parsers.duration_parser(0.0),
        "disruption is on hold for this long after controller startup",
    ] = 0.0
    max_not_ready_ratio: Annotated[
        float,
        "unmoor.maxNotReadyRatio",
        parsers.parse_ratio,
        "disruption stops while a larger fraction of nodes is NotReady",
    ] = 0.45
    alert_query: Annotated[
        str,
        "unmoor.alertQuery",
        str.strip,
        "PromQL; only repairs start while it returns a series or cannot be answered; empty: off",
    ] = ""
    alert_heartbeat_query: Annotated[
        str,
        "unmoor.alertHeartbeatQuery",
        str.strip,
        "PromQL that must return a series, or an empty unmoor.alertQuery counts as unanswered",
    ] = ""
    max_consecutive_failures: Annotated[
        int,
        "unmoor.maxConsecutiveFailures",
        parsers.int_parser(0),
        "failed or cancelled replacements in a row that open a pool's circuit breaker; 0: never",
    ] = 5
    max_concurrent_commands: Annotated[
        int | None,
        "unmoor.maxConcurrentCommands",
        parsers.optional_int_parser(1),
        "maximum number of commands that run at once, not counting stalled ones; off: as many as "
        "budgets allow for NodePools, and one for Provisioners",
    ] = None
    max_disrupted_nodes: Annotated[
        int | str | None,
        "unmoor.maxDisruptedNodes",
        parsers.parse_node_limit,
        "maximum number of nodes disrupted at once, or a percentage of the managed nodes, rounded "
        "up; off: unlimited",
    ] = None
    max_disrupted_nodes_per_provisioner: Annotated[
        int | str | None,
        "unmoor.maxDisruptedNodesPerProvisioner",
        parsers.parse_node_limit,
        "maximum number of nodes disrupted at once per NodePool, or a percentage of its nodes, "
        "rounded up; off: unlimited",
    ] = None
    paused: Annotated[
        str,
        "unmoor.paused",
        parsers.parse_text,
        "pauses all disruption methods: by=..., until=..., reason=..., or true",
    ] = ""
    observe: Annotated[
        tuple[str, ...],
        "unmoor.observe",
        parsers.choices_parser(METHODS),
        "methods whose commands are recorded but not executed; comma-separated, or all",
    ] = ()
    eviction_cost_s: Annotated[
        float,
        "unmoor.evictionCost",
        parsers.duration_parser(0.0),
        "what moving a pod is taken to cost, as the time for which that money runs an average pod "
        "of its pool; raise it for fewer evictions, or lower it for a lower bill",
    ] = 20 * MINUTE
    node_cost_usd_per_h: Annotated[
        float,
        "unmoor.nodeCost",
        parsers.parse_decimal,
        "USD per hour that a node of a NodePool is taken to cost besides its instance, as for its "
        "disk and licenses; raise it for fewer, larger nodes, or lower it for cheaper instances",
    ] = 0.03
    consolidation_order: Annotated[
        str | None,
        "unmoor.consolidationOrder",
        parsers.or_auto(parsers.choice_parser(CONSOLIDATION_ORDERS)),
        "order of consolidation candidates: fewest-pods or least-cost; auto: by what removing them "
        "is worth for NodePools, and fewest-pods for Provisioners",
    ] = None
    apply_only: Annotated[
        bool,
        "unmoor.applyOnly",
        parsers.parse_bool,
        "run only the commands that unmoor apply submits",
    ] = False
    spot_to_spot: Annotated[
        bool | None,
        "unmoor.spotToSpot",
        parsers.or_auto(parsers.parse_bool),
        "allow replacing a spot node with a cheaper spot node; auto: beside Karpenter, as its "
        "feature gate SpotToSpotConsolidation says, and otherwise false",
    ] = None
    preference_policy: Annotated[
        str | None,
        "unmoor.preferencePolicy",
        parsers.or_auto(parsers.choice_parser(PREFERENCE_POLICIES)),
        "Respect: plan nodes for preferred affinities and ScheduleAnyway spread; Ignore: do not; "
        "auto: beside Karpenter, as its own preference policy says, and otherwise Respect",
    ] = None
    commitments: Annotated[
        Commitments,
        "unmoor.commitments",
        parse_commitments,
        "this cluster's share of Savings Plans and Reserved Instances, as CSV; empty: none",
    ] = Commitments()
    min_savings_ratio: Annotated[
        float | None,
        "unmoor.minSavingsRatio",
        parsers.or_auto(parsers.parse_ratio),
        "minimum fraction of the price that a replacement must save; auto: 0 for NodePools, and "
        "0.1 for Provisioners",
    ] = None
    repack: Annotated[
        bool | None,
        "unmoor.repack",
        parsers.or_auto(parsers.parse_bool),
        "let consolidation, drift and expiration replace nodes with several cheaper ones, and let "
        "consolidation partly drain a node to make room; auto: for NodePools, but not for "
        "Provisioners",
    ] = None
    repack_min_saving_per_pod: Annotated[
        float | None,
        "unmoor.repackMinSavingPerPod",
        parsers.or_auto(parsers.parse_decimal),
        "USD per hour that a repack must save for each pod that it moves; auto: what follows from "
        "unmoor.evictionCost",
    ] = None
    workload_move_cooldown_s: Annotated[
        float | None,
        "unmoor.workloadMoveCooldown",
        parsers.or_auto(parsers.duration_parser(0.0)),
        "cooldown before a replacement may move the same workload again; auto: 30m for "
        "Provisioners, while on NodePools moving a pod again only costs more",
    ] = None
    balanced_factor: Annotated[
        float | None,
        "unmoor.balanced",
        parsers.parse_factor,
        "a command's share of cost saved must be at least its share of disruption divided by this "
        "factor; or off",
    ] = None
    workload_move_cooldown_on_delete: Annotated[
        bool,
        "unmoor.workloadMoveCooldownOnDelete",
        parsers.parse_bool,
        "apply the workload cooldown to delete commands too",
    ] = False
    instance_type_cooldown_s: Annotated[
        float | None,
        "unmoor.instanceTypeCooldown",
        parsers.or_auto(parsers.duration_parser(0.0)),
        "cooldown before a node may be replaced by the instance type that it replaced; auto: none "
        "for NodePools, and 6h for Provisioners",
    ] = None
    max_drifted_ratio: Annotated[
        float,
        "unmoor.maxDriftedRatio",
        parsers.parse_ratio,
        "drift is on hold while a larger fraction of a NodePool's nodes has drifted; 1: off",
    ] = 1.0
    drift_canary: Annotated[
        bool | None,
        "unmoor.driftCanary",
        parsers.parse_bool,
        "start drift with one node, and halt it if new nodes or their pods are not ready; unset: "
        "on for NodePools, off for Provisioners",
    ] = None
    deadline_deletes_pods: Annotated[
        bool,
        DEADLINE_DELETES_PODS,
        parsers.parse_bool,
        "a rollout's deadline may delete a pod whose PDB refuses its eviction, and that cannot "
        "surge; the chart's deadline.deletePods sets it",
    ] = False
    drift_bake_time_s: Annotated[
        float,
        "unmoor.driftBakeTime",
        parsers.duration_parser(0.0),
        "how long a canary node and its pods must stay ready before drift uses the whole budget",
    ] = 3 * MINUTE
    soft_taints: Annotated[
        bool | None,
        "unmoor.softTaints",
        parsers.or_auto(parsers.parse_bool),
        "auto: soft taints keep new pods off the nodes that are due for replacement; true: they "
        "also rank the nodes by price and by coming waves, which overrides the pods' preferences; "
        "false: no soft taints",
    ] = None
    expiration_lead_time_s: Annotated[
        float | None,
        "unmoor.expirationLeadTime",
        parsers.optional_duration_parser(MIN_INTERVAL_S),
        "beside Karpenter: replace a node this long before expireAfter (at most a quarter of its "
        "lifetime), or earlier if the limits of its pool need more time; off: leave expiration to "
        "Karpenter",
    ] = 2 * HOUR
    expiration_jitter: Annotated[
        float,
        "unmoor.expirationJitter",
        parsers.ratio_parser(MAX_EXPIRATION_JITTER),
        "each node expires early by a fixed, random part of this fraction of its lifetime; at "
        "most 0.5",
    ] = 0.0
    require_karpenter_lease: Annotated[
        bool,
        "unmoor.requireKarpenterLease",
        parsers.parse_bool,
        "beside Karpenter: disrupt nothing unless its Lease is being renewed; set to false where "
        "the cloud provider runs Karpenter",
    ] = True
    simulate_drains: Annotated[
        bool,
        "unmoor.simulateDrains",
        parsers.parse_bool,
        "simulate drains with kube-scheduler's scoring; disable if unmoor.schedulerScoring cannot "
        "describe your scheduler",
    ] = True
    scheduler_scoring: Annotated[
        str | None,
        "unmoor.schedulerScoring",
        parsers.or_auto(parsers.choice_parser(SCORING_STRATEGIES)),
        "kube-scheduler's NodeResourcesFit strategy: LeastAllocated or MostAllocated; auto: "
        "recognized from where moved pods were scheduled",
    ] = None
    instance_gc_startup_runs: Annotated[
        int,
        "unmoor.instanceGCStartupRuns",
        parsers.int_parser(0),
        "number of instance garbage collections that use the short startup interval",
    ] = 20
    out_of_service: Annotated[
        bool,
        "unmoor.outOfService",
        parsers.parse_bool,
        "taint an unreachable node out-of-service once it is confirmed powered off",
    ] = False
    shutdown_pod_history_limit: Annotated[
        int | None,
        "unmoor.shutdownPodHistoryLimit",
        parsers.optional_int_parser(0),
        "number of pods terminated by node shutdown to keep per owner; off: all",
    ] = None
    aws: AWSSettings = AWSSettings()
    timing: Timing = Timing()
    written_defaults: frozenset[str] = frozenset()
    """The ``START_TIMEOUTS`` that the user has set to their default values."""
    errors: tuple[FieldError, ...] = ()
    """The unknown keys and invalid values that were meant for unmoor, and so stop new commands."""
    checks_workload_health: bool = True
    """False only where Karpenter is modelled, which evicts pods whatever becomes of them."""
    surges_on_every_node: bool = False
    """True only in ``unmoor drain``, which treats every node as a newly adopted one."""
    karpenter: KarpenterOptions = KarpenterOptions()
    """What Karpenter's Deployment says. It does not come from the ConfigMap."""

    @property
    def allows_spot_to_spot(self) -> bool:
        return bool(self.karpenter.spot_to_spot if self.spot_to_spot is None else self.spot_to_spot)

    @property
    def ignores_preferences(self) -> bool:
        return (self.preference_policy or self.karpenter.preference_policy) == IGNORE

    def get_timeout_s(self, key: str) -> float:
        """Return the value of one of the ``START_TIMEOUTS``, or 0 if it is off."""
        value = BY_KEY[key].value(self)
        return value if isinstance(value, int | float) else 0.0

    def is_set(self, key: str) -> bool:
        """Return whether the user has set one of the ``START_TIMEOUTS``, or changed another."""
        return key in self.written_defaults or self.get_timeout_s(key) != DEFAULTS.get_timeout_s(
            key
        )


class Setting(msgspec.Struct, frozen=True):
    """One ConfigMap key, with its attribute and parser.

    ``parse`` raises a ValueError that says what to use instead.
    """

    key: str
    group: str
    attribute: str
    parse: Callable[[str], object]
    description: str

    def value(self, settings: Settings) -> object:
        value: object = getattr(_get_group(settings, self.group), self.attribute)
        return value

    def default_text(self) -> str:
        return self.text(DEFAULTS)

    def text(self, settings: Settings) -> str:
        """Return this key's value in ConfigMap syntax."""
        value = self.value(settings)
        if self.attribute.endswith("_s") and value is not None:
            return NEVER if value == inf else duration.format_duration(float(str(value)))
        match value:
            case None:
                return next((word for word in (OFF, AUTO) if self._means_none(word)), "")
            case bool():
                return str(value).lower()
            case tuple():
                return ",".join(value)
            case dict():
                return msgspec.json.encode(value).decode()
            case _:
                return str(value)

    def is_same_value(self, first: str, second: str) -> bool:
        """Check whether two texts mean the same, as ``60s`` and ``1m`` do."""
        try:
            return self.parse(first) == self.parse(second)
        except ValueError:
            return first == second

    def _means_none(self, word: str) -> bool:
        try:
            return self.parse(word) is None
        except ValueError:
            return False


def read(
    data: Mapping[str, str], last_good: Settings | None = None, *, name: str = CONFIG_MAP_NAME
) -> tuple[Settings, tuple[FieldError, ...]]:
    """Parse a ConfigMap's ``data`` into settings and errors, sorted by key.

    A missing key has its default. A key with an invalid value keeps its value from ``last_good``,
    or else the default. Unknown keys are errors only if they have one of unmoor's prefixes or
    resemble a setting. ``name`` is the ConfigMap's name, for messages. Karpenter's options are
    those of ``last_good``.
    """
    fallback = DEFAULTS if last_good is None else last_good
    values: dict[str, dict[str, object]] = {"": {}, "aws": {}, "timing": {}}
    errors = [*_check_unknown_keys(data)]
    for setting in SETTINGS:
        key = setting.key
        raw = data.get(key)
        try:
            value = setting.value(DEFAULTS) if raw is None else setting.parse(raw)
        except ValueError as error:
            value = setting.value(fallback)
            kept = setting.text(fallback) or "it unset"
            if isinstance(error, CommitmentError):
                # The error quotes the cell. Without earlier commitments, any node may be prepaid.
                has_earlier = bool(fallback.commitments.entries)
                value = fallback.commitments if has_earlier else Commitments(problem=str(error))
                kept = "the last valid one" if has_earlier else "on-demand nodes that have pods"
                raw = ""
            remedy = str(error)
            if raw == "false" and re.search(rf"\b{parsers.OFF}\b", remedy):
                remedy += f'; write "{parsers.OFF}" in quotes, or YAML reads it as false'
            errors.append(FieldError("", f"data[{key}]", raw or "", "invalid value", remedy, kept))
        values[setting.group][setting.attribute] = value
    settings = Settings(
        aws=msgspec.structs.replace(DEFAULTS.aws, **values["aws"]),
        timing=msgspec.structs.replace(DEFAULTS.timing, **values["timing"]),
        karpenter=fallback.karpenter,
    )
    settings = msgspec.structs.replace(settings, **values[""])
    settings = msgspec.structs.replace(
        settings, written_defaults=_find_written_defaults(data, settings, fallback)
    )
    settings, conflicts = _enforce_ordering(settings, fallback)
    errors += conflicts
    own = tuple(sorted(error for error in errors if _is_meant_for_unmoor(_get_key(error))))
    settings = msgspec.structs.replace(settings, errors=own)
    ordered = sorted(errors)
    return settings, tuple(msgspec.structs.replace(e, object=f"configmap/{name}") for e in ordered)


def _get_key(error: FieldError) -> str:
    return error.field.removeprefix("data[").removesuffix("]")


def _is_meant_for_unmoor(key: str) -> bool:
    """Karpenter and other programs may share the ConfigMap, and accept other keys and values.

    Of Karpenter's keys, only the drift gate limits disruption. A key without one of unmoor's
    prefixes counts if its prefix resembles one, as in ``Unmoor.paused`` and ``unmor_paused``.
    """
    if key.startswith(OWN_PREFIXES) or key == DRIFT_ENABLED:
        return True
    first_word = re.split(r"[./_-]|(?<=[a-z])(?=[A-Z])", key.strip(" ."))[0]
    return bool(spelling.suggest(first_word, {p.rstrip("."): p for p in OWN_PREFIXES}))


def _find_written_defaults(
    data: Mapping[str, str], settings: Settings, fallback: Settings
) -> frozenset[str]:
    """Return the ``START_TIMEOUTS`` that are set to their defaults, or were before a bad edit."""
    return frozenset(
        key
        for key in START_TIMEOUTS
        if key in data and not settings.is_set(key)
        if key in fallback.written_defaults
        or BY_KEY[key].is_same_value(data[key], BY_KEY[key].default_text())
    )


def list_changed(settings: Settings) -> tuple[str, ...]:
    """Return the keys that are invalid or differ from their defaults."""
    changed = (s.key for s in SETTINGS if s.value(settings) != s.value(DEFAULTS))
    return tuple(dict.fromkeys((*changed, *(truncate_text(_get_key(e)) for e in settings.errors))))


def format_flag_error(error: FieldError, prefix: str = "") -> str:
    """Format an error of ``read`` for the command line, without the note on which value is kept."""
    key = _get_key(error)
    value = "" if key == "unmoor.commitments" else f" is {error.value!r}"
    return f"{prefix}{key}{value}: {error.problem}; {error.remedy}"


def _get_group(settings: Settings, group: str) -> Settings | AWSSettings | Timing:
    match group:
        case "aws":
            return settings.aws
        case "timing":
            return settings.timing
        case _:
            return settings


@lru_cache(maxsize=1024)
def suggest_key(key: str) -> str:
    """Return the setting that a key is or resembles, whatever its prefix and its case, or ""."""
    if key in BY_KEY or key in OLD_KEYS:
        return OLD_KEYS.get(key, key)
    if key.startswith("aws.tags."):  # The rest is the name of a tag, which can be anything.
        return ""
    # A shared prefix would make any two short names look alike.
    by_name = {known.rpartition(".")[2]: known for known in BY_KEY}
    name = re.sub(r"(?i)^(.*[./]|(unmoor|timing|aws)[_-]?)", "", key.strip(" ."))
    return spelling.suggest(name, by_name)


def has_own_keys(data: Iterable[str]) -> bool:
    """Return whether a ConfigMap of any name is evidently meant to hold unmoor's settings."""
    return any(
        suggest_key(key) if key.startswith("unmoor.") else (key in BY_KEY or key in OLD_KEYS)
        for key in data
        if key.startswith(OWN_PREFIXES)
    )


def _check_unknown_keys(data: Mapping[str, str]) -> Iterator[FieldError]:
    for key, raw in data.items():
        has_own_prefix = key.lower().startswith(OWN_PREFIXES)
        if key in OLD_KEYS:
            remedy = f"rename it to {OLD_KEYS[key]}" if OLD_KEYS[key] else "remove it"
            yield FieldError("", f"data[{key}]", raw, "unknown key", remedy)
        elif key not in BY_KEY and (has_own_prefix or suggest_key(key)):
            match = suggest_key(key) or names.closest_match(key, BY_KEY)
            remedy = f"did you mean {match}?" if match else "remove it"
            yield FieldError("", f"data[{key}]", raw, "unknown key", remedy)


def _enforce_ordering(settings: Settings, fallback: Settings) -> tuple[Settings, list[FieldError]]:
    """Reset each ``_ASCENDING`` group of timings that is out of order to its last valid values."""
    errors = []
    for attributes in _ASCENDING:
        values = [getattr(settings.timing, attribute) for attribute in attributes]
        if values == sorted(values):
            continue
        keys = [*map(_timing_key, attributes)]
        shown = " > ".join(duration.format_duration(value) for value in values)
        previous = {attribute: getattr(fallback.timing, attribute) for attribute in attributes}
        timing = msgspec.structs.replace(settings.timing, **previous)
        settings = msgspec.structs.replace(settings, timing=timing)
        remedy = f"keep {' <= '.join(keys)}"
        field, kept = f"data[{keys[0]}]", "the last valid ones"
        errors.append(FieldError("", field, shown, "conflicting values", remedy, kept))
    return settings, errors


_ASCENDING = (
    ("lease_retry_interval_s", "lease_renew_timeout_s", "lease_duration_s"),
    ("eviction_backoff_s", "max_eviction_backoff_s"),
    ("replacement_poll_interval_s", "max_replacement_poll_interval_s"),
    ("replacement_backoff_s", "max_replacement_backoff_s"),
    ("watch_backoff_s", "max_watch_backoff_s"),
)
"""Groups of timings in which each must not exceed the next."""


def _timing_key(attribute: str) -> str:
    first, *others = attribute.removesuffix("_s").split("_")
    words = (word.upper() if word in {"gc", "ttl"} else word.capitalize() for word in others)
    return f"timing.{first}{''.join(words)}"


def _declared_settings() -> Iterator[Setting]:
    for group, struct in (("", Settings), ("aws", AWSSettings)):
        for attr, hint in get_type_hints(struct, include_extras=True).items():
            if hasattr(hint, "__metadata__"):
                key, parse, description = hint.__metadata__
                yield Setting(key, group, attr, parse, description)
    parse = parsers.duration_parser(MIN_INTERVAL_S)
    for attr, hint in get_type_hints(Timing, include_extras=True).items():
        yield Setting(_timing_key(attr), "timing", attr, parse, *hint.__metadata__)


SETTINGS = tuple(_declared_settings())
"""Every key, in the order of the reference page."""

BY_KEY = {setting.key: setting for setting in SETTINGS}
STARTUP_KEYS = frozenset(
    {"timing.leaseDuration", "timing.leaseRenewTimeout", "timing.leaseRetryInterval"}
)
"""Keys that are read only at process start."""

DEFAULTS = Settings()
