"""Loads manifests into a simulated cluster.

``reader`` and ``validation`` read files, and ``export`` converts a snapshot. ``seed`` stores the
objects, and ``instances`` adds a simulated instance for each NodeClaim. ``recorded_cloud`` is the
cloud account that the objects describe.
"""
