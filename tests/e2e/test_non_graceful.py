"""Compares simulated pod GC, taint eviction and attach-detach with kube-controller-manager."""

import pytest

from unmoor.model.core.meta import JSON
from unmoor.sim.controllers.attach_detach_rules import FORCED_DETACHES_METRIC
from unmoor.sim.controllers.pod_gc_rules import DELETIONS_METRIC, GCReason

pytestmark = pytest.mark.timeout(960)  # Selected alone, the first test waits for the whole run.

RESCUED = {"healthy", "no-execute", "no-schedule-deleted", "tolerating-deleted"}
MOVED = {
    "running": set(),
    "lost": {"healthy"},
    "tainted": RESCUED,
    "before the timeout": RESCUED,
    "after the timeout": RESCUED | {"timeout", "orphan"},
    "returned": RESCUED | {"timeout", "orphan", "stuck"},
    "over the threshold": RESCUED | {"timeout", "orphan", "stuck"},
}
"""At each checkpoint, the cases whose pod runs on the spare node."""


@pytest.mark.parametrize("checkpoint", MOVED)
def test_every_object_is_the_same(non_graceful_runs: list[JSON], checkpoint: str) -> None:
    simulated, real = (run["objects"][checkpoint] for run in non_graceful_runs)
    pods = [pod for name, pod in real.items() if name.startswith("pod/")]
    busy = {pod["node"] for pod in pods if pod["status"][0] == "Running"}

    assert simulated == real
    assert {node.removesuffix("-spare") for node in busy if "spare" in node} == MOVED[checkpoint]


@pytest.mark.parametrize(
    "event_key", [["timeout-0", "FailedAttachVolume"], ["no-execute-0", "TaintManagerEviction"]]
)
def test_events_have_the_same_text(non_graceful_runs: list[JSON], event_key: list[str]) -> None:
    simulated, real = (
        [e[2] for e in run["events"] if e[:2] == event_key] for run in non_graceful_runs
    )

    assert len(simulated) == 1
    assert simulated[0] in real


def test_metrics_have_the_same_series(non_graceful_runs: list[JSON]) -> None:
    """Values are not compared: a real controller counts twice when its cache is stale."""
    metric_names = (FORCED_DETACHES_METRIC, DELETIONS_METRIC)
    simulated, real = (
        {s for s in run["metrics"] if s.startswith(metric_names)} for run in non_graceful_runs
    )

    assert simulated == real
    assert len(simulated) == len(GCReason) + 2
