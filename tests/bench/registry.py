"""All benchmarks, in the order in which they run."""

from tests.bench import (
    agent,
    broken,
    calibration,
    day,
    head_to_head,
    interruption,
    mixed,
    plan_speed,
    redfish,
    replay_speed,
    rollout,
    sizing,
    speed,
    trace_head_to_head,
)

SPEED = (
    *speed.BENCHMARKS,
    interruption.BENCHMARK,
    redfish.BENCHMARK,
    agent.BENCHMARK,
    sizing.BENCHMARK,
)
COMPARISONS = (trace_head_to_head.BENCHMARK, calibration.BENCHMARK, mixed.BENCHMARK, day.BENCHMARK)
DEFAULT = (*SPEED, *COMPARISONS, broken.BENCHMARK)
ON_REQUEST = (
    head_to_head.BENCHMARK,
    *rollout.BENCHMARKS,
    plan_speed.BENCHMARK,
    replay_speed.BENCHMARK,
)
BENCHMARKS = {benchmark.name: benchmark for benchmark in (*ON_REQUEST, *DEFAULT)}
