"""Metrics use Karpenter's names, and record the samples of effects that succeed."""

import ast
import math
from collections.abc import Iterator
from pathlib import Path

import pytest

import unmoor.lifecycle
from tests.support import builders
from tests.support.app.metrics import WALL, FakeClock, parse_metrics
from unmoor.app.observability.metric_definitions import (
    CONTROLLER_RUNTIME_METRICS,
    KARPENTER_METRICS,
    UNMOOR_METRICS,
)
from unmoor.app.observability.metrics import (
    BUCKETS_S,
    MAX_SERIES,
    MAX_WINDOW_SIZE,
    WINDOW_S,
    Metrics,
    compute_quantile,
)
from unmoor.model import names
from unmoor.model.core.meta import Ref
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.runtime.reconcile.executor import ThreadExecutor
from unmoor.runtime.reconcile.loop import InlineExecutor
from unmoor.runtime.trace import EffectOutcome, StepRecord
from unmoor.steps.effects import Delete, Evict, MetricSample
from unmoor.steps.step import Step

NODE = Ref("Node", "a")


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


@pytest.fixture
def metrics(clock: FakeClock) -> Metrics:
    return Metrics(clock)


def samples(metrics: Metrics) -> dict[str, float]:
    """Every sample as ``name{label="value"}``, labels sorted."""
    return parse_metrics(metrics.render().decode())


def record(*outcomes: EffectOutcome, **overrides: object) -> StepRecord:
    fields: dict[str, object] = {
        "reconciler": "termination",
        "step": Step(),
        "crash": "",
        **overrides,
    }
    step, name = fields["step"], fields["reconciler"]
    assert isinstance(step, Step)
    return StepRecord(
        str(name), "a", Moment(WALL, 100.0), 1, step, outcomes, crash=str(fields["crash"])
    )


def eviction_outcome(*emitted: MetricSample, problem: Problem | None = None) -> EffectOutcome:
    return EffectOutcome(
        Evict(ref=Ref("Pod", "p", namespace="n", uid="u"), metrics=emitted), problem
    )


def find_metric_samples(source: str) -> Iterator[tuple[str, list[str] | None]]:
    """Yield the name and label names of each ``MetricSample(...)``; None for dynamic labels."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(func=ast.Name(id="MetricSample"), args=[ast.Constant(value=str(name))]):
                yield name, []
            case ast.Call(
                func=ast.Name(id="MetricSample"),
                args=[ast.Constant(value=str(name)), ast.Dict(keys=keys), *_],
            ):
                yield name, [str(key.value) for key in keys if isinstance(key, ast.Constant)]
            case ast.Call(
                func=ast.Name(id="MetricSample"), args=[ast.Constant(value=str(name)), *_]
            ):
                yield name, None
            case _:
                pass


def test_every_lifecycle_sample_has_a_definition() -> None:
    definitions = {
        definition.name: definition for definition in (*KARPENTER_METRICS, *UNMOOR_METRICS)
    }
    directory = Path(unmoor.lifecycle.__file__).parent
    emitted = [
        sample
        for path in directory.rglob("*.py")
        for sample in find_metric_samples(path.read_text())
    ]

    assert len(emitted) >= 10
    for name, labels in emitted:
        assert name in definitions
        if labels is not None:
            assert set(labels) == set(definitions[name].labels), name


def test_metric_names_match_karpenter() -> None:
    names = {definition.name for definition in KARPENTER_METRICS}

    assert names == {
        "machines_created",
        "machines_terminated",
        "provisioner_scheduling_duration_seconds",
        "provisioner_scheduling_queue_depth",
        "machines_launched",
        "machines_registered",
        "machines_initialized",
        "machines_disrupted",
        "machines_drifted",
        "nodes_created",
        "nodes_terminated",
        "nodes_termination_time_seconds",
        "nodes_leases_deleted",
        "nodes_allocatable",
        "nodes_total_pod_requests",
        "nodes_total_pod_limits",
        "nodes_total_daemon_requests",
        "nodes_total_daemon_limits",
        "nodes_system_overhead",
        "pods_state",
        "pods_startup_time_seconds",
        "consistency_errors",
        "deprovisioning_evaluation_duration_seconds",
        "deprovisioning_actions_performed",
        "deprovisioning_replacement_machine_initialized_seconds",
        "deprovisioning_replacement_machine_launch_failure_counter",
        "deprovisioning_eligible_machines",
        "deprovisioning_consolidation_timeouts",
        "deprovisioning_observed_commands",
        "deprovisioning_observed_machines",
        "deprovisioning_observed_saving_usd_per_hour",
        "interruption_received_messages",
        "interruption_deleted_messages",
        "interruption_message_latency_time_seconds",
        "interruption_actions_performed",
        "provisioner_limit",
        "provisioner_usage",
        "provisioner_usage_pct",
        "cloudprovider_duration_seconds",
        "cloudprovider_errors_total",
    }
    assert [definition.name for definition in CONTROLLER_RUNTIME_METRICS] == [
        "reconcile_total",
        "reconcile_errors_total",
        "reconcile_time_seconds",
        "max_concurrent_reconciles",
        "active_workers",
    ]
    assert (len(BUCKETS_S), BUCKETS_S[0], BUCKETS_S[-1]) == (45, 0.005, 600.0)


def test_sample_is_recorded_only_if_effect_succeeds(metrics: Metrics) -> None:
    sample = MetricSample(
        "machines_terminated", {"reason": "emptiness/delete", "provisioner": "default"}
    )

    metrics(record(eviction_outcome(sample)))
    metrics(record(eviction_outcome(sample)))
    metrics(record(eviction_outcome(sample, problem=Problem(ProblemKind.CONFLICT))))

    key = 'karpenter_machines_terminated{provisioner="default",reason="emptiness/delete"}'
    assert samples(metrics)[key] == 2


def test_counter_is_exported_without_total_suffix(metrics: Metrics) -> None:
    metrics.record_sample(MetricSample("nodes_terminated", {"provisioner": "default"}))
    metrics.observe("cloudprovider_errors_total", {"method": "Get"})

    text = metrics.render().decode()

    assert "# TYPE karpenter_nodes_terminated counter\n" in text
    assert 'karpenter_nodes_terminated{provisioner="default"} 1.0\n' in text
    assert "# TYPE karpenter_cloudprovider_errors_total counter\n" in text
    assert "nodes_terminated_total" not in text
    assert "_created{" not in text


def test_help_uses_the_names_of_v1_kinds() -> None:
    text = " ".join(definition.help for definition in (*KARPENTER_METRICS, *UNMOOR_METRICS))

    assert "Machine" not in text
    assert "Provisioner" not in text


def test_unlabeled_counter_starts_at_zero(metrics: Metrics) -> None:
    assert samples(metrics)["karpenter_nodes_leases_deleted"] == 0


def test_step_is_counted_by_result(metrics: Metrics, clock: FakeClock) -> None:
    clock.mono = 100.3
    metrics(record())
    metrics(record(step=Step(wake_at=200.0)))
    metrics(record(crash="Traceback\nZeroDivisionError: a bug"))
    metrics(record(eviction_outcome(problem=Problem(ProblemKind.UNKNOWN))))

    scraped = samples(metrics)
    total = "controller_runtime_reconcile_total"
    assert scraped[f'{total}{{controller="termination",result="success"}}'] == 1
    assert scraped[f'{total}{{controller="termination",result="requeue_after"}}'] == 1
    assert scraped[f'{total}{{controller="termination",result="error"}}'] == 2
    assert scraped['controller_runtime_reconcile_errors_total{controller="termination"}'] == 2
    bucket = "controller_runtime_reconcile_time_seconds_bucket"
    assert scraped[f'{bucket}{{controller="termination",le="0.25"}}'] == 0
    assert scraped[f'{bucket}{{controller="termination",le="0.35"}}'] == 4


def test_eviction_that_a_pdb_refuses_is_not_an_error(metrics: Metrics) -> None:
    too_many = Problem(ProblemKind.TOO_MANY_REQUESTS)
    retry = Step(wake_at=200.0)
    metrics(record(eviction_outcome(problem=too_many), step=retry, reconciler="drain"))
    metrics(record(EffectOutcome(Delete(ref=Ref("Node", "a", uid="u")), too_many), step=retry))

    scraped = samples(metrics)
    errors = "controller_runtime_reconcile_errors_total"
    assert scraped['controller_runtime_reconcile_total{controller="drain",result="requeue_after"}']
    assert f'{errors}{{controller="drain"}}' not in scraped
    assert scraped[f'{errors}{{controller="termination"}}'] == 1


def test_summary_quantiles_expire_but_count_and_sum_persist(
    metrics: Metrics, clock: FakeClock
) -> None:
    for value in range(1, 101):
        metrics.observe("nodes_termination_time_seconds", {"provisioner": "p"}, float(value))
    name = "karpenter_nodes_termination_time_seconds"
    current = samples(metrics)
    clock.mono += WINDOW_S + 1
    later = parse_metrics(_scrape(metrics))

    assert current[f'{name}{{provisioner="p",quantile="0"}}'] == 1
    assert current[f'{name}{{provisioner="p",quantile="0.5"}}'] == 50
    assert current[f'{name}{{provisioner="p",quantile="0.99"}}'] == 99
    assert current[f'{name}{{provisioner="p",quantile="1"}}'] == 100
    assert math.isnan(later[f'{name}{{provisioner="p",quantile="0.5"}}'])
    assert later[f'{name}_count{{provisioner="p"}}'] == 100
    assert later[f'{name}_sum{{provisioner="p"}}'] == 5050


def _scrape(metrics: Metrics) -> str:
    scrape = metrics.scrape(InlineExecutor())
    with pytest.raises(StopIteration) as stopped:
        scrape.send(None)
    text: bytes = stopped.value.value
    return text.decode()


def test_summary_window_is_bounded(metrics: Metrics) -> None:
    for value in range(MAX_WINDOW_SIZE + 10):
        metrics.observe("nodes_termination_time_seconds", {"provisioner": "p"}, float(value))

    scraped = samples(metrics)
    name = "karpenter_nodes_termination_time_seconds"
    assert scraped[f'{name}{{provisioner="p",quantile="0"}}'] == 10
    assert scraped[f'{name}_count{{provisioner="p"}}'] == MAX_WINDOW_SIZE + 10


@pytest.mark.parametrize(
    ("values", "quantile", "expected"),
    [([5.0], 0.0, 5.0), ([5.0], 1.0, 5.0), ([1.0, 2.0], 0.5, 1.0), ([1.0, 2.0, 3.0], 0.9, 3.0)],
)
def test_quantiles(values: list[float], quantile: float, expected: float) -> None:
    assert compute_quantile(values, quantile) == expected


def test_label_combinations_are_bounded(metrics: Metrics) -> None:
    for number in range(MAX_SERIES + 5):
        metrics.record_sample(MetricSample("nodes_terminated", {"provisioner": f"p{number}"}))

    assert samples(metrics)['karpenter_nodes_terminated{provisioner=""}'] == 5


def test_eligible_node_claims_reflect_last_pass(metrics: Metrics) -> None:
    name = "deprovisioning_eligible_machines"
    key = f'karpenter_{name}{{deprovisioner="emptiness"}}'

    def after(*emitted: MetricSample) -> float:
        metrics(record(reconciler="deprovisioning", step=Step(metrics=emitted)))
        return samples(metrics)[key]

    assert after(MetricSample(name, {"deprovisioner": "emptiness"}, 2)) == 2
    assert after() == 2, "no evaluation runs during a command"
    assert after(MetricSample(name, {"deprovisioner": "emptiness"}, 0)) == 0


def test_scheduling_duration_is_recorded_only_for_provisioning_passes(metrics: Metrics) -> None:
    depth = MetricSample("provisioner_scheduling_queue_depth", value=7.0)
    metrics(record(reconciler="provisioning", step=Step()))
    metrics(record(reconciler="provisioning", step=Step(metrics=(depth,))))
    scraped = samples(metrics)

    assert scraped["karpenter_provisioner_scheduling_queue_depth"] == 7
    assert scraped["karpenter_provisioner_scheduling_duration_seconds_count"] == 1


def test_object_gauges_are_replaced_and_deleted(metrics: Metrics) -> None:
    """Covers T377."""

    def set_usage(resource: str, value: float | None, node_pool: str = "red") -> dict[str, float]:
        labels = {"provisioner": node_pool, "resource_type": resource}
        metrics.record_sample(MetricSample("provisioner_usage", labels, value))
        scraped = samples(metrics).items()
        return {name.partition("{")[2]: v for name, v in scraped if "provisioner_usage{" in name}

    red_cpu, red_memory = (
        f'provisioner="red",resource_type="{resource}"}}' for resource in ("cpu", "memory")
    )
    assert set_usage("cpu", 1) == {red_cpu: 1}
    assert set_usage("cpu", 2) == {red_cpu: 2}
    assert set_usage("memory", 3) == {red_cpu: 2, red_memory: 3}
    assert set_usage("pods", None) == {red_cpu: 2, red_memory: 3}
    assert set_usage("cpu", None) == {red_memory: 3}
    assert set_usage("memory", None) == {}
    assert set_usage("cpu", 4) == {red_cpu: 4}


def test_node_pool_gauges_are_deleted_with_node_pool(metrics: Metrics) -> None:
    """Covers T378."""

    def node_pool_series() -> dict[str, float]:
        return {name: v for name, v in samples(metrics).items() if '{provisioner="' in name}

    for node_pool in ("red", "blue"):
        for resource in ("cpu", "memory"):
            labels = {"provisioner": node_pool, "resource_type": resource}
            metrics.record_sample(MetricSample("provisioner_limit", labels, 8))
            metrics.record_sample(MetricSample("provisioner_usage", labels, 2))
            metrics.record_sample(MetricSample("provisioner_usage_pct", labels, 25))
    assert len(node_pool_series()) == 12
    assert (
        node_pool_series()['karpenter_provisioner_usage{provisioner="red",resource_type="cpu"}']
        == 2
    )

    metrics.record_sample(
        MetricSample("provisioner_limit", {"provisioner": "red", "resource_type": "cpu"}, None)
    )
    assert len(node_pool_series()) == 11
    for name in ("provisioner_limit", "provisioner_usage", "provisioner_usage_pct"):
        metrics.record_sample(MetricSample(name, {"provisioner": "red"}, None))
    assert sorted(node_pool_series()) == [
        f'karpenter_provisioner_{name}{{provisioner="blue",resource_type="{resource}"}}'
        for name in ("limit", "usage_pct", "usage")
        for resource in ("cpu", "memory")
    ]


def test_deleting_counter_or_missing_series_has_no_effect(metrics: Metrics) -> None:
    metrics.record_sample(MetricSample("nodes_terminated", {"provisioner": "red"}))
    before = samples(metrics)
    metrics.record_sample(MetricSample("nodes_terminated", {"provisioner": "red"}, None))
    metrics.record_sample(MetricSample("cloudprovider_duration_seconds", {}, None))
    metrics.record_sample(MetricSample("provisioner_usage", {"provisioner": "red"}, None))

    assert samples(metrics) == before


def test_unknown_sample_is_ignored(metrics: Metrics) -> None:
    metrics.record_sample(MetricSample("undeclared", {"x": "y"}))

    assert not any("undeclared" in name for name in samples(metrics))


async def test_scrape_is_rendered_off_event_loop(metrics: Metrics) -> None:
    assert b"karpenter_nodes_leases_deleted 0.0" in await metrics.scrape(ThreadExecutor())


async def test_a_held_drain_and_a_failing_self_check_are_exported(metrics: Metrics) -> None:
    since = {names.HELD_SINCE: "2025-12-31T23:59:00Z"}
    identity = OperatorIdentity(cluster="shop", has_webhook=True)
    metrics.is_webhook_unreachable = lambda: True
    for is_cordoned, expected in ((True, 60), (False, None)):
        held = builders.node("a", annotations=since, is_cordoned=is_cordoned)
        metrics.view = builders.make_view(held, builders.pod(on="a"), identity=identity)

        samples = parse_metrics((await metrics.scrape(InlineExecutor())).decode())

        assert samples.get('unmoor_webhook_held_seconds{node_name="a"}') == expected
        assert samples["unmoor_webhook_unreachable"] == 1


async def test_standby_is_not_reported_as_leader(metrics: Metrics) -> None:
    metrics.is_leader = lambda: False

    assert b"\nunmoor_leader 0.0\n" in await metrics.scrape(InlineExecutor())
