"""Finds the causes that ``explain``, ``status``, ``check`` and ``rollout status`` all report.

``focus`` runs the controller's methods on the selected nodes only. ``gates`` turns their verdicts
into named checks, and ``timing`` says when each began and ends.

The other modules each explain one subject, in the form of ``schema``: a ``disruption``, an
``eviction`` that waits, ``partial_drains``, a node's ``outage``, or the ``failure`` of a rollout.

``pending``, ``workloads`` and ``launches`` find why a pod has no node, why a workload lacks pods
and why a pool gets no nodes. They share ``causes``, and ``fixes`` says how a pod would fit.
"""
