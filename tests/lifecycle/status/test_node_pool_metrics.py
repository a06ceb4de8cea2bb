"""The limit and usage gauges of a provisioner."""

from typing import Any

from tests.support.builders import (
    IDENTITY,
    node_claim,
    node_pool,
    replace_fields,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.node_pool import make_env
from tests.support.lifecycle.node_pool_status import get_node_pool
from tests.support.lifecycle.reconcilers import PROVISIONER
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.steps.effects import MetricSample
from unmoor.steps.step import Step


def limited(**resources: Any) -> NodePool:
    return replace_fields(node_pool(), spec__limits=resources)


def gauge_values(step: Step[Any]) -> dict[tuple[str, str], float | None]:
    return {
        (
            sample.name.removeprefix("provisioner_"),
            sample.labels.get("resource_type", "*"),
        ): sample.value
        for sample in step.metrics
    }


def test_limits_and_usage_are_emitted() -> None:
    env = FakeEnvironment(limited(cpu="16", memory="0"), node_claim(), identity=IDENTITY)
    step = env.step(PROVISIONER, "default")

    values = {key: value for key, value in gauge_values(step).items() if key[1] != "*"}
    assert values == {
        ("limit", "cpu"): 16.0,
        ("limit", "memory"): 0.0,
        ("usage", "cpu"): 4.0,
        ("usage", "memory"): 8.0 * 2**30,
        ("usage", "pods"): 110.0,
        ("usage_pct", "cpu"): 25.0,
    }
    assert all(sample.labels["provisioner"] == "default" for sample in step.metrics)


def test_stale_series_are_deleted() -> None:
    env = make_env(limited(cpu="16"), node_claim())
    env.change(get_node_pool(env), spec__limits={})
    step = env.step(PROVISIONER, "default")

    assert {key for key, value in gauge_values(step).items() if value is None} == {
        ("limit", "cpu"),
        ("usage_pct", "cpu"),
    }


def test_gauges_are_deleted_with_the_node_pool() -> None:
    """Covers T378."""
    env = make_env(limited(cpu="16"), node_claim())
    env.drop(get_node_pool(env))
    step = env.step(PROVISIONER, "default")

    assert step == Step(
        metrics=tuple(
            MetricSample(f"provisioner_{name}", {"provisioner": "default"}, None)
            for name in ("limit", "usage", "usage_pct")
        )
    )


def test_malformed_limits_are_not_emitted() -> None:
    env = FakeEnvironment(limited(cpu="lots"), node_claim(), identity=IDENTITY)
    values = gauge_values(env.step(PROVISIONER, "default"))

    assert ("limit", "cpu") not in values
    assert values["usage", "cpu"] == 4.0
