"""Predicts what draining nodes does to each workload, with and without the eviction webhook.

``predict`` takes the nodes in turn. For each, ``placement`` finds the room for its pods, and
``node_drain`` simulates ``kubectl drain`` twice: once against the PDBs alone, and once also against
the rows of ``drain.table``. This package adds no rule of its own. ``controllers``
simulates how Kubernetes reacts, with the durations of ``timing``, and writes to the ``projection``.
``findings`` turns what happened into the causes and remedies of the ``schema``.

The prediction assumes that each node returns or is replaced, and that the workloads have recovered,
before the next drain starts. It advances no rollout, and ignores quotas that are not yet exceeded.
"""
