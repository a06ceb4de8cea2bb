"""Exports how many nodes Karpenter will delete at ``expireAfter`` before unmoor replaces them."""

from typing import Any

from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.holds import expiry_forecast
from unmoor.steps.effects import MetricSample
from unmoor.steps.step import Step

INTERVAL_S = 5 * MINUTE
"""The forecast reads every node and looks days ahead, so most passes skip it."""


def report(view: View, moment: Moment) -> Step[Any]:
    # The first sample removes all series, so that a pool that has caught up has none.
    all_series: dict[str, str] = {}
    gauges = [MetricSample("nodes_expiring_unreplaced", all_series, None)]
    for missed in expiry_forecast.find_missed(view, moment):
        labels = {"provisioner": missed.pool.name}
        gauges.append(MetricSample("nodes_expiring_unreplaced", labels, len(missed.nodes)))
    return Step(metrics=tuple(gauges))
