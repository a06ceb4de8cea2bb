"""Recorded demand: the replica counts of workloads over time, from a CSV file or Prometheus.

``csv_file`` and ``kube_state_metrics`` each fill a ``recording``, which ``sim/replay`` plays back.
"""
