"""kube-controller-manager judges our pod GC, taint manager and attach-detach controller."""

from __future__ import annotations

import pytest

from unmoor.model.base import JSON
from unmoor.policy.shutdown.attach_detach import FORCED_DETACHES_METRIC
from unmoor.policy.shutdown.pod_gc import DELETIONS_METRIC, GCReason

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
    ours, theirs = (run["objects"][checkpoint] for run in non_graceful_runs)
    pods = [one for name, one in theirs.items() if name.startswith("pod/")]
    busy = {one["node"] for one in pods if one["status"][0] == "Running"}

    assert ours == theirs
    assert {one.removesuffix("-spare") for one in busy if "spare" in one} == MOVED[checkpoint]


@pytest.mark.parametrize(
    "about", [["timeout-0", "FailedAttachVolume"], ["no-execute-0", "TaintManagerEviction"]]
)
def test_events_have_the_same_text(non_graceful_runs: list[JSON], about: list[str]) -> None:
    ours, theirs = ([e[2] for e in run["events"] if e[:2] == about] for run in non_graceful_runs)

    assert len(ours) == 1
    assert ours[0] in theirs


def test_metrics_have_the_same_series(non_graceful_runs: list[JSON]) -> None:
    """Values are not compared: a real controller counts again when its cache is behind."""
    counted = (FORCED_DETACHES_METRIC, DELETIONS_METRIC)
    ours, theirs = (
        {s for s in run["metrics"] if s.startswith(counted)} for run in non_graceful_runs
    )

    assert ours == theirs
    assert len(ours) == len(GCReason) + 2
