"""Predicts unmoor's commands on an in-memory copy of the cluster (docs/plan.md).

The planner calls the controller's own disruption methods and has no side effects.
"""
