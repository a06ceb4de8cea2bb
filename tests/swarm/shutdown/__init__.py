"""Seeded random simulations of node shutdowns.

``runner`` plays the ``outages`` of a ``scenario`` against the shutdown ``managers`` and a
``fencing`` plug-in, and checks the ``invariants``. A user's taint and Kubernetes' forced detach can
still take a volume from a live machine, so ``--coverage`` only counts those. The scenarios cover
neither ``unmoor rescue`` nor drain deadlines.
"""
