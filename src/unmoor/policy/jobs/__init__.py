"""Finds the pods whose work an eviction would lose, such as those of Jobs.

``running_work`` decides which pods keep their node, with ``job_failure`` and ``pod_progress``.
``waiting_taint`` finds the pods that a node must admit while it waits for that work.

``policy/max_wait.py`` ends these waits. The guide for users is docs/disruption/kept-nodes.md.
"""
