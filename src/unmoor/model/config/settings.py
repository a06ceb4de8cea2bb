"""Cluster-wide settings from the ``karpenter-global-settings`` ConfigMap.

Karpenter's keys and defaults, plus the groups ``unmoor.*`` and ``cadence.*``. Changes apply without
a restart, except for ``STARTUP_KEYS``. An invalid value must not stop a running controller: it is
reported, and the key keeps its last valid value. A removed key returns to its default.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Annotated, get_type_hints

import msgspec
from msgspec import Meta

from unmoor.model import duration, names
from unmoor.model.config import parsers
from unmoor.model.config.parsers import OFF
from unmoor.model.config.timing import Timing
from unmoor.model.moment import HOUR, MINUTE
from unmoor.model.validation import FieldError

MIN_ASSUME_ROLE_S = 15 * MINUTE


class AWSSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The ``aws.*`` keys."""

    assume_role_arn: Annotated[str, Meta(description="IAM role to assume")] = ""
    assume_role_duration_s: Annotated[
        float, Meta(description="session duration of the assumed role; at least 15m")
    ] = MIN_ASSUME_ROLE_S
    cluster_ca_bundle: Annotated[
        str, Meta(description="CA bundle for nodes that join the cluster")
    ] = ""
    cluster_name: Annotated[str, Meta(description="cluster name, used to tag instances")] = ""
    cluster_endpoint: Annotated[
        str, Meta(description="API server endpoint for nodes; empty, or an absolute URL")
    ] = ""
    default_instance_profile: Annotated[
        str, Meta(description="instance profile for node templates that set none")
    ] = ""
    enable_pod_eni: Annotated[bool, Meta(description="advertise the pod ENI resource")] = False
    enable_eni_limited_pod_density: Annotated[
        bool, Meta(description="limit pods per node by ENI addresses")
    ] = True
    isolated_vpc: Annotated[bool, Meta(description="do not refresh on-demand prices")] = False
    vm_memory_overhead_percent: Annotated[
        float, Meta(description="fraction of memory lost to VM overhead")
    ] = 0.075
    interruption_queue_name: Annotated[
        str, Meta(description="SQS queue with interruption notices; empty: disabled")
    ] = ""
    tags: Annotated[
        dict[str, str], Meta(description="tags for every instance, as a JSON object")
    ] = msgspec.field(default_factory=dict)
    reserved_enis: Annotated[
        int, Meta(description="network interfaces that are not used for pods")
    ] = 0


CONFIG_MAP_NAME = "karpenter-global-settings"
NAMESPACE = "karpenter"
"""The default namespace of the ConfigMap and the leader election Lease."""

MIN_BATCH_S = 1.0
MIN_INTERVAL_S = 0.001
"""A shorter interval would be a busy loop."""

FEWEST_PODS = "fewest-pods"
LEAST_COST = "least-cost"
CONSOLIDATION_ORDERS = (FEWEST_PODS, LEAST_COST)
"""How consolidation sorts candidates: by pod count (R8), or by disruption cost."""

METHODS = ("expiration", "drift", "emptiness", "consolidation")
"""The disruption methods, in order of precedence."""

_OWN_PREFIXES = ("unmoor.", "cadence.")


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """All settings, validated. Durations are in seconds."""

    batch_max_duration_s: Annotated[
        float, Meta(description="maximum length of a pending pod batch; at least 1s")
    ] = 10.0
    batch_idle_duration_s: Annotated[
        float,
        Meta(description="a batch ends after this long without a new pending pod; at least 1s"),
    ] = 1.0
    drift_enabled: Annotated[
        bool | None,
        Meta(
            description=(
                "false: drift is off; true: includes adopted Machines; unset: only Machines that "
                "unmoor created"
            )
        ),
    ] = None
    drain_deadline_s: Annotated[
        float | None, Meta(description="a drain is forced after this long; off: never")
    ] = None
    load_balancer_wait_s: Annotated[
        float, Meta(description="delay between load balancer exclusion and the first eviction")
    ] = 0.0
    returning_pods_rounds: Annotated[
        int, Meta(description="how often pods may return to a draining node before it is reported")
    ] = 3
    kept_disruptions: Annotated[
        int, Meta(description="number of finished Disruptions to keep as history")
    ] = 100
    paused: Annotated[
        str,
        Meta(description="pauses all disruption methods: by=..., until=..., reason=..., or true"),
    ] = ""
    observe: Annotated[
        tuple[str, ...],
        Meta(
            description=(
                "methods whose commands are recorded but not executed; comma-separated, or all"
            )
        ),
    ] = ()
    quiet_after_start_s: Annotated[
        float, Meta(description="disruption is on hold for this long after controller startup")
    ] = 0.0
    not_ready_share_most: Annotated[
        float, Meta(description="disruption stops while a larger fraction of nodes is NotReady")
    ] = 0.45
    failed_commands_most: Annotated[
        int,
        Meta(
            description=(
                "consecutive failed commands after which disruption waits for an operator; 0: never"
            )
        ),
    ] = 5
    nodes_going_most: Annotated[
        int | None, Meta(description="maximum number of nodes disrupted at once; off: unlimited")
    ] = None
    nodes_going_most_of_one: Annotated[
        int | None,
        Meta(
            description="maximum number of nodes disrupted at once per Provisioner; off: unlimited"
        ),
    ] = None
    consolidation_order: Annotated[
        str, Meta(description="order of consolidation candidates: fewest-pods or least-cost (R8)")
    ] = FEWEST_PODS
    apply_only: Annotated[
        bool, Meta(description="run only the commands that unmoor apply submits")
    ] = False
    spot_to_spot: Annotated[
        bool, Meta(description="allow replacing a spot node with a cheaper spot node (R9)")
    ] = False
    least_saving: Annotated[
        float,
        Meta(description="minimum fraction of the price that a replacement must save; 0: any"),
    ] = 0.1
    moved_workload_respect_s: Annotated[
        float,
        Meta(description="cooldown before a replacement may move the same workload again"),
    ] = 30 * MINUTE
    balanced_factor: Annotated[
        float | None,
        Meta(
            description=(
                "a command's share of cost saved must be at least its share of disruption divided "
                "by this (R9); or off"
            )
        ),
    ] = None
    moved_workload_respect_deletions: Annotated[
        bool, Meta(description="apply the workload cooldown to delete commands too")
    ] = False
    replaced_type_respect_s: Annotated[
        float,
        Meta(
            description=(
                "cooldown before a node may be replaced by the instance type that it replaced; 0s: "
                "none"
            )
        ),
    ] = 6 * HOUR
    drift_share_most: Annotated[
        float,
        Meta(
            description=(
                "drift is on hold while a larger fraction of a Provisioner's nodes has drifted; 1: "
                "off"
            )
        ),
    ] = 1.0
    steering: Annotated[
        bool,
        Meta(description="soft-taint likely next candidates, so that replacement pods avoid them"),
    ] = True
    rehearsal: Annotated[
        bool,
        Meta(
            description=(
                "simulate drains with kube-scheduler's default scoring; disable for a bin-packing "
                "scheduler"
            )
        ),
    ] = True
    instance_gc_start_rounds: Annotated[
        int,
        Meta(
            description="number of instance garbage collections that use the short startup interval"
        ),
    ] = 20
    out_of_service: Annotated[
        bool,
        Meta(
            description="taint an unreachable node out-of-service once it is confirmed powered off"
        ),
    ] = False
    kept_shutdown_pods: Annotated[
        int | None,
        Meta(description="number of pods terminated by node shutdown to keep per owner; off: all"),
    ] = None
    aws: AWSSettings = AWSSettings()
    cadence: Timing = Timing()


class Setting(msgspec.Struct, frozen=True):
    """One ConfigMap key, with its attribute and parser.

    ``parse`` raises a ValueError whose message is the remedy.
    """

    key: str
    group: str
    attribute: str
    parse: Callable[[str], object]

    def value(self, settings: Settings) -> object:
        """Return this key's value in ``settings``."""
        value: object = getattr(_get_group(settings, self.group), self.attribute)
        return value

    def default_text(self) -> str:
        """Return the default in ConfigMap syntax."""
        return self.text(DEFAULTS)

    def text(self, settings: Settings) -> str:
        """Return this key's value in ConfigMap syntax."""
        value = self.value(settings)
        if self.attribute.endswith("_s"):
            return OFF if value is None else duration.format_duration(float(str(value)))
        match value:
            case None:
                return OFF if self._accepts_off() else ""
            case bool():
                return str(value).lower()
            case tuple():
                return ",".join(value)
            case dict():
                return msgspec.json.encode(value).decode()
            case _:
                return str(value)

    def _accepts_off(self) -> bool:
        try:
            return self.parse(OFF) is None
        except ValueError:
            return False

    @property
    def description(self) -> str:
        """The description for the reference page."""
        hints = get_type_hints(type(_get_group(DEFAULTS, self.group)), include_extras=True)
        meta: Meta = hints[self.attribute].__metadata__[0]
        return meta.description or ""


def read(
    data: Mapping[str, str], last_good: Settings | None = None, *, name: str = CONFIG_MAP_NAME
) -> tuple[Settings, tuple[FieldError, ...]]:
    """Parse a ConfigMap's ``data`` into settings and errors, sorted by key.

    A missing key has its default. An invalid value keeps that of ``last_good``, or the default.
    Unknown keys are ignored unless they have one of unmoor's prefixes. ``name`` is the ConfigMap's
    name, for messages.
    """
    fallback = DEFAULTS if last_good is None else last_good
    values: dict[str, dict[str, object]] = {"": {}, "aws": {}, "cadence": {}}
    errors = []
    for setting in SETTINGS:
        raw = data.get(setting.key)
        try:
            value = setting.value(DEFAULTS) if raw is None else setting.parse(raw)
        except ValueError as error:
            value = setting.value(fallback)
            problem = f"invalid value, keeping {setting.text(fallback) or 'it unset'}"
            errors.append(FieldError("", f"data[{setting.key}]", raw or "", problem, str(error)))
        values[setting.group][setting.attribute] = value
    errors += _check_unknown_keys(data)
    settings = Settings(
        aws=msgspec.structs.replace(DEFAULTS.aws, **values["aws"]),
        cadence=msgspec.structs.replace(DEFAULTS.cadence, **values["cadence"]),
    )
    settings = msgspec.structs.replace(settings, **values[""])
    settings, conflicts = _enforce_ordering(settings, fallback)
    all_errors = sorted((*errors, *conflicts))
    return settings, tuple(
        msgspec.structs.replace(e, object=f"configmap/{name}") for e in all_errors
    )


def _get_group(settings: Settings, group: str) -> Settings | AWSSettings | Timing:
    match group:
        case "aws":
            return settings.aws
        case "cadence":
            return settings.cadence
        case _:
            return settings


def _check_unknown_keys(data: Mapping[str, str]) -> list[FieldError]:
    keys = [setting.key for setting in SETTINGS]
    errors = []
    for key, value in data.items():
        if key.startswith(_OWN_PREFIXES) and key not in keys:
            suggestion = names.closest_match(key, keys)
            remedy = f"did you mean {suggestion}?" if suggestion else "remove it"
            errors.append(FieldError("", f"data[{key}]", value, "unknown key", remedy))
    return errors


def _enforce_ordering(settings: Settings, fallback: Settings) -> tuple[Settings, list[FieldError]]:
    """Reset each group of timings that is out of order to its last valid values."""
    errors = []
    for attributes in _ASCENDING:
        values = [getattr(settings.cadence, attribute) for attribute in attributes]
        if values == sorted(values):
            continue
        keys = [_camel_case(attribute.removesuffix("_s")) for attribute in attributes]
        shown = " > ".join(duration.format_duration(value) for value in values)
        previous = {attribute: getattr(fallback.cadence, attribute) for attribute in attributes}
        timing = msgspec.structs.replace(settings.cadence, **previous)
        settings = msgspec.structs.replace(settings, cadence=timing)
        remedy = f"keep {' <= '.join(f'cadence.{key}' for key in keys)}"
        problem = "conflicting values, keeping the last valid ones"
        errors.append(FieldError("", f"data[cadence.{keys[0]}]", shown, problem, remedy))
    return settings, errors


_ASCENDING = (
    ("lease_retry_s", "lease_renew_limit_s", "lease_duration_s"),
    ("eviction_backoff_s", "eviction_backoff_most_s"),
    ("replacement_poll_s", "replacement_poll_most_s"),
    ("replacement_backoff_s", "replacement_backoff_most_s"),
    ("watch_retry_s", "watch_retry_most_s"),
)
"""Groups of timings in which each must not exceed the next."""


def _camel_case(attribute: str) -> str:
    first, *others = attribute.split("_")
    return first + "".join(word.capitalize() for word in others)


SETTINGS: tuple[Setting, ...] = (
    Setting("batchMaxDuration", "", "batch_max_duration_s", parsers.duration_parser(MIN_BATCH_S)),
    Setting("batchIdleDuration", "", "batch_idle_duration_s", parsers.duration_parser(MIN_BATCH_S)),
    Setting("featureGates.driftEnabled", "", "drift_enabled", parsers.parse_bool),
    Setting(
        "unmoor.drainDeadline",
        "",
        "drain_deadline_s",
        parsers.optional_duration_parser(MIN_INTERVAL_S),
    ),
    Setting("unmoor.loadBalancerWait", "", "load_balancer_wait_s", parsers.duration_parser(0.0)),
    Setting("unmoor.returningPodsRounds", "", "returning_pods_rounds", parsers.int_parser(1)),
    Setting("unmoor.keptDisruptions", "", "kept_disruptions", parsers.int_parser(0)),
    Setting("unmoor.quietAfterStart", "", "quiet_after_start_s", parsers.duration_parser(0.0)),
    Setting("unmoor.notReadyShareMost", "", "not_ready_share_most", parsers.parse_ratio),
    Setting("unmoor.failedCommandsMost", "", "failed_commands_most", parsers.int_parser(0)),
    Setting("unmoor.nodesGoingMost", "", "nodes_going_most", parsers.optional_int_parser(0)),
    Setting(
        "unmoor.nodesGoingMostPerProvisioner",
        "",
        "nodes_going_most_of_one",
        parsers.optional_int_parser(0),
    ),
    Setting("unmoor.paused", "", "paused", parsers.parse_text),
    Setting("unmoor.observe", "", "observe", parsers.choices_parser(METHODS)),
    Setting(
        "unmoor.consolidationOrder",
        "",
        "consolidation_order",
        parsers.choice_parser(CONSOLIDATION_ORDERS),
    ),
    Setting("unmoor.applyOnly", "", "apply_only", parsers.parse_bool),
    Setting("unmoor.spotToSpot", "", "spot_to_spot", parsers.parse_bool),
    Setting("unmoor.leastSaving", "", "least_saving", parsers.parse_ratio),
    Setting(
        "unmoor.movedWorkloadRespect", "", "moved_workload_respect_s", parsers.duration_parser(0.0)
    ),
    Setting("unmoor.balanced", "", "balanced_factor", parsers.parse_factor),
    Setting(
        "unmoor.movedWorkloadRespectDeletions",
        "",
        "moved_workload_respect_deletions",
        parsers.parse_bool,
    ),
    Setting(
        "unmoor.replacedTypeRespect", "", "replaced_type_respect_s", parsers.duration_parser(0.0)
    ),
    Setting("unmoor.driftShareMost", "", "drift_share_most", parsers.parse_ratio),
    Setting("unmoor.steering", "", "steering", parsers.parse_bool),
    Setting("unmoor.rehearsal", "", "rehearsal", parsers.parse_bool),
    Setting("unmoor.instanceGcStartRounds", "", "instance_gc_start_rounds", parsers.int_parser(0)),
    Setting("unmoor.outOfService", "", "out_of_service", parsers.parse_bool),
    Setting("unmoor.keptShutdownPods", "", "kept_shutdown_pods", parsers.optional_int_parser(0)),
    Setting("aws.assumeRoleARN", "aws", "assume_role_arn", parsers.parse_text),
    Setting(
        "aws.assumeRoleDuration",
        "aws",
        "assume_role_duration_s",
        parsers.duration_parser(MIN_ASSUME_ROLE_S),
    ),
    Setting("aws.clusterCABundle", "aws", "cluster_ca_bundle", parsers.parse_text),
    Setting("aws.clusterName", "aws", "cluster_name", parsers.parse_text),
    Setting("aws.clusterEndpoint", "aws", "cluster_endpoint", parsers.parse_url),
    Setting("aws.defaultInstanceProfile", "aws", "default_instance_profile", parsers.parse_text),
    Setting("aws.enablePodENI", "aws", "enable_pod_eni", parsers.parse_bool),
    Setting(
        "aws.enableENILimitedPodDensity",
        "aws",
        "enable_eni_limited_pod_density",
        parsers.parse_bool,
    ),
    Setting("aws.isolatedVPC", "aws", "isolated_vpc", parsers.parse_bool),
    Setting(
        "aws.vmMemoryOverheadPercent", "aws", "vm_memory_overhead_percent", parsers.parse_decimal
    ),
    Setting("aws.interruptionQueueName", "aws", "interruption_queue_name", parsers.parse_text),
    Setting("aws.tags", "aws", "tags", parsers.parse_tags),
    Setting("aws.reservedENIs", "aws", "reserved_enis", parsers.int_parser(0)),
    *(
        Setting(
            f"cadence.{_camel_case(attribute.removesuffix('_s'))}",
            "cadence",
            attribute,
            parsers.duration_parser(MIN_INTERVAL_S),
        )
        for attribute in Timing.__struct_fields__
    ),
)
"""Every key, in the order of the reference page."""

UNUSED_KEYS = frozenset(
    {
        "cadence.unsyncedWait",
        "cadence.multiConsolidationLimit",
        "cadence.singleConsolidationLimit",
        "cadence.consolidationMemory",
        "cadence.notFoundGrace",
        "cadence.launchMemory",
        "cadence.nodeMetrics",
    }
)
"""Keys that are validated but have no effect yet."""
STARTUP_KEYS = frozenset({"cadence.leaseDuration", "cadence.leaseRenewLimit", "cadence.leaseRetry"})
"""Keys that are read only at process start."""

DEFAULTS = Settings()
