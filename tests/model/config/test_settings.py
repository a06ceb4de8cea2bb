"""Settings: defaults, validation and fallback to the last valid value (T374, T425)."""

from collections.abc import Mapping

import pytest
from msgspec.structs import replace

from unmoor.model.config import settings
from unmoor.model.config.settings import DEFAULTS, AWSSettings, Settings
from unmoor.model.config.timing import Timing


def read(data: Mapping[str, str]) -> Settings:
    parsed, errors = settings.read(data)
    assert errors == ()
    return parsed


def test_an_empty_config_map_means_the_defaults() -> None:
    """Covers T374."""
    assert read({}) == DEFAULTS
    assert (DEFAULTS.batch_max_duration_s, DEFAULTS.batch_idle_duration_s) == (10, 1)
    assert DEFAULTS.drain_deadline_s is None
    assert DEFAULTS.load_balancer_wait_s == 0
    assert DEFAULTS.aws.cluster_name == ""
    assert DEFAULTS.aws.assume_role_duration_s == 900
    assert DEFAULTS.aws.vm_memory_overhead_percent == 0.075
    assert DEFAULTS.aws.enable_eni_limited_pod_density
    assert not DEFAULTS.aws.enable_pod_eni


CUSTOM = {
    "batchMaxDuration": "30s",
    "batchIdleDuration": "5s",
    "featureGates.driftEnabled": "true",
    "unmoor.drainDeadline": "10m",
    "unmoor.loadBalancerWait": "15s",
    "unmoor.returningPodsThreshold": "5",
    "unmoor.disruptionHistoryLimit": "0",
    "unmoor.maxDisruptedNodes": "20",
    "unmoor.balanced": "2",
    "unmoor.nodeCost": "0.1",
    "unmoor.maxDisruptedNodesPerProvisioner": "0",
    "unmoor.instanceGCStartupRuns": "2",
    "aws.assumeRoleARN": "arn:x",
    "aws.assumeRoleDuration": "1h",
    "aws.clusterCABundle": "bundle",
    "aws.clusterName": "prod",
    "aws.clusterEndpoint": "https://cluster.example.com:443",
    "aws.defaultInstanceProfile": "profile",
    "aws.enablePodENI": "true",
    "aws.enableENILimitedPodDensity": "false",
    "aws.isolatedVPC": "true",
    "aws.vmMemoryOverheadPercent": "0.1",
    "aws.interruptionQueueName": "queue",
    "aws.tags": '{"team": "shop", "kubernetes.io/clusters": "x"}',
    "aws.reservedENIs": "1",
    "timing.disruptionInterval": "100ms",
    "timing.drainPollInterval": "50ms",
}


def test_custom_values_are_read() -> None:
    """Covers T374, T425."""
    parsed = read(CUSTOM)

    assert parsed.batch_max_duration_s == 30
    assert parsed.drain_deadline_s == 600
    assert parsed.load_balancer_wait_s == 15
    assert (parsed.returning_pods_threshold, parsed.disruption_history_limit) == (5, 0)
    assert parsed.aws.tags == {"team": "shop", "kubernetes.io/clusters": "x"}
    assert parsed.aws.reserved_enis == 1
    assert parsed.aws.vm_memory_overhead_percent == 0.1
    assert parsed.aws.isolated_vpc
    assert parsed.timing.disruption_interval_s == 0.1
    assert parsed.timing.drain_poll_interval_s == 0.05
    assert parsed.timing.machine_gc_interval_s == DEFAULTS.timing.machine_gc_interval_s
    for setting in settings.SETTINGS:
        if setting.key in CUSTOM:
            assert setting.value(parsed) != setting.value(DEFAULTS), setting.key


BAD = [
    ("unmoor.balanced", "0"),
    ("unmoor.balanced", "no"),
    ("unmoor.minSavingsRatio", "10"),
    ("unmoor.nodeCost", "-0.03"),
    ("unmoor.nodeCost", "3%"),
    ("unmoor.maxNotReadyRatio", "30%"),
    ("unmoor.maxNotReadyRatio", "45"),
    ("unmoor.maxDriftedRatio", "1.01"),
    ("unmoor.observe", "all, drift"),
    ("unmoor.observe", "consolidations"),
    ("unmoor.maxDisruptedNodes", "-1"),
    ("unmoor.maxDisruptedNodesPerProvisioner", "many"),
    ("batchMaxDuration", "-10s"),
    ("batchMaxDuration", "999ms"),
    ("batchMaxDuration", ""),
    ("batchIdleDuration", "-1s"),
    ("batchIdleDuration", "100ms"),
    ("batchIdleDuration", ""),
    ("featureGates.driftEnabled", "foobar"),
    ("featureGates.driftEnabled", ""),
    ("aws.assumeRoleDuration", "14m59s"),
    ("aws.clusterEndpoint", "cluster.example.com"),
    ("aws.clusterEndpoint", "https://"),
    ("aws.clusterEndpoint", "/path"),
    ("aws.vmMemoryOverheadPercent", "-0.01"),
    ("aws.vmMemoryOverheadPercent", "nan"),
    ("aws.reservedENIs", "-1"),
    ("aws.reservedENIs", "1.5"),
    ("aws.reservedENIs", "1_0"),
    ("aws.enablePodENI", "yes"),
    ("aws.tags", "team=shop"),
    ("aws.tags", '{"team": 1}'),
    ("aws.tags", '{"kubernetes.io/cluster/prod": "owned"}'),
    ("aws.tags", '{"karpenter.sh/provisioner-name": "x"}'),
    ("aws.tags", '{"karpenter.sh/managed-by": "x"}'),
    ("unmoor.drainDeadline", "0s"),
    ("unmoor.drainDeadline", "Never"),
    ("unmoor.loadBalancerWait", "-1s"),
    ("unmoor.returningPodsThreshold", "0"),
    ("timing.drainPollInterval", "0s"),
    ("timing.drainPollInterval", "1"),
]


# T425
@pytest.mark.parametrize(("key", "value"), BAD)
def test_invalid_value_keeps_the_last_valid_one_and_is_reported(key: str, value: str) -> None:
    """Covers T374, T425."""
    last_good = read(CUSTOM)

    parsed, (error,) = settings.read({**CUSTOM, key: value}, last_good)

    assert replace(parsed, errors=()) == last_good
    assert error.field == f"data[{key}]"
    assert error.value == value
    assert error.object == "configmap/karpenter-global-settings"
    assert error.remedy


def test_observe_all_selects_every_method() -> None:
    assert read({"unmoor.observe": "all"}).observe == settings.METHODS


def test_invalid_value_falls_back_to_default_at_start() -> None:
    parsed, (error,) = settings.read({"batchMaxDuration": "soon", "aws.clusterName": "prod"})

    assert parsed.batch_max_duration_s == DEFAULTS.batch_max_duration_s
    assert parsed.aws.cluster_name == "prod"
    assert str(error) == (
        "configmap/karpenter-global-settings: data[batchMaxDuration] is 'soon': invalid value, "
        "keeping 10s; use a duration, e.g. 1h30m or 300ms"
    )


def test_a_key_that_is_removed_returns_to_its_default() -> None:
    """Covers T375."""
    parsed, errors = settings.read({}, read(CUSTOM))

    assert (parsed, errors) == (DEFAULTS, ())


def test_unknown_keys_are_reported_only_under_own_prefixes() -> None:
    """Covers T425."""
    data = {
        "aws.nodeNameConvention": "ip-name",
        "_example": "x",
        "timing.drainPolInterval": "1s",
        "unmoor.draindeadline": "1m",
        "unmoor.colour": "red",
    }

    parsed, errors = settings.read(data)

    assert replace(parsed, errors=()) == DEFAULTS
    assert [(error.field, error.remedy) for error in errors] == [
        ("data[timing.drainPolInterval]", "did you mean timing.drainPollInterval?"),
        ("data[unmoor.colour]", "remove it"),
        ("data[unmoor.draindeadline]", "did you mean unmoor.drainDeadline?"),
    ]


@pytest.mark.parametrize(
    ("data", "holds"),
    [
        ({"unmoor.pause": "true"}, True),
        ({"unmoor.colour": "red"}, True),
        ({"Unmoor.paused": "true"}, True),
        ({"unmor.paused": "true"}, True),
        ({"unmoor_paused": "true"}, True),
        ({"unmoorPaused": "true"}, True),
        ({"timing.drainPolInterval": "1s"}, True),
        ({"cadence.replacementLimt": "1m"}, True),
        ({"unmoor.maxDisruptedNodes": "101%"}, True),
        ({"unmoor.maxDisruptedNodes": "2.5%"}, True),
        ({"featureGates.driftEnabled": "flase"}, True),
        ({"timing.evictionBackoff": "1h", "timing.maxEvictionBackoff": "1s"}, True),
        ({"aws.nodeNameConvention": "ip-name", "aws.tags.team": "shop"}, False),
        ({"batchIdleDuration": "500ms", "aws.clusterNam": "prod"}, False),
        ({"paused": "true", "descheduler.paused": "true"}, False),
    ],
)
def test_only_errors_in_unmoors_own_settings_stop_commands(data, holds):
    assert bool(settings.read(data)[0].errors) is holds


def test_a_correction_clears_the_errors():
    invalid, _ = settings.read({"unmoor.pause": "true"})

    assert settings.read({}, invalid)[0] == DEFAULTS


@pytest.mark.parametrize(
    ("text", "value"), [("10%", "10%"), (" 100% ", "100%"), ("0%", 0), ("3", 3)]
)
def test_a_limit_of_nodes_may_be_a_percentage(text, value):
    assert read({"unmoor.maxDisruptedNodes": text}).max_disrupted_nodes == value


def test_conflicting_values_are_reset_together() -> None:
    last_good = read({"timing.leaseDuration": "30s"})

    parsed, (error,) = settings.read(
        {"timing.leaseDuration": "1s", "timing.leaseRetryInterval": "500ms"}, last_good
    )

    assert parsed.timing.lease_duration_s == 30
    assert parsed.timing.lease_retry_interval_s == 2
    assert "conflicting values" in error.problem
    assert (
        "timing.leaseRetryInterval <= timing.leaseRenewTimeout <= timing.leaseDuration"
        in error.remedy
    )


def test_a_limit_can_be_switched_off_by_name() -> None:
    assert read({"unmoor.drainDeadline": "off"}).drain_deadline_s is None


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        ({}, None),
        ({"featureGates.driftEnabled": "true"}, True),
        ({"featureGates.driftEnabled": "false"}, False),
    ],
)
def test_drift_enabled_is_tri_state(data: dict[str, str], *, expected: bool | None) -> None:
    """Covers R15."""
    assert read(data).drift_enabled is expected


def test_every_setting_has_a_unique_key_a_description_and_a_parsable_default() -> None:
    keys = [setting.key for setting in settings.SETTINGS]
    assert len(keys) == len(set(keys))
    for setting in settings.SETTINGS:
        assert setting.description
        text = setting.default_text()
        # For these keys, unset is a state of its own.
        if setting.key not in {"featureGates.driftEnabled", "unmoor.driftCanary"}:
            assert setting.value(read({setting.key: text})) == setting.value(DEFAULTS)
    fields = {*Settings.__struct_fields__, *AWSSettings.__struct_fields__}
    attributes = {setting.attribute for setting in settings.SETTINGS}
    without_key = {
        "aws",
        "timing",
        "written_defaults",
        "errors",
        "checks_workload_health",
        "karpenter",
        "surges_on_every_node",
    }
    assert fields | set(Timing.__struct_fields__) == attributes | without_key


UPSTREAM_TIMINGS = {
    "disruption_interval_s": 10,
    "disruption_requeue_delay_s": 0.001,
    "consolidation_validation_delay_s": 15,
    "replacement_poll_interval_s": 2,
    "max_replacement_poll_interval_s": 10,
    "replacement_timeout_s": 570,
    "min_nomination_ttl_s": 10,
    "pending_pod_retry_interval_s": 10,
    "resync_interval_s": 60,
    "nominated_node_check_interval_s": 30,
    "machine_gc_interval_s": 120,
    "machine_gc_grace_period_s": 10,
    "instance_gc_startup_interval_s": 10,
    "instance_gc_interval_s": 120,
    "instance_gc_grace_period_s": 30,
    "registration_timeout_s": 900,
    "drain_poll_interval_s": 1,
    "stuck_terminating_timeout_s": 60,
    "unready_pod_timeout_s": 60,
    "eviction_backoff_s": 0.1,
    "max_eviction_backoff_s": 10,
    "consistency_check_interval_s": 600,
    "discovery_ttl_s": 60,
    "instance_types_ttl_s": 300,
    "unavailable_offering_ttl_s": 180,
    "pricing_refresh_interval_s": 43200,
    "interruption_poll_timeout_s": 20,
    "interruption_visibility_timeout_s": 20,
    "provisioner_metrics_interval_s": 300,
    "record_interval_s": 300,
    "event_dedupe_ttl_s": 120,
    "unconsolidatable_dedupe_ttl_s": 900,
    "failed_scheduling_dedupe_ttl_s": 300,
    "log_dedupe_ttl_s": 86400,
}
UNMOOR_TIMINGS = {
    "karpenter_launch_timeout_s": 45,
    "karpenter_nomination_ttl_s": 20,
    "node_pool_hash_delay_s": 5,
    "scheduled_events_poll_interval_s": 60,
    "drift_check_interval_s": 120,
    "node_template_refresh_interval_s": 60,
    "power_poll_interval_s": 10,
    "power_state_ttl_s": 15,
    "reboot_timeout_s": 900,
    "max_unavailable_offering_ttl_s": 900,
    "provisioner_status_interval_s": 1,
    "workload_recovery_timeout_s": 600,
    "surge_timeout_s": 600,
    "replacement_backoff_s": 60,
    "max_replacement_backoff_s": 1800,
    "rejected_write_timeout_s": 60,
    "drain_stall_timeout_s": 600,
    "soft_taint_ttl_s": 60,
    "not_found_ttl_s": 60,
    "pod_list_ttl_s": 10,
    "min_drain_deadline_s": 300,
    "watch_backoff_s": 0.2,
    "max_watch_backoff_s": 10,
    "watch_idle_timeout_s": 180,
    "lease_gc_grace_period_s": 60,
    "missing_node_timeout_s": 3600,
    "not_ready_node_timeout_s": 300,
    "startup_taint_timeout_s": 120,
    "max_machine_create_backoff_s": 300,
    "failed_offering_ttl_s": 900,
    "max_failed_offering_ttl_s": 14_400,
    "launch_backoff_s": 1,
    "max_launch_backoff_s": 60,
    "link_retry_interval_s": 10,
    "instance_visibility_timeout_s": 300,
    "heartbeat_timeout_s": 120,
    "instance_check_interval_s": 5,
    "terminate_retry_interval_s": 5,
    "cordon_propagation_delay_s": 5,
    "unschedulable_timeout_s": 15,
    "returning_pod_retry_interval_s": 30,
    "accepted_eviction_timeout_s": 10,
    "forced_drain_timeout_s": 10,
    "volume_detach_timeout_s": 360,
    "uncordon_cooldown_s": 900,
    "lease_duration_s": 15,
    "lease_renew_timeout_s": 10,
    "lease_retry_interval_s": 2,
}


def test_timing_defaults() -> None:
    timing = DEFAULTS.timing
    actual = {name: getattr(timing, name) for name in Timing.__struct_fields__}

    assert actual == UPSTREAM_TIMINGS | UNMOOR_TIMINGS


def test_name_of_a_tag_is_not_a_misspelled_setting():
    assert settings.read({"aws.tags.cluster-name": "prod", "aws.tags.paused": "no"})[1] == ()


@pytest.mark.parametrize("text", ["1M", " 6 M ", "1.5M", "1M15d"])
def test_duration_that_may_mean_months_is_refused(text):
    _, (error,) = settings.read({"unmoor.expirationLeadTime": text})

    assert "use m for minutes, or 30d for a month" in error.remedy


@pytest.mark.parametrize("text", ["1H30M", "90M0S", "90 MIN"])
def test_capital_m_is_minutes_where_that_is_clear(text):
    key = "unmoor.expirationLeadTime"

    assert settings.read({key: text}) == settings.read({key: "90m"})
