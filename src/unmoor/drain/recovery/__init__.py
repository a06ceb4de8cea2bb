"""Follows the pods that a command has moved, and a drain that makes no progress.

``workload_recovery`` says whether the workloads are ready again, including the ``displaced_pods``
of partial drains, and ``failed_workloads`` which ones will not be. ``old_template`` finds the
failures that a new node cannot have caused. ``stall`` finds what blocks a drain.
"""
