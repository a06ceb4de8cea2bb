"""Logs and metrics.

``logging`` writes the ``log_messages`` of each step, as JSON or with ``terminal_log``. ``metrics``
records and serves the ``metric_definitions``, to which ``state_metrics``, ``cloud_metrics`` and
``pod_startup`` add their measurements.
"""
