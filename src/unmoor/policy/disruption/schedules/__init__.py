"""Budgets, windows, paces, topology domains and deadlines: how many nodes may go, and when.

``budgets``, ``windows``, ``pod_windows``, ``pace`` and ``domains`` each evaluate one control, and
``annotation_errors`` reports invalid ones. ``drain_timing`` applies them to a running drain.
``expiry`` says when a node is due, and ``max_wait`` how long it may then wait. ``durations``
estimates how long its replacement takes, and ``workload_queues`` how long a workload needs.

Beside Karpenter, ``expiry_schedule`` plans backwards from the expiries, with ``rounds`` and
``round_assignment``.
"""
