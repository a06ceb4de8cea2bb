"""Seeded generation of test clusters: realistic ones and adversarial ones.

The output is plain JSON, as an API server stores it. ``generator.generate`` builds a cluster from a
``ClusterProfile``, which sets how often each constraint occurs. The tests count the constraints
again from the objects alone.

To add a constraint, add a ``ClusterFeature`` in ``profile``, a function in ``constraints`` or
``volumes``, and a detector in ``tests/support/sim/cluster_statistics.py``. If it restricts where a
pod can run, ``placement`` or ``topology`` must honour it.

Generated objects share sub-objects, so copy one before mutating it.
"""
