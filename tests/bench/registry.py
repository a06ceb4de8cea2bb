"""All benchmarks, in the order in which they run."""

from tests.bench import (
    agent,
    broken,
    calibration,
    day,
    deployment_drains,
    external_drains,
    head_to_head,
    impact_speed,
    interruption,
    mixed,
    plan_speed,
    redfish,
    replay_speed,
    rollout,
    sizing,
    speed,
    surge,
    trace_head_to_head,
    webhook_answers,
    webhook_drain,
)

SPEED = (
    *speed.BENCHMARKS,
    interruption.BENCHMARK,
    redfish.BENCHMARK,
    agent.BENCHMARK,
    sizing.BENCHMARK,
)
COMPARISONS = (trace_head_to_head.BENCHMARK, calibration.BENCHMARK, mixed.BENCHMARK, day.BENCHMARK)
ONLY_IN_DATA = ("binpacking", "record", "redfish", "agent")
"""No page shows the figures of these benchmarks. They are only in performance.json."""
DEFAULT = (*(b for b in SPEED if b.name not in ONLY_IN_DATA), *COMPARISONS, broken.BENCHMARK)
ON_REQUEST = (
    *(b for b in SPEED if b.name in ONLY_IN_DATA),
    head_to_head.BENCHMARK,
    *rollout.BENCHMARKS,
    external_drains.BENCHMARK,
    deployment_drains.BENCHMARK,
    impact_speed.BENCHMARK,
    plan_speed.BENCHMARK,
    replay_speed.BENCHMARK,
    surge.BENCHMARK,
    webhook_drain.BENCHMARK,
    webhook_answers.BENCHMARK,
)
BENCHMARKS = {benchmark.name: benchmark for benchmark in (*ON_REQUEST, *DEFAULT)}
