"""The swarm: many random simulations, each determined by a seed and checked against invariants.

``scenario`` derives a cluster from the seed, and ``runner`` subjects it to ``user_actions`` and
``chaos``. Modules such as ``bad_days``, ``surges`` and ``stalls`` each add one kind of trouble to
some of the seeds, and ``coverage`` reports what was never reached. Half of the seeds use each API
version, and half of those on v1 run ``beside`` the model of Karpenter. ``shutdown`` has scenarios
of its own.
"""
