"""Simulated kube-controller-manager and kube-scheduler.

Each module simulates one controller through the API port. The workload controllers share
``pod_control``, and a module that ends in ``_rules`` has a controller's pure decisions.
"""
